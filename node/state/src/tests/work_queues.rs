//! Work queues lease each job to one node at a time, until it is acknowledged or becomes a dead letter.

use std::collections::BTreeSet;

use super::store::restored;
use super::*;
use crate::limits::JOB_DEADLINE_SLACK_MS;

pub(super) const REJECTED: JobResult = JobResult::Failed(FailureReason::Rejected(0x80));

pub(super) fn config() -> WorkQueueConfig {
    WorkQueueConfig { max_attempts: 2, ..WorkQueueConfig::new(vec!["jobs/#".into()]) }
}

pub(super) fn declare(config: WorkQueueConfig) -> Command {
    Command::WorkQueue(WorkCommand::Declare {
        name: "jobs".into(),
        config: Arc::new(config),
        replace: true,
        options: Default::default(),
    })
}

pub(super) fn rig(config: WorkQueueConfig) -> Rig {
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    rig.run(1, declare(config));
    rig
}

pub(super) fn queue(rig: &Rig) -> &WorkQueue {
    rig.state.work_queues().get("jobs").expect("the queue")
}

pub(super) fn stored(rig: &Rig, feed: FeedId, position: u64) -> &Record {
    &rig.records.by_address[&Address { feed, position }]
}

pub(super) fn done(rig: &Rig, job: JobId) -> JobResult {
    JobResult::Done { size_bytes: stored(rig, queue(rig).feed, job).message.size_bytes() as u32 }
}

pub(super) fn settle(rig: &Rig, results: Vec<(Lease, JobResult)>, credit: u64) -> Command {
    Command::WorkQueue(WorkCommand::Report(Report {
        name: "jobs".into(),
        feed: queue(rig).feed,
        results,
        credit,
        healthy_workers: None,
    }))
}

pub(super) fn bury(rig: &Rig) -> Command {
    let feed = queue(rig).feed;
    let jobs = queue(rig).exhausted().map(|job| (job, stored(rig, feed, job).message.clone(), 7)).collect();
    Command::WorkQueue(WorkCommand::Bury { name: "jobs".into(), feed, jobs })
}

pub(super) fn redrive(rig: &Rig, id: u64) -> Command {
    let letters = vec![(id, stored(rig, queue(rig).dead.feed, id).message.clone())];
    Command::WorkQueue(WorkCommand::Redrive { name: "jobs".into(), feed: queue(rig).feed, letters })
}

pub(super) fn lease(job: JobId, attempt: u32) -> Lease {
    Lease { job, attempt }
}

/// Node 2 reports that the first attempt at each job has ended with its worker's connection.
fn crash(rig: &mut Rig, jobs: std::ops::Range<JobId>) {
    let crashed = |job| (lease(job, 1), JobResult::Interrupted { is_orderly: false, was_alone: true });
    rig.run(2, settle(rig, jobs.map(crashed).collect(), 0));
}

/// What the last pack has leased.
pub(super) fn leased(rig: &Rig) -> Vec<(NodeId, Lease)> {
    let assignments = rig.effects.iter().filter_map(|effect| match effect {
        Effect::Jobs(assignment) => Some(assignment),
        _ => None,
    });
    assignments.flat_map(|to| to.leases.iter().map(|lease| (to.node, *lease))).collect()
}

#[test]
fn jobs_wait_for_credit_and_nodes_take_turns() {
    let mut rig = rig(config());
    rig.publish_all("jobs/a", 0..2);
    assert_eq!((leased(&rig), queue(&rig).size().messages), (vec![], 2));
    rig.run(1, settle(&rig, vec![], 4));
    assert_eq!(leased(&rig), [(1, lease(0, 1)), (1, lease(1, 1))]);
    rig.run(2, settle(&rig, vec![], 9));
    let next = |n| {
        rig.publish_all("jobs/a", n..n + 1);
        leased(&rig)[0].0
    };
    assert_eq!((2..8).map(next).collect::<Vec<_>>(), [2, 1, 2, 1, 2, 2]);
}

#[test]
fn a_failed_job_returns_after_a_backoff_that_doubles() {
    let mut rig = rig(WorkQueueConfig { max_attempts: 4, ..config() });
    rig.run(1, settle(&rig, vec![], 9));
    rig.publish_all("jobs/a", 0..1);
    for (attempt, backoff_ms) in [(1, 1_000), (2, 2_000), (3, 4_000)] {
        rig.run(1, settle(&rig, vec![(lease(0, attempt), REJECTED)], 9));
        rig.tick(backoff_ms);
        assert_eq!((leased(&rig), queue(&rig).retrying()), (vec![], 1));
        rig.tick(JOB_DEADLINE_SLACK_MS);
        assert_eq!(leased(&rig), [(1, lease(0, attempt + 1))]);
    }
}

