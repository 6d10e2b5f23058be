//! Removes expired jobs from work queues that are nearly full.
//!
//! The state does not know when a job expires, so the queue's chosen node reads the records. Whenever it finds a queue
//! nearly full, it marks everything that the queue holds, and from then on removes each marked job as it expires.
//! Stopping at the threshold instead would leave a queue of expired jobs with too little room for the next burst.
//! An ordered queue is also marked when a job is found expired at its turn.
//!
//! If only `max_messages` is short, expired jobs become dead letters. Dead letters count against `max_bytes`, so if that
//! or the disk budget is short, expired jobs are discarded, and so are the dead letters that they became earlier.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use accounting::{Lane, Owner};
use state::limits::{LOAD_BYTES, ORDERED_JOBS_MAX};
use state::{
    Command, FailureReason, FeedId, JobId, JobState, Record, Size, WorkCommand, WorkQueue, flow_of_queue,
};

use super::WorkQueues;
use crate::log::Sponsor;

/// Records per read, and reads per tick for all queues together.
const PAGE: usize = 1_024;
const PAGES_PER_TICK: usize = 16;
/// Bounds the memory of a [`Scan`]. In a longer queue, each bucket spans more positions.
const BUCKETS_MAX: usize = 256;
/// Keeps jobs that expire one after the other from causing a read each.
const RESCAN_INTERVAL_MS: u64 = 500;
/// For a record that was unreadable, or could not be removed because it was in flight.
const RETRY_INTERVAL_MS: u64 = 5_000;

/// The progress of this node. A node that takes over a queue starts from scratch.
#[derive(Default)]
pub(super) struct Expiry {
    sweeps: BTreeMap<FeedId, Sweep>,
    /// Queues take turns.
    last_served: FeedId,
}

#[derive(Default)]
struct Sweep {
    name: Arc<str>,
    jobs: Scan,
    letters: Scan,
    /// Jobs before this position were in the queue when it was short of bytes.
    discard_before: JobId,
}

/// Reads each marked position of a feed once, and again only when something near it is due.
#[derive(Debug, Default)]
struct Scan {
    /// The marked positions that were never read.
    unread: Range<u64>,
    /// The rest of the bucket that is being read again.
    rescan: Range<u64>,
    /// The earliest time at which something in each bucket is due.
    due_ms: BTreeMap<u64, u64>,
    /// How many times the width of a bucket has doubled.
    doublings: u32,
    /// The two ranges take turns.
    is_rescan_next: bool,
}

impl Scan {
    fn width(&self) -> u64 {
        (PAGE as u64) << self.doublings
    }

    /// The positions to read next.
    fn pending(&mut self, now_ms: u64) -> Option<Range<u64>> {
        if self.rescan.is_empty()
            && let Some((&bucket, &due_ms)) = self.due_ms.iter().min_by_key(|(_, due_ms)| **due_ms)
            && due_ms <= now_ms
        {
            self.due_ms.remove(&bucket);
            self.rescan = bucket * self.width()..self.unread.start.min((bucket + 1) * self.width());
        }
        let is_rescan = self.unread.is_empty() || (self.is_rescan_next && !self.rescan.is_empty());
        Some(if is_rescan { &self.rescan } else { &self.unread }).filter(|range| !range.is_empty()).cloned()
    }

    /// Records that the start of [`Self::pending`] was read.
    fn advance(&mut self, read: Range<u64>) {
        self.is_rescan_next = read.start == self.unread.start;
        let range = if self.is_rescan_next { &mut self.unread } else { &mut self.rescan };
        range.start = read.end;
    }

    fn schedule(&mut self, position: u64, due_ms: u64) {
        self.lower(position / self.width(), due_ms);
        while self.due_ms.len() > BUCKETS_MAX {
            self.doublings += 1;
            for (bucket, due_ms) in std::mem::take(&mut self.due_ms) {
                self.lower(bucket / 2, due_ms);
            }
        }
    }

    fn lower(&mut self, bucket: u64, due_ms: u64) {
        let earliest_ms = self.due_ms.entry(bucket).or_insert(due_ms);
        *earliest_ms = due_ms.min(*earliest_ms);
    }

    fn forget_before(&mut self, oldest: u64) {
        let first = oldest / self.width();
        self.due_ms.retain(|bucket, _| *bucket >= first);
        if self.due_ms.is_empty() {
            self.doublings = 0;
        }
    }
}

/// At 80 % of a limit, like the `queue_full` alarm, or without room for one more of the average size.
fn is_nearly_full(used: u64, items: u64, max: Option<u64>) -> bool {
    max.is_some_and(|max| used >= max - max / 5 || used + used / items.max(1) > max)
}

/// A key moves on only once its job is buried, so without a sweep it would shed one expired job per tick.
fn is_blocked_by_expired(queue: &WorkQueue) -> bool {
    let mut reasons = queue.exhausted().take(PAGE).filter_map(|job| queue.status(job)?.reason);
    queue.options.order_by.is_some() && reasons.any(|reason| reason == FailureReason::Expired)
}

