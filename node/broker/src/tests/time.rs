//! Rule 10, time. The replicated clock advances by the leader's monotonic elapsed time. After a full restart
//! it jumps at most to the median of a quorum's wall clocks (all cases are tested in `state`, test `wall`).
//! A claim checks deadlines itself, so a late sweep never ends a resumed session.

use std::sync::atomic::Ordering;

use super::*;

const DAY_MS: u64 = 86_400_000;

fn connect(client_id: &str) -> Connect<'_> {
    Connect { client_id, clean_start: false, session_expiry_s: KEPT, ..Connect::new(Version::V5) }
}

/// All nodes are down for a day. The first ones that are back accept nobody before it is known that all were
/// down, and for how long. Otherwise a session whose connection ends before that would lose the day. Fails if
/// `may_acknowledge` does not check the time.
#[tokio::test(start_paused = true)]
async fn no_client_is_accepted_before_it_is_known_how_long_all_nodes_were_down() {
    let mut bench = Bench::without_network(3).await;
    bench.tick(A, 5_000);
    bench.wall_ms += 5_000;
    let mut leaving = bench.connected(B, &connect("leaving")).await;
    leaving.lose();
    bench.settle().await;
    for node in [A, B, C] {
        bench.restart(node);
    }
    bench.wall_ms += DAY_MS;
    for node in [A, B] {
        bench.begin_epoch(node);
        bench.commit(node);
    }
    for node in [A, B] {
        bench.apply(node, bench.last());
        bench.commit(node);
    }
    for node in [A, B] {
        bench.apply(node, bench.last());
        assert!(bench.broker(node).node.is_alive());
        assert_eq!(bench.dial(node, &connect("early")).take(), ["CONNACK 88"]);
    }
    assert_eq!(bench.broker(A).state().cluster().clock_ms(), 5_000, "C may have been up all the time");
    bench.begin_epoch(C);
    bench.settle().await;
    for node in [A, B, C] {
        assert_eq!(bench.broker(node).state().cluster().clock_ms(), 5_000 + DAY_MS);
    }
    let mut client = bench.connected(A, &connect("early")).await;
    assert!(client.take().is_empty());
    let claim =
        Claim { clean_start: false, expiry_s: KEPT, ..Claim::new("leaving".into(), Claimant::client(1)) };
    let outcome = bench.outcome(A, Command::Claim(claim)).await;
    assert!(matches!(outcome, state::Outcome::Claimed { session_present: false, .. }));
}

/// Fails if the leader's ticks end the wait although the nodes with a trusted date are no quorum.
#[tokio::test(start_paused = true)]
async fn the_clock_is_held_until_a_quorum_of_nodes_trusts_its_date() {
    async fn outlast_the_restart_timeout(bench: &mut Bench) {
        for _ in 0..state::limits::RESTART_TIMEOUT_MS / 1_000 {
            bench.propose(A, bench.leader_duties(A).tick(1_000));
            bench.settle().await;
        }
    }
    let mut bench = Bench::without_network(3).await;
    for node in [A, B, C] {
        bench.restart(node);
        bench.node(node).time.is_in_doubt.store(node != A, Ordering::Relaxed);
    }
    bench.wall_ms += 61 * DAY_MS;
    for node in [A, B, C] {
        bench.begin_epoch(node);
    }
    bench.settle().await;
    outlast_the_restart_timeout(&mut bench).await;
    assert_eq!(bench.broker(A).state().cluster().clock_ms(), 0);
    assert_eq!(bench.dial(A, &connect("early")).take(), ["CONNACK 88"]);
    assert_eq!(bench.broker(B).node.credential_clock_ms(), u64::MAX);

    bench.node(B).time.is_in_doubt.store(false, Ordering::Relaxed);
    bench.broker(B).node.report_wall_clock();
    bench.settle().await;
    outlast_the_restart_timeout(&mut bench).await;
    assert!(bench.broker(C).state().cluster().clock_ms() >= 61 * DAY_MS);
    assert!(!bench.node(C).time.is_in_doubt.load(Ordering::Relaxed), "the cluster has told it the time");
    bench.connected(C, &connect("late")).await;
}

