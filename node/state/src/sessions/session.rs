//! One persistent session.

use std::num::NonZeroU64;
use std::ops::Bound;
use std::sync::Arc;

use mqtt::Message;
use mqtt::topic::parse_share;
use serde::{Deserialize, Serialize};

use super::receipts::Receipts;
use super::subs::Subs;
use super::will::Will;
use crate::backlog::feeds::Feeds;
use crate::cluster::nodes::EpochId;
use crate::compact::{Sparse, Vacant};
use crate::limits::{ASSIGNED_IN_MEMORY, QueueLimits, RESERVE_AHEAD, RESERVED_MAX, SHARED_AHEAD};
use crate::queues::{Entry, Queue, QueueContext, Queues};
use crate::retained::{Retained, Search};
use crate::{Claim, Claimant, Cluster, Incarnation, Replay, Replayed, Replays};

/// A moment that never comes.
pub(crate) const NEVER: u64 = u64::MAX;

/// The session table counts and indexes the owner, will, expiry and subscriptions, so change them only through
/// [`Sessions::update`](super::Sessions::update).
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) last_claim: LastClaim,
    /// The epoch that has the connection; it may have ended and not been swept yet.
    pub(crate) owner: Option<EpochId>,
    /// Session Expiry Interval, seconds; `u32::MAX`: never.
    pub(crate) expiry_s: u32,
    pub(super) receive_maximum: u16,
    /// Without an owner: when the session ends, by the session clock.
    pub(crate) expires_at_ms: u64,
    pub(crate) subs: Subs,
    pub queue: Queue,
    pub(crate) unfinished: Sparse<Unfinished>,
    /// The topic index lists its subscriptions as parked. Only while it [can be](Self::can_park).
    pub(crate) is_parked: bool,
}

/// State that most offline sessions lack.
#[derive(Clone, Debug)]
pub(crate) struct Unfinished {
    /// With an owner: the connection's will. Without: one that waits for `will_at_ms`.
    pub will: Option<Arc<Will>>,
    /// Without an owner: when the will fires, by the session clock.
    pub will_at_ms: u64,
    /// Retained messages that are still to be queued.
    pub replaying: Option<Box<Replaying>>,
    pub received: Receipts,
}

impl Vacant for Unfinished {
    fn empty() -> &'static Self {
        static EMPTY: Unfinished =
            Unfinished { will: None, will_at_ms: NEVER, replaying: None, received: Receipts::EMPTY };
        &EMPTY
    }

    fn is_empty(&self) -> bool {
        self.will.is_none()
            && self.will_at_ms == NEVER
            && self.replaying.is_none()
            && self.received.is_empty()
    }
}

/// The most recent claim of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastClaim {
    /// An operator prepared the session for a client that has never connected.
    Never,
    Incarnation(NonZeroU64),
}

/// Claims count from 1. Snapshots, commands and listings have 0 for [`LastClaim::Never`].
impl From<Incarnation> for LastClaim {
    fn from(incarnation: Incarnation) -> Self {
        NonZeroU64::new(incarnation).map_or(Self::Never, Self::Incarnation)
    }
}

/// Retained messages on their way into a session's queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replaying {
    pub replays: Replays,
    /// The owner was asked for a `Command::Replay` that has not arrived.
    pub asked: bool,
}

impl Session {
    /// A session that no client has claimed yet.
    pub(crate) fn new() -> Self {
        Self {
            last_claim: LastClaim::Never,
            owner: None,
            expiry_s: 0,
            receive_maximum: 1,
            expires_at_ms: NEVER,
            subs: Subs::default(),
            queue: Queue::default(),
            unfinished: Sparse::default(),
            is_parked: false,
        }
    }

    #[inline]
    pub(crate) fn owner(&self) -> Option<EpochId> {
        self.owner
    }

    pub(crate) fn expiry_s(&self) -> u32 {
        self.expiry_s
    }

    /// `None`: it is connected, or never expires.
    pub(crate) fn expires_at_ms(&self) -> Option<u64> {
        Some(self.expires_at_ms).filter(|at| *at != NEVER)
    }

    pub(crate) fn receive_maximum(&self) -> u16 {
        self.receive_maximum
    }