impl Sweep {
    fn mark(&mut self, queue: &WorkQueue, is_out_of_disk: bool) {
        let (jobs, Size { messages, bytes }) = (queue.size().messages, queue.size() + queue.dead.size());
        let limits = [queue.config.max_messages, queue.options.order_by.map(|_| ORDERED_JOBS_MAX)];
        if is_out_of_disk || is_nearly_full(bytes, messages, queue.config.max_bytes) {
            (self.jobs.unread.end, self.discard_before) = (queue.enqueued(), queue.enqueued());
            self.letters.unread.end = queue.dead.next_id();
        } else if is_nearly_full(jobs, jobs, limits.into_iter().flatten().min())
            || is_blocked_by_expired(queue)
        {
            self.jobs.unread.end = queue.enqueued();
        }
        self.jobs.forget_before(queue.oldest().unwrap_or(u64::MAX));
    }
}

/// Which of a queue's two feeds a step reads.
#[derive(Clone, Copy)]
enum Part {
    Jobs,
    DeadLetters,
}

impl Part {
    /// Its feed, and the first page of what it has within `range`.
    fn page(self, queue: &WorkQueue, range: &Range<u64>) -> (FeedId, Vec<u64>) {
        let is_within = |position: &u64| *position < range.end;
        match self {
            Self::Jobs => {
                (queue.feed, queue.unfinished(range.start).take_while(is_within).take(PAGE).collect())
            }
            Self::DeadLetters => {
                let ids = queue.dead.ranges_from(range.start).flatten();
                (queue.dead.feed, ids.take_while(is_within).take(PAGE).collect())
            }
        }
    }

    /// When a record may be removed; `None`: never.
    fn due_ms(self, record: &Record) -> Option<u64> {
        match self {
            Self::Jobs => Some(record.message.expires_at_ms).filter(|ms| *ms > 0),
            Self::DeadLetters => {
                let failure = record.annotation.as_ref()?.failure.as_ref()?;
                (failure.reason == FailureReason::Expired).then_some(0)
            }
        }
    }

    fn is_left(self, queue: &WorkQueue, position: u64) -> bool {
        match self {
            Self::Jobs => queue.status(position).is_some_and(|job| job.state != JobState::Exhausted),
            Self::DeadLetters => queue.dead.contains(position),
        }
    }
}

impl WorkQueues {
    /// The bounded work of one tick.
    pub(super) async fn remove_expired(&self, expiry: &mut Expiry) {
        let mut turns = self.mark_nearly_full(expiry);
        let first = turns.iter().position(|(feed, _)| *feed > expiry.last_served).unwrap_or(0);
        turns.rotate_left(first);
        let (mut turns, mut pages) = (VecDeque::from(turns), 0);
        while pages < PAGES_PER_TICK
            && let Some((feed, part)) = turns.pop_front()
        {
            if let Some(sweep) = expiry.sweeps.get_mut(&feed)
                && self.node.may_acknowledge()
                && self.sweep_page(feed, sweep, part).await.is_some()
            {
                (expiry.last_served, pages) = (feed, pages + 1);
                turns.push_back((feed, part));
            }
        }
    }

    /// Returns the parts that this node may have to read, sorted by the feed of their queue.
    fn mark_nearly_full(&self, expiry: &mut Expiry) -> Vec<(FeedId, Part)> {
        let mut old = std::mem::take(&mut expiry.sweeps);
        {
            let state = self.node.state();
            let queues = state.work_queues().iter();
            for (name, queue) in queues.filter(|(name, _)| flow_of_queue(name).is_none()) {
                let mut sweep = old
                    .remove(&queue.feed)
                    .unwrap_or_else(|| Sweep { name: name.clone(), ..Sweep::default() });
                sweep.mark(queue, state.cluster().is_out_of_disk(queue.feed));
                if sweep.jobs.unread.end > 0 {
                    expiry.sweeps.insert(queue.feed, sweep);
                }
            }
        }
        expiry.sweeps.retain(|_, sweep| self.node.is_chosen_for(&sweep.name));
        expiry.sweeps.keys().flat_map(|feed| [(*feed, Part::DeadLetters), (*feed, Part::Jobs)]).collect()
    }

    /// Reads one page, and removes what is due. `None`: there was nothing to read.
    async fn sweep_page(&self, feed: FeedId, sweep: &mut Sweep, part: Part) -> Option<()> {
        let Sweep { name, jobs, letters, discard_before } = sweep;
        let scan = match part {
            Part::Jobs => jobs,
            Part::DeadLetters => letters,
        };
        let now_ms = self.node.clock.now_ms();
        let range = scan.pending(now_ms)?;
        let (source, positions) = self.with_queue(name, feed, |queue| part.page(queue, &range))?;
        let (count, owner) = (positions.len(), Owner::Queue(name.clone()));
        let records = self.read_each(&owner, Lane::Scan, source, positions, LOAD_BYTES).await;
        let last = records.last().filter(|_| count == PAGE || records.len() < count);
        scan.advance(range.start..last.map_or(range.end, |(position, _)| position + 1));

        let (mut expired, mut doubtful) = (Vec::new(), Vec::new());
        for (position, record) in records {
            match record.map(|record| (part.due_ms(&record), record.message.size_bytes() as u32)) {
                Ok((None, _)) => {}
                Ok((Some(due_ms), _)) if due_ms > now_ms => {
                    scan.schedule(position, due_ms.max(now_ms + RESCAN_INTERVAL_MS));
                }
                Ok((Some(_), size_bytes)) => expired.push((position, size_bytes)),
                Err(_) => doubtful.push(position),
            }
        }
        match part {
            Part::Jobs => self.remove_jobs(name, feed, &expired, *discard_before).await,
            Part::DeadLetters => self.discard_letters(name, feed, &expired).await,
        }
        doubtful.extend(expired.iter().map(|(position, _)| position));
        self.with_queue(name, feed, |queue| doubtful.retain(|position| part.is_left(queue, *position)))?;
        doubtful.into_iter().for_each(|position| scan.schedule(position, now_ms + RETRY_INTERVAL_MS));
        Some(())
    }

