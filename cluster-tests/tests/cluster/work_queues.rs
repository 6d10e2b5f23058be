//! Work queues give each job to a worker with room, until one acknowledges it or it becomes a dead letter.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use cluster_tests::backlog::{MIB, Series, TIMEOUT, connect, short_log};
use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{Cluster, PATIENT, rookery};
use cluster_tests::fresh;
use cluster_tests::mqtt::{self, AckKind, Client, Error, Options, Prop, Props, Publish, prop};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

use crate::access::CHEAP;
use crate::flows::{flow, status};
use crate::streams::{get, property, put, refusal, subscriber};

const QUOTA_EXCEEDED: u8 = 0x97;

pub fn declare(api: SocketAddr, mut options: Value) {
    options["filters"] = json!(["jobs/#"]);
    put(api, "queues/jobs", &options);
}

/// It acknowledges nothing by itself.
pub fn worker(at: SocketAddr, options: &Options) -> Client {
    let mut client = connect(at, options);
    client.auto_ack = false;
    assert_eq!(client.subscribe(&[("$queue/jobs", 2)]).expect("SUBACK"), [1]);
    client
}

pub fn enqueue(at: SocketAddr, payloads: impl IntoIterator<Item = impl ToString>) {
    let mut client = connect(at, &Options::v5(&fresh("producer")));
    for payload in payloads {
        assert_eq!(client.publish("jobs/new", payload.to_string(), 1).expect("PUBACK"), 0);
    }
}

pub fn answer(worker: &mut Client, job: &Publish, code: u8) -> mqtt::Result<()> {
    let [high, low] = job.id.to_be_bytes();
    worker.send(&[0x40, 3, high, low, code])
}

/// Waits until the queue has this many jobs and dead letters, and returns the letters.
#[track_caller]
pub fn settled(api: SocketAddr, jobs: u64, dead_letters: u64) -> Vec<Value> {
    eventually("the queue settles", TIMEOUT, || {
        let queue = get(api, "queues/jobs");
        (queue["jobs"] == jobs && queue["dead_letters"] == dead_letters).then_some(())
    });
    get(api, "queues/jobs/dead-letters")["dead_letters"].as_array().cloned().expect("a list")
}

#[test]
fn jobs_wait_for_workers_and_never_behind_a_busy_one() {
    let cluster = Cluster::start_with(3, PATIENT);
    declare(cluster.api(1), json!({}));
    enqueue(cluster.mqtt(2), 0..30);
    let mut busy = worker(cluster.mqtt(1), &Options::v5("busy").persistent());
    let held = busy.recv(TIMEOUT).expect("a job");
    assert_eq!((&*held.topic, held.text(), property(&held, "job-id")), ("jobs/new", "0".into(), 0));

    let mut free = subscriber(cluster.mqtt(3), &Options::v311("free"), "$queue/jobs/jobs/#", 1);
    let rest: Vec<String> = (1..30).map(|n| n.to_string()).collect();
    assert_eq!(free.texts(29, TIMEOUT).expect("jobs"), rest);
    settled(cluster.api(2), 1, 0);
    assert!(busy.quiet().expect("connected"));

    // A worker that shuts down cleanly finishes its job first.
    busy.unsubscribe(&["$queue/jobs"]).expect("UNSUBACK");
    busy.send_ack(AckKind::PubAck, held.id).expect("sent");
    settled(cluster.api(2), 0, 0);
    assert_eq!(get(cluster.api(2), "queues/jobs")["failed_attempts"], 0);
}

#[test]
fn each_kind_of_failure_is_retried_with_backoff_and_ends_as_a_dead_letter() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "max_attempts": 3, "backoff_ms": 200, "ack_timeout_ms": 1_500 }));
    let options = Options::v5("worker").persistent().prop(prop::MAXIMUM_PACKET_SIZE, Prop::U32(200));
    let mut client = worker(at, &options);
    enqueue(at, ["poison"]);
    let attempt = |client: &mut Client, number| {
        let job = client.recv(TIMEOUT).expect("a job");
        assert_eq!((job.text(), property(&job, "attempt"), job.dup), ("poison".into(), number, false));
        job
    };
    attempt(&mut client, 1);
    // The first attempt times out, and the second ends with the connection.
    attempt(&mut client, 2);
    let failed_at = Instant::now();
    client.crash();
    // A takeover that overtook the end of the connection would return the job without counting the attempt.
    eventually("the crash counts", TIMEOUT, || {
        (get(api, "queues/jobs")["failed_attempts"] == 2).then_some(())
    });
    let mut client = connect(at, &options);
    client.auto_ack = false;
    let job = attempt(&mut client, 3);
    assert!(failed_at.elapsed() >= Duration::from_millis(400), "the backoff has doubled");
    answer(&mut client, &job, 0x99).expect("sent");
    let letter = &settled(api, 0, 1)[0];
    assert_eq!(
        [&letter["reason"], &letter["reason_code"], &letter["attempts"]],
        [&json!("rejected"), &json!(0x99), &json!(3)]
    );

    enqueue(at, ["x".repeat(300), "good".into()]);
    client.auto_ack = true;
    assert_eq!(client.texts(1, TIMEOUT).expect("a job"), ["good"], "the poison job blocks nothing");
    assert_eq!(settled(api, 0, 2)[1]["reason"], "too_large");
}

