//! Shared subscriptions: which member gets a message, and the messages that wait for one.

mod balancing;

use std::collections::BTreeSet;

use DeliveryStep::{Done, Received, Refused};
use proptest::prelude::{Strategy as _, any, prop, prop_assert, prop_assert_eq, prop_oneof, proptest};
use proptest::test_runner::{Config, TestCaseError};

use super::super::limits::{MOVES_MAX, SHARED_AHEAD};
use super::*;
use crate::shared::{Sharing, Strategy};

const GROUP: &str = "$share/g/a";

fn with(nodes: NodeId, sharing: Sharing) -> Rig {
    with_at(FEATURE_LEVEL, nodes, sharing)
}

fn with_at(release: u32, nodes: NodeId, sharing: Sharing) -> Rig {
    let mut rig = Rig::at(release);
    for node in 1..=nodes {
        rig.up_as(node, info(sharing.clone()));
    }
    rig
}

fn info(sharing: Sharing) -> NodeInfo {
    NodeInfo { sharing, ..NodeInfo::default() }
}

fn by(strategy: Strategy) -> Sharing {
    Sharing { strategy, ..Sharing::default() }
}

fn member(rig: &mut Rig, node: NodeId, client: &str, receive_maximum: u16) -> Incarnation {
    let (incarnation, _) =
        rig.claim(node, Claim { claimant: Claimant::client(receive_maximum), ..persistent(client) });
    rig.subscribe(node, client, incarnation, &[sub(GROUP, 2)]);
    incarnation
}

fn release(rig: &mut Rig, node: NodeId, client: &str, incarnation: Incarnation, sent: Option<QueueSeq>) {
    let (client, will) = (client.into(), WillFate::Discard);
    rig.run(node, disconnect(Release { sent, ..Release::new(client, incarnation, will) }));
}

fn announce(rig: &mut Rig, node: NodeId, members: u32) {
    rig.run(node, Command::RouteAdd { filter: GROUP.into() });
    if members != 1 {
        rig.run(node, Command::SharedMembers { filter: GROUP.into(), members });
    }
}

fn publish(rig: &mut Rig, payloads: std::ops::Range<usize>, qos: usize) {
    for payload in payloads {
        rig.publish(1, message("a", &payload.to_string(), qos));
    }
}

/// Payloads of a session's incomplete deliveries, sent or not.
fn held(rig: &Rig, client: &str) -> Vec<String> {
    let Some(session) = rig.state.sessions.session(client) else { return Vec::new() };
    session.queue.pending(0).map(|pending| payload(&pending)).collect()
}

fn payload(pending: &Pending) -> String {
    text(&pending.body.read(&Records::default()).expect("in memory"))
}

fn waiting(rig: &Rig) -> Vec<String> {
    let backlog = rig.state.routing.shared.backlog(GROUP);
    backlog.into_iter().flat_map(|queue| queue.pending(0)).map(|pending| payload(&pending)).collect()
}

/// Messages that the last pack handed to nodes.
fn handed(rig: &Rig) -> Vec<(NodeId, String, u8)> {
    let shared = |e: &Effect| match e {
        Effect::DeliverShared { node, message, moves, .. } => Some((*node, text(message), *moves)),
        _ => None,
    };
    rig.effects.iter().filter_map(shared).collect()
}

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

#[test]
fn messages_wait_for_the_first_member_that_connects() {
    let mut rig = with(2, Sharing::default());
    let p = member(&mut rig, 1, "p", 10);
    let q = member(&mut rig, 2, "q", 10);
    release(&mut rig, 1, "p", p, None);
    release(&mut rig, 2, "q", q, None);
    publish(&mut rig, 0..5, 1);
    publish(&mut rig, 5..6, 2);
    assert_eq!((waiting(&rig), held(&rig, "p"), held(&rig, "q")), (numbers(0..6), vec![], vec![]));
    rig.claim(1, persistent("q"));
    assert_eq!(rig.payloads("q"), numbers(0..6), "in order");
    assert_eq!(waiting(&rig), numbers(0..0));
    assert_eq!(rig.deliveries("q").iter().filter(|s| s.dup).count(), 0, "never sent before");
}

#[test]
fn a_new_member_gets_the_waiting_messages() {
    let mut rig = with(1, Sharing::default());
    let p = member(&mut rig, 1, "p", 10);
    release(&mut rig, 1, "p", p, None);
    publish(&mut rig, 0..3, 1);
    member(&mut rig, 1, "q", 10);
    assert_eq!((held(&rig, "q"), rig.woken()), (numbers(0..3), vec!["q".to_owned(); 1]));
}