#[test]
fn a_late_result_fails_no_newer_attempt_but_may_finish_the_job() {
    let mut rig = rig(WorkQueueConfig { backoff_ms: 0, ..config() });
    rig.run(1, settle(&rig, vec![], 9));
    rig.publish_all("jobs/a", 0..1);
    rig.run(1, settle(&rig, vec![(lease(0, 1), JobResult::Failed(FailureReason::Timeout))], 9));
    assert_eq!(leased(&rig), [(1, lease(0, 2))]);
    rig.run(1, settle(&rig, vec![(lease(0, 1), REJECTED)], 9));
    assert_eq!(queue(&rig).in_flight(), 1);
    let results = vec![(lease(0, 1), done(&rig, 0)), (lease(0, 2), done(&rig, 0))];
    rig.run(1, settle(&rig, results, 9));
    assert_eq!((queue(&rig).size(), queue(&rig).totals.acknowledged), (Size::default(), 1));
}

#[test]
fn before_nodes_judged_attempts_an_overdue_lease_or_a_dead_node_fails_the_job() {
    let mut rig = Rig::at(V0_1_THIRD).with_nodes(2);
    rig.run(1, declare(WorkQueueConfig { backoff_ms: 0, ..config() }));
    rig.run(2, settle(&rig, vec![], 9));
    rig.publish_all("jobs/a", 0..1);
    rig.tick(config().ack_timeout_ms + JOB_DEADLINE_SLACK_MS);
    assert_eq!(leased(&rig), [(2, lease(0, 2))]);
    rig.down(1, 2);
    rig.tick(250);
    assert_eq!(rig.run(1, bury(&rig)), Outcome::Counted(1));
    let failure = stored(&rig, queue(&rig).dead.feed, 0).annotation.as_ref().and_then(|a| a.failure.clone());
    assert_eq!(failure.map(|failure| failure.reason), Some(FailureReason::Disconnected));
}

#[test]
fn a_dead_letter_keeps_its_cause_and_is_redriven_once() {
    let mut rig = rig(WorkQueueConfig { max_attempts: 1, ..config() });
    rig.run(2, settle(&rig, vec![], 2));
    rig.publish_all("jobs/a", 0..2);
    crash(&mut rig, 0..2);
    let command = bury(&rig);
    assert_eq!([rig.run(1, command.clone()), rig.run(1, command)], [2, 0].map(Outcome::Counted));
    rig.collect();
    let failure = stored(&rig, queue(&rig).dead.feed, 1).annotation.as_ref().and_then(|a| a.failure.clone());
    assert_eq!(
        failure,
        Some(Failure { job: 1, enqueued_ms: 7, attempts: 1, reason: FailureReason::Disconnected })
    );

    let command = redrive(&rig, 1);
    assert_eq!(rig.run(1, command.clone()), Outcome::Counted(1));
    assert_eq!(rig.run(1, command), Outcome::Unchanged(Unchanged::NotFound));
    rig.run(1, settle(&rig, vec![], 1));
    assert_eq!(leased(&rig), [(1, lease(2, 1))]);
    assert_eq!(text(&stored(&rig, queue(&rig).feed, 2).message), "1");
    assert_eq!(queue(&rig).dead.size().messages, 1);
}

#[test]
fn jobs_keep_their_ids_in_snapshots_and_dead_letters_when_the_seed_changes() {
    let mut rig = rig(WorkQueueConfig { max_attempts: 1, ..config() });
    rig.run(2, settle(&rig, vec![], 3));
    rig.publish_all("jobs/a", 0..1);
    for seed in [1 << 40, 2 << 40] {
        rig.run(1, Command::Reseed { seed, is_clock_step: true });
        rig.publish_all("jobs/a", 0..1);
    }
    let ids = [0, 1, 2].map(|position| queue(&rig).ids.job_id(position));
    assert!(ids[0] == 0 && ids[1] > 2 && ids[1].abs_diff(ids[2]) > 2, "{ids:?}");

    rig.state = restored(&rig.state);
    crash(&mut rig, 0..3);
    rig.run(1, bury(&rig));
    let failure = |id| stored(&rig, queue(&rig).dead.feed, id).annotation.as_ref()?.failure.clone();
    assert_eq!([0, 1, 2].map(|id| failure(id).expect("a dead letter").job), ids);
}

#[test]
fn a_full_queue_refuses_the_whole_publish_and_counts_what_it_drops() {
    let mut rig = rig(WorkQueueConfig { max_messages: Some(1), ..config() });
    rig.offline("c", &[sub("jobs/#", 1)]);
    assert_eq!([rig.is_refused("jobs/a"), rig.is_refused("jobs/a")], [false, true]);
    assert_eq!(rig.listing("c", 0, 9).len(), 1, "a retry must not duplicate the message for others");
    rig.publish(1, message("jobs/a", "at QoS 0", 0));
    assert_eq!((queue(&rig).size().messages, rig.dropped_for(DropReason::QueueFull)), (1, 1));

    let remove = |force| Command::WorkQueue(WorkCommand::Remove { name: "jobs".into(), force });
    assert_eq!(rig.run(1, remove(false)), Outcome::Unchanged(Unchanged::Conflict));
    assert_eq!(rig.run(1, remove(true)), Outcome::Counted(1));
    assert_eq!(rig.dropped_for(DropReason::Purged), 1);
}

