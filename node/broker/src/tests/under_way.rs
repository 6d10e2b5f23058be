//! A publisher's messages under way are bounded. A publisher at the limit is not read, and nothing is lost.

use session::PublishRefusal;
use session::testing::encoded;

use super::*;

/// PUBLISHes at QoS 0 on the longest topic, by an alias that the first one defines. The others have a few
/// bytes each, but stand for 64 KiB. A PINGREQ follows them.
fn flood(count: usize, retain: bool) -> Vec<u8> {
    let publication = Publication {
        topic: &"t".repeat(usize::from(u16::MAX)),
        payload: b"x",
        properties: &[],
        qos: Q0,
        retain,
        expires_at_ms: 0,
        publisher: "",
    };
    encoded(|out| {
        for at in 0..count {
            let topic_alias = Some((1, at == 0));
            let publish = PublishOut { topic_alias, retain, ..PublishOut::new(Version::V5, &publication) };
            encode::publish(out, &publish).expect("fits");
        }
        encode::pingreq(out);
    })
}

/// A publisher's retained message is on its way through the log, and those that follow wait. Fails if
/// `PublishOrder::hold` does not count bytes, or if nobody checks the sum.
#[tokio::test]
async fn publishes_that_wait_for_earlier_ones_are_bounded() {
    let mut bench = Bench::start(1).await;
    let mut reader = bench.subscriber(A, "reader", 0, "#", Q0).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.retain("first", "x", Q0);
    publisher.send(&flood(50, false));
    assert!(publisher.take().is_empty(), "it is not read to the end");
    assert!(reader.take().is_empty());
    bench.settle().await;
    assert_eq!(publisher.take(), ["PINGRESP"]);
    assert_eq!(reader.take().len(), 51);
}

/// All messages have to be logged. Fails if `PublishOrder` does not count the bytes in the log, or if nobody
/// is told when they are applied.
#[tokio::test]
async fn publishes_on_their_way_through_the_log_are_bounded() {
    let mut bench = Bench::start(1).await;
    let mut reader = bench.subscriber(A, "reader", 0, "#", Q0).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.send(&flood(100, true));
    let mut rounds = 0;
    while publisher.take().is_empty() {
        let bytes = bench.waiting(A).len() << 16;
        assert!(bytes <= 2 << 20, "{bytes} bytes of one publisher wait for the log");
        bench.settle().await;
        rounds += 1;
    }
    bench.settle().await;
    assert!(rounds >= 3, "{rounds}");
    assert_eq!(reader.take().len(), 100);
}

/// The log is congested. A publisher that cannot be told so has one message there at a time, and keeps its
/// connection. Fails if `Publisher::send_logged` treats all versions alike.
#[tokio::test]
async fn a_3_x_publisher_waits_for_a_congested_log() {
    let mut bench = Bench::start(1).await;
    let mut kept = bench.subscriber(A, "kept", KEPT, "t", Q1).await;
    let connect = Connect { client_id: "old", clean_start: true, ..Connect::new(Version::V311) };
    let mut publisher = bench.connected(A, &connect).await;
    bench.congest(A);
    for text in ["1", "2"] {
        publisher.publish("t", text, Q1);
    }
    for at in 1..=2 {
        assert_eq!(bench.waiting(A).len(), 1);
        bench.settle().await;
        assert_eq!(publisher.take(), [format!("PUBACK {at} 00")]);
    }
    assert!(!publisher.is_closed());
    assert_eq!(kept.take(), ["PUBLISH t 1 q1 id 1", "PUBLISH t 2 q1 id 2"]);
}

#[tokio::test]
async fn a_saturated_log_throttles_only_bulk_publishers_and_loses_nothing() {
    let mut bench = Bench::start(1).await;
    let mut kept = bench.subscriber(A, "kept", KEPT, "#", Q1).await;
    let (mut bulk, mut light) = (bench.client(A, "bulk", 0).await, bench.client(A, "light", 0).await);
    bench.saturate(A);
    for _ in 0..10 {
        bulk.publish("bulk", &"x".repeat(20_000), Q1);
        light.publish("light", "x", Q1);
    }
    assert_eq!(bench.waiting(A).len(), 2 + 10);
    for round in 0..5 {
        bench.settle().await;
        assert_eq!(bulk.take(), [1, 2].map(|at| format!("PUBACK {} 00", 2 * round + at)));
    }
    assert_eq!((light.take().len(), kept.take().len()), (10, 20));
}

/// The write buffer is not flushed here. Fails if a buffer that a few large messages fill refuses publishers, or if nothing
/// bounds it.
#[tokio::test]
async fn a_slow_message_store_slows_publishers_down_before_it_refuses_them() {
    let mut bench = Bench::start(1).await;
    bench.subscriber(A, "offline", KEPT, "t", Q1).await.lose();
    bench.settle().await;
    let (mut publisher, large) = (bench.client(A, "publisher", 0).await, "x".repeat(1_000_000));
    for id in 1..=34 {
        publisher.publish("t", &large, Q1);
        bench.settle().await;
        assert_eq!(publisher.take(), [format!("PUBACK {id} 00")]);
    }
    publisher.publish("t", &large, Q1);
    assert_eq!(publisher.take(), ["PUBACK 35 97"]);
    let mut sensor = bench.client(A, "sensor", 0).await;
    sensor.publish("t", "21.5", Q1);
    bench.settle().await;
    assert_eq!(sensor.take(), ["PUBACK 1 00"]);
}

/// Every refusal is counted, whether or not the publisher can be told. Fails if `deny` does not count, or is
/// bypassed.
#[tokio::test]
async fn refused_publishes_are_counted() {
    let mut bench = Bench::start(1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.congest(A);
    publisher.retain("t", "x", Q0);
    publisher.retain("t", "x", Q1);
    assert_eq!(publisher.take(), ["PUBACK 1 97"]);
    assert!(bench.waiting(A).is_empty());
    bench.node(A).lease.lapse();
    publisher.publish("t", "x", Q1);
    assert_eq!(publisher.take(), ["PUBACK 2 80"]);
    let counters = &publisher.conn.context().counters;
    assert_eq!(PublishRefusal::ALL.map(|why| counters.publishes_refused(why)), [2, 0, 1, 0, 0]);
}
