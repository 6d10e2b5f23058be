//! One persistent session.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};

use super::limits::{QueueLimits, RESERVE_AHEAD, RESERVED_MAX, SHARED_AHEAD};
use super::nodes::EpochId;
use super::queue::{Entry, Extra, Queue};
use super::queue_memory::{QueueMemory, QueuedMessage};
use super::replay::{Replay, Replayed, Replays};
use super::retained::Retained;
use super::subscribers::Sub;
use super::{Incarnation, Will};

/// A moment that never comes.
pub(super) const NEVER: u64 = u64::MAX;

#[derive(Clone, Debug)]
pub(super) struct Session {
    pub incarnation: Incarnation,
    /// The epoch that has the connection; it may have ended and not been swept yet.
    pub owner: Option<EpochId>,
    /// Session Expiry Interval, seconds; `u32::MAX`: never.
    pub expiry_s: u32,
    pub receive_maximum: u16,
    /// Without an owner: when the session ends, by the session clock.
    pub expires_at_ms: u64,
    /// With an owner: the connection's will. Without: one that waits for `will_at_ms`.
    pub will: Option<Arc<Will>>,
    /// Without an owner: when the will fires, by the session clock.
    pub will_at_ms: u64,
    pub subs: BTreeMap<Box<str>, Sub>,
    pub queue: Queue,
    /// Retained messages that are still to be queued.
    pub replaying: Option<Box<Replaying>>,
    /// Packet ids of the client's own QoS 2 publishes whose PUBREL has not arrived.
    pub received: BTreeSet<u16>,
}

/// Retained messages on their way into a session's queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Replaying {
    pub replays: Replays,
    /// The owner was asked for a `Command::Replay` that has not arrived.
    pub asked: bool,
}

impl Session {
    pub(super) fn new(incarnation: Incarnation, receive_maximum: u16) -> Self {
        Self {
            incarnation,
            owner: None,
            expiry_s: 0,
            receive_maximum,
            expires_at_ms: NEVER,
            will: None,
            will_at_ms: NEVER,
            subs: BTreeMap::new(),
            queue: Queue::default(),
            replaying: None,
            received: BTreeSet::new(),
        }
    }

    /// A session for a client that has never connected.
    pub(super) fn prepared() -> Self {
        Self::new(0, 1)
    }

    /// Whether no client has had it yet.
    pub(super) fn is_prepared(&self) -> bool {
        self.incarnation == 0
    }

    /// The connection ended at `at_ms`: the session's expiry interval and the delay of its will begin. The
    /// will fires after its delay or when the session ends, whichever comes first [MQTT-3.1.3.2.2].
    pub(super) fn disown(&mut self, at_ms: u64) {
        self.owner = None;
        self.expires_at_ms = after(at_ms, self.expiry_s);
        self.will_at_ms = match &self.will {
            Some(will) => at_ms.saturating_add(u64::from(will.delay_s) * 1000).min(self.expires_at_ms),
            None => NEVER,
        };
    }

    /// Postpones what is due without an owner.
    pub(super) fn postpone(&mut self, by_ms: u64) {
        // `NEVER` stays as it is.
        self.expires_at_ms = self.expires_at_ms.saturating_add(by_ms);
        self.will_at_ms = self.will_at_ms.saturating_add(by_ms);
    }

    /// When a session without an owner expires or its will fires, whichever comes first.
    pub(super) fn deadline_ms(&self) -> Option<u64> {
        let at = self.expires_at_ms.min(self.will_at_ms);
        (self.owner.is_none() && at != NEVER).then_some(at)
    }

    /// Whether there are retained messages to queue, and room for them.
    pub(super) fn can_queue_retained(&self, limits: &QueueLimits) -> bool {
        self.replaying.is_some() && self.queue.has_room_for_retained(limits)
    }

