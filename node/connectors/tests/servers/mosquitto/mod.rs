//! Flows to mosquitto, a third-party broker.

mod action;
mod bridge;
mod proxy;
mod source;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{Login, Session};
use mqtt::{Connect, QoS, Version};
use rookery_connectors::{Action, Context, Item, Reach, Report, Source, Target, connector};
use sql::{Row, Value};

const SOON: Duration = Duration::from_secs(60);

struct Mosquitto(test_servers::Server);

fn target(address: SocketAddr, options: &[(&str, &str)]) -> Target {
    let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Target { url: format!("mqtt://{address}"), options: options.collect() }
}

fn open_lane(target: &Target, context: &Arc<Context>) -> Box<dyn Action> {
    connector(target, "hot", None).expect("a target").open(context)
}

fn open_source(target: &Target, flow: &str, context: &Arc<Context>) -> Box<dyn Source> {
    rookery_connectors::source(target, &["s/+/ü".into()], flow, context).expect("a source")
}

impl Mosquitto {
    /// `None`: there is no such program here.
    fn start() -> Option<Self> {
        Self::start_with("", &[])
    }

    fn start_with(config: &str, files: &[(&str, &str)]) -> Option<Self> {
        // With 0 for "unlimited", mosquitto 2.0.11 disconnects whenever it refuses a message.
        let config = format!("max_queued_messages 100000\n{config}");
        Some(Self(test_servers::Mosquitto::start_with_files(&config, files)?.server))
    }

    fn target(&self, options: &[(&str, &str)]) -> Target {
        target(self.0.address, options)
    }

    fn lane(&self, options: &[(&str, &str)]) -> Box<dyn Action> {
        open_lane(&self.target(options), &context("here"))
    }

    /// A source of another cluster.
    fn source(&self, flow: &str, options: &[(&str, &str)]) -> Box<dyn Source> {
        open_source(&self.target(options), flow, &context("there"))
    }

    async fn subscriber(&self) -> Session {
        let login = Login::new(&Connect { client_id: "sub", ..Connect::new(Version::V5) }).expect("fits");
        let url = self.0.address.to_string().parse().expect("a URL");
        let target = client::Target { url, tls: None };
        let mut session = Session::connect(target, login, SOON).await.expect("connected");
        session.subscribe(&["#".to_owned()], QoS::ExactlyOnce).await.expect("subscribed");
        session
    }
}

fn context(cluster: &str) -> Arc<Context> {
    Arc::new(Context {
        node: "n1".into(),
        cluster: cluster.into(),
        reach: Reach { allowed: vec!["127.0.0.1".parse().expect("a network")] },
        ..Context::default()
    })
}

fn items(numbers: std::ops::Range<usize>) -> Vec<Item> {
    let item = |number: usize| Item {
        id: format!("n1-{number}").into(),
        topic: "s/a b/ü".into(),
        row: Row(vec![("payload".into(), Value::Text(number.to_string().into()))]),
        ..Item::default()
    };
    numbers.map(item).collect()
}

/// Receives messages until `last` has come. Returns the numbers in them.
async fn numbers(subscriber: &mut Session, last: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    while numbers.last() != Some(&last) {
        let message = tokio::time::timeout(SOON, subscriber.next_message()).await;
        let message = message.expect("in time").expect("a message").message;
        assert_eq!(message.topic(), "s/a b/ü");
        numbers.push(String::from_utf8_lossy(message.payload()).parse().expect("a number"));
    }
    numbers
}

/// Rows whose number is padded to `bytes`.
fn large_items(numbers: std::ops::Range<usize>, bytes: usize) -> Vec<Item> {
    let pad = |(item, number): (Item, usize)| {
        let payload = format!("{number}{}", " ".repeat(bytes));
        Item { row: Row(vec![("payload".into(), Value::Text(payload.into()))]), ..item }
    };
    items(numbers.clone()).into_iter().zip(numbers).map(pad).collect()
}

/// Reads and acknowledges `count` records, not counting those that are left out. Returns the numbers in them.
async fn read(source: &mut dyn Source, count: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    let reading = async {
        while numbers.len() < count {
            let records = source.next(count - numbers.len()).await.expect("records");
            if let Some(last) = records.last() {
                source.done(last.number).await.expect("told");
            }
            let taken = records.iter().filter(|record| !record.is_left_out);
            let text = taken.map(|record| String::from_utf8_lossy(&record.payload));
            numbers.extend(text.map(|text| text.trim().parse::<usize>().expect("a number")));
        }
    };
    assert!(tokio::time::timeout(SOON, reading).await.is_ok(), "only {} of {count} records", numbers.len());
    numbers
}

/// Calls `next` until its result passes `is_expected`. There must be no records.
async fn until(source: &mut dyn Source, is_expected: impl Fn(Option<&str>) -> bool) {
    let mut last = None;
    let polling = async {
        loop {
            last = source
                .next(1)
                .await
                .map(|records| assert_eq!(records, []))
                .err()
                .map(|error| error.to_string());
            if is_expected(last.as_deref()) {
                return;
            }
        }
    };
    assert!(tokio::time::timeout(SOON, polling).await.is_ok(), "the last error was {last:?}");
}

async fn deliver(lane: &mut dyn Action, items: &[Item]) {
    let report = lane.deliver(items).await;
    assert!(report == Report::delivered(items.len()), "{:?}", report.error());
}