#[test]
fn unsent_messages_move_to_another_member_at_once_and_sent_ones_stay() {
    let mut rig = with(2, Sharing::default());
    let p = member(&mut rig, 1, "p", 10);
    publish(&mut rig, 0..4, 2);
    member(&mut rig, 2, "q", 10);
    release(&mut rig, 1, "p", p, Some(1));
    assert_eq!((held(&rig, "p"), held(&rig, "q")), (numbers(0..1), numbers(1..4)));
    assert!(rig.deliveries("q").iter().all(|s| s.qos == QoS::ExactlyOnce && !s.dup));
}

#[test]
fn a_dead_node_may_have_sent_its_reserved_messages() {
    let mut rig = with(2, Sharing::default());
    member(&mut rig, 1, "p", 10);
    publish(&mut rig, 0..4, 1);
    member(&mut rig, 2, "q", 10);
    rig.down(2, 1);
    rig.run(2, Command::Sweep { clients: vec!["p".into()], routes: vec![] });
    assert_eq!((held(&rig, "p"), held(&rig, "q")), (numbers(0..4), vec![]), "its session still exists");
    rig.tick_by(2, 100_000);
    rig.run(2, Command::Sweep { clients: vec!["p".into()], routes: vec![] });
    assert_eq!(held(&rig, "q"), numbers(0..4), "it expired");
}

#[test]
fn members_get_messages_while_they_have_room_and_more_as_they_acknowledge() {
    fill_and_acknowledge(FEATURE_LEVEL, 3);
    fill_and_acknowledge(V0_1_SECOND, 3 + SHARED_AHEAD);
}

/// `room`: how many messages a member with a window of 3 is assigned at this feature level.
fn fill_and_acknowledge(level: u32, room: usize) {
    let mut rig = with_at(level, 1, Sharing::default());
    let p = member(&mut rig, 1, "p", 3);
    publish(&mut rig, 0..room + 10, 1);
    assert_eq!((held(&rig, "p").len(), waiting(&rig).len()), (room, 10));
    rig.progress(1, "p", p, &[(0, Done), (1, Done), (2, Done)]);
    assert_eq!((held(&rig, "p"), waiting(&rig).len()), (numbers(3..room + 3), 7));
    // Another member gets what the first has no room for.
    member(&mut rig, 1, "q", 11);
    assert_eq!((held(&rig, "q"), waiting(&rig).len()), (numbers(room + 3..room + 10), 0));
    publish(&mut rig, 100..104, 1);
    assert_eq!(
        (held(&rig, "p").len(), held(&rig, "q").len()),
        (room, 11),
        "a member without room is skipped"
    );
}

#[test]
fn clean_members_get_waiting_messages_when_their_node_asks() {
    let mut rig = with(2, Sharing::default());
    let p = member(&mut rig, 1, "p", 10);
    release(&mut rig, 1, "p", p, None);
    publish(&mut rig, 0..5, 1);
    announce(&mut rig, 2, 1);
    assert_eq!(handed(&rig), []);
    rig.run(2, Command::Draw { filter: GROUP.into(), max: 3 });
    let to_2 = |range: std::ops::Range<usize>| range.map(|n| (2, n.to_string(), 0)).collect::<Vec<_>>();
    assert_eq!((handed(&rig), waiting(&rig)), (to_2(0..3), numbers(3..5)));
    publish(&mut rig, 5..6, 1);
    assert_eq!(
        (handed(&rig), waiting(&rig)),
        (vec![], numbers(3..6)),
        "new messages do not overtake waiting ones"
    );
    rig.run(2, Command::Draw { filter: GROUP.into(), max: 9 });
    assert_eq!((handed(&rig), waiting(&rig)), (to_2(3..6), vec![]));
    publish(&mut rig, 6..7, 1);
    assert_eq!(handed(&rig), to_2(6..7));
    // A message that a clean member loses waits for a persistent one.
    rig.run(
        2,
        Command::Redeliver { filter: GROUP.into(), message: Arc::new(message("a", "6", 1)), moves: 0 },
    );
    assert_eq!((handed(&rig), waiting(&rig)), (vec![], numbers(6..7)));
    rig.claim(1, persistent("p"));
    assert_eq!(held(&rig, "p"), numbers(6..7));
}

