//! Flows to mosquitto, a broker of others. Without the program the tests say so and pass, unless `ROOKERY_TEST_SERVERS=1`.

#![allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs")]

use std::sync::Arc;
use std::time::Duration;

use client::{Login, Session};
use mqtt::{Connect, ForwardProperties, QoS, Version};
use rookery_connectors::{Action, Context, Item, Reach, Source, Target, connector, source};
use sql::{Row, Value};

const SOON: Duration = Duration::from_secs(20);

struct Mosquitto(test_servers::Server);

impl Mosquitto {
    /// `None`: there is no such program here.
    fn start() -> Option<Self> {
        Some(Self(test_servers::Mosquitto::start_with("max_queued_messages 0")?.server))
    }

    fn target(&self, options: &[(&str, &str)]) -> Target {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Target { url: format!("mqtt://{}", self.0.address), options: options.collect() }
    }

    fn lane(&self, options: &[(&str, &str)]) -> Box<dyn Action> {
        connector(&self.target(options), "hot", None).expect("a target").open(&context("here"))
    }

    /// A source of another cluster.
    fn source(&self, flow: &str, options: &[(&str, &str)]) -> Box<dyn Source> {
        let filters = ["s/+/ü".into()];
        source(&self.target(options), &filters, flow, &context("there")).expect("a source")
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
        assert_eq!(&*message.topic, "s/a b/ü");
        numbers.push(String::from_utf8_lossy(&message.payload).parse().expect("a number"));
    }
    numbers
}

#[tokio::test]
async fn rows_arrive_in_order_with_each_version_and_qos() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    for options in [
        &[][..],
        &[("qos", "0")],
        &[("qos", "2")],
        &[("version", "3.1.1")],
        &[("version", "3.1.1"), ("qos", "2")],
    ] {
        let mut subscriber = mosquitto.subscriber().await;
        let mut lane = mosquitto.lane(options);
        for batch in [0..500, 500..1_000] {
            assert_eq!(lane.send(&items(batch)).await, Ok(Vec::new()), "{options:?}");
        }
        let expected: Vec<_> = (0..1_000).collect();
        assert_eq!(numbers(&mut subscriber, 999).await, expected, "{options:?}");
    }
}

#[tokio::test]
async fn nothing_is_lost_when_the_broker_is_killed() {
    let Some(mut mosquitto) = Mosquitto::start() else { return };
    let mut lane = mosquitto.lane(&[]);
    assert_eq!(lane.send(&items(0..10)).await, Ok(Vec::new()));
    mosquitto.0.kill();
    let stopped = lane.send(&items(10..20)).await.expect_err("nobody listens");
    assert_eq!(stopped.taken, 0, "{stopped:?}");
    mosquitto.0.restart();
    let mut subscriber = mosquitto.subscriber().await;
    assert_eq!(lane.send(&items(10..20)).await, Ok(Vec::new()));
    assert_eq!(numbers(&mut subscriber, 19).await, (10..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn another_broker_passes_on_where_a_message_has_been() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    let mut subscriber = mosquitto.subscriber().await;
    let mut lane = mosquitto.lane(&[]);
    assert_eq!(lane.send(&items(0..1)).await, Ok(Vec::new()));
    let mut returned = items(1..2);
    let message = subscriber.next_message().await.expect("a message").message;
    let properties = ForwardProperties::from_wire(&message.properties).expect("checked");
    let hops: Vec<_> = properties.user_properties().iter().collect();
    assert_eq!(hops, [("rookery-hops", "here")]);
    // It comes back to this cluster, and does not go out again.
    returned[0].properties = message.properties.into();
    returned.extend(items(2..3));
    assert_eq!(lane.send(&returned).await, Ok(Vec::new()));
    assert_eq!(numbers(&mut subscriber, 2).await, [2]);
}

/// Reads records and says that they are done, until there are `count`.
async fn read(source: &mut dyn Source, count: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let records = source.next(count - numbers.len()).await.expect("records");
        if let Some(last) = records.last() {
            source.done(last.number).await.expect("told");
        }
        let text = records.iter().map(|record| String::from_utf8_lossy(&record.payload).into_owned());
        numbers.extend(text.map(|text| text.parse::<usize>().expect("a number")));
    }
    numbers
}

#[tokio::test]
async fn a_topic_goes_on_where_it_was_with_the_next_node() {
    let Some(mosquitto) = Mosquitto::start() else { return };
    for version in ["5", "3.1.1"] {
        let open = || mosquitto.source(&format!("in-{version}"), &[("version", version)]);
        let mut first = open();
        assert_eq!(first.next(1).await, Ok(Vec::new()));
        let mut lane = mosquitto.lane(&[]);
        assert_eq!(lane.send(&items(0..15)).await, Ok(Vec::new()));
        assert_eq!(read(&mut *first, 10).await, (0..10).collect::<Vec<_>>(), "{version}");
        drop(first);
        // The broker keeps what comes while nobody reads.
        assert_eq!(lane.send(&items(15..300)).await, Ok(Vec::new()));
        let mut second = open();
        assert_eq!(read(&mut *second, 290).await, (10..300).collect::<Vec<_>>(), "{version}");
    }
}
