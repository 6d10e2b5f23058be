//! Claims and their persistent sessions in snapshots.

use std::sync::Arc;

use arcstr::ArcStr;
use serde::{Deserialize, Serialize};

use super::receipts::{Digest, Receipts};
use super::session::{Replaying, Session, Unfinished};
use super::subs::Subs;
use super::{Claimed, CleanClaim};
use crate::cluster::nodes::{EpochId, Nodes};
use crate::cow::touch;
use crate::queues::{
    Corruption, OverflowItem, QueueDecoder, QueueEncoder, QueueItem, Queues, WithheldItem, WithholdingItem,
};
use crate::subscription::Sub;
use crate::{Incarnation, Will};

/// `S`: the subscriptions. The writer borrows the session's, which have the same encoding.
///
/// A new field of a session goes here, as `#[serde(skip)]` with a row in the table of fields.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ClaimItem<S> {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    pub owner: Option<EpochId>,
    pub will: Option<Arc<Will>>,
    /// `None`: a clean session.
    pub session: Option<SessionItem<S>>,
    pub overflow: Option<OverflowItem>,
    #[serde(skip)]
    pub receipt_digests: Vec<(u16, Digest)>,
    #[serde(skip)]
    pub receipts_in_doubt: Vec<(u16, Digest)>,
    #[serde(skip)]
    pub withheld: WithheldItem,
    #[serde(skip)]
    pub withholding: WithholdingItem,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SessionItem<S> {
    expiry_s: u32,
    receive_maximum: u16,
    expires_at_ms: u64,
    will_at_ms: u64,
    subs: S,
    queue: QueueItem,
    replaying: Option<Box<Replaying>>,
    received: Vec<u16>,
}

/// A claim whose filters borrow from the record that it was decoded from.
pub(crate) type BorrowedClaim<'a> = ClaimItem<Vec<(&'a str, Sub)>>;

impl Claimed {
    /// Loads what [`Self::item`] reads, one level of pointers at a time.
    pub(crate) fn prefetch<'a>(claims: impl Iterator<Item = &'a Self>) {
        let parts: Vec<_> = claims
            .filter_map(Self::session)
            .map(|session| (session.subs.iter(), session.queue.cursors()))
            .collect();
        let (mut filters, mut followed) = (Vec::with_capacity(parts.len()), Vec::with_capacity(parts.len()));
        for (mut subs, cursors) in parts {
            filters.extend(subs.next().map(|(filter, _)| filter));
            followed.extend(cursors);
        }
        touch(filters.into_iter().map(ArcStr::as_str));
        touch(followed.into_iter().filter_map(|cursors| cursors.filters().next()));
    }

    pub(crate) fn item(&self, client: &Arc<str>, queues: &QueueEncoder) -> ClaimItem<&Subs> {
        let will = match self {
            Self::Clean(claim) => claim.will(),
            Self::Persistent(session) => session.will(),
        };
        let session = self.session().map(|session| SessionItem {
            expiry_s: session.expiry_s,
            receive_maximum: session.receive_maximum,
            expires_at_ms: session.expires_at_ms,
            will_at_ms: session.unfinished.will_at_ms,
            subs: &session.subs,
            queue: queues.queue(&session.queue),
            replaying: session.unfinished.replaying.clone(),
            received: session.unfinished.received.packet_ids(),
        });
        let receipts = self.session().map(|session| &session.unfinished.received);
        ClaimItem {
            client: Arc::clone(client),
            incarnation: self.incarnation(),
            owner: self.owner(),
            will: will.cloned(),
            session,
            overflow: self.session().and_then(|session| queues.overflow(&session.queue)),
            receipt_digests: receipts.map(Receipts::digests).unwrap_or_default(),
            receipts_in_doubt: receipts.map(Receipts::in_doubt).unwrap_or_default(),
            withheld: self.session().map(|session| queues.withheld(&session.queue)).unwrap_or_default(),
            withholding: self
                .session()
                .map(|session| QueueEncoder::withholding(&session.queue))
                .unwrap_or_default(),
        }
    }

    /// Completes an [`Unlinked::Persistent`].
    pub(crate) fn restored(mut session: Session, subs: Vec<(ArcStr, Sub)>) -> Self {
        session.subs = Subs::from_sorted(subs);
        Self::Persistent(Arc::new(session))
    }
}

/// A client ID and its claim, which is not yet in the session table or the topic index.
pub(crate) struct Decoded(pub Arc<str>, pub Unlinked);

pub(crate) enum Unlinked {
    Clean(CleanClaim),
    /// The session lacks its subscriptions, whose text the topic index may replace with its own.
    Persistent(Session, Vec<(ArcStr, Sub)>),
}

pub(crate) struct ClaimDecoder<'a> {
    pub nodes: &'a mut Nodes,
    pub queues: &'a mut Queues,
    pub decoder: &'a mut QueueDecoder,
}

impl ClaimDecoder<'_> {
    /// Decodes [`PREFETCHED_SESSIONS`](crate::cow::PREFETCHED_SESSIONS) claims or fewer.
    pub(crate) fn decode_all(
        &mut self,
        items: &mut Vec<BorrowedClaim<'_>>,
        to: &mut Vec<Decoded>,
    ) -> Result<(), Corruption> {
        let overflows = items.iter().filter_map(|item| item.overflow.as_ref());
        self.queues.feeds.all().prefetch(overflows.flat_map(|overflow| overflow.cursors.filters()));
        items.drain(..).try_for_each(|item| self.decode(item).map(|claim| to.push(claim)))
    }

    fn decode(&mut self, item: BorrowedClaim<'_>) -> Result<Decoded, Corruption> {
        let ClaimItem {
            client,
            incarnation,
            owner,
            will,
            session,
            overflow,
            receipt_digests,
            receipts_in_doubt,
            withheld,
            withholding,
        } = item;
        if let Some(owner) = owner {
            self.nodes.record(owner).ok_or("the snapshot refers to an unknown node epoch")?;
            self.nodes.claim_added(owner);
        }
        let Some(item) = session else {
            let owner = owner.ok_or("the snapshot has a claim without an owner")?;
            return Ok(Decoded(client, Unlinked::Clean(CleanClaim::new(incarnation, owner, will))));
        };
        let SessionItem { expiry_s, receive_maximum, expires_at_ms, will_at_ms, subs, .. } = item;
        if !subs.is_sorted_by(|a, b| a.0 < b.0) {
            return Err("the snapshot has unsorted or duplicate subscriptions");
        }
        let mut queue = self.decoder.queue(item.queue)?;
        self.decoder.overflow(&mut queue, overflow, self.queues)?;
        self.decoder.withheld(&mut queue, withheld, withholding)?;
        let text = |filter| {
            queue
                .cursors()
                .and_then(|cursors| cursors.filter(filter))
                .cloned()
                .unwrap_or_else(|| filter.into())
        };
        let subs = subs.iter().map(|(filter, sub)| (text(filter), *sub)).collect();
        let received = Receipts::from_snapshot(item.received, receipt_digests, receipts_in_doubt);
        let mut session = Session {
            last_claim: incarnation.into(),
            owner,
            expiry_s,
            receive_maximum,
            expires_at_ms,
            subs: Subs::default(),
            queue,
            unfinished: Unfinished { will, will_at_ms, replaying: item.replaying, received }.into(),
            is_parked: false,
        };
        session.is_parked = session.can_park();
        Ok(Decoded(client, Unlinked::Persistent(session, subs)))
    }
}
