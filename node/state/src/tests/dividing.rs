//! Shared subscriptions: which member gets a message, and the messages that wait for one.

mod balancing;
mod sequences;

use std::collections::BTreeSet;

use DeliveryStep::{Done, Received, Refused};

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
        rig.publish(1, message("a", "x", 1).with_publisher(&format!("p{i}")));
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
            rig.publish(1, message(&topic, key, 1).with_publisher(publisher.as_str()));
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
