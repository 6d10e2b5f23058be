//! A leader that still sends heartbeats but cannot serve the cluster is replaced, and one that is no worse than its peers
//! is not.

use std::time::{Duration, Instant};

use cluster_tests::cluster::{Cluster, Setup, cli};
use cluster_tests::faults::SlowDisk;
use cluster_tests::fresh;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;

use crate::dashboard::alarm;

const SOON: Duration = Duration::from_secs(20);
/// The promised 5 s, and tolerance for a machine that is busy with other tests.
const RECOVERY: Duration = Duration::from_secs(8);

fn on_slow_disks() -> (SlowDisk, Cluster) {
    let disk = SlowDisk::new(Duration::ZERO).expect("a directory");
    let binary = Some(disk.wrap(&cli::binary()).expect("the launcher compiles"));
    (disk, Cluster::set_up(3, Setup { binary, ..Setup::default() }).expect("plain processes"))
}

/// Whether node `i` acknowledges a CONNECT, a SUBSCRIBE and a retained publish.
fn serves(cluster: &Cluster, i: usize) -> bool {
    let Ok(mut client) = Client::connect(cluster.mqtt(i), &Options::v5(&fresh("probe"))) else {
        return false;
    };
    client.subscribe(&[(&fresh("commands"), 1)]).is_ok_and(|codes| codes == [1])
        && client.retain(&fresh("state"), "on", 1).is_ok_and(|code| code < 0x80)
}

/// Waits until another node has replaced `old` as the leader, and both others serve.
fn expect_takeover(cluster: &Cluster, old: usize) {
    let since = Instant::now();
    let others: Vec<usize> = (1..=3).filter(|i| *i != old).collect();
    eventually("the other nodes lead and serve", SOON, || {
        let has_moved = others.iter().any(|i| cluster.metric(*i, "rookery_leader") == 1.0);
        (has_moved && others.iter().all(|i| serves(cluster, *i))).then_some(())
    });
    assert!(since.elapsed() < RECOVERY, "recovery took {:?}", since.elapsed());
}

fn expect_unready_and_named(cluster: &mut Cluster, sick: usize) {
    let api = cluster.api(sick % 3 + 1);
    eventually("the node is unready, and an alarm names it", SOON, || {
        let mut alarms = ["node_stalled", "node_down"].into_iter().filter_map(|code| alarm(api, code));
        let is_named = alarms.any(|alarm| alarm["node"] == format!("n{sick}"));
        (is_named && !cluster.node(sick).answers("/readyz")).then_some(())
    });
}

mod heavy {
    use super::*;

    #[test]
    fn a_leader_with_a_hung_disk_is_replaced_and_recovers_with_the_disk() {
        let (disk, mut cluster) = on_slow_disks();
        let leader = cluster.leader();
        disk.set_delay(cluster.pid(leader), Duration::from_secs(3_600)).expect("written");
        assert!(serves(&cluster, leader % 3 + 1), "a quorum commits without the leader's disk");
        expect_takeover(&cluster, leader);
        expect_unready_and_named(&mut cluster, leader);
        assert_eq!(cluster.metric(leader, "rookery_stalled"), 1.0);

        disk.set_delay(cluster.pid(leader), Duration::ZERO).expect("written");
        cluster.node(leader).wait_ready();
        assert!(serves(&cluster, leader));
    }

    #[test]
    fn a_leader_with_a_blocked_port_is_replaced() {
        let mut cluster = Cluster::linked("");
        let leader = cluster.leader();
        (1..=3).for_each(|from| cluster.links().block_dials(from, leader));
        expect_takeover(&cluster, leader);
        expect_unready_and_named(&mut cluster, leader);
    }

    #[test]
    fn a_leader_that_one_follower_cannot_dial_hands_over_to_the_other() {
        let mut cluster = Cluster::linked("");
        let leader = cluster.leader();
        let blocked = cluster.follower(&[]);
        let connected = cluster.follower(&[blocked]);
        cluster.links().block_dials(blocked, leader);
        expect_takeover(&cluster, leader);
        assert_eq!(cluster.leader(), connected);
        assert!(serves(&cluster, leader));
    }

    #[test]
    fn slow_disks_on_all_nodes_cause_no_election() {
        let (disk, mut cluster) = on_slow_disks();
        let leader = cluster.leader();
        let term = cluster.metric(leader, "rookery_term");
        let mut client =
            Client::connect(cluster.mqtt(leader), &Options::v5(&fresh("slow"))).expect("connects");
        // Long enough for every node to suspect itself three times in a row.
        for pid in cluster.pids() {
            disk.set_delay(pid, Duration::from_secs(2)).expect("written");
        }
        for _ in 0..2 {
            assert!(client.retain("state", "on", 1).expect("PUBACK") < 0x80);
            for i in 1..=3 {
                assert_eq!(cluster.metric(i, "rookery_term"), term, "n{i}");
                assert_eq!(cluster.metric(i, "rookery_stalled"), 0.0, "n{i}");
            }
        }
    }
}
