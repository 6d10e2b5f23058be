//! Delivers one message to many connections, which share its encodings.

use super::retained;
use std::sync::Arc;

use mqtt::{Message, Publication, QoS};
use session::{Conn, Copies, Delivered, Delivery, GroupDelivery, Metric};
use smallvec::SmallVec;
use state::AtQos0;

use super::Dispatcher;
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
    /// Whether the ACL is evaluated for clean sessions too.
    rechecks: bool,
}

impl<'a> Fanout<'a> {
    pub(crate) fn new(dispatcher: &'a Dispatcher, publication: &'a Publication<'a>) -> Self {
        let now_ms = if publication.expires_at_ms == 0 { 0 } else { dispatcher.node.clock.now_ms() };
        let rechecks = dispatcher.acl.rechecks_subscriptions();
        Self { dispatcher, publication, copies: Copies::default(), now_ms, rechecks }
    }

    pub(crate) fn of(
        dispatcher: &'a Dispatcher,
        message: &Arc<Message>,
        publication: &'a Publication<'a>,
    ) -> Self {
        Self { copies: Copies::of(message.clone()), ..Self::new(dispatcher, publication) }
    }

    fn deliver(&self, conn: &Arc<Conn>, qos: QoS, retain_as_published: bool, ids: &[u32]) -> Delivered {
        let delivery = self.delivery(qos, retain_as_published, ids, None);
        match conn.deliveries().deliver(&delivery, &self.copies, self.now_ms) {
            Delivered::TooEarly => self.after_retained(conn, &delivery),
            delivered => delivered,
        }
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
        let is_permitted = match member.conn.is_persistent() {
            true => self.permits_persistent(&member.conn, Some(filter)),
            false => !self.rechecks || self.permits_clean(member, Some(filter)),
        };
        if !is_permitted {
            return Err(Metric::DroppedDenied);
        }
        let options = member.options;
        let delivery = self.delivery(options.qos, options.retain_as_published, ids(&member.id), share);
        match member.conn.deliveries().offer(&delivery, &self.copies, self.now_ms)? {
            Delivered::TooEarly => Ok(self.after_retained(&member.conn, &delivery)),
            delivered => Ok(delivered),
        }
    }

    /// Without its queue, a persistent session gets messages only at QoS 0.
    fn permits_persistent(&self, conn: &Conn, share: Option<&str>) -> bool {
        self.dispatcher.acl.read_access(conn).permits_persistent(
            self.publication.topic,
            share,
            QoS::AtMostOnce,
        )
    }

    fn permits_clean(&self, Subscriber { conn, options, .. }: &Subscriber, share: Option<&str>) -> bool {
        let (Dispatcher { acl, index, .. }, topic) = (self.dispatcher, self.publication.topic);
        let matching = || index.read().matching_subscriptions(conn.id(), topic);
        acl.read_access(conn).permits_message(topic, share, options.qos, matching)
    }

    fn deliver_to(&self, subscriber: &Subscriber) -> bool {
        let publisher = self.publication.publisher;
        if subscriber.options.no_local && subscriber.conn.client() == publisher {
            return false;
        }
        if self.rechecks && !self.permits_clean(subscriber, None) {
            subscriber.conn.deliveries().count_denied(self.publication);
            return true;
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
                if self.permits_persistent(&conn, None) {
                    self.deliver(&conn, QoS::AtMostOnce, to.retain_as_published, &to.subscription_ids);
                } else {
                    conn.deliveries().count_denied(self.publication);
                }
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
            if self.rechecks && !same.iter().any(|s| self.permits_clean(s, None)) {
                same[0].conn.deliveries().count_denied(self.publication);
                continue;
            }
            let qos = same.iter().map(|s| s.options.qos).max().unwrap_or_default();
            let retain_as_published = same.iter().any(|s| s.options.retain_as_published);
            let mut ids: SmallVec<u32, 2> = same.iter().map(|s| s.id).filter(|id| *id != 0).collect();
            ids.dedup();
            self.deliver(&same[0].conn, qos, retain_as_published, &ids);
        }
        all.len()
    }
}
