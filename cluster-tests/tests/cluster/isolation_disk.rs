//! One owner cannot take the disk budget from the others.

use cluster_tests::backlog::{MIB, Series, TIMEOUT, resume, short_log};
use cluster_tests::cluster::Cluster;
use cluster_tests::login::QUOTA_EXCEEDED;
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::streams::put;

const BUDGET_BYTES: usize = 4 * MIB;

fn start(policy: &str) -> Cluster {
    let limits = format!("[limits]\nmax_backlog_bytes = {BUDGET_BYTES}\n");
    Cluster::start_with(1, &short_log(&format!("[mqtt]\nsession_queue_full = \"{policy}\"\n{limits}")))
}

/// Floods until it is refused. A session that arrives only then gets a fifth of the budget, and loses nothing.
fn expect_room_after(cluster: &Cluster, mut flood: Series) {
    let (at, mut late) = (cluster.mqtt(1), Series::with_size(1, 32 << 10));
    let mut publisher = flood.publisher(at);
    while flood.published < flood.count(BUDGET_BYTES / 4 * 3) {
        assert_eq!(flood.try_publish(&mut publisher).expect("an answer"), 0);
    }
    eventually("the flood is refused", TIMEOUT, || {
        (flood.try_publish(&mut publisher).expect("an answer") == QUOTA_EXCEEDED).then_some(())
    });
    let session = late.session(at);
    late.publish(at, BUDGET_BYTES / 5);
    assert_eq!(flood.try_publish(&mut publisher).expect("an answer"), QUOTA_EXCEEDED);
    late.expect(&mut resume(at, &session), 0..late.published);
}

#[test]
fn refuse_does_not_block_others_for_an_abandoned_session() {
    let (cluster, flood) = (start("refuse"), Series::with_size(1, 32 << 10));
    flood.session(cluster.mqtt(1));
    expect_room_after(&cluster, flood);
}

#[test]
fn a_work_queue_without_workers_evicts_nobody() {
    let (cluster, flood) = (start("drop_oldest"), Series::with_size(1, 32 << 10));
    put(cluster.api(1), "queues/jobs", &json!({ "filters": [flood.topic] }));
    expect_room_after(&cluster, flood);
}
