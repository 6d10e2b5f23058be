//! A message on `$delayed/SECONDS/TOPIC` waits in the log. Each node can deliver it, once, and only if its
//! client may still publish it.

use std::time::Duration;

use auth::{Banned, Rules};
use state::limits::{DelayPolicy, weighted_fan_out};
use state::{Change, DelayedChange, Outcome, Unchanged};
use tokio::sync::oneshot::error::TryRecvError;

use super::bench::DELAYED_MAX;
use super::*;
use crate::node::clock::TICK_MS;
use crate::publish::delayed::BATCH_FAN_OUT_MAX;

const SECOND_MS: u64 = 1_000;
/// A node's estimate of the clock is ahead of the last tick by less than this, seconds.
const AHEAD_S: u64 = 6;

async fn set_rules(bench: &mut Bench, rules: &[&str]) {
    let rules = Rules(rules.iter().map(|rule| rule.parse().expect("a rule")).collect());
    let change = Change::SetRules { rules, expected: None };
    assert_eq!(bench.outcome(A, Command::Settings(change)).await, Outcome::Ok);
}

/// Lets time pass and what is due then be delivered by a node, as by a leader.
async fn pass(bench: &mut Bench, by: NodeId, seconds: u64) {
    bench.tick(A, seconds * SECOND_MS);
    bench.settle().await;
    let _delivered = bench.broker(by).delayed.publish_due();
    bench.settle().await;
}

fn waiting(bench: &Bench) -> usize {
    bench.broker(B).state().counts().delayed_messages
}

#[tokio::test]
async fn a_delayed_message_arrives_once_and_not_before_its_time() {
    let mut bench = Bench::start(2).await;
    let mut subscriber = bench.subscriber(B, "subscriber", 0, "t", Q2).await;
    let mut publisher = bench.client(A, "publisher", KEPT).await;
    for qos in [Q0, Q1, Q2] {
        publisher.publish("$delayed/10/t", "x", qos);
        assert!(publisher.take().is_empty(), "no quorum has it");
        bench.settle().await;
        let answer = publisher.take().concat();
        assert_eq!(answer, ["", "PUBACK 1 00", "PUBREC 2 00"][qos as usize]);
        assert_eq!(waiting(&bench), 1);
        pass(&mut bench, A, 10).await;
        assert!(subscriber.take().is_empty(), "a part of a tick is missing");
        bench.tick(A, AHEAD_S * SECOND_MS);
        bench.settle().await;
        // A leader proposes it, and its successor too.
        let _both = (bench.broker(A).delayed.publish_due(), bench.broker(B).delayed.publish_due());
        bench.settle().await;
        let got = subscriber.take();
        assert!(got.len() == 1 && got[0].contains("PUBLISH") && got[0].contains(" t"), "{got:?}");
        assert_eq!(waiting(&bench), 0);
    }
}

#[tokio::test]
async fn an_expensive_batch_ends_early_and_waits_for_every_node() {
    let mut bench = Bench::without_network(2).await;
    let payload = "x".repeat(64 << 10);
    let mut subscribers = Vec::new();
    while weighted_fan_out(subscribers.len(), payload.len()) < BATCH_FAN_OUT_MAX {
        subscribers.push(bench.subscriber(A, &subscribers.len().to_string(), 0, "t", Q0).await);
    }
    let mut publisher = bench.client(A, "publisher", 0).await;
    (0..2).for_each(|_| _ = publisher.publish("$delayed/1/t", &payload, Q1));
    bench.settle().await;
    bench.tick(A, 2 * AHEAD_S * SECOND_MS);
    bench.settle().await;
    assert_eq!(waiting(&bench), 2);

    bench.node_mut(B).paused = true;
    let mut done = bench.broker(A).delayed.publish_due().expect("both are due");
    bench.settle().await;
    assert_eq!(done.try_recv(), Err(TryRecvError::Empty));
    bench.node_mut(B).paused = false;
    bench.settle().await;
    assert_eq!((done.try_recv(), waiting(&bench)), (Err(TryRecvError::Closed), 1));
}

