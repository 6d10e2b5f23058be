//! A node counts as a copy only when it holds every stored message, however it came by its state.

use std::fs;

use cluster_tests::backlog::{
    MIB, Series, TIMEOUT, message_files, resume, short_log, stored_bytes, wait_stored,
};
use cluster_tests::cluster::{Cluster, CommandOutput, PATIENT, cli, rookery};
use cluster_tests::mqtt::Options;
use cluster_tests::wait::eventually;

use crate::backlog::succeeds;

/// Copying this takes much longer than joining.
const BACKLOG_BYTES: usize = 32 * MIB;

fn fill(cluster: &Cluster, bytes: usize) -> (Series, Options) {
    let mut series = Series::with_size(1, 128 << 10);
    let session = series.session(cluster.mqtt(1));
    series.publish(cluster.mqtt(1), bytes);
    (series, session)
}

fn wait_healthy(cluster: &Cluster, i: usize) -> CommandOutput {
    cli::cluster(cluster.api(i), &["status", "--wait", "--nodes", "3"])
}

/// Joins n2 and n3 to n1, and loses n1 as soon as the cluster is healthy. `meanwhile` runs when n2 has joined.
fn survives_its_founder(
    mut cluster: Cluster,
    (mut series, session): (Series, Options),
    meanwhile: impl FnOnce(&mut Cluster),
) {
    let (token, seed) = (cli::token(cluster.api(1)), cluster.node(1).peer());
    let (second, third) = (cluster.api(2), cluster.api(3));
    std::thread::scope(|scope| {
        // The command fails if `meanwhile` restarts the node.
        scope.spawn(|| cli::try_join(second, seed, &token));
        scope.spawn(|| cli::try_join(third, seed, &token));
        meanwhile(&mut cluster);
        succeeds(&wait_healthy(&cluster, 1));
        cluster.kill9(1);
    });
    for i in [2, 3] {
        assert!(stored_bytes(&mut cluster, i) >= BACKLOG_BYTES, "n{i} was healthy without the backlog");
    }
    series.drain(cluster.mqtt(2), &session);
}

/// Makes a new cluster of the stopped n1.
fn recover(cluster: &mut Cluster) {
    let config = cluster.node(1).write_config();
    succeeds(&rookery(&["cluster", "recover", "--yes", "--config", config.to_str().expect("a path")]));
    cluster.restart(1);
}

#[test]
fn a_restored_cluster_is_healthy_only_with_three_copies() {
    let (old, new) = (Cluster::start_with(1, PATIENT), Cluster::spawned(3, PATIENT));
    let (backlog, file) = (fill(&old, BACKLOG_BYTES), new.path().join("backup"));
    let file = file.to_str().expect("a path");
    succeeds(&cli::run_json(old.api(1), &["backup", file], ""));
    succeeds(&cli::cluster(new.api(1), &["init", "--restore", file]));
    survives_its_founder(new, backlog, |_| {});
}

#[test]
fn a_recovered_cluster_is_healthy_only_with_three_copies_even_if_a_node_restarts_while_it_copies() {
    let mut cluster = Cluster::spawned(3, &short_log(""));
    cli::init(cluster.api(1));
    let backlog = fill(&cluster, BACKLOG_BYTES);
    cluster.kill9(1);
    recover(&mut cluster);
    survives_its_founder(cluster, backlog, |cluster| {
        eventually("n2 begins to copy", TIMEOUT, || message_files(cluster, 2).pop());
        cluster.kill9(2);
        cluster.restart(2);
        assert!(stored_bytes(cluster, 2) >= BACKLOG_BYTES, "n2 was ready without the backlog");
    });
}

#[test]
fn messages_that_no_member_has_fail_the_health_check_but_neither_readiness_nor_promotion() {
    let mut cluster = Cluster::start_with(1, &short_log(""));
    fill(&cluster, 5 * MIB);
    wait_stored(&mut cluster, 1, 3 * MIB);
    cluster.kill9(1);
    fs::remove_file(&message_files(&mut cluster, 1)[0].0).expect("deleted");
    // The old log may still have the messages, and would give them to joining nodes.
    recover(&mut cluster);
    let status = cli::cluster(cluster.api(1), &["status"]);
    assert!(status.code != Some(0) && status.stderr.contains("no member can read"), "{status:?}");

    cluster.add(1);
    cluster.add(1);
    assert_eq!(cluster.status().expect("a status").voters(), 3);
    let refused = cli::leave(cluster.api(1));
    assert!(refused.stderr.contains("may have the only copy"), "{refused:?}");
}

#[test]
fn a_removal_notices_files_that_were_just_deleted() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (mut series, session) = fill(&cluster, 5 * MIB);
    (2..=3).for_each(|i| wait_stored(&mut cluster, i, 3 * MIB));
    for i in 2..=3 {
        message_files(&mut cluster, i).iter().for_each(|(path, _)| drop(fs::remove_file(path)));
    }
    // The first attempts prompt the repair.
    eventually("n1 leaves", TIMEOUT, || (cli::leave(cluster.api(1)).code == Some(0)).then_some(()));
    cluster.node(1).wait_exit();
    series.drain(cluster.mqtt(2), &session);
}

#[test]
fn a_node_that_cannot_check_its_store_is_no_copy() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (mut series, session) = fill(&cluster, 5 * MIB);
    wait_stored(&mut cluster, 3, 3 * MIB);
    // Unlike permissions, a file in the directory's place also stops root.
    let (store, aside) = (cluster.node(3).data_dir().join("messages"), cluster.path().join("aside"));
    fs::rename(&store, &aside).expect("moved away");
    fs::write(&store, "").expect("a file");
    let client = resume(cluster.mqtt(3), &session);
    eventually("n3 reports it", TIMEOUT, || {
        cli::cluster(cluster.api(1), &["status"]).stderr.contains("because of a disk error").then_some(())
    });
    assert!(!cluster.node(3).answers("/readyz"));
    let refused = cli::leave(cluster.api(1));
    assert!(refused.stderr.contains("may have the only copy"), "{refused:?}");

    drop(client);
    fs::remove_file(&store).expect("removed");
    fs::rename(&aside, &store).expect("moved back");
    succeeds(&wait_healthy(&cluster, 1));
    series.drain(cluster.mqtt(3), &session);
}
