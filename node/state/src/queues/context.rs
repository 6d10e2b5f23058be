//! The bounds under which a command changes queues, and what it has dropped from them.

use super::{Entry, Queues};
use crate::context::Context;
use crate::limits::{QueueLimits, UNDER_PRESSURE};
use crate::{Cluster, ConsumerId, DropReason, Dropped, Effect, Offset, Size};

pub(crate) struct QueueContext {
    /// Of the command's origin.
    pub limits: QueueLimits,
    /// Of what has a position.
    pub(super) window_limits: QueueLimits,
    pub has_store: bool,
    pub(super) is_memory_short: bool,
    pub clock_ms: u64,
    /// The offset of the next record.
    pub(super) next_offset: Offset,
    pub(super) evicted: u64,
    pub(super) expired: u64,
    topic: Option<Box<str>>,
}

impl QueueContext {
    #[inline]
    pub(crate) fn new(cluster: &Cluster, queues: &Queues, cx: &Context) -> Self {
        let has_store = cluster.has_store();
        let when_full = if has_store { cx.when_full } else { cx.limits.queue.when_full };
        Self {
            limits: QueueLimits { when_full, ..cx.limits.queue },
            window_limits: cluster.reserved_limits(cx.limits.queue),
            has_store,
            is_memory_short: cluster.pressure().memory,
            clock_ms: cluster.clock_ms(),
            next_offset: queues.feeds.counters.next_offset,
            evicted: 0,
            expired: 0,
            topic: None,
        }
    }

    /// What one queue may hold in memory, if it may hold `usually` without memory pressure.
    pub(super) fn memory_max(&self, usually: Size) -> Size {
        if self.is_memory_short { UNDER_PRESSURE } else { usually }
    }

    /// Counts an entry that leaves a queue without being delivered. Returns false if it had expired.
    pub(super) fn note_dropped(&mut self, entry: &Entry) -> bool {
        if entry.is_revoked() {
            return false;
        }
        let is_evicted = !entry.is_expired(self.clock_ms);
        *(if is_evicted { &mut self.evicted } else { &mut self.expired }) += 1;
        if self.topic.is_none() {
            self.topic = entry.topic();
        }
        is_evicted
    }

    pub(crate) fn note_evicted(&mut self, count: u64) {
        self.evicted += count;
    }

    /// Reports what was dropped since the last call, all of it from the queue of `consumer`.
    #[inline]
    pub(crate) fn report(&mut self, consumer: impl FnOnce() -> ConsumerId, effects: &mut Vec<Effect>) {
        if self.evicted == 0 && self.expired == 0 {
            return;
        }
        let (evicted, expired) = (std::mem::take(&mut self.evicted), std::mem::take(&mut self.expired));
        // With both kinds, it is not known which one the topic belongs to.
        let (consumer, topic) = (consumer(), self.topic.take().filter(|_| evicted == 0 || expired == 0));
        for (reason, count) in [(DropReason::QueueFull, evicted), (DropReason::MessageExpired, expired)] {
            if count > 0 {
                let (consumer, topic) = (consumer.clone(), topic.clone());
                effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic }));
            }
        }
    }
}
