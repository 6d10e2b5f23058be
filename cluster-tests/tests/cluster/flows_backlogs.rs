//! What waits for a flow is kept through changes of the flow and of the cluster, as it was published.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use cluster_tests::backlog::{connect, resume};
use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::fresh;
use cluster_tests::mqtt::{AckKind, Client, Options, Props, Publish};
use cluster_tests::servers::{Answer, Hook, Postgres, Redis};
use cluster_tests::wait::{eventually, pass, wall_ms};
use serde_json::Value;

use crate::archive::{archived, refused, run};
use crate::flows::{ARRIVES, Secrets, flow, status};

/// Publishes that are under way at the same time.
const IN_FLIGHT: u64 = 500;

/// Publishes `{"n": …, "sent": …}` for each number, and checks that all are acknowledged with success.
fn publish(at: SocketAddr, topic: &str, numbers: std::ops::Range<u64>, qos: u8) {
    let mut client = Client::connect(at, &Options::v5("source")).expect("connects");
    for first in numbers.clone().step_by(IN_FLIGHT as usize) {
        let some = first..numbers.end.min(first + IN_FLIGHT);
        for n in some.clone() {
            let payload = format!(r#"{{"n": {n}, "sent": {}}}"#, wall_ms()).into_bytes();
            let (id, props) = (if qos > 0 { client.take_id() } else { 0 }, Props::default());
            let message = Publish { topic: topic.into(), payload, qos, retain: false, dup: false, id, props };
            client.send_publish(&message).expect("sent");
        }
        some.filter(|_| qos > 0)
            .for_each(|_| assert_eq!(client.next_puback(ARRIVES).expect("PUBACK").code, 0));
    }
    client.disconnect().expect("disconnects");
}

/// A web service that is down, and a flow `name` to it.
fn flow_to_dead_hook(api: SocketAddr, name: &str, sql: &str, guarantee: &str) -> Hook {
    let hook = Hook::start();
    hook.answer(Answer::Status(429));
    flow(api, &["add", name, sql, "--to", &hook.url(name), "--guarantee", guarantee, "--with", "batch=100"]);
    hook
}

#[track_caller]
fn wait_for_backlog(api: SocketAddr, name: &str, count: u64) {
    eventually(&format!("{count} wait for {name}"), ARRIVES, || {
        (status(api, name)["waiting"] == count).then_some(())
    });
}

/// Repairs the service, and returns all rows that it gets, sorted by `n`.
#[track_caller]
fn drain(api: SocketAddr, name: &str, hook: &Hook) -> Vec<Value> {
    hook.answer(Answer::Status(204));
    wait_for_backlog(api, name, 0);
    let bodies = hook.requests().into_iter().filter(|request| request.is_taken()).map(|request| request.body);
    let mut rows: Vec<Value> =
        bodies.flat_map(|body| serde_json::from_str::<Vec<Value>>(&body).expect("rows")).collect();
    rows.sort_by_key(|row| row["n"].as_u64());
    rows
}

fn numbers(rows: &[Value]) -> Vec<u64> {
    rows.iter().map(|row| row["n"].as_u64().expect("a number")).collect()
}

#[test]
fn both_guarantees_keep_the_same_messages_with_the_time_of_their_publish() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(3, &secrets.config());
    let (api, topic) = (cluster.api(1), fresh("t"));
    let sql = format!(
        "SELECT payload.n AS n, payload.sent AS sent, timestamp FROM \"{topic}\" WHERE payload.n mod 10 = 0"
    );
    let hooks = ["node", "cluster"].map(|name| (name, flow_to_dead_hook(api, name, &sql, name)));
    publish(cluster.mqtt(2), &topic, 0..500, 0);
    publish(cluster.mqtt(2), &topic, 500..1_000, 1);
    hooks.iter().for_each(|(name, _)| wait_for_backlog(cluster.api(3), name, 100));
    let queued_ms = wall_ms();
    for (name, hook) in &hooks {
        eventually("the backlog has an age", ARRIVES, || {
            (status(api, name)["oldest_ms"].as_u64() > Some(1_000)).then_some(())
        });
        let metric = format!("rookery_flow_waiting{{flow=\"{name}\"}}");
        assert_eq!((1..=3).map(|i| cluster.metric(i, &metric) as u64).sum::<u64>(), 100, "{name}");
        let rows = drain(api, name, hook);
        assert_eq!(numbers(&rows), Vec::from_iter((0..1_000).step_by(10)), "{name}");
        let is_original =
            |row: &Value| (row["sent"].as_u64()..=Some(queued_ms)).contains(&row["timestamp"].as_u64());
        assert!(rows.iter().all(is_original), "{name}: {rows:?}");
        let status = status(api, name);
        assert_eq!([&status["received"], &status["matched"], &status["sent"]], [1_000, 100, 100], "{name}");
    }
}