#[test]
fn without_a_persistent_member_nothing_waits() {
    let mut rig = with(2, Sharing::default());
    announce(&mut rig, 2, 1);
    rig.down(1, 2);
    publish(&mut rig, 0..1, 1);
    assert_eq!((handed(&rig), waiting(&rig)), (vec![], vec![]));
    let p = member(&mut rig, 1, "p", 10);
    release(&mut rig, 1, "p", p, None);
    publish(&mut rig, 1..2, 1);
    rig.publish(1, message("a", "QoS 0", 0));
    assert_eq!(waiting(&rig), numbers(1..2));
    rig.run(1, Command::Sweep { clients: vec![], routes: vec![GROUP.into()] });
    let before = bytes(&rig.state).len();
    rig.claim(1, clean("p"));
    assert_eq!(waiting(&rig), numbers(0..0), "the last member is gone");
    assert!(bytes(&rig.state).len() < before);
}

#[test]
fn waiting_messages_expire() {
    let mut rig = with(1, Sharing::default());
    let p = member(&mut rig, 1, "p", 10);
    release(&mut rig, 1, "p", p, None);
    rig.publish(1, Message { expires_at_ms: 50, ..message("a", "old", 1) });
    rig.publish(1, message("a", "new", 1));
    rig.tick(50);
    rig.claim(1, persistent("p"));
    assert_eq!(rig.payloads("p"), ["new"]);
}

#[test]
fn a_refused_message_goes_to_other_members_a_bounded_number_of_times() {
    let mut rig = with(1, Sharing::default());
    let p = member(&mut rig, 1, "p", 10);
    publish(&mut rig, 0..1, 1);
    publish(&mut rig, 1..2, 2);
    rig.progress(1, "p", p, &[(0, Refused)]);
    assert_eq!((held(&rig, "p"), waiting(&rig)), (numbers(1..2), vec![]), "discarded: there is nobody else");
    let q = member(&mut rig, 1, "q", 10);
    rig.progress(1, "p", p, &[(1, Refused)]);
    assert_eq!((held(&rig, "p"), held(&rig, "q")), (vec![], numbers(1..2)));
    assert_eq!(rig.deliveries("q")[0].qos, QoS::ExactlyOnce);
    for moves in 2..=MOVES_MAX {
        let (from, incarnation, to) = if moves.is_multiple_of(2) { ("q", q, "p") } else { ("p", p, "q") };
        let seq = rig.deliveries(from)[0].seq;
        rig.progress(1, from, incarnation, &[(seq, Refused)]);
        assert_eq!((held(&rig, from), held(&rig, to)), (vec![], numbers(1..2)), "{moves}");
    }
    let last = if MOVES_MAX.is_multiple_of(2) { ("p", p) } else { ("q", q) };
    let seq = rig.deliveries(last.0)[0].seq;
    rig.progress(1, last.0, last.1, &[(seq, Refused)]);
    assert_eq!((held(&rig, "p"), held(&rig, "q")), (vec![], vec![]));
}

#[test]
fn a_refused_message_goes_to_an_offline_member_if_no_other_is_connected() {
    let mut rig = with(1, Sharing::default());
    let p = member(&mut rig, 1, "p", 10);
    publish(&mut rig, 0..1, 1);
    let q = member(&mut rig, 1, "q", 10);
    release(&mut rig, 1, "q", q, None);
    rig.progress(1, "p", p, &[(0, Refused)]);
    assert_eq!((held(&rig, "p"), held(&rig, "q")), (vec![], numbers(0..1)));
}

// Strategies.

/// How many of `n` messages each of the clients, then each of the nodes got.
fn shares(rig: &mut Rig, clients: &[&str], nodes: NodeId, n: usize) -> Vec<usize> {
    let mut shares: Vec<usize> = clients.iter().map(|client| held(rig, client).len()).collect();
    shares.extend(vec![0; nodes as usize]);
    let before = shares.clone();
    for i in 0..n {
        rig.publish(1, Message { publisher: format!("p{i}").into(), ..message("a", "x", 1) });
        for (node, ..) in handed(rig) {
            shares[clients.len() + node as usize - 1] += 1;
        }
    }
    for (at, client) in clients.iter().enumerate() {
        shares[at] = held(rig, client).len();
    }
    shares.iter().zip(before).map(|(now, before)| now - before).collect()
}

