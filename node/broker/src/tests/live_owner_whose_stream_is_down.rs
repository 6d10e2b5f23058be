//! Rule 7, a live owner whose stream is down for 500 ms: QoS ≥ 1 publishes for it go through the
//! log. Frames already sent may repeat at QoS 1; clean QoS 2 keeps waiting.

use super::*;

/// A and B cannot reach each other, but both reach the leader. So B is live, and its stream is down. What A's
/// clients publish to B's clean subscriber goes through the log, except at QoS 0. Fails if `Publisher::plan`
/// ignores `unreachable`.
#[tokio::test]
async fn publishes_for_it_go_through_the_log() {
    let mut bench = Bench::start(3).await;
    let mut reader = bench.subscriber(B, "reader", 0, "t", Q2).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("t", "direct", Q1);
    assert!(bench.waiting(A).is_empty());
    assert_eq!(reader.wait(1).await, ["PUBLISH t direct q1 id 1"]);
    assert_eq!(publisher.wait(1).await, ["PUBACK 1 00"]);

    bench.proxy(B).block();
    eventually(|| !bench.node(A).forwarder.is_up(B)).await;
    publisher.publish("t", "one", Q1);
    publisher.publish("t", "two", Q2);
    bench.settle().await;
    assert_eq!(reader.take(), ["PUBLISH t one q1 id 2", "PUBLISH t two q2 id 3"]);
    assert_eq!(publisher.take(), ["PUBACK 2 00", "PUBREC 3 00"]);

    // And directly again when the stream is back.
    bench.proxy(B).unblock();
    eventually(|| bench.node(A).forwarder.is_up(B)).await;
    publisher.publish("t", "three", Q1);
    assert!(bench.waiting(A).is_empty());
    assert_eq!(reader.wait(1).await, ["PUBLISH t three q1 id 4"]);
}

/// B hangs, and the queue for it is full. What A's clients publish to subscribers on B and C goes through the
/// log: PUBACK must not be sent when only C has the message. Fails if `Publisher::plan` only checks whether B is
/// up.
#[tokio::test]
async fn publishes_for_an_owner_with_a_full_queue_go_through_the_log() {
    let mut bench = Bench::with_short_queues(3).await;
    let mut hung = bench.subscriber(B, "hung", 0, "t", Q1).await;
    let mut quick = bench.subscriber(C, "quick", 0, "t", Q1).await;
    let mut first = bench.client(A, "first", 0).await;
    let mut second = bench.client(A, "second", 0).await;
    bench.proxy(B).hold();
    first.publish("t", "one", Q1);
    assert_eq!(quick.wait(1).await, ["PUBLISH t one q1 id 1"]);
    second.publish("t", "two", Q1);
    bench.settle().await;
    assert_eq!(second.take(), ["PUBACK 1 00"]);
    assert_eq!(quick.take(), ["PUBLISH t two q1 id 2"]);
    assert_eq!(hung.take(), ["PUBLISH t two q1 id 1"]);
}

/// A message needs two frames to B, and the queue is full after the first. Fails if a frame that could not be
/// queued is forgotten because another one was.
#[tokio::test]
async fn a_publish_that_was_queued_only_in_part_is_refused() {
    let mut bench = Bench::with_short_queues(2).await;
    let mut reader = bench.subscriber(B, "reader", 0, "t", Q1).await;
    let _member = bench.subscriber(B, "member", 0, "$share/g/t", Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("t", "x", Q1);
    assert_eq!(reader.wait(1).await, ["PUBLISH t x q1 id 1"]);
    assert_eq!(publisher.wait(1).await, ["PUBACK 1 97"]);
}
