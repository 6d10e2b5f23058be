//! Erased messages leave every file of every node.

use std::process::Command;

use cluster_tests::backlog::{TIMEOUT, connect, short_log};
use cluster_tests::cluster::Cluster;
use cluster_tests::cluster::cli::run_json;
use cluster_tests::mqtt::Options;
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::backlog::succeeds;
use crate::streams::{get, put};

/// The files in the node's data directory that contain `text`.
fn files_with(cluster: &mut Cluster, i: usize, text: &str) -> String {
    let found = Command::new("grep").args(["-rlsaF", text]).arg(cluster.node(i).data_dir()).output();
    String::from_utf8(found.expect("grep runs").stdout).expect("paths")
}

#[test]
fn erased_messages_leave_all_disks_including_that_of_a_node_that_was_down() {
    // The snapshots flush the write buffer, so erased and kept messages share files.
    let mut cluster = Cluster::start_with(3, &short_log(""));
    let (leader, down) = (cluster.leader(), cluster.follower(&[]));
    let api = cluster.api(leader);
    let sinks = ["streams/purged", "streams/removed", "queues/purged", "queues/removed", "streams/kept"];
    for sink in sinks {
        put(api, sink, &json!({ "filters": [format!("{sink}/#")] }));
    }
    let mut client = connect(cluster.mqtt(leader), &Options::v5("publisher"));
    let mut publish = |kept_bytes: usize| {
        for sink in &sinks[..4] {
            assert_eq!(client.publish(&format!("{sink}/SECRET"), "SECRET", 1).expect("PUBACK"), 0);
        }
        assert_eq!(client.publish("streams/kept/a", "KEPT".repeat(kept_bytes / 4), 1).expect("PUBACK"), 0);
    };
    (0..3).for_each(|_| publish(400_000));
    for i in 1..=3 {
        eventually("the messages are in the log and in a message file", TIMEOUT, || {
            let files = files_with(&mut cluster, i, "SECRET");
            (files.contains(".log") && files.contains(".messages")).then_some(())
        });
    }
    publish(4);
    cluster.node(down).stop();
    for command in
        ["stream purge purged", "stream rm removed", "queue purge purged", "queue rm removed --force"]
    {
        succeeds(&run_json(api, &command.split(' ').collect::<Vec<_>>(), ""));
    }
    let assert_erased = |cluster: &mut Cluster, i: usize| {
        eventually("the erasure is complete", 2 * TIMEOUT, || {
            (cluster.metric(i, "rookery_erasures_pending") == 0.0).then_some(())
        });
        assert_eq!(files_with(cluster, i, "SECRET"), "", "n{i}");
    };
    (1..=3).filter(|i| *i != down).for_each(|i| assert_erased(&mut cluster, i));
    assert_ne!(files_with(&mut cluster, down, "SECRET"), "");
    cluster.restart(down);
    assert_erased(&mut cluster, down);

    for i in 1..=3 {
        let kept = get(cluster.api(i), "streams/kept/messages?start=earliest");
        assert_eq!(kept["messages"].as_array().map(Vec::len), Some(4), "n{i}");
    }
}