#[test]
fn a_full_queue_refuses_publishers_and_an_expired_job_is_a_dead_letter() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "max_messages": 2 }));
    let mut producer = connect(at, &Options::v5("producer"));
    let expiry = Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(1));
    assert_eq!(producer.publish_with("jobs/a", "expires", 1, false, expiry).expect("PUBACK"), 0);
    assert_eq!(producer.publish("jobs/a", "kept", 2).expect("PUBREC"), 0);
    for qos in [1, 2] {
        assert_eq!(producer.publish("jobs/a", "refused", qos).expect("an answer"), QUOTA_EXCEEDED);
        for options in [Options::v311("old"), Options::v311("old").persistent()] {
            assert!(matches!(connect(at, &options).publish("jobs/a", "refused", qos), Err(Error::Closed)));
        }
    }
    eventually("the first job expires", TIMEOUT, || {
        (get(api, "queues/jobs")["oldest_age_ms"].as_u64() > Some(1_500)).then_some(())
    });
    let mut client = subscriber(at, &Options::v5("worker"), "$queue/jobs", 1);
    assert_eq!(client.texts(1, TIMEOUT).expect("a job"), ["kept"]);
    assert_eq!(settled(api, 0, 1)[0]["reason"], "expired");
    assert_eq!(producer.publish("jobs/a", "room again", 1).expect("PUBACK"), 0);
}

#[test]
fn the_disk_budget_refuses_jobs_only_when_cutting_a_stream_cannot_make_room() {
    let budget_bytes = 6 * MIB;
    let cluster =
        Cluster::start_with(1, &short_log(&format!("[limits]\nmax_backlog_bytes = {budget_bytes}\n")));
    let (api, at, mut backlog) = (cluster.api(1), cluster.mqtt(1), Series::with_size(1, 64 << 10));
    declare(api, json!({}));
    put(api, "streams/log", &json!({ "filters": [backlog.topic] }));
    let (mut producer, mut jobs) = (connect(at, &Options::v5("producer")), 0);
    while backlog.published < backlog.count(2 * budget_bytes) {
        assert_eq!(backlog.try_publish(&mut producer).expect("PUBACK"), 0);
        assert_eq!(producer.publish("jobs/a", "small", 1).expect("PUBACK"), 0);
        jobs += 1;
    }
    while producer.publish("jobs/a", backlog.payload(0), 1).expect("PUBACK") == 0 {
        jobs += 1;
        assert!(jobs < backlog.count(4 * budget_bytes), "the queue exceeds the budget");
    }
    assert_eq!(get(api, "queues/jobs")["jobs"], jobs);
}

#[test]
fn a_subscription_is_a_worker_or_shared_or_refused() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({}));
    let (code, reason) = refusal(at, "$queue/jobs", 0);
    assert!(code == 0x83 && reason.contains("QoS 1"), "{code:#x} {reason}");
    let said = rookery(&["mqtt", "sub", "--url", &format!("mqtt://{at}"), "$queue/jobs"]);
    assert!(said.stderr.contains(&reason), "{said:?}");

    let mut members = ["a", "b"].map(|id| subscriber(at, &Options::v5(id), "$queue/other/#", 1));
    let mut producer = connect(at, &Options::v5("producer"));
    (0..2).for_each(|n| _ = producer.publish("other/a", n.to_string(), 1).expect("PUBACK"));
    for member in &mut members {
        member.recv(TIMEOUT).expect("one message each");
        assert_eq!(member.unsubscribe(&["$queue/other/#"]).expect("UNSUBACK"), [0]);
    }
    assert_eq!(producer.publish("other/a", "nobody", 1).expect("PUBACK"), 0x10);

    put(api, "users/ann", &json!({ "password_hash": CHEAP }));
    put(api, "rules", &json!({ "rules": ["deny subscribe jobs/secret", "allow any #"] }));
    for (action, topic, code) in [
        ("subscribe", "$queue/jobs", 7),
        ("subscribe", "$queue/jobs/secret", 7),
        ("subscribe", "$queue/other", 0),
        ("publish", "$queue/jobs", 7),
    ] {
        let said = run_json(api, &["acl", "check", "-u", "ann", action, topic], "");
        assert_eq!(said.code, Some(code), "{action} {topic}: {said:?}");
    }
    let mut ann = connect(at, &Options::v5("ann").user("ann", "password"));
    assert_eq!(ann.subscribe(&[("$queue/jobs", 1)]).expect("SUBACK"), [0x87], "any job may go to any worker");
}

