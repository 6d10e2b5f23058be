//! Messages for offline and slow consumers go to the store, and come back in order.

use super::store::{messages, restored, session};
use super::*;
use crate::limits::UNDER_PRESSURE;

const GROUP: &str = "$share/g/a";

fn rig() -> Rig {
    Rig::with_store(QueueLimits::UNLIMITED)
}

fn numbers(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

fn short_of_memory(rig: &mut Rig) {
    rig.run(1, Command::Pressure(Pressure { disk: false, memory: true, missing: false }));
}

#[test]
fn a_publish_stores_one_record_and_visits_no_offline_session() {
    let mut rig = rig();
    (0..100).for_each(|n| rig.offline(&format!("c{n}"), &[sub(["a", "#"][n % 2], 1)]));
    for state in [&rig.state, &restored(&rig.state)] {
        // The first subscriber of a filter may stay listed.
        assert!(state.routing.index.search("a").hits("publisher").len() <= 2);
    }
    assert_eq!(rig.publish(1, message("a", "x", 1)), 100);
    let records: Vec<_> = rig.effects.iter().cloned().filter_map(Effect::into_record).collect();
    assert_eq!(records.iter().map(|record| record.targets.len()).collect::<Vec<_>>(), [2]);
    assert_eq!(rig.state.freeze_backlogs().survey().offline_messages, 100);
    rig.publish(1, message("a", "not stored at QoS 0", 0));
    assert_eq!(rig.records.by_address.len(), 2);
}

#[test]
fn the_size_of_a_snapshot_does_not_depend_on_the_backlog() {
    let mut rig = rig();
    rig.offline("c", &[sub("a", 1)]);
    rig.publish_all("a", 0..1);
    let before = bytes(&rig.state).len();
    rig.publish_all("a", 1..5_000);
    // Only counters grow.
    assert!(bytes(&rig.state).len() <= before + 16);
    rig.state = restored(&rig.state);
    rig.claim(2, persistent("c"));
    assert_eq!(rig.drain("c"), numbers(0..5_000));
}

#[test]
fn retained_messages_and_presence_keep_their_place_behind_a_backlog() {
    let mut rig = rig();
    rig.publish(1, retained("r", "retained", 1));
    rig.offline("c", &[sub("a", 1)]);
    rig.publish_all("a", 0..2_000);
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub("r", 1)]);
    rig.publish(1, message("r", "newer", 1));
    rig.subscribe(1, "c", incarnation, &[sub(&format!("{PRESENCE}users/ann"), 1)]);
    rig.log_in(2, clean("phone"), login("ann", "phone"), ConflictPolicy::default());
    rig.twin = Some(restored(&rig.state));
    let got = rig.drain("c");
    assert_eq!(got[..2_000], numbers(0..2_000));
    assert_eq!(got[2_000..2_002], ["retained", "newer"]);
    let is_online: Vec<_> = got[2_002..].iter().map(|event| event.contains("phone")).collect();
    assert_eq!(is_online, [false, true], "{:?}", &got[2_002..]);
}

#[test]
fn a_shared_subscription_hands_out_its_backlog_in_order() {
    let mut rig = rig();
    short_of_memory(&mut rig);
    rig.offline("c", &[sub(GROUP, 1)]);
    rig.publish_all("a", 0..200);
    assert_eq!(rig.records.by_address.len() as u64, 200 - UNDER_PRESSURE.messages);
    rig.claim(1, persistent("c"));
    let mut got = rig.drain("c");
    while rig.fill(&ConsumerId::Group(GROUP.into())) {
        got.extend(rig.drain("c"));
    }
    assert_eq!(got, numbers(0..200));
}

#[test]
fn the_time_of_a_publish_survives_a_snapshot() {
    let mut rig = rig();
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub("a", 1)]);
    rig.publish(1, message("a", "in memory", 1));
    rig.release(1, "c", incarnation, WillFate::Discard);
    for payload in ["a reference", "in the store"] {
        rig.tick(500);
        rig.publish(1, message("a", payload, 1));
    }
    rig.advance(rig.next_page(&session("c"), messages(1)).expect("a backlog"));
    rig.tick(500);
    rig.state = restored(&rig.state);
    let times: Vec<_> = rig.listing("c", 0, 10).iter().map(|pending| pending.received_ms).collect();
    assert_eq!(times, [1_000, 1_500, 2_000]);
}