/// One node restarts while the others stay up. They report that as soon as they see it return, whatever the
/// wall clocks show, and accept clients all the time. Fails if `carry_out` does not answer a NodeUp.
#[tokio::test(start_paused = true)]
async fn live_nodes_tell_a_restarted_one_that_they_were_up() {
    let mut bench = Bench::without_network(3).await;
    bench.restart(B);
    bench.wall_ms += DAY_MS;
    bench.begin_epoch(B);
    let index = bench.commit(B);
    for node in [A, B] {
        bench.apply(node, index);
    }
    assert!(matches!(bench.waiting(A)[..], [Command::ClockReport(_)]));
    assert_eq!(bench.dial(B, &connect("b")).take(), ["CONNACK 88"]);
    let mut other = bench.dial(A, &connect("a"));
    let answer = bench.commit(A);
    bench.apply(A, answer);
    assert_eq!(other.take(), ["CONNACK 00"]);
    bench.apply(B, answer);
    bench.settle().await;
    bench.connected(B, &connect("b")).await;
    assert_eq!(bench.broker(A).state().cluster().clock_ms(), 0);
}

/// A session has expired, and the leader proposes to sweep it. Before that is committed, the client comes
/// back. Its claim ends the old session and starts a new one, which the sweep leaves alone. Fails if
/// `State::claim` does not first settle what is due.
#[tokio::test]
async fn a_late_sweep_does_not_end_a_newer_session() {
    let mut bench = Bench::start(2).await;
    let mut client = bench.subscriber(B, "c", KEPT, "t", Q1).await;
    client.lose();
    bench.settle().await;
    bench.tick(A, 101_000);
    bench.settle().await;
    assert_eq!(bench.sweep(A), 1);
    let _back = bench.dial(B, &connect("c"));
    let claimed = bench.commit(B);
    bench.apply(B, claimed);
    assert!(bench.broker(B).state().sessions().subscriptions("c").is_empty(), "the old one has ended");
    let swept = bench.commit(A);
    for node in [A, B] {
        bench.apply(node, swept);
        let owner = bench.broker(node).state().sessions().owner("c").map(|(owner, ..)| owner);
        assert_eq!(owner, Some(B));
    }
}

/// The client came back in time. A leader had proposed the sweep before, and it is committed when the old
/// deadline would have passed. Either of two checks is enough to keep the session: `own` removes the
/// deadline, and `State::expire` checks the owner.
#[tokio::test]
async fn a_late_sweep_does_not_end_a_resumed_session() {
    let mut bench = Bench::start(2).await;
    let mut client = bench.subscriber(B, "c", KEPT, "t", Q1).await;
    client.lose();
    bench.settle().await;
    bench.tick(A, 99_000);
    bench.settle().await;
    let mut back = bench.connected(B, &connect("c")).await;
    bench.tick(A, 2_000);
    bench.propose(A, Command::Sweep { clients: vec!["c".into()], routes: vec![] });
    bench.settle().await;
    assert!(!back.is_closed());
    assert_eq!(bench.broker(A).state().sessions().subscriptions("c").len(), 1);
}

/// A leader that is cut off keeps measuring time and cannot commit. Its ticks must not pile up. Fails if
/// `LeaderDuties::run` proposes a tick while one is under way.
#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_commit_proposes_one_tick() {
    let mut bench = Bench::without_network(2).await;
    let duties = tokio::spawn(bench.leader_duties(A).run(|| Some(Vec::new())));
    let ticks = |bench: &Bench| {
        let waiting = bench.waiting(A);
        let readings = waiting.iter().filter_map(|command| match command {
            Command::Clock { now_ms } => Some(*now_ms),
            _ => None,
        });
        readings.collect::<Vec<u64>>()
    };
    for _ in 0..40 {
        tokio::time::advance(std::time::Duration::from_millis(250)).await;
        tokio::task::yield_now().await;
    }
    let heaped = ticks(&bench);
    assert_eq!(heaped.len(), 1, "{heaped:?}");
    assert!(heaped[0] <= 1_000);
    let index = bench.commit(A);
    bench.apply(A, index);
    // It may hear of that just after its next tick.
    for _ in 0..2 {
        tokio::time::advance(std::time::Duration::from_millis(250)).await;
        tokio::task::yield_now().await;
    }
    assert_eq!(ticks(&bench).len(), 1, "and the next one when it is applied");
    duties.abort();
}
