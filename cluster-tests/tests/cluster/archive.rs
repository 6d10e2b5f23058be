//! An archive in a directory: points in time, gaps, erasure, and copying data back. `archive_region.rs` uses S3.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cluster_tests::backlog::{MIB, Series, connect, files_below, resume, short_log};
use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::http;
use cluster_tests::mqtt::Options;
use cluster_tests::wait::{self, eventually, wall_ms};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::dashboard::wait_for_alarm;

pub const SOON: Duration = Duration::from_secs(90);

#[track_caller]
pub fn run(api: SocketAddr, line: &str) -> Value {
    let said = cli::run_json(api, &line.split(' ').collect::<Vec<_>>(), "password\n");
    assert_eq!(said.code, Some(0), "{line}: {said:?}");
    serde_json::from_str(&said.stdout).unwrap_or_default()
}

#[track_caller]
pub fn refused(api: SocketAddr, line: &str, why: &str) {
    let said = cli::run_json(api, &line.split(' ').collect::<Vec<_>>(), "");
    assert!(said.code != Some(0) && said.stderr.contains(why), "{line}: {said:?}");
}

#[track_caller]
pub fn status_when(api: SocketAddr, holds: impl Fn(&Value) -> bool) -> Value {
    let status = || http::document(api, "/api/v1/archive");
    let Some(found) = wait::within(SOON, || Some(status()).filter(&holds)) else { panic!("{}", status()) };
    found
}

/// Waits until everything so far is restorable, and returns the end of the restorable period.
#[track_caller]
pub fn archived(api: SocketAddr) -> u64 {
    let now_ms = wall_ms();
    // An idle cluster would upload nothing.
    eventually("a publish", SOON, || {
        http::post(api, "/api/v1/publish", r#"{"topic": "mark"}"#).ok().filter(|(status, _)| *status == 200)
    });
    let until_ms = |status: &Value| status["periods"].as_array()?.last()?["until_ms"].as_u64();
    let status =
        status_when(api, |status| until_ms(status) >= Some(now_ms) && status["state"] == "archiving");
    until_ms(&status).expect("a period")
}

pub struct Archived {
    pub cluster: Cluster,
    pub api: SocketAddr,
    pub config: String,
    pub dir: TempDir,
}

impl Archived {
    pub fn start(more: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let url = format!("file://{}/archive", dir.path().display());
        let config = short_log(&format!(
            "[flows]\nallowed_networks = ['127.0.0.1']\n[archive]\nurl = '{url}'\n{more}\n"
        ));
        let cluster = Cluster::start_with(1, &config);
        archived(cluster.api(1));
        Self { api: cluster.api(1), cluster, config, dir }
    }

    pub fn standby(&self) -> Cluster {
        Cluster::spawned(1, &format!("{}standby = true\n", self.config))
    }

    /// The objects that contain this text.
    fn objects(&self, text: &str) -> Vec<PathBuf> {
        let all = files_below(self.dir.path()).into_iter().map(|(path, _)| path);
        all.filter(|path| fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(text)))
            .collect()
    }
}

pub fn publish(cluster: &Cluster, topic: &str, payload: &str) {
    assert_eq!(
        connect(cluster.mqtt(1), &Options::v5("publisher")).publish(topic, payload, 1).expect("a PUBACK"),
        0
    );
}

#[track_caller]
pub fn expect_stream(cluster: &Cluster, filter: &str, payloads: &[&str]) {
    let mut reader = connect(cluster.mqtt(1), &Options::v5("reader"));
    assert_eq!(reader.subscribe(&[(filter, 1)]).expect("SUBACK"), [1]);
    assert_eq!(reader.texts(payloads.len(), SOON).expect("the messages"), payloads, "{filter}");
}

