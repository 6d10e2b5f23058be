//! Nodes that cannot reach each other say so, and find each other at new addresses.

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, PortBlock};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;

/// Waits for a line with all `words` in the log of node `i`, after its first `skipped` bytes.
#[track_caller]
fn logs(cluster: &mut Cluster, i: usize, skipped: usize, words: &[&str]) {
    eventually(&format!("n{i} logs {words:?}"), AGREE_TIMEOUT, || {
        let log = cluster.node(i).log();
        log[skipped..].lines().any(|line| words.iter().all(|word| line.contains(word))).then_some(())
    });
}

#[test]
fn leader_and_follower_log_an_unreachable_peer_and_its_return() {
    let mut cluster = Cluster::start(3);
    let gone = cluster.follower(&[]);
    let (name, address) = (format!("node n{gone} "), format!("at {}", cluster.node(gone).peer()));
    let others: Vec<usize> = (1..=3).filter(|i| *i != gone).collect();
    let logged = |cluster: &mut Cluster| others.iter().map(|&i| (i, cluster.node(i).log().len())).collect();

    let before: Vec<(usize, usize)> = logged(&mut cluster);
    cluster.kill9(gone);
    for (i, skipped) in before {
        logs(&mut cluster, i, skipped, &["WARN", "cannot reach", &name, &address]);
    }
    let before: Vec<(usize, usize)> = logged(&mut cluster);
    cluster.restart(gone);
    for (i, skipped) in before {
        logs(&mut cluster, i, skipped, &[&name, &address, "is reachable again"]);
    }
}

/// As after the restart of a pod, while resolvers cache its previous address.
#[test]
fn nodes_serve_although_their_names_resolve_to_stale_addresses() {
    let mut cluster = Cluster::start(3);
    // The second of them has to learn from the third node where the first one is.
    for i in [1, 2] {
        cluster.kill9(i);
        // This is a host name to the node, which getaddrinfo resolves to 127.0.0.9 without DNS. Nothing listens there.
        let stale = format!("127.9:{}", cluster.node(i).peer().port());
        cluster.node(i).set_variable("ROOKERY__CLUSTER__ADVERTISE", &stale);
        cluster.restart(i);
    }
    cluster.kill9(3);
    eventually("a quorum of the two nodes with stale names", AGREE_TIMEOUT, || {
        let mut client = Client::connect(cluster.mqtt(2), &Options::v5("writer")).ok()?;
        (client.retain("kept", "value", 1).ok()? < 0x80).then_some(())
    });
}

/// Retains a message, and stops all nodes.
fn stop_with_data(cluster: &mut Cluster) {
    let mut client = Client::connect(cluster.mqtt(1), &Options::v5("writer")).expect("connects");
    assert!(client.retain("kept", "value", 1).expect("acknowledged") < 0x80);
    (1..=cluster.len()).for_each(|i| cluster.kill9(i));
}

/// Starts all nodes with their addresses as seeds, and reads the message of [`stop_with_data`] from each.
fn start_with_seeds(cluster: &mut Cluster) {
    let seeds: Vec<String> = (1..=cluster.len()).map(|i| cluster.node(i).peer().to_string()).collect();
    for i in 1..=cluster.len() {
        cluster.node(i).set_variable("ROOKERY__CLUSTER__SEEDS", &seeds.join(","));
    }
    cluster.start_all();
    for (i, mqtt) in cluster.mqtt_all().into_iter().enumerate() {
        let mut client = Client::connect(mqtt, &Options::v5(&format!("reader{i}"))).expect("connects");
        client.subscribe(&[("kept", 1)]).expect("SUBACK");
        assert_eq!(client.texts(1, AGREE_TIMEOUT).expect("delivered"), ["value"]);
    }
}

#[test]
fn nodes_that_all_move_at_once_ask_for_seeds_and_recover_with_them() {
    let mut ports = PortBlock::reserve();
    let mut cluster = Cluster::start(3);
    stop_with_data(&mut cluster);
    let old = [2, 3].map(|i| format!("at {}: Connection refused", cluster.node(i).peer()));
    (1..=3).for_each(|i| cluster.node(i).ports = ports.node());

    let (wrong, skipped) = (ports.address().to_string(), cluster.node(1).log().len());
    cluster.node(1).set_variable("ROOKERY__CLUSTER__SEEDS", &wrong);
    cluster.node(1).spawn();
    for old in &old {
        logs(&mut cluster, 1, skipped, &["cannot reach node", old, "cluster.seeds"]);
    }
    logs(
        &mut cluster,
        1,
        skipped,
        &["cluster.seeds are unreachable", &format!("{wrong} (Connection refused")],
    );
    cluster.kill9(1);

    start_with_seeds(&mut cluster);
}

#[test]
fn nodes_that_swap_addresses_find_each_other_through_their_seeds() {
    let mut cluster = Cluster::start(4);
    stop_with_data(&mut cluster);
    // Two pairs: each node's own former address, the only one that it has no member for, leads to its partner alone.
    for (a, b) in [(1, 2), (3, 4)] {
        let of_a = cluster.node(a).ports;
        cluster.node(a).ports = std::mem::replace(&mut cluster.node(b).ports, of_a);
    }
    start_with_seeds(&mut cluster);
}
