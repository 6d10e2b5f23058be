//! After a stop of all nodes the replicated clock advances by the time they were down, by their wall clocks.

use super::super::limits::{RESTART_TIMEOUT_MS, WALL_CLOCK_AGE_MAX_MS};
use super::*;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const YEAR_MS: u64 = 365 * DAY_MS;

/// How far each node's wall clock is ahead of the true time.
const OFFSETS_MS: [u64; 4] = [0, 50 * YEAR_MS, 7 * DAY_MS, 50 * YEAR_MS + 3];

fn tell(rig: &mut Rig, node: NodeId, true_ms: u64) {
    tell_exactly(rig, node, true_ms + OFFSETS_MS[node as usize]);
}

fn tell_exactly(rig: &mut Rig, node: NodeId, wall_ms: u64) {
    assert_eq!(rig.run(node, Command::WallClock { wall_ms }), Outcome::Ok);
}

/// Three nodes that reported their wall clocks ten seconds ago.
fn three() -> Rig {
    three_at(FEATURE_LEVEL)
}

fn three_at(release: u32) -> Rig {
    let mut rig = Rig::at(release).with_nodes(3);
    for node in 1..=3 {
        tell(&mut rig, node, 0);
    }
    rig.tick(10_000);
    rig
}

fn settled(rig: &Rig) -> [bool; 3] {
    [1, 2, 3].map(|node| rig.state.cluster().is_clock_settled(node))
}

#[test]
fn the_clock_advances_once_all_nodes_are_back_or_declared_down() {
    for declared_down in [false, true] {
        let mut rig = three();
        for node in [2, 1] {
            rig.up(node);
            tell(&mut rig, node, 10_000 + DAY_MS);
        }
        assert_eq!(rig.state.cluster().clock_ms(), 10_000, "node 3 may have been up all the time");
        assert_eq!(settled(&rig), [false, false, true]);
        if declared_down {
            rig.down(1, 3);
        } else {
            rig.up(3);
            assert_eq!(rig.state.cluster().clock_ms(), 10_000, "its report is still missing");
            tell(&mut rig, 3, 10_000 + DAY_MS);
        }
        assert_eq!(rig.state.cluster().clock_ms(), 10_000 + DAY_MS, "{declared_down}");
        assert_eq!(rig.effects.last(), Some(&Effect::ClockAdvanced { by_ms: DAY_MS }));
        assert_eq!(settled(&rig), [true; 3]);
        // Only once, whatever they report later.
        tell(&mut rig, 1, 10_000 + 2 * DAY_MS);
        assert_eq!(rig.state.cluster().clock_ms(), 10_000 + DAY_MS);
    }
}

#[test]
fn the_clock_advances_after_each_of_several_stops() {
    let mut rig = three();
    let mut true_ms = 10_000;
    for stop_ms in [DAY_MS, 5_000, 3 * DAY_MS] {
        true_ms += stop_ms;
        for node in 1..=3 {
            rig.up(node);
        }
        for node in 1..=3 {
            tell(&mut rig, node, true_ms);
        }
        assert_eq!(rig.state.cluster().clock_ms(), true_ms);
        rig.tick(2_000);
        true_ms += 2_000;
    }
}

#[test]
fn ticks_since_the_return_are_not_counted_twice() {
    let mut rig = three();
    rig.up(1);
    tell(&mut rig, 1, 10_000 + DAY_MS);
    rig.tick(1_500);
    rig.up(2);
    tell(&mut rig, 2, 10_000 + DAY_MS + 1_500);
    rig.tick(500);
    rig.down(1, 3);
    assert_eq!(rig.state.cluster().clock_ms(), 10_000 + DAY_MS + 2_000);
}

/// Whatever one of three wall clocks shows after the stop, and in whatever order the nodes report.
#[test]
fn one_wrong_wall_clock_moves_nothing() {
    let right = |node: NodeId| 10_000 + DAY_MS + OFFSETS_MS[node as usize];
    for wrong in 1..=3 {
        for says in [0, 1, 10_000, right(wrong) - 1, right(wrong) + YEAR_MS, u64::MAX] {
            for order in [[1, 2, 3], [3, 2, 1], [2, 3, 1]] {
                let mut rig = three();
                order.iter().for_each(|node| rig.up(*node));
                for node in order {
                    let wall_ms = if node == wrong { says } else { right(node) };
                    tell_exactly(&mut rig, node, wall_ms);
                }
                let clock_ms = rig.state.cluster().clock_ms();
                assert_eq!(clock_ms, 10_000 + DAY_MS, "node {wrong} says {says}, in the order {order:?}");
            }
        }
    }
}

