//! A node reads sessions itself, and sees what passes through it.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use session::Conn;
use session::tap::Tap;

use super::*;
use crate::{CONSUMER_PREFIX, ConsumeError, Consumer, Ended};

const FLOW: &str = "$flow/f";

async fn consume(bench: &mut Bench, node: NodeId) -> Result<Consumer, ConsumeError> {
    let broker = bench.broker(node).clone();
    let mut taken = tokio::spawn(async move { broker.consumers.consume(FLOW).await });
    loop {
        bench.settle().await;
        tokio::select! {
            biased;
            taken = &mut taken => return taken.expect("no panic"),
            () = tokio::task::yield_now() => {}
        }
    }
}

/// Subscribes the flow's session, as the level 10 release did.
async fn subscribe(bench: &mut Bench, filter: &str) {
    let (node, .., incarnation) = bench.broker(A).state().sessions().owner(FLOW).expect("claimed");
    let options = SubOptions { qos: Q1, no_local: true, retain_as_published: true, retain_handling: 2 };
    let subscriptions = vec![state::Subscription { filter: filter.into(), options: options.into(), id: 7 }];
    bench.propose(
        node,
        Command::Subscribe {
            client: FLOW.into(),
            incarnation,
            subscriptions,
            start: state::Start::default(),
        },
    );
    bench.settle().await;
}

async fn texts(consumer: &mut Consumer) -> Vec<String> {
    let messages = consumer.next(10).await.expect("the owner");
    messages.iter().map(|m| String::from_utf8_lossy(m.message.payload()).into_owned()).collect()
}

async fn done(bench: &mut Bench, consumer: Consumer, positions: Vec<u64>) -> (Consumer, Result<(), Ended>) {
    let mut ended = tokio::spawn(async move {
        let done = consumer.done(&positions).await;
        (consumer, done)
    });
    loop {
        bench.settle().await;
        tokio::select! {
            biased;
            ended = &mut ended => return ended.expect("no panic"),
            () = tokio::task::yield_now() => {}
        }
    }
}

/// What is not done waits for the next owner, under the same identity. Fails if `Consumer` acknowledges what it has
/// only read, or if a takeover does not end it.
#[tokio::test]
async fn another_node_continues_where_the_last_one_stopped() {
    let mut bench = Bench::start(2).await;
    let mut first = consume(&mut bench, A).await.expect("claimed");
    subscribe(&mut bench, "t/+").await;
    let mut publisher = bench.client(B, "publisher", 0).await;
    for text in ["1", "2", "3"] {
        publisher.publish("t/x", text, Q1);
    }
    bench.settle().await;
    assert_eq!(publisher.take().len(), 3);
    let read = first.next(10).await.expect("the owner");
    assert_eq!(read.len(), 3);
    let (mut first, removed) = done(&mut bench, first, vec![read[0].seq.expect("queued")]).await;
    assert_eq!(removed, Ok(()));

    let mut second = consume(&mut bench, B).await.expect("claimed");
    assert_eq!(first.next(10).await.expect_err("taken over"), Ended);
    let again = second.next(10).await.expect("the owner");
    let identity = |of: &[crate::Consumed]| of.iter().map(|m| (m.origin, m.seq)).collect::<Vec<_>>();
    assert_eq!(identity(&again), identity(&read[1..]));
    let (_, late) = done(&mut bench, first, vec![read[1].seq.expect("queued")]).await;
    assert_eq!(late, Err(Ended));
}

/// Messages at QoS 0 are not queued, but reach the flow while a node reads its session.
#[tokio::test]
async fn qos_0_passes_while_there_is_an_owner() {
    let mut bench = Bench::start(2).await;
    let mut consumer = consume(&mut bench, A).await.expect("claimed");
    subscribe(&mut bench, "t").await;
    for node in [A, B] {
        let mut publisher = bench.client(node, "publisher", 0).await;
        publisher.publish("t", "x", Q0);
        bench.settle().await;
        assert_eq!(texts(&mut consumer).await, ["x"]);
    }
}

/// Otherwise a client could take the messages of a flow.
#[tokio::test]
async fn clients_cannot_have_the_id_of_a_flow() {
    let bench = Bench::start(1).await;
    assert!(FLOW.starts_with(CONSUMER_PREFIX));
    let mut client = bench.dial(A, &Connect { client_id: FLOW, ..Connect::new(Version::V5) });
    assert_eq!(client.take(), ["CONNACK 85"]);
}

#[derive(Default)]
struct Log(Mutex<Vec<String>>);

impl Tap for Log {
    fn wants(&self, topic: &str) -> bool {
        topic != "unwanted"
    }

    fn published(
        &self,
        message: &Publication<'_>,
        from: Option<&Conn>,
        _: &[Arc<str>],
        _: Option<state::BirthPosition>,
    ) {
        let from = from.map_or("nobody", Conn::client);
        self.0.lock().push(format!(
            "{} {} of {from}",
            message.topic,
            String::from_utf8_lossy(message.payload)
        ));
    }

    fn event(&self, name: &'static str, conn: &Conn, fields: Value) {
        let about = ["topic", "reason"].map(|field| fields[field].as_str().unwrap_or_default().to_owned());
        self.0.lock().push(format!("{name} {} {}", conn.client(), about.concat()));
    }
}

/// The publishing node alone sees a message, once, on whichever path it goes. Fails if `apply` reports what other nodes
/// have proposed, or if a refused message is reported.
#[tokio::test]
async fn a_tap_sees_each_accepted_message_once() {
    let mut bench = Bench::start(2).await;
    let (here, there) = (Arc::new(Log::default()), Arc::new(Log::default()));
    bench.broker(A).observers.set_tap(here.clone());
    bench.broker(B).observers.set_tap(there.clone());
    let mut publisher = bench.client(A, "p", 0).await;
    publisher.publish("direct", "1", Q0);
    publisher.publish("direct", "2", Q1);
    publisher.retain("logged", "3", Q1);
    publisher.publish("unwanted", "4", Q1);
    bench.settle().await;
    bench.congest(A);
    publisher.retain("refused", "5", Q1);
    bench.settle().await;
    let seen = std::mem::take(&mut *here.0.lock());
    assert_eq!(seen, ["$events/connected p ", "direct 1 of p", "direct 2 of p", "logged 3 of p"]);
    assert!(there.0.lock().is_empty());
}

#[tokio::test]
async fn a_tap_sees_events_of_clients() {
    let mut bench = Bench::start(1).await;
    let log = Arc::new(Log::default());
    bench.broker(A).observers.set_tap(log.clone());
    for (client, kept) in [("clean", 0), ("kept", KEPT)] {
        let mut subscriber = bench.subscriber(A, client, kept, "t", Q1).await;
        subscriber.unsubscribe("t");
        bench.settle().await;
        subscriber.lose();
        bench.settle().await;
    }
    let expected = ["clean", "kept"].map(|client| {
        [
            format!("$events/connected {client} "),
            format!("$events/subscribed {client} t"),
            format!("$events/unsubscribed {client} t"),
            format!("$events/disconnected {client} lost"),
        ]
    });
    assert_eq!(*log.0.lock(), expected.concat());
}
