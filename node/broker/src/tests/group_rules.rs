//! Rules with `${group}` follow the groups of a user at once, and rules hold for subscriptions that the server makes.

use std::sync::Arc;

use auth::{Access, Authenticator, Chain, Judge, Login, Principal, Rules, Verdict};
use session::Metric;
use state::{Change, Maker, Outcome, StoredOptions, Subscription};

use super::*;

/// Believes every user name. Users whose name begins with "own" or "limited" have a rule of their own.
pub(super) struct Believing;

impl Authenticator for Believing {
    fn name(&self) -> &'static str {
        "fake"
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let name = login.username.clone().unwrap_or_default();
        let own = name.starts_with("own").then(|| rules(&["allow publish im/${group}"]));
        let limited = name.starts_with("limited").then(|| rules(&["deny any secret/#"]));
        let rules = own.or(limited).unwrap_or_default();
        judge(Verdict::Allow(Arc::new(Principal { name, method: "fake", rules, ..Principal::default() })));
    }
}

fn rules(rules: &[&str]) -> Rules {
    Rules(rules.iter().map(|rule| rule.parse().expect("a rule")).collect())
}

async fn change(bench: &mut Bench, change: Change) {
    assert_eq!(bench.outcome(A, Command::Settings(change)).await, Outcome::Ok);
    bench.settle().await;
}

async fn members(bench: &mut Bench, add: &[&str], remove: &[&str]) {
    let names = |names: &[&str]| names.iter().map(|name| (*name).into()).collect();
    let (add, remove) = (names(add), names(remove));
    change(bench, Change::SetMembers { group: "42".into(), add, remove }).await;
}

async fn connect(bench: &mut Bench, node: NodeId, user: &str, expiry_s: u32) -> Client {
    let connect = Connect {
        client_id: user,
        username: Some(user),
        clean_start: false,
        session_expiry_s: expiry_s,
        ..Connect::new(Version::V5)
    };
    bench.connected(node, &connect).await
}

async fn start() -> Bench {
    let mut bench = Bench::start(2).await;
    for node in [A, B] {
        let chain = Chain::new(vec![Box::new(Believing)]);
        bench.set_access(node, Access::new(true).with_authenticators(chain));
    }
    let cluster = rules(&["allow publish,subscribe im/${group}", "allow subscribe open", "deny any #"]);
    change(&mut bench, Change::SetRules { rules: cluster, expected: None }).await;
    change(&mut bench, Change::SetGroup { name: "42".into(), subscriptions: Arc::default() }).await;
    bench
}

/// Publishes at QoS 1, and returns the reason code.
async fn publish(bench: &mut Bench, client: &mut Client, topic: &str) -> String {
    client.publish(topic, "x", Q1);
    bench.settle().await;
    let answers = client.take();
    let code =
        answers.iter().find(|packet| packet.starts_with("PUBACK")).and_then(|ack| ack.split(' ').nth(2));
    code.unwrap_or_else(|| panic!("{answers:?}")).to_owned()
}

#[tokio::test]
async fn only_members_write_and_read() {
    let mut bench = start().await;
    members(&mut bench, &["clean", "kept", "away"], &[]).await;
    let mut clients = Vec::new();
    for (node, user, expiry_s) in [(A, "clean", 0), (B, "kept", KEPT), (B, "away", KEPT), (A, "stranger", 0)]
    {
        let mut client = connect(&mut bench, node, user, expiry_s).await;
        client.subscribe("im/42", Q1);
        client.subscribe("open", Q1);
        bench.settle().await;
        client.take();
        clients.push(client);
    }
    clients.remove(2).lose();
    bench.settle().await;
    let [clean, kept, stranger] = &mut clients[..] else { panic!("three are connected") };
    assert_eq!(publish(&mut bench, stranger, "im/42").await, "87");
    assert_eq!(publish(&mut bench, clean, "im/43").await, "87");
    assert_eq!(publish(&mut bench, clean, "im/42").await, "00");
    assert_eq!(kept.take(), ["PUBLISH im/42 x q1 id 1"]);
    assert!(stranger.take().is_empty());

    members(&mut bench, &["stranger"], &["clean", "kept", "away"]).await;
    for client in [&mut *clean, &mut *kept] {
        assert_eq!(publish(&mut bench, client, "im/42").await, "87");
    }
    // What they subscribed to themselves went too.
    let is_done = || {
        bench.broker(B).state().sessions().subscriptions("kept").len() == 1 || !bench.waiting(B).is_empty()
    };
    eventually(is_done).await;
    bench.settle().await;
    assert_eq!(publish(&mut bench, stranger, "im/42").await, "00");
    assert!(clean.take().is_empty() && kept.take().is_empty());
    connect(&mut bench, A, "away", KEPT).await;
    for client in ["kept", "away"] {
        let left = bench.broker(A).state().sessions().subscriptions(client);
        assert_eq!(left.iter().map(|s| &*s.filter).collect::<Vec<_>>(), ["open"], "{client}");
    }
}

