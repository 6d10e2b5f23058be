//! Expired jobs and their dead letters are discarded from anywhere in a queue, and counted once.

use std::ops::Range;

use super::store::restored;
use super::work_queues::{bury, config, lease, queue, rig, settle, stored};
use super::*;
use crate::limits::EXPIRED_RUNS_MAX;

fn size_at(rig: &Rig, feed: FeedId, positions: impl IntoIterator<Item = u64>) -> u64 {
    positions.into_iter().map(|position| stored(rig, feed, position).message.size_bytes() as u64).sum()
}

fn discard(rig: &mut Rig, jobs: &[JobId], letters: impl IntoIterator<Item = (u64, u64)>) -> Outcome {
    let (feed, dead) = (queue(rig).feed, queue(rig).dead.feed);
    let jobs = jobs.iter().map(|job| (*job, size_at(rig, feed, [*job]) as u32)).collect();
    let letters =
        letters.into_iter().map(|(start, end)| (start..end, size_at(rig, dead, start..end))).collect();
    rig.run(1, Command::WorkQueue(WorkCommand::DiscardExpired { name: "jobs".into(), feed, jobs, letters }))
}

fn expired_drops(rig: &Rig) -> u64 {
    let expired = rig.dropped.iter().filter(|dropped| dropped.reason == DropReason::MessageExpired);
    expired.map(|dropped| dropped.count).sum()
}

#[test]
fn only_jobs_that_wait_are_discarded() {
    let mut rig = rig(WorkQueueConfig { max_attempts: 1, ..config() });
    rig.publish_all("jobs/a", 0..6);
    rig.run(1, settle(&rig, vec![], 2));
    rig.run(1, settle(&rig, vec![(lease(1, 1), JobResult::Failed(FailureReason::Rejected(0x80)))], 2));
    assert_eq!(discard(&mut rig, &[0, 1, 3, 5], []), Outcome::Counted(2), "0 is in flight, and 1 has failed");
    assert_eq!(discard(&mut rig, &[3, 5], []), Outcome::Counted(0));
    rig.state = restored(&rig.state);
    let (queue, left) = (queue(&rig), [0, 1, 2, 4]);
    assert_eq!(queue.unfinished(0).collect::<Vec<_>>(), left);
    assert_eq!(queue.size(), Size { messages: 4, bytes: size_at(&rig, queue.feed, left) });
    assert_eq!((expired_drops(&rig), queue.totals.dead_lettered), (2, 0));
}

#[test]
fn runs_of_dead_letters_are_discarded_behind_older_ones() {
    let mut rig = rig(config());
    rig.publish_all("jobs/a", 0..10);
    let (feed, dead) = (queue(&rig).feed, queue(&rig).dead.feed);
    rig.run(
        1,
        Command::WorkQueue(WorkCommand::Expire { name: "jobs".into(), feed, jobs: (0..10).collect() }),
    );
    rig.run(1, bury(&rig));
    let purge = |rig: &mut Rig, id| {
        let only = Some((id, size_at(rig, dead, [id]) as u32));
        rig.run(1, Command::WorkQueue(WorkCommand::PurgeDead { name: "jobs".into(), feed, only }))
    };
    purge(&mut rig, 4);
    assert_eq!(discard(&mut rig, &[], [(3, 6)]), Outcome::Counted(0), "its size includes a purged letter");
    assert_eq!(discard(&mut rig, &[], [(1, 4), (5, 7), (8, 9), (1, 4)]), Outcome::Counted(6));
    assert_eq!(purge(&mut rig, 2), Outcome::Unchanged(Unchanged::NotFound));

    assert_eq!(Contents::read(&mut bytes(&rig.state).as_slice()).expect("a snapshot").dead_letters, 3);
    rig.state = restored(&rig.state);
    let ids = |rig: &Rig| queue(rig).dead.ranges().collect::<Vec<Range<u64>>>();
    assert_eq!(ids(&rig), [0..1, 7..8, 9..10]);
    assert_eq!(queue(&rig).dead.size(), Size { messages: 3, bytes: size_at(&rig, dead, [0, 7, 9]) });
    purge(&mut rig, 0);
    assert_eq!((ids(&rig), queue(&rig).dead.expired.count(), expired_drops(&rig)), (vec![7..8, 9..10], 1, 6));
}

#[test]
fn at_the_limit_of_runs_a_job_is_discarded_only_if_it_extends_one() {
    let mut rig = rig(config());
    rig.publish_all("jobs/a", 0..8);
    discard(&mut rig, &[2], []);
    // These stand for runs in a longer queue.
    let holes = &mut rig.state.routing.work_queues.get_mut("jobs").expect("the queue").holes;
    for start in (100..).step_by(2).take(EXPIRED_RUNS_MAX - 1) {
        holes.add(
            &Gap { feed: 0, positions: start..start + 1, start_bytes: None, end_bytes: None },
            0..u64::MAX,
        );
    }
    discard(&mut rig, &[0, 3, 6], []);
    assert_eq!(queue(&rig).unfinished(0).collect::<Vec<_>>(), [1, 4, 5, 6, 7]);
}
