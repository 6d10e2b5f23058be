//! Trims one queue. The last retained message of a topic moves to the tail instead of being dropped, or the remote broker
//! would keep an outdated value indefinitely.

use std::io;
use std::sync::Arc;

use broker::{Broker, ChangeFailed};
use flows::{QueuePolicy, envelope};
use mqtt::Message;
use state::limits::FLOW_DEAD_SHARE;
use state::{FlowAction, FlowCommand, Record, Size, Unchanged, WorkQueue};
use tracing::warn;
use util::rate_limit::RateLimit;

use super::WARNING_INTERVAL_MS;
use super::allowance::disk_bytes;
use super::latest::LatestRetained;
use crate::flows::queues::client_of;
use crate::flows::reader::message_id;

/// A trim frees this fraction of the limit more than it must, because each one restarts the flow's worker.
const SLACK_DIVISOR: u64 = 12;
/// Retained messages may take this fraction of the limit. Without a bound, moving them would free nothing.
const RETAINED_DIVISOR: u64 = 2;
/// A trim ends early once it has this much to move, which bounds its commands.
const MOVED_BYTES_MAX: usize = 512 << 10;
/// Bounds the memory of one trim.
const REMOVED_MESSAGES_MAX: usize = 1 << 18;
const READ_MESSAGES_MAX: u64 = 4_096;
const READ_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum TrimError {
    #[error("cannot read its queue: {0}")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Change(#[from] ChangeFailed),
}

#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub message_bytes: u64,
    pub disk_bytes: u64,
}

impl Limit {
    fn admits(self, size: Size) -> bool {
        size.bytes <= self.message_bytes && disk_bytes(size) <= self.disk_bytes
    }

    fn map(self, scale: impl Fn(u64) -> u64) -> Self {
        Self { message_bytes: scale(self.message_bytes), disk_bytes: scale(self.disk_bytes) }
    }
}

/// The messages that leave the head of the queue.
#[derive(Default)]
struct Cut {
    /// The place behind each.
    places: Vec<Size>,
    /// The envelopes of those that move to the tail.
    moved: Vec<Arc<Message>>,
}

pub(super) struct QueueTrimmer {
    broker: Arc<Broker>,
    flow: Arc<str>,
    flow_id: u64,
    buffer_bytes: u64,
    latest: LatestRetained,
    /// Moved messages that a full disk has refused.
    refused: Vec<Arc<Message>>,
    warnings: RateLimit,
}

impl QueueTrimmer {
    pub fn new(broker: Arc<Broker>, flow: Arc<str>, flow_id: u64, buffer_bytes: u64) -> Self {
        let warnings = RateLimit::new(WARNING_INTERVAL_MS);
        Self {
            broker,
            flow,
            flow_id,
            buffer_bytes,
            latest: LatestRetained::default(),
            refused: Vec::new(),
            warnings,
        }
    }

    /// Returns the number of messages that have left the head of the queue.
    pub async fn trim(
        &mut self,
        queue: &WorkQueue,
        mut limit: Limit,
        policy: QueuePolicy,
    ) -> Result<usize, TrimError> {
        if !self.refused.is_empty() && !self.broker.state().cluster().is_out_of_disk(queue.feed) {
            self.requeue_refused().await?;
        }
        if queue.oldest().is_none_or(|head| head >= self.latest.end) {
            self.latest = LatestRetained::default();
        }
        limit.message_bytes -= queue.dead.size().bytes.min(self.buffer_bytes / FLOW_DEAD_SHARE);
        if limit.admits(queue.size()) {
            return Ok(0);
        }
        let Cut { places, moved } = self.plan(queue, limit, policy).await?;
        let (kept, dropped) = places.split_at(moved.len());
        // Appending first loses nothing in a crash. A full disk needs the room first.
        match self.requeue(&moved).await {
            Err(ChangeFailed::Unchanged(Unchanged::Full)) => self.refused.extend(moved),
            result => result?,
        }
        // Two steps, so that the count of dropped messages excludes the moved ones. In this order, a concurrent
        // acknowledgement cannot make it too low.
        for (places, drops) in [(kept, false), (dropped, true)] {
            if let Some(to) = places.last() {
                let advance = self.command(FlowAction::Advance { feed: queue.feed, to: *to });
                self.broker.flow_queues.apply(FlowCommand { drops, ..advance }).await?;
            }
        }
        Ok(places.len())
    }