#[test]
fn a_drill_restores_one_moment_reuses_no_id_and_leaves_the_cluster_alone() {
    let old = Archived::start("");
    for line in ["stream add s t", "queue add q t", r#"flow add f SELECT*FROM"t" --to topic:out"#] {
        run(old.api, line);
    }
    publish(&old.cluster, "t", "before");
    let until_ms = archived(old.api);
    publish(&old.cluster, "t", "after");
    archived(old.api);

    let mut drill = old.standby();
    let api = drill.api(1);
    refused(api, "archive restore --until 2020-01-01T00:00:00Z", "the archive covers");
    refused(api, "archive restore --until 2200-01-01T00:00:00Z --force", "the archive covers");
    assert_eq!(run(api, &format!("archive restore --until {until_ms}"))["until_ms"], until_ms);
    assert_eq!(run(api, "flow ls")[0]["paused"], true);
    publish(&drill, "t", "new");
    drill.kill9(1);
    drill.restart(1);
    for filter in ["$stream/s@earliest", "$stream/s@earliest/t", "$stream/s@last:2/+"] {
        expect_stream(&drill, filter, &["before", "new"]);
    }
    // The position that a consumer of the old cluster has stored.
    expect_stream(&drill, "$stream/s@offset:2", &["new"]);
    let job_id = |api, at: usize| {
        http::document(api, "/api/v1/queues/q/jobs")["jobs"][at]["job_id"].as_u64().expect("a job")
    };
    assert_eq!(job_id(api, 0), job_id(old.api, 0));
    assert_ne!(job_id(api, 1), job_id(old.api, 1));
    assert_eq!(run(api, "stream purge s"), json!({ "purged": 2 }));

    status_when(api, |status| status["error"].as_str().is_some_and(|it| it.contains("another cluster")));
    archived(old.api);
}

#[test]
fn a_restore_names_a_gap_and_verification_heals_it() {
    let mut old = Archived::start("");
    run(old.api, "stream add s t");
    for payload in ["payload 1", "payload 2", "payload 3"] {
        publish(&old.cluster, "t", payload);
        archived(old.api);
    }
    old.cluster.kill9(1);
    let lost = old.objects("payload 2").pop().expect("a segment");
    fs::remove_file(&lost).expect("deleted");
    let (forced, patient) = (old.standby(), old.standby());
    refused(
        forced.api(1),
        "archive restore",
        &format!("{} is missing", lost.file_name().expect("a name").display()),
    );
    assert!(run(forced.api(1), "archive restore --force")["warnings"][0].is_string());
    assert_eq!(run(forced.api(1), "stream ls")[0]["messages"], 1);

    old.cluster.node(1).set_variable("ROOKERY__ARCHIVE__VERIFY_INTERVAL_S", "1");
    old.cluster.restart(1);
    status_when(old.api, |status| status["periods"][1].is_object());
    wait_for_alarm(old.api, "archive_gap");
    run(patient.api(1), "archive restore");
    expect_stream(&patient, "$stream/s@earliest", &["payload 1", "payload 2", "payload 3"]);
}

#[test]
fn a_handover_requires_an_intact_archive_and_a_rollback_to_it_is_not_lossless() {
    let old = Archived::start("");
    status_when(old.api, |status| status["verified_at_ms"].is_u64());
    fs::remove_dir_all(old.dir.path().join("archive/base")).expect("deleted");
    refused(old.api, "archive handover --yes", "is missing");
    run(old.api, "archive reset --yes");
    run(old.api, "archive handover --yes");

    let (second, third) = (old.standby(), old.standby());
    let restored = run(second.api(1), "archive promote --yes");
    assert_eq!(restored["lossless"], true);
    archived(second.api(1));
    let rolled_back = run(third.api(1), &format!("archive promote --yes --until {}", restored["until_ms"]));
    assert_eq!(rolled_back["lossless"], false);
}

#[test]
fn the_log_is_retained_during_an_outage_and_a_purged_one_gets_a_new_base() {
    let mut old = Archived::start("");
    let mut series = Series::new(1);
    let session = series.session(old.cluster.mqtt(1));
    // A file in its place makes every request fail, even for root.
    let (root, aside) = (old.dir.path().join("archive"), old.dir.path().join("aside"));
    for periods in [1, 2] {
        old.cluster.node(1).stop();
        fs::rename(&root, &aside).and_then(|()| fs::write(&root, "")).expect("moved");
        if periods == 2 {
            // Without an archive the node purges its log, as it does beyond its bounds.
            old.cluster.node(1).set_variable("ROOKERY__ARCHIVE__URL", "");
        }
        old.cluster.restart(1);
        series.publish(old.cluster.mqtt(1), 2 * MIB);
        series.publish_until_log_is_purged(&old.cluster, 1);
        old.cluster.node(1).stop();
        fs::remove_file(&root).and_then(|()| fs::rename(&aside, &root)).expect("moved back");
        old.cluster.node(1).set_variable("ROOKERY__ARCHIVE__URL", &format!("file://{}", root.display()));
        old.cluster.restart(1);
        archived(old.api);
        let status = run(old.api, "archive status");
        assert_eq!(status["periods"].as_array().map(Vec::len), Some(periods), "{status}");
        assert_eq!(status["gap"].is_string(), periods == 2, "{status}");
    }
    let new = old.standby();
    run(new.api(1), "archive restore");
    series.drain(new.mqtt(1), &session);
}