    pub(crate) fn subs(&self) -> &Subs {
        &self.subs
    }

    pub(crate) fn will(&self) -> Option<&Arc<Will>> {
        self.unfinished.will.as_ref()
    }

    pub(crate) fn take_will(&mut self) -> Option<Arc<Will>> {
        self.unfinished.edit_if_any(|unfinished| {
            unfinished.will_at_ms = NEVER;
            unfinished.will.take()
        })
    }

    pub(crate) fn replaying(&self) -> Option<&Replaying> {
        self.unfinished.replaying.as_deref()
    }

    /// Sends new messages to the feeds of its subscriptions.
    pub(crate) fn follow(&mut self, feeds: &mut Feeds) {
        let subs = self.subs.iter().map(|(filter, sub)| (filter, *sub));
        self.queue
            .follow(subs.filter(|(filter, sub)| sub.is_durable() && parse_share(filter).is_none()), feeds);
    }

    /// See [`Receipts::doubt`].
    pub(crate) fn doubt_receipts(&mut self) {
        self.unfinished.edit_if_any(|unfinished| unfinished.received.doubt());
    }

    /// Whether a publish has nothing to do for this session but to append to the feeds.
    pub(crate) fn can_park(&self) -> bool {
        self.owner.is_none() && self.queue.is_following() && self.replaying().is_none()
    }

    #[inline]
    pub(crate) fn incarnation(&self) -> Incarnation {
        match self.last_claim {
            LastClaim::Never => 0,
            LastClaim::Incarnation(incarnation) => incarnation.get(),
        }
    }

    /// Gives the session to the claiming connection.
    pub(crate) fn own(
        &mut self,
        owner: EpochId,
        incarnation: Incarnation,
        claim: &Claim,
        will: Option<Arc<Will>>,
    ) {
        debug_assert!(self.owner.is_none() && self.will().is_none(), "the previous owner was superseded");
        debug_assert!(incarnation > self.incarnation(), "incarnations grow");
        self.last_claim = incarnation.into();
        self.owner = Some(owner);
        self.expiry_s = claim.expiry_s;
        self.receive_maximum = match claim.claimant {
            Claimant::Client { receive_maximum } => receive_maximum.get(),
            // Only before `Cluster::allows_claims_for_nobody`.
            Claimant::Nobody => 1,
        };
        self.expires_at_ms = NEVER;
        self.unfinished.edit(|unfinished| (unfinished.will, unfinished.will_at_ms) = (will, NEVER));
        self.queue.claimed();
    }

    /// The connection ended at `at_ms`: the session's expiry interval and the delay of its will begin. The
    /// will fires after its delay or when the session ends, whichever comes first [MQTT-3.1.3.2.2].
    pub(crate) fn disown(&mut self, at_ms: u64) {
        self.owner = None;
        self.expires_at_ms = after(at_ms, self.expiry_s);
        self.unfinished.edit_if_any(|unfinished| {
            unfinished.will_at_ms = match &unfinished.will {
                Some(will) => at_ms.saturating_add(u64::from(will.delay_s) * 1000).min(self.expires_at_ms),
                None => NEVER,
            };
        });
    }

    /// Postpones what is due without an owner.
    pub(crate) fn postpone(&mut self, by_ms: u64) {
        // `NEVER` stays as it is.
        self.expires_at_ms = self.expires_at_ms.saturating_add(by_ms);
        self.unfinished.edit_if_any(|due| due.will_at_ms = due.will_at_ms.saturating_add(by_ms));
        self.queue.postpone_withheld(by_ms);
    }

