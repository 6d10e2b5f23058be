//! Reads a flow's backlog in the cluster: first what an older release has left in its session, then its queue.
//!
//! The queue needs no claim. All nodes derive its reader from the log, and a late acknowledgement is still true.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker::Consumed;
use flows::{Arrival, Cluster as _, Id, Waiting, WorkerQueue, envelope};
use futures::future::{BoxFuture, FutureExt as _, pending};
use state::shared::key_of;
use state::{FeedId, FlowAction, IdRanges, QueueSeq, Record, Size, flow_queue};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::warn;
use util::env;
use util::rate_limit::RateLimit;

use super::acknowledger::Acknowledger;
use super::session::{CHECK_INTERVAL, Session};

const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A reader that is cut off for longer gives its messages up. An election alone must not make it send them twice.
const CUT_OFF_MS: u64 = 5_000;
/// The worker has an entry for each message that has overtaken a held one. It starts over after this many, which frees them.
const OVERTAKING_MAX: u64 = 25_000;
const WARNING_INTERVAL_MS: u64 = 10_000;

type Reading = BoxFuture<'static, io::Result<(Vec<Arc<Record>>, IdRanges)>>;

/// The queue, while this node reads it.
struct Cursor {
    feed: FeedId,
    next: u64,
    /// The positions that were finished out of order before this cursor began.
    skipped: u64,
    appended: Arc<Notify>,
    /// The place behind each message that is not done.
    open: VecDeque<Size>,
    /// With its first position. Survives the worker's interruptions.
    reading: Option<(u64, Reading)>,
    /// Started by the first acknowledgement, so that an idle flow has no task.
    acknowledger: Option<Acknowledger>,
}

pub(super) struct QueueReader {
    session: Session,
    queue: Arc<str>,
    cursor: Option<Cursor>,
    /// The positions in the session of messages that are not done. Those at QoS 0 have none.
    open_in_session: VecDeque<Option<QueueSeq>>,
    /// Counts the session's messages at QoS 0.
    passed: u64,
    warnings: RateLimit,
}

/// What one attempt to read gives.
enum Step {
    Messages(Vec<Waiting>),
    Again,
    Lost,
}

impl QueueReader {
    pub fn new(session: Session) -> Self {
        let (queue, warnings) = (flow_queue(&session.flow), RateLimit::new(WARNING_INTERVAL_MS));
        Self { session, queue, cursor: None, open_in_session: VecDeque::new(), passed: 0, warnings }
    }

    /// Another node reads now, and gets what is not done.
    fn forget(&mut self) {
        (self.session.consumer, self.cursor) = (None, None);
        self.open_in_session.clear();
    }

    /// Whether this node has to give up what it has read: the queue is removed or purged, has another reader, or
    /// has reached [`OVERTAKING_MAX`].
    fn has_lost(&self, cursor: &Cursor) -> bool {
        let broker = self.session.broker();
        let is_removed = broker.state().work_queues().get(&self.queue).is_none_or(|queue| {
            let head = queue.oldest().unwrap_or(queue.enqueued());
            queue.feed != cursor.feed
                || queue.holes.count() > cursor.skipped + OVERTAKING_MAX
                || cursor.open.front().is_some_and(|behind| behind.messages <= head)
        });
        is_removed
            || !self.session.is_reader()
            || (!broker.node.may_acknowledge() && broker.gate.without_lease_ms() > CUT_OFF_MS)
    }

    async fn read_session(&mut self, max: usize) -> Step {
        let Some(consumer) = &mut self.session.consumer else {
            self.session.try_claim().await;
            return Step::Again;
        };
        match timeout(CHECK_INTERVAL, consumer.next(max)).await {
            Ok(Ok(messages)) => {
                Step::Messages(messages.into_iter().map(|one| self.of_session(one)).collect())
            }
            Ok(Err(_)) => Step::Lost,
            Err(_)
                if self.open_in_session.is_empty()
                    && !self.session.queues.uses_session(&self.session.flow) =>
            {
                Step::Lost
            }
            Err(_) => Step::Again,
        }
    }

