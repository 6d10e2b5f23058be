//! The clock catches up after an outage, and counts no time twice. Sessions do not pay for the outage.

use super::*;
use crate::limits::{CLOCK_STEP_MAX_MS, RESTART_TIMEOUT_MS};

const OUTAGE_MS: u64 = 3_600_000;

/// Three nodes whose wall clocks show the same as the replicated clock: 0.
fn three() -> Rig {
    let mut rig = Rig::new(3);
    (1..=3).for_each(|node| report(&mut rig, node, 0, None));
    rig
}

fn report(rig: &mut Rig, node: NodeId, now_ms: u64, restart: Option<u64>) {
    rig.run(node, Command::ClockReport(ClockReport { clock_ms: now_ms, wall_ms: now_ms, restart }));
}

fn restart(rig: &mut Rig, nodes: &[NodeId], wall_ms: u64) {
    nodes.iter().for_each(|node| rig.up(*node));
    for node in nodes {
        rig.run(*node, Command::WallClock { wall_ms });
    }
}

/// Advances the clock in ordinary steps.
fn pass(rig: &mut Rig, seconds: u64) {
    for _ in 0..seconds {
        rig.run(1, Command::Clock { now_ms: rig.state.cluster().clock_ms() + 1_000 });
    }
}

#[test]
fn a_deposed_leaders_late_tick_counts_no_time_twice() {
    let mut rig = three();
    rig.run(2, Command::Clock { now_ms: 900 });
    rig.run(1, Command::Clock { now_ms: 250 });
    assert_eq!((rig.state.cluster().clock_ms(), rig.state.cluster().session_clock_ms()), (900, 900));
}

#[test]
fn an_outage_expires_messages_but_neither_sessions_nor_will_delays() {
    let mut rig = three();
    let (incarnation, _) = rig.claim(1, persistent("offline"));
    rig.release(1, "offline", incarnation, WillFate::Discard);
    rig.claim(2, Claim { will: will("gone", 50), ..persistent("online") });
    rig.publish(1, Message { expires_at_ms: 60_000, ..retained("a", "x", 1) });
    rig.down(1, 2);
    rig.run(1, Command::Clock { now_ms: OUTAGE_MS });
    rig.state = State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(
        (rig.state.cluster().clock_ms(), rig.state.cluster().session_clock_ms()),
        (OUTAGE_MS, CLOCK_STEP_MAX_MS)
    );
    assert!(rig.retained("#").is_empty());

    pass(&mut rig, 48);
    rig.sweep("online");
    assert!(rig.delivered().is_empty());
    pass(&mut rig, 1);
    rig.sweep("online");
    assert_eq!(rig.delivered(), ["gone"]);
    for (seconds, exists) in [(49, true), (1, false)] {
        pass(&mut rig, seconds);
        for client in ["offline", "online"] {
            rig.sweep(client);
            assert_eq!(rig.state.sessions().client(client).is_some(), exists, "{client}");
        }
    }
}

#[test]
fn a_session_that_disconnects_after_an_outage_expires_on_time() {
    let mut rig = three();
    rig.run(1, Command::Clock { now_ms: OUTAGE_MS });
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.release(1, "c", incarnation, WillFate::Discard);
    for (seconds, exists) in [(99, true), (1, false)] {
        pass(&mut rig, seconds);
        rig.sweep("c");
        assert_eq!(rig.state.sessions().client("c").is_some(), exists);
    }
}

#[test]
fn restarted_nodes_wait_for_a_reading_that_is_newer_than_their_restart() {
    let mut rig = three();
    restart(&mut rig, &[2, 3], OUTAGE_MS);
    // Node 1 proposed these before the outage.
    rig.run(1, Command::Clock { now_ms: 250 });
    report(&mut rig, 1, 300, None);
    assert!(!rig.state.cluster().is_clock_settled(2));
    let pending = rig.state.cluster().pending_restart();
    report(&mut rig, 1, OUTAGE_MS, pending);
    assert!(rig.state.cluster().is_clock_settled(2));
    assert_eq!(rig.state.cluster().clock_ms(), OUTAGE_MS);
    assert_eq!(rig.state.cluster().session_clock_ms(), 250 + CLOCK_STEP_MAX_MS);
}

#[test]
fn a_tick_from_before_a_restart_does_not_time_it_out() {
    for stale_ms in [RESTART_TIMEOUT_MS - 1, RESTART_TIMEOUT_MS, OUTAGE_MS - 1] {
        let mut rig = three();
        restart(&mut rig, &[2], OUTAGE_MS);
        let pending = rig.state.cluster().pending_restart();
        // Node 1 led briefly during the outage. Its tick is committed only now, under node 2.
        rig.run(1, Command::Clock { now_ms: stale_ms });
        rig.run(2, Command::Clock { now_ms: rig.state.cluster().clock_ms() + 250 });
        assert!(!rig.state.cluster().is_clock_settled(2), "{stale_ms}");
        report(&mut rig, 1, OUTAGE_MS, pending);
        assert_eq!(rig.state.cluster().clock_ms(), OUTAGE_MS);
        assert_eq!(rig.state.cluster().session_clock_ms(), 250 + CLOCK_STEP_MAX_MS);
    }
}

#[test]
fn a_surviving_leader_that_does_not_report_still_ends_the_restart() {
    let mut rig = three();
    restart(&mut rig, &[2], OUTAGE_MS);
    for tick in 0..=RESTART_TIMEOUT_MS / CLOCK_STEP_MAX_MS {
        rig.run(1, Command::Clock { now_ms: OUTAGE_MS + tick });
    }
    assert!(rig.state.cluster().is_clock_settled(2));
    assert!(rig.state.cluster().clock_ms() >= OUTAGE_MS);
}

#[test]
fn wall_clocks_do_not_count_what_a_surviving_node_has_counted() {
    let mut rig = three();
    restart(&mut rig, &[2, 3], 3_000);
    rig.run(1, Command::Clock { now_ms: 3_000 });
    rig.down(2, 1);
    assert!(rig.state.cluster().is_clock_settled(2));
    assert_eq!(rig.state.cluster().clock_ms(), 3_000);
}

#[test]
fn reports_that_are_committed_late_do_not_lengthen_the_next_stop() {
    let mut rig = three();
    rig.run(1, Command::Clock { now_ms: 30_000 });
    (1..=3).for_each(|node| report(&mut rig, node, 1_000, None));
    restart(&mut rig, &[1, 2, 3], 40_000);
    assert_eq!(rig.state.cluster().clock_ms(), 40_000);
}

/// They came with feature level 11.
#[test]
fn clock_commands_and_outages_are_read_as_they_were_first_written() {
    let clock = Command::Clock { now_ms: OUTAGE_MS };
    let report = Command::ClockReport(ClockReport { clock_ms: 1, wall_ms: 2, restart: Some(3) });
    let mut rig = fixtures::unraised(1);
    rig.run(1, clock.clone());
    let now = [("Clock", clock.encode()), ("ClockReport", report.encode()), ("state", bytes(&rig.state))];
    let kept = format_1("outage.hex", &now.map(|(name, bytes)| (name.to_owned(), bytes)));
    assert_eq!(Command::decode(&kept[0].1), Ok(clock));
    assert_eq!(Command::decode(&kept[1].1), Ok(report));
    let read = State::read(&mut kept[2].1.as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(read.cluster().session_clock_ms(), CLOCK_STEP_MAX_MS);
    assert!(Contents::read(&mut kept[2].1.as_slice()).is_ok());
}
