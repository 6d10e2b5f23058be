//! A record that no node can read costs its consumers that record, and nothing else.

use std::fs;

use cluster_tests::backlog::{MIB, Series, TIMEOUT, connect, corrupt, resume, short_log, wait_stored};
use cluster_tests::cluster::Cluster;
use cluster_tests::cluster::cli::{CommandOutput, run_json};
use cluster_tests::http::document;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

use crate::dashboard::alarm;

const MISSING: &str = "rookery_backlog_missing_messages";
const DISCARDED: &str = r#"rookery_messages_discarded_total{reason="unreadable"}"#;
const BAD: usize = 40;

fn run(cluster: &Cluster, i: usize, command: &str) -> CommandOutput {
    run_json(cluster.api(i), &command.split(' ').collect::<Vec<_>>(), "")
}

#[track_caller]
fn succeeds(cluster: &Cluster, i: usize, command: &str) -> Value {
    let said = run(cluster, i, command);
    assert_eq!(said.code, Some(0), "{command}: {said:?}");
    serde_json::from_str(&said.stdout).unwrap_or_default()
}

#[track_caller]
fn fails(cluster: &Cluster, i: usize, command: &str, code: i32, parts: &[&str]) {
    let said = run(cluster, i, command);
    assert!(
        said.code == Some(code) && parts.iter().all(|part| said.stderr.contains(part)),
        "{command}: {said:?}"
    );
}

/// Publishes enough that a snapshot covers the first messages, so that a restart does not replay them.
fn publish(cluster: &mut Cluster, series: &mut Series) {
    series.publish(cluster.mqtt(1), 3 * MIB);
    (1..=cluster.len()).for_each(|i| wait_stored(cluster, i, 2 * MIB));
}

fn marker(number: usize) -> String {
    format!("#{number:07}")
}

fn subscriber(cluster: &Cluster, client: &str, filter: &str) -> Client {
    let mut client = connect(cluster.mqtt(1), &Options::v5(client));
    assert_eq!(client.subscribe(&[(filter, 1)]).expect("SUBACK"), [1]);
    client
}

#[track_caller]
fn expect_all_but_one(series: &Series, client: &mut Client) {
    series.expect(client, 0..BAD);
    series.expect(client, BAD + 1..series.published);
}

#[track_caller]
fn wait_missing(cluster: &Cluster, i: usize, is_missing: bool) {
    eventually("the missing messages are reported", TIMEOUT, || {
        ((cluster.metric(i, MISSING) > 0.0) == is_missing).then_some(())
    });
}