    async fn remove_jobs(&self, name: &Arc<str>, feed: FeedId, jobs: &[(JobId, u32)], discard_before: JobId) {
        let (discarded, buried) = jobs.split_at(jobs.partition_point(|(job, _)| *job < discard_before));
        if !discarded.is_empty() {
            let (name, jobs) = (name.clone(), discarded.to_vec());
            self.propose_removal(WorkCommand::DiscardExpired { name, feed, jobs, letters: Vec::new() }).await;
        }
        if !buried.is_empty() {
            let jobs = buried.iter().map(|(job, _)| *job).collect();
            self.propose_removal(WorkCommand::Expire { name: name.clone(), feed, jobs }).await;
            self.bury(name).await;
        }
    }

    async fn discard_letters(&self, name: &Arc<str>, feed: FeedId, letters: &[(u64, u32)]) {
        let sized = |run: &[(u64, u32)]| {
            (run[0].0..run[0].0 + run.len() as u64, run.iter().map(|(_, bytes)| u64::from(*bytes)).sum())
        };
        let letters: Vec<_> = letters.chunk_by(|a, b| a.0 + 1 == b.0).map(sized).collect();
        if !letters.is_empty() {
            let name = name.clone();
            self.propose_removal(WorkCommand::DiscardExpired { name, feed, jobs: Vec::new(), letters }).await;
        }
    }

    async fn propose_removal(&self, command: WorkCommand) {
        // Whatever is left afterwards is scheduled again.
        let _ = self.node.log.submit_and_wait(Sponsor::Node, Command::WorkQueue(command)).await;
    }

    fn with_queue<T>(&self, name: &str, feed: FeedId, read: impl FnOnce(&WorkQueue) -> T) -> Option<T> {
        self.node.state().work_queues().get(name).filter(|queue| queue.feed == feed).map(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads all that is pending, and returns those positions. `due_ms` says when each expires.
    fn drain(scan: &mut Scan, now_ms: u64, due_ms: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
        let mut read = Vec::new();
        while let Some(range) = scan.pending(now_ms) {
            let page = range.start..range.end.min(range.start + 700);
            scan.advance(page.clone());
            for position in page {
                read.push(position);
                if let Some(due_ms) = due_ms(position).filter(|due_ms| *due_ms > now_ms) {
                    scan.schedule(position, due_ms);
                }
            }
        }
        read
    }

    #[test]
    fn a_full_queue_is_read_once_and_then_only_where_a_job_has_expired() {
        let due_ms = |position| (position == 5_000).then_some(60_000);
        let mut scan = Scan { unread: 0..10_000, ..Scan::default() };
        assert_eq!(drain(&mut scan, 0, due_ms).len(), 10_000);
        assert!(drain(&mut scan, 59_999, due_ms).is_empty());
        scan.unread.end = 10_002;
        assert_eq!(drain(&mut scan, 59_999, due_ms), [10_000, 10_001]);
        assert_eq!(drain(&mut scan, 60_000, due_ms), (4_096..5_120).collect::<Vec<_>>());
        assert!(drain(&mut scan, u64::MAX, due_ms).is_empty());
    }

    #[test]
    fn a_long_queue_gets_wider_buckets_that_keep_their_earliest_times() {
        let mut scan = Scan { unread: 1 << 20..1 << 20, ..Scan::default() };
        for position in (0..1 << 20).step_by(PAGE) {
            scan.schedule(position, if position == 9 * PAGE as u64 { 5 } else { 100 });
            assert!(scan.due_ms.len() <= BUCKETS_MAX);
        }
        assert_eq!(scan.pending(5), Some(8 * PAGE as u64..12 * PAGE as u64));
        scan.forget_before(1 << 20);
        assert_eq!((scan.due_ms.len(), scan.width()), (0, PAGE as u64));
    }

    #[test]
    fn a_queue_of_a_few_large_jobs_is_nearly_full_below_the_threshold() {
        let cases = [(79, 79), (80, 80), (70, 2), (60, 2), (0, 0)];
        assert_eq!(
            cases.map(|(used, items)| is_nearly_full(used, items, Some(100))),
            [false, true, true, false, false]
        );
    }
}
