//! A node whose disk is full reports that, refuses writes of its clients and gives up leadership. The others continue
//! without it. When there is space again, it recovers on its own.

use std::time::Duration;

use cluster_tests::backlog::{MIB, Series, resume, short_log, stored_bytes};
use cluster_tests::cluster::{Cluster, Setup, cli};
use cluster_tests::faults::HostFeature;
use cluster_tests::mqtt::{Client, Error, Options, Version};
use cluster_tests::traffic::{Collector, Traffic};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};

use crate::dashboard::alarm;

const SOON: Duration = Duration::from_secs(30);
const DRAIN: Duration = Duration::from_secs(60);

/// The log starts with two files of 16 MiB, the reserve takes 24 MiB, and a node needs another 64 MiB of free space.
const DISK_BYTES: u64 = 184 << 20;

/// Three nodes with small disks. `None` if the test is skipped.
fn small() -> Option<Cluster> {
    let setup = Setup { disk_bytes: Some(DISK_BYTES), ..Setup::default() };
    HostFeature::TmpfsMounts.or_skip(Cluster::set_up(3, setup))
}

fn to(cluster: &Cluster, node: usize, options: &Options) -> Client {
    Client::connect(cluster.mqtt(node), options).expect("connects")
}

fn clean(cluster: &Cluster, node: usize) -> Client {
    to(cluster, node, &Options::v5(&fresh("clean")))
}

/// Status and body of `/readyz`.
fn readiness(cluster: &Cluster, i: usize) -> (u16, String) {
    http::get(cluster.api(i), "/readyz").expect("/readyz answers")
}

/// Waits until the node reports everywhere that its disk is full.
fn wait_short(cluster: &mut Cluster, victim: usize) {
    eventually("/readyz names the reason", SOON, || {
        let (status, body) = readiness(cluster, victim);
        (status == 503 && body.contains("disk")).then_some(())
    });
    assert!(cluster.node(victim).answers("/livez"), "the process is alive");
    assert_eq!(cluster.metric(victim, "rookery_disk_short"), 1.0);
}

/// Publishes through `node` until `victim` cannot write its log any more.
fn exhaust(cluster: &Cluster, node: usize, victim: usize) {
    let mut publisher = clean(cluster, node);
    let topic = fresh("exhaust");
    let payload = vec![b'x'; 512 << 10];
    eventually("the log waits for disk space", DRAIN, || {
        // Replaces one retained message again and again: this fills the log, but not the state.
        assert!(publisher.retain(&topic, &payload, 1).expect("acknowledged by the other nodes") < 0x80);
        (cluster.metric(victim, "rookery_log_waits_for_disk") == 1.0).then_some(())
    });
}

/// Publishes through all nodes, with a persistent subscriber on another one, while the disk of `victim` is full and
/// afterwards.
fn a_disk_is_full(cluster: &mut Cluster, victim: usize, during: impl FnOnce(&mut Cluster, &Traffic)) {
    let other = cluster.follower(&[victim]);
    let addresses = cluster.mqtt_all();
    let prefix = fresh("load");
    let mut collector = Collector::subscribe(cluster.mqtt(other), &prefix);
    let traffic = Traffic::start(&prefix, &addresses, 3);
    traffic.wait_more(100);
    cluster.disk(victim).fill(0);
    wait_short(cluster, victim);
    during(cluster, &traffic);
    traffic.wait_more(100);
    cluster.disk(victim).relieve();
    cluster.node(victim).wait_ready();
    traffic.wait_more(100);
    let acked = traffic.stop();
    collector.expect_all(&acked, &addresses, DRAIN);
}

#[test]
fn a_follower_with_a_full_disk_refuses_writes_and_the_others_continue() {
    let Some(mut cluster) = small() else { return };
    let victim = cluster.follower(&[]);
    let other = cluster.leader();
    let topic = fresh("full");
    let options = Options::v5(&fresh("session")).persistent();
    let mut session = to(&cluster, victim, &options);
    session.subscribe(&[(&format!("{topic}/queue"), 1)]).expect("SUBACK");
    let (mut five, mut listener) = (clean(&cluster, victim), clean(&cluster, victim));
    listener.subscribe(&[(&format!("{topic}/clean"), 1)]).expect("SUBACK");
    let mut three = to(&cluster, victim, &Options::v311(&fresh("three")));
    a_disk_is_full(&mut cluster, victim, |cluster, traffic| {
        assert_eq!(five.publish(&format!("{topic}/queue"), "no", 1).expect("an answer"), 0x97);
        assert_eq!(five.subscribe(&[("more", 1)]).expect("SUBACK"), [0x97]);
        assert!(matches!(three.publish(&format!("{topic}/queue"), "no", 1), Err(Error::Closed)));
        for version in [Version::V5, Version::V311] {
            let late = Client::connect(cluster.mqtt(victim), &Options::new(version, &fresh("late")));
            assert!(matches!(late, Err(Error::Refused(0x97 | 3))), "{:?}", late.err());
        }
        // Operations that need no disk still work.
        for qos in 0..=2 {
            assert_eq!(five.publish(&format!("{topic}/clean"), "yes", qos).expect("acknowledged"), 0);
            assert_eq!(listener.recv(SOON).expect("delivered").text(), "yes");
        }
        let name = cluster.node(victim).name.clone();
        let said = cluster_tests::cluster::cli::cluster(cluster.api(other), &["status"]);
        assert_ne!(said.code, Some(0), "not healthy: {said:?}");
        assert!(said.stderr.contains(&name) && said.stderr.contains("disk is full"), "{said:?}");

        exhaust(cluster, other, victim);
        traffic.wait_more(200);
        let mut publisher = clean(cluster, other);
        let code = publisher.publish(&format!("{topic}/queue"), "meanwhile", 1).expect("acknowledged");
        assert_eq!(code, 0);
        // The node also survives a crash in this state.
        cluster.kill9(victim);
        cluster.disk(victim).fill(0);
        cluster.node(victim).spawn();
        cluster.node(victim).wait_live();
        wait_short(cluster, victim);
    });
    let mut session = to(&cluster, victim, &options);
    assert!(session.session_present);
    assert_eq!(session.recv(SOON).expect("queued by the other nodes").text(), "meanwhile");
}

