//! Rule 4, NodeUp and NodeDown. A node that starts proposes NodeUp (node, epoch), which also ends its older
//! epochs. Its listeners open, and the local effects of `apply` begin, only after it has applied that. A
//! command at index i waits for the epochs that are up at i. NodeDown itself is O(1); the leader's sweeps
//! fire wills and free state.

use session::{Cause, Ended};

use super::*;

fn claim(client: &str, topic: &str) -> Command {
    let message = Publication {
        topic,
        payload: b"gone",
        properties: &[],
        qos: Q1,
        retain: false,
        expires_at_ms: 0,
        publisher: client,
    };
    let will = state::Will { message: message.to_message(), expiry_s: None, delay_s: 0 };
    Command::Claim(Claim { will: Some(will), ..Claim::new(client.into(), Claimant::client(10)) })
}

/// B starts a new epoch, which is proposed, committed, and applied on A. Until B itself has applied it, B
/// accepts nobody and carries out no effects. Fails if a new epoch leaves `alive` as it is, or does not wait
/// for its start to be applied.
#[tokio::test]
async fn no_client_is_accepted_before_the_node_has_applied_its_start() {
    let mut bench = Bench::start(2).await;
    let connect = Connect { client_id: "c", ..Connect::new(Version::V5) };
    bench.begin_epoch(B);
    assert_eq!(bench.dial(B, &connect).take(), ["CONNACK 88"]);
    let index = bench.commit(B);
    bench.apply(A, index);
    assert_eq!(bench.status(A, B).epoch, 2);
    assert_eq!(bench.dial(B, &connect).take(), ["CONNACK 88"]);
    assert!(bench.waiting(B).is_empty(), "nothing was claimed");
    bench.settle().await;
    bench.connected(B, &connect).await;
}

/// B's epoch ends, or the client leaves, just when the client is accepted and its connection is not
/// registered. The connection must not stay open, or keep its client id on B. Fails if `ConnectHandler::accept`
/// checks either before it registers the connection.
#[tokio::test]
async fn a_client_accepted_at_the_end_of_an_epoch_is_closed() {
    for epoch_ends in [true, false] {
        let mut bench = Bench::start(2).await;
        let client = bench.dial(B, &Connect { client_id: "c", ..Connect::new(Version::V5) });
        let (broker, conn) = (bench.broker(B).clone(), client.conn.clone());
        *client.link.on_wake.lock() = Some(Box::new(move || {
            if epoch_ends {
                return broker.close_all();
            }
            conn.close(Cause::Lost, ReasonCode::Success);
            broker.disconnect.ended(&conn, Ended::Closed(Cause::Lost));
        }));
        bench.settle().await;
        assert!(client.conn.is_accepted() && client.conn.is_closing(), "epoch ends {epoch_ends}");
        assert!(bench.broker(B).clients().is_empty(), "epoch ends {epoch_ends}");
    }
}

/// B restarts before anybody has missed it. When A applies the start, everything of the old epoch is over for
/// A: the owner of the session, and the route of the clean one. Late commands of the old epoch have no
/// effect. Fails if `State::node_up` does not end the older epoch.
#[tokio::test]
async fn a_start_ends_the_older_epoch() {
    let mut bench = Bench::start(2).await;
    let _clean = bench.subscriber(B, "clean", 0, "t", Q1).await;
    let _kept = bench.client(B, "kept", KEPT).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    bench.begin_epoch(B);
    let index = bench.commit(B);
    assert!(bench.broker(A).state().sessions().owner("kept").is_some());
    bench.apply(A, index);
    assert!(bench.broker(A).state().sessions().owner("kept").is_none());
    publisher.publish("t", "x", Q1);
    assert_eq!(publisher.take(), ["PUBACK 1 10"], "nobody is there");
}

/// A SUBACK on A waits for the nodes that are up at its index. B, which is up and silent, holds it up until
/// B's epoch ends. Fails if `announce` does not wait for `when_applied_everywhere`.
#[tokio::test]
async fn a_suback_waits_for_the_nodes_that_are_up() {
    let mut bench = Bench::start(3).await;
    let mut client = bench.client(A, "c", 0).await;
    bench.node_mut(B).paused = true;
    client.subscribe("t", Q1);
    bench.settle().await;
    assert!(client.take().is_empty(), "B has not applied it");
    bench.declare_down(C, B, 1);
    bench.settle().await;
    assert_eq!(client.take(), ["SUBACK 1"]);
    // In its next epoch B applies everything before it accepts clients, so nobody waits for it.
    client.subscribe("u", Q1);
    bench.settle().await;
    assert_eq!(client.take(), ["SUBACK 2"]);
}

/// B dies with more clients than one sweep names. Its NodeDown is one entry and fires no wills. Each sweep of
/// the leader does a limited part, and each will fires once. Fails if `State::node_down` settles the clients
/// itself.
#[tokio::test]
async fn node_down_is_cheap_and_its_wills_are_fired_in_sweeps() {
    let mut bench = Bench::start(2).await;
    let _watcher = bench.subscriber(A, "watcher", KEPT, "wills/#", Q1).await;
    let clients = SWEEP_MAX + 100;
    for i in 0..clients {
        bench.propose(B, claim(&format!("c{i}"), &format!("wills/{i}")));
    }
    bench.settle().await;
    bench.node_mut(B).paused = true;
    let queued =
        |bench: &Bench| bench.broker(A).state().sessions().client("watcher").expect("a session").queued;
    bench.declare_down(A, B, 1);
    bench.settle().await;
    assert_eq!(queued(&bench), 0);
    assert_eq!(bench.sweep(A), SWEEP_MAX);
    bench.settle().await;
    assert_eq!(queued(&bench), SWEEP_MAX);
    assert_eq!(bench.sweep(A), 100);
    assert_eq!(bench.sweep(A), 100, "twice, as by a leader and its successor");
    bench.settle().await;
    assert_eq!(queued(&bench), clients);
    assert_eq!(bench.sweep(A), 0);
}

/// A leader declares B down. Before the entry is committed, another leader has renewed B's lease. Committed
/// in the new term, the entry has no effect. Fails if `State::command` does not compare terms.
#[tokio::test]
async fn a_node_down_that_a_later_leader_commits_has_no_effect() {
    let mut bench = Bench::start(2).await;
    let mut client = bench.client(B, "c", 0).await;
    bench.declare_down(A, B, 1);
    let index = bench.commit_in(A, bench::TERM + 1);
    for node in [A, B] {
        bench.apply(node, index);
    }
    assert!(bench.status(A, B).up && !client.is_closed());
}
