//! Records from Kafka.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt as _;
use rookery_connectors::{Record, Source};
use serde_json::json;
use test_servers::Kafka;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use super::{Node, eventually, payloads, read, read_fails};

const EARLIEST: [(&str, &str); 1] = [("start", "earliest")];
/// Clients of the listener SLOW are sent to a proxy.
const PROPERTIES: &str = "
listeners=PLAINTEXT://{client},CONTROLLER://{controller},SLOW://127.0.0.1:{0}
advertised.listeners=PLAINTEXT://{client},SLOW://127.0.0.1:{1}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SLOW:PLAINTEXT
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_skips_nothing_and_reports_what_is_wrong() {
    let Some(mut kafka) = Kafka::start_with(PROPERTIES) else { return };
    let node = Node::new();
    a_successor_goes_on_behind_what_is_done(&kafka, &node).await;
    tokio::join!(
        aborted_transactions_are_neither_read_nor_lost(&kafka, &node),
        expired_offsets_are_restored(&kafka, &node),
        new_partitions_and_topics_are_read_from_their_start(&kafka, &node),
        deleted_records_are_counted(&kafka, &node),
        a_recreated_topic_is_read_from_its_start(&kafka, &node),
        a_backlog_drains_over_a_slow_link(&kafka, &node),
    );
    a_dead_broker_is_an_error(&mut kafka, &node).await;
}

async fn finish(source: &mut dyn Source, record: &Record) {
    eventually(async || source.done(record.number).await.map_err(|error| error.to_string())).await;
}

/// Reads nothing until the group has this offset in partition 0.
async fn committed(kafka: &Kafka, source: &mut dyn Source, topic: &str, offset: u64) {
    eventually(async || {
        assert_eq!(source.next(1).await.unwrap_or_default(), []);
        let found =
            kafka.run(&json!({"do": "committed", "group": format!("rookery-{topic}"), "topic": topic}));
        if found == offset { Ok(()) } else { Err(format!("{topic}: {found} is committed")) }
    })
    .await;
}

/// What expiry does to the offsets of a group without members.
fn expire_offsets(kafka: &Kafka, topic: &str) {
    kafka.run(&json!({"do": "delete_group", "group": format!("rookery-{topic}")}));
}

/// The source on the next node.
fn fail_over(kafka: &Kafka, node: &Node, topic: &str, source: Box<dyn Source>) -> Box<dyn Source> {
    let mut successor = node.source(&kafka.url(), topic, &[]);
    successor.resume(&source.checkpoint().expect("a checkpoint"));
    successor
}

async fn a_successor_goes_on_behind_what_is_done(kafka: &Kafka, node: &Node) {
    let mut first = node.source(&kafka.url(), "orders", &EARLIEST);
    let error = first.check().await.expect_err("no topic").to_string();
    assert!(error.ends_with("topic orders does not exist: create it"), "{error}");
    kafka.create_topic("orders", 1);
    assert_eq!(first.check().await, Ok(()));
    kafka.run(&json!({"do": "produce", "topic": "orders", "values": ["0"], "headers": {"a": "b"}}));
    // More than the source buffers.
    kafka.produce("orders", 0, 1..6000);
    let mut records = Vec::new();
    // Each call is dropped at its first await.
    eventually(async || {
        records.extend(first.next(1000).now_or_never().and_then(Result::ok).unwrap_or_default());
        if records.len() < 6000 { Err(format!("{} records", records.len())) } else { Ok(()) }
    })
    .await;
    for (offset, record) in records.iter().enumerate() {
        assert_eq!((record.number, &record.id), (offset as u64 + 1, &format!("orders-0-{offset}")));
        assert_eq!(record.payload, offset.to_string().as_bytes());
    }
    let properties = mqtt::ForwardProperties::from_wire(&records[0].properties).expect("properties");
    assert!(properties.user_properties().iter().eq([("a", "b")]));
    finish(&mut *first, &records[5899]).await;
    drop(first);
    let again = read(&mut *node.source(&kafka.url(), "orders", &[]), 100).await;
    assert_eq!(payloads(&again), payloads(&records[5900..]));
    assert_eq!((&again[0].id, again[0].at_ms), (&records[5900].id, records[5900].at_ms));
}

async fn aborted_transactions_are_neither_read_nor_lost(kafka: &Kafka, node: &Node) {
    kafka.create_topic("txn", 1);
    for end in ["abort", "commit", "abort"] {
        kafka.run(&json!({"do": "produce", "topic": "txn", "values": [end], "transaction": end}));
    }
    let mut source = node.source(&kafka.url(), "txn", &EARLIEST);
    let records = read(&mut *source, 1).await;
    assert_eq!(payloads(&records), ["commit"]);
    finish(&mut *source, &records[0]).await;
    // Three records and three markers.
    committed(kafka, &mut *source, "txn", 6).await;
}

async fn expired_offsets_are_restored(kafka: &Kafka, node: &Node) {
    kafka.create_topic("quiet", 1);
    kafka.produce("quiet", 0, ["old"]);
    let mut source = node.source(&kafka.url(), "quiet", &[]);
    committed(kafka, &mut *source, "quiet", 1).await;
    expire_offsets(kafka, "quiet");
    committed(kafka, &mut *source, "quiet", 1).await;

    let mut source = fail_over(kafka, node, "quiet", source);
    expire_offsets(kafka, "quiet");
    kafka.produce("quiet", 0, ["new"]);
    assert_eq!(payloads(&read(&mut *source, 1).await), ["new"]);
    assert_eq!(source.take_loss(), None);
}