    fn of_session(&mut self, consumed: Consumed) -> Waiting {
        let now_ms = env::wall_ms();
        self.open_in_session.push_back(consumed.seq);
        let index = consumed.seq.unwrap_or_else(|| {
            self.passed += 1;
            // Far above all positions, and different after each start.
            (1 << 63) | (now_ms << 20) | (self.passed & 0xf_ffff)
        });
        let id = Id { node: key_of(&self.session.client), epoch: consumed.origin.into(), index };
        Waiting::unfiltered(
            id,
            Arc::new(Arrival::new(now_ms.saturating_sub(consumed.age_ms), consumed.message)),
        )
    }

    async fn read_queue(&mut self, max: usize, max_bytes: usize) -> Step {
        if self.cursor.as_ref().is_some_and(|cursor| self.has_lost(cursor)) {
            return Step::Lost;
        }
        let broker = self.session.broker().clone();
        let extent = broker.state().work_queues().get(&self.queue).map(|queue| {
            let positions = queue.oldest().unwrap_or(queue.enqueued())..queue.enqueued();
            (queue.feed, positions, queue.ids.clone(), queue.holes.clone())
        });
        let is_reader = self.cursor.is_some() || self.session.is_reader();
        let Some((feed, positions, ids, holes)) = extent.filter(|_| is_reader) else {
            match self.session.queues.has_queues() {
                true => self.session.changed().await,
                // The session may come into use.
                false => drop(timeout(CHECK_INTERVAL, self.session.changed()).await),
            }
            return Step::Again;
        };
        if !broker.node.may_acknowledge() {
            // Another node may be the reader by now.
            sleep(LEASE_POLL_INTERVAL).await;
            return Step::Again;
        }
        let Some(cursor) = &mut self.cursor else {
            let appended = broker.flow_queues.watch(feed);
            let open = VecDeque::new();
            self.cursor = Some(Cursor {
                feed,
                next: 0,
                skipped: holes.count(),
                appended,
                open,
                reading: None,
                acknowledger: None,
            });
            // What was appended before the watch began is not in `positions`.
            return Step::Again;
        };
        // A purge, or the last acknowledgement of the previous reader, may have moved the head.
        let positions = holes.first_run(cursor.next.max(positions.start)..positions.end);
        cursor.reading.take_if(|(start, _)| *start != positions.start);
        if cursor.reading.is_none() && positions.is_empty() {
            let has_open = !cursor.open.is_empty();
            tokio::select! {
                biased;
                () = cursor.appended.notified() => {}
                () = self.session.changed() => {}
                () = sleep(CHECK_INTERVAL), if has_open => {}
            }
            return Step::Again;
        }
        let read = || start_reading(&self.session, feed, positions, ids, max, max_bytes);
        let (_, reading) = cursor.reading.get_or_insert_with(read);
        let records = reading.await;
        cursor.reading = None;
        match records {
            Ok((records, ids)) => {
                let tracks_births = broker.state().tracks_births();
                Step::Messages(cursor.take(&self.session.client, &records, &ids, tracks_births))
            }
            Err(error) => {
                if self.warnings.permit().is_some() {
                    warn!(flow = %self.session.flow, %error, "cannot read a flow's queue until it is repaired");
                }
                sleep(CHECK_INTERVAL).await;
                Step::Again
            }
        }
    }
}

impl Cursor {
    fn take(
        &mut self,
        client: &str,
        records: &[Arc<Record>],
        ids: &IdRanges,
        tracks_births: bool,
    ) -> Vec<Waiting> {
        let messages = records.iter().filter_map(|record| {
            let (at, at_ms) = (record.target(self.feed)?.at, record.date_ms());
            self.open.push_back(at + Size::of(record.message.size_bytes()));
            self.next = at.messages + 1;
            let id = message_id(client, ids, at.messages, at_ms);
            let message = record.message.clone();
            // A birth position shows as a property of dead letters, so there is none unless a flow needs it.
            Some(if tracks_births {
                envelope::open_stored(client, id, at_ms, message, record.offset)
            } else {
                envelope::open(client, id, at_ms, message)
            })
        });
        messages.collect()
    }
}

/// Messages that an older release has queued have no salt, and rely on the timestamp when positions repeat.
pub(super) fn message_id(client: &str, ids: &IdRanges, position: u64, at_ms: u64) -> Id {
    Id { node: key_of(client) ^ ids.salt(position), epoch: at_ms, index: position }
}

