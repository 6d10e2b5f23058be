//! Reads the jobs that have a worker from the store, and sends them.

use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, Owner};
use auth::Ask;
use backlog::MessageStore;
use session::{Cause, JobNotSent, JobTicket};
use state::limits::LOAD_BYTES;
use state::{FailureReason, FeedId, JobId, JobResult, Record, WORKER_PREFIX};
use util::env;

use super::pool::{Placed, Pool};
use super::worker_acl::denial;
use crate::access::Acl;
use crate::backlog::Backlogs;
use crate::backlog::properties::job_message;
use crate::deliver::fanout::ids;
use crate::node::LocalNode;

/// A job that this node cannot read goes behind others, and the node leaves the queue to its peers for a moment.
const UNREADABLE: JobResult = JobResult::Returned { delay_ms: 1_000 };
const UNREADABLE_PAUSE: Duration = Duration::from_millis(250);
const RETURNED: JobResult = JobResult::Returned { delay_ms: 0 };

pub(super) struct HandOut {
    pub node: Arc<LocalNode>,
    pub acl: Arc<Acl>,
    pub backlogs: Arc<Backlogs>,
}

impl HandOut {
    pub(super) async fn serve(&self, pool: &mut Pool) {
        if !self.node.may_acknowledge() {
            // The jobs wait for the next review.
            return;
        }
        let placed = pool.place();
        let mut rest = placed.as_slice();
        while let Some(first) = rest.first() {
            // One task serves all queues and must not wait for memory, so it falls back to one job at a time.
            let owner = Owner::Queue(pool.name.clone());
            let mut memory = self.node.memory.reservation(Category::Replays, &owner);
            let max_bytes = if memory.try_grow(LOAD_BYTES as u64).is_ok() { LOAD_BYTES } else { 0 };
            let (feed, jobs): (_, Vec<JobId>) =
                (pool.feed, rest.iter().map(|placed| placed.job.lease.job).collect());
            let read = move |backlogs: &Backlogs| read_jobs(backlogs.store(), feed, &jobs, max_bytes);
            let records = self.backlogs.read_for(&owner, read).await;
            if records.is_empty() {
                pool.not_sent(*first, UNREADABLE);
                pool.paused_until = Some(env::now() + UNREADABLE_PAUSE);
            }
            memory.resize(records.iter().map(|record| record.message.size_bytes() as u64).sum());
            let (_batch, now_ms) = (session::WriteBatch::begin(), self.node.clock.now_ms());
            for (placed, record) in rest.iter().zip(&records) {
                match self.send(pool, *placed, record, now_ms) {
                    Ok(()) => pool.sent(*placed, record.message.size_bytes() as u32),
                    Err(result) => pool.not_sent(*placed, result),
                }
            }
            rest = &rest[records.len().max(1)..];
        }
    }

    /// Sends a job, or returns what became of it instead.
    fn send(&self, pool: &Pool, placed: Placed, record: &Record, now_ms: u64) -> Result<(), JobResult> {
        let fence = self.node.fence().ok_or(RETURNED)?;
        if !pool.is_runnable(&self.node, placed.job.lease) {
            return Err(RETURNED);
        }
        if (1..=now_ms).contains(&record.message.expires_at_ms) {
            return Err(JobResult::Failed(FailureReason::Expired));
        }
        let worker = pool.worker(placed.conn).ok_or(RETURNED)?;
        let (subscription, is_explicit) = worker.subscription().ok_or(RETURNED)?;
        // The rules or the queue's filters may have changed since it subscribed.
        let (access, topic, qos) =
            (self.acl.read_access(&worker.conn), record.message.topic(), subscription.qos);
        if !access.is_unrestricted() && !access.permits_job(&pool.name, topic, qos) {
            self.acl.note_denied(&worker.conn, Ask::Subscribe { filter: topic, qos });
            worker.conn.close(Cause::Server, denial());
            return Err(RETURNED);
        }
        let (job_id, lease) = (placed.job.job_id, placed.job.lease);
        let topic = if is_explicit {
            &format!("{WORKER_PREFIX}{}/{job_id}/{}/{topic}", pool.name, lease.attempt)
        } else {
            topic
        };
        let message = job_message(record, topic, job_id, lease.attempt, placed.job.fencing_token);
        let ticket = JobTicket { feed: pool.feed, job: lease.job, serial: placed.serial };
        let sent = worker.conn.paced().send_job(
            &fence,
            &message,
            subscription.qos,
            ids(&subscription.id),
            ticket,
            now_ms,
        );
        sent.map_err(|why| match why {
            JobNotSent::TooLarge => JobResult::Failed(FailureReason::TooLarge),
            JobNotSent::NoRoom => RETURNED,
        })
    }
}

/// The records of the first `jobs`, up to one that cannot be read or reaches `max_bytes`. Nodes take turns, so
/// the jobs of one are close together but rarely consecutive.
fn read_jobs(store: &MessageStore, feed: FeedId, jobs: &[JobId], max_bytes: usize) -> Vec<Arc<Record>> {
    let (mut records, mut bytes) = (Vec::with_capacity(jobs.len()), 0);
    while let Some(run) = jobs[records.len()..].chunk_by(|a, b| a < b).next()
        && (records.is_empty() || bytes < max_bytes)
    {
        match store
            .try_read_each(feed, run, max_bytes.saturating_sub(bytes) as u64)
            .inspect_err(|_| store.suspect())
        {
            Ok(read) if !read.is_empty() => {
                bytes += read.iter().map(|record| record.message.size_bytes()).sum::<usize>();
                records.extend(read);
            }
            _ => break,
        }
    }
    records
}
