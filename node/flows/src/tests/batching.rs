//! Batch sizes, the linger time and concurrent batches. In virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::policy::{finish, one_key, poison, start};
use super::worker::{Process, plan};
use crate::testing::{Answer, LIMITS, Target, arrival, if_built_in, message, waiting};
use crate::{Definition, Waiting};

const MINUTE: Duration = Duration::from_secs(60);

fn lingering(lanes: usize, rows: usize, linger: Duration) -> Arc<Target> {
    Arc::new(Target { lanes, rows, linger, time: Duration::from_millis(20), ..Target::default() })
}

/// Messages of `clients` clients in turn.
fn push(process: &Process, numbers: std::ops::Range<u64>, clients: u64) {
    for index in numbers {
        process.flow.queue.push(waiting(process.keeper.origin(), index, &format!("c{}", index % clients)));
    }
}

fn sizes(target: &Target) -> Vec<usize> {
    target.batches.lock().iter().map(|(_, keys)| keys.len()).collect()
}

#[tokio::test(start_paused = true)]
async fn eight_lanes_send_full_batches_at_a_thousand_messages_per_second() {
    let target = lingering(8, 500, Duration::from_secs(1));
    let (process, _dir) = start(&target, |_, _| {});
    for tick in 0..300 {
        push(&process, tick * 10..tick * 10 + 10, 100);
        sleep(Duration::from_millis(10)).await;
    }
    finish(process, &target, 3_000, &[], 1).await;
    assert_eq!(sizes(&target), [500; 6]);
}

