//! What workers can say about a job, and whose failures use up its attempts.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::backlog::{TIMEOUT, connect};
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::fresh;
use cluster_tests::mqtt::{AckKind, Client, Options, Prop, Props, Publish, prop};
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::access::CHEAP;
use crate::streams::{get, property, put, refusal, subscriber};
use crate::work_queues::{answer, declare, enqueue, settled, worker};

const NOT_YOURS: u8 = 0x10;
const POLL: Duration = Duration::from_millis(10);

/// It sends every PUBACK at once, as libraries do.
fn explicit(at: SocketAddr, options: &Options) -> Client {
    subscriber(at, options, "$worker/jobs/#", 1)
}

fn anyone() -> Options {
    Options::v5(&fresh("worker"))
}

#[track_caller]
fn next(worker: &mut Client, text: &str) -> Publish {
    let job = worker.recv(TIMEOUT).expect("a job");
    assert_eq!(job.text(), text);
    job
}

#[track_caller]
fn say(worker: &mut Client, job: &Publish, verb: &str, payload: &str) -> u8 {
    worker.publish(&format!("{}/{verb}", job.topic), payload, 1).expect("PUBACK")
}

#[test]
fn only_a_verb_settles_a_job_in_either_version() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    // It waits for its queue.
    let mut client = explicit(at, &Options::v311("old").persistent());
    declare(api, json!({ "backoff_ms": 0, "explicit_ack": true }));
    assert!(refusal(at, "$queue/jobs", 1).1.contains("$worker/jobs/#"));
    assert_eq!(refusal(at, "$worker/jobs", 1).0, 0x8f);
    enqueue(at, ["bad", "good"]);
    let job = next(&mut client, "bad");
    assert_eq!(job.topic, "$worker/jobs/0/1/jobs/new");
    say(&mut client, &job, "retry", "not yet");
    let job = next(&mut client, "bad");
    assert_eq!(job.topic, "$worker/jobs/0/2/jobs/new");
    say(&mut client, &job, "fail", "no such file");
    let letter = &settled(api, 1, 1)[0];
    assert_eq!(
        [&letter["reason"], &letter["detail"], &letter["attempts"]],
        [&json!("failed"), &json!("no such file"), &json!(2)]
    );

    let (job, released_at) = (next(&mut client, "good"), Instant::now());
    say(&mut client, &job, "release", "200ms");
    client.disconnect().expect("sent");
    let mut client = subscriber(at, &anyone(), "$worker/jobs/#", 0);
    let job = next(&mut client, "good");
    assert!(released_at.elapsed() >= Duration::from_millis(200));
    assert_eq!((job.qos, property(&job, "attempt")), (0, 1));
    assert_eq!(
        [("ack", ""), ("extend", "soon")].map(|(verb, text)| say(&mut client, &job, verb, text)),
        [0x90, 0x99]
    );
    assert_eq!(say(&mut client, &job, "done", ""), 0);
    assert_eq!(get(api, "queues/jobs")["jobs"], 0, "the PUBACK follows the commit");
    assert_eq!(say(&mut client, &job, "done", ""), NOT_YOURS);
}

#[test]
fn an_extended_job_outlasts_the_timeout_and_a_late_done_is_reported_truthfully() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "max_attempts": 1, "ack_timeout_ms": 1_000, "prefetch": 2 }));
    let mut client = explicit(at, &anyone());
    enqueue(at, ["forgotten", "long"]);
    let (forgotten, long) = (next(&mut client, "forgotten"), next(&mut client, "long"));
    assert_eq!(say(&mut client, &long, "extend", "1h"), 0);
    assert_eq!(settled(api, 1, 1)[0]["reason"], "ack_timeout");
    enqueue(at, ["later"]);
    let later = next(&mut client, "later");
    say(&mut client, &later, "extend", "");
    settled(api, 1, 2);
    let codes = [forgotten, later, long].map(|job| say(&mut client, &job, "done", ""));
    assert_eq!(codes, [NOT_YOURS, NOT_YOURS, 0]);
    settled(api, 0, 2);
}