#[test]
fn every_kind_of_consumer_is_named_and_continues_after_a_discard() {
    // A shared subscription keeps its first 4 MiB in memory.
    let (mut cluster, mut series) = (Cluster::start_with(1, &short_log("")), Series::with_size(1, MIB / 8));
    let (session, member) = (series.session(cluster.mqtt(1)), series.shared_session(cluster.mqtt(1)));
    let topic = series.topic.clone();
    succeeds(&cluster, 1, &format!("stream add s {topic}"));
    succeeds(&cluster, 1, &format!("queue add q {topic} --prefetch 32"));
    succeeds(
        &cluster,
        1,
        &format!("flow add f SELECT(payload)FROM\"{topic}\" --to topic:out --guarantee cluster"),
    );
    succeeds(&cluster, 1, "flow pause f");
    series.publish(cluster.mqtt(1), 5 * MIB);
    publish(&mut cluster, &mut series);
    // A backup is the first to read it, unless the scrub is.
    corrupt(&mut cluster, 1, &marker(BAD));
    let backup = format!("backup {}", cluster.path().join("backup").display());
    let names =
        [r#"stream "s" (1)"#, r#"work queue "q" (1)"#, r#"flow "f" (1)"#, &session.client_id, "$share/"];
    for _ in 0..2 {
        fails(&cluster, 1, &backup, 4, &[&names[..], &["discard-unreadable"]].concat());
    }
    eventually("the alarm and the log name the consumers", TIMEOUT, || {
        let (alarm, log) = (alarm(cluster.api(1), "backlog_damaged")?, cluster.node(1).log());
        let text = alarm["text"].as_str()?;
        assert!(alarm["help"].as_str()?.contains("discard-unreadable"), "{alarm}");
        (names.iter().all(|name| text.contains(name)) && log.contains("discard-unreadable")).then_some(())
    });

    // These two are blocked at the bad record when it is discarded.
    let mut reader = subscriber(&cluster, "reader", "$stream/s@earliest");
    let mut of_flow = subscriber(&cluster, "of-flow", "out");
    succeeds(&cluster, 1, "flow resume f");
    series.expect(&mut reader, 0..BAD);
    let found = succeeds(&cluster, 1, "cluster discard-unreadable --dry-run");
    assert_eq!((&found["messages"], &found["discarded"]), (&json!(5), &json!(false)), "{found}");
    assert_eq!(cluster.metric(1, DISCARDED), 0.0);
    assert_eq!(succeeds(&cluster, 1, "cluster discard-unreadable")["messages"], 5);
    assert_eq!(cluster.metric(1, DISCARDED), 5.0);
    series.expect(&mut reader, BAD + 1..series.published);
    let mut latest = subscriber(&cluster, "latest", &format!("$stream/s@last:{}", series.published - BAD));
    assert_eq!(series.receive(&mut latest), BAD - 1, "the hole does not count");
    for number in (0..series.published).filter(|number| *number != BAD) {
        assert!(of_flow.recv(TIMEOUT).expect("a row").text().contains(&marker(number)), "row {number}");
    }
    eventually("the alarm clears", TIMEOUT, || {
        alarm(cluster.api(1), "backlog_damaged").is_none().then_some(())
    });
    succeeds(&cluster, 1, &backup);

    // The others read from a cluster that is restored from that backup.
    let mut restored = Cluster::spawned(1, &short_log(""));
    restored.node(1).wait_live();
    succeeds(&restored, 1, &format!("cluster init --restore {}", cluster.path().join("backup").display()));
    restored.node(1).wait_ready();
    assert_eq!(restored.metric(1, MISSING), 0.0);
    assert_eq!(document(restored.api(1), "/api/v1/streams/s")["messages"], series.published - 1);
    expect_all_but_one(&series, &mut subscriber(&restored, "reader", "$stream/s@ago:1h"));
    expect_all_but_one(&series, &mut subscriber(&restored, "worker", "$queue/q"));
    expect_all_but_one(&series, &mut resume(restored.mqtt(1), &session));
    expect_all_but_one(&series, &mut resume(restored.mqtt(1), &member));
}

#[test]
fn one_discard_also_finds_damage_that_nothing_has_read() {
    let (mut cluster, mut series) = (Cluster::start_with(1, &short_log("")), Series::with_size(1, MIB / 8));
    series.session(cluster.mqtt(1));
    series.publish(cluster.mqtt(1), 5 * MIB);
    publish(&mut cluster, &mut series);
    [1, 2, 20, 38].into_iter().for_each(|number| _ = corrupt(&mut cluster, 1, &marker(number)));
    assert_eq!(succeeds(&cluster, 1, "cluster discard-unreadable")["messages"], 4);
}

#[test]
fn a_discard_keeps_what_a_member_has_or_may_have() {
    let (mut cluster, mut series) = (Cluster::start_with(3, &short_log("")), Series::new(1));
    let session = series.session(cluster.mqtt(1));
    publish(&mut cluster, &mut series);
    cluster.kill9(3);
    // Only n3 keeps the earlier one.
    for (i, number) in [(1, BAD - 1), (2, BAD - 1), (1, BAD), (2, BAD), (3, BAD)] {
        corrupt(&mut cluster, i, &marker(number));
    }
    cluster.wait_up(3, false);
    fails(&cluster, 1, &format!("backup {}", cluster.path().join("backup").display()), 4, &["(2)"]);
    wait_missing(&cluster, 2, true);
    fails(&cluster, 1, "cluster discard-unreadable", 5, &["n3 (it is down)"]);

    cluster.restart(3);
    eventually("only the lost message is discarded", TIMEOUT, || {
        let said = run(&cluster, 1, "cluster discard-unreadable");
        (said.code == Some(0) && cluster.metric(1, DISCARDED) > 0.0).then_some(())
    });
    assert_eq!((1..=3).map(|i| cluster.metric(i, DISCARDED)).sum::<f64>(), 1.0);
    (1..=3).for_each(|i| wait_missing(&cluster, i, false));
    expect_all_but_one(&series, &mut resume(cluster.mqtt(2), &session));
}

/// A directory in the place of a file fails every read with an I/O error, even for root.
#[test]
fn an_io_error_is_no_loss_and_ends_without_a_restart() {
    let (mut cluster, mut series) = (Cluster::start_with(1, &short_log("")), Series::new(1));
    let session = series.session(cluster.mqtt(1));
    publish(&mut cluster, &mut series);
    cluster.kill9(1);
    let (file, aside) = (corrupt(&mut cluster, 1, &marker(BAD)), cluster.path().join("aside"));
    fs::rename(&file, &aside).expect("moved away");
    fs::create_dir(&file).expect("a directory");
    fs::remove_dir_all(cluster.node(1).data_dir().join("messages/index")).expect("deleted");
    cluster.restart(1);
    wait_missing(&cluster, 1, true);
    eventually("the error is reported", TIMEOUT, || alarm(cluster.api(1), "store_failing"));
    fails(&cluster, 1, "cluster discard-unreadable", 5, &["cannot read", ".messages"]);

    fs::remove_dir(&file).expect("removed");
    fs::rename(&aside, &file).expect("moved back");
    eventually("the file is read again", TIMEOUT, || {
        (cluster.metric(1, MISSING) == 1.0 && alarm(cluster.api(1), "store_failing").is_none()).then_some(())
    });
    assert_eq!(succeeds(&cluster, 1, "cluster discard-unreadable")["messages"], 1);
    expect_all_but_one(&series, &mut resume(cluster.mqtt(1), &session));
}

#[test]
fn retention_passes_unreadable_records_at_both_ends() {
    let (mut cluster, mut series) = (Cluster::start_with(1, &short_log("")), Series::new(1));
    let topic = series.topic.clone();
    succeeds(&cluster, 1, &format!("stream add s {topic}"));
    series.publish(cluster.mqtt(1), MIB / 2);
    // These only get the stream's messages flushed.
    let mut filler = Series::new(1);
    filler.published = 1_000;
    filler.session(cluster.mqtt(1));
    publish(&mut cluster, &mut filler);
    let last = series.published - 1;
    for number in [0, last / 2, last] {
        corrupt(&mut cluster, 1, &marker(number));
    }
    let stream = |cluster: &Cluster| document(cluster.api(1), "/api/v1/streams/s");
    succeeds(&cluster, 1, &format!("stream add s {topic} --replace --max-bytes 100KiB"));
    eventually("the size limit holds", TIMEOUT, || (stream(&cluster)["messages"] == 12).then_some(()));
    succeeds(&cluster, 1, &format!("stream add s {topic} --replace --max-age 1s"));
    eventually("the age limit holds", TIMEOUT, || (stream(&cluster)["messages"] == 0).then_some(()));
    succeeds(&cluster, 1, &format!("backup {}", cluster.path().join("backup").display()));
}
