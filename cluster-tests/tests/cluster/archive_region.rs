//! Two regions and an encrypted archive in MinIO. A tenant publishes over TLS, under an ACL, to an offline session, a stream
//! and an ordered queue.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::backlog::{connect, files_below, resume};
use cluster_tests::cluster::{Cluster, PATIENT, rookery};
use cluster_tests::faults::SmallDisk;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::{self, eventually, wall_ms};
use cluster_tests::worker::Worker;
use cluster_tests::{http, tls};
use serde_json::Value;
use tempfile::TempDir;
use test_servers::{HostFeature, S3};

use crate::archive::{SOON, archived, refused, run, status_when};
use crate::dashboard::wait_for_alarm;

const TOPIC: &str = "orders/confidential";

fn section(s3: &S3) -> String {
    let (bucket, id, secret, endpoint) = (S3::BUCKET, S3::KEY_ID, S3::SECRET, &s3.endpoint);
    format!(
        "[archive]\nurl = 's3://{bucket}/prod'\nendpoint = '{endpoint}'\naccess_key_id = '{id}'\nsecret_access_key = '{secret}'\n"
    )
}

fn login(client: &str) -> Options {
    Options::v5(client).user("ann", "password")
}

struct Regions {
    old: Cluster,
    new: Cluster,
    /// Publishes 0, 1, 2, …, and returns when each was acknowledged.
    publisher: Option<Worker<Vec<u64>>>,
    s3: S3,
    volume: Option<SmallDisk>,
    dir: TempDir,
}

impl Regions {
    fn start(volume_bytes: Option<u64>) -> Option<Self> {
        let (dir, issued) = (tempfile::tempdir().expect("a directory"), tls::authority().issue("minio"));
        let [data, ca, key] = ["data", "ca", "key"].map(|name| dir.path().join(name));
        fs::write(&ca, tls::authority().pem())
            .and_then(|()| fs::write(&key, "k".repeat(32)))
            .expect("written");
        let volume = match volume_bytes {
            Some(bytes) => Some(HostFeature::TmpfsMounts.or_skip(SmallDisk::mount(&data, bytes))?),
            None => None,
        };
        let s3 = S3::minio(&data, &issued.cert, &issued.key)?;
        let config = format!(
            "{PATIENT}[auth]\nrequired = true\n{}ca_file = {ca:?}\nkey_file = {key:?}\nverify_interval_s = 5\n",
            section(&s3)
        );
        let (old, mut new) = (Cluster::start_with(3, &config), Cluster::forming(3, 3));
        for i in 1..=3 {
            new.node(i).configure(&format!("{config}standby = true"));
            new.node(i).spawn();
        }
        for line in [
            "tenants add acme",
            "users add ann --tenant acme",
            "rules add allow tenant acme any orders/#",
            "stream add s orders/# --tenant acme",
            "queue add q orders/# --order-by topic --tenant acme",
        ] {
            run(old.api(1), line);
        }
        let mut offline = connect(old.mqtt(1), &login("offline").persistent());
        assert_eq!(offline.subscribe(&[(TOPIC, 1)]).expect("SUBACK"), [1]);
        offline.disconnect().expect("disconnects");
        let publisher = Some(publish(&old));
        eventually("a message", SOON, || (old.metric(1, "rookery_stream_messages") > 0.0).then_some(()));
        archived(old.api(1));
        (1..=3).for_each(|i| new.node(i).wait_live());
        status_when(new.api(1), |status| status["lag_ms"].is_u64());
        Some(Self { old, new, publisher, s3, volume, dir })
    }

    fn change_leader(&mut self) {
        let leader = self.old.leader();
        self.old.kill9(leader);
        self.old.restart(leader);
    }

