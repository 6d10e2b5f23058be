//! Subscriptions that the server makes for clients. Nothing of them is on the wire.

use std::sync::Arc;

use auth::SubscriptionTemplate;
use state::{Added, Change, StoredOptions, Unchanged};

use super::*;
use crate::ChangeFailed;

async fn bench(subscriptions: &[&str]) -> Bench {
    let bench = Bench::start(3).await;
    configure(&bench, subscriptions);
    bench
}

fn configure(bench: &Bench, subscriptions: &[&str]) {
    let templates: Vec<SubscriptionTemplate> =
        subscriptions.iter().map(|text| text.parse().expect("a subscription")).collect();
    [A, B, C].iter().for_each(|node| bench.broker(*node).presubscriptions.set_templates(templates.clone()));
}

/// How many commands of the log concern subscriptions.
fn subscribing(bench: &Bench) -> usize {
    let concerns = |command: &&Command| {
        matches!(command, Command::Subscribe { .. } | Command::Unsubscribe { .. } | Command::RouteAdd { .. })
    };
    bench.commands().filter(concerns).count()
}

/// Fails if CONNACK is written before another node sends messages here.
#[tokio::test]
async fn a_message_after_connack_reaches_the_client() {
    for expiry_s in [0, KEPT] {
        let mut bench = bench(&["notice/%c"]).await;
        let mut publisher = bench.client(A, "publisher", 0).await;
        let connect = Connect { client_id: "c", session_expiry_s: expiry_s, ..Connect::new(Version::V5) };
        let mut client = bench.dial(B, &connect);
        for _ in 0..2 {
            // The claim, then the subscription.
            eventually(|| !bench.waiting(B).is_empty()).await;
            let index = bench.commit(B);
            assert_eq!(client.take(), [""; 0], "only B has applied anything");
            bench.apply(B, index);
        }
        assert_eq!(client.take(), [""; 0], "A does not know of it");
        bench.settle().await;
        assert_eq!(client.take(), ["CONNACK 00"]);
        publisher.publish("notice/c", "hello", Q1);
        bench.settle().await;
        assert_eq!(client.wait(1).await, ["PUBLISH notice/c hello q1 id 1"]);
    }
}

#[tokio::test]
async fn a_session_follows_what_its_sources_name() {
    let mut bench = bench(&["a", "b", "x/${device}"]).await;
    let mut client = bench.client(B, "c", KEPT).await;
    client.subscribe("own", Q1);
    client.unsubscribe("a");
    bench.settle().await;
    let filters = |bench: &Bench| {
        let all = bench.broker(A).state().sessions().subscriptions("c");
        all.into_iter().map(|s| String::from(s.filter)).collect::<Vec<_>>()
    };
    assert_eq!(filters(&bench), ["b", "own"]);
    client.lose();
    bench.client(C, "c", KEPT).await.lose();
    assert_eq!(filters(&bench), ["a", "b", "own"], "until its next CONNECT");
    let before = subscribing(&bench);
    bench.client(B, "c", KEPT).await.lose();
    assert_eq!(subscribing(&bench), before, "nothing differs");
    configure(&bench, &["own", "c"]);
    bench.client(B, "c", KEPT).await.lose();
    assert_eq!(filters(&bench), ["c", "own"]);
    configure(&bench, &[]);
    bench.client(B, "c", KEPT).await.lose();
    assert_eq!(filters(&bench), ["own"], "what the client subscribed to itself stays");
}

#[tokio::test]
async fn an_operator_subscribes_clients_of_other_nodes() {
    let mut bench = bench(&[]).await;
    let mut clean = bench.client(B, "clean", 0).await;
    let mut kept = bench.client(B, "kept", KEPT).await;
    let broker = bench.broker(A).clone();
    let change = |client: &'static str, expiry_s| {
        let broker: Arc<Broker> = broker.clone();
        let all = [("a".into(), StoredOptions { qos: Q1, ..StoredOptions::default() })];
        tokio::spawn(async move { broker.presubscriptions.subscribe_client(client, &all, expiry_s).await })
    };
    for (client, expiry_s, answer) in [
        ("clean", None, Ok(None)),
        ("kept", None, Ok(Some(vec![Added::New]))),
        ("later", Some(60), Ok(Some(vec![Added::New]))),
        ("nobody", None, Err(ChangeFailed::Unchanged(Unchanged::NotFound))),
    ] {
        let asked = change(client, expiry_s);
        eventually(|| !bench.waiting(A).is_empty()).await;
        bench.settle().await;
        assert_eq!(asked.await.expect("no panic"), answer, "{client}");
    }
    bench.client(C, "publisher", 0).await.publish("a", "x", Q1);
    bench.settle().await;
    assert_eq!(clean.wait(1).await, ["PUBLISH a x q1 id 1"]);
    assert_eq!(kept.wait(1).await, ["PUBLISH a x q1 id 1"]);
    let mut later = bench.client(C, "later", KEPT).await;
    assert_eq!(later.wait(1).await, ["PUBLISH a x q1 id 1"]);
    for (client, existed) in [("clean", None), ("kept", Some(vec![true]))] {
        let broker = broker.clone();
        let asked = tokio::spawn(async move {
            broker.presubscriptions.unsubscribe_client(client, vec!["a".into()]).await
        });
        eventually(|| !bench.waiting(A).is_empty()).await;
        bench.settle().await;
        assert_eq!(asked.await.expect("no panic"), Ok(existed), "{client}");
    }
    bench.client(C, "publisher", 0).await.publish("a", "y", Q1);
    bench.settle().await;
    assert_eq!((clean.take(), kept.take()), (vec![], vec![]));
}

/// The client does not wait for its CONNACK either.
#[tokio::test]
async fn a_denied_subscription_is_made_and_delivers_nothing() {
    let mut bench = bench(&["secret/%c", "open"]).await;
    let rules = auth::Rules(Arc::new(["deny subscribe secret/#".parse().expect("a rule")]));
    bench.propose(A, Command::Settings(Change::SetRules { rules, expected: None }));
    bench.settle().await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    for (name, expiry_s) in [("kept", KEPT), ("clean", 0)] {
        let topic = format!("secret/{name}");
        publisher.retain(&topic, "old", Q1);
        bench.settle().await;
        let mut client = bench.client(B, name, expiry_s).await;
        publisher.retain(&topic, "new", Q1);
        bench.settle().await;
        assert_eq!(client.take(), [""; 0], "{name}");
    }
    let all = bench.broker(A).state().sessions().subscriptions("kept");
    assert_eq!(all.iter().map(|s| &*s.filter).collect::<Vec<_>>(), ["open", "secret/kept"]);
}
