//! A node that cannot hold the cluster's backlog or state is refused, however it joins, and the backlog stays whole.

use cluster_tests::backlog::{MIB, Series, TIMEOUT, short_log};
use cluster_tests::cluster::{Cluster, CommandOutput, cli};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options, Props};
use cluster_tests::wait::eventually;

const BACKLOG_BYTES: usize = 3 * MIB;
/// The backlog takes a little more than its payloads.
const REFUSAL: &str = "it has room for 1 MiB of stored messages, but the cluster holds 4 MiB";

/// Starts node `i` again with this disk budget.
fn respawn(cluster: &mut Cluster, i: usize, budget_bytes: usize) {
    let node = cluster.node(i);
    if node.running() {
        node.kill9();
    }
    node.set_variable("ROOKERY__LIMITS__MAX_BACKLOG_BYTES", &budget_bytes.to_string());
    node.spawn();
    node.wait_live();
}

fn try_join(cluster: &mut Cluster, i: usize) -> CommandOutput {
    cli::try_join(cluster.api(i), cluster.node(1).peer(), &cli::token(cluster.api(1)))
}

#[track_caller]
fn expect_refusal(cluster: &mut Cluster, i: usize) {
    let said = try_join(cluster, i);
    assert!(said.code != Some(0) && said.stderr.contains(REFUSAL), "{said:?}");
    assert!(said.stderr.contains("limits.max_backlog_bytes"), "{said:?}");
    assert_eq!(cluster.status_of(1).expect("a status").members.len(), 1);
}

#[test]
fn a_small_node_is_refused_until_the_backlog_is_consumed() {
    let mut cluster = Cluster::start(1);
    let (at, mut backlog) = (cluster.mqtt(1), Series::new(1));
    let session = backlog.session(at);
    backlog.publish(at, BACKLOG_BYTES);
    let small = cluster.spawn_another();
    respawn(&mut cluster, small, MIB);
    expect_refusal(&mut cluster, small);

    // What is consumed does not count, whether or not it has been collected.
    let _consumer = backlog.drain(at, &session);
    eventually("the node is admitted", TIMEOUT, || {
        (try_join(&mut cluster, small).code == Some(0)).then_some(())
    });
}

#[test]
fn a_node_with_less_memory_than_the_state_is_refused() {
    let mut cluster = Cluster::start(1);
    let mut publisher = Client::connect(cluster.mqtt(1), &Options::v5("publisher")).expect("connects");
    let payload = "x".repeat(MIB / 4);
    for topic in 0..32 {
        let retained =
            publisher.publish_with(&topic.to_string(), payload.as_str(), 1, true, Props::default());
        retained.expect("PUBACK");
    }
    let small = cluster.spawn_another();
    cluster.node(small).set_variable("ROOKERY__LIMITS__MAX_MEMORY_BYTES", &(4 * MIB).to_string());
    respawn(&mut cluster, small, 64 * MIB);
    let said = try_join(&mut cluster, small);
    assert!(said.code != Some(0) && said.stderr.contains("its memory limit is 4 MiB"), "{said:?}");
    assert_eq!(cluster.status_of(1).expect("a status").members.len(), 1);
}

#[test]
fn a_restored_cluster_refuses_a_node_that_is_too_small_for_its_stream() {
    let old = Cluster::start(1);
    let mut backlog = Series::new(1);
    let added = cli::run_json(old.api(1), &["stream", "add", "history", &backlog.topic], "");
    assert_eq!(added.code, Some(0), "{added:?}");
    backlog.publish(old.mqtt(1), BACKLOG_BYTES);
    let file = old.path().join("backup").display().to_string();
    let saved = cli::run_json(old.api(1), &["backup", &file], "");
    assert_eq!(saved.code, Some(0), "{saved:?}");

    let mut cluster = Cluster::spawned(2, "");
    respawn(&mut cluster, 2, MIB);
    let refused = cli::cluster(cluster.api(2), &["init", "--restore", &file]);
    assert!(refused.code != Some(0) && refused.stderr.contains("limits.max_backlog_bytes"), "{refused:?}");
    let restored = cli::cluster(cluster.api(1), &["init", "--restore", &file]);
    assert_eq!(restored.code, Some(0), "{restored:?}");
    expect_refusal(&mut cluster, 2);
}

#[test]
fn a_small_node_does_not_replace_the_member_with_its_name() {
    let mut cluster = Cluster::forming(3, 3);
    (1..=3).for_each(|i| cluster.node(i).spawn());
    (1..=3).for_each(|i| cluster.node(i).wait_ready());
    let mut backlog = Series::new(1);
    let session = backlog.session(cluster.mqtt(1));
    backlog.publish(cluster.mqtt(1), BACKLOG_BYTES);
    cluster.kill9(3);
    cluster.wait_up(3, false);
    std::fs::remove_dir_all(cluster.node(3).data_dir()).expect("the data directory is removed");

    respawn(&mut cluster, 3, MIB);
    eventually("the node reports the refusal", TIMEOUT, || {
        http::get(cluster.api(3), "/readyz").ok().filter(|(_, why)| why.contains(REFUSAL))
    });
    assert!(cluster.status_of(1).expect("a status").member("n3").is_some());

    // Less than the budget of the others, but enough.
    respawn(&mut cluster, 3, 2 * BACKLOG_BYTES);
    cluster.node(3).wait_ready();
    backlog.drain(cluster.mqtt(3), &session);
}

#[test]
fn a_cluster_above_its_budget_admits_a_node_with_the_same_budget() {
    // With `refuse`, the overshoot lasts. With `drop_oldest`, it recurs between two cuts.
    let config = format!("[mqtt]\nsession_queue_full = \"refuse\"\n[limits]\nmax_backlog_bytes = {MIB}\n");
    let mut cluster = Cluster::spawned(2, &short_log(&config));
    cli::init(cluster.api(1));
    let (at, mut backlog) = (cluster.mqtt(1), Series::with_size(1, 600 << 10));
    backlog.session(at);
    let mut publisher = backlog.publisher(at);
    eventually("the budget is exhausted", TIMEOUT, || {
        (backlog.try_publish(&mut publisher).expect("an answer") != 0).then_some(())
    });
    assert!(backlog.published > backlog.count(MIB));
    let said = try_join(&mut cluster, 2);
    assert_eq!(said.code, Some(0), "{said:?}");
}