async fn new_partitions_and_topics_are_read_from_their_start(kafka: &Kafka, node: &Node) {
    let grow = |partitions: usize| {
        kafka.run(&json!({"do": "add_partitions", "topic": "grows", "partitions": partitions}));
        kafka.produce("grows", partitions - 1, [partitions]);
    };
    let mut source = node.source(&kafka.url(), "grows", &[("create", "false")]);
    read_fails(&mut *source, "topic grows does not exist").await;
    kafka.create_topic("grows", 1);
    kafka.produce("grows", 0, [1]);
    assert_eq!(payloads(&read(&mut *source, 1).await), ["1"]);
    grow(2);
    let records = read(&mut *source, 1).await;
    assert_eq!(payloads(&records), ["2"]);
    finish(&mut *source, &records[0]).await;
    let mut source = fail_over(kafka, node, "grows", source);
    grow(3);
    assert_eq!(payloads(&read(&mut *source, 1).await), ["3"]);
}

async fn deleted_records_are_counted(kafka: &Kafka, node: &Node) {
    kafka.create_topic("short", 1);
    let mut source = node.source(&kafka.url(), "short", &[]);
    committed(kafka, &mut *source, "short", 0).await;
    // The flow stalls. Its source prefetches only some of these.
    kafka.produce("short", 0, vec!["x".repeat(100_000); 100]);
    kafka.produce("short", 0, ["last"]);
    kafka.run(&json!({"do": "delete_records", "topic": "short", "before": 100}));
    let mut records = Vec::new();
    while payloads(&records).last() != Some(&"last") {
        records.extend(read(&mut *source, 1).await);
    }
    let loss = source.take_loss().expect("a loss");
    assert_eq!(loss.records + records.len() as u64, 101, "{loss:?}");
    assert!(loss.records > 0 && loss.why.contains("topic short, partition 0"), "{loss:?}");
}

async fn a_recreated_topic_is_read_from_its_start(kafka: &Kafka, node: &Node) {
    // Each topic is longer than the one before, so the old offset is valid in it.
    let recreate = |values: &[&str]| {
        kafka.run(&json!({"do": "delete_topic", "topic": "again"}));
        kafka.create_topic("again", 1);
        kafka.produce("again", 0, values);
    };
    kafka.create_topic("again", 1);
    kafka.produce("again", 0, ["a"]);
    let mut source = node.source(&kafka.url(), "again", &[("start", "earliest"), ("create", "false")]);
    let records = read(&mut *source, 1).await;
    finish(&mut *source, &records[0]).await;

    recreate(&["b", "c"]);
    // Until the source notices, it may read on at the old offset.
    let mut records = Vec::new();
    while !payloads(&records).ends_with(&["b", "c"]) {
        records.extend(read(&mut *source, 1).await);
    }
    assert!(source.take_loss().is_some_and(|loss| loss.why.contains("recreated")));
    finish(&mut *source, records.last().expect("a record")).await;

    let mut source = fail_over(kafka, node, "again", source);
    recreate(&["d", "e", "f"]);
    assert_eq!(payloads(&read(&mut *source, 3).await), ["d", "e", "f"]);
}

async fn a_backlog_drains_over_a_slow_link(kafka: &Kafka, node: &Node) {
    let listener = TcpListener::bind(kafka.spare[1]).await.expect("the port");
    let broker = kafka.spare[0];
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(throttle(client, broker));
        }
    });
    kafka.create_topic("far", 3);
    (0..3).for_each(|partition| kafka.produce("far", partition, vec!["x".repeat(10_000); 50]));
    // The backlog takes longer than the timeout.
    let options = [("start", "earliest"), ("timeout_ms", "5000")];
    let mut source = node.source(&format!("kafka://{}", kafka.spare[1]), "far", &options);
    assert_eq!(read(&mut *source, 150).await.len(), 150);
}

/// Forwards a connection, with responses at no more than 2 Mbit/s.
async fn throttle(mut client: TcpStream, broker: SocketAddr) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    let ((mut requests, mut to_client), (mut responses, mut to_broker)) = (client.split(), broker.split());
    let respond = async {
        let mut chunk = vec![0; 12_500];
        while let length @ 1.. = responses.read(&mut chunk).await? {
            to_client.write_all(&chunk[..length]).await?;
            sleep(Duration::from_micros(length as u64 * 4)).await;
        }
        Ok(())
    };
    tokio::select! {
        end = copy(&mut requests, &mut to_broker) => end.map(drop),
        end = respond => end,
    }
}

async fn a_dead_broker_is_an_error(kafka: &mut Kafka, node: &Node) {
    kafka.create_topic("dies", 1);
    kafka.produce("dies", 0, ["before"]);
    let mut source = node.source(&kafka.url(), "dies", &[("start", "earliest"), ("timeout_ms", "4000")]);
    let before = read(&mut *source, 1).await;
    kafka.server.kill();
    read_fails(&mut *source, "refused").await;
    source.done(before[0].number).await.expect_err("nobody stores the offset");
    source.next(1).await.expect_err("the error stands");
    kafka.server.restart();
    kafka.produce("dies", 0, ["after"]);
    assert_eq!(payloads(&read(&mut *source, 1).await), ["after"]);
    finish(&mut *source, &before[0]).await;
    committed(kafka, &mut *source, "dies", 1).await;
    assert_eq!(source.take_loss(), None);
}
