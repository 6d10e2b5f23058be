//! Nodes join and leave through the command line while the cluster serves.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, cli};
use cluster_tests::mqtt::{Client, Error, Options};
use cluster_tests::traffic::{Collector, Traffic};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};

const DRAIN: Duration = Duration::from_secs(60);
const SOON: Duration = Duration::from_secs(20);

/// Exit code of a command that would break the quorum.
const UNSAFE: Option<i32> = Some(5);

#[test]
fn nodes_join_and_leave_under_load() {
    let mut cluster = Cluster::start(3);
    let old = cluster.mqtt_all();
    let prefix = fresh("load");
    let mut collector = Collector::subscribe(cluster.mqtt(1), &prefix);
    let traffic = Traffic::start(&prefix, &old, 4);
    traffic.wait_more(200);

    for i in [4, 5] {
        assert_eq!(cluster.add(i - 3), i);
        traffic.wait_more(200);
        // The new node serves the session and its queue.
        collector.move_to(cluster.mqtt(i));
        collector.collect(Duration::from_millis(200));
    }
    let status = cluster.status().expect("a status");
    assert_eq!((status.members.len(), status.voters()), (5, 3), "{status:?}");

    for i in [4, 5] {
        let said = cli::leave(cluster.api(i));
        assert_eq!(said.code, Some(0), "{said:?}");
        traffic.wait_more(200);
    }
    eventually("three members again", AGREE_TIMEOUT, || {
        let status = cli::status(cluster.api(1))?;
        (status.members.len() == 3 && status.voters() == 3).then_some(())
    });
    let acked = traffic.stop();
    collector.expect_all(&acked, &old, DRAIN);
}

/// Fails if the API does not show a client that connects during the join, or if its claim takes the client id back from a
/// later connection to the new node.
#[test]
fn clients_of_a_node_alone_can_go_to_the_first_node_that_joins() {
    let mut cluster = Cluster::start(1);
    let options: Vec<Options> = (0..20).map(|_| Options::v5(&fresh("client"))).collect();
    let (mqtt, api) = (cluster.mqtt(1), cluster.api(1));
    let has_joined = AtomicBool::new(false);
    let (mut old, joined) = std::thread::scope(|scope| {
        let clients = scope.spawn(|| {
            loop {
                let is_last = has_joined.load(Ordering::Relaxed);
                let connect = |options: &Options| {
                    let client = Client::connect(mqtt, options).expect("connects");
                    let shown = http::get(api, &format!("/api/v1/clients/{}", options.client_id));
                    assert_eq!(shown.expect("an answer").0, 200);
                    client
                };
                let clients: Vec<Client> = options.iter().map(connect).collect();
                if is_last {
                    return clients;
                }
            }
        });
        let joined = cluster.add(1);
        has_joined.store(true, Ordering::Relaxed);
        (clients.join().expect("clients"), joined)
    });
    let connect = |options| Client::connect(cluster.mqtt(joined), options).expect("connects");
    let mut new: Vec<Client> = options.iter().map(connect).collect();
    for client in &mut old {
        let ended = client.ending(SOON).expect("an end");
        assert!(matches!(ended, Error::Disconnected(0x8e)), "{ended:?}");
    }
    for client in &mut new {
        client.ping().expect("connected");
    }
}

#[test]
fn a_voter_leaves_and_a_learner_takes_its_place() {
    let mut cluster = Cluster::start(3);
    cluster.add(1);
    let addresses = cluster.mqtt_all();
    let prefix = fresh("load");
    let mut collector = Collector::subscribe(cluster.mqtt(4), &prefix);
    let traffic = Traffic::start(&prefix, &addresses, 4);
    traffic.wait_more(200);
    // The leader leaves; it hands over leadership first.
    let leader = cluster.leader();
    let said = cli::leave(cluster.api(leader));
    assert_eq!(said.code, Some(0), "{said:?}");
    let other = 1 + leader % 3;
    eventually("three voters again", AGREE_TIMEOUT, || {
        let status = cli::status(cluster.api(other))?;
        (status.members.len() == 3 && status.voters() == 3 && status.leader.is_some()).then_some(())
    });
    traffic.wait_more(200);
    let acked = traffic.stop();
    let rest: Vec<_> = (1..=4).filter(|i| *i != leader).map(|i| cluster.mqtt(i)).collect();
    collector.expect_all(&acked, &rest, DRAIN);
}

