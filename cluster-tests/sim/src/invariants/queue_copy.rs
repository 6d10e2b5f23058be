//! A copy of the work queue's jobs and dead letters, taken from the stores as they grow. It keeps those that are gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::Broker;
use state::{Failure, FeedId, Record};

use crate::actors::cast::WORK_QUEUE;
use crate::history::MessageId;
use crate::now_ms;
use crate::world::World;

#[derive(Clone, Copy, Debug)]
pub struct Job {
    /// Its `job-id`.
    pub id: u64,
    pub message: MessageId,
    /// When it was copied.
    pub since_ms: u64,
}

#[derive(Clone, Debug)]
pub struct DeadLetter {
    pub message: MessageId,
    pub failure: Failure,
}

#[derive(Default)]
pub struct QueueCopy {
    /// In the order of the queue.
    pub jobs: Vec<Job>,
    /// By the id of the dead letter.
    pub dead: Vec<DeadLetter>,
    /// Indexes into `jobs` and `dead`, by job id.
    positions: BTreeMap<u64, usize>,
    dead_ids: BTreeMap<u64, usize>,
}

impl QueueCopy {
    pub fn position(&self, job: u64) -> Option<usize> {
        self.positions.get(&job).copied()
    }

    /// The id of the dead letter that a job has become.
    pub fn dead_id(&self, job: u64) -> Option<usize> {
        self.dead_ids.get(&job).copied()
    }

    /// Whether it has everything that any node has applied.
    pub fn is_current(&self, world: &World) -> bool {
        let tails = world.queue_tails();
        (self.jobs.len() as u64, self.dead.len() as u64) == (tails.jobs, tails.dead)
    }

    /// Copies what is new from any node that can read it.
    ///
    /// # Errors
    /// When a job id is used twice, or a job is buried twice.
    pub fn update(&mut self, world: &World) -> Result<(), String> {
        if self.is_current(world) {
            return Ok(());
        }
        for member in world.machines().iter().filter_map(|machine| machine.member()) {
            let Some(queue) = member.broker.state().work_queues().freeze(WORK_QUEUE) else { continue };
            for record in read(&member.broker, queue.feed, self.jobs.len(), queue.enqueued()) {
                let id = queue.ids.job_id(self.jobs.len() as u64);
                if self.positions.insert(id, self.jobs.len()).is_some() {
                    return Err(format!("two jobs have the id {id}"));
                }
                self.jobs.push(Job {
                    id,
                    message: MessageId::parse(record.message.payload())?,
                    since_ms: now_ms(),
                });
            }
            for record in read(&member.broker, queue.dead.feed, self.dead.len(), queue.totals.dead_lettered) {
                let message = MessageId::parse(record.message.payload())?;
                let failure = record.annotation.as_ref().and_then(|annotation| annotation.failure.clone());
                let failure = failure.ok_or_else(|| format!("the dead letter of {message} has no reason"))?;
                if self.dead_ids.insert(failure.job, self.dead.len()).is_some() {
                    return Err(format!("job {} was buried twice", failure.job));
                }
                self.dead.push(DeadLetter { message, failure });
            }
        }
        Ok(())
    }
}

/// The records from `start` to `end`, or to the first that cannot be read.
pub fn read(broker: &Broker, feed: FeedId, start: usize, end: u64) -> Vec<Arc<Record>> {
    let mut records = Vec::new();
    while let next = (start + records.len()) as u64
        && next < end
        && let Ok(more) = broker.backlogs.store().try_read(feed, next..end, u64::MAX)
    {
        records.extend(more);
    }
    records
}