#[test]
fn each_member_gets_an_equal_share_clean_ones_through_their_node() {
    for strategy in [Strategy::RoundRobin, Strategy::Random, Strategy::HashClientId] {
        let mut rig = with(3, by(strategy));
        member(&mut rig, 1, "p", 2000);
        member(&mut rig, 1, "q", 2000);
        announce(&mut rig, 2, 1);
        announce(&mut rig, 3, 6);
        let shares = shares(&mut rig, &["p", "q"], 3, 3000);
        let fair = [1.0 / 9.0, 1.0 / 9.0, 0.0, 1.0 / 9.0, 6.0 / 9.0].map(|share| share * 3000.0);
        for (share, fair) in shares.iter().zip(fair) {
            // Six standard deviations; for round robin, one turn of each.
            let off = if strategy == Strategy::RoundRobin { 6.0 } else { 6.0 * f64::sqrt(fair) + 1.0 };
            assert!((*share as f64 - fair).abs() <= off, "{strategy}: {shares:?}");
        }
    }
}

#[test]
fn sticky_is_the_same_member_for_the_whole_cluster() {
    let mut rig = with(3, by(Strategy::Sticky));
    let p = member(&mut rig, 1, "p", 100);
    let q = member(&mut rig, 2, "q", 100);
    rig.publish(1, message("a", "x", 1));
    let (first, other) = if held(&rig, "p").is_empty() { (("q", 2, q), "p") } else { (("p", 1, p), "q") };
    for node in [1, 2, 3, 1] {
        rig.publish(node, message("a", "x", 1));
    }
    assert_eq!(held(&rig, first.0).len(), 5);
    release(&mut rig, first.1, first.0, first.2, None);
    publish(&mut rig, 0..2, 1);
    assert_eq!(held(&rig, other).len(), 2);
    rig.claim(first.1, persistent(first.0));
    publish(&mut rig, 0..2, 1);
    assert_eq!(held(&rig, other).len(), 4, "it is connected, so it stays");
}

#[test]
fn local_prefers_members_on_the_publishers_node() {
    let mut rig = with(3, by(Strategy::Local));
    member(&mut rig, 1, "p", 100);
    member(&mut rig, 2, "q", 100);
    for _ in 0..4 {
        rig.publish(2, message("a", "x", 1));
    }
    assert_eq!((held(&rig, "p").len(), held(&rig, "q").len()), (0, 4));
    for _ in 0..4 {
        rig.publish(3, message("a", "x", 1));
    }
    assert_eq!((held(&rig, "p").len(), held(&rig, "q").len()), (2, 6));
}

#[test]
fn a_hash_keeps_a_publisher_or_a_topic_with_a_member() {
    for strategy in [Strategy::HashClientId, Strategy::HashTopic] {
        let mut rig = with(1, by(strategy));
        for client in ["p", "q", "r"] {
            let (incarnation, _) =
                rig.claim(1, Claim { claimant: Claimant::client(100), ..persistent(client) });
            rig.subscribe(1, client, incarnation, &[sub("$share/g/#", 1)]);
        }
        for i in 0..60 {
            let (topic, publisher) = (format!("t{}", i % 6), format!("c{}", i / 10));
            let key = if strategy == Strategy::HashTopic { &topic } else { &publisher };
            rig.publish(1, Message { publisher: publisher.as_str().into(), ..message(&topic, key, 1) });
        }
        let keys = ["p", "q", "r"].map(|client| held(&rig, client).into_iter().collect::<BTreeSet<_>>());
        assert_eq!(keys.iter().map(BTreeSet::len).sum::<usize>(), 6, "{strategy}: {keys:?}");
        assert!(keys.iter().filter(|keys| !keys.is_empty()).count() > 1, "{strategy}: {keys:?}");
    }
}

#[test]
fn the_publishers_node_decides_the_strategy() {
    let mut rig = Rig::default();
    let groups = ["g/a=sticky".parse().expect("a rule")];
    rig.up_as(
        1,
        NodeInfo { sharing: Sharing { groups: groups.into(), ..by(Strategy::Local) }, ..Default::default() },
    );
    rig.up_as(2, NodeInfo { sharing: by(Strategy::RoundRobin), ..NodeInfo::default() });
    for client in ["p", "q"] {
        member(&mut rig, 2, client, 100);
    }
    publish(&mut rig, 0..6, 1);
    let stuck = [held(&rig, "p").len(), held(&rig, "q").len()];
    assert!(stuck == [6, 0] || stuck == [0, 6], "{stuck:?}");
    for _ in 0..6 {
        rig.publish(2, message("a", "x", 1));
    }
    assert_eq!([held(&rig, "p").len(), held(&rig, "q").len()].map(|n| n % 6), [3, 3]);
}