/// Three of the five nodes vote. Two voters must not fail at the same time, but they may fail one after another.
#[test]
fn three_of_five_nodes_can_die_one_after_another() {
    let mut cluster = Cluster::start_with(5, "voter_timeout_ms = 2000\n");
    let mut dead = Vec::new();
    for _ in 0..3 {
        let status = cluster.status().expect("a status");
        let voter = status.members.iter().find(|member| member.up && member.voter).expect("a voter");
        let victim = voter.name[1..].parse().expect("a number");
        cluster.kill9(victim);
        dead.push(victim);
        let rest: Vec<usize> = (1..=5).filter(|i| !dead.contains(i)).collect();
        eventually("the live nodes to vote", AGREE_TIMEOUT, || {
            let status = cluster.status()?;
            let votes = |i: &usize| status.members.iter().any(|m| m.voter && m.name == format!("n{i}"));
            let living = rest.iter().filter(|i| votes(i)).count();
            (status.voters() == 3 && living == rest.len().min(3)).then_some(())
        });
        for i in rest {
            let mut client = Client::connect(cluster.mqtt(i), &Options::v5(&fresh("c"))).expect("connects");
            assert!(client.retain("t", "value", 1).expect("acknowledged") < 0x80);
        }
    }
    // A node that returns becomes a learner, or replaces a dead voter.
    dead.iter().for_each(|i| cluster.restart(*i));
    let status = cluster.status().expect("a status");
    assert_eq!((status.members.len(), status.voters()), (5, 3), "{status:?}");
}

#[test]
fn a_dead_node_is_replaced() {
    let mut cluster = Cluster::start(3);
    let victim = cluster.follower(&[]);
    let name = cluster.node(victim).name.clone();
    let via = cluster.leader();
    cluster.kill9(victim);
    cluster.wait_up(victim, false);
    let said = cli::forget(cluster.api(via), &name);
    assert_eq!(said.code, Some(0), "{said:?}");
    let new = cluster.add(via);
    eventually("three voters again", AGREE_TIMEOUT, || {
        let status = cli::status(cluster.api(via))?;
        (status.voters() == 3 && status.member(&name).is_none()).then_some(())
    });
    Client::connect(cluster.mqtt(new), &Options::v5(&fresh("c"))).expect("the new node serves");

    // When the forgotten node returns, it logs why it cannot rejoin, and exits.
    cluster.node(victim).spawn();
    let status = cluster.node(victim).wait_exit();
    assert!(!status.success(), "{status}");
    let log = cluster.node(victim).log();
    assert!(log.lines().any(|line| line.to_lowercase().contains("was removed")), "{log}");
}

#[test]
fn a_node_that_runs_cannot_be_forgotten() {
    let cluster = Cluster::start(3);
    let said = cli::forget(cluster.api(1), "n3");
    assert_eq!(said.code, UNSAFE, "{said:?}");
    let said = cli::forget(cluster.api(1), "n9");
    assert_eq!(said.code, Some(3), "not found: {said:?}");
}

#[test]
fn a_leave_that_breaks_the_quorum_is_refused() {
    let mut cluster = Cluster::start(3);
    cluster.kill9(3);
    cluster.wait_up(3, false);
    let said = cli::leave(cluster.api(2));
    assert_eq!(said.code, UNSAFE, "{said:?}");
    assert!(said.stderr.to_lowercase().contains("quorum") || said.stdout.contains("quorum"), "{said:?}");
    // The refused command has changed nothing.
    let mut client =
        Client::connect(cluster.mqtt(2), &Options::v5(&fresh("c")).persistent()).expect("connects");
    let topic = fresh("t");
    client.subscribe(&[(&topic, 1)]).expect("SUBACK");
    assert_eq!(client.publish(&topic, "on", 1).expect("acknowledged"), 0);
}

