//! The wall clock of a running cluster is stepped, and then corrected.

use cluster_tests::backlog::connect;
use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::faults::WallClock;
use cluster_tests::http;
use cluster_tests::mqtt::Options;
use cluster_tests::wait::wall_ms;
use serde_json::Value;

use crate::archive::{Archived, SOON, archived, expect_stream, publish, run, status_when};
use crate::dashboard::wait_for_alarm;

const STEP_MS: u64 = 7_200_000;

#[test]
fn rows_and_restores_use_the_true_date_after_a_correction_and_an_alarm_names_the_streams() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = format!("[archive]\nurl = 'file://{}/archive'\n", dir.path().display());
    let clock = WallClock::new().expect("a clock");
    let mut cluster = Cluster::start_with(1, &config);
    cluster.node(1).stop();
    clock.install(cluster.node(1));
    cluster.restart(1);
    let api = cluster.api(1);
    archived(api);
    run(api, "stream add s t");
    let flow =
        ["flow", "add", "f", r#"SELECT timestamp FROM "t""#, "--to", "topic:out", "--guarantee", "cluster"];
    let added = cli::run_json(api, &flow, "");
    assert_eq!(added.code, Some(0), "{added:?}");
    let mut reader = connect(cluster.mqtt(1), &Options::v5("reader"));
    assert_eq!(reader.subscribe(&[("out", 1)]).expect("SUBACK"), [1]);
    let mut sensor = connect(cluster.mqtt(1), &Options::v5("sensor"));
    let mut publish_dated = |error_ms: u64| {
        let sent_ms = wall_ms();
        assert_eq!(sensor.publish("t", "{}", 1).expect("a PUBACK"), 0);
        let row: Value = serde_json::from_str(&reader.texts(1, SOON).expect("a row")[0]).expect("JSON");
        let date_ms = row["timestamp"].as_u64().expect("a timestamp") - error_ms;
        assert!((sent_ms - 1_000..wall_ms() + 1_000).contains(&date_ms), "{row} was sent at {sent_ms}");
    };
    let is_ahead = |status: &Value| status["periods"][0]["until_ms"].as_u64() > Some(wall_ms() + STEP_MS / 2);

    clock.set_offset(7_200);
    publish_dated(STEP_MS);
    status_when(api, is_ahead);
    clock.set_offset(0);
    publish_dated(0);
    status_when(api, |status| !is_ahead(status));
    let until_ms = archived(api);
    publish_dated(0);
    archived(api);

    wait_for_alarm(api, "timestamps_ahead");
    assert!(cluster.metric(1, "rookery_stream_timestamps_ahead_seconds") > 3_600.0);
    run(api, "stream purge s");
    assert!(cluster.metric(1, "rookery_stream_timestamps_ahead_seconds") < 1.0);

    let drill = Cluster::spawned(1, &format!("{config}standby = true\n"));
    let restored = run(drill.api(1), &format!("archive restore --until {until_ms}"));
    assert_eq!(restored["until_ms"], until_ms);
    assert_eq!(http::document(drill.api(1), "/api/v1/streams/s")["messages"], 2);
}

#[test]
fn a_standby_whose_clock_is_ahead_expires_no_message() {
    let old = Archived::start("");
    run(old.api, "stream add s t");
    let mut standby = old.standby();
    let clock = WallClock::new().expect("a clock");
    standby.node(1).stop();
    clock.install(standby.node(1));
    clock.set_offset(8 * 86_400);
    standby.node(1).spawn();
    standby.node(1).wait_live();
    run(standby.api(1), "archive status --wait");
    // The standby has to see a segment arrive, and the first may overtake its first poll.
    for payload in ["a", "b", "c"] {
        publish(&old.cluster, "t", payload);
        archived(old.api);
    }
    let promoted = run(standby.api(1), "archive promote --yes");
    assert!(promoted["warnings"].to_string().contains("ahead of the old cluster's"), "{promoted}");
    expect_stream(&standby, "$stream/s@earliest", &["a", "b", "c"]);
}
