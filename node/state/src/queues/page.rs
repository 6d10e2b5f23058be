//! Reads a queue: for its owner, and for listings.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::{Message, QoS};

use super::{AclDigest, Entry, Queue};
use crate::{Address, BY_TOPIC, Body, QueueSeq};

/// Messages that the owner has read from the store.
pub type Loaded = BTreeMap<Address, Arc<Message>>;

/// One queued delivery, as the owner sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedDelivery {
    pub seq: QueueSeq,
    pub message: Arc<Message>,
    /// The replicated clock when it was published.
    pub received_ms: u64,
    /// Effective QoS, 1 or 2.
    pub qos: QoS,
    pub retain: bool,
    pub subscription_ids: Vec<u32>,
    /// An earlier owner may have sent it.
    pub dup: bool,
    /// QoS 2: PUBREC is recorded; send PUBREL instead of PUBLISH.
    pub received: bool,
    /// Set if a `$reader` subscription has queued it.
    pub reader: Option<crate::ReaderDelivery>,
    /// The feed of the stream that it was read from.
    pub stream: Option<crate::FeedId>,
    /// The shared subscription that it came through.
    pub share: Option<Arc<str>>,
}

/// A page of a queue for its owner.
#[derive(Clone, Debug, Default)]
pub struct DeliveryPage {
    /// In sequence; finished positions and `expired` ones are left out.
    pub items: Vec<QueuedDelivery>,
    /// Positions whose message expired before this owner sent it. The owner must not send them
    /// and reports them as `Done`, which frees the positions.
    pub expired: Vec<QueueSeq>,
    /// Those of `expired` that were erased or cancelled instead. The owner does not count them as dropped.
    pub revoked: Vec<QueueSeq>,
    /// The message at `next` has to be read from the store first.
    pub needs_load: bool,
    /// More follows in the store.
    pub has_backlog: bool,
    /// Set if the session withholds deliveries: the ACL that denies them.
    pub withheld_under: Option<AclDigest>,
    /// Where to continue reading.
    pub next: QueueSeq,
}

/// An incomplete delivery at QoS 1 or 2 to a persistent session.
#[derive(Clone, Debug)]
pub struct Pending {
    /// For a message without a position, the one that it will get if nothing overtakes it.
    pub position: QueueSeq,
    /// It has its position, and may have been sent.
    pub reserved: bool,
    /// An earlier connection may have sent it.
    pub dup: bool,
    pub qos: QoS,
    /// The replicated clock when it was published.
    pub received_ms: u64,
    pub body: Body,
}

impl Queue {
    /// Up to `max` deliveries from position `from` on.
    pub(crate) fn page(&self, from: QueueSeq, max: usize, loaded: &Loaded, clock_ms: u64) -> DeliveryPage {
        let has_backlog = self.has_backlog();
        let mut page = DeliveryPage { next: from.max(self.next), has_backlog, ..DeliveryPage::default() };
        page.withheld_under = self.withheld_under();
        for (seq, entry) in self.held.window.range(from..) {
            if page.items.len() + page.expired.len() >= max {
                page.next = *seq;
                break;
            }
            let dup = entry.may_have_been_sent(*seq, self.dup_upto);
            let is_revoked = entry.is_revoked() || (!dup && entry.is_cancelled());
            // Only a PUBREL releases a packet id that the client may hold.
            let received = entry.received || (is_revoked && dup && entry.qos == QoS::ExactlyOnce);
            if !received && (is_revoked || (!dup && entry.is_expired(clock_ms))) {
                page.expired.push(*seq);
                page.revoked.extend(is_revoked.then_some(*seq));
                continue;
            }
            let message = match &entry.queued_message.body {
                Body::Inline(message) => Some(message),
                Body::Stored { address, .. } => loaded.get(address),
            };
            let Some(message) = message else {
                (page.next, page.needs_load) = (*seq, true);
                break;
            };
            page.items.push(QueuedDelivery {
                seq: *seq,
                message: Arc::clone(message),
                received_ms: entry.queued_message.received_ms(),
                qos: entry.qos,
                retain: entry.retain,
                subscription_ids: entry.ids(),
                dup,
                received,
                reader: entry.reader_delivery(),
                stream: match entry.queued_message.body {
                    Body::Stored { address, .. } if address.feed & BY_TOPIC != 0 => Some(address.feed),
                    _ => None,
                },
                share: entry.group().cloned(),
            });
        }
        page
    }

    /// The stored messages among up to `max` deliveries from position `from` on, and their bytes. Only a single message
    /// exceeds `max_bytes`.
    pub(crate) fn to_load(&self, from: QueueSeq, max: usize, max_bytes: usize) -> (Vec<Address>, usize) {
        let (mut addresses, mut bytes) = (Vec::new(), 0);
        for (_, entry) in self.held.window.range(from..).take(max) {
            let Body::Stored { address, size_bytes, .. } = entry.queued_message.body else { continue };
            if bytes + size_bytes as usize > max_bytes && !addresses.is_empty() {
                break;
            }
            bytes += size_bytes as usize;
            addresses.push(address);
        }
        (addresses, bytes)
    }

    /// The window and the waiting messages from a position on.
    pub(crate) fn pending(&self, from: QueueSeq) -> impl Iterator<Item = Pending> {
        let reserved = self.held.window.range(from..).map(|(seq, entry)| (*seq, entry));
        let skipped = usize::try_from(from.saturating_sub(self.next)).unwrap_or(usize::MAX);
        let waiting = (self.next..).zip(self.held.waiting.iter()).skip(skipped);
        reserved.chain(waiting).map(|(position, entry)| self.listed(position, entry))
    }

    pub(crate) fn first_stored_position(&self) -> QueueSeq {
        self.next + self.held.waiting.len() as u64
    }

    /// The entries behind the backlog, numbered from `first`.
    pub(crate) fn pending_behind(&self, first: QueueSeq) -> impl Iterator<Item = Pending> {
        (first..).zip(self.behind()).map(|(position, entry)| self.listed(position, entry))
    }

    fn listed(&self, position: QueueSeq, entry: &Entry) -> Pending {
        Pending {
            position,
            reserved: position < self.next,
            dup: entry.may_have_been_sent(position, self.dup_upto),
            qos: entry.qos,
            received_ms: entry.queued_message.received_ms(),
            body: entry.queued_message.body.clone(),
        }
    }
}
