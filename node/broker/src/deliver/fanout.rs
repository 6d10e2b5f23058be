//! Delivers one message to many connections, which share its encodings.

use super::retained;
use std::sync::Arc;

use mqtt::{Message, Publication, QoS};
use session::{Conn, Copies, Delivered, Delivery, GroupDelivery, Metric};
use smallvec::SmallVec;
use state::{AtQos0, Subscription};

use super::Dispatcher;
use super::withholding::Withholding;
use crate::index::Matches;
use crate::index::subscribers::{Recipients, Subscriber};

/// The subscription identifiers of one subscription.
pub(crate) fn ids(id: &u32) -> &[u32] {
    if *id == 0 { &[] } else { std::slice::from_ref(id) }
}

/// One message for many receivers.
pub(crate) struct Fanout<'a> {
    dispatcher: &'a Dispatcher,
    publication: &'a Publication<'a>,
    copies: Copies,
    /// The cluster's clock; 0 for a message that does not expire.
    now_ms: u64,
}

impl<'a> Fanout<'a> {
    pub(crate) fn new(dispatcher: &'a Dispatcher, publication: &'a Publication<'a>) -> Self {
        let now_ms = if publication.expires_at_ms == 0 { 0 } else { dispatcher.node.clock.now_ms() };
        Self { dispatcher, publication, copies: Copies::default(), now_ms }
    }

    pub(crate) fn of(
        dispatcher: &'a Dispatcher,
        message: &Arc<Message>,
        publication: &'a Publication<'a>,
    ) -> Self {
        Self { copies: Copies::of(message.clone()), ..Self::new(dispatcher, publication) }
    }

    fn deliver(&self, conn: &Arc<Conn>, qos: QoS, retain_as_published: bool, ids: &[u32]) {
        let delivery = self.delivery(qos, retain_as_published, ids, None);
        if !self.permits(conn, None, delivery.qos)
            && !self.withholding().deny(conn, &delivery, None, &self.copies)
        {
            return;
        }
        if conn.deliveries().deliver(&delivery, &self.copies, self.now_ms) == Delivered::TooEarly {
            self.after_retained(conn, &delivery);
        }
    }

    fn withholding(&self) -> &Withholding {
        &self.dispatcher.queues.withholding
    }

    #[inline]
    fn permits(&self, conn: &Arc<Conn>, share: Option<&str>, qos: QoS) -> bool {
        conn.clearance().is_granted(self.dispatcher.acl.generation())
            || self.withholding().permits(conn, self.publication.topic, share, qos)
    }

    fn after_retained(&self, conn: &Arc<Conn>, delivery: &Delivery<'_>) -> Delivered {
        retained::deliver_after(&self.dispatcher.node, conn, delivery, &self.copies)
    }

    fn delivery<'b>(
        &'b self,
        qos: QoS,
        retain_as_published: bool,
        ids: &'b [u32],
        share: Option<GroupDelivery>,
    ) -> Delivery<'b> {
        Delivery {
            publication: self.publication,
            qos: qos.min(self.publication.qos),
            retain: retain_as_published && self.publication.retain,
            subscription_ids: ids,
            share,
        }
    }

    /// Delivers to a member of the shared subscription `filter`, if it can take the message.
    pub(crate) fn offer(
        &self,
        member: &Subscriber,
        filter: &str,
        share: Option<GroupDelivery>,
    ) -> Result<Delivered, Metric> {
        let options = member.options;
        let delivery = self.delivery(options.qos, options.retain_as_published, ids(&member.id), share);
        if !self.permits(&member.conn, Some(filter), delivery.qos) {
            return Err(Metric::DroppedDenied);
        }
        match member.conn.deliveries().offer(&delivery, &self.copies, self.now_ms)? {
            Delivered::TooEarly => Ok(self.after_retained(&member.conn, &delivery)),
            delivered => Ok(delivered),
        }
    }

    /// Leaves a message that no member may have with one of them. Returns whether that was possible.
    pub(crate) fn withhold_shared(&self, conn: &Arc<Conn>, filter: &str, moves: u8) -> bool {
        let member = {
            let index = self.dispatcher.index.read();
            index.subscription(conn.id(), filter).zip(index.members(filter).map(|members| members.group))
        };
        let Some((Subscription { options, id, .. }, group)) = member else {
            conn.deliveries().count_denied(self.publication);
            return false;
        };
        let share = Some(GroupDelivery { group, moves });
        let delivery = self.delivery(options.qos, options.retain_as_published, ids(&id), share);
        if self.withholding().deny(conn, &delivery, Some(filter), &self.copies) {
            conn.deliveries().deliver(&delivery, &self.copies, self.now_ms);
        }
        true
    }

    fn deliver_to(&self, subscriber: &Subscriber) -> bool {
        let publisher = self.publication.publisher;
        if subscriber.options.no_local && subscriber.conn.client() == publisher {
            return false;
        }
        let options = subscriber.options;
        self.deliver(&subscriber.conn, options.qos, options.retain_as_published, ids(&subscriber.id));
        true
    }

    /// Delivers to the clean subscribers found in the index, and to the persistent sessions that get the
    /// message at QoS 0. Returns how many subscriptions there were.
    pub(crate) fn deliver_to_all(&self, matches: &Matches, online: &[AtQos0]) -> usize {
        let clean = self.deliver_to_clean(matches);
        for to in online {
            if let Some(conn) =
                self.dispatcher.node.clients.get(&to.client).filter(|conn| conn.is_persistent())
            {
                self.deliver(&conn, QoS::AtMostOnce, to.retain_as_published, &to.subscription_ids);
            } else {
                let copy = || self.copies.owned(self.publication);
                self.dispatcher.consumers.pass(&to.client, copy);
            }
        }
        clean + online.len()
    }

    fn deliver_to_clean(&self, matches: &Matches) -> usize {
        if let [only] = matches.as_slice() {
            return only.iter().filter(|s| self.deliver_to(s)).count();
        }
        let mut all: SmallVec<&Subscriber, 16> = matches.iter().flat_map(Recipients::iter).collect();
        all.retain(|s| !(s.options.no_local && s.conn.client() == self.publication.publisher));
        let copy_of = |s: &&Subscriber| (s.conn.id(), s.options.copy_key(s.id));
        all.sort_by_key(|s| (copy_of(s), s.id));
        for same in all.chunk_by(|a, b| copy_of(a) == copy_of(b)) {
            let qos = same.iter().map(|s| s.options.qos).max().unwrap_or_default();
            let retain_as_published = same.iter().any(|s| s.options.retain_as_published);
            let mut ids: SmallVec<u32, 2> = same.iter().map(|s| s.id).filter(|id| *id != 0).collect();
            ids.dedup();
            self.deliver(&same[0].conn, qos, retain_as_published, &ids);
        }
        all.len()
    }
}