#[test]
fn pages_of_a_listing_have_every_message_once() {
    let mut rig = rig();
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub("a", 1), sub("#", 1)]);
    rig.publish_all("a", 0..5);
    rig.release(1, "c", incarnation, WillFate::Discard);
    for n in 5..40 {
        rig.publish_all(if n % 3 == 0 { "a" } else { "b" }, n..n + 1);
        if n % 7 == 0 {
            rig.publish(1, Message { expires_at_ms: 1_500, ..message("b", "expires", 1) });
        }
    }
    rig.tick(1_000);
    rig.claim(1, persistent("c"));
    rig.publish_all("a", 40..45);
    for max in [1, 2, 7, 100] {
        let (mut from, mut listed) = (0, Vec::new());
        while let page @ [.., last] = &rig.listing("c", from, max)[..] {
            assert!(page.len() <= max && page.is_sorted_by(|a, b| a.position < b.position));
            listed.extend(page.iter().map(|pending| rig.payload_of(pending)));
            from = last.position + 1;
        }
        assert_eq!(listed, numbers(0..45), "pages of {max}");
    }
}

#[test]
fn sweeps_move_offline_sessions_to_the_feeds_once_the_level_is_raised() {
    let mut rig = Rig::before_store(QueueLimits::UNLIMITED);
    (0..50).for_each(|n| rig.offline(&format!("c{n}"), &[sub("a", 1)]));
    rig.publish_all("a", 0..3);
    let mut cursor = SweepCursor::default();
    assert!(rig.state.due(0, &mut cursor, 7).is_empty() && rig.records.by_address.is_empty());
    rig.raise(FEATURE_LEVEL);
    for round in 0.. {
        let Due { clients, routes, more } = rig.state.due(0, &mut cursor, 7);
        assert!(clients.len() <= 7 && round < 20);
        rig.run(1, Command::Sweep { clients, routes });
        if !more {
            break;
        }
    }
    assert_eq!(rig.state.routing.index.search("a").hits("publisher").len(), 0);
    rig.publish_all("a", 3..6);
    rig.claim(1, persistent("c7"));
    assert_eq!(rig.drain("c7"), numbers(0..6));
}

#[test]
fn a_stale_or_malformed_advance_changes_nothing() {
    let mut rig = rig();
    short_of_memory(&mut rig);
    rig.offline("member", &[sub(GROUP, 1)]);
    let (incarnation, _) = rig.claim(1, Claim { claimant: Claimant::client(1), ..persistent("c") });
    rig.subscribe(1, "c", incarnation, &[sub("a", 1)]);
    rig.publish(1, message("a", &"x".repeat(UNDER_PRESSURE.bytes as usize), 1));
    rig.publish_all("a", 0..10);
    for consumer in [session("c"), ConsumerId::Group(GROUP.into())] {
        rig.advance(rig.next_page(&consumer, messages(1)).expect("a backlog"));
        // It follows its feed again.
        rig.publish(1, message("a", &"x".repeat(UNDER_PRESSURE.bytes as usize), 1));
        let valid = rig.next_page(&consumer, messages(2)).expect("a backlog");
        let to = valid.moves[0].1;
        let moves = [
            vec![(9, to)],
            vec![(u32::MAX, to)],
            vec![(0, to), (0, to)],
            vec![(1, to), (0, to)],
            vec![(0, Size::default())],
            vec![(0, Size::MAX)],
            vec![(0, Size { bytes: u64::MAX, ..to })],
        ];
        let others = [session("nobody"), session("member"), ConsumerId::Group("no filter".into())];
        let wrong = (moves.map(|moves| Advance { moves, ..valid.clone() }).into_iter())
            .chain([0, valid.version - 1, u64::MAX].map(|version| Advance { version, ..valid.clone() }))
            .chain(others.map(|consumer| Advance { consumer, ..valid.clone() }));
        let view = |rig: &Rig| {
            let queued = ["c", "member"].map(|client| rig.state.sessions().client(client));
            (rig.next_page(&consumer, Size::MAX), rig.state.backlog_changes(), queued, rig.dropped.len())
        };
        let before = view(&rig);
        for advance in wrong {
            rig.advance(Advance { evicted: u64::MAX, expired: u64::MAX, ..advance.clone() });
            assert!(view(&rig) == before, "{advance:?}");
        }
    }
}

#[test]
fn nothing_overtakes_a_record_that_cannot_be_read() {
    let mut rig = rig();
    rig.offline("c", &[sub("a", 1), sub("b", 1)]);
    (0..10).for_each(|n| rig.publish_all(["a", "b"][n as usize % 2], n..n + 1));
    let (address, record) = rig.records.by_address.pop_last().expect("the record of 9");
    let lost = Address { position: 2, ..address };
    rig.records.by_address.insert(address, record);
    let record = rig.records.by_address.remove(&lost).expect("the record of 5");
    rig.claim(1, persistent("c"));
    rig.fill(&session("c"));
    assert_eq!(rig.payloads("c"), numbers(0..4));
    let mut backlog = rig.state.backlog(&session("c")).expect("a backlog");
    assert!(backlog.fill(Size::MAX, &rig.records).is_err());
    rig.records.by_address.insert(lost, record);
    assert_eq!(rig.drain("c"), numbers(0..10));
}
