//! Rows to Kafka.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rookery_connectors::{FLOW_HOPS, Outcome, Report};
use serde_json::json;
use test_servers::Kafka;
use tokio::time::timeout;

use super::{AT_MS, Node, deliver_all, item, items, outcomes, unavailable};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_arrive_once_or_are_reported() {
    let Some(mut kafka) = Kafka::start() else { return };
    let node = Node::new();
    records_match_their_rows(&kafka, &node).await;
    a_full_batch_keeps_the_order_of_keys_across_many_partitions(&kafka, &node).await;
    an_interrupted_batch_is_drained(&kafka, &node).await;
    a_batch_larger_than_the_queue_waits_for_room(&kafka, &node).await;
    only_bad_rows_are_rejected(&kafka, &node).await;
    a_missing_topic_fails_only_its_rows(&kafka, &node).await;
    outages_cause_no_duplicates(&mut kafka, &node).await;
}

/// Asserts that the topic has exactly these rows, and those of each key in order.
#[track_caller]
fn assert_rows(kafka: &Kafka, topic: &str, numbers: Range<usize>) {
    let (mut found, mut expected) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    for record in kafka.records(topic) {
        assert_eq!(record["partition"], record["java_partition"]);
        let key = record["key"].as_str().expect("a key").to_owned();
        found.entry(key).or_default().push(record["headers"]["rookery-id"].clone());
    }
    for item in items(numbers) {
        expected.entry(item.key.to_string()).or_default().push(json!(*item.id));
    }
    assert_eq!(found, expected);
}

async fn records_match_their_rows(kafka: &Kafka, node: &Node) {
    kafka.create_topic("rows", 5);
    let url = format!("{}/rows", kafka.url());
    for (index, codec) in ["none", "gzip", "snappy", "lz4", "zstd"].into_iter().enumerate() {
        let mut action = node.action(&url, &[("compression", codec)]);
        deliver_all(&mut *action, items(index * 300..(index + 1) * 300)).await;
    }
    assert_rows(kafka, "rows", 0..1500);

    let mut action = node.action(&format!("{}/created", kafka.url()), &[("record_key", "")]);
    assert_eq!(action.check().await, Ok(()));
    let mut row = item(1, "\"ü\"");
    let mut properties = Vec::new();
    mqtt::encode::user_property(&mut properties, FLOW_HOPS, "2").expect("a property");
    row.properties = properties.into();
    deliver_all(&mut *action, vec![row]).await;
    let expected = json!({
        "partition": 0, "timestamp": AT_MS, "key": null, "value": r#"{"n":1,"text":"\"ü\""}"#,
        "headers": {"rookery-id": "n1-1", FLOW_HOPS: "2"},
    });
    assert_eq!(kafka.records("created"), [expected]);
}

async fn a_full_batch_keeps_the_order_of_keys_across_many_partitions(kafka: &Kafka, node: &Node) {
    kafka.create_topic("wide", 48);
    let mut action = node.action(&format!("{}/wide", kafka.url()), &[]);
    deliver_all(&mut *action, items(0..20_000)).await;
    assert_rows(kafka, "wide", 0..20_000);
}

async fn an_interrupted_batch_is_drained(kafka: &Kafka, node: &Node) {
    kafka.create_topic("drained", 24);
    let mut action = node.action(&format!("{}/drained", kafka.url()), &[]);
    deliver_all(&mut *action, items(0..10)).await;
    let rows = items(10..500);
    kafka.server.hang();
    assert!(timeout(Duration::from_millis(500), action.deliver(&rows)).await.is_err());
    kafka.server.resume();
    assert_eq!(action.drain(&rows).await, Report::delivered(rows.len()));
    assert_rows(kafka, "drained", 0..500);
}

async fn a_batch_larger_than_the_queue_waits_for_room(kafka: &Kafka, node: &Node) {
    kafka.create_topic("large", 1);
    let text = "x".repeat(900_000);
    let large: Vec<_> = (1..100).map(|number| item(number, &text)).collect();
    let options = [("value", "${text}"), ("compression", "lz4"), ("timeout_ms", "1000")];
    let mut action = node.action(&format!("{}/large", kafka.url()), &options);
    deliver_all(&mut *action, items(0..1)).await;
    // The queue is certain to fill while the broker hangs.
    kafka.server.hang();
    unavailable(&mut *action, &large, "no response in 1000 ms").await;
    kafka.server.resume();
    deliver_all(&mut *action, large).await;
    assert_eq!(kafka.count("large"), 100);
}

