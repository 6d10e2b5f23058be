//! Numbered messages, which every kind of destination must receive if they were acknowledged.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_tests::mqtt::{self, Client, Options, Prop, Publish, prop};
use cluster_tests::report::thousands;
use cluster_tests::traffic::{Acked, Arrivals};
use cluster_tests::wait;
use cluster_tests::worker::{Stop, Worker};
use serde_json::{Value, json};

use super::churn::{message_id, transient_name};
use super::site::{RETENTION_S, RETRY_BACKOFF, Site, accepted, retry, subscribe};

const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
const MESSAGES_PER_CONNECTION: usize = 100;
/// An hour's messages are several times what the Raft log and the message store may keep.
const PADDING_BYTES: usize = 8_000;
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(180);
const AUDIT_INTERVAL: Duration = Duration::from_secs(1);

/// The client ID and filter of each consumer that stays connected.
const CONSUMERS: [(&str, &str); 5] = [
    ("session", "orders/#"),
    ("shared-subscription", "$share/backend/orders/#"),
    ("stream", "$reader/orders/#"),
    ("queue", "$worker/plain/#"),
    ("ordered-queue", "$worker/ordered/#"),
];
/// The name and guarantee of each flow.
const FLOWS: [(&str, &str); 2] = [("node-flow", "node"), ("cluster-flow", "cluster")];
/// A session that is offline throughout. Its few messages must not pin the files of all others.
const SLEEPER: (&str, &str) = ("offline-session", "orders/rare/#");
const SLEEPER_PERIOD: u64 = 200;

#[derive(Default)]
struct Books {
    acknowledged: u64,
    /// The numbers that each destination must receive.
    owed: Acked,
    arrivals: Arrivals,
}

#[derive(Clone)]
struct Shared {
    site: Arc<Site>,
    books: Arc<Mutex<Books>>,
}

pub(super) struct Ledger {
    shared: Shared,
    publisher: Option<Worker<()>>,
    consumers: Vec<Worker<()>>,
}

impl Ledger {
    /// Creates the destinations, and connects their consumers.
    pub fn open(site: &Arc<Site>) -> io::Result<Self> {
        let max_age_ms = RETENTION_S * 1_000;
        let orders = json!({ "filters": ["orders/#"], "max_age_ms": max_age_ms, "dedup_window_ms": 5_000 });
        site.put(0, "/streams/orders", &orders)?;
        let latest = json!({ "filters": ["latest/#"], "max_age_ms": max_age_ms, "max_per_topic": 1 });
        site.put(0, "/streams/latest", &latest)?;
        let mut queue =
            json!({ "filters": ["orders/#"], "backoff_ms": 200, "prefetch": 32, "dedup_window_ms": 5_000 });
        site.put(0, "/queues/plain", &queue)?;
        queue["order_by"] = "topic".into();
        site.put(0, "/queues/ordered", &queue)?;
        for (name, guarantee) in FLOWS {
            let sql = r#"SELECT payload.n AS n FROM "orders/#""#;
            let to = site.hook.url(name);
            let flow = json!({ "sql": sql, "to": to, "guarantee": guarantee, "with": { "batch": "100" } });
            site.put(0, &format!("/flows/{name}"), &flow)?;
        }
        let shared = Shared { site: site.clone(), books: Arc::default() };
        retry(|| shared.attach(0, SLEEPER)?.disconnect()).map_err(io::Error::other)?;
        let consumers =
            CONSUMERS.into_iter().enumerate().map(|(node, consumer)| shared.consume(node, consumer));
        let consumers = consumers.collect::<io::Result<_>>()?;
        Ok(Ledger { shared, publisher: None, consumers })
    }

    pub fn start_publishing(&mut self) {
        let shared = self.shared.clone();
        self.publisher = Some(Worker::spawn(move |stop| shared.publish(stop)));
    }

    pub fn acknowledged(&self) -> u64 {
        self.shared.books().acknowledged
    }

    /// Stops publishing, drains the offline session, and returns what is lost. The other consumers stay connected.
    pub fn audit(&mut self) -> io::Result<Vec<String>> {
        self.publisher = None;
        let sleeper = self.shared.consume(1, SLEEPER)?;
        let mut missing = Vec::new();
        wait::within(DELIVERY_TIMEOUT, || {
            wait::pass(AUDIT_INTERVAL);
            self.shared.collect_rows();
            let books = self.shared.books();
            missing = books.arrivals.missing(&books.owed);
            missing.is_empty().then_some(())
        });
        sleeper.stop();
        let acknowledged = self.acknowledged();
        let destinations = self.consumers.len() + FLOWS.len();
        let lost = missing.len();
        println!("{} messages to {destinations} destinations each; {lost} lost\n", thousands(acknowledged));
        missing.truncate(10);
        let failures = [
            (acknowledged == 0).then(|| "no message was acknowledged".to_owned()),
            (lost > 0).then(|| format!("{lost} acknowledged messages were lost, such as {missing:?}")),
        ];
        Ok(failures.into_iter().flatten().collect())
    }
}