#[tokio::test]
async fn a_delayed_message_needs_its_group_when_it_is_due() {
    let mut bench = start().await;
    members(&mut bench, &["own", "own-left", "left"], &[]).await;
    let reading = Change::SetRules {
        rules: rules(&["allow user reader subscribe #", "allow publish im/${group}", "deny any #"]),
        expected: None,
    };
    change(&mut bench, reading).await;
    let mut reader = connect(&mut bench, B, "reader", 0).await;
    reader.subscribe("#", Q1);
    bench.settle().await;
    reader.take();
    for user in ["own", "own-left", "left"] {
        let mut client = connect(&mut bench, A, user, 0).await;
        client.publish("$delayed/5/im/42", user, Q1);
        bench.settle().await;
        assert_eq!(client.take(), ["PUBACK 1 00"], "{user}");
    }
    members(&mut bench, &[], &["own-left", "left"]).await;
    bench.tick(A, 11_000);
    bench.settle().await;
    let _delivered = bench.broker(A).delayed.publish_due();
    bench.settle().await;
    assert_eq!(reader.take(), ["PUBLISH im/42 own q1 id 1"]);
}

/// A cluster whose own rules allow everything, and a publisher.
async fn start_open() -> (Bench, Client) {
    let mut bench = start().await;
    change(&mut bench, Change::SetRules { rules: rules(&["allow any #"]), expected: None }).await;
    let publisher = connect(&mut bench, B, "publisher", 0).await;
    (bench, publisher)
}

fn subscribe_client(client: &str, filters: &[&str], qos: QoS) -> Command {
    let options = StoredOptions::new(SubOptions { qos, ..SubOptions::default() }, Maker::Operator);
    let subscriptions =
        filters.iter().map(|filter| Subscription { filter: (*filter).into(), options, id: 0 });
    Command::SubscribeClient {
        client: client.into(),
        subscriptions: subscriptions.collect(),
        expiry_s: Some(KEPT),
    }
}

fn filters(bench: &Bench, client: &str) -> Vec<String> {
    bench.broker(A).state().sessions().subscriptions(client).into_iter().map(|s| s.filter.into()).collect()
}

/// Without packet ids, which skipped deliveries use up.
fn received(client: &mut Client) -> Vec<String> {
    client.take().iter().map(|packet| packet.split(" q").next().unwrap_or_default().to_owned()).collect()
}

async fn flush(bench: &mut Bench) {
    bench.settle().await;
    bench.broker(B).queues.flush_progress();
    bench.settle().await;
}

#[tokio::test]
async fn a_group_does_not_bypass_the_rules_of_a_connected_client() {
    let (mut bench, mut publisher) = start_open().await;
    for topic in ["secret/0", "secret/1", "open"] {
        publisher.retain(topic, "retained", Q1);
    }
    let mut client = connect(&mut bench, B, "limited", KEPT).await;
    let subscriptions =
        ["secret/0 qos=0", "secret/1", "open"].map(|text| text.parse().expect("a subscription"));
    change(&mut bench, Change::SetGroup { name: "42".into(), subscriptions: subscriptions.into() }).await;
    members(&mut bench, &["limited"], &[]).await;
    flush(&mut bench).await;
    assert_eq!(received(&mut client), ["PUBLISH open retained"]);
    assert_eq!(bench.broker(A).state().sessions().client("limited").expect("a session").withheld, 1);
}

/// The API asks the client's node first, but the client may connect between that and the command.
#[tokio::test]
async fn a_denied_subscription_delivers_nothing_while_it_exists() {
    for (filter, qos) in
        [("secret/x", Q0), ("secret/x", Q2), ("$share/g/secret/x", Q0), ("$share/g/secret/x", Q1)]
    {
        let (mut bench, mut publisher) = start_open().await;
        let mut client = connect(&mut bench, B, "limited", KEPT).await;
        bench.outcome(A, subscribe_client("limited", &[filter], qos)).await;
        publisher.publish("secret/x", "x", qos);
        flush(&mut bench).await;
        assert_eq!(client.take(), [""; 0], "{filter} {qos:?}");
        let dropped = client.conn.context().counters.get(Metric::DroppedDenied);
        let waits = bench.broker(A).state().shared().has_backlog(filter);
        assert_eq!(dropped + u64::from(waits) + bench.broker(B).withheld().messages, 1, "{filter} {qos:?}");
    }
}