#[test]
fn a_job_survives_its_nodes_and_any_permitted_connection_can_complete_it() {
    let mut cluster = Cluster::start_with(3, "");
    declare(cluster.api(1), json!({ "max_attempts": 1, "ack_timeout_ms": 3_600_000, "order_by": "topic" }));
    enqueue(cluster.mqtt(1), ["first", "second"]);
    let victim = cluster.follower(&[]);
    let (api, at) = (cluster.api(1 + victim % 3), cluster.mqtt(1 + victim % 3));
    let mut doomed = explicit(cluster.mqtt(victim), &anyone());
    let job = next(&mut doomed, "first");
    cluster.kill9(victim);
    let mut heir = explicit(at, &anyone());
    assert_eq!(next(&mut heir, "first").topic, job.topic);

    for user in ["ann", "bob"] {
        put(api, &format!("users/{user}"), &json!({ "password_hash": CHEAP }));
    }
    put(api, "rules", &json!({ "rules": ["allow user ann consume jobs/#", "allow user bob subscribe #"] }));
    let [mut ann, mut bob] =
        ["ann", "bob"].map(|user| connect(at, &Options::v5(user).user(user, "password")));
    assert_eq!(bob.subscribe(&[("$worker/jobs/#", 1)]).expect("SUBACK"), [0x87]);
    assert_eq!(say(&mut bob, &job, "done", ""), 0x87);
    assert_eq!(say(&mut ann, &job, "fail", ""), NOT_YOURS);
    assert_eq!(
        ann.publish("$worker/jobs/1/1/done", "", 1).expect("PUBACK"),
        NOT_YOURS,
        "it was never delivered"
    );
    assert_eq!(say(&mut ann, &job, "done", ""), 0);
    heir.crash();
    assert_eq!(ann.subscribe(&[("$worker/jobs/#", 1)]).expect("SUBACK"), [1]);
    next(&mut ann, "second");
    settled(api, 1, 0);
}

#[test]
fn deploys_and_crashes_bury_only_the_job_that_crashes_its_worker() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "max_attempts": 2, "backoff_ms": 0, "prefetch": 20 }));
    enqueue(at, 0..20);
    for _ in 0..3 {
        let mut client = worker(at, &anyone());
        client.texts(20, TIMEOUT).expect("jobs");
        client.disconnect().expect("sent");
    }
    let (mut client, mut crashes) = (worker(at, &anyone()), 0);
    eventually("all jobs end", TIMEOUT, || {
        while let Ok(job) = client.recv(POLL) {
            if job.text() == "5" {
                std::mem::replace(&mut client, connect(at, &anyone())).crash();
                (client, crashes) = (worker(at, &anyone()), crashes + 1);
            } else {
                answer(&mut client, &job, 0).expect("sent");
            }
        }
        (get(api, "queues/jobs")["jobs"] == 0).then_some(())
    });
    assert_eq!((settled(api, 0, 1)[0]["job_id"].as_u64(), crashes), (Some(5), 4));
}

#[test]
fn a_library_that_holds_back_later_pubacks_buries_only_the_job_that_blocks_them() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "max_attempts": 1, "ack_timeout_ms": 700, "prefetch": 5 }));
    enqueue(at, 0..10);
    let mut blocked = worker(at, &anyone());
    blocked.ending(TIMEOUT).expect("it is disconnected");
    assert_eq!(settled(api, 9, 1)[0]["job_id"], 0);
}

#[test]
fn a_worker_that_overdue_jobs_have_filled_is_disconnected_although_it_answered_last() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "ack_timeout_ms": 700, "prefetch": 66 }));
    enqueue(at, 0..66);
    let mut client = explicit(at, &anyone());
    let long = next(&mut client, "0");
    assert_eq!(say(&mut client, &long, "extend", "1h"), 0);
    let short = next(&mut client, "1");
    say(&mut client, &short, "done", "");
    eventually("the others are overdue", TIMEOUT, || {
        (get(api, "queues/jobs/workers")["workers"][0]["overdue"].as_u64() >= Some(64)).then_some(())
    });
    assert_eq!(say(&mut client, &long, "done", ""), 0);
    client.ending(TIMEOUT).expect("it is disconnected");
}

#[test]
fn a_key_sheds_its_expired_jobs_together() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "order_by": "topic" }));
    enqueue(at, ["first"]);
    // One at a time, they would outlast the timeout.
    let mut producer = connect(at, &anyone());
    for _ in 0..150 {
        let expiry = Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(1));
        assert_eq!(producer.publish_with("jobs/new", "expires", 1, false, expiry).expect("PUBACK"), 0);
    }
    enqueue(at, ["last"]);
    let mut client = explicit(at, &anyone());
    for (verb, delay) in [("release", "1100ms"), ("done", "")] {
        let first = next(&mut client, "first");
        say(&mut client, &first, verb, delay);
    }
    next(&mut client, "last");
    settled(api, 1, 150);
}