#[test]
fn of_two_clocks_that_disagree_the_earlier_one_counts() {
    for wrong in [1, 2] {
        let mut rig = three();
        for node in [1, 2] {
            rig.up(node);
            tell(&mut rig, node, 10_000 + DAY_MS + if node == wrong { YEAR_MS } else { 0 });
        }
        rig.down(1, 3);
        rig.tick(RESTART_TIMEOUT_MS);
        assert_eq!(rig.state.cluster().clock_ms(), 10_000 + RESTART_TIMEOUT_MS + DAY_MS);
    }
}

#[test]
fn two_clocks_that_disagree_wait_for_the_third() {
    for (release, counted_ms) in [(release::V0_3, 0), (release::V0_4, DAY_MS)] {
        let mut rig = three_at(release);
        for (node, true_ms) in [(1, 10_000), (2, 10_000 + DAY_MS)] {
            rig.up(node);
            tell(&mut rig, node, true_ms);
        }
        rig.down(1, 3);
        rig.up(3);
        assert!(release == release::V0_3 || rig.state.cluster().awaits_wall_clock());
        tell(&mut rig, 3, 10_000 + DAY_MS);
        assert_eq!(rig.state.cluster().clock_ms(), 10_000 + counted_ms);
    }
}

#[test]
fn the_clock_never_goes_back() {
    let mut rig = three();
    for node in 1..=3 {
        rig.up(node);
        tell_exactly(&mut rig, node, 0);
    }
    assert_eq!(rig.state.cluster().clock_ms(), 10_000);
    assert_eq!(settled(&rig), [true; 3]);
}

#[test]
fn a_node_that_stayed_up_shows_that_the_cluster_did() {
    let mut rig = three();
    rig.up(2);
    tell(&mut rig, 2, 10_000 + DAY_MS);
    assert_eq!(settled(&rig), [true, false, true], "only the new epoch has to wait");
    rig.run(3, Command::Sweep { clients: vec![], routes: vec![] });
    assert_eq!(settled(&rig), [true, false, true], "it also needs the time that the others have measured");
    let restart = rig.state.cluster().pending_restart();
    let report = ClockReport { clock_ms: 10_000, wall_ms: 10_000 + OFFSETS_MS[3], restart };
    rig.run(3, Command::ClockReport(report));
    assert_eq!(settled(&rig), [true; 3]);
    for node in [1, 3] {
        tell(&mut rig, node, 10_000 + DAY_MS);
    }
    assert_eq!(rig.state.cluster().clock_ms(), 10_000);
}

#[test]
fn before_clock_reports_any_pack_of_a_node_that_stayed_up_ends_the_wait() {
    let mut rig = three_at(V0_1_SECOND);
    rig.up(2);
    tell(&mut rig, 2, 10_000 + DAY_MS);
    assert_eq!(settled(&rig), [true, false, true]);
    rig.run(3, Command::Sweep { clients: vec![], routes: vec![] });
    assert_eq!(settled(&rig), [true; 3]);
    assert_eq!(rig.state.cluster().clock_ms(), 10_000);
}

#[test]
fn a_void_pack_does_not_show_that_the_cluster_was_up() {
    let mut rig = three();
    let late = rig.pack(3, vec![Command::Sweep { clients: vec![], routes: vec![] }]);
    rig.down(1, 3);
    for node in [1, 2] {
        rig.up(node);
    }
    assert_eq!(rig.apply(&late), None, "its epoch has ended");
    assert_eq!(settled(&rig)[..2], [false, false]);
    for node in [1, 2] {
        tell(&mut rig, node, 10_000 + DAY_MS);
    }
    assert_eq!(rig.state.cluster().clock_ms(), 10_000 + DAY_MS);
}

#[test]
fn a_rolling_restart_moves_nothing() {
    let mut rig = three();
    for node in 1..=3 {
        rig.run(node, Command::Farewell);
        rig.tick_by(node % 3 + 1, 1_000);
        rig.up(node);
        tell(&mut rig, node, DAY_MS);
        for other in (1..=3).filter(|other| *other != node) {
            tell(&mut rig, other, DAY_MS);
        }
        assert_eq!(settled(&rig), [true; 3]);
    }
    assert_eq!(rig.state.cluster().clock_ms(), 13_000);
}

#[test]
fn the_clock_also_advances_after_a_planned_stop_of_all() {
    let mut rig = three();
    rig.run(3, Command::Farewell);
    rig.run(2, Command::Farewell);
    for node in [3, 1, 2] {
        rig.up(node);
        tell(&mut rig, node, 10_000 + DAY_MS);
    }
    assert_eq!(rig.state.cluster().clock_ms(), 10_000 + DAY_MS);
}