    /// Replaces the filter's replay: `None` ends it.
    pub(super) fn set_replay(&mut self, filter: &str, replay: Option<Replay>) {
        if replay.is_some() || self.replaying.is_some() {
            let replaying = self.replaying.get_or_insert_default();
            replaying.replays.set(filter, replay);
            if replaying.replays.is_empty() {
                self.replaying = None;
            }
        }
    }

    /// The `Command::Replay` that the owner was asked for has arrived, or there is a new owner to ask.
    pub(super) fn replay_answered(&mut self) {
        if let Some(replaying) = &mut self.replaying {
            replaying.asked = false;
        }
    }

    /// Queues retained messages of the session's replays while the queue has room and `visits` last.
    pub(super) fn queue_retained(
        &mut self,
        retained: &Retained,
        client: &str,
        queue_memory: &Arc<QueueMemory>,
        limits: &QueueLimits,
        clock_ms: u64,
        visits: &mut usize,
    ) {
        let Self { replaying: Some(replaying), queue, .. } = self else { return };
        let replays = &mut replaying.replays;
        retained.resume(replays, client, clock_ms, visits, &mut |replayed| {
            let has_room = queue.has_room_for_retained(limits);
            if has_room {
                queue.push_retained(entry(replayed, queue_memory));
            }
            has_room
        });
        if replays.is_empty() {
            self.replaying = None;
        }
    }

    /// Queues the first message of a subscription to a topic of presence.
    pub(super) fn queue_present(
        &mut self,
        present: Replayed<'_>,
        queue_memory: &Arc<QueueMemory>,
        limits: &QueueLimits,
        clock_ms: u64,
    ) {
        self.queue.push(entry(present, queue_memory), limits, clock_ms);
    }

    /// Queues a topic's retained message early if a replay still has to send it, before a newer message of
    /// that topic is queued. (A newer one with RETAIN has replaced it.)
    pub(super) fn queue_retained_of(
        &mut self,
        newer: &Message,
        retained: &Retained,
        client: &str,
        queue_memory: &Arc<QueueMemory>,
        limits: &QueueLimits,
        clock_ms: u64,
    ) {
        let Self { replaying: Some(replaying), queue, .. } = self else { return };
        if newer.retain {
            return;
        }
        retained.catch_up(&mut replaying.replays, &newer.topic, client, clock_ms, &mut |replayed| {
            queue.accepts(replayed.message.size_bytes(), limits, clock_ms)
                && queue.push(entry(replayed, queue_memory), limits, clock_ms)
        });
    }

    /// Whether the client has room for a message of a shared subscription that any member may get.
    pub(super) fn has_credit(&self) -> bool {
        self.queue.len() < usize::from(self.receive_maximum) + SHARED_AHEAD
    }

    /// The filters of its shared subscriptions.
    pub(super) fn shared_filters(&self) -> impl Iterator<Item = &str> {
        // '0' follows '/'.
        let bounds = (Bound::Included("$share/"), Bound::Excluded("$share0"));
        self.subs.range::<str, _>(bounds).map(|(filter, _)| &**filter)
    }

    /// How many deliveries may have a position: the client's own window and some beyond it.
    pub(super) fn reserved_max(&self) -> usize {
        (usize::from(self.receive_maximum) + RESERVE_AHEAD).min(RESERVED_MAX)
    }
}

fn entry(replayed: Replayed<'_>, queue_memory: &Arc<QueueMemory>) -> Entry {
    let ids = std::iter::once(replayed.subscription_id).filter(|id| *id != 0).collect();
    let queued_message = QueuedMessage::new(Arc::clone(replayed.message), queue_memory);
    Entry::new(queued_message, replayed.qos, true, Extra { ids, ..Extra::default() })
}

/// `at_ms` plus an expiry interval in seconds.
pub(super) fn after(at_ms: u64, expiry_s: u32) -> u64 {
    if expiry_s == u32::MAX { NEVER } else { at_ms.saturating_add(u64::from(expiry_s) * 1000) }
}