#[test]
fn a_reset_deletes_purged_messages_and_an_idle_cluster_uploads_nothing() {
    let old = Archived::start("");
    let standby = old.standby();
    run(old.api, "stream add s t");
    publish(&old.cluster, "t", "personal data");
    run(old.api, "stream purge s");
    publish(&old.cluster, "t", "kept");
    eventually("the erasure", SOON, || {
        (old.cluster.metric(1, "rookery_erasures_pending") == 0.0).then_some(())
    });
    archived(old.api);
    assert!(run(old.api, "archive status")["gap"].is_null(), "the erasure has purged unarchived log");
    assert!(!old.objects("personal data").is_empty());
    run(old.api, "archive reset --yes");
    assert_eq!(old.objects("personal data"), [] as [PathBuf; 0]);

    eventually("three seconds without an upload", SOON, || {
        let before = old.objects("").len();
        wait::pass(Duration::from_secs(3));
        (old.objects("").len() == before).then_some(())
    });
    run(standby.api(1), "archive restore");
    expect_stream(&standby, "$stream/s@earliest", &["kept"]);
}

#[test]
fn a_removed_tenant_is_copied_back_without_publishing_its_messages_again() {
    let cluster = Cluster::start(1);
    let (api, file) = (cluster.api(1), cluster.path().join("backup").display().to_string());
    run(api, "tenants add acme");
    for line in ["users add ann", "stream add s t/#", "queue add q t/#", "ban add client mallory"] {
        run(api, &format!("{line} --tenant acme"));
    }
    run(api, "rules add deny tenant acme any secret");
    run(api, "rules add allow tenant acme any #");
    let ann = Options::v5("c").user("ann", "password");
    let mut client = connect(cluster.mqtt(1), &ann);
    let payloads: Vec<String> = (0..300).map(|n| n.to_string()).collect();
    payloads.iter().for_each(|it| assert_eq!(client.retain("t/a", it, 1).expect("a PUBACK"), 0));
    run(api, &format!("backup {file}"));
    let copy = format!("backup copy {file} --tenant acme");
    refused(api, &copy, "exists");
    run(api, "tenants rm acme --force");

    let copied = run(api, &copy);
    assert_eq!([&copied["stream_messages"], &copied["jobs"], &copied["retained_messages"]], [300, 300, 1]);
    assert_eq!(run(api, "ban ls --tenant acme")[0]["value"], "mallory");
    let mut client = connect(cluster.mqtt(1), &ann);
    assert_eq!(client.publish("secret", "x", 1).expect("a PUBACK"), 0x87);
    assert_eq!(client.subscribe(&[("$stream/s@earliest", 1)]).expect("SUBACK"), [1]);
    assert_eq!(client.texts(300, SOON).expect("the stream"), payloads);

    refused(api, &format!("{copy} --queue q"), "--append");
    run(api, &format!("{copy} --queue q --append"));
    assert_eq!(run(api, "queue ls --tenant acme")[0]["jobs"], 600);
    assert_eq!(run(api, "stream ls --tenant acme")[0]["messages"], 300);
    run(api, "queue add q t/# --tenant acme --replace --max-messages 650");
    refused(api, &format!("{copy} --queue q --append"), "is full");
}

mod slow {
    use cluster_tests::attack::Process;

    use super::*;

    #[test]
    #[ignore = "release: takes much memory or disk"]
    fn restoring_five_gigabytes_of_log_takes_little_memory() {
        let mut old = Archived::start("");
        let mut series = Series::new(1);
        run(old.api, &format!("stream add s {} --max-bytes 1GiB", series.topic));
        for _ in 0..20 {
            series.publish(old.cluster.mqtt(1), 256 * MIB);
            archived(old.api);
        }
        let (session, first) = (series.session(old.cluster.mqtt(1)), series.published);
        series.publish(old.cluster.mqtt(1), MIB);
        archived(old.api);
        old.cluster.kill9(1);
        assert_eq!(fs::read_dir(old.dir.path().join("archive/base")).expect("the bases").count(), 1);

        let (began_ms, new) = (wall_ms(), old.standby());
        run(new.api(1), "archive restore");
        let peak_mib = Process(new.pid(1)).take_peak_kb() >> 10;
        println!("restored in {} ms, with at most {peak_mib} MiB", wall_ms() - began_ms);
        assert!(peak_mib < 512);
        series.expect(&mut resume(new.mqtt(1), &session), first..series.published);
    }
}
