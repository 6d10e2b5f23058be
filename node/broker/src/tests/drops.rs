//! Every discarded message is counted once in the cluster, and stays in the history of its client.

use auth::Rules;
use state::{Change, ConsumerId, DropReason, Dropped};

use super::*;
use crate::DropSummary;

/// The counters that are not 0, summed over the nodes.
fn totals(bench: &Bench, nodes: &[NodeId]) -> Vec<(DropReason, u64)> {
    let sum = |reason| nodes.iter().map(|node| bench.broker(*node).node.drops.total(reason)).sum();
    DropReason::ALL.into_iter().map(|reason| (reason, sum(reason))).filter(|(_, count)| *count > 0).collect()
}

fn history(bench: &Bench, node: NodeId, client: &str) -> Vec<String> {
    bench.broker(node).node.drops.of_client(client).iter().map(DropSummary::text).collect()
}

#[tokio::test]
async fn a_denied_publish_that_is_acknowledged_is_accounted_for() {
    let mut bench = Bench::start(1).await;
    let rules = Rules(["deny publish plant/#".parse().expect("a rule")].into());
    bench.outcome(A, Command::Settings(Change::SetRules { rules, expected: None })).await;
    let connect = Connect { client_id: "device", ..Connect::new(Version::V311) };
    let mut device = bench.connected(A, &connect).await;
    device.publish("plant/1", "x", Q1);
    assert_eq!(device.take(), ["PUBACK 1 00"]);
    assert_eq!(totals(&bench, &[A]), [(DropReason::Denied, 1)]);

    let drops = &bench.broker(A).node.drops;
    drops.report();
    assert_eq!(drops.recent(DropReason::Denied), 1);
    let conn = bench.broker(A).clients().get("device").expect("connected");
    assert_eq!(drops.of_connection(&conn), 0, "it has not missed a delivery");
    device.lose();
    bench.settle().await;
    assert_eq!(
        history(&bench, A, "device"),
        ["1 message that it published was dropped: denied by the ACL (last topic: plant/1)"]
    );
}

#[tokio::test]
async fn a_replicated_drop_counts_once_and_every_node_remembers_it() {
    let bench = Bench::start(3).await;
    for (reason, count) in [(DropReason::QueueFull, 4), (DropReason::SessionExpired, 2)] {
        let dropped = Dropped { consumer: ConsumerId::Session("away".into()), reason, count, topic: None };
        for node in [A, B, C] {
            bench.broker(node).node.drops.replicated(&dropped, node == B);
        }
    }
    assert_eq!(totals(&bench, &[A, B, C]), [(DropReason::QueueFull, 4), (DropReason::SessionExpired, 2)]);
    for node in [A, B, C] {
        assert_eq!(bench.broker(node).node.drops.queue_overflows(), 4);
        assert_eq!(history(&bench, node, "away").len(), 2);
    }
}

/// A clean subscriber with a window of one, which acknowledges nothing.
async fn stalled(bench: &mut Bench, name: &str, filter: &str) -> Client {
    let connect = Connect { client_id: name, receive_maximum: 1, ..Connect::new(Version::V5) };
    let mut client = bench.connected(A, &connect).await;
    client.subscribe(filter, Q1);
    bench.settle().await;
    client
}

#[tokio::test]
async fn messages_that_end_with_a_clean_session_are_accounted_for() {
    let mut bench = Bench::start(1).await;
    let mut plain = stalled(&mut bench, "plain", "t").await;
    let mut member = stalled(&mut bench, "member", "$share/g/t").await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    for _ in 0..3 {
        publisher.publish("t", "x", Q1);
    }
    assert_eq!(totals(&bench, &[A]), []);
    plain.lose();
    member.lose();
    bench.settle().await;
    // `plain` was sent the first message. The group never got an acknowledgement for any.
    assert_eq!(totals(&bench, &[A]), [(DropReason::NoMember, 3), (DropReason::Disconnected, 2)]);
    assert_eq!((history(&bench, A, "plain").len(), history(&bench, A, "$share/g/t").len()), (1, 1));
}

#[tokio::test]
async fn a_message_that_no_member_can_take_is_accounted_to_the_member() {
    let mut bench = Bench::start(1).await;
    let connect = Connect { client_id: "narrow", maximum_packet_size: Some(64), ..Connect::new(Version::V5) };
    let mut narrow = bench.connected(A, &connect).await;
    narrow.subscribe("$share/g/t", Q1);
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("t", &"x".repeat(100), Q1);
    assert_eq!(totals(&bench, &[A]), [(DropReason::TooLarge, 1)]);
    let conn = bench.broker(A).clients().get("narrow").expect("connected");
    assert_eq!(bench.broker(A).node.drops.of_connection(&conn), 1);
    assert_eq!(conn.context().counters.get(session::Metric::DroppedTooLarge), 1);
}