#[test]
fn a_broken_or_stuck_worker_buries_nothing_beside_a_healthy_one() {
    let cluster = Cluster::start_with(2, PATIENT);
    let api = cluster.api(1);
    for (peer, rejects) in [(1, true), (2, true), (2, false)] {
        declare(api, json!({ "max_attempts": 2, "backoff_ms": 0, "ack_timeout_ms": 500 }));
        let mut healthy = explicit(cluster.mqtt(1), &anyone());
        enqueue(cluster.mqtt(1), ["long"]);
        let long = next(&mut healthy, "long");
        say(&mut healthy, &long, "extend", "1h");
        let (mut broken, mut taken) = (worker(cluster.mqtt(peer), &anyone()), Vec::new());
        enqueue(cluster.mqtt(1), 0..20);
        let mut serve_broken = |timeout| {
            let job = broken.recv(timeout).ok()?;
            taken.push(property(&job, "attempt"));
            rejects.then(|| answer(&mut broken, &job, 0x80))
        };
        (0..if rejects { 4 } else { 2 }).for_each(|_| drop(serve_broken(TIMEOUT)));
        say(&mut healthy, &long, "done", "");
        eventually("all jobs end", TIMEOUT, || {
            serve_broken(POLL);
            while let Ok(job) = healthy.recv(POLL) {
                say(&mut healthy, &job, "done", "");
            }
            (get(api, "queues/jobs")["jobs"] == 0).then_some(())
        });
        settled(api, 0, 0);
        assert!(taken.len() < 10 && taken.iter().all(|attempt| *attempt == 1), "{taken:?}");
        assert_eq!(cluster_tests::http::delete(api, "/api/v1/queues/jobs").expect("an answer").0, 200);
    }
}

#[test]
fn a_worker_in_a_crash_loop_buries_nothing_beside_a_busy_one() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "max_attempts": 2, "backoff_ms": 0 }));
    let mut healthy = explicit(at, &anyone());
    enqueue(at, ["long", "a", "b", "c"]);
    let long = next(&mut healthy, "long");
    for (crashes, text) in (1..).zip(["a", "b", "c"]) {
        let mut crashing = explicit(at, &anyone());
        next(&mut crashing, text);
        crashing.crash();
        eventually("the crash counts", TIMEOUT, || {
            (get(api, "queues/jobs")["failed_attempts"] == crashes).then_some(())
        });
    }
    say(&mut healthy, &long, "done", "");
    for _ in 0..3 {
        let job = healthy.recv(TIMEOUT).expect("a job");
        say(&mut healthy, &job, "done", "");
    }
    settled(api, 0, 0);
}

#[test]
fn an_extended_job_does_not_hold_up_isolated_ones() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "prefetch": 3 }));
    enqueue(at, ["a", "b"]);
    let crashing = || {
        let mut client = explicit(at, &anyone());
        client.texts(2, TIMEOUT).expect("jobs");
        enqueue(at, ["short"]);
        // Otherwise its successor would start as suspect.
        let short = next(&mut client, "short");
        say(&mut client, &short, "done", "");
        client.unsubscribe(&["$worker/jobs/#"]).expect("UNSUBACK");
        client
    };
    let crash = |mut client: Client| {
        assert_eq!(client.subscribe(&[("$worker/jobs/#", 1)]).expect("SUBACK"), [1]);
        // The SUBACK can precede the dispatcher, which ignores the subscription of a closed connection and would take
        // the crash for an orderly exit. Listing the workers waits for it.
        get(api, "queues/jobs/workers");
        client.crash();
    };
    crash(crashing());
    let (second, mut busy) = (crashing(), explicit(at, &anyone()));
    enqueue(at, ["long"]);
    let long = next(&mut busy, "long");
    say(&mut busy, &long, "extend", "1h");
    crash(second);
    for text in ["a", "b"] {
        let job = next(&mut busy, text);
        assert!(busy.quiet().expect("connected"), "it is isolated");
        say(&mut busy, &job, "done", "");
    }
    settled(api, 1, 0);
}

#[test]
fn a_job_at_the_limit_of_topic_levels_can_be_answered() {
    let cluster = Cluster::start_with(1, PATIENT);
    declare(cluster.api(1), json!({}));
    let mut client = explicit(cluster.mqtt(1), &anyone());
    assert_eq!(client.publish(&format!("jobs{}", "/x".repeat(199)), "deep", 1).expect("PUBACK"), 0);
    let job = next(&mut client, "deep");
    assert_eq!(say(&mut client, &job, "done", ""), 0);
}

#[test]
fn a_puback_from_an_earlier_connection_completes_no_other_job() {
    let cluster = Cluster::start_with(1, PATIENT);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    declare(api, json!({ "backoff_ms": 0, "ack_timeout_ms": 300 }));
    enqueue(at, ["slow"]);
    let mut client = worker(at, &anyone());
    let copies = [(); 2].map(|()| next(&mut client, "slow"));
    answer(&mut client, &copies[0], 0).expect("sent");
    settled(api, 0, 0);
    client.crash();
    put(api, "queues/jobs", &json!({ "filters": ["jobs/#"] }));
    let mut client = worker(at, &anyone());
    enqueue(at, ["other"]);
    next(&mut client, "other");
    client.send_ack(AckKind::PubAck, copies[1].id).expect("sent");
    client.disconnect().expect("sent");
    next(&mut worker(at, &anyone()), "other");
}
