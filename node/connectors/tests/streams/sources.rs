use std::sync::Arc;

use rookery_connectors::{Context, Record, Source, source};

use super::{Flow, items, loopback, redis, target};

/// Reads `hot` from its start.
fn open(url: &str) -> Box<dyn Source> {
    let context = Context { flow: "in".into(), reach: loopback(), ..Context::default() };
    source(&target(url, &[("start", "earliest")]), &["hot".into()], "in", &Arc::new(context)).expect(url)
}

/// As many records as there should be, and not one more.
async fn records(source: &mut dyn Source, count: usize) -> Vec<Record> {
    let mut records = Vec::new();
    while records.len() < count {
        records.extend(source.next(70).await.expect("records"));
    }
    records.extend(source.next(70).await.expect("none"));
    records
}

/// The rows that `items` made of `from..to`, as the source has numbered them.
fn check(records: &[Record], from: usize, to: usize) {
    let numbers: Vec<_> = records.iter().map(|record| record.number).collect();
    assert_eq!(numbers, (numbers[0]..).take(to - from).collect::<Vec<_>>());
    for (record, n) in records.iter().zip(from..to) {
        let payload: serde_json::Value = serde_json::from_slice(&record.payload).expect("JSON");
        assert_eq!(payload["t"].to_string().trim_matches('"'), n.to_string());
    }
}

/// One node reads a part, and dies; another one goes on.
async fn goes_on(mut open: impl FnMut() -> Box<dyn Source>, mut interrupt: impl FnMut()) {
    let mut first = open();
    let taken = records(&mut *first, 250).await;
    check(&taken, 0, 250);
    first.done(taken[119].number).await.expect("told");
    interrupt();
    // A lost connection is told once, and repeats nothing.
    let lost = first.next(70).await;
    assert!(lost.is_err() || lost == Ok(vec![]), "{lost:?}");
    assert_eq!(first.next(70).await, Ok(vec![]));
    drop(first);
    let mut second = open();
    let again = records(&mut *second, 130).await;
    check(&again, 120, 250);
    assert_eq!((&again[0].id, again[0].at_ms), (&taken[120].id, taken[120].at_ms));
    second.done(again[129].number).await.expect("told");
    drop(second);
    assert_eq!(open().next(70).await, Ok(vec![]));
}

#[tokio::test]
async fn a_stream_of_redis_goes_on_where_it_was() {
    let Some(server) = redis::start(&[]) else { return };
    let url = redis::url(&server);
    assert_eq!(Flow::new(&url, &[], &[]).lane.send(&items(0..250)).await, Ok(vec![]));
    let interrupt = || drop(redis::ask(&server, &["CLIENT", "KILL", "TYPE", "normal"]));
    goes_on(|| open(&url), interrupt).await;
}