// Random sequences of events.

#[derive(Clone, Debug)]
enum Act {
    Publish {
        node: NodeId,
        qos: usize,
    },
    Claim {
        client: usize,
        node: NodeId,
        receive_maximum: u16,
    },
    /// `sent`: how far beyond the queue's head the owner reports to have sent.
    Release {
        client: usize,
        sent: Option<u64>,
    },
    /// A clean start replaces the session, and ends at once.
    End {
        client: usize,
    },
    Subscribe {
        client: usize,
        qos: usize,
    },
    Unsubscribe {
        client: usize,
    },
    Step {
        client: usize,
        which: usize,
        step: DeliveryStep,
    },
    Announce {
        node: NodeId,
        members: u32,
    },
    Withdraw {
        node: NodeId,
    },
    /// The node dies and comes back.
    Die {
        node: NodeId,
    },
    Draw {
        node: NodeId,
        max: u32,
    },
    /// A clean member on that node is lost with the oldest message it has.
    Lose {
        node: NodeId,
    },
}

const CLIENTS: [&str; 3] = ["p", "q", "r"];

fn act() -> impl proptest::strategy::Strategy<Value = Act> {
    let (client, node) = (0..CLIENTS.len(), 1..4u64);
    let step = prop::sample::select(vec![Done, Done, Done, Received, Refused]);
    prop_oneof![
        8 => (node.clone(), 0..3usize).prop_map(|(node, qos)| Act::Publish { node, qos }),
        4 => (client.clone(), node.clone(), 1..4u16)
            .prop_map(|(client, node, receive_maximum)| Act::Claim { client, node, receive_maximum }),
        2 => (client.clone(), prop::option::of(0..4u64)).prop_map(|(client, sent)| Act::Release { client, sent }),
        1 => client.clone().prop_map(|client| Act::End { client }),
        3 => (client.clone(), 0..3usize).prop_map(|(client, qos)| Act::Subscribe { client, qos }),
        1 => client.clone().prop_map(|client| Act::Unsubscribe { client }),
        6 => (client, 0..4usize, step).prop_map(|(client, which, step)| Act::Step { client, which, step }),
        1 => (node.clone(), 1..4u32).prop_map(|(node, members)| Act::Announce { node, members }),
        1 => node.clone().prop_map(|node| Act::Withdraw { node }),
        1 => node.clone().prop_map(|node| Act::Die { node }),
        2 => (node.clone(), 0..4u32).prop_map(|(node, max)| Act::Draw { node, max }),
        1 => node.prop_map(|node| Act::Lose { node }),
    ]
}

/// A sequence of acts, and where every message at QoS 1 and 2 is.
struct Run {
    rig: Rig,
    /// Where each client is connected.
    connected: [Option<(NodeId, Incarnation)>; CLIENTS.len()],
    /// The messages that each node's clean members have.
    clean: BTreeMap<NodeId, Vec<Message>>,
    published: usize,
    /// Messages at QoS 2 that are reserved for an owner, by client: they may have been sent to that client,
    /// and to no other.
    sent: BTreeMap<String, usize>,
}

impl Run {
    /// `level`: the cluster's feature level.
    fn new(strategy: Strategy, level: u32) -> Self {
        let rig = with_at(level, 3, by(strategy));
        let clean = (1..=3).map(|node| (node, Vec::new())).collect();
        Self { rig, connected: [None; 3], clean, published: 0, sent: BTreeMap::new() }
    }

    /// Every place that has a message, by payload.
    fn places(&self) -> BTreeMap<String, Vec<String>> {
        let mut places: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for client in CLIENTS {
            for payload in held(&self.rig, client) {
                places.entry(payload).or_default().push(client.to_owned());
            }
        }
        for payload in waiting(&self.rig) {
            places.entry(payload).or_default().push("waiting".to_owned());
        }
        for (node, messages) in &self.clean {
            for message in messages {
                places.entry(text(message)).or_default().push(format!("node {node}"));
            }
        }
        places
    }

    fn members(&self) -> usize {
        self.rig.state.routing.index.group(GROUP).map_or(0, |group| group.slots().len())
    }