#[tokio::test]
async fn what_cannot_be_delayed_is_refused_with_the_reason() {
    let mut bench = Bench::start(1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    for (packet_id, topic) in (1..).zip(["$delayed/soon/t", "$delayed/1", "$delayed/1/$SYS/x"]) {
        publisher.publish(topic, "x", Q1);
        assert_eq!(publisher.take(), [format!("PUBACK {packet_id} 90")], "{topic}");
    }
    let old = Connect { client_id: "old", ..Connect::new(Version::V311) };
    let mut old = bench.connected(A, &old).await;
    old.publish("$delayed/soon/t", "x", Q1);
    assert_eq!(old.take(), ["PUBACK 1 00"], "3.1.1 has no reason codes");
    for _ in 0..DELAYED_MAX {
        old.publish("$delayed/1/t", "x", Q1);
    }
    bench.settle().await;
    assert_eq!((old.take().len(), waiting_on(&bench, A)), (DELAYED_MAX as usize, DELAYED_MAX as usize));
    publisher.publish("$delayed/1/t", "x", Q1);
    old.publish("$delayed/1/t", "x", Q1);
    bench.settle().await;
    assert_eq!(publisher.take(), ["PUBACK 4 97"]);
    assert_eq!((old.take().len(), old.is_closed()), (0, true), "3.1.1 is refused by a close");
    assert_eq!(bench.broker(A).state().seen().delayed_refused, 2);
}

#[tokio::test]
async fn a_valid_message_that_is_not_delayed_is_never_acknowledged_as_accepted() {
    let mut bench = Bench::start(1).await;
    let old = Connect { client_id: "old", ..Connect::new(Version::V311) };
    let too_long = format!("$delayed/{}/t", DelayPolicy::DEFAULT_MAX_DELAY_S + 1);
    let mut old = bench.connected(A, &old).await;
    old.publish(&too_long, "x", Q1);
    assert_eq!((old.take().len(), old.is_closed()), (0, true));
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish(&too_long, "x", Q1);
    publisher.publish(&format!("$delayed/{}/t", DelayPolicy::DEFAULT_MAX_DELAY_S), "x", Q1);
    bench.settle().await;
    assert_eq!(publisher.take(), ["PUBACK 1 90", "PUBACK 2 00"]);
}

fn waiting_on(bench: &Bench, node: NodeId) -> usize {
    bench.broker(node).state().counts().delayed_messages
}

#[tokio::test]
async fn the_rules_are_asked_when_it_is_sent_and_when_it_is_due() {
    let mut bench = Bench::start(2).await;
    set_rules(&mut bench, &["deny publish secret", "allow any #"]).await;
    let mut subscriber = bench.subscriber(B, "subscriber", 0, "#", Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("$delayed/5/secret", "x", Q1);
    assert_eq!(publisher.take(), ["PUBACK 1 87"]);
    publisher.publish("$delayed/5/a", "x", Q1);
    publisher.publish("$delayed/5/b", "x", Q1);
    bench.settle().await;
    set_rules(&mut bench, &["deny client publisher publish a", "allow any #"]).await;
    pass(&mut bench, B, 5 + AHEAD_S).await;
    let got = subscriber.take();
    assert!(got.len() == 1 && got[0].contains(" b"), "{got:?}");
    assert_eq!((waiting(&bench), bench.broker(A).state().seen().delayed_forbidden), (0, 1));
    // Operators are no clients.
    set_rules(&mut bench, &["deny publish #", "allow subscribe #"]).await;
    let message = Publication {
        topic: "$delayed/0/t",
        payload: b"x",
        properties: &[],
        qos: Q1,
        retain: false,
        expires_at_ms: 0,
        publisher: "",
    };
    let published = bench.broker(A).publisher.publish_as_operator(message.to_message());
    bench.settle().await;
    assert!(published.await.expect("published").delayed.is_some());
    pass(&mut bench, A, AHEAD_S).await;
    assert_eq!(subscriber.take().len(), 1);
}

/// The leader has asked the rules, and they change before its decision is in the log. Fails if the command does not say
/// by which rules it was made.
#[tokio::test]
async fn rules_that_overtake_a_delivery_count() {
    let mut bench = Bench::start(2).await;
    let mut subscriber = bench.subscriber(B, "subscriber", 0, "t", Q1).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    publisher.publish("$delayed/0/t", "x", Q1);
    bench.tick(A, AHEAD_S * SECOND_MS);
    bench.settle().await;
    let _decided = bench.broker(A).delayed.publish_due();
    let rules = Rules(["deny publish t".parse().expect("a rule")].into_iter().collect());
    bench.propose(B, Command::Settings(Change::SetRules { rules, expected: None }));
    bench.commit(B);
    bench.settle().await;
    assert!(subscriber.take().is_empty());
    pass(&mut bench, A, 0).await;
    assert!(subscriber.take().is_empty() && waiting(&bench) == 0);
}

#[tokio::test]
async fn messages_of_banned_clients_and_cancelled_ones_are_not_published() {
    let mut bench = Bench::start(2).await;
    let mut subscriber = bench.subscriber(B, "subscriber", 0, "#", Q1).await;
    for client in ["banned", "other"] {
        bench.client(A, client, 0).await.publish("$delayed/5/t", client, Q1);
        bench.settle().await;
    }
    let banned = Banned::Client("banned".into());
    let ban = Change::Ban { banned, reason: "test".into(), for_ms: None };
    assert_eq!(bench.outcome(A, Command::Settings(ban)).await, Outcome::Ok);
    let all = bench.broker(A).state().delayed().after(None, 10);
    let (id, _) = all.iter().find(|(_, delayed)| delayed.message.publisher() == "other").expect("one");
    let cancel = || Command::Delayed(DelayedChange::Cancel { id: *id });
    assert_eq!(bench.outcome(B, cancel()).await, Outcome::Ok);
    assert_eq!(bench.outcome(A, cancel()).await, Outcome::Unchanged(Unchanged::NotFound));
    pass(&mut bench, A, 5 + AHEAD_S).await;
    assert!(subscriber.take().is_empty() && waiting(&bench) == 0);
}

/// Runs the node's duties as the leader, and commits what follows from them, for this many ticks.
async fn lead(bench: &mut Bench, leader: NodeId, ticks: u64) {
    let duties = tokio::spawn(bench.leader_duties(leader).run(|| Some(Vec::new())));
    for _ in 0..ticks {
        tokio::time::advance(Duration::from_millis(TICK_MS)).await;
        tokio::task::yield_now().await;
        bench.settle().await;
    }
    duties.abort();
}

/// Three nodes on a paused clock, and a subscriber of `t`.
async fn paused() -> (Bench, Client) {
    let mut bench = Bench::without_network(3).await;
    tokio::time::pause();
    let subscriber = bench.subscriber(A, "subscriber", 0, "t", Q1).await;
    (bench, subscriber)
}

/// Leads until just before `seconds` have passed, and then for another second, in which the message must arrive.
async fn arrives_in(bench: &mut Bench, leader: NodeId, subscriber: &mut Client, seconds: u64) {
    lead(bench, leader, seconds * SECOND_MS / TICK_MS - 1).await;
    assert!(subscriber.take().is_empty(), "early");
    lead(bench, leader, SECOND_MS / TICK_MS + 1).await;
    assert_eq!(subscriber.take().len(), 1, "late");
}

#[tokio::test]
async fn time_without_a_leader_does_not_make_a_message_late() {
    let (mut bench, mut subscriber) = paused().await;
    bench.client(A, "publisher", 0).await.publish("$delayed/30/t", "x", Q1);
    lead(&mut bench, A, 4).await;
    tokio::time::advance(Duration::from_secs(20)).await;
    arrives_in(&mut bench, B, &mut subscriber, 9).await;
}

#[tokio::test]
async fn a_restarted_leader_learns_the_time_from_a_node_that_stayed_up() {
    let (mut bench, mut subscriber) = paused().await;
    bench.client(A, "publisher", 0).await.publish("$delayed/30/t", "x", Q1);
    bench.settle().await;
    tokio::time::advance(Duration::from_secs(20)).await;
    for node in [B, C] {
        bench.restart(node);
        bench.begin_epoch(node);
        assert_eq!(bench.broker(node).node.leader_clock_ms(), None);
    }
    bench.settle().await;
    arrives_in(&mut bench, B, &mut subscriber, 10).await;
}

/// A node has replayed a log whose last tick is old, as the leader's proposals are backed up. Fails if the delay does
/// not count from the upper bound in the node's lease.
#[tokio::test]
async fn a_lagging_log_does_not_make_a_message_early() {
    let (mut bench, mut subscriber) = paused().await;
    tokio::time::advance(Duration::from_secs(8)).await;
    let leader_ms = bench.broker(A).node.leader_clock_ms().expect("it has been up all the time");
    // What the log alone tells it.
    bench.broker(B).clock().synchronize(&(0..=0));
    // A slow renewal.
    bench.broker(B).clock().synchronize(&(leader_ms - 1_000..=leader_ms));
    bench.client(B, "publisher", 0).await.publish("$delayed/10/t", "x", Q1);
    arrives_in(&mut bench, A, &mut subscriber, 10).await;
}
