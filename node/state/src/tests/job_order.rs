//! From feature level 16 on: order per key, and which failures use up a job's attempts.

use std::collections::{BTreeMap, BTreeSet};

use super::store::restored;
use super::work_queues::{REJECTED, bury, config, done, lease, leased, queue, redrive};
use super::*;
use crate::limits::{JOB_INTERRUPTIONS_MAX, JOB_LEASE_MS, ORDERED_JOB_BYTES};

const CRASHED_ALONE: JobResult = JobResult::Interrupted { is_orderly: false, was_alone: true };

fn declare(order_by: Option<OrderKey>) -> Command {
    let config = Arc::new(WorkQueueConfig { backoff_ms: 0, ..config() });
    let options = QueueOptions { order_by, ..QueueOptions::default() };
    Command::WorkQueue(WorkCommand::Declare { name: "jobs".into(), config, options, replace: true })
}

fn rig(order_by: Option<OrderKey>) -> Rig {
    let mut rig = Rig::new(2);
    rig.tick(1_000);
    rig.run(1, declare(order_by));
    rig
}

/// Returns what that has leased.
fn report(
    rig: &mut Rig,
    node: NodeId,
    results: Vec<(Lease, JobResult)>,
    (credit, healthy_workers): (u64, u32),
) -> Vec<(NodeId, Lease)> {
    let report = Report {
        name: "jobs".into(),
        feed: queue(rig).feed,
        results,
        credit,
        healthy_workers: Some(healthy_workers),
    };
    rig.run(node, Command::WorkQueue(WorkCommand::Report(report)));
    leased(rig)
}

fn settle(rig: &mut Rig, lease: Lease, result: JobResult) -> Vec<Lease> {
    report(rig, 1, vec![(lease, result)], (u64::MAX, 1)).into_iter().map(|(_, lease)| lease).collect()
}

#[test]
fn a_stuck_key_blocks_no_other_however_many_jobs_it_has() {
    let mut rig = rig(Some(OrderKey::Level(2)));
    rig.publish_all("jobs/stuck/x", 0..600);
    rig.publish_all("jobs/other/x", 0..1);
    rig.publish_all("jobs/other/y", 0..1);
    assert_eq!(report(&mut rig, 1, vec![], (u64::MAX, 1)), [(1, lease(0, 1)), (1, lease(600, 1))]);
    rig.state = restored(&rig.state);
    let result = done(&rig, 600);
    assert_eq!(settle(&mut rig, lease(600, 1), result), [lease(601, 1)]);
    assert_eq!(queue(&rig).status(1).map(|status| status.state), Some(JobState::Blocked));
    assert_eq!(Contents::read(&mut bytes(&rig.state).as_slice()).expect("a snapshot").jobs, 601);
    assert_eq!(rig.run(1, declare(None)), Outcome::Unchanged(Unchanged::Conflict));
}

#[test]
fn a_late_completion_does_not_start_the_next_job_beside_a_running_copy() {
    let mut rig = rig(Some(OrderKey::Topic));
    rig.publish_all("jobs/a", 0..2);
    report(&mut rig, 1, vec![], (u64::MAX, 1));
    assert_eq!(settle(&mut rig, lease(0, 1), JobResult::Failed(FailureReason::Timeout)), [lease(0, 2)]);
    assert_eq!(settle(&mut rig, lease(0, 1), JobResult::DoneLate { size_bytes: 1 }), []);
    rig.state = restored(&rig.state);
    assert_eq!(settle(&mut rig, lease(0, 2), REJECTED), [lease(1, 1)]);
    assert_eq!((queue(&rig).totals.acknowledged, queue(&rig).exhausted().count()), (1, 0));
}

#[test]
fn an_ordered_queue_is_full_at_its_share_of_the_state_budget() {
    let mut rig = rig(Some(OrderKey::Topic));
    let max = 8 * 10 * ORDERED_JOB_BYTES;
    rig.state.cluster.state_budgets.insert(1, StateBudget { max, current: max });
    assert_eq!((0..20).filter(|_| !rig.is_refused("jobs/a")).count(), 10);
}

#[test]
fn the_end_of_a_lease_uses_no_attempt_and_a_renewal_prevents_it() {
    let mut rig = rig(None);
    rig.publish_all("jobs/a", 0..1);
    report(&mut rig, 2, vec![], (1, 1));
    report(&mut rig, 1, vec![], (u64::MAX, 1));
    rig.down(1, 2);
    rig.tick(250);
    assert_eq!(leased(&rig), [(1, lease(0, 1))]);
    rig.tick(JOB_LEASE_MS - 1);
    settle(&mut rig, lease(0, 1), JobResult::Renewed);
    rig.tick(JOB_LEASE_MS - 1);
    assert_eq!(leased(&rig), []);
    rig.tick(1);
    assert_eq!((leased(&rig), queue(&rig).totals.failed_attempts), (vec![(1, lease(0, 1))], 0));
}