    /// Promotes the standby, and checks that each consumer gets a prefix with everything up to the reported moment. Returns
    /// the report, and how many acknowledged messages are missing.
    fn promote(&mut self) -> (Value, usize) {
        let acknowledged = self.publisher.take().expect("it runs").stop();
        let (began, api) = (Instant::now(), self.new.api(1));
        let restored = run(api, "archive promote --yes");
        let mut session = resume(self.new.mqtt(1), &login("offline").persistent());
        let serves_after = began.elapsed();
        let count = run(api, "stream ls --tenant acme")[0]["messages"].as_u64().expect("a count") as usize;
        let mut received = session.texts(count, SOON).expect("the backlog");
        (2..=3).for_each(|i| self.new.node(i).wait_ready());
        for (i, filter) in [(2, "$stream/s@earliest"), (3, "$queue/q")] {
            let mut consumer = connect(self.new.mqtt(i), &login("consumer"));
            assert_eq!(consumer.subscribe(&[(filter, 1)]).expect("SUBACK"), [1]);
            assert_eq!(consumer.texts(count, SOON).expect("the messages"), received, "{filter}");
        }
        // The publisher repeats what was in flight on a lost connection.
        received.dedup();
        assert!(received.iter().zip(0..).all(|(text, n)| *text == n.to_string()), "{received:?}");
        let missing = acknowledged.get(received.len()..).unwrap_or_default();
        let until_ms = restored["until_ms"].as_u64().expect("a time");
        // A follower may apply and acknowledge an entry a moment before the leader does.
        assert!(count > 0 && missing.iter().all(|ms| ms + 3_000 > until_ms), "{missing:?}, {restored}");
        println!(
            "{} of {} acknowledged messages are missing, from the last {} ms; serving after {serves_after:?}",
            missing.len(),
            acknowledged.len(),
            missing.last().map_or(0, |ms| ms.saturating_sub(until_ms))
        );
        (restored, missing.len())
    }

    fn lose_old_region(&mut self) {
        println!("reported lag: {} ms", run(self.old.api(1), "archive status")["lag_ms"]);
        (1..=3).for_each(|i| self.old.kill9(i));
        (1..=3).for_each(|i| fs::remove_dir_all(self.old.node(i).data_dir()).expect("destroyed"));
        self.promote();
    }
}

fn publish(cluster: &Cluster) -> Worker<Vec<u64>> {
    let nodes = [1, 2, 3].map(|i| cluster_tests::mqtt::Transport::Tls(cluster.tls(i)));
    Worker::spawn(move |stop| {
        let mut acknowledged = Vec::new();
        for node in nodes.into_iter().cycle().take_while(|_| !stop.is_requested()) {
            let mut client = Client::connect(node, &login("publisher"));
            wait::pause();
            while let Ok(client) = &mut client
                && !stop.is_requested()
                && matches!(client.publish(TOPIC, acknowledged.len().to_string(), 1), Ok(0))
            {
                acknowledged.push(wall_ms());
                wait::pass(Duration::from_millis(10));
            }
        }
        acknowledged
    })
}

