//! An idle single node stops writing its log, and keeps time nevertheless.

use std::time::{Duration, Instant};

use cluster_tests::backlog::connect;
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::mqtt::{Options, Will};
use cluster_tests::wait::{eventually, within};

use crate::streams::subscriber;

/// Longer than it takes to become idle.
const DELAY_S: u32 = 20;
/// Ends before the entry that even an idle node writes every minute.
const TIMEOUT: Duration = Duration::from_secs(35);

#[test]
fn deadlines_that_fall_due_while_nothing_is_written_are_kept() {
    // One kind of deadline per node, or the first would wake it for the others.
    let nodes = [(); 2].map(|()| Cluster::start_with(1, PATIENT));
    let readers = nodes.each_ref().map(|node| subscriber(node.mqtt(1), &Options::v5("reader"), "due", 0));
    let began = Instant::now();
    let will = Will { delay_s: DELAY_S, ..Will::new("due", "will", 0) };
    connect(nodes[0].mqtt(1), &Options::v5("device").persistent().will(will)).crash();
    let mut publisher = connect(nodes[1].mqtt(1), &Options::v5("publisher"));
    publisher.publish(&format!("$delayed/{DELAY_S}/due"), "delayed", 1).expect("PUBACK");

    let indexes = || nodes.each_ref().map(|node| node.metric(1, "rookery_applied_index") as u64);
    eventually("both logs stand still", TIMEOUT, || {
        let before = indexes();
        within(Duration::from_secs(2), || (indexes() != before).then_some(())).is_none().then_some(())
    });
    for mut reader in readers {
        reader.recv(TIMEOUT).expect("the message");
        assert!(
            (Duration::from_secs(DELAY_S.into())..TIMEOUT).contains(&began.elapsed()),
            "{:?}",
            began.elapsed()
        );
    }
}