#[test]
fn a_job_that_ends_its_worker_in_any_way_is_exhausted_eventually() {
    for (is_orderly, free) in [(false, 0), (true, JOB_INTERRUPTIONS_MAX)] {
        let mut rig = rig(None);
        rig.publish_all("jobs/a", 0..1);
        report(&mut rig, 1, vec![], (u64::MAX, 1));
        for _ in 0..=free {
            let result = JobResult::Interrupted { is_orderly, was_alone: false };
            assert_eq!(settle(&mut rig, lease(0, 1), result), [lease(0, 1)]);
            rig.state = restored(&rig.state);
        }
        assert_eq!(
            settle(&mut rig, lease(0, 1), JobResult::Interrupted { is_orderly, was_alone: true }),
            [lease(0, 2)]
        );
        assert!(
            rig.effects.iter().any(|effect| matches!(effect, Effect::Jobs(jobs) if jobs.isolated == [0]))
        );
        settle(&mut rig, lease(0, 2), CRASHED_ALONE);
        assert_eq!(queue(&rig).exhausted().collect::<Vec<_>>(), [0]);
    }
}

#[test]
fn a_retry_waits_for_another_node_only_while_that_has_a_healthy_worker() {
    let mut rig = rig(None);
    rig.publish_all("jobs/a", 0..2);
    report(&mut rig, 1, vec![], (1, 1));
    report(&mut rig, 2, vec![], (0, 1));
    rig.state = restored(&rig.state);
    assert_eq!(settle(&mut rig, lease(0, 1), REJECTED), [lease(1, 1)]);
    assert_eq!(report(&mut rig, 2, vec![], (1, 1)), [(2, lease(0, 2))]);
    assert_eq!(settle(&mut rig, lease(1, 1), REJECTED), []);
    assert_eq!(report(&mut rig, 2, vec![], (1, 0)), [(1, lease(1, 2))]);
}

#[test]
fn a_retry_does_not_wait_for_a_busy_node_indefinitely() {
    let mut rig = rig(None);
    rig.publish_all("jobs/a", 0..1);
    report(&mut rig, 1, vec![], (1, 1));
    report(&mut rig, 2, vec![], (0, 1));
    assert_eq!(settle(&mut rig, lease(0, 1), REJECTED), []);
    rig.tick(config().avoidance_ms());
    assert_eq!(leased(&rig), [(1, lease(0, 2))]);
}

#[test]
fn a_job_that_its_worker_has_failed_for_good_cannot_be_completed() {
    let mut rig = rig(None);
    rig.publish_all("jobs/a", 0..1);
    report(&mut rig, 1, vec![], (1, 1));
    settle(
        &mut rig,
        lease(0, 1),
        JobResult::Failed(FailureReason::Worker { text: "".into(), is_final: true }),
    );
    settle(&mut rig, lease(0, 1), JobResult::DoneLate { size_bytes: 1 });
    assert_eq!(queue(&rig).exhausted().collect::<Vec<_>>(), [0]);
}

#[test]
fn each_key_runs_in_order_whatever_happens_to_its_jobs() {
    for seed in 0..30_u64 {
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut below = |end: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) as usize % end
        };
        let (mut rig, mut held) = (rig(Some(OrderKey::Topic)), BTreeMap::<JobId, (NodeId, Lease)>::new());
        for step in 0.. {
            assert!(step < 3_000, "seed {seed}: jobs are stuck");
            let (is_busy, node) = (step < 200, 1 + below(2) as NodeId);
            match below(10) {
                _ if !is_busy && queue(&rig).size().messages == 0 => break,
                0..=2 if is_busy => rig.publish_all(&format!("jobs/{}", below(4)), 0..1),
                3..=5 if !held.is_empty() => {
                    let job = *held.keys().nth(below(held.len())).expect("a job");
                    let (node, lease) = held.remove(&job).expect("its lease");
                    let results =
                        [done(&rig, job), REJECTED, CRASHED_ALONE, JobResult::Released { delay_ms: 100 }];
                    report(&mut rig, node, vec![(lease, results[below(4)].clone())], (u64::MAX, 1));
                }
                6 if is_busy && below(4) == 0 => {
                    rig.down(1, 2);
                    rig.up(2);
                    held.retain(|_, (node, _)| *node != 2);
                    rig.twin = Some(restored(&rig.state));
                }
                6 => _ = report(&mut rig, node, vec![], (u64::MAX, below(3) as u32)),
                7 => _ = rig.run(1, bury(&rig)),
                8 if is_busy => {
                    let dead = queue(&rig).dead.ranges().flatten().next();
                    let (feed, jobs) =
                        (queue(&rig).feed, queue(&rig).unfinished(0).skip(below(9)).take(1).collect());
                    let expire = Command::WorkQueue(WorkCommand::Expire { name: "jobs".into(), feed, jobs });
                    rig.run(1, dead.map_or(expire, |id| redrive(&rig, id)));
                }
                _ => rig.tick(below(100) as u64),
            }
            rig.collect();
            let feed = queue(&rig).feed;
            let topic = |position| rig.records.by_address[&Address { feed, position }].message.topic();
            let mut seen = BTreeSet::new();
            let oldest: Vec<JobId> =
                queue(&rig).unfinished(0).filter(|job| seen.insert(topic(*job))).collect();
            for (node, lease) in leased(&rig) {
                assert!(oldest.contains(&lease.job), "seed {seed}: job {} overtakes", lease.job);
                assert_eq!(held.insert(lease.job, (node, lease)), None, "seed {seed}: leased twice");
            }
        }
        let queue = queue(&rig);
        assert_eq!(queue.totals.acknowledged + queue.totals.dead_lettered, queue.enqueued(), "seed {seed}");
    }
}
