//! Rule 3, leases, as far as the broker enforces it: a node checks its lease after matching, immediately
//! before each acknowledgement. How leases are granted, refused and given up is tested in `peer::lease`: with
//! a table and a proptest (`table`), with leaders and quorums that do as the test says (`tests`), and for the
//! times at the node (`client`).

use super::*;

/// A's client publishes at QoS 1 to B's subscriber. A's lease lapses while the frame is under way, and B
/// confirms the frame. A must not acknowledge: it may have been declared down, and the subscriber may be
/// elsewhere by now. Fails if `Publisher::acknowledge` does not check the lease.
#[tokio::test]
async fn a_confirmed_forward_is_not_acknowledged_without_a_lease() {
    let mut bench = Bench::start(2).await;
    let mut reader = bench.subscriber(B, "reader", 0, "t", Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.proxy(B).hold();
    publisher.publish("t", "x", Q1);
    bench.node(A).lease.lapse();
    bench.proxy(B).release();
    assert_eq!(reader.wait(1).await, ["PUBLISH t x q1 id 1"]);
    eventually(|| bench.node(A).forwarder.stats().queued_bytes == 0).await;
    assert!(!publisher.take().contains(&"PUBACK 1 00".into()));
}

/// A's client publishes at QoS 1 to B's subscriber, then a retained message, which must not overtake the
/// first. B confirms the frame while A has no lease; nobody had noticed that when the second was read. With
/// the lease back, the second is published. Fails if `Publisher::drain_held` only puts it back.
#[tokio::test]
async fn a_publish_that_waited_for_a_forward_continues_with_the_lease() {
    let mut bench = Bench::with_patience(2, u64::from(u32::MAX)).await;
    let mut reader = bench.subscriber(B, "reader", 0, "t", Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.proxy(B).hold();
    publisher.publish("t", "x", Q1);
    publisher.retain("u", "y", Q1);
    bench.node(A).lease.lapse();
    bench.proxy(B).release();
    assert_eq!(reader.wait(1).await, ["PUBLISH t x q1 id 1"]);
    eventually(|| bench.node(A).forwarder.stats().queued_bytes == 0).await;
    assert!(publisher.take().is_empty());
    assert!(bench.waiting(A).is_empty());
    bench.node(A).lease.grant();
    bench.broker(A).check_lease();
    session::flush_writes();
    assert_eq!(publisher.wait(1).await, ["PUBACK 1 00"]);
    let [command] = &bench.waiting(A)[..] else { panic!("{:?}", bench.waiting(A)) };
    assert_eq!(command.published().map(|message| message.topic()), Some("u"));
}

/// A retained message waits for B's lease, and one at QoS 0 behind it, when their connection is lost. The
/// client sends the first again through A, then a newer one, and both are acknowledged. With B's lease back,
/// the old ones must not replace that. Fails if `DisconnectHandler::ended` leaves held messages to
/// `Publisher::drain_held`.
#[tokio::test]
async fn retained_publishes_that_wait_for_a_lease_end_with_their_connection() {
    let mut bench = Bench::with_patience(2, u64::from(u32::MAX)).await;
    let mut first = bench.client(B, "publisher", KEPT).await;
    bench.node(B).lease.lapse();
    first.retain("t", "old", Q1);
    first.retain("t", "old", Q0);
    first.lose();
    let mut second = bench.client(A, "publisher", KEPT).await;
    second.retain("t", "old", Q1);
    second.retain("t", "new", Q1);
    bench.settle().await;
    assert_eq!(second.take(), ["PUBACK 1 00", "PUBACK 2 00"]);
    bench.node(B).lease.grant();
    bench.broker(B).check_lease();
    bench.settle().await;
    let retained = bench.broker(A).state().retained().get("t").map(|message| message.payload().to_vec());
    assert_eq!(retained.as_deref(), Some(&b"new"[..]));
}

/// A's client has three publishes under way when A's lease lapses for too long. The first is refused; the
/// others are read when the lease is back. If they were accepted, a client that sends all three again, as
/// most do, would find them published before the first. Fails if `Publisher::admit` only checks the lease.
#[tokio::test]
async fn nothing_overtakes_a_refused_publish() {
    let mut bench = Bench::start(1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.node(A).lease.lapse();
    publisher.publish("t", "first", Q1);
    bench.node(A).lease.grant();
    publisher.retain("t", "second", Q1);
    publisher.publish("t", "third", Q1);
    assert_eq!(publisher.wait(3).await, ["PUBACK 1 80", "PUBACK 2 80", "PUBACK 3 80"]);
    assert!(bench.waiting(A).is_empty());
}

/// B's subscription is applied everywhere, but B learns of that only after its lease has lapsed, as after a
/// pause. B may have been declared down meanwhile and its route removed, so a SUBACK would promise what no
/// node keeps. With the lease regained SUBACK is sent; with the epoch over it never is. Fails without the
/// check in `peer::lease`, `tell_ready`.
#[tokio::test]
async fn a_suback_waits_for_a_lease() {
    for (expiry_s, regained) in [(0, false), (0, true), (KEPT, false), (KEPT, true)] {
        let mut bench = Bench::start(2).await;
        let mut client = bench.client(B, "c", expiry_s).await;
        client.subscribe("t", Q1);
        let index = bench.commit(B);
        for node in [A, B] {
            bench.apply(node, index);
        }
        bench.node(B).lease.lapse();
        bench.report();
        assert!(client.take().is_empty());
        if regained {
            bench.node(B).lease.grant();
            assert_eq!(client.take(), ["SUBACK 1"]);
        } else {
            bench.declare_down(A, B, 1);
            bench.settle().await;
            assert_eq!(client.take(), ["DISCONNECT 8b"]);
        }
    }
}

/// The same for the PUBACK of a retained message.
#[tokio::test]
async fn the_acknowledgement_of_a_retained_message_waits_for_a_lease() {
    let mut bench = Bench::start(2).await;
    let mut client = bench.client(B, "c", 0).await;
    client.retain("t", "x", Q1);
    let index = bench.commit(B);
    for node in [A, B] {
        bench.apply(node, index);
    }
    bench.node(B).lease.lapse();
    bench.report();
    assert!(client.take().is_empty());
    bench.node(B).lease.grant();
    assert_eq!(client.take(), ["PUBACK 1 00"]);
}

/// B's claim is committed. Before B applies it, B's lease lapses, and a client with the same id is accepted
/// on A. B must not send CONNACK when it applies the claim, although its own log, so far, says that it owns
/// the client id. Fails if `ConnectHandler::confirm` does not check the lease.
#[tokio::test]
async fn no_connack_without_a_lease() {
    let mut bench = Bench::start(2).await;
    let connect = Connect { client_id: "c", ..Connect::new(Version::V5) };
    let mut late = bench.dial(B, &connect);
    let claimed = bench.commit(B);
    bench.node_mut(B).paused = true;
    let mut owner = bench.connected(A, &connect).await;
    bench.node(B).lease.lapse();
    bench.apply(B, claimed);
    assert!(!late.take().contains(&"CONNACK 00".into()), "there would be two");
    bench.node_mut(B).paused = false;
    bench.node(B).lease.grant();
    bench.settle().await;
    assert!(!late.take().contains(&"CONNACK 00".into()));
    let current = bench.broker(A).state().sessions().owner("c").map(|(node, ..)| node);
    assert_eq!(current, Some(A));
    assert!(!owner.is_closed());
}

/// The same where B waits a moment for its lease, as during an election. With the lease back the client is
/// accepted, but not if A owns its id by then. Fails if `ConnectHandler::confirm` refuses at once, or accepts every
/// client that has waited.
#[tokio::test]
async fn a_claim_waits_for_a_lease() {
    for is_taken in [false, true] {
        let mut bench = Bench::with_patience(2, u64::from(u32::MAX)).await;
        let connect = Connect { client_id: "c", ..Connect::new(Version::V5) };
        let mut late = bench.dial(B, &connect);
        let claimed = bench.commit(B);
        bench.node(B).lease.lapse();
        bench.apply(B, claimed);
        assert!(late.take().is_empty());
        if is_taken {
            bench.connected(A, &connect).await;
        }
        bench.node(B).lease.grant();
        bench.broker(B).check_lease();
        assert_eq!(late.take(), [if is_taken { "CONNACK 88" } else { "CONNACK 00" }]);
    }
}

/// The queue of a persistent session is sent only with a lease, because another node may own the session.
/// Fails if `SessionQueues::deliver_queued` does not check it.
#[tokio::test]
async fn stored_messages_wait_for_a_lease() {
    let mut bench = Bench::start(2).await;
    let mut kept = bench.subscriber(B, "kept", KEPT, "t", Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.node(B).lease.lapse();
    publisher.publish("t", "x", Q1);
    bench.settle().await;
    assert_eq!(publisher.take(), ["PUBACK 1 00"]);
    assert!(kept.take().is_empty());
    bench.node(B).lease.grant();
    session::batch_writes(|| bench.broker(B).queues.deliver_all_queued());
    assert_eq!(kept.take(), ["PUBLISH t x q1 id 1"]);
}

/// With several hundred thousand clients, a walk takes long enough to cost the lease again.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn resuming_many_clients_does_not_block_the_consensus_runtime() {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use crate::lease::monitor::{LeaseDependents, LeaseMonitor};

    struct SlowClients {
        heartbeat: tokio::task::JoinHandle<()>,
        resumed_after_heartbeat: AtomicUsize,
    }

    impl LeaseDependents for SlowClients {
        fn send_deferred_acks(&self) {}
        fn refuse_pending_connects(&self) {}
        fn abandon_publishes(&self, _: &Arc<session::Conn>) {}
        fn resume(&self, _: &Arc<session::Conn>) {
            let began = std::time::Instant::now();
            while !self.heartbeat.is_finished() && began.elapsed().as_millis() < 100 {
                std::thread::yield_now();
            }
            self.resumed_after_heartbeat.fetch_add(self.heartbeat.is_finished().into(), Ordering::Relaxed);
        }
    }

    let mut bench = Bench::without_network(1).await;
    let mut clients = Vec::new();
    for n in 0..50 {
        clients.push(bench.client(A, &format!("client-{n}"), KEPT).await);
    }
    bench.node(A).lease.lapse();
    assert!(bench.broker(A).node.fence().is_none());
    bench.node(A).lease.grant();
    let broker = bench.broker(A).clone();
    let check = tokio::spawn(async move {
        let heartbeat = tokio::spawn(tokio::task::yield_now());
        let slow = SlowClients { heartbeat, resumed_after_heartbeat: AtomicUsize::new(0) };
        LeaseMonitor { gate: &broker.gate, dependents: &slow }.check();
        slow.resumed_after_heartbeat.into_inner()
    });
    assert_ne!(check.await.expect("no panic"), 0);
}
