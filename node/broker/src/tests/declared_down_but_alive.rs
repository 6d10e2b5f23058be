//! Rule 5, declared down but alive. A node that applies its own NodeDown closes all its connections (0x8B;
//! 3.x: close) and returns under a new epoch. If it regains its lease before NodeDown is committed, it just
//! continues.

use super::*;
use crate::publish::Request;

/// B is silent for too long and is declared down. Then it continues, and applies that. Fails if `carry_out`
/// ignores B's own `NodeDown`.
#[tokio::test]
async fn a_node_that_applies_its_own_node_down_closes_all_connections_and_returns() {
    let mut bench = Bench::start(2).await;
    let mut clean = bench.subscriber(B, "clean", 0, "t", Q1).await;
    let mut kept = bench.subscriber(B, "kept", KEPT, "t", Q1).await;
    let old = Connect { client_id: "old", ..Connect::new(Version::V311) };
    let mut old = bench.connected(B, &old).await;
    let mut publisher = bench.client(A, "publisher", 0).await;

    bench.declare_down(A, B, 1);
    let index = bench.commit(A);
    bench.apply(A, index);
    assert!(!clean.is_closed(), "it does not know yet");
    publisher.publish("t", "while away", Q1);
    bench.settle().await;
    assert_eq!(publisher.take(), ["PUBACK 1 00"], "queued for the persistent session");
    for client in [&mut clean, &mut kept] {
        assert_eq!(client.take(), ["DISCONNECT 8b"], "and nothing after its end");
        assert!(client.is_closed());
    }
    assert!(old.take().is_empty() && old.is_closed());
    assert_eq!(bench.node(B).epochs_requested.load(std::sync::atomic::Ordering::Relaxed), 1);
    assert!(!bench.node(B).lease.is_valid() && bench.broker(B).clients().is_empty());
    assert_eq!(bench.broker(B).subscriptions.local_filters(), 0);

    bench.begin_epoch(B);
    bench.settle().await;
    assert_eq!(bench.status(A, B).epoch, 2);
    let mut kept = bench.client(B, "kept", KEPT).await;
    bench.settle().await;
    assert_eq!(kept.take(), ["PUBLISH t while away q1 id 1"]);
    // The route of the clean session is gone.
    assert!(bench.broker(A).state().routing().route_nodes("t").is_empty());
}

/// Commands of B's old epoch that follow its NodeDown in the log change nothing, and nobody is told that they
/// did. Those before it count.
#[tokio::test]
async fn commands_after_node_down_in_the_log_have_no_effect() {
    for before in [true, false] {
        let mut bench = Bench::start(3).await;
        let mut kept = bench.subscriber(C, "kept", KEPT, "t", Q1).await;
        let mut publisher = bench.client(B, "publisher", 0).await;
        publisher.publish("t", "x", Q1);
        bench.declare_down(A, B, 1);
        let order = if before { [B, A] } else { [A, B] };
        for node in order {
            bench.commit(node);
        }
        bench.settle().await;
        let told = publisher.take();
        assert_eq!(told.contains(&"PUBACK 1 00".into()), before, "{told:?}");
        assert_eq!(told.last().map(String::as_str), Some("DISCONNECT 8b"));
        assert_eq!(kept.take().len(), usize::from(before));
    }
}

/// The event loop of a connection on B has read several publishes, and stops between two of them while B's
/// epoch ends and the next begins. The first ones are dropped, and the client sends them again. Those that
/// follow in the same bytes must not overtake them in the new epoch. Fails if `close_all` does not end the
/// publisher's order.
#[tokio::test]
async fn publishes_read_in_one_epoch_are_not_published_in_the_next() {
    for path in ["logged", "direct"] {
        let mut bench = Bench::start(3).await;
        let expiry_s = if path == "logged" { KEPT } else { 0 };
        let mut subscriber = bench.subscriber(C, "subscriber", expiry_s, "t", Q1).await;
        let publisher = bench.client(B, "publisher", 0).await;
        let conn = publisher.conn.clone();
        bench.declare_down(A, B, 1);
        bench.settle().await;
        bench.begin_epoch(B);
        bench.settle().await;
        assert!(bench.broker(B).node.is_alive());
        let rest = Publication {
            topic: "t",
            payload: b"x",
            properties: &[],
            qos: Q1,
            retain: false,
            expires_at_ms: 0,
            publisher: "publisher",
        };
        session::batch_writes(|| {
            bench.broker(B).publisher.route(Request {
                conn: &conn,
                publication: &rest,
                ticket: None,
                packet_id: 1,
                link: None,
            })
        });
        bench.settle().await;
        assert!(subscriber.take().is_empty(), "{path}");
    }
}

/// B's lease lapses and comes back before its NodeDown is committed. Its connections stay, and continue where
/// they were. Fails if the loss of a lease alone ends an epoch.
#[tokio::test]
async fn a_lease_regained_in_time_costs_no_connection() {
    let mut bench = Bench::start(2).await;
    let mut kept = bench.subscriber(B, "kept", KEPT, "t", Q1).await;
    let mut clean = bench.subscriber(B, "clean", 0, "t", Q0).await;
    bench.node(B).lease.lapse();
    // QoS 0 goes on among its own clients meanwhile.
    clean.publish("t", "meanwhile", Q0);
    assert_eq!(clean.take(), ["PUBLISH t meanwhile q0 id 0"]);
    kept.take();
    bench.node(B).lease.grant();
    bench.settle().await;
    clean.publish("t", "after", Q1);
    bench.settle().await;
    assert_eq!(clean.take(), ["PUBLISH t after q0 id 0", "PUBACK 2 00"]);
    assert_eq!(kept.take(), ["PUBLISH t after q1 id 1"]);
    assert_eq!(bench.node(B).epochs_requested.load(std::sync::atomic::Ordering::Relaxed), 0);
    assert_eq!(bench.status(A, B).epoch, 1);
}