#[test]
fn a_change_of_the_guarantee_or_of_from_keeps_the_backlog() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(3, &secrets.config());
    let (api, old, new) = (cluster.api(1), fresh("old"), fresh("new"));
    let sql = |topic: &str| format!("SELECT payload.n AS n FROM \"{topic}\"");
    let hook = flow_to_dead_hook(api, "f", &sql(&old), "cluster");
    let mqtt = cluster.mqtt(2);
    // The guarantee changes while messages are being published.
    std::thread::scope(|scope| {
        let publisher =
            scope.spawn(|| (0..60).for_each(|part| publish(mqtt, &old, part * 20..(part + 1) * 20, 1)));
        for guarantee in ["node", "cluster"].iter().cycle().take_while(|_| !publisher.is_finished()) {
            flow(api, &["set", "f", "--guarantee", guarantee]);
        }
    });
    flow(api, &["set", "f", &sql(&new), "--guarantee", "node"]);
    publish(mqtt, &new, 1_200..1_300, 1);
    assert_eq!(numbers(&drain(api, "f", &hook)), Vec::from_iter(0..1_300));
}

#[test]
fn the_backlog_of_a_source_is_not_abandoned() {
    let Some(redis) = Redis::start() else { return };
    let (secrets, hook) = (Secrets::new(), Hook::start());
    let cluster = Cluster::start_with(1, &secrets.config());
    let (api, from) = (cluster.api(1), format!("redis://{}", redis.server.address));
    let sql = |stream: &str| format!("SELECT payload.n AS n FROM \"{stream}\"");
    hook.answer(Answer::Status(429));
    flow(api, &["add", "f", &sql("old"), "--from", &from, "--to", &hook.url("f"), "--with", "batch=100"]);
    eventually("the backlog has an age", ARRIVES, || {
        redis.run(&["XADD", "old", "*", "payload", r#"{"n": 1}"#]);
        (status(api, "f")["oldest_ms"].as_u64() > Some(500)).then_some(())
    });
    for change in [&[&*sql("new")][..], &["--from", &format!("{from}/1")]] {
        let said = cli::run_json(api, &[&["flow", "set", "f"], change].concat(), "");
        assert!(said.code != Some(0) && format!("{said:?}").contains("would abandon them"), "{said:?}");
    }
    assert!(!drain(api, "f", &hook).is_empty());
    eventually("FROM can be changed", ARRIVES, || {
        (cli::run_json(api, &["flow", "set", "f", &sql("new")], "").code == Some(0)).then_some(())
    });
}

#[test]
fn a_purge_also_discards_what_is_being_retried() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let (api, topic) = (cluster.api(1), fresh("t"));
    let hook = flow_to_dead_hook(api, "f", &format!("SELECT payload.n AS n FROM \"{topic}\""), "cluster");
    publish(cluster.mqtt(1), &topic, 0..10, 1);
    eventually("a first attempt", ARRIVES, || (!hook.requests().is_empty()).then_some(()));
    let said = cli::run_json(api, &["queue", "purge", "flow:f", "--yes"], "");
    assert_eq!(said.code, Some(0), "{said:?}");
    publish(cluster.mqtt(1), &topic, 10..20, 1);
    eventually("an attempt that begins with a new row", ARRIVES, || {
        hook.requests().last().filter(|request| request.body.starts_with(r#"[{"n":10}"#)).map(drop)
    });
    assert_eq!(numbers(&drain(api, "f", &hook)), Vec::from_iter(10..20));
}

#[test]
fn a_purge_during_a_pause_discards_what_was_read_ahead() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let (api, topic) = (cluster.api(1), fresh("t"));
    let hook = flow_to_dead_hook(api, "f", &format!("SELECT payload.n AS n FROM \"{topic}\""), "cluster");
    publish(cluster.mqtt(1), &topic, 0..1_000, 1);
    eventually("a first attempt", ARRIVES, || (!hook.requests().is_empty()).then_some(()));
    flow(api, &["pause", "f"]);
    let said = cli::run_json(api, &["queue", "purge", "flow:f", "--yes"], "");
    assert_eq!(said.code, Some(0), "{said:?}");
    publish(cluster.mqtt(1), &topic, 1_000..1_010, 1);
    hook.answer(Answer::Status(204));
    flow(api, &["resume", "f"]);
    assert_eq!(numbers(&drain(api, "f", &hook)), Vec::from_iter(1_000..1_010));
}

#[test]
fn a_node_that_leaves_hands_its_backlog_over() {
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(4, &secrets.config());
    let (api, topic) = (cluster.api(1), fresh("t"));
    let hook =
        flow_to_dead_hook(api, "f", &format!("SELECT payload.n AS n, peerhost FROM \"{topic}\""), "node");
    publish(cluster.mqtt(4), &topic, 0..1_000, 1);
    publish(cluster.mqtt(3), &topic, 1_000..2_000, 1);
    let said = cli::leave(cluster.api(4));
    assert_eq!(said.code, Some(0), "{said:?}");
    let said = cli::run_json(api, &["node", "decommission", "n3", "--yes"], "");
    assert_eq!(said.code, Some(0), "{said:?}");
    (3..=4).for_each(|i| cluster.kill9(i));
    wait_for_backlog(api, "f", 2_000);
    let rows = drain(api, "f", &hook);
    assert_eq!(numbers(&rows), Vec::from_iter(0..2_000));
    assert!(rows.iter().all(|row| row["peerhost"] == "127.0.0.1"), "{:?}", rows[0]);
}

#[test]
fn a_publish_that_commits_during_a_planned_stop_reaches_a_node_flow() {
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(3, &secrets.config());
    let (leader, stopping) = (cluster.leader(), cluster.follower(&[]));
    let hook = flow_to_dead_hook(cluster.api(leader), "f", r#"SELECT payload.n AS n FROM "t""#, "node");
    let meter = Options::v5("meter").persistent();
    let mut client = connect(cluster.mqtt(stopping), &meter);
    let payload = br#"{"n": 0}"#.to_vec();
    let message = Publish { topic: "t".into(), payload, qos: 2, id: 1, ..Publish::default() };

    cluster.freeze(leader);
    client.send_publish(&message).expect("sent");
    // These pauses only shape the race: the commit comes after the node could have stopped its flows.
    pass(Duration::from_millis(100));
    cluster.node(stopping).signal("TERM");
    // The node would otherwise wait for the client to close its socket.
    drop(client);
    pass(Duration::from_millis(400));
    cluster.thaw(leader);
    cluster.node(stopping).wait_exit();

    let mut client = resume(cluster.mqtt(leader), &meter);
    client.send_publish(&Publish { dup: true, ..message }).expect("sent");
    assert!(client.await_ack(AckKind::PubRec, 1).expect("PUBREC") < 0x80);
    cluster.restart(stopping);
    wait_for_backlog(cluster.api(leader), "f", 1);
    assert_eq!(numbers(&drain(cluster.api(leader), "f", &hook)), [0]);
}

#[test]
fn the_first_publish_after_a_restart_reaches_a_node_flow() {
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(1, &secrets.config());
    // These take longer to load than a client takes to connect.
    let columns: Vec<_> = (0..200).map(|column| format!("payload.a + {column} AS c{column}")).collect();
    let padding = serde_json::json!({ "sql": format!(r#"SELECT {} FROM "other""#, columns.join(", ")), "to": "topic:out" });
    for number in 0..40 {
        crate::streams::put(cluster.api(1), &format!("flows/a{number}"), &padding);
    }
    let _hook = flow_to_dead_hook(cluster.api(1), "f", r#"SELECT payload.n AS n FROM "t""#, "node");
    cluster.kill9(1);
    cluster.restart(1);
    let mut client = connect(cluster.mqtt(1), &Options::v5("meter"));
    assert_eq!(client.publish("t", r#"{"n": 0}"#, 1).expect("PUBACK"), 0);
    wait_for_backlog(cluster.api(1), "f", 1);
}

/// Three nodes with an archive, a standby, and a `node` flow to a dead service, for which n2 and n3 buffer 100 messages each.
fn buffering_regions(secrets: &Secrets, archive: &Path) -> (Cluster, Cluster, Hook) {
    let config = format!("{}[archive]\nurl = 'file://{}'\n", secrets.config(), archive.display());
    let old = Cluster::start_with(3, &config);
    let standby = Cluster::spawned(1, &format!("{config}standby = true"));
    let hook = flow_to_dead_hook(old.api(1), "f", r#"SELECT payload.n AS n FROM "t""#, "node");
    publish(old.mqtt(2), "t", 0..100, 1);
    publish(old.mqtt(3), "t", 100..200, 1);
    wait_for_backlog(old.api(1), "f", 200);
    archived(old.api(1));
    (old, standby, hook)
}

#[test]
fn a_handover_carries_the_buffers_of_all_nodes_to_the_standby() {
    let secrets = Secrets::new();
    let archive = tempfile::tempdir().expect("a directory");
    let (mut old, standby, hook) = buffering_regions(&secrets, archive.path());
    // The reader of a source holds a claim that no drain ends.
    let center = Cluster::start(1);
    run(
        old.api(1),
        &format!("bridge add s mqtt://{} --up plant/# --when-full refuse --down cmd", center.mqtt(1)),
    );
    assert_eq!(run(old.api(1), "archive readiness --wait")["buffered_flow_messages"], 200);
    run(old.api(1), "archive handover --yes");
    (1..=3).for_each(|i| old.kill9(i));
    assert_eq!(run(standby.api(1), "archive promote --yes")["lossless"], true);
    wait_for_backlog(standby.api(1), "f", 200);
    assert_eq!(numbers(&drain(standby.api(1), "f", &hook)), Vec::from_iter(0..200));
}

#[test]
fn a_handover_without_a_member_needs_force_and_is_not_lossless() {
    let secrets = Secrets::new();
    let archive = tempfile::tempdir().expect("a directory");
    let (mut old, standby, hook) = buffering_regions(&secrets, archive.path());
    old.node(3).stop();
    archived(old.api(1));
    refused(old.api(1), "archive handover --yes", "an unknown number on n3");
    publish(old.mqtt(1), "t", 200..201, 1);
    let handed_over = run(old.api(1), "archive handover --yes --force");
    assert!(handed_over["warnings"].to_string().contains("n3"), "{handed_over}");
    let restored = run(standby.api(1), "archive promote --yes");
    assert!(
        restored["lossless"] == false && restored["warnings"].to_string().contains("buffers"),
        "{restored}"
    );
    wait_for_backlog(standby.api(1), "f", 101);
    assert_eq!(numbers(&drain(standby.api(1), "f", &hook)), Vec::from_iter((0..100).chain([200])));
}

/// PostgreSQL is down while the messages are published, and the node that reads the queue dies.
fn a_backlog_survives_its_node(count: u64, drains_within: Duration) {
    let Some(mut database) = Postgres::start() else { return };
    database.query("CREATE TABLE readings (id text PRIMARY KEY, n bigint, sent bigint, ts bigint)");
    database.server.kill();
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(3, &secrets.config());
    let topic = fresh("t");
    let sql = format!("SELECT payload.n AS n, payload.sent AS sent, timestamp AS ts FROM \"{topic}\"");
    flow(cluster.api(1), &["add", "readings", &sql, "--to", &database.url(), "--guarantee", "cluster"]);
    publish(cluster.mqtt(1), &topic, 0..1, 1);
    let is_reader = |i: &usize| cluster.metric(*i, "rookery_flow_waiting{flow=\"readings\"}") > 0.0;
    let reader = eventually("a node reads", ARRIVES, || (1..=3).find(is_reader));
    let (api, mqtt) = (cluster.api(1 + reader % 3), cluster.mqtt(1 + reader % 3));
    let listed = || {
        let said = cli::run_json(api, &["flow", "ls"], "");
        serde_json::from_str::<Value>(&said.stdout).expect("JSON")[0]["status"]["waiting"].clone()
    };
    let step = count / 10;
    for end in (step..=count).step_by(step as usize) {
        publish(mqtt, &topic, (end - step).max(1)..end, 1);
        assert_eq!(listed(), end);
    }
    cluster.kill9(reader);
    assert_eq!(listed(), count, "before the cluster has noticed");
    cluster.wait_up(reader, false);
    assert_eq!(listed(), count);

    let repaired_ms = wall_ms();
    database.server.restart();
    eventually("the backlog drains", drains_within, || {
        pass(Duration::from_millis(200));
        (listed() == 0).then_some(())
    });
    let sql = "SELECT count(*), count(DISTINCT n), min(ts - sent), max(ts - sent), max(ts) FROM readings";
    let found: Vec<i64> =
        database.query(sql)[0].split('|').map(|number| number.parse().expect("a number")).collect();
    println!("{count} messages; their timestamps are {} to {} ms after the publish", found[2], found[3]);
    assert_eq!(found[..2], [count as i64; 2]);
    assert!(found[2] >= 0 && found[4] < repaired_ms as i64, "{found:?}");
}

#[test]
fn a_backlog_survives_the_node_that_reads_it() {
    a_backlog_survives_its_node(5_000, ARRIVES);
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "release: takes minutes"]
    fn a_million_messages_survive_the_node_that_reads_them() {
        a_backlog_survives_its_node(1_000_000, Duration::from_secs(600));
    }
}