/// Reads the first `max` of `positions`. The read runs whether or not the result is polled.
fn start_reading(
    session: &Session,
    feed: FeedId,
    positions: Range<u64>,
    ids: IdRanges,
    max: usize,
    max_bytes: usize,
) -> (u64, Reading) {
    let start = positions.start;
    let positions = start..positions.end.min(start + max as u64);
    let records = session.broker().flow_queues.read(&session.flow, feed, positions, max_bytes);
    (start, Box::pin(async move { Ok((records.await?, ids)) }))
}

fn start_acknowledger(session: &Session, feed: FeedId) -> Acknowledger {
    let (queues, flow) = (session.queues.clone(), session.flow.clone());
    let flow_id = session.flow_id;
    Acknowledger::new(move |to| {
        queues.apply(&flow, flow_id, FlowAction::Advance { feed, to }).map(drop).boxed()
    })
}

impl WorkerQueue for QueueReader {
    fn begin(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (queues, flow) = (self.session.queues.clone(), self.session.flow.clone());
            loop {
                let is_needed = queues.uses_session(&flow);
                if self.open_in_session.is_empty() && !is_needed {
                    self.session.consumer = None;
                }
                if is_needed && self.session.consumer.is_none() {
                    self.session.try_claim().await;
                } else if is_needed {
                    sleep(CHECK_INTERVAL).await;
                } else {
                    return;
                }
            }
        })
    }

    fn next(&mut self, max: usize, max_bytes: usize) -> BoxFuture<'_, Option<Vec<Waiting>>> {
        Box::pin(async move {
            loop {
                let is_in_session = self.session.consumer.is_some()
                    || (self.cursor.is_none() && self.session.queues.uses_session(&self.session.flow));
                match if is_in_session {
                    self.read_session(max).await
                } else {
                    self.read_queue(max, max_bytes).await
                } {
                    Step::Messages(messages) => return Some(messages),
                    Step::Again => {}
                    Step::Lost => {
                        self.forget();
                        return None;
                    }
                }
            }
        })
    }

    fn prefetch(&mut self, max: usize, max_bytes: usize) {
        let Some(cursor) = self.cursor.as_mut().filter(|cursor| cursor.reading.is_none()) else { return };
        let state = self.session.broker().state();
        let Some(queue) = state.work_queues().get(&self.queue).filter(|queue| queue.feed == cursor.feed)
        else {
            return;
        };
        let head = queue.oldest().unwrap_or(queue.enqueued());
        let positions = queue.holes.first_run(cursor.next.max(head)..queue.enqueued());
        // Only within a backlog: at its tail, a later read gets more messages.
        if positions.end.saturating_sub(positions.start) >= max as u64 {
            let ids = queue.ids.clone();
            drop(state);
            cursor.reading = Some(start_reading(&self.session, cursor.feed, positions, ids, max, max_bytes));
        }
    }

    fn done(&mut self, count: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // After a failure this node is no longer the reader, which `next` and `lost` find out.
            if let Some(Cursor { feed, open, acknowledger, .. }) = &mut self.cursor {
                if let Some(to) = open.drain(..count.min(open.len())).next_back() {
                    acknowledger
                        .get_or_insert_with(|| start_acknowledger(&self.session, *feed))
                        .advance(to)
                        .await;
                }
            } else if let Some(consumer) = &self.session.consumer {
                let open = &mut self.open_in_session;
                let _ =
                    consumer.done(&open.drain(..count.min(open.len())).flatten().collect::<Vec<_>>()).await;
            }
        })
    }

    fn done_early(&mut self, offsets: &[usize]) {
        let Some(Cursor { feed, open, .. }) = &self.cursor else { return };
        let runs = offsets.chunk_by(|offset, next| offset + 1 == *next);
        let ranges =
            runs.filter_map(|run| Some(*open.get(run.first()?.checked_sub(1)?)?..*open.get(*run.last()?)?));
        self.session.queues.finish_ahead(&self.session.flow, self.session.flow_id, *feed, ranges.collect());
    }

    fn flush(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(Cursor { acknowledger: Some(acknowledger), .. }) = &mut self.cursor {
                acknowledger.flush().await;
            }
        })
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match (&self.session.consumer, self.cursor.is_some()) {
                (Some(consumer), _) => consumer.ended().await,
                (None, true) => {
                    while self.cursor.as_ref().is_some_and(|cursor| !self.has_lost(cursor)) {
                        let _ = timeout(CHECK_INTERVAL, self.session.changed()).await;
                    }
                }
                (None, false) => pending().await,
            }
            self.forget();
        })
    }
}
