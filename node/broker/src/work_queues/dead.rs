//! Dead letters: moves exhausted jobs there, and serves the requests of operators.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use accounting::{Lane, Owner};
use mqtt::Message;
use state::{
    Address, Command, Failure, FeedId, Record, RecordSource as _, Unchanged, WorkCommand, WorkQueue,
};
use tracing::warn;

use super::WorkQueues;
use crate::SinkError;
use crate::log::Sponsor;

/// Jobs or dead letters in one command, and their bytes. A single one may be larger.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 512 << 10;
/// The same for a page of jobs or dead letters in the API.
pub(super) const PAGE_BYTES: usize = 4 << 20;

#[derive(Clone, Debug)]
pub struct DeadLetter {
    pub id: u64,
    /// When it became one, milliseconds since the Unix epoch.
    pub failed_ms: u64,
    pub failure: Failure,
    pub message: Arc<Message>,
}

impl WorkQueues {
    /// Turns the queue's exhausted jobs into dead letters.
    pub(super) async fn bury(&self, name: &Arc<str>) {
        while let Ok(queue) = self.get(name) {
            // A missing record postpones only its own job.
            let missing = self.backlogs.missing();
            let is_readable =
                |position: &u64| !missing.contains(Address { feed: queue.feed, position: *position });
            let ids: Vec<u64> = queue.exhausted().filter(is_readable).take(BATCH).collect();
            let records = self
                .read(&Owner::Queue(name.clone()), queue.feed, ids, BATCH_BYTES)
                .await
                .unwrap_or_default();
            let Some((_, first)) = records.first() else { return };
            let jobs = records.iter().map(|(id, r)| (*id, r.message.clone(), r.date_ms())).collect();
            let bury = WorkCommand::Bury { name: name.clone(), feed: queue.feed, jobs };
            self.node.report_date();
            let sponsor = Sponsor::owner(Owner::Queue(name.clone()));
            if self.node.log.submit_and_wait(sponsor, Command::WorkQueue(bury)).await.is_err() {
                return;
            }
            if self.warnings.permit().is_some() {
                let topic = first.message.topic();
                warn!(
                    queue = &**name,
                    jobs = records.len(),
                    topic,
                    "jobs became dead letters; see `rookery queue dead ls`"
                );
            }
        }
    }

    /// Reads these records up to the first that cannot be read, or that reaches `max_bytes` or the memory of `owner`.
    async fn read(
        &self,
        owner: &Owner,
        feed: FeedId,
        ids: Vec<u64>,
        max_bytes: usize,
    ) -> io::Result<Vec<(u64, Arc<Record>)>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let read =
            self.backlogs.read_page(owner, Lane::Indexed, max_bytes as u64, move |backlogs, memory| {
                let (mut records, mut bytes) = (Vec::new(), 0);
                for id in ids {
                    match backlogs.store().read(feed, id..id + 1, 0) {
                        Ok(found) => records.extend(found.into_iter().map(|record| (id, record))),
                        Err(error) if records.is_empty() => return Err(error),
                        Err(_) => break,
                    }
                    bytes += records.last().map_or(0, |(_, record)| record.message.size_bytes());
                    if bytes as u64 >= memory.bytes() {
                        break;
                    }
                }
                Ok(records)
            });
        read.await.0
    }

    async fn letters(
        &self,
        name: &str,
        queue: &WorkQueue,
        ids: Range<u64>,
        max: usize,
        bytes: usize,
    ) -> io::Result<Vec<DeadLetter>> {
        let present = queue.dead.ranges_from(ids.start).flatten().take_while(|id| *id < ids.end);
        let records = self
            .read(&Owner::Queue(name.into()), queue.dead.feed, present.take(max).collect(), bytes)
            .await?;
        let letter = |(id, record): (u64, Arc<Record>)| {
            let failure = record.annotation.as_ref().and_then(|annotation| annotation.failure.clone());
            let failure = failure.ok_or_else(|| io::Error::other("a dead letter has no reason"))?;
            Ok(DeadLetter { id, failed_ms: record.date_ms(), failure, message: record.message.clone() })
        };
        records.into_iter().map(letter).collect()
    }

    /// Up to `max` dead letters with ids from `from` on, the oldest first. A page may be short before the end.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn dead_letters(
        &self,
        name: &str,
        from: u64,
        max: usize,
    ) -> Result<Vec<DeadLetter>, SinkError> {
        Ok(self.letters(name, &*self.get(name)?, from..u64::MAX, max, PAGE_BYTES).await?)
    }

    /// # Errors
    /// See [`SinkError`].
    pub async fn dead_letter(&self, name: &str, id: u64) -> Result<DeadLetter, SinkError> {
        let mut letters = self.dead_letters(name, id, 1).await?;
        Ok(letters.pop().filter(|letter| letter.id == id).ok_or(Unchanged::NotFound)?)
    }

    /// Turns one dead letter, or all that exist now, into new jobs with all their attempts and no expiry. Returns how many.
    ///
    /// # Errors
    /// See [`SinkError`]. Some may have been redriven.
    pub async fn redrive(&self, name: &str, only: Option<u64>) -> Result<u64, SinkError> {
        // Jobs that fail again meanwhile are not redriven twice.
        let end = self.get(name)?.dead.ranges().last().map_or(0, |range| range.end);
        let (mut ids, mut count) = (only.map_or(0..end, |id| id..id.saturating_add(1)), 0);
        loop {
            let queue = self.get(name)?;
            let letters = self.letters(name, &queue, ids.clone(), BATCH, BATCH_BYTES).await?;
            let Some(last) = letters.last() else {
                return if only.is_some() && count == 0 {
                    Err(Unchanged::NotFound.into())
                } else {
                    Ok(count)
                };
            };
            ids.start = last.id + 1;
            let renewed = |letter: &DeadLetter| {
                Arc::new(Message { expires_at_ms: 0, ..Message::clone(&letter.message) })
            };
            let letters = letters.iter().map(|letter| (letter.id, renewed(letter))).collect();
            let redrive = WorkCommand::Redrive { name: name.into(), feed: queue.feed, letters };
            count += self.node.change_sink(Command::WorkQueue(redrive)).await?;
        }
    }

    /// Discards one dead letter, or all. Returns how many.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn purge_dead(&self, name: &str, only: Option<u64>) -> Result<u64, SinkError> {
        let queue = self.get(name)?;
        let (feed, all) = (queue.feed, queue.dead.size());
        let only = match only {
            Some(id) => match self.dead_letter(name, id).await {
                // Its size is unknown, so it counts as an average one.
                Err(SinkError::Unreadable(_)) => Some((id, (all.bytes / all.messages.max(1)) as u32)),
                letter => Some((id, letter?.message.size_bytes() as u32)),
            },
            None => None,
        };
        self.node
            .change_sink(Command::WorkQueue(WorkCommand::PurgeDead { name: name.into(), feed, only }))
            .await
    }
}