#[test]
fn the_server_subscribes_as_a_client_would() {
    let config = format!("{PATIENT}[clients]\nsubscriptions = [\"$queue/a/#\"]\n");
    let cluster = Cluster::start_with(1, &config);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({}));
    let mut client = connect(at, &Options::v5("c").persistent());
    let subscribe = |filter| run_json(api, &["clients", "subscribe", "c", filter], "");
    for (filter, why) in
        [("$stream/none", "not found"), ("$exclusive/a", "exclusive"), ("$queue/jobs qos=0", "QoS 1")]
    {
        assert!(subscribe(filter).stderr.contains(why), "{filter}");
    }
    for filter in ["$queue/b/# qos=1", "$queue/jobs qos=1"] {
        assert_eq!(subscribe(filter).code, Some(0), "{filter}");
    }
    for topic in ["a/1", "b/1", "jobs/1"] {
        assert_eq!(client.publish(topic, topic, 1).expect("PUBACK"), 0);
        assert_eq!(client.texts(1, TIMEOUT).expect("a message"), [topic]);
    }
}

#[test]
fn every_acknowledged_job_is_finished_or_dead_although_nodes_are_killed() {
    let mut cluster = Cluster::start_with(3, &short_log(""));
    declare(cluster.api(1), json!({ "max_attempts": 4, "backoff_ms": 10, "prefetch": 4 }));
    let (nodes, is_over, (finish, finished)) = (cluster.mqtt_all(), AtomicBool::new(false), channel());
    let is_poison = |n: u64| n % 50 == 7;
    let (reject, rejected) = channel();
    let work = |at: SocketAddr, options: &Options, deadline: Instant| -> mqtt::Result<()> {
        let mut client = Client::connect(at, options)?;
        client.auto_ack = false;
        client.subscribe(&[("$queue/jobs", 1)])?;
        while !is_over.load(Ordering::Relaxed) && Instant::now() < deadline {
            let job = match client.recv(Duration::from_millis(100)) {
                Err(Error::Timeout) => continue,
                job => job?,
            };
            let n: u64 = job.text().trim().parse().expect("a number");
            if is_poison(n) {
                reject.send(property(&job, "job-id")).expect("a receiver");
            } else {
                finish.send(n).expect("a receiver");
            }
            answer(&mut client, &job, if is_poison(n) { 0x80 } else { 0 })?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        // It ends the workers if the test fails.
        let deadline = Instant::now() + 4 * TIMEOUT;
        for (i, &at) in nodes.iter().enumerate() {
            let options = if i == 0 { Options::v5("w0") } else { Options::v5(&format!("w{i}")).persistent() };
            scope.spawn(move || {
                eventually("a worker ends", 4 * TIMEOUT, || work(at, &options, deadline).ok())
            });
        }
        for round in 0..2 {
            // Large enough for snapshots, and with jobs in flight at each kill.
            let victim = if round == 0 { cluster.leader() } else { cluster.follower(&[]) };
            enqueue(cluster.mqtt(victim), (150 * round..150 * (round + 1)).map(|n| format!("{n:<8000}")));
            cluster.kill9(victim);
            cluster.restart(victim);
        }
        settled(cluster.api(1), 0, 6);
        is_over.store(true, Ordering::Relaxed);
    });
    let letters = settled(cluster.api(2), 0, 6);
    let dead: BTreeSet<u64> = letters.iter().filter_map(|letter| letter["job_id"].as_u64()).collect();
    assert_eq!(dead, rejected.try_iter().collect(), "every attempt at a job has the id of its dead letter");
    assert_eq!(finished.try_iter().collect::<BTreeSet<_>>(), (0..300).filter(|n| !is_poison(*n)).collect());
}

#[test]
fn a_small_row_of_a_flow_does_not_overtake_one_that_a_full_queue_refused() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "max_bytes": 3_000 }));
    flow(
        api,
        &[
            "add",
            "orders",
            r#"SELECT payload FROM "orders""#,
            "--to",
            "topic:jobs/new",
            "--guarantee",
            "cluster",
        ],
    );
    // The backlog then goes out as one batch.
    flow(api, &["pause", "orders"]);
    let orders = ["a".repeat(2_000), "b".repeat(2_000), "c".to_owned()];
    let mut till = connect(at, &Options::v5(&fresh("till")));
    for order in &orders {
        assert_eq!(till.publish("orders", order, 1).expect("PUBACK"), 0);
    }
    flow(api, &["resume", "orders"]);
    eventually("a row is refused", TIMEOUT, || status(api, "orders")["last_error"].is_string().then_some(()));
    let mut worker = subscriber(at, &Options::v5(&fresh("worker")), "$queue/jobs", 1);
    assert_eq!(worker.texts(orders.len(), TIMEOUT).expect("jobs"), orders);
}