#[test]
fn every_job_ends_up_acknowledged_or_as_a_dead_letter() {
    for seed in 0..40_u64 {
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut below = |end: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) as usize % end
        };
        let mut rig = rig(WorkQueueConfig { ack_timeout_ms: 2_000, backoff_ms: 100, ..config() });
        let (mut published, mut acknowledged, mut held) = (0, BTreeSet::new(), Vec::new());
        for step in 0.. {
            assert!(step < 5_000, "seed {seed}: jobs are stuck");
            match below(8) {
                _ if step >= 300 && queue(&rig).size().messages == 0 => break,
                0 | 1 if step < 300 => {
                    rig.publish_all("jobs/a", published..published + 1);
                    published += 1;
                }
                2..=4 if !held.is_empty() => {
                    let (node, lease): (NodeId, Lease) = held.swap_remove(below(held.len()));
                    let address = Address { feed: queue(&rig).feed, position: lease.job };
                    // Only a finished job may have been deleted.
                    let Some(record) = rig.records.by_address.get(&address) else { continue };
                    let result = [done(&rig, lease.job), REJECTED, JobResult::Returned { delay_ms: 0 }]
                        [below(3)]
                    .clone();
                    acknowledged
                        .extend(matches!(result, JobResult::Done { .. }).then(|| text(&record.message)));
                    rig.run(node, settle(&rig, vec![(lease, result)], u64::MAX));
                }
                5 if below(8) == 0 => {
                    rig.down(1, 2);
                    rig.up(2);
                    held.retain(|(node, _)| *node != 2);
                    rig.twin = Some(restored(&rig.state));
                }
                5 => _ = rig.run(1 + below(2) as NodeId, settle(&rig, vec![], below(400) as u64)),
                6 => _ = rig.run(1, bury(&rig)),
                _ => rig.tick(below(1_000) as u64),
            }
            assert!(leased(&rig).iter().all(|(_, lease)| lease.attempt <= 2), "seed {seed}");
            held.extend(leased(&rig));
            rig.collect();
        }
        let queue = queue(&rig);
        let dead = queue.dead.ranges().flatten().map(|id| text(&stored(&rig, queue.dead.feed, id).message));
        let finished: BTreeSet<_> = dead.chain(acknowledged).collect();
        assert_eq!(finished, (0..published).map(|n| n.to_string()).collect(), "seed {seed}");
        assert_eq!(queue.totals.acknowledged + queue.totals.dead_lettered, published, "seed {seed}");
        assert_eq!(queue.size().bytes, 0, "seed {seed}");
    }
}

#[test]
fn fencing_tokens_increase_with_each_hand_out_and_across_a_restore() {
    for fast_by_ms in [0, 600_000] {
        assert_tokens_increase(fast_by_ms);
    }
}

/// The clock of the first cluster is fast by this much.
fn assert_tokens_increase(fast_by_ms: u64) {
    let mut rig = rig(config());
    let mut tokens = Vec::new();
    let mut run = |rig: &mut Rig, node, command| {
        rig.run(node, command);
        tokens.extend(rig.effects.iter().filter_map(|effect| match effect {
            Effect::Jobs(assignment) => Some(assignment.first_token.expect("a token")),
            _ => None,
        }));
    };
    let date = |wall_ms| Command::Date(DateReport { wall_ms, clock_ms: 1_000 });
    (1..=2).for_each(|node| _ = rig.run(node, date(1_800_000_000_000 + fast_by_ms)));
    rig.publish(1, message("jobs/a", "x", 1));
    let mut backup = None;
    // A returned job keeps its attempt, so that cannot serve as a token.
    for credit in 1..=3 {
        let returned = vec![(lease(0, 1), JobResult::Returned { delay_ms: 0 })];
        let report = settle(&rig, returned, credit);
        run(&mut rig, 2, report);
        rig.state = restored(&rig.state);
        backup.get_or_insert_with(|| restored(&rig.state));
    }
    let mut backup = backup.expect("taken");
    backup.prepare_for_new_cluster(0);
    let mut rig = Rig { state: backup, ..Rig::default() };
    rig.up(1);
    rig.run(1, date(1_800_000_000_001));
    let report = settle(&rig, Vec::new(), 1);
    run(&mut rig, 1, report);
    assert!(tokens.len() == 4 && tokens.is_sorted_by(|a, b| a < b) && tokens[3] < 1 << 53, "{tokens:?}");
}