impl Shared {
    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Never repeats a message, so that a retry cannot hide a loss.
    fn publish(&self, stop: &Stop) {
        let padding = "x".repeat(PADDING_BYTES);
        let mut numbers = 0..u64::MAX;
        for node in (0..usize::MAX).take_while(|_| !stop.is_requested()) {
            self.collect_rows();
            wait::pass(RETRY_BACKOFF);
            let Ok(mut client) = self.site.connect(node, &self.site.as_backend("publisher")) else {
                continue;
            };
            for number in numbers.by_ref().take(MESSAGES_PER_CONNECTION) {
                if stop.is_requested() || self.publish_one(&mut client, number, &padding).is_err() {
                    break;
                }
                wait::pass(PUBLISH_INTERVAL);
            }
        }
    }

    fn publish_one(&self, client: &mut Client, number: u64, padding: &str) -> mqtt::Result<()> {
        let is_rare = number.is_multiple_of(SLEEPER_PERIOD);
        let topic = format!("orders/{}{}", if is_rare { "rare/" } else { "" }, transient_name());
        let payload = json!({ "n": number, "padding": padding }).to_string();
        let qos = 1 + (number % 2) as u8;
        accepted(client.publish_with(&topic, payload, qos, false, message_id())?)?;
        let mut books = self.books();
        books.acknowledged += 1;
        for (destination, _) in CONSUMERS.into_iter().chain(FLOWS).chain(is_rare.then_some(SLEEPER)) {
            books.owed.entry(destination.to_owned()).or_default().push(number);
        }
        Ok(())
    }

    /// Records the rows that flows have sent to the webhook.
    fn collect_rows(&self) {
        for request in self.site.hook.take_requests() {
            let rows: Vec<Value> = serde_json::from_str(&request.body).unwrap_or_default();
            for number in rows.iter().filter_map(|row| row["n"].as_u64()) {
                self.books().arrivals.add(request.path.trim_start_matches('/').to_owned(), number);
            }
        }
    }

    /// Resumes a consumer's session, which never expires, and subscribes.
    fn attach(&self, node: usize, (name, filter): (&str, &str)) -> mqtt::Result<Client> {
        let options = self.site.as_backend(name).prop(prop::SESSION_EXPIRY_S, Prop::U32(u32::MAX));
        let mut client = self.site.connect(node, &Options { clean_start: false, ..options })?;
        // An acknowledgement follows the entry in the books, or a lost connection could look like a lost message.
        client.auto_ack = false;
        subscribe(&mut client, filter)?;
        Ok(client)
    }

    /// Connects a consumer, which reconnects until it is dropped.
    fn consume(&self, node: usize, consumer: (&'static str, &'static str)) -> io::Result<Worker<()>> {
        let mut client = retry(|| self.attach(node, consumer)).map_err(io::Error::other)?;
        let shared = self.clone();
        Ok(Worker::spawn(move |stop| {
            let (name, _) = consumer;
            while !stop.is_requested() {
                let handled = match client.recv(RECEIVE_TIMEOUT) {
                    Err(mqtt::Error::Timeout) => continue,
                    received => received.and_then(|message| shared.handle(&mut client, name, &message)),
                };
                let Err(error) = handled else { continue };
                eprintln!("the consumer {name} reconnects: {error}");
                wait::pass(RETRY_BACKOFF);
                client = retry(|| shared.attach(node, consumer)).unwrap_or(client);
            }
        }))
    }

    /// Records and acknowledges a message. A worker fails the first attempt of every fourth job.
    fn handle(&self, client: &mut Client, name: &str, message: &Publish) -> mqtt::Result<()> {
        let payload: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
        let is_job = message.topic.starts_with("$worker/");
        // The notices of a stream have no number.
        if let Some(number) = payload["n"].as_u64() {
            let fails = is_job && number.is_multiple_of(4) && message.topic.split('/').nth(3) == Some("1");
            if !fails {
                self.books().arrivals.add(name.to_owned(), number);
            }
            if is_job {
                let verb = if fails { "retry" } else { "done" };
                client.publish(&format!("{}/{verb}", message.topic), "", 0)?;
            }
        }
        if message.qos > 0 { client.send_ack(mqtt::AckKind::PubAck, message.id) } else { Ok(()) }
    }
}
