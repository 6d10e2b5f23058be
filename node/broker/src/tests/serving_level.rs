//! Below the serving level, a node only helps to raise it. No time is lost on the way.

use std::time::Duration;

use parking_lot::Mutex;
use state::limits::CLOCK_STEP_MAX_MS;
use state::release::{V0_1_FIRST, V0_1_SECOND, V0_1_THIRD};
use state::{FEATURE_LEVEL, Outcome, Release, Subscription, WillFate};
use tokio::sync::watch;

use super::*;
use crate::node::clock::TICK_MS;

const OLD_LEVELS: [u32; 3] = [V0_1_FIRST, V0_1_SECOND, V0_1_THIRD];
const DAY_MS: u64 = 86_400_000;
/// Longer than the interval of any periodic report.
const WAIT_MS: u64 = 120_000;

/// Restarts the nodes with this release after a day. Their epochs have not begun on any node.
fn upgrade_a_day_later(bench: &mut Bench, nodes: &[NodeId]) {
    bench.supported_level = FEATURE_LEVEL;
    bench.wall_ms += DAY_MS;
    for node in nodes {
        bench.restart(*node);
        bench.begin_epoch(*node);
    }
}

async fn pass(bench: &mut Bench, duration_ms: u64) {
    for _ in 0..duration_ms / TICK_MS {
        tokio::time::advance(Duration::from_millis(TICK_MS)).await;
        bench.wall_ms += TICK_MS;
        tokio::task::yield_now().await;
        bench.settle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_of_an_old_release_holds_all_work_until_it_is_forgotten() {
    for level in OLD_LEVELS {
        let mut bench = Bench::of_release(3, level).await;
        let claim = Claim::new("orphan".into(), Claimant::client(1));
        bench.outcome(C, Command::Claim(claim)).await;
        bench.node_mut(C).paused = true;
        let upgraded_at = bench.commands().count();
        upgrade_a_day_later(&mut bench, &[A, B]);
        bench.declare_down(A, C, 1);
        bench.settle().await;
        assert_eq!(bench.broker(A).state().cluster().clock_ms(), DAY_MS, "level {level}");

        let members = Arc::new(Mutex::new(vec![A, B, C]));
        let (_stop, stopped) = watch::channel(false);
        let current_members = members.clone();
        bench.broker(A).spawn_tasks(move || Some(current_members.lock().clone()), &stopped);
        bench.broker(B).spawn_tasks(|| None, &stopped);
        let waiting_since = bench.last();
        pass(&mut bench, WAIT_MS).await;
        assert_eq!(bench.last(), waiting_since, "level {level}: nothing is proposed during the wait");
        for command in bench.commands().skip(upgraded_at) {
            let is_understood = matches!(
                command,
                Command::NodeUp { .. } | Command::NodeDown { .. } | Command::WallClock { .. }
            );
            assert!(is_understood, "level {level}: {command:?}");
        }
        let early = Connect { client_id: "early", ..Connect::new(Version::V5) };
        assert_eq!(bench.dial(A, &early).take(), ["CONNACK 88"], "level {level}");
        assert!(!bench.broker(A).node.announce_room(1));

        members.lock().pop();
        let catch_up_ms = 4 * TICK_MS;
        pass(&mut bench, catch_up_ms).await;
        assert!(bench.commands().any(|command| *command == Command::Removed { node: C }));
        assert!(bench.commands().any(|command| matches!(command, Command::Sweep { .. })));
        {
            let state = bench.broker(B).state();
            let cluster = state.cluster();
            assert_eq!(cluster.feature_level(), FEATURE_LEVEL);
            let counted_ms = cluster.clock_ms() - DAY_MS;
            assert!((WAIT_MS..=WAIT_MS + catch_up_ms).contains(&counted_ms), "level {level}: {counted_ms}");
            let session_ms = cluster.session_clock_ms() - DAY_MS;
            assert!(session_ms <= CLOCK_STEP_MAX_MS + catch_up_ms, "level {level}: {session_ms}");
        }
        bench.connected(B, &early).await;
    }
}

#[tokio::test(start_paused = true)]
async fn downtime_counts_once_whether_the_level_rises_before_or_after_the_clock_reports() {
    for level in OLD_LEVELS {
        for rises_first in [false, true] {
            let mut bench = Bench::of_release(3, level).await;
            upgrade_a_day_later(&mut bench, &[A, B, C]);
            if rises_first {
                bench.commit(B);
                bench.commit(C);
            } else {
                bench.settle().await;
            }
            bench.outcome(A, Command::Raise { level: FEATURE_LEVEL }).await;
            for node in [A, B, C] {
                let broker = bench.broker(node);
                assert!(broker.node.may_acknowledge(), "level {level}, {rises_first}");
                assert_eq!(broker.state().cluster().clock_ms(), DAY_MS, "level {level}, {rises_first}");
                assert_eq!(broker.clock().now_ms(), DAY_MS, "level {level}, {rises_first}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_below_the_serving_level_reports_missing_records() {
    let mut bench = Bench::of_release(2, V0_1_THIRD).await;
    bench.node_mut(B).paused = true;
    let client: Arc<str> = "offline".into();
    let claim = Claim { expiry_s: u32::MAX, ..Claim::new(client.clone(), Claimant::client(1)) };
    let Outcome::Claimed { incarnation, .. } = bench.outcome(A, Command::Claim(claim)).await else {
        panic!("not claimed")
    };
    let options = SubOptions { qos: QoS::AtLeastOnce, ..SubOptions::default() }.into();
    let subscriptions = vec![Subscription { filter: "t".into(), options, id: 0 }];
    let message = mqtt::Message {
        content: mqtt::Content::new("t", b"stored", &[], "publisher"),
        qos: QoS::AtLeastOnce,
        retain: false,
        expires_at_ms: 0,
    };
    for command in [
        Command::Subscribe { client: client.clone(), incarnation, subscriptions, start: Start::default() },
        Command::Release(Release::new(client, incarnation, WillFate::Discard)),
        Command::Publish(Publish::new(Arc::new(message))),
    ] {
        bench.outcome(A, command).await;
    }
    // A snapshot has no messages, and B cannot reach A to fetch them.
    bench.install(B, A);
    bench.node_mut(B).paused = false;
    bench.begin_epoch(B);
    let (_stop, stopped) = watch::channel(false);
    bench.broker(B).backlogs.spawn_tasks(&stopped);

    let began = std::time::Instant::now();
    while !bench.broker(A).state().cluster().pressure_of(B).missing {
        assert!(began.elapsed() < Duration::from_secs(20), "B has not reported the missing record");
        pass(&mut bench, TICK_MS).await;
    }
    assert!(!bench.broker(B).node.has_serving_level());
}

#[tokio::test]
async fn a_snapshot_brings_a_node_to_the_serving_level() {
    let mut bench = Bench::of_release(2, V0_1_THIRD).await;
    upgrade_a_day_later(&mut bench, &[A, B]);
    bench.settle().await;
    bench.node_mut(B).paused = true;
    bench.outcome(A, Command::Raise { level: FEATURE_LEVEL }).await;
    assert!(!bench.broker(B).node.has_serving_level());
    bench.install(B, A);
    assert!(bench.broker(B).node.has_serving_level());
}