#[test]
fn a_leader_with_a_full_disk_hands_over() {
    let Some(mut cluster) = small() else { return };
    let victim = cluster.leader();
    a_disk_is_full(&mut cluster, victim, |cluster, traffic| {
        let other = eventually("another leader", SOON, || Some(cluster.leader()).filter(|i| *i != victim));
        traffic.wait_more(200);
        exhaust(cluster, other, victim);
        traffic.wait_more(200);
    });
    assert_eq!(readiness(&cluster, victim).0, 200);
}

#[test]
fn all_disks_are_full_and_all_recover() {
    let Some(mut cluster) = small() else { return };
    let topic = fresh("all");
    let options = Options::v5(&fresh("session")).persistent();
    let mut session = to(&cluster, 1, &options);
    session.subscribe(&[(&topic, 1)]).expect("SUBACK");
    let mut publishers: Vec<Client> = (1..=3).map(|i| clean(&cluster, i)).collect();
    (1..=3).for_each(|i| cluster.disk(i).fill(0));
    (1..=3).for_each(|i| wait_short(&mut cluster, i));
    for publisher in &mut publishers {
        assert_eq!(publisher.publish(&topic, "no", 1).expect("an answer"), 0x97);
    }
    (1..=3).for_each(|i| cluster.disk(i).relieve());
    (1..=3).for_each(|i| cluster.node(i).wait_ready());
    for publisher in &mut publishers {
        assert_eq!(publisher.publish(&topic, "yes", 1).expect("acknowledged"), 0);
        assert_eq!(session.recv(SOON).expect("delivered").text(), "yes");
    }
}

/// Whatever has filled the volume also takes all that the running node releases.
#[test]
fn a_node_starts_and_frees_space_with_no_free_byte() {
    let setup = Setup { disk_bytes: Some(DISK_BYTES), toml: short_log(""), ..Setup::default() };
    let Some(mut cluster) = HostFeature::TmpfsMounts.or_skip(Cluster::set_up(1, setup)) else { return };
    let (mut drained, mut purged) = (Series::new(1), Series::new(1));
    let session = drained.session(cluster.mqtt(1));
    assert_eq!(cli::run_json(cluster.api(1), &["stream", "add", "s", &purged.topic], "").code, Some(0));
    // Every file has messages of both, so only a compaction can free those of one.
    for _ in 0..16 {
        drained.publish(cluster.mqtt(1), MIB / 16);
        purged.publish(cluster.mqtt(1), MIB / 2);
    }
    let reserve = cluster.node(1).data_dir().join("reserve");
    eventually("the running node has used up its share of the reserve", SOON, || {
        cluster.disk(1).fill(0);
        (reserve.metadata().expect("a reserve").len() == 9 << 20).then_some(())
    });
    for has_reserve in [true, false] {
        cluster.kill9(1);
        if !has_reserve {
            std::fs::remove_file(&reserve).expect("the reserve");
        }
        cluster.disk(1).fill(0);
        cluster.node(1).spawn();
        cluster.node(1).wait_live();
        wait_short(&mut cluster, 1);
        if has_reserve {
            let before = stored_bytes(&mut cluster, 1);
            eventually("the stream is purged", SOON, || {
                (cli::run_json(cluster.api(1), &["stream", "purge", "s"], "").code == Some(0)).then_some(())
            });
            eventually("its space is freed", SOON, || {
                (stored_bytes(&mut cluster, 1) < before / 3).then_some(())
            });
        }
    }
    drained.expect(&mut resume(cluster.mqtt(1), &session), 0..drained.published);
    cluster.disk(1).relieve();
    cluster.node(1).wait_ready();
    eventually("the store recovers, and the reserve is back", SOON, || {
        let is_back = reserve.metadata().is_ok_and(|file| file.len() == 24 << 20);
        (is_back && alarm(cluster.api(1), "store_failing").is_none()).then_some(())
    });
}
