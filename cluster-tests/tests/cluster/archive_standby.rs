//! Failover readiness in both regions, and the promotion of an incomplete standby.

use std::net::SocketAddr;

use cluster_tests::backlog::{MIB, Series};
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::faults::WallClock;
use cluster_tests::http;
use cluster_tests::servers::Hook;
use cluster_tests::wait;
use serde_json::Value;
use tempfile::TempDir;

use crate::alarms::wait_for;
use crate::archive::{SOON, archived, refused, run};
use crate::dashboard::wait_for_alarm;

const READY: &str = "rookery_archive_failover_ready";

/// A cluster of one node and its archive.
struct Primary {
    cluster: Cluster,
    section: String,
    _dir: TempDir,
}

impl Primary {
    fn start(more: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let section = format!("[archive]\nurl = 'file://{}/archive'\n", dir.path().display());
        let cluster = Cluster::start_with(1, &format!("{PATIENT}{section}{more}"));
        archived(cluster.api(1));
        Self { cluster, section, _dir: dir }
    }

    /// `tables`: further configuration.
    fn standby(&self, nodes: usize, tables: &str) -> Cluster {
        let mut standby = Cluster::forming(nodes, nodes);
        for i in 1..=nodes {
            standby.node(i).configure(&format!("{PATIENT}{tables}\n{}standby = true", self.section));
        }
        standby
    }
}

fn spawn(cluster: &mut Cluster, i: usize) {
    cluster.node(i).spawn();
    cluster.node(i).wait_live();
}

/// Waits for a state, and for a problem that contains `problem` unless that is empty.
#[track_caller]
fn expect_readiness(api: SocketAddr, state: &str, problem: &str) {
    let readiness = || http::document(api, "/api/v1/archive/readiness");
    let holds = |it: &Value| it["state"] == state && it["problems"].to_string().contains(problem);
    assert!(wait::within(SOON, || Some(readiness()).filter(holds)).is_some(), "{}", readiness());
}

#[test]
fn a_majority_without_the_first_seed_is_promoted_and_that_seed_joins_later() {
    let mut primary = Primary::start("require_standby = true");
    let api = primary.cluster.api(1);
    let mut series = Series::new(1);
    let session = series.session(primary.cluster.mqtt(1));
    series.publish(primary.cluster.mqtt(1), MIB);
    archived(api);
    wait_for_alarm(api, "failover_not_ready");

    let mut standby = primary.standby(3, "");
    (1..=3).for_each(|i| spawn(&mut standby, i));
    let regions = [api, standby.api(3)];
    regions.iter().for_each(|api| expect_readiness(*api, "ready", ""));

    standby.kill9(1);
    regions.iter().for_each(|api| expect_readiness(*api, "degraded", "n1 is unreachable"));
    wait_for_alarm(api, "failover_degraded");
    assert_eq!([primary.cluster.metric(1, READY), standby.metric(3, READY)], [1.0, 1.0]);

    standby.kill9(2);
    regions.iter().for_each(|api| expect_readiness(*api, "not_ready", "no quorum"));
    assert_eq!([primary.cluster.metric(1, READY), standby.metric(3, READY)], [0.0, 0.0]);
    refused(api, "archive readiness", "not ready");
    refused(standby.api(3), "archive promote --yes", "no quorum");

    primary.cluster.kill9(1);
    spawn(&mut standby, 2);
    expect_readiness(standby.api(3), "degraded", "n1");
    run(standby.api(3), "archive promote --yes");
    standby.node(2).wait_ready();
    expect_readiness(standby.api(3), "not_ready", "no standby");
    standby.restart(1);
    run(standby.api(3), "cluster status --wait --nodes 3");
    series.drain(standby.mqtt(1), &session);
}

#[test]
fn a_minority_is_promoted_only_by_force_and_its_peers_do_not_promote_themselves() {
    let primary = Primary::start("");
    let mut standby = primary.standby(3, "");
    spawn(&mut standby, 2);
    expect_readiness(primary.cluster.api(1), "not_ready", "no quorum");
    let restored = run(standby.api(2), "archive promote --yes --force");
    assert!(restored["warnings"].to_string().contains("no quorum"), "{restored}");
    expect_readiness(standby.api(2), "not_ready", "no standby");

    standby.kill9(2);
    [1, 3].into_iter().for_each(|i| spawn(&mut standby, i));
    expect_readiness(standby.api(1), "not_ready", "has begun to form or join a cluster");
    refused(standby.api(1), "archive promote --yes", "has begun to form or join a cluster");
    standby.restart(2);
    run(standby.api(2), "cluster status --wait --nodes 3");
}

#[test]
fn a_standby_that_is_too_small_or_stale_says_so_in_both_regions() {
    let primary = Primary::start("");
    let hook = Hook::start();
    let clock = WallClock::new().expect("a C compiler");
    let mut standby = primary.standby(1, &format!("[alarms.webhook]\nurl = '{}'", hook.url("alarms")));
    standby.node(1).set_variable("ROOKERY__NODE__DISK_FREE_MIN_BYTES", &(1_u64 << 40).to_string());
    clock.install(standby.node(1));
    spawn(&mut standby, 1);
    for api in [primary.cluster.api(1), standby.api(1)] {
        expect_readiness(api, "not_ready", "would refuse writes");
    }
    assert_eq!(standby.metric(1, "rookery_archive_failing"), 0.0);

    clock.set_offset(3_600);
    expect_readiness(standby.api(1), "not_ready", "is stale");
    assert_eq!(standby.metric(1, "rookery_archive_failing"), 1.0);
    // After a disaster the archive is old too, and the operator waits for the replay like this.
    assert!(run(standby.api(1), "archive status --wait")["stale"].is_string());
    wait_for(&hook, "archive_failing", "raised");
}
