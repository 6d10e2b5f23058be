//! Timestamps follow the median of the nodes' wall clocks, and never go back.

use super::store::restored;
use super::streams::declare;
use super::*;

const DATE_MS: u64 = 1_800_000_000_000;
const SKEW_MS: i64 = 300_000;

/// The stream `log`, and a node for each skew.
fn rig(skews_ms: &[i64]) -> Rig {
    let mut rig = Rig::new(skews_ms.len() as NodeId);
    rig.run(1, declare("log", &["log"], false));
    (1..).zip(skews_ms).for_each(|(node, skew_ms)| report(&mut rig, node, *skew_ms));
    rig
}

fn true_date_ms(rig: &Rig) -> u64 {
    DATE_MS + rig.state.cluster().clock_ms()
}

fn report(rig: &mut Rig, node: NodeId, skew_ms: i64) {
    let wall_ms = true_date_ms(rig).saturating_add_signed(skew_ms);
    rig.run(node, Command::Date(DateReport { wall_ms, clock_ms: rig.state.cluster().clock_ms() }));
}

/// Publishes through a node a moment later. Returns how far the timestamp is ahead of the true date.
fn stamp(rig: &mut Rig, node: NodeId, skew_ms: i64) -> i64 {
    rig.tick_by(node, 100);
    report(rig, node, skew_ms);
    rig.publish(node, message("log", "x", 1));
    let record = rig.records.by_address.values().next_back().expect("a record");
    record.timestamp_ms().wrapping_sub(true_date_ms(rig)).cast_signed()
}

#[test]
fn one_wrong_clock_of_three_has_no_effect() {
    for skew_ms in [-SKEW_MS, SKEW_MS] {
        for wrong in 1..=3 {
            let skew_of = |node| if node == wrong { skew_ms } else { 0 };
            let mut rig = rig(&[1, 2, 3].map(skew_of));
            assert_eq!([1, 2, 3].map(|node| stamp(&mut rig, node, skew_of(node))), [0; 3]);

            let other = wrong % 3 + 1;
            rig.down(wrong, other);
            rig.state = restored(&rig.state);
            assert_eq!(stamp(&mut rig, wrong, skew_ms), 0, "one clock against one");

            (1..=3).for_each(|node| rig.up(node));
            assert_eq!(stamp(&mut rig, wrong, skew_ms), 0, "the first to report after a restart");
        }
    }
}

#[test]
fn the_last_live_node_sets_the_date_only_once_the_others_are_removed() {
    let mut rig = rig(&[0, 0, SKEW_MS]);
    for node in 1..=3 {
        rig.run(node, Command::StateBudget(crate::StateBudget { max: 1 << 30, current: 1 << 30 }));
    }
    for node in [1, 2] {
        rig.down(3, node);
        assert_eq!(stamp(&mut rig, 3, SKEW_MS), 0);
    }
    for node in [1, 2] {
        rig.run(3, Command::Removed { node });
    }
    assert_eq!(stamp(&mut rig, 3, SKEW_MS), SKEW_MS);
}

#[test]
fn a_clock_that_was_fast_during_the_upgrade_does_not_hold_timestamps_in_the_future() {
    let mut rig = Rig::at(release::V0_2).with_nodes(3);
    rig.run(1, declare("log", &["log"], false));
    assert_eq!(stamp(&mut rig, 2, SKEW_MS), SKEW_MS);
    rig.raise(FEATURE_LEVEL);
    assert_eq!(stamp(&mut rig, 2, SKEW_MS), SKEW_MS, "nobody else has reported");
    report(&mut rig, 1, 0);
    assert_eq!([stamp(&mut rig, 2, SKEW_MS), stamp(&mut rig, 3, 0)], [0, 0]);
}

#[test]
fn a_clock_within_the_tolerance_is_used_as_it_is() {
    let mut rig = rig(&[0, 0, 40]);
    assert_eq!(stamp(&mut rig, 3, 40), 40);
}

#[test]
fn the_date_follows_a_majority_of_clocks() {
    let mut rig = rig(&[-SKEW_MS; 3]);
    let lacks = |rig: &Rig| {
        rig.state.cluster().lacks_wall_clock(2, true_date_ms(rig), rig.state.cluster().clock_ms())
    };
    assert_eq!(stamp(&mut rig, 1, 0), -SKEW_MS);
    assert!(lacks(&rig));
    report(&mut rig, 2, 0);
    assert!(!lacks(&rig));
    assert_eq!(stamp(&mut rig, 3, -SKEW_MS), 0);
}

#[test]
fn timestamps_stand_still_after_a_correction_until_the_streams_are_empty() {
    let mut rig = rig(&[SKEW_MS]);
    assert_eq!(stamp(&mut rig, 1, SKEW_MS), SKEW_MS);
    assert_eq!([stamp(&mut rig, 1, 0), stamp(&mut rig, 1, 0)], [SKEW_MS - 100, SKEW_MS - 200]);
    let feed = rig.state.streams().get("log").expect("the stream").feed;
    rig.run(1, Command::Stream(StreamCommand::Purge { name: "log".into(), feed }));
    assert_eq!(stamp(&mut rig, 1, 0), 0);
}

/// How far the last record's date is ahead of the true date.
fn date_error_ms(rig: &Rig) -> i64 {
    let record = rig.records.by_address.values().next_back().expect("a record");
    record.date_ms().wrapping_sub(true_date_ms(rig)).cast_signed()
}

#[test]
fn records_have_the_true_date_while_timestamps_are_ahead() {
    for skew_ms in [5_000, SKEW_MS, 315_360_000_000] {
        let mut rig = rig(&[skew_ms]);
        let ahead_ms = |rig: &Rig| rig.state.timestamps_ahead_ms(true_date_ms(rig)).cast_signed();
        assert_eq!([stamp(&mut rig, 1, skew_ms), date_error_ms(&rig)], [skew_ms; 2]);
        for elapsed_ms in [100, 200] {
            assert_eq!([stamp(&mut rig, 1, 0), ahead_ms(&rig)], [skew_ms - elapsed_ms; 2]);
            assert_eq!(date_error_ms(&rig), 0);
            rig.state = restored(&rig.state);
        }
        let feed = rig.state.streams().get("log").expect("the stream").feed;
        rig.run(1, Command::Stream(StreamCommand::Purge { name: "log".into(), feed }));
        assert_eq!(ahead_ms(&rig), 0);
    }
}

#[test]
fn skew_between_nodes_neither_reorders_dates_nor_counts_as_a_lead() {
    let mut rig = rig(&[0, -900, 900]);
    assert_eq!([stamp(&mut rig, 3, 900), stamp(&mut rig, 2, -900)], [900, 800]);
    assert_eq!(date_error_ms(&rig), 800);
    assert_eq!(rig.state.timestamps_ahead_ms(true_date_ms(&rig) - 900), 0);
}

#[test]
fn release_0_3_stores_no_separate_date() {
    let mut rig = Rig::at(release::V0_3).with_nodes(1);
    rig.run(1, declare("log", &["log"], false));
    stamp(&mut rig, 1, SKEW_MS);
    assert_eq!([stamp(&mut rig, 1, 0), date_error_ms(&rig)], [SKEW_MS - 100; 2]);
}
