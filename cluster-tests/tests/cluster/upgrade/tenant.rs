//! A tenant that uses quotas, deduplication, an ordered queue, and retained and delayed messages throughout an upgrade.

use std::net::SocketAddr;

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::Cluster;
use cluster_tests::login::{CHEAP, QUOTA_EXCEEDED};
use cluster_tests::mqtt::{AckKind, Client, Error, Options, Prop, Props, Publish, prop};
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::streams::{get, put, subscriber};

const USER: &str = "users/%24tenant%2Facme%2Fann";
const STREAM: &str = "streams/%24tenant%2Facme%2Fevents";
const QUEUE: &str = "queues/%24tenant%2Facme%2Fjobs";
const RETAINED_QUOTA_BYTES: usize = 64 << 10;
/// The ordering keys of the queue, which the jobs take in turn.
const KEYS: usize = 3;

fn ann(client: &str) -> Options {
    Options::v5(client).user("$tenant/acme/ann", "password")
}

/// The only session that the tenant's quota allows. It stays offline, and collects the delayed messages that are due.
fn device() -> Options {
    ann("device").persistent()
}

fn number(message: &Publish) -> usize {
    message.text().parse().expect("a number")
}

/// The numbers of the next `count` messages, sorted.
#[track_caller]
fn receive_sorted(client: &mut Client, count: usize) -> Vec<usize> {
    let mut numbers: Vec<usize> =
        (0..count).map(|_| number(&client.recv(TIMEOUT).expect("a message"))).collect();
    numbers.sort_unstable();
    numbers
}

#[track_caller]
fn publish_job(producer: &mut Client, number: usize) {
    let topic = format!("jobs/{}", number % KEYS);
    let id = Props::default().with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), number.to_string()));
    assert_eq!(producer.publish_with(&topic, number.to_string(), 1, false, id).expect("PUBACK"), 0);
}

#[track_caller]
fn expect_session_refused(at: SocketAddr) {
    eventually("a second session is refused", TIMEOUT, || {
        match Client::connect(at, &ann("second").persistent()) {
            Ok(_) => panic!("{at} accepted a session beyond the quota"),
            Err(Error::Refused(QUOTA_EXCEEDED)) => Some(()),
            // The node may be without its lease after an election.
            Err(_) => None,
        }
    });
}

pub struct Tenant {
    /// Each number below this was published as a job, as a retained message, and as two delayed messages.
    published: usize,
    /// The tenant's usage after the last round.
    retained_bytes: u64,
}

impl Tenant {
    pub fn declare(cluster: &Cluster) -> Self {
        let api = cluster.api(1);
        // The first user would otherwise lock out the anonymous clients.
        put(api, "rules", &json!({ "rules": ["allow any # $#"] }));
        put(api, "tenants/acme", &json!({ "quotas": { "sessions": 1 } }));
        put(api, USER, &json!({ "password_hash": CHEAP }));
        put(api, &format!("{USER}/quotas"), &json!({ "retained_bytes": RETAINED_QUOTA_BYTES }));
        let mut sink = json!({ "filters": ["$tenant/acme/jobs/#"], "dedup_window_ms": 600_000 });
        put(api, STREAM, &sink);
        sink["order_by"] = json!("level:2");
        sink["prefetch"] = json!(2 * KEYS);
        put(api, QUEUE, &sink);
        subscriber(cluster.mqtt(1), &device(), "delayed/#", 1).disconnect().expect("disconnects");
        Self { published: 0, retained_bytes: 0 }
    }

    /// Uses every feature through every node, and checks that the nodes agree on the result.
    pub fn exercise(&mut self, cluster: &Cluster) {
        for at in cluster.mqtt_all() {
            self.publish_through(at);
            expect_session_refused(at);
        }
        let usage = get(cluster.api(1), "tenants/acme")["usage"].take();
        let retained_bytes = usage["retained_bytes"].as_u64().expect("a number");
        assert!(retained_bytes > self.retained_bytes, "{usage}");
        self.retained_bytes = retained_bytes;
        (1..=cluster.len()).for_each(|i| self.expect_on(cluster, i));
    }

    fn publish_through(&mut self, at: SocketAddr) {
        let number = self.published;
        let payload = number.to_string();
        let mut producer = connect(at, &ann("producer"));
        publish_job(&mut producer, number);
        // Duplicates of the job that went through another node, and of the one that predates the upgrade.
        publish_job(&mut producer, number.saturating_sub(1));
        publish_job(&mut producer, 0);

        assert_eq!(producer.retain(&format!("state/{number}"), &payload, 1).expect("PUBACK"), 0);
        let oversized = vec![b'x'; RETAINED_QUOTA_BYTES];
        assert_eq!(producer.retain("state/oversized", oversized, 1).expect("PUBACK"), QUOTA_EXCEEDED);

        for topic in ["$delayed/1/delayed/due", "$delayed/3600/delayed/pending"] {
            assert_eq!(producer.publish(topic, &payload, 1).expect("PUBACK"), 0, "{topic}");
        }
        producer.disconnect().expect("disconnects");
        self.published += 1;
    }

    fn expect_on(&self, cluster: &Cluster, i: usize) {
        let api = cluster.api(i);
        assert_eq!(get(api, STREAM)["messages"], self.published, "the stream on n{i}");
        assert_eq!(get(api, QUEUE)["jobs"], self.published, "the queue on n{i}");
        // The user owns all of the tenant's retained messages.
        for path in ["tenants/acme", &format!("{USER}/quotas")] {
            assert_eq!(get(api, path)["usage"]["retained_bytes"], self.retained_bytes, "{path} on n{i}");
        }
        let page = get(api, "delayed");
        let delayed = page["messages"].as_array().expect("a list");
        let pending = delayed.iter().filter(|message| message["topic"] == "$tenant/acme/delayed/pending");
        assert_eq!(pending.count(), self.published, "the delayed messages on n{i}");
    }

    /// Expects everything that was published exactly once.
    pub fn verify(&self, cluster: &Cluster) {
        let all: Vec<usize> = (0..self.published).collect();
        for at in cluster.mqtt_all() {
            let mut reader = subscriber(at, &ann("reader"), "$stream/events@earliest/jobs/#", 1);
            for expected in &all {
                assert_eq!(number(&reader.recv(TIMEOUT).expect("an event")), *expected, "the stream at {at}");
            }
            assert_eq!(reader.subscribe(&[("state/#", 1)]).expect("SUBACK"), [1]);
            assert_eq!(receive_sorted(&mut reader, all.len()), all, "the retained messages at {at}");
            assert!(reader.quiet().expect("connected"), "{at} has more than was published");
        }

        let mut device = resume(cluster.mqtt(2), &device());
        assert_eq!(receive_sorted(&mut device, all.len()), all, "the delayed messages");
        assert!(device.quiet().expect("connected"), "a delayed message is early or duplicated");

        let mut worker = connect(cluster.mqtt(3), &ann("worker"));
        worker.auto_ack = false;
        assert_eq!(worker.subscribe(&[("$queue/jobs/jobs/#", 1)]).expect("SUBACK"), [1]);
        for oldest in all.chunks(KEYS) {
            let mut jobs: Vec<Publish> =
                oldest.iter().map(|_| worker.recv(TIMEOUT).expect("a job")).collect();
            jobs.sort_by_key(number);
            assert_eq!(jobs.iter().map(number).collect::<Vec<_>>(), oldest, "the oldest job of each key");
            assert!(worker.quiet().expect("connected"), "a key has two jobs in flight");
            for job in jobs {
                worker.send_ack(AckKind::PubAck, job.id).expect("sent");
            }
        }
    }
}
