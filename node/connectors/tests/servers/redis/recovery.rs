//! The source, when Redis loses the group, the stream or entries.

use std::ops::Range;

use rookery_connectors::Source;
use test_servers::Redis;

use super::{EARLIEST, Node, add, consume, read, reconnect, retry};

/// The source on the node that takes over.
fn successor(redis: &Redis, source: Box<dyn Source>) -> Box<dyn Source> {
    let mut next = Node::new().source(&redis.url(), &[]);
    next.resume(&source.checkpoint().expect("a checkpoint"));
    next
}

fn lost(source: &mut dyn Source) -> Option<u64> {
    source.take_loss().map(|loss| loss.records)
}

#[tokio::test]
async fn a_restart_without_persistence_skips_nothing() {
    let Some(mut redis) = Redis::start_with(&["--appendonly", "no"]) else { return };
    add(&redis, 0..3);
    let mut source = Node::new().source(&redis.url(), &[]);
    assert_eq!(source.checkpoint(), None);
    consume(&mut *source, 0..0).await;
    // Before the first record, in the same process, and on another node.
    for (takes_over, numbers) in [(true, 3..5), (false, 5..55), (true, 55..155)] {
        redis.server.kill();
        assert!(source.next(70).await.is_err());
        redis.server.restart();
        add(&redis, numbers.clone());
        if takes_over {
            source = successor(&redis, source);
        }
        consume(&mut *source, numbers).await;
        assert!(
            source.take_loss().is_some_and(|loss| loss.records == 0 && loss.why.contains("lost its data"))
        );
    }
}

#[tokio::test]
async fn a_destroyed_group_continues_where_it_was() {
    let Some(redis) = Redis::start() else { return };
    let destroy = || redis.run(&["XGROUP", "DESTROY", "hot", "rookery-in"]);
    add(&redis, 0..20);
    let mut source = Node::new().source(&redis.url(), EARLIEST);
    read(&mut *source, 0..20).await;
    source.done(10).await.expect("acknowledged");
    destroy();
    add(&redis, 20..30);
    read(&mut *source, 20..30).await;
    // What is not done is pending again, in case this node dies.
    assert_eq!(redis.run(&["XPENDING", "hot", "rookery-in"])[0], "20");
    source.done(15).await.expect("acknowledged");
    assert_eq!(lost(&mut *source), None);
    destroy();
    let mut source = successor(&redis, source);
    consume(&mut *source, 15..30).await;
    assert_eq!(lost(&mut *source), None);

    // Another group has a position of its own.
    let mut other = Node::new().source(&redis.url(), &[("group", "other"), ("start", "earliest")]);
    other.resume(&source.checkpoint().expect("a checkpoint"));
    consume(&mut *other, 0..30).await;
}

#[tokio::test]
async fn a_new_stream_that_reuses_ids_is_read_from_its_start() {
    let Some(redis) = Redis::start() else { return };
    let replace = |numbers: Range<usize>| {
        redis.run(&["DEL", "hot"]);
        for (id, number) in (1..).zip(numbers) {
            redis.run(&["XADD", "hot", &format!("{id}-1"), "payload", &number.to_string()]);
        }
    };
    replace(0..3);
    let mut source = Node::new().source(&redis.url(), EARLIEST);
    read(&mut *source, 0..3).await;
    replace(3..8);
    read(&mut *source, 3..8).await;
    // The old records do not acknowledge the new entries with their ids.
    source.done(3).await.expect("acknowledged");
    assert_eq!(redis.run(&["XPENDING", "hot", "rookery-in"])[0], "5");
    source.done(8).await.expect("acknowledged");
    for numbers in [8..10, 10..16] {
        replace(numbers.clone());
        source = successor(&redis, source);
        consume(&mut *source, numbers).await;
    }
}

#[tokio::test]
async fn removed_entries_are_reported_once() {
    let Some(redis) = Redis::start() else { return };
    let trim = |length: &str| redis.run(&["XTRIM", "hot", "MAXLEN", length]);
    // Entries that were gone before the flow existed, or that it has read, are not lost.
    add(&redis, 0..10);
    trim("5");
    let mut source = Node::new().source(&redis.url(), EARLIEST);
    consume(&mut *source, 5..10).await;
    trim("0");
    reconnect(&mut *source).await;
    assert_eq!(lost(&mut *source), None);

    // While the flow runs.
    add(&redis, 10..50);
    trim("10");
    consume(&mut *source, 40..50).await;
    let loss = retry("a loss", async || {
        read(&mut *source, 0..0).await;
        source.take_loss()
    });
    let loss = loss.await;
    assert!(loss.records == 30 && loss.why.contains("\"hot\" were trimmed"), "{loss:?}");

    // While no node reads, and the checkpoint is behind the group.
    let checkpoint = source.checkpoint().expect("a checkpoint");
    add(&redis, 50..60);
    consume(&mut *source, 50..60).await;
    add(&redis, 60..80);
    trim("3");
    let mut source = Node::new().source(&redis.url(), &[]);
    source.resume(&checkpoint);
    let pending = read(&mut *source, 77..80).await;
    assert_eq!(lost(&mut *source), Some(17));

    // While they are pending.
    redis.run(&["XDEL", "hot", &pending[0].id]);
    let mut source = successor(&redis, source);
    consume(&mut *source, 78..80).await;
    assert_eq!(lost(&mut *source), Some(1));
    assert_eq!(redis.run(&["XPENDING", "hot", "rookery-in"])[0], "0");
}

#[tokio::test]
async fn what_another_consumer_reads_is_not_lost() {
    let Some(redis) = Redis::start() else { return };
    add(&redis, 0..10);
    redis.run(&["XGROUP", "CREATE", "hot", "rookery-in", "0"]);
    let steal =
        || redis.run(&["XREADGROUP", "GROUP", "rookery-in", "other", "COUNT", "2", "STREAMS", "hot", ">"]);
    steal();
    let mut source = Node::new().source(&redis.url(), &[]);
    assert_eq!(source.next(1).await.expect("a record").len(), 1);
    steal();
    consume(&mut *source, 5..10).await;
    assert_eq!(lost(&mut *source), None);
}

#[tokio::test]
async fn a_restart_with_persistence_is_not_a_loss() {
    let Some(mut redis) = Redis::start() else { return };
    add(&redis, 0..10);
    let mut source = Node::new().source(&redis.url(), EARLIEST);
    consume(&mut *source, 0..10).await;
    let checkpoint = source.checkpoint().expect("a checkpoint");
    add(&redis, 10..20);
    consume(&mut *source, 10..20).await;
    // The group's entries-read does not survive this in every version.
    redis.server.kill();
    redis.server.restart();
    add(&redis, 20..30);
    let mut source = Node::new().source(&redis.url(), &[]);
    source.resume(&checkpoint);
    consume(&mut *source, 20..30).await;
    assert_eq!(lost(&mut *source), None);
}