    /// Records the messages that the last command handed to nodes.
    fn take_handed(&mut self) {
        for effect in &self.rig.effects {
            if let Effect::DeliverShared { node, message, .. } = effect
                && message.qos > QoS::AtMostOnce
            {
                self.clean.entry(*node).or_default().push(Message::clone(message));
            }
        }
    }

    fn run(&mut self, node: NodeId, command: Command) -> Outcome {
        let outcome = self.rig.run(node, command);
        self.take_handed();
        outcome
    }

    /// Carries out an act; returns the payloads that it may remove.
    fn act(&mut self, act: &Act) -> BTreeSet<String> {
        let mut over = BTreeSet::new();
        match *act {
            Act::Publish { node, qos } => {
                self.published += 1;
                let message = Arc::new(message("a", &self.published.to_string(), qos));
                self.run(node, Command::Publish(Publish::new(message)));
            }
            Act::Claim { client, node, receive_maximum } => {
                let claim =
                    Claim { claimant: Claimant::client(receive_maximum), ..persistent(CLIENTS[client]) };
                if let Outcome::Claimed { incarnation, .. } = self.run(node, connect(claim)) {
                    self.connected[client] = Some((node, incarnation));
                }
            }
            Act::Release { client, sent } => {
                let Some((node, incarnation)) = self.connected[client].take() else { return over };
                let id: Arc<str> = CLIENTS[client].into();
                let sent = sent.map(|ahead| self.rig.state.sessions().queue_head(&id).unwrap_or(0) + ahead);
                if let (Some(sent), Some(session)) = (sent, self.rig.state.sessions.session(&id)) {
                    for pending in session.queue.pending(sent).filter(|p| p.reserved && !p.dup) {
                        self.sent.remove(&payload(&pending));
                    }
                }
                let will = WillFate::Discard;
                self.run(node, disconnect(Release { sent, ..Release::new(id, incarnation, will) }));
            }
            Act::End { client } => {
                self.connected[client] = None;
                over.extend(
                    self.sent.iter().filter(|(_, c)| **c == client).map(|(payload, _)| payload.clone()),
                );
                let outcome = self.run(1, connect(Claim { clean_start: true, ..clean(CLIENTS[client]) }));
                if let Outcome::Claimed { incarnation, .. } = outcome {
                    let client = CLIENTS[client].into();
                    let (will, expiry_s, sent) = (WillFate::Discard, None, None);
                    self.run(
                        1,
                        disconnect(Release { expiry_s, sent, ..Release::new(client, incarnation, will) }),
                    );
                }
            }
            Act::Subscribe { client, qos } => {
                let Some((node, incarnation)) = self.connected[client] else { return over };
                let (client, subscriptions) = (CLIENTS[client].into(), vec![sub(GROUP, qos)]);
                self.run(
                    node,
                    Command::Subscribe { client, incarnation, subscriptions, start: Start::default() },
                );
            }
            Act::Unsubscribe { client } => {
                let Some((node, incarnation)) = self.connected[client] else { return over };
                let (client, filters) = (CLIENTS[client].into(), vec![GROUP.into()]);
                self.run(node, Command::Unsubscribe { client, incarnation, filters });
            }
            Act::Step { client, which, step } => {
                let Some((node, incarnation)) = self.connected[client] else { return over };
                let Some(stored) = self.rig.deliveries(CLIENTS[client]).into_iter().nth(which) else {
                    return over;
                };
                if step == Refused {
                    // The client says that it does not have it.
                    self.sent.remove(&text(&stored.message));
                }
                if step != Received {
                    over.insert(text(&stored.message));
                }
                let (client, steps) = (CLIENTS[client].into(), vec![(stored.seq, step)]);
                self.run(node, Command::Progress { client, incarnation, steps });
            }
            Act::Announce { node, members } => {
                self.run(node, Command::RouteAdd { filter: GROUP.into() });
                self.run(node, Command::SharedMembers { filter: GROUP.into(), members });
            }
            Act::Withdraw { node } => {
                self.run(node, Command::RouteRemove { filter: GROUP.into() });
            }
            Act::Die { node } => {
                let by = node % 3 + 1;
                over.extend(self.clean.remove(&node).into_iter().flatten().map(|m| text(&m)));
                self.rig.down(by, node);
                self.rig.up_as(node, info(self.rig.state.cluster.nodes.sharing(node)));
                let mut clients = Vec::new();
                for (connected, client) in self.connected.iter_mut().zip(CLIENTS) {
                    if connected.take_if(|(on, _)| *on == node).is_some() {
                        clients.push(Arc::from(client));
                    }
                }
                self.run(by, Command::Sweep { clients, routes: vec![GROUP.into()] });
            }
            Act::Draw { node, max } => {
                self.run(node, Command::Draw { filter: GROUP.into(), max });
            }
            Act::Lose { node } => {
                let Some(lost) =
                    self.clean.get_mut(&node).filter(|has| !has.is_empty()).map(|has| has.remove(0))
                else {
                    return over;
                };
                if !self.rig.state.shared().is_durable(GROUP) {
                    // Without a persistent member, the log does not know of it.
                    over.insert(text(&lost));
                    return over;
                }
                self.run(
                    node,
                    Command::Redeliver { filter: GROUP.into(), message: Arc::new(lost), moves: 0 },
                );
            }
        }
        over
    }

