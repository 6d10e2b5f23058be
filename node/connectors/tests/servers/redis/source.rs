//! The source, with a standalone server that keeps its data.

use std::time::Duration;

use futures::FutureExt as _;
use test_servers::Redis;

use super::link::link;
use super::{EARLIEST, Node, add, add_sized, ask, consume, number, read, reconnect, retry};

fn connections(redis: &Redis) -> u64 {
    let stats = redis.run(&["INFO", "stats"]);
    let count = stats.iter().find_map(|line| line.strip_prefix("total_connections_received:"));
    count.expect("a counter").trim().parse().expect("a number")
}

#[tokio::test]
async fn another_node_continues_with_what_is_not_done() {
    let Some(redis) = Redis::start() else { return };
    let open = || Node::new().source(&redis.url(), EARLIEST);
    add(&redis, 0..250);
    let mut first = open();
    let taken = read(&mut *first, 0..250).await;
    assert_eq!(ask(&redis, &["XRANGE", "hot", "-", "+", "COUNT", "1"])[0][0], taken[0].id);
    first.done(taken[119].number).await.expect("acknowledged");
    redis.run(&["CLIENT", "KILL", "TYPE", "normal"]);
    reconnect(&mut *first).await;
    read(&mut *first, 0..0).await;
    drop(first);
    let mut second = open();
    let again = read(&mut *second, 120..250).await;
    assert_eq!((&again[0].id, again[0].at_ms), (&taken[120].id, taken[120].at_ms));
    second.done(again[129].number).await.expect("acknowledged");
    assert_eq!((second.take_loss(), &*redis.run(&["XPENDING", "hot", "rookery-in"])[0]), (None, "0"));
}

#[tokio::test]
async fn cancelling_costs_no_record_and_no_connection() {
    let Some(redis) = Redis::start() else { return };
    add(&redis, 0..500);
    let before = connections(&redis);
    let mut source = Node::new().source(&redis.url(), EARLIEST);
    let mut numbers = Vec::new();
    retry("all records", async || {
        let records = source.next(70).now_or_never().unwrap_or(Ok(Vec::new())).expect("records");
        numbers.extend(records.iter().map(number));
        source.done(numbers.len() as u64 / 2).await.expect("acknowledged");
        (numbers.len() >= 500).then_some(())
    })
    .await;
    assert_eq!(numbers, (0..500).collect::<Vec<_>>());
    // One to read, one to acknowledge, and the one that asks.
    assert_eq!(connections(&redis) - before, 3);
}

#[tokio::test]
async fn a_lost_reply_is_recovered() {
    let Some(redis) = Redis::start() else { return };
    add(&redis, 0..300);
    let mut source = Node::new().source(&link(&redis, Duration::ZERO, Some(5000)).await, EARLIEST);
    let mut count = 0;
    while let Ok(records) = source.next(70).await {
        assert!(!records.is_empty(), "the link was not cut");
        count += records.len();
    }
    consume(&mut *source, count..300).await;
    assert_eq!(source.take_loss(), None);
}

#[tokio::test]
async fn failures_are_errors_until_they_are_repaired() {
    let Some(mut redis) = Redis::start() else { return };
    let allow = |redis: &Redis, rules: &[&str]| redis.run(&[&["ACL", "SETUSER", "flow"], rules].concat());
    // The least that a source needs.
    let least = ["on", "~hot", "+xgroup", "+xreadgroup", "+xack"];
    allow(&redis, &[&least[..], &[">old"]].concat());
    let node = Node::new();
    node.set_secret("r", "old");
    let mut source = node.source(&format!("redis://flow:${{secret.r}}@{}", redis.server.address), &[]);
    assert!(source.check().await.is_err_and(|why| why.to_string().contains("allow XINFO")));
    consume(&mut *source, 0..0).await;
    add(&redis, 0..5);
    read(&mut *source, 0..5).await;

    allow(&redis, &["-xreadgroup", "-xack"]);
    add(&redis, 5..10);
    for _ in 0..3 {
        assert!(source.next(70).await.is_err_and(|why| why.to_string().contains("NOPERM")));
        assert!(source.done(5).await.is_err_and(|why| why.to_string().contains("NOPERM")));
    }
    redis.server.kill();
    for _ in 0..3 {
        assert!(source.next(70).await.is_err_and(|why| why.to_string().starts_with("redis 127.0.0.1:")));
    }
    redis.server.restart();
    allow(&redis, &[&least[..], &[">new"]].concat());
    assert!(source.next(70).await.is_err_and(|why| why.to_string().contains("WRONGPASS")));
    node.set_secret("r", "new");
    consume(&mut *source, 5..10).await;
    assert_eq!(redis.run(&["XPENDING", "hot", "rookery-in"])[0], "0");
}

#[tokio::test]
async fn large_entries_drain_in_bounded_batches() {
    let Some(redis) = Redis::start_with(&["--appendonly", "no"]) else { return };
    // The small entries raise COUNT until a reply with the large ones exceeds its limit.
    add(&redis, 0..400);
    add_sized(&redis, 400..900, 140_000);
    add_sized(&redis, 900..903, 9_000_000);
    add_sized(&redis, 903..904, 40_000_000);
    let before = connections(&redis);
    let mut source = Node::new().source(&redis.url(), EARLIEST);
    let mut next = 0;
    while next < 904 {
        let records = source.next(4096).await.expect("records");
        let bytes: usize = records.iter().map(|record| record.payload.len()).sum();
        assert!(records.len() == 1 || (1..=8 << 20).contains(&bytes), "{} in {bytes} bytes", records.len());
        assert!(records.iter().map(number).eq(next..next + records.len()));
        next += records.len();
        source.done(next as u64).await.expect("acknowledged");
    }
    assert!(connections(&redis) - before > 3, "no oversized reply was abandoned");
    assert_eq!(source.take_loss(), None);
}

#[tokio::test]
async fn a_reply_may_take_longer_than_the_timeout_while_it_makes_progress() {
    let Some(redis) = Redis::start() else { return };
    add(&redis, 0..1);
    // At least 3 s on this link.
    add_sized(&redis, 1..2, 2_500_000);
    let url = link(&redis, Duration::from_millis(20), None).await;
    consume(&mut *Node::new().source(&url, &[("start", "earliest"), ("timeout_ms", "1500")]), 0..2).await;
}

#[tokio::test]
async fn an_idle_source_does_not_keep_inspecting_the_stream() {
    let Some(redis) = Redis::start() else { return };
    // The group never reaches the stream's last id.
    add(&redis, 0..1);
    redis.run(&["XTRIM", "hot", "MAXLEN", "0"]);
    let mut source = Node::new().source(&redis.url(), EARLIEST);
    read(&mut *source, 0..0).await;
    redis.run(&["CONFIG", "RESETSTAT"]);
    for _ in 0..6 {
        read(&mut *source, 0..0).await;
    }
    // A pause between two reads, as on a busy machine, may cause one.
    let stats = redis.run(&["INFO", "commandstats"]).concat();
    assert!(!stats.contains("xinfo") || stats.contains("xinfo|stream:calls=1,"), "{stats}");
}