#[test]
fn a_new_node_does_not_show_that_the_cluster_was_up() {
    let mut rig = three();
    rig.up(4);
    assert!(rig.state.cluster().is_clock_settled(4), "it has no earlier epoch");
    rig.up(1);
    rig.up(5);
    rig.run(5, Command::Sweep { clients: vec![], routes: vec![] });
    assert!(!rig.state.cluster().is_clock_settled(1), "a node that came later was not there before");
    assert!(!rig.state.cluster().is_clock_settled(5));
}

#[test]
fn a_single_node_relies_on_its_own_clock() {
    let mut rig = Rig::new(1);
    tell_exactly(&mut rig, 1, 5);
    rig.up(1);
    assert!(!rig.state.cluster().is_clock_settled(1));
    tell_exactly(&mut rig, 1, 5 + DAY_MS);
    assert!(rig.state.cluster().is_clock_settled(1));
    assert_eq!(rig.state.cluster().clock_ms(), DAY_MS);
}

#[test]
fn the_wait_for_missing_nodes_is_bounded() {
    // Node 3 stays away and is not declared down either.
    let mut rig = three();
    for node in [1, 2] {
        rig.up(node);
        tell(&mut rig, node, 10_000 + DAY_MS);
    }
    rig.tick(RESTART_TIMEOUT_MS - 1);
    assert_eq!(settled(&rig), [false, false, true]);
    rig.tick(1);
    assert_eq!(settled(&rig), [true; 3]);
    assert_eq!(
        rig.state.cluster().clock_ms(),
        10_000 + RESTART_TIMEOUT_MS,
        "node 3 may have been up all the time"
    );

    // Node 2 reports nothing, and there is no quorum.
    let mut rig = three();
    rig.up(1);
    tell(&mut rig, 1, 10_000 + DAY_MS);
    rig.up(2);
    rig.down(1, 3);
    rig.tick(RESTART_TIMEOUT_MS);
    assert_eq!(settled(&rig)[..2], [true; 2]);
    assert_eq!(rig.state.cluster().clock_ms(), 10_000 + RESTART_TIMEOUT_MS);

    // Node 3 reports nothing, but a quorum does.
    let mut rig = three();
    (1..=3).for_each(|node| rig.up(node));
    for node in [1, 2] {
        tell(&mut rig, node, 10_000 + DAY_MS);
    }
    assert_eq!(settled(&rig), [false; 3]);
    rig.tick(RESTART_TIMEOUT_MS);
    assert_eq!(rig.state.cluster().clock_ms(), 10_000 + RESTART_TIMEOUT_MS + DAY_MS);
}

#[test]
fn a_silent_node_is_awaited_only_while_the_others_are_no_quorum() {
    let awaits = |rig: &Rig| rig.state.cluster().awaits_wall_clock();
    let mut rig = three();
    rig.up(1);
    assert!(awaits(&rig));
    tell(&mut rig, 1, 10_000 + DAY_MS);
    assert!(!awaits(&rig), "the others have not returned");
    rig.up(2);
    rig.up(3);
    assert!(awaits(&rig));
    tell(&mut rig, 2, 10_000 + DAY_MS);
    assert!(!awaits(&rig));
}

/// One node of two is a Raft quorum, and serves clients without the other.
#[test]
fn the_downtime_counts_if_only_a_minority_of_the_nodes_returns() {
    for (release, counted_ms) in [(release::V0_3, 0), (release::V0_4, DAY_MS)] {
        let mut rig = Rig::at(release).with_nodes(2);
        (1..=2).for_each(|node| tell(&mut rig, node, 0));
        rig.up(1);
        tell(&mut rig, 1, DAY_MS);
        rig.down(1, 2);
        assert!(!rig.state.cluster().is_clock_settled(1), "node 2 may be about to return");
        rig.tick(RESTART_TIMEOUT_MS);
        assert_eq!(rig.state.cluster().clock_ms(), RESTART_TIMEOUT_MS + counted_ms);
    }
}

#[test]
fn nodes_that_left_long_before_are_not_waited_for() {
    let mut rig = Rig::new(5);
    for node in 1..=5 {
        tell(&mut rig, node.min(3), 0);
    }
    for node in [4, 5] {
        tell_exactly(&mut rig, node, 0);
        rig.down(1, node);
    }
    rig.tick(WALL_CLOCK_AGE_MAX_MS + 1);
    for node in 1..=3 {
        tell(&mut rig, node, WALL_CLOCK_AGE_MAX_MS + 1);
    }
    rig.down(1, 3);
    // Two of the three that were up lately; of all five they would be no quorum.
    for node in [1, 2] {
        rig.up(node);
        tell(&mut rig, node, WALL_CLOCK_AGE_MAX_MS + 1 + DAY_MS);
    }
    assert_eq!(rig.state.cluster().clock_ms(), WALL_CLOCK_AGE_MAX_MS + 1 + DAY_MS);
}