async fn only_bad_rows_are_rejected(kafka: &Kafka, node: &Node) {
    let configs = json!({"max.message.bytes": 2000});
    kafka.run(&json!({"do": "create_topic", "topic": "small", "partitions": 1, "configs": configs}));
    let mut action = node.action(&format!("{}/small", kafka.url()), &[("value", "${text}")]);
    let rows =
        [item(0, "a"), item(1, &"x".repeat(3000)), item(2, "b"), item(3, &"x".repeat(2 << 20)), item(4, "c")];
    for (index, outcome) in outcomes(&mut *action, &rows).await.into_iter().enumerate() {
        match outcome {
            Outcome::Rejected(why) => assert!(index % 2 == 1 && why.contains("too large"), "{index}: {why}"),
            outcome => assert_eq!((index % 2, outcome), (0, Outcome::Delivered)),
        }
    }
    let mut values: Vec<_> =
        kafka.records("small").iter().map(|record| record["value"].to_string()).collect();
    values.sort();
    assert_eq!(values.concat(), r#""a""b""c""#);
}

async fn a_missing_topic_fails_only_its_rows(kafka: &Kafka, node: &Node) {
    kafka.create_topic("site-a", 1);
    let error = node.action(&format!("{}/site-b", kafka.url()), &[("create", "false")]).check().await;
    assert!(
        error.as_ref().is_err_and(|why| why.ends_with("topic site-b does not exist: create it")),
        "{error:?}"
    );
    // A check creates nothing.
    assert_eq!(node.action(&format!("{}/site-b", kafka.url()), &[]).check().await, Ok(()));

    // A lane that waited for the topic until its timeout would miss the test's deadline.
    let options = [("topic", "site-${text}"), ("create", "false"), ("timeout_ms", "600000")];
    let mut action = node.action(&kafka.url(), &options);
    let rows = [item(0, "a"), item(1, "b"), item(2, "a/b"), item(3, "a")];
    let found = outcomes(&mut *action, &rows).await;
    let [Outcome::Delivered, Outcome::Failed(missing), Outcome::Rejected(invalid), Outcome::Delivered] =
        &found[..]
    else {
        panic!("{found:?}");
    };
    assert!(
        missing.ends_with("topic site-b does not exist: create it") && invalid.contains("site-a/b"),
        "{found:?}"
    );
    kafka.create_topic("site-b", 1);
    deliver_all(&mut *action, vec![item(1, "b")]).await;
    assert_eq!((kafka.count("site-a"), kafka.count("site-b")), (2, 1));

    kafka.run(&json!({"do": "delete_topic", "topic": "site-b"}));
    let found = outcomes(&mut *action, &[item(4, "b"), item(5, "a")]).await;
    assert!(matches!(found[..], [Outcome::Failed(_), Outcome::Delivered]), "{found:?}");
    kafka.create_topic("site-b", 1);
    deliver_all(&mut *action, vec![item(4, "b")]).await;
    assert_eq!((kafka.count("site-a"), kafka.count("site-b")), (3, 1));
}

async fn outages_cause_no_duplicates(kafka: &mut Kafka, node: &Node) {
    kafka.create_topic("outages", 3);
    let mut action = node.action(&format!("{}/outages", kafka.url()), &[("timeout_ms", "1500")]);
    deliver_all(&mut *action, items(0..10)).await;

    kafka.server.hang();
    unavailable(&mut *action, &items(10..300), "no response in 1500 ms").await;
    // The flow may come back with any subset, and with new rows.
    unavailable(&mut *action, &items(200..400), "kafka 127.0.0.1").await;
    kafka.server.resume();
    deliver_all(&mut *action, items(300..500)).await;
    deliver_all(&mut *action, items(10..300)).await;

    kafka.server.kill();
    unavailable(&mut *action, &items(500..600), "refused").await;
    kafka.server.restart();
    deliver_all(&mut *action, items(500..700)).await;
    assert_rows(kafka, "outages", 0..700);
}