#[tokio::test]
async fn messages_of_a_denied_subscription_are_withheld_while_it_exists() {
    let (mut bench, mut publisher) = start_open().await;
    for client in ["limited-away", "limited-removed"] {
        connect(&mut bench, B, client, KEPT).await.lose();
    }
    bench.settle().await;
    let clients = ["limited-away", "limited-removed", "limited-prepared"];
    for client in clients {
        bench.outcome(A, subscribe_client(client, &["secret/#", "open"], Q1)).await;
    }
    for (topic, payload) in [("secret/x", "1"), ("open", "2"), ("secret/x", "3"), ("open", "4")] {
        publisher.publish(topic, payload, Q1);
    }
    bench.settle().await;
    let filters_removed = vec!["secret/#".into()];
    bench
        .outcome(A, Command::UnsubscribeClient { client: clients[1].into(), filters: filters_removed })
        .await;
    for name in clients {
        let mut client = connect(&mut bench, B, name, KEPT).await;
        flush(&mut bench).await;
        assert_eq!(received(&mut client), ["PUBLISH open 2", "PUBLISH open 4"], "{name}");
        let withheld = if name == "limited-removed" { 0 } else { 2 };
        let session = bench.broker(A).state().sessions().client(name).expect("a session");
        assert_eq!((session.withheld, session.queued as u64), (withheld, 2 + withheld), "{name}");
    }
}

#[tokio::test]
async fn a_denied_member_of_a_shared_subscription_costs_the_others_nothing() {
    let (mut bench, mut publisher) = start_open().await;
    let mut members = Vec::new();
    for name in ["limited", "other"] {
        members.push(connect(&mut bench, B, name, KEPT).await);
        bench.outcome(A, subscribe_client(name, &["$share/g/secret/x"], Q1)).await;
    }
    for _ in 0..4 {
        publisher.publish("secret/x", "x", Q1);
    }
    flush(&mut bench).await;
    assert_eq!(members.iter_mut().map(|member| member.take().len()).collect::<Vec<_>>(), [0, 4]);
}

#[tokio::test]
async fn a_subscription_of_the_client_follows_the_rules_after_a_reconnect() {
    let (mut bench, mut publisher) = start_open().await;
    let mut client = connect(&mut bench, B, "c", KEPT).await;
    client.subscribe("a/+", Q1);
    bench.settle().await;
    client.lose();
    let denying = rules(&["deny subscribe #", "allow publish #"]);
    change(&mut bench, Change::SetRules { rules: denying, expected: None }).await;
    publish(&mut bench, &mut publisher, "a/b").await;
    let mut client = connect(&mut bench, B, "c", KEPT).await;
    flush(&mut bench).await;
    assert_eq!(client.take(), [""; 0]);
    client.lose();
    change(&mut bench, Change::SetRules { rules: rules(&["allow any #"]), expected: None }).await;
    let mut client = connect(&mut bench, B, "c", KEPT).await;
    flush(&mut bench).await;
    assert_eq!(received(&mut client), ["PUBLISH a/b x"]);
}

#[tokio::test]
async fn a_backlog_ends_with_the_membership_that_allowed_it() {
    let mut bench = start().await;
    let subscriptions = ["im/${group}".parse().expect("a subscription")].into();
    change(&mut bench, Change::SetGroup { name: "42".into(), subscriptions }).await;
    members(&mut bench, &["former", "publisher"], &[]).await;
    connect(&mut bench, B, "former", KEPT).await.lose();
    bench.outcome(A, subscribe_client("never", &["im/42"], Q1)).await;
    let mut publisher = connect(&mut bench, A, "publisher", 0).await;
    publish(&mut bench, &mut publisher, "im/42").await;
    members(&mut bench, &[], &["former"]).await;
    for name in ["former", "never"] {
        let mut client = connect(&mut bench, B, name, KEPT).await;
        flush(&mut bench).await;
        assert_eq!(client.take(), [""; 0], "{name}");
        let session = bench.broker(A).state().sessions().client(name).expect("a session");
        assert_eq!((session.queued, filters(&bench, name).len()), (0, 0), "{name}");
    }
}

#[tokio::test]
async fn leaving_a_group_ends_what_the_api_subscribed_for_a_member() {
    let mut bench = start().await;
    members(&mut bench, &["clean", "publisher"], &[]).await;
    let mut client = connect(&mut bench, B, "clean", 0).await;
    let mut publisher = connect(&mut bench, B, "publisher", 0).await;
    bench.outcome(A, subscribe_client("clean", &["im/42"], Q1)).await;
    eventually(|| bench.broker(B).subscriptions.clean_subscribers("im/42") == 1).await;
    members(&mut bench, &[], &["clean"]).await;
    eventually(|| bench.broker(B).subscriptions.clean_subscribers("im/42") == 0).await;
    publish(&mut bench, &mut publisher, "im/42").await;
    assert_eq!(client.take(), [""; 0]);
}
