//! Shows unfinished jobs to operators, without leasing them.

use std::io;
use std::sync::Arc;

use accounting::{Lane, Owner};
use mqtt::Message;
use state::{FeedId, JobId, JobStatus, Record, Unchanged, WorkQueue};

use super::WorkQueues;
use super::dead::PAGE_BYTES;
use crate::SinkError;

#[derive(Clone, Debug)]
pub struct Job {
    /// The `job-id` that workers see.
    pub id: u64,
    pub status: JobStatus,
    /// `None`: the queue is unordered.
    pub key: Option<Box<str>>,
    /// Milliseconds since the Unix epoch.
    pub enqueued_ms: u64,
    pub age_ms: u64,
    /// 0 once it has expired; `None`: it never does.
    pub expires_in_ms: Option<u64>,
    pub message: Arc<Message>,
}

#[derive(Clone, Debug)]
pub struct JobPage {
    /// Oldest first. It may be short or empty before the end.
    pub jobs: Vec<Job>,
    /// Where the next page starts; `None`: this is the last.
    pub next: Option<JobId>,
}

impl WorkQueues {
    /// Up to `max` unfinished jobs from the position `from` on.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn jobs(&self, name: &str, from: JobId, max: usize) -> Result<JobPage, SinkError> {
        self.page(name, |queue| queue.unfinished(from).take(max).collect()).await
    }

    /// The unfinished job with this `job-id`.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn job(&self, name: &str, id: u64) -> Result<Job, SinkError> {
        let mut page = self.page(name, |queue| queue.position_of(id).into_iter().collect()).await?;
        Ok(page.jobs.pop().ok_or(Unchanged::NotFound)?)
    }

    async fn page(
        &self,
        name: &str,
        select: impl FnOnce(&WorkQueue) -> Vec<JobId>,
    ) -> Result<JobPage, SinkError> {
        // Freezing a busy queue would make `apply` copy it.
        let selected = self.node.state().work_queues().get(name).map(|queue| (queue.feed, select(queue)));
        let (feed, positions) = selected.ok_or(Unchanged::NotFound)?;
        let records =
            self.read_each(&Owner::Queue(name.into()), Lane::Indexed, feed, positions, PAGE_BYTES).await;
        let now_ms = self.node.clock.now_ms();
        let state = self.node.state();
        let queue = state.work_queues().get(name).filter(|queue| queue.feed == feed);
        let queue = queue.ok_or(Unchanged::NotFound)?;
        let mut next = records.last().and_then(|(last, _)| queue.unfinished(last + 1).next());
        let mut jobs = Vec::new();
        for (position, record) in records {
            // It may have been finished, and its record deleted, during the read.
            let Some(status) = queue.status(position) else { continue };
            let record = match record {
                Ok(record) => record,
                Err(error) if jobs.is_empty() => return Err(error.into()),
                Err(_) => {
                    next = Some(position);
                    break;
                }
            };
            let message = record.message.clone();
            jobs.push(Job {
                id: queue.ids.job_id(position),
                status,
                key: queue.options.order_by.map(|key| key.of(name, &message).into()),
                enqueued_ms: record.date_ms(),
                age_ms: now_ms.saturating_sub(record.received_ms),
                expires_in_ms: (message.expires_at_ms > 0)
                    .then(|| message.expires_at_ms.saturating_sub(now_ms)),
                message,
            });
        }
        Ok(JobPage { jobs, next })
    }

    /// Reads the records at the first of these ascending positions: at least one, and more up to `max_bytes` or the
    /// memory of `owner`. Some may be missing, because workers consume them meanwhile.
    pub(super) async fn read_each(
        &self,
        owner: &Owner,
        lane: Lane,
        feed: FeedId,
        positions: Vec<u64>,
        max_bytes: usize,
    ) -> Vec<(u64, io::Result<Arc<Record>>)> {
        if positions.is_empty() {
            return Vec::new();
        }
        let read = self.backlogs.read_page(owner, lane, max_bytes as u64, move |backlogs, memory| {
            let (mut found, mut room) = (Vec::new(), memory.bytes().max(1));
            for mut run in positions.chunk_by(|a, b| a + 1 == *b) {
                while let Some(&first) = run.first().filter(|_| room > 0) {
                    let before = found.len();
                    match backlogs.store().try_read(feed, first..first + run.len() as u64, room) {
                        Ok(records) => {
                            let bytes: usize = records.iter().map(|record| record.message.size_bytes()).sum();
                            room = room.saturating_sub(bytes as u64);
                            found.extend(run.iter().copied().zip(records.into_iter().map(Ok)));
                        }
                        Err(error) => found.push((first, Err(error))),
                    }
                    run = &run[(found.len() - before).max(1)..];
                }
            }
            found
        });
        read.await.0
    }
}