    fn check(
        &mut self,
        act: &Act,
        before: &BTreeMap<String, Vec<String>>,
        over: &BTreeSet<String>,
    ) -> Result<(), TestCaseError> {
        let after = self.places();
        for (payload, places) in &after {
            prop_assert_eq!(places.len(), 1, "{} is with {:?}", payload, places);
        }
        for payload in before.keys().filter(|payload| !after.contains_key(*payload)) {
            prop_assert!(over.contains(payload) || self.members() == 0, "{} is gone by {:?}", payload, act);
        }
        if matches!(act, Act::Publish { qos: 1 | 2, .. }) && self.rig.state.shared().is_durable(GROUP) {
            prop_assert!(
                after.contains_key(&self.published.to_string()),
                "the message just published is nowhere"
            );
        }
        // No member with room is left out while messages wait.
        if !waiting(&self.rig).is_empty() {
            for client in CLIENTS {
                let Some(session) = self.rig.state.sessions.session(client) else { continue };
                let wants = session.subs().get(GROUP).is_some_and(|sub| sub.options.qos > QoS::AtMostOnce);
                let online = session.owner().is_some_and(|owner| self.rig.state.cluster.nodes.is_up(owner));
                prop_assert!(
                    !(wants && online && session.has_credit(&self.rig.state.cluster)),
                    "{} has room after {:?}",
                    client,
                    act
                );
            }
        }
        for (at, client) in CLIENTS.iter().enumerate() {
            let Some(session) = self.rig.state.sessions.session(client) else { continue };
            for pending in session.queue.pending(0).filter(|p| p.reserved && p.qos == QoS::ExactlyOnce) {
                self.sent.entry(payload(&pending)).or_insert(at);
            }
        }
        for (payload, client) in &self.sent {
            if let Some(places) = after.get(payload) {
                prop_assert_eq!(&places[0], CLIENTS[*client], "{} may have been sent", payload);
            }
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(Config { cases: 300, ..Config::default() })]
    #[test]
    fn each_message_is_always_with_exactly_one_member(
        strategy in prop::sample::select(&Strategy::ALL[..]),
        level in prop::sample::select(vec![0, V0_1_SECOND, FEATURE_LEVEL]),
        acts in prop::collection::vec(act(), 1..120),
        restore in any::<prop::sample::Index>(),
    ) {
        let mut run = Run::new(strategy, level);
        let restore = restore.index(acts.len());
        for (at, act) in acts.iter().enumerate() {
            let before = run.places();
            let over = run.act(act);
            run.check(act, &before, &over)?;
            if at == restore {
                run.rig.state = State::read(&mut bytes(&run.rig.state).as_slice(), Arc::default()).expect("a snapshot");
                prop_assert_eq!(run.places().len(), run.places().values().flatten().count());
            }
        }
    }
}

#[test]
fn a_member_that_gains_room_is_served_however_many_are_full() {
    const MEMBERS: usize = 3 * crate::limits::PROBES_MAX;
    for strategy in [Strategy::RoundRobin, Strategy::Local, Strategy::Random] {
        let mut rig = with(1, by(strategy));
        (0..MEMBERS).for_each(|n| _ = member(&mut rig, 1, &format!("{n:03}"), 1));
        publish(&mut rig, 0..MEMBERS + 5, 1);
        member(&mut rig, 1, "last", 3);
        assert_eq!(held(&rig, "last"), [0, 1, 2].map(|n| (MEMBERS + n).to_string()), "{strategy:?}");
    }
}