fn expect_retired(api: SocketAddr) {
    status_when(api, |status| status["state"] == "retired");
    assert!(http::get(api, "/readyz").is_ok_and(|(status, why)| status == 503 && why.contains("retired")));
    assert_eq!(http::post(api, "/api/v1/publish", r#"{"topic": "t"}"#).expect("a response").0, 503);
}

mod heavy {
    use super::*;

    #[test]
    fn a_lost_region_costs_only_the_last_messages() {
        let Some(mut regions) = Regions::start(None) else { return };
        regions.s3.server.kill();
        regions.change_leader();
        wait_for_alarm(regions.old.api(1), "archive_failing");
        refused(regions.old.api(1), "archive handover --yes", "unavailable");
        regions.s3.server.restart();
        archived(regions.old.api(1));
        assert!(run(regions.old.api(1), "archive status")["gap"].is_null());
        regions.lose_old_region();

        assert!((1..=3).all(|i| !regions.old.node(i).log().contains(S3::SECRET)));
        for (path, _) in files_below(regions.dir.path()) {
            assert!(
                !String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).contains(TOPIC),
                "{path:?}"
            );
        }
    }

    #[test]
    fn a_handover_loses_nothing_and_the_successor_continues_the_archive() {
        let Some(mut regions) = Regions::start(None) else { return };
        let follower = regions.old.follower(&[]);
        run(regions.old.api(follower), "archive handover --yes");
        (1..=3).for_each(|i| expect_retired(regions.old.api(i)));
        let (restored, missing) = regions.promote();
        assert_eq!((missing, &restored["lossless"]), (0, &Value::Bool(true)));
        let stream = &run(regions.new.api(1), "stream ls --tenant acme")[0];
        assert_eq!(stream["next_offset"], stream["messages"]);
        archived(regions.new.api(1));
        assert!(run(regions.new.api(1), "archive status")["gap"].is_null());
    }

    #[test]
    fn a_region_that_returns_after_a_promotion_stops_serving_until_it_is_recovered() {
        let Some(mut regions) = Regions::start(None) else { return };
        (1..=3).for_each(|i| regions.old.kill9(i));
        regions.promote();
        archived(regions.new.api(1));
        // This deletes everything that the old cluster has written.
        run(regions.new.api(1), "archive reset --yes");
        let old = &mut regions.old;
        (1..=3).for_each(|i| old.node(i).spawn());
        for i in 1..=3 {
            old.node(i).wait_live();
            expect_retired(old.api(i));
        }
        (1..=3).for_each(|i| old.node(i).stop());
        let config = old.node(1).write_config().display().to_string();
        assert_eq!(rookery(&["cluster", "recover", "--yes", "--config", &config]).code, Some(0));
        old.restart(1);
        resume(old.mqtt(1), &login("offline").persistent());
    }
}

#[test]
fn a_server_that_ignores_create_only_writes_is_refused_at_startup() {
    let Some(garage) = S3::garage() else { return };
    let mut cluster = Cluster::forming(1, 1);
    let node = cluster.node(1);
    node.configure(&section(&garage));
    node.spawn();
    assert!(!node.wait_exit().success());
    assert!(node.log().contains("ignores create-only writes"), "{}", node.log_tail());
}

mod slow {
    use super::*;

    /// Clients are served during the fault, and afterwards the archive is good for the loss of the region.
    fn survives(volume_bytes: Option<u64>, fault: impl FnOnce(&mut Regions)) {
        let Some(mut regions) = Regions::start(volume_bytes) else { return };
        fault(&mut regions);
        archived(regions.old.api(1));
        wait::pass(Duration::from_millis(2_700));
        regions.lose_old_region();
    }

    fn expect_prompt_pubacks(regions: &Regions, seconds: u64) {
        let (mut client, began) = (connect(regions.old.mqtt(1), &login("probe")), Instant::now());
        run(regions.old.api(1), "rules add allow tenant acme any probe");
        while began.elapsed().as_secs() < seconds {
            let sent = Instant::now();
            assert_eq!(client.retain("probe", "x", 1).expect("a PUBACK"), 0);
            assert!(sent.elapsed() < Duration::from_secs(5));
            wait::pause();
        }
    }

    #[test]
    #[ignore = "release: takes long"]
    fn a_bucket_that_is_down_for_a_minute() {
        survives(None, |regions| {
            regions.s3.server.hang();
            expect_prompt_pubacks(regions, 60);
            wait_for_alarm(regions.old.api(1), "archive_failing");
            assert!(regions.old.metric(2, "rookery_archive_lag_seconds") >= 59.0);
            regions.s3.server.resume();
        });
    }

    #[test]
    #[ignore = "release: takes long"]
    fn a_throttled_bucket_with_changing_leaders() {
        survives(None, |regions| {
            for _ in 0..4 {
                regions.s3.server.hang();
                wait::pass(Duration::from_secs(3));
                regions.change_leader();
                regions.s3.server.resume();
                wait::pass(Duration::from_millis(200));
            }
        });
    }

    #[test]
    #[ignore = "release: takes long"]
    fn a_full_bucket() {
        survives(Some(256 << 20), |regions| {
            let volume = regions.volume.as_ref().expect("mounted");
            volume.fill(0);
            expect_prompt_pubacks(regions, 10);
            wait_for_alarm(regions.old.api(1), "archive_failing");
            volume.relieve();
        });
    }

    #[test]
    #[ignore = "release: takes long"]
    fn a_deleted_base() {
        survives(None, |regions| {
            let bases = regions.dir.path().join("data").join(S3::BUCKET).join("prod/base");
            fs::remove_dir_all(&bases).expect("deleted");
            wait_for_alarm(regions.old.api(1), "archive_gap");
            eventually("a new base", SOON, || bases.exists().then_some(()));
        });
    }
}
