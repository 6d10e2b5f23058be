//! Limits, expiry and the disk budget drop stored messages.

use proptest::prelude::*;

use super::store::{messages, session};
use super::*;

fn numbers(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]
    #[test]
    fn eviction_equals_dropping_the_oldest_message_one_at_a_time(
        runs in prop::collection::vec((0..3usize, 1..20usize, 0..40usize), 1..12),
        keep in (0..150u64, 0..6_000u64).prop_map(|(messages, bytes)| Size { messages, bytes }),
    ) {
        let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
        rig.offline("c", &[sub("a/+", 1), sub("a/x", 1), sub("b", 1)]);
        // Each message with what it takes in all cursors.
        let mut all = Vec::new();
        for (topic, count, padding) in runs {
            let (topic, cursors) = [("a/x", 2), ("a/y", 1), ("b", 1)][topic];
            for _ in 0..count {
                let message = message(topic, &format!("{:padding$}", all.len()), 1);
                let size = Size { messages: cursors, bytes: cursors * message.size_bytes() as u64 };
                all.push((text(&message), size));
                rig.publish(1, message);
            }
        }
        let mut kept = &all[..];
        while kept.len() > 1 && kept.iter().fold(Size::default(), |sum, m| sum + m.1).exceeds(keep) {
            kept = &kept[1..];
        }
        let mut backlog = rig.state.backlog(&session("c")).expect("a backlog");
        let has_dropped = Evictor::new(&rig.records).evict_to(&mut backlog, keep).expect("records");
        rig.advance(backlog.into_advance());
        prop_assert_eq!(has_dropped, kept.len() < all.len());
        prop_assert_eq!(rig.dropped_for(DropReason::QueueFull), (all.len() - kept.len()) as u64);
        rig.claim(1, persistent("c"));
        prop_assert_eq!(rig.drain("c"), kept.iter().map(|m| m.0.clone()).collect::<Vec<_>>());
    }
}

#[test]
fn a_cut_reads_a_logarithmic_number_of_records() {
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    rig.offline("c", &[sub("a", 1)]);
    rig.publish_all("a", 0..4_096);
    let mut backlog = rig.state.backlog(&session("c")).expect("a backlog");
    assert!(Evictor::new(&rig.records).evict_to(&mut backlog, messages(1_000)).expect("records"));
    assert_eq!(backlog.pending().messages, 1_000);
    let reads = rig.records.reads.into_inner();
    assert!(reads <= 26, "{reads}");
}

#[test]
fn a_returning_client_gets_exactly_the_newest_messages_within_its_limit() {
    let mut rig = Rig::with_store(QueueLimits { messages: 10, ..QueueLimits::UNLIMITED });
    rig.offline("c", &[sub("a", 1)]);
    rig.publish_all("a", 0..50);
    assert_eq!(rig.state.freeze_backlogs().larger_than(messages(10)), [session("c")]);
    rig.claim(1, persistent("c"));
    assert_eq!(rig.drain("c"), numbers(40..50));
    assert_eq!(rig.dropped_for(DropReason::QueueFull), 40);
}

#[test]
fn the_newest_message_stays_even_if_several_subscriptions_match_it() {
    let mut rig = Rig::with_store(QueueLimits { messages: 1, ..QueueLimits::UNLIMITED });
    rig.offline("c", &[sub("a", 1), sub("#", 1)]);
    rig.publish_all("a", 0..3);
    rig.claim(1, persistent("c"));
    assert_eq!(rig.drain("c"), ["2"]);
}

#[test]
fn an_expired_message_is_counted_once_however_many_cursors_pass_it() {
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    rig.offline("c", &[sub("a", 1), sub("#", 1)]);
    rig.publish(1, message("b", "blocks one cursor", 1));
    rig.publish(1, Message { expires_at_ms: 1_500, ..message("a", "expires", 1) });
    rig.tick(1_000);
    let mut backlog = rig.state.backlog(&session("c")).expect("a backlog");
    assert!(Evictor::new(&rig.records).skip_expired(&mut backlog).expect("records"));
    rig.advance(backlog.into_advance());
    rig.claim(1, persistent("c"));
    assert_eq!(rig.drain("c"), ["blocks one cursor"]);
    assert_eq!(rig.dropped_for(DropReason::MessageExpired), 1);
}

#[test]
fn a_full_disk_refuses_only_what_would_be_stored() {
    let mut rig = Rig::with_store(QueueLimits { when_full: WhenFull::Refuse, ..QueueLimits::UNLIMITED });
    rig.offline("away", &[sub("a", 1)]);
    let (incarnation, _) = rig.claim(1, persistent("here"));
    rig.subscribe(1, "here", incarnation, &[sub("#", 1)]);
    let is_refused = |rig: &mut Rig, topic| {
        let message = Arc::new(message(topic, topic, 1));
        rig.run(1, Command::Publish(Publish { or_refuse: true, ..Publish::new(message) })).is_refused()
    };
    rig.run(2, Command::Pressure(Pressure { disk: true, memory: false, missing: false }));
    assert!(is_refused(&mut rig, "a") && !is_refused(&mut rig, "b"));
    rig.down(1, 2);
    assert!(!is_refused(&mut rig, "a"), "pressure ends with its epoch");
    assert_eq!(rig.drain("here"), ["b", "a"]);
}

#[test]
fn a_cut_passes_missing_records_and_drops_no_more_than_it_would_without_damage() {
    let cases =
        [(0..1, 80), (0..79, 80), (0..80, 80), (40..60, 80), (95..100, 80), (70..90, 70), (0..100, 0)];
    for ((missing, dropped), by_bytes) in
        cases.into_iter().flat_map(|case| [(case.clone(), true), (case, false)])
    {
        let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
        rig.offline("c", &[sub("a", 1)]);
        rig.publish_all("a", 100..200);
        rig.records.by_address.retain(|address, _| !missing.contains(&address.position));
        let mut backlog = rig.state.backlog(&session("c")).expect("a backlog");
        let keep =
            if by_bytes { Size { bytes: backlog.pending().bytes / 5, ..Size::MAX } } else { messages(20) };
        assert_eq!(Evictor::new(&rig.records).cut(&mut backlog, keep), dropped > 0);
        rig.advance(backlog.into_advance());
        assert_eq!(rig.dropped_for(DropReason::QueueFull), dropped, "{missing:?}");
    }
}