fn removed_reporters(rig: &Rig, members: &[NodeId]) -> Vec<NodeId> {
    rig.state.cluster().removed_clock_reporters(members)
}

/// Disks were replaced, and each of these nodes came back as another one. Removed members are neither waited
/// for nor counted, whether the leader reports them before the stop or after it.
#[test]
fn the_wall_clock_of_a_removed_member_does_not_count() {
    for said_before in [true, false] {
        let mut rig = three();
        for gone in 11..=13 {
            rig.up(gone);
            tell_exactly(&mut rig, gone, 0);
            rig.down(1, gone);
        }
        assert_eq!(removed_reporters(&rig, &[1, 2, 3, 13]), [11, 12]);
        let remove = |rig: &mut Rig| {
            for node in removed_reporters(rig, &[1, 2, 3]) {
                rig.run(1, Command::Removed { node });
            }
            assert!(removed_reporters(rig, &[1, 2, 3]).is_empty());
        };
        if said_before {
            remove(&mut rig);
        }
        for node in 1..=3 {
            rig.up(node);
        }
        for node in 1..=3 {
            tell(&mut rig, node, 10_000 + DAY_MS);
        }
        if !said_before {
            assert_eq!(settled(&rig), [false; 3], "three of six are no quorum");
            remove(&mut rig);
        }
        assert_eq!(settled(&rig), [true; 3]);
        assert_eq!(rig.state.cluster().clock_ms(), 10_000 + DAY_MS);
    }
}

#[test]
fn removed_members_are_not_reported_before_all_nodes_understand_it() {
    let mut rig = three_at(V0_1_FIRST);
    assert!(removed_reporters(&rig, &[1]).is_empty());
    rig.raise(V0_1_SECOND);
    assert_eq!(removed_reporters(&rig, &[1]), [2, 3]);
}

#[test]
fn a_second_restart_during_the_wait_counts_as_one() {
    let mut rig = three();
    rig.up(1);
    tell(&mut rig, 1, 10_000 + DAY_MS);
    rig.up(1);
    assert!(!rig.state.cluster().is_clock_settled(1));
    for node in [2, 3] {
        rig.up(node);
        tell(&mut rig, node, 10_000 + 2 * DAY_MS);
    }
    tell(&mut rig, 1, 10_000 + 2 * DAY_MS);
    assert_eq!(rig.state.cluster().clock_ms(), 10_000 + 2 * DAY_MS);
}

#[test]
fn a_snapshot_in_between_changes_nothing() {
    let mut rig = three();
    for step in 0..6 {
        rig.state = State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
        let node = step / 2 + 1;
        if step % 2 == 0 { rig.up(node) } else { tell(&mut rig, node, 10_000 + DAY_MS) }
    }
    assert_eq!(rig.state.cluster().clock_ms(), 10_000 + DAY_MS);
}

#[test]
fn sessions_wills_and_messages_expire_during_a_stop() {
    let mut rig = three();
    let watch = Claim { expiry_s: u32::MAX, ..persistent("watcher") };
    let (watcher, _) = rig.claim(1, watch.clone());
    rig.subscribe(1, "watcher", watcher, &[sub("#", 1)]);
    for (client, expiry_s) in [("short", 3_600), ("long", 3 * 86_400), ("never", u32::MAX)] {
        rig.claim(2, Claim { expiry_s, will: will(client, 1_800), ..persistent(client) });
    }
    let message =
        Message { expires_at_ms: rig.state.cluster().clock_ms() + 3_600_000, ..message("x", "old", 1) };
    rig.publish(1, message);
    for node in 1..=3 {
        rig.up(node);
    }
    for node in 1..=3 {
        tell(&mut rig, node, 10_000 + DAY_MS);
    }
    assert!(rig.claim(1, watch).1);
    let due = rig.state.due(rig.state.cluster().clock_ms(), &mut SweepCursor::default(), 9).clients;
    rig.run(1, Command::Sweep { clients: due, routes: vec![] });
    let mut fired = rig.delivered();
    fired.sort();
    assert_eq!(fired, ["long", "never", "short"], "their delays have passed");
    let present = |rig: &mut Rig, client| rig.claim(1, persistent(client)).1;
    assert!(!present(&mut rig, "short"));
    assert!(present(&mut rig, "long") && present(&mut rig, "never"));
}