#[test]
fn a_node_keeps_its_identity_on_other_ports() {
    let mut cluster = Cluster::start(3);
    let topic = fresh("moved");
    let options = Options::v5(&fresh("session")).persistent();
    let mut client = Client::connect(cluster.mqtt(3), &options).expect("connects");
    client.subscribe(&[(&topic, 1)]).expect("SUBACK");
    client.crash();
    cluster.node(3).stop();
    let mut publisher = Client::connect(cluster.mqtt(1), &Options::v5(&fresh("pub"))).expect("connects");
    assert_eq!(publisher.publish(&topic, "while away", 1).expect("acknowledged"), 0);
    cluster.restart_elsewhere(3);
    let status = cluster.status().expect("a status");
    assert_eq!((status.members.len(), status.voters()), (3, 3), "{status:?}");
    let mut client = Client::connect(cluster.mqtt(3), &options).expect("connects");
    assert!(client.session_present);
    assert_eq!(client.recv(SOON).expect("delivered").text(), "while away");
    // The others reach it at its new address: without n2, it is needed for the quorum.
    cluster.kill9(2);
    eventually("acknowledged by n1 and n3", AGREE_TIMEOUT, || {
        let mut publisher = Client::connect(cluster.mqtt(1), &Options::v5(&fresh("pub"))).ok()?;
        (publisher.publish(&topic, "again", 1).ok()? == 0).then_some(())
    });
    assert_eq!(client.recv(SOON).expect("delivered").text(), "again");
}

#[test]
fn all_nodes_return_on_other_ports() {
    let mut cluster = Cluster::start(3);
    let topic = fresh("moved");
    let options = Options::v5(&fresh("session")).persistent();
    let mut client = Client::connect(cluster.mqtt(1), &options).expect("connects");
    client.subscribe(&[(&topic, 1)]).expect("SUBACK");
    client.crash();
    let mut publisher = Client::connect(cluster.mqtt(1), &Options::v5(&fresh("pub"))).expect("connects");
    assert_eq!(publisher.publish(&topic, "kept", 1).expect("acknowledged"), 0);
    cluster.node(2).stop();
    cluster.restart_elsewhere(2);
    cluster.node(3).stop();
    cluster.restart_elsewhere(3);
    cluster.node(1).stop();
    cluster.restart_elsewhere(1);
    let mut client = Client::connect(cluster.mqtt(2), &options).expect("connects");
    assert!(client.session_present);
    assert_eq!(client.recv(SOON).expect("delivered").text(), "kept");
}

#[test]
fn a_new_node_needs_a_unique_name() {
    let mut cluster = Cluster::start(1);
    let new = cluster.spawn_another();
    let called = |cluster: &mut Cluster, name: &str| {
        cluster.node(new).stop();
        cluster.node(new).name = name.to_owned();
        cluster.node(new).spawn();
        cluster.node(new).wait_live();
        let seed = cluster.node(1).ports.peer;
        cli::try_join(cluster.api(new), seed, &cli::token(cluster.api(1)))
    };
    let said = called(&mut cluster, "n1");
    assert_eq!(said.code, Some(1), "{said:?}");
    assert!(said.stderr.contains("member n1 at ") && said.stderr.contains("node.name"), "{said:?}");
    assert_eq!(cluster.status().expect("a status").members.len(), 1);
    let said = called(&mut cluster, "n2");
    assert_eq!(said.code, Some(0), "{said:?}");
}

#[test]
fn a_wrong_token_is_refused() {
    let mut cluster = Cluster::start(1);
    let stranger = cluster.spawn_another();
    let seed = cluster.node(1).ports.peer;
    let said = cli::try_join(cluster.api(stranger), seed, "not-a-token");
    assert_eq!(said.code, Some(7), "{said:?}");
    let status = cluster.status().expect("a status");
    assert_eq!(status.members.len(), 1, "{status:?}");
}

#[test]
fn a_member_of_another_cluster_does_not_join() {
    let (mut one, two) = (Cluster::start(1), Cluster::start(1));
    let token = cli::token(one.api(1));
    let said = cli::try_join(two.api(1), one.node(1).ports.peer, &token);
    assert_eq!(said.code, Some(1), "{said:?}");
    assert!(said.stderr.contains("cluster"), "{said:?}");
    for cluster in [&one, &two] {
        let status = cli::status(cluster.api(1)).expect("a status");
        assert_eq!((status.members.len(), status.voters()), (1, 1), "{status:?}");
        Client::connect(cluster.mqtt(1), &Options::v5(&fresh("c"))).expect("serves as before");
    }
}
