//! The subscriptions of clean sessions are admitted by their node, before the cluster knows of them.

use auth::{Access, Chain};
use state::{Change, Quotas, Resource};

use super::group_rules::Believing;
use super::*;

async fn start() -> Bench {
    let mut bench = Bench::without_network(2).await;
    for node in [A, B] {
        bench.set_access(node, Access::new(true).with_authenticators(Chain::new(vec![Box::new(Believing)])));
    }
    bench
}

async fn set_quotas(bench: &mut Bench, quotas: Quotas) {
    bench.outcome(A, Command::Settings(Change::SetUserQuotas { user: "ann".into(), quotas })).await;
    bench.settle().await;
}

async fn ann(bench: &mut Bench, node: NodeId, client_id: &str) -> Client {
    bench.connected(node, &Connect { client_id, username: Some("ann"), ..Connect::new(Version::V5) }).await
}

fn subscriptions(bench: &Bench) -> (u64, usize) {
    let in_indexes = [A, B].map(|node| bench.broker(node).subscriptions.local_subscriptions());
    (bench.broker(B).state().user_usage("ann").subscriptions, in_indexes.iter().sum())
}

#[tokio::test]
async fn requests_in_flight_count_and_answers_wait_until_all_nodes_know() {
    let mut bench = start().await;
    let (mut first, mut second) = (ann(&mut bench, A, "1").await, ann(&mut bench, A, "2").await);
    first.subscribe("a", Q0);
    bench.settle().await;
    set_quotas(&mut bench, Quotas { subscriptions: Some(3), ..Quotas::default() }).await;
    assert_eq!(subscriptions(&bench), (1, 1), "what it had before its quota counts");

    // The route is live already, so only the count holds up the SUBACK.
    second.subscribe("a", Q0);
    assert_eq!(second.take(), [""; 0]);
    for filter in ["b", "c", "a"] {
        first.subscribe(filter, Q0);
    }
    second.subscribe("d", Q0);
    bench.settle().await;
    assert_eq!((second.take().len(), subscriptions(&bench)), (2, (3, 3)));
    assert_eq!(bench.broker(A).quotas.refusals_of(None)[Resource::Subscriptions], 2);

    first.unsubscribe("b");
    second.subscribe("d", Q0);
    bench.settle().await;
    assert_eq!(subscriptions(&bench), (3, 3), "what is freed can be used before it is applied");
    assert_eq!(bench.broker(A).subscriptions.clean_subscribers("d"), 1);

    // The old connection has not ended yet.
    let mut moved = ann(&mut bench, B, "2").await;
    for filter in ["a", "d", "e"] {
        moved.subscribe(filter, Q0);
    }
    bench.settle().await;
    assert_eq!((subscriptions(&bench).0, bench.broker(B).subscriptions.local_subscriptions()), (3, 2));
}

#[tokio::test]
async fn a_rate_quota_holds_back_connections_that_are_open_already() {
    let mut bench = start().await;
    let mut clients = [ann(&mut bench, A, "1").await, ann(&mut bench, A, "2").await];
    let bob = Connect { client_id: "other", username: Some("bob"), ..Connect::new(Version::V5) };
    let mut other = bench.connected(A, &bob).await;
    clients[0].publish("t", "", Q1);
    assert_eq!(clients[0].take().len(), 1);
    set_quotas(&mut bench, Quotas { publish_rate: Some(0), ..Quotas::default() }).await;
    for client in &mut clients {
        client.publish("t", "", Q1);
        assert_eq!((client.take().len(), client.is_closed()), (0, false));
    }
    other.publish("t", "", Q1);
    assert_eq!(other.take().len(), 1);
}

#[tokio::test]
async fn a_large_subscribe_is_counted_in_full_if_quotas_change_between_its_batches() {
    let mut bench = start().await;
    let mut client = ann(&mut bench, A, "1").await;
    let names: Vec<String> = (0..3 * session::FILTERS_AT_ONCE).map(|n| format!("t/{n}")).collect();
    let filters: Vec<_> =
        names.iter().map(|filter| SubscribeFilter { filter, options: SubOptions::default() }).collect();
    let quotas = Quotas { subscriptions: Some(10_000), ..Quotas::default() };
    bench.propose(A, Command::Settings(Change::SetUserQuotas { user: "ann".into(), quotas }));
    let mut bytes = Vec::new();
    encode::subscribe(&mut bytes, Version::V5, 1, 0, &filters).expect("fits");
    client.send(&bytes);
    bench.settle().await;
    assert_eq!((client.take().len(), subscriptions(&bench)), (1, (names.len() as u64, names.len())));
}