    async fn plan(&mut self, queue: &WorkQueue, limit: Limit, policy: QueuePolicy) -> io::Result<Cut> {
        let mut cut = Cut::default();
        let Some(mut position) = queue.oldest() else { return Ok(cut) };
        self.latest.forget_before(position);
        let target = limit.map(|bytes| bytes - bytes / SLACK_DIVISOR);
        let retained_limit = limit.map(|bytes| bytes / RETAINED_DIVISOR);
        let mut remaining = queue.size();
        let mut abandoned = Size::default();
        let mut moved_bytes = 0;
        loop {
            let records = self.read(queue, position).await?;
            if records.is_empty() {
                return Ok(cut);
            }
            for (at, record) in records {
                let is_complete = target.admits(remaining)
                    || moved_bytes >= MOVED_BYTES_MAX
                    || cut.places.len() >= REMOVED_MESSAGES_MAX;
                position = at.messages + 1;
                // The newest message stays, whatever its size.
                if is_complete || position == queue.enqueued() {
                    return Ok(cut);
                }
                let size = Size::of(record.message.size_bytes());
                cut.places.push(at + size);
                if policy.mirrors_retained
                    && self.is_latest_retained(queue, at.messages, &record.message).await?
                {
                    if retained_limit.admits(self.latest.total() - abandoned) {
                        let envelope = self.envelope(queue, at.messages, &record);
                        moved_bytes += envelope.size_bytes();
                        cut.moved.push(envelope);
                        continue;
                    }
                    abandoned += size;
                    if self.warnings.permit().is_some() {
                        warn!(
                            flow = %self.flow,
                            "retained messages fill half of a flow's buffer: dropping the oldest, so the remote broker \
                             may keep outdated values. Raise flows.buffer_bytes or limits.max_backlog_bytes"
                        );
                    }
                }
                remaining.messages = remaining.messages.saturating_sub(1);
                remaining.bytes = remaining.bytes.saturating_sub(size.bytes);
            }
        }
    }

    /// Extends the index on demand, so a queue without retained messages is never scanned.
    async fn is_latest_retained(
        &mut self,
        queue: &WorkQueue,
        position: u64,
        message: &Message,
    ) -> io::Result<bool> {
        if !message.retain {
            return Ok(false);
        }
        loop {
            let records = self.read(queue, self.latest.end).await?;
            if records.is_empty() {
                return Ok(self.latest.is_latest(position, message.topic()));
            }
            for (at, record) in records {
                self.latest.push(at.messages, &record.message);
            }
        }
    }

    /// The next records with their places; none at the end of the queue.
    async fn read(&self, queue: &WorkQueue, from: u64) -> io::Result<Vec<(Size, Arc<Record>)>> {
        let run = queue.holes.first_run(from..queue.enqueued());
        if run.is_empty() {
            return Ok(Vec::new());
        }
        let positions = run.start..run.end.min(run.start + READ_MESSAGES_MAX);
        let records = self.broker.flow_queues.read(&self.flow, queue.feed, positions, READ_BYTES_MAX).await?;
        Ok(records.into_iter().filter_map(|record| Some((record.target(queue.feed)?.at, record))).collect())
    }

    /// Preserves the message's ID, time and expiry.
    fn envelope(&self, queue: &WorkQueue, position: u64, record: &Record) -> Arc<Message> {
        let client = client_of(&self.flow);
        let id = message_id(&client, &queue.ids, position, record.date_ms());
        let waiting =
            envelope::open_stored(&client, id, record.date_ms(), record.message.clone(), record.offset);
        envelope::seal(&client, &waiting, None)
    }

    async fn requeue_refused(&mut self) -> Result<(), ChangeFailed> {
        while let Some(message) = self.refused.last().cloned() {
            match self.requeue(&[message]).await {
                Ok(()) => self.refused.pop(),
                Err(ChangeFailed::Unchanged(Unchanged::Full)) => break,
                Err(error) => return Err(error),
            };
        }
        Ok(())
    }

    /// Appends the messages, except those that a later publish has superseded.
    async fn requeue(&self, moved: &[Arc<Message>]) -> Result<(), ChangeFailed> {
        let (mut deletions, mut values): (Vec<_>, Vec<_>) =
            moved.iter().cloned().partition(|message| message.payload().is_empty());
        deletions.retain(|deletion| self.retained(deletion.topic()).is_none());
        if !deletions.is_empty() {
            self.broker
                .flow_queues
                .apply(self.command(FlowAction::Enqueue { messages: deletions.clone() }))
                .await?;
            // `Enqueue` is unconditional, so a deletion may have landed behind a concurrent publish.
            values.extend(deletions.iter().filter_map(|deletion| self.retained(deletion.topic())));
        }
        if !values.is_empty() {
            self.broker
                .flow_queues
                .apply(self.command(FlowAction::EnqueueRetained { messages: values }))
                .await?;
        }
        Ok(())
    }

    fn retained(&self, topic: &str) -> Option<Arc<Message>> {
        let mut found = None;
        self.broker.state().retained().list(topic, "", |message| {
            found = Some(message.clone());
            true
        });
        found
    }

    fn command(&self, action: FlowAction) -> FlowCommand {
        FlowCommand::new(self.flow.clone(), self.flow_id, self.buffer_bytes, action)
    }
}
