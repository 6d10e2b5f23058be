//! Streams and work queues as an operator sees them: the API, the command line, metrics, alarms and backups.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::cluster::{Cluster, PATIENT, rookery};
use cluster_tests::http::{self, document};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

use crate::dashboard::wait_for_alarm;

const SOON: Duration = Duration::from_secs(30);

/// Runs a command that must succeed, and returns the documents that it prints.
#[track_caller]
fn lines(api: SocketAddr, command: &str) -> Vec<Value> {
    let said = run_json(api, &command.split(' ').collect::<Vec<_>>(), "");
    assert_eq!(said.code, Some(0), "{command}: {said:?}");
    said.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[track_caller]
pub fn run(api: SocketAddr, command: &str) -> Value {
    lines(api, command).remove(0)
}

#[track_caller]
pub fn fails(api: SocketAddr, command: &str, code: i32, why: &str) {
    let said = run_json(api, &command.split(' ').collect::<Vec<_>>(), "");
    assert!(said.code == Some(code) && said.stderr.contains(why), "{command}: {said:?}");
}

/// The given fields of each item of a list.
pub fn columns(list: &Value, fields: &[&str]) -> Value {
    let items = list.as_array().unwrap_or_else(|| panic!("not a list: {list}"));
    items.iter().map(|item| fields.iter().map(|field| item[field].clone()).collect::<Value>()).collect()
}

/// Waits until the document at `path` has these fields.
#[track_caller]
pub fn wait_for(api: SocketAddr, path: &str, expected: &Value) {
    eventually(&format!("{path} to have {expected}"), SOON, || {
        let found = document(api, &format!("/api/v1/{path}"));
        expected.as_object()?.iter().all(|(field, value)| found[field] == *value).then_some(())
    });
}

#[track_caller]
pub fn wait_for_metrics(api: SocketAddr, expected: &[(&str, f64)]) {
    for (name, value) in expected {
        eventually(&format!("{name} to be {value}"), SOON, || {
            (http::metric(&http::get(api, "/metrics").ok()?.1, name) == Some(*value)).then_some(())
        });
    }
}

fn connect(cluster: &Cluster, i: usize, options: &Options) -> Client {
    Client::connect(cluster.mqtt(i), options).expect("connects")
}

fn subscribed(cluster: &Cluster, i: usize, options: &Options, filter: &str, qos: u8) -> Client {
    let mut client = connect(cluster, i, options);
    assert_eq!(client.subscribe(&[(filter, qos)]).expect("SUBACK"), [qos]);
    client
}

/// Publishes each number to `PREFIX/even` or `PREFIX/odd`.
fn publish(cluster: &Cluster, prefix: &str, numbers: std::ops::Range<usize>) {
    let mut publisher = connect(cluster, 1, &Options::v5("publisher"));
    for number in numbers {
        let topic = format!("{prefix}/{}", ["even", "odd"][number % 2]);
        assert_eq!(publisher.publish(&topic, number.to_string(), 1).expect("acknowledged"), 0);
    }
}

/// Rejects the next `count` jobs of a queue with the reason code 0x83.
pub fn reject(cluster: &Cluster, queue: &str, count: usize) {
    let mut worker = connect(cluster, 2, &Options::v5("rejecting"));
    worker.auto_ack = false;
    assert_eq!(worker.subscribe(&[(&format!("$queue/{queue}"), 1)]).expect("SUBACK"), [1]);
    for _ in 0..count {
        let [high, low] = worker.recv(SOON).expect("a job").id.to_be_bytes();
        worker.send(&[0x40, 3, high, low, 0x83]).expect("sent");
    }
    wait_for(cluster.api(1), &format!("queues/{queue}"), &json!({ "dead_letters": count }));
    worker.disconnect().expect("disconnects");
    wait_for(cluster.api(1), &format!("queues/{queue}/workers"), &json!({ "total": 0 }));
}

/// Leaves a persistent session offline at the start of `filter`.
fn park(cluster: &Cluster, filter: &str) -> Options {
    let options = Options::v5("parked").persistent();
    subscribed(cluster, 2, &options, filter, 1).disconnect().expect("disconnects");
    wait_for(cluster.api(1), "clients/parked", &json!({ "node": null }));
    options
}

#[test]
fn a_stream_is_declared_read_in_pages_purged_and_removed() {
    let mut cluster = Cluster::start_with(3, PATIENT);
    let [one, two, three] = [1, 2, 3].map(|i| cluster.api(i));
    let added = run(one, "stream add orders orders/# --max-age 1h --max-bytes 1MiB");
    assert_eq!((&added["max_age_ms"], &added["max_bytes"]), (&json!(3_600_000), &json!(1 << 20)));
    fails(two, "stream add orders other", 1, "--replace");
    fails(two, "stream add a/b a", 2, "invalid name");
    publish(&cluster, "orders", 0..10);
    let replaced = run(two, "stream add orders orders/# more --max-age none --replace");
    assert_eq!(
        columns(&json!([replaced]), &["filters", "max_age_ms", "max_bytes", "messages"]),
        json!([[["orders/#", "more"], null, null, 10]])
    );

    let (mut start, mut pages) = ("earliest".to_owned(), Vec::new());
    for api in [one, two, three] {
        let page =
            document(api, &format!("/api/v1/streams/orders/messages?filter=%2B/odd&limit=2&start={start}"));
        start = format!("offset:{}", page["next_offset"]);
        pages.push(json!([columns(&page["messages"], &["offset"]), page["end"]]));
    }
    assert_eq!(json!(pages), json!([[[[1], [3]], false], [[[5], [7]], false], [[[9]], true]]));
    let last = lines(three, "stream read orders --from last:2 --filter orders/even");
    assert_eq!(
        columns(&json!(last), &["offset", "topic", "publisher", "payload_base64"]),
        json!([[6, "orders/even", "publisher", "Ng=="], [8, "orders/even", "publisher", "OA=="]])
    );
    assert_eq!(lines(three, "stream read orders --limit 3").len(), 3);
    fails(three, "stream read orders --from 3", 2, "offset:N");
    fails(three, "stream read orders --from offset:11", 2, "beyond the end");

    assert_eq!(run(three, "stream purge orders"), json!({ "purged": 10 }));
    publish(&cluster, "orders", 10..11);
    assert_eq!(columns(&json!(lines(two, "stream read orders")), &["offset"]), json!([[10]]));
    wait_for_metrics(two, &[("rookery_stream_messages", 1.0), ("rookery_stream_appended_total", 11.0)]);
    run(three, "stream rm orders");
    assert_eq!(run(one, "stream ls"), json!([]));
    fails(one, "stream show orders", 3, "not found");
    let log = cluster.node(3).log();
    for action in ["stream_purged", "stream_removed"] {
        assert!(log.lines().any(|line| line.contains(action) && line.contains("orders")), "{log}");
    }
}

#[test]
fn readers_of_all_nodes_and_offline_readers_are_listed_with_their_lag() {
    let mut cluster = Cluster::start_with(3, PATIENT);
    let api = cluster.api(1);
    run(api, "stream add s s/#");
    run(api, "stream add other s/#");
    publish(&cluster, "s", 0..3);
    let parked = park(&cluster, "$stream/s");
    let mut live = subscribed(&cluster, 3, &Options::v5("live"), "$stream/s@earliest", 0);
    publish(&cluster, "s", 3..10);
    live.texts(10, SOON).expect("delivered");
    let expect = |expected: Value| {
        eventually(&format!("the readers {expected}"), SOON, || {
            let readers = &run(api, "stream show s")["readers"];
            (columns(readers, &["client_id", "node", "persistent", "offset", "lag"]) == expected)
                .then_some(())
        });
    };
    expect(json!([["parked", null, true, 3, 7], ["live", "n3", false, 10, 0]]));
    let first = document(api, "/api/v1/streams/s/readers?limit=1");
    assert_eq!(
        (columns(&first["readers"], &["client_id"]), &first["total"]),
        (json!([["parked"]]), &json!(2))
    );
    assert_eq!(run(api, "stream show other")["total"], 0);
    wait_for_metrics(cluster.api(3), &[("rookery_stream_readers{stream=\"s\"}", 1.0)]);

    let mut resumed = connect(&cluster, 1, &parked);
    resumed.texts(7, SOON).expect("delivered");
    expect(json!([["live", "n3", false, 10, 0], ["parked", "n1", true, 10, 0]]));

    // A frozen node counts as up until its lease ends.
    let frozen = cluster.follower(&[1]);
    cluster.freeze(frozen);
    fails(api, "stream show s", 4, &format!("no response from n{frozen}"));
}

#[test]
fn workers_and_dead_letters_are_listed_redriven_and_purged() {
    let cluster = Cluster::start_with(3, PATIENT);
    let [one, two, three] = [1, 2, 3].map(|i| cluster.api(i));
    run(one, "queue add q jobs/# --max-attempts 1 --ack-timeout 10m --max-messages 5");
    publish(&cluster, "jobs", 0..5);
    wait_for_alarm(two, "queue_full");
    wait_for_metrics(
        three,
        &[("rookery_queue_jobs{state=\"waiting\"}", 5.0), ("rookery_queue_usage_ratio", 1.0)],
    );
    fails(two, "queue rm q", 1, "--force");

    reject(&cluster, "q", 5);
    wait_for_alarm(three, "queue_dead_letters");
    let first = document(three, "/api/v1/queues/q/dead-letters?limit=3");
    let cursor = first["next"].as_str().expect("a cursor");
    let rest = document(one, &format!("/api/v1/queues/q/dead-letters?limit=2&cursor={cursor}"));
    assert_eq!((columns(&rest["dead_letters"], &["id"]), &rest["next"]), (json!([[3], [4]]), &Value::Null));
    assert_eq!(
        columns(
            &json!([run(two, "queue dead show q 1")]),
            &["job_id", "topic", "attempts", "reason", "reason_code", "payload_base64"]
        ),
        json!([[1, "jobs/odd", 1, "rejected", 0x83, "MQ=="]])
    );

    assert_eq!(run(two, "queue dead purge q 1"), json!({ "purged": 1 }));
    assert_eq!(run(three, "queue dead redrive q 3"), json!({ "redriven": 1 }));
    fails(one, "queue dead redrive q 3", 3, "no dead letter 3");
    assert_eq!(columns(&run(one, "queue dead ls q"), &["id"]), json!([[0], [2], [4]]));
    let mut worker = connect(&cluster, 3, &Options::v5("busy"));
    worker.auto_ack = false;
    worker.subscribe(&[("$queue/q", 1)]).expect("SUBACK");
    assert_eq!(worker.recv(SOON).expect("the redriven job").text(), "3");
    assert_eq!(
        columns(&run(one, "queue show q")["workers"], &["client_id", "node", "in_flight", "overdue"]),
        json!([["busy", "n3", 1, 0]])
    );
    assert_eq!(run(one, "queue dead redrive q --all"), json!({ "redriven": 3 }));
    let counts = json!({ "jobs": 4, "waiting": 3, "in_flight": 1, "dead_letters": 0, "enqueued": 9 });
    wait_for(two, "queues/q", &counts);
    wait_for_metrics(three, &[("rookery_queue_workers", 1.0), ("rookery_queue_dead_lettered_total", 5.0)]);

    assert_eq!(run(one, "queue purge q"), json!({ "purged": 4 }));
    eventually("purged jobs and dead letters to be counted", SOON, || {
        let purged = |i| cluster.metric(i, "rookery_messages_discarded_total{reason=\"purged\"}");
        ((1..=3).map(purged).sum::<f64>() == 5.0).then_some(())
    });
    run(one, "queue rm q");
    assert_eq!(run(three, "queue ls"), json!([]));
}

#[test]
fn a_backup_keeps_messages_offsets_places_jobs_and_dead_letters() {
    let mut new = Cluster::spawned(2, PATIENT);
    let old = Cluster::start_with(3, PATIENT);
    let api = old.api(1);
    run(api, "stream add s s/#");
    publish(&old, "s", 0..2);
    run(api, "stream purge s");
    publish(&old, "s", 2..5);
    let parked = park(&old, "$stream/s");
    publish(&old, "s", 5..8);
    run(api, "queue add q jobs/# --max-attempts 1");
    publish(&old, "jobs", 0..2);
    reject(&old, "q", 2);
    publish(&old, "jobs", 2..5);
    let saved =
        |api| (lines(api, "stream read s"), run(api, "queue dead ls q"), run(api, "queue dead show q 1"));
    let before = saved(api);

    let file = new.path().join("backup").display().to_string();
    run(old.api(3), &format!("backup {file}"));
    drop(old);
    let checked = rookery(&["backup", "check", &file, "-o", "json"]);
    let checked: Value = serde_json::from_str(&checked.stdout).unwrap_or_else(|_| panic!("{checked:?}"));
    let counts = ["streams", "stream_messages", "work_queues", "jobs", "dead_letters", "queued_messages"];
    assert_eq!(columns(&json!([checked]), &counts), json!([[1, 6, 1, 3, 2, 0]]));

    run(new.api(1), &format!("cluster init --restore {file}"));
    cli::join(new.api(2), new.node(1).peer(), &cli::token(new.api(1)));
    (1..=2).for_each(|i| new.node(i).wait_ready());
    let api = new.api(2);
    // A node that has joined is ready before it has fetched the stored messages.
    eventually("the new node has the messages", SOON, || {
        let is_read = |command: &[&str]| run_json(api, command, "").code == Some(0);
        (is_read(&["stream", "read", "s"]) && is_read(&["queue", "dead", "ls", "q"])).then_some(())
    });
    assert_eq!(saved(api), before);
    assert_eq!(columns(&run(api, "stream show s")["readers"], &["offset", "lag"]), json!([[5, 3]]));
    publish(&new, "s", 8..9);
    assert_eq!(connect(&new, 2, &parked).texts(4, SOON).expect("delivered"), ["5", "6", "7", "8"]);
    wait_for(api, "streams/s", &json!({ "first_offset": 2, "next_offset": 9 }));
    run(api, "queue dead redrive q --all");
    let mut worker = subscribed(&new, 2, &Options::v5("worker"), "$queue/q", 1);
    assert_eq!(worker.texts(5, SOON).expect("delivered"), ["2", "3", "4", "0", "1"]);
}