    /// When a session without an owner expires or its will fires, whichever comes first.
    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        let at = self.expires_at_ms.min(self.unfinished.will_at_ms);
        (self.owner.is_none() && at != NEVER).then_some(at)
    }

    /// Whether there are retained messages to queue, and room for them.
    pub(crate) fn can_queue_retained(&self, limits: &QueueLimits) -> bool {
        self.replaying().is_some() && self.queue.has_room_for_retained(limits)
    }

    /// Replaces the filter's replay: `None` ends it.
    pub(crate) fn set_replay(&mut self, filter: &str, replay: Option<Replay>) {
        if replay.is_some() || self.replaying().is_some() {
            self.unfinished.edit(|unfinished| {
                unfinished.replaying.get_or_insert_default().replays.set(filter, replay);
                unfinished.replaying.take_if(|replaying| replaying.replays.is_empty());
            });
        }
    }

    /// Whether the owner was asked for a `Command::Replay` that has not arrived. A new owner is asked again.
    pub(crate) fn set_replay_asked(&mut self, asked: bool) {
        self.unfinished.edit_if_any(|unfinished| {
            if let Some(replaying) = &mut unfinished.replaying {
                replaying.asked = asked;
            }
        });
    }

    /// Queues retained messages of the session's replays while the queue has room and `visits` last.
    pub(crate) fn queue_retained(
        &mut self,
        retained: &Retained,
        client: &str,
        queues: &Queues,
        qcx: &QueueContext,
        search: Search,
        visits: &mut usize,
    ) {
        let Self { unfinished, queue, .. } = self;
        unfinished.edit_if_any(|unfinished| {
            let Some(replaying) = &mut unfinished.replaying else { return };
            retained.resume(&mut replaying.replays, client, qcx.clock_ms, search, visits, &mut |replayed| {
                let has_room = queue.has_room_for_retained(&qcx.limits);
                if has_room {
                    queue.append(entry(replayed, queues), qcx);
                }
                has_room
            });
            unfinished.replaying.take_if(|replaying| replaying.replays.is_empty());
        });
    }

    /// Queues the first message of a subscription to a topic of presence.
    pub(crate) fn queue_present(&mut self, present: Replayed<'_>, queues: &Queues, qcx: &mut QueueContext) {
        let entry = entry(present, queues);
        // A client can subscribe again and again without acknowledging.
        if qcx.has_store && self.queue.in_memory().exceeds(ASSIGNED_IN_MEMORY) {
            return self.queue.reject(&entry, qcx);
        }
        self.queue.push(entry, qcx);
    }

    /// Queues a topic's retained message early if a replay still has to send it, before a newer message of
    /// that topic is queued. (A newer one with RETAIN has replaced it.)
    pub(crate) fn queue_retained_of(
        &mut self,
        newer: &Message,
        retained: &Retained,
        client: &str,
        queues: &Queues,
        qcx: &mut QueueContext,
    ) {
        if newer.retain {
            return;
        }
        let Self { unfinished, queue, .. } = self;
        unfinished.edit_if_any(|unfinished| {
            let Some(replaying) = &mut unfinished.replaying else { return };
            retained.catch_up(&mut replaying.replays, newer.topic(), client, qcx.clock_ms, &mut |replayed| {
                queue.accepts(replayed.message.size_bytes(), qcx) && queue.push(entry(replayed, queues), qcx)
            });
        });
    }

    /// Whether the client has room for a message of a shared subscription that any member may get. One beyond its
    /// window would wait for this client while another member is free.
    pub(crate) fn has_credit(&self, cluster: &Cluster) -> bool {
        let ahead = if cluster.assigns_within_window() { 0 } else { SHARED_AHEAD };
        self.queue.len() < usize::from(self.receive_maximum) + ahead
    }

    /// The filters of its shared subscriptions.
    pub(crate) fn shared_filters(&self) -> impl Iterator<Item = &str> {
        // '0' follows '/'.
        let bounds = (Bound::Included("$share/"), Bound::Excluded("$share0"));
        self.subs.range(bounds).map(|(filter, _)| &**filter)
    }

    /// How many deliveries may have a position: the client's own window and some beyond it.
    pub(crate) fn reserved_max(&self) -> usize {
        (usize::from(self.receive_maximum) + RESERVE_AHEAD).min(RESERVED_MAX)
    }
}

fn entry(replayed: Replayed<'_>, queues: &Queues) -> Entry {
    let ids = std::iter::once(replayed.subscription_id).filter(|id| *id != 0).collect();
    Entry::new(queues.hold(replayed.message), replayed.qos, true, ids)
}

/// `at_ms` plus an expiry interval in seconds.
pub(crate) fn after(at_ms: u64, expiry_s: u32) -> u64 {
    if expiry_s == u32::MAX { NEVER } else { at_ms.saturating_add(u64::from(expiry_s) * 1000) }
}
