//! Against noida-db, an emulator for development: a stand-in for Kafka, which no package has.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use krafka::admin::CreateTopicsOptions;
use krafka::consumer::{AutoOffsetReset, ConsumerRecord};
use rookery_connectors::Reach;
use sql::Value;
use test_servers::{KafkaStandIn, Server};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{Flow, NASTY, item, items};

pub fn start() -> Option<Server> {
    Some(KafkaStandIn::start()?.server)
}

pub fn url(server: &Server) -> String {
    format!("kafka://127.0.0.1:{}", server.address.port())
}

/// All records of a topic, once there are as many.
async fn records(server: &Server, topic: &str, count: usize) -> Vec<ConsumerRecord> {
    let kafka = krafka::Kafka::builder(format!("127.0.0.1:{}", server.address.port()))
        .connect()
        .await
        .expect("Kafka");
    let consumer = kafka.consumer_without_group().auto_offset_reset(AutoOffsetReset::Earliest);
    let consumer = consumer.build().await.expect("a consumer");
    consumer.subscribe([topic]).await.expect("a topic");
    let mut records = Vec::new();
    while records.len() < count {
        let more = consumer.poll(Duration::from_secs(10)).await.expect("records");
        assert!(!more.is_empty(), "{} of {count} records", records.len());
        records.extend(more);
    }
    // Nothing came twice.
    records.extend(consumer.poll(Duration::from_millis(200)).await.expect("records"));
    consumer.close().await.expect("closed");
    records
}

/// The ids of the rows of each key, in order.
fn by_key(records: &[ConsumerRecord]) -> HashMap<String, Vec<String>> {
    let mut keys: HashMap<_, Vec<_>> = HashMap::new();
    for record in records {
        let id = record.header_str("rookery-id").expect("an id").to_owned();
        keys.entry(record.key_str().expect("a key").to_owned()).or_default().push(id);
    }
    keys
}

fn expected(numbers: Range<usize>) -> HashMap<String, Vec<String>> {
    let mut keys: HashMap<_, Vec<_>> = HashMap::new();
    for number in numbers {
        keys.entry(format!("c{}", number % 7)).or_default().push(format!("n1-{number}"));
    }
    keys
}

#[tokio::test]
async fn a_thousand_rows_are_in_order() {
    let Some(server) = start() else { return };
    let mut flow = Flow::new(&url(&server), &[("compression", "lz4")], &[]);
    assert_eq!(flow.lane.send(&items(0..1000)).await, Ok(vec![]));
    let records = records(&server, "hot", 1000).await;
    assert_eq!(by_key(&records), expected(0..1000));
    let row: serde_json::Value =
        serde_json::from_slice(records[0].value.as_ref().expect("a value")).expect("JSON");
    assert_eq!(row["who"], NASTY);
    assert_eq!(records[0].timestamp, 1_800_000_000_000);
}

#[tokio::test]
async fn a_bad_row_is_rejected_alone() {
    let Some(server) = start() else { return };
    let options = [("topic", "${who}"), ("value", "${t}"), ("key", "k")];
    let mut flow = Flow::new(&url(&server), &options, &[]);
    let topics = ["good", "not/good", "good"];
    let items: Vec<_> = topics
        .iter()
        .enumerate()
        .map(|(n, topic)| item(n, Value::Bytes([n as u8, 255].into()), topic))
        .collect();
    let rejected = flow.lane.send(&items).await.expect("taken");
    assert!(rejected.len() == 1 && rejected[0].index == 1, "{rejected:?}");
    assert!(rejected[0].why.contains("not/good"), "{rejected:?}");
    let values: Vec<_> = records(&server, "good", 2).await.into_iter().map(|record| record.value).collect();
    assert_eq!(values, [Some(vec![0, 255].into()), Some(vec![2, 255].into())]);
}

#[tokio::test]
async fn a_server_that_hangs_gets_each_row_once() {
    let Some(server) = start() else { return };
    let mut flow = Flow::new(&url(&server), &[("timeout_ms", "700")], &[]);
    assert_eq!(flow.lane.send(&items(0..10)).await, Ok(vec![]));
    server.hang();
    for _ in 0..2 {
        let unavailable = flow.lane.send(&items(10..500)).await.expect_err("it hangs");
        assert_eq!(unavailable.taken, 0);
        assert!(unavailable.why.contains("no answer in 700 ms"), "{unavailable:?}");
    }
    server.resume();
    let mut from = 10;
    while let Err(unavailable) = flow.lane.send(&items(from..500)).await {
        from += unavailable.taken;
    }
    assert_eq!(by_key(&records(&server, "hot", 500).await), expected(0..500));
}

#[tokio::test]
async fn a_server_that_dies_is_sent_the_rest_later() {
    let Some(mut server) = start() else { return };
    let mut flow = Flow::new(&url(&server), &[("timeout_ms", "1000")], &[]);
    assert_eq!(flow.lane.send(&items(0..10)).await, Ok(vec![]));
    server.kill();
    let unavailable = flow.lane.send(&items(10..20)).await.expect_err("it is dead");
    assert!(unavailable.why.contains("refused"), "{unavailable:?}");
    server.restart();
    let mut from = 10;
    while let Err(unavailable) = flow.lane.send(&items(from..20)).await {
        from += unavailable.taken;
    }
    // The emulator forgets the records before.
    assert_eq!(by_key(&records(&server, "hot", 10).await), expected(10..20));
}

#[tokio::test]
async fn this_machine_is_refused() {
    let mut flow = Flow::within(Reach::default(), "kafka://127.0.0.1:1", &[("timeout_ms", "2000")], &[]);
    let unavailable = flow.lane.send(&items(0..1)).await.expect_err("refused");
    assert!(unavailable.why.contains("flows.allowed_networks"), "{unavailable:?}");
}

#[tokio::test]
async fn a_topic_that_is_missing_is_waited_for() {
    let Some(server) = start() else { return };
    let mut flow = Flow::new(&url(&server), &[("create", "false"), ("timeout_ms", "1000")], &[]);
    let unavailable = flow.lane.send(&items(0..3)).await.expect_err("no topic");
    assert!(unavailable.why.ends_with("there is no topic hot: create it"), "{unavailable:?}");
    let kafka = krafka::Kafka::builder(format!("127.0.0.1:{}", server.address.port()))
        .connect()
        .await
        .expect("Kafka");
    let topic = krafka::admin::NewTopic::new("hot", 2, 1).expect("a topic");
    kafka.admin().create_topics([topic], CreateTopicsOptions::default()).await.expect("created");
    assert_eq!(flow.lane.send(&items(0..3)).await, Ok(vec![]));
}

#[tokio::test]
async fn a_closed_lane_connects_no_more() {
    let Some(mut server) = start() else { return };
    let mut flow = Flow::new(&url(&server), &[("timeout_ms", "500")], &[]);
    assert_eq!(flow.lane.send(&items(0..10)).await, Ok(vec![]));
    server.kill();
    flow.lane.send(&items(10..20)).await.expect_err("it is dead");
    let listener = TcpListener::bind(("127.0.0.1", server.address.port())).await.expect("the port");
    // It tries again at least once a second.
    listener.accept().await.expect("a connection");
    drop(flow);
    let mut tries = 0;
    while timeout(Duration::from_millis(1500), listener.accept()).await.is_ok() {
        // One may have been on its way.
        tries += 1;
        assert!(tries < 2);
    }
}