#[tokio::test(start_paused = true)]
async fn the_oldest_row_sets_the_deadline_of_a_partial_batch() {
    let target = lingering(8, 500, Duration::from_secs(1));
    let (process, _dir) = start(&target, |_, _| {});
    let began = Instant::now();
    push(&process, 0..1, 100);
    sleep(Duration::from_millis(900)).await;
    push(&process, 1..100, 100);
    target.wait_for(100).await;
    assert!((1_000..1_030).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    assert_eq!(sizes(&target), [100]);
    process.die();
}

#[tokio::test(start_paused = true)]
async fn a_backlog_uses_all_lanes_despite_a_linger_time() {
    let target = lingering(8, 100, Duration::from_millis(100));
    let (process, _dir) = start(&target, |_, _| {});
    push(&process, 0..4_000, 200);
    finish(process, &target, 4_000, &[], 1).await;
    assert_eq!(target.opened.lock().len(), 8);
}

#[tokio::test(start_paused = true)]
async fn a_retry_does_not_linger() {
    for failure in [Answer::Fail, Answer::TakeSome(0), Answer::TakeSome(7)] {
        let target = lingering(4, 20, MINUTE);
        target.script.lock().push_back(failure);
        let (process, _dir) = start(&target, |_, _| {});
        push(&process, 0..20, 10);
        finish(process, &target, 20, &[], 1).await;
    }
}

/// The rows of other keys are the evidence against a failing row, so they must not linger either.
#[tokio::test(start_paused = true)]
async fn a_linger_time_does_not_delay_a_dead_letter() {
    let target = lingering(4, 20, MINUTE);
    poison(&target, [19]);
    let (process, _dir) = start(&target, |_, _| {});
    push(&process, 0..20, 20);
    sleep(Duration::from_secs(1)).await;
    push(&process, 20..21, 20);
    finish(process, &target, 21, &[19], 20).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_window_does_not_linger() {
    let target = lingering(1, 500, MINUTE);
    let (process, _dir) = start(&target, |_, _| {});
    let began = Instant::now();
    for index in 0..400 {
        let message = message("t", "").with_payload(&vec![b'x'; 20_000]);
        let id = waiting(process.keeper.origin(), index, "").id;
        process.flow.queue.push(Waiting::matched(id, Arc::new(arrival(message))));
    }
    target.wait_for(1).await;
    assert!(began.elapsed() < Duration::from_secs(1) && sizes(&target)[0] > 100, "{:?}", sizes(&target));
    process.die();
}

#[tokio::test(start_paused = true)]
async fn a_new_definition_and_a_shutdown_do_not_wait_for_lingering_rows() {
    let (slow, fast) = (lingering(2, 500, MINUTE), Target::new(2, 500, []));
    let (process, _dir) = start(&slow, |_, _| {});
    push(&process, 0..10, 5);
    sleep(Duration::from_secs(1)).await;
    let began = Instant::now();
    process.plan.send_replace(plan(&fast, |_, _| {}));
    fast.wait_for(10).await;
    assert!(began.elapsed() < Duration::from_millis(10));

    process.plan.send_replace(plan(&slow, |_, _| {}));
    push(&process, 10..20, 5);
    sleep(Duration::from_secs(1)).await;
    let (flow, began) = (process.flow.clone(), Instant::now());
    process.stop().await;
    assert!(began.elapsed() < Duration::from_millis(10));
    assert_eq!((flow.status().waiting, slow.taken.lock().len()), (10, 0));
}

#[tokio::test(start_paused = true)]
async fn rows_from_an_mqtt_source_do_not_linger() {
    let target = lingering(1, 500, MINUTE);
    let (process, _dir) = start(&target, |definition, _| definition.from = Some("mqtt://h".to_owned()));
    push(&process, 0..20, 5);
    finish(process, &target, 20, &[], 1).await;
}

/// These rows take more than the share of an ordinary window, and more than one read.
#[tokio::test(start_paused = true)]
async fn the_window_grows_for_a_large_batch() {
    let target = lingering(1, 20_000, MINUTE);
    let (process, _dir) = start(&target, |_, _| {});
    push(&process, 0..20_000, 5);
    finish(process, &target, 20_000, &[], 1).await;
    assert_eq!(sizes(&target), [20_000]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_beyond_the_memory_budget_is_sent_early() {
    let target = lingering(1, 100_000, MINUTE);
    target.script.lock().push_back(Answer::Hang);
    let (process, _dir) = start(&target, |_, _| {});
    for index in 0..3_000 {
        let message = message("t", "").with_payload(&vec![b'x'; 8_000]);
        let id = waiting(process.keeper.origin(), index, "").id;
        process.flow.queue.push(Waiting::matched(id, Arc::new(arrival(message))));
        sleep(Duration::from_millis(1)).await;
    }
    let held = process.services.memory_bytes() as u64;
    assert!(held.abs_diff(LIMITS.memory_bytes / 2) < 1 << 20, "{held}");
    assert_eq!(sizes(&target).len(), 1);
    process.die();
}

/// The next batch must be ready when a response arrives, since a key has only one in flight.
#[tokio::test(start_paused = true)]
async fn one_key_gets_a_full_batch_per_round_trip() {
    let time = Duration::from_millis(50);
    let target = Arc::new(Target { lanes: 1, rows: 5_000, time, ..Target::default() });
    let (process, _dir) = start(&target, one_key);
    push(&process, 0..25_000, 5);
    finish(process, &target, 25_000, &[], 1).await;
    assert!(sizes(&target).len() <= 6, "{:?}", sizes(&target));
}

#[test]
fn every_target_accepts_a_linger_time() {
    let targets = [
        "topic:out",
        "file:f",
        "http://h",
        "postgres://u@h/d",
        "mysql://u@h/d",
        "redis://h",
        "opensearch://h",
    ];
    for to in targets.into_iter().chain(["mqtt://h"]).chain(if_built_in("kafka://h")) {
        let linger = |ms: &str| {
            let definition = Definition {
                sql: r#"SELECT payload FROM "t""#.to_owned(),
                to: to.to_owned(),
                with: [("linger_ms".to_owned(), ms.to_owned())].into(),
                ..Definition::default()
            };
            definition.check("f").map(|checked| checked.batching().linger).map_err(|error| error.field)
        };
        assert_eq!(linger("250"), Ok(Duration::from_millis(250)), "{to}");
        assert_eq!(linger("60001"), Err("with.linger_ms".to_owned()), "{to}");
    }
}

/// Bursts of traffic meet outages and bad rows, with settings drawn from the seed.
#[tokio::test(start_paused = true)]
async fn order_and_the_error_policy_hold_for_any_batching() {
    const MESSAGES: u64 = 400;
    for seed in 0..48_u64 {
        println!("seed {seed}");
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        };
        let target = Arc::new(Target {
            lanes: 1 + below(8) as usize,
            rows: 1 + below(60) as usize,
            linger: Duration::from_millis([0, 5, 100, 5_000][below(4) as usize]),
            is_sticky: below(4) == 0,
            time: Duration::from_millis(below(30)),
            ..Target::default()
        });
        let clients = 1 + below(30);
        // Each has good successors with its key.
        let bad: Vec<u64> = (0..below(4)).map(|part| part * 80 + below(80)).collect();
        poison(&target, bad.iter().copied());
        let (process, _dir) = start(&target, |_, _| {});
        let mut pushed = 0;
        while pushed < MESSAGES {
            let end = MESSAGES.min(pushed + 1 + below(40));
            push(&process, pushed..end, clients);
            pushed = end;
            if below(5) == 0 {
                target.script.lock().push_back(Answer::TakeSome(0));
            }
            sleep(Duration::from_millis(below(60))).await;
        }
        finish(process, &target, MESSAGES, &bad, 600).await;

        assert_eq!(target.overlaps.load(Ordering::Relaxed), 0, "a key was in two batches at once");
        let mut connections = BTreeMap::<_, BTreeSet<_>>::new();
        for (connection, keys) in target.batches.lock().iter() {
            assert!(keys.len() <= target.rows);
            for key in keys {
                connections.entry(key.clone()).or_default().insert(*connection);
            }
        }
        if target.is_sticky || target.linger.is_zero() {
            assert!(connections.values().all(|used| used.len() == 1), "{connections:?}");
        }
    }
}
