//! Queries of client ids and sessions.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use mqtt::topic::{is_servers, matches};

use super::logins::{ClientOfUser, Login};
use super::{Claimed, Sessions, receipts};
use crate::backlog::feeds::Feeds;
use crate::limits::LOAD_BYTES;
use crate::subscription::Maker;
use crate::{
    Address, Claim, Cluster, DeliveryPage, Epoch, Incarnation, Listed, Loaded, NodeId, QUEUE_PREFIX,
    QueueSeq, Subscription, is_source,
};

/// A client id with details for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientInfo {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    /// Where it is connected, if it is.
    pub owner: Option<(NodeId, Epoch)>,
    pub persistent: bool,
    /// Session Expiry Interval, seconds; `u32::MAX`: never.
    pub expiry_s: u32,
    /// Clock at which the disconnected session ends; `None`: connected, or never.
    pub expires_at_ms: Option<u64>,
    /// Of a persistent session; only the owner's node knows those of a clean one.
    pub subscriptions: usize,
    /// Incomplete deliveries, those in flight included.
    pub queued: usize,
    pub queued_bytes: usize,
    /// The part of `queued` that the ACL denies.
    pub withheld: u64,
    /// Messages lost to the queue's limits.
    pub dropped: u64,
}

/// Read access to client ids and sessions.
#[derive(Clone, Copy)]
pub struct SessionsView<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) sessions: &'a Sessions,
    pub(crate) feeds: &'a Feeds,
}

impl<'a> SessionsView<'a> {
    /// No claim so far has a higher incarnation, and every later one has.
    pub fn last_incarnation(self) -> Incarnation {
        self.sessions.last_incarnation
    }

    /// The live node of a connection whose DISCONNECT would change the outcome of this claim: it has a will that the claim
    /// would publish, or it belongs to another user.
    pub fn node_to_flush(self, claim: &Claim) -> Option<NodeId> {
        if self.sessions.belongs_to_another_user(claim) {
            return self.owner(&claim.client).map(|(node, ..)| node);
        }
        let mut with_will = self.sessions.displaced(claim).filter(|old| old.has_will());
        with_will.find_map(|old| self.cluster.nodes.up(old.owner()?)).map(|(node, _)| node)
    }

    /// The live owner of a client id.
    pub fn owner(self, client: &str) -> Option<(NodeId, Epoch, Incarnation)> {
        self.sessions.owner(client, &self.cluster.nodes)
    }

    /// Whether the client id has a persistent session, connected or not.
    pub fn has_session(self, client: &str) -> bool {
        self.sessions.session(client).is_some()
    }

    /// The Session Expiry Interval of a persistent session.
    pub fn expiry_s(self, client: &str) -> Option<u32> {
        Some(self.sessions.session(client)?.expiry_s())
    }

    pub fn has_will(self, client: &str) -> bool {
        self.sessions.get(client).is_some_and(Claimed::has_will)
    }

    pub fn will_message(self, client: &str) -> Option<Arc<mqtt::Message>> {
        Some(Arc::clone(&self.sessions.get(client)?.will()?.message))
    }

    /// Whether a connection leaves neither a session nor a will when it ends.
    pub fn leaves_nothing(self, client: &str, incarnation: Incarnation) -> bool {
        match self.sessions.get(client) {
            Some(Claimed::Clean(claim)) => claim.incarnation() == incarnation && claim.will().is_none(),
            _ => false,
        }
    }

    /// Who is behind a client id, connected or not; `None`: it has no user.
    pub fn login(self, client: &str) -> Option<Login> {
        self.sessions.logins().get(client)
    }

    /// The clients of a user, those that are connected first. Each has a session or a connection.
    pub fn clients_of_user(self, user: &str) -> impl Iterator<Item = ClientOfUser<'a>> {
        self.sessions.logins().of(user)
    }

    /// Whether the user has a connection, and from which kinds of devices.
    pub fn online_devices(self, user: &str) -> Option<Vec<&'a str>> {
        let logins = self.sessions.logins();
        logins.is_online(user).then(|| logins.devices(user))
    }

    /// The state's own copy of a claimed client id, for sharing it.
    pub fn client_id(self, client: &str) -> Option<&'a Arc<str>> {
        self.sessions.key(client)
    }

    /// Up to `max` deliveries of a persistent session from position `from` on, only those reserved for
    /// sending. Empty if the incarnation is not the current one.
    pub fn deliveries(
        self,
        client: &str,
        incarnation: Incarnation,
        from: QueueSeq,
        max: usize,
    ) -> DeliveryPage {
        self.deliveries_with(client, incarnation, from, max, &Loaded::new())
    }

    /// The messages to read from the store for up to `max` deliveries from position `from` on.
    pub fn to_load(self, client: &str, incarnation: Incarnation, from: QueueSeq, max: usize) -> Vec<Address> {
        self.to_load_within(client, incarnation, from, max, LOAD_BYTES).0
    }

    /// As [`Self::to_load`], with the bytes of the messages. Only a single message exceeds `max_bytes`.
    pub fn to_load_within(
        self,
        client: &str,
        incarnation: Incarnation,
        from: QueueSeq,
        max: usize,
        max_bytes: usize,
    ) -> (Vec<Address>, usize) {
        let session = self.sessions.current(client, incarnation);
        session.map(|session| session.queue.to_load(from, max, max_bytes)).unwrap_or_default()
    }

    /// As [`Self::deliveries`], with the messages that [`Self::to_load`] has named.
    pub fn deliveries_with(
        self,
        client: &str,
        incarnation: Incarnation,
        from: QueueSeq,
        max: usize,
        loaded: &Loaded,
    ) -> DeliveryPage {
        match self.sessions.current(client, incarnation) {
            Some(session) => session.queue.page(from, max, loaded, self.cluster.clock_ms()),
            None => DeliveryPage { next: from, ..DeliveryPage::default() },
        }
    }

    /// Position of the oldest incomplete delivery of a persistent session, or of the next one.
    pub fn queue_head(self, client: &str) -> Option<QueueSeq> {
        Some(self.sessions.session(client)?.queue.head())
    }

    /// Whether the client's QoS 2 message with this packet id was published and its PUBREL has not arrived.
    /// False if the incarnation is not the current one.
    pub fn has_received(self, client: &str, incarnation: Incarnation, packet_id: u16) -> bool {
        self.sessions.current(client, incarnation).is_some_and(|s| s.unfinished.received.contains(packet_id))
    }

    /// Whether this very message awaited its PUBREL under this packet ID when the state was restored.
    pub fn had_received(self, client: &str, packet_id: u16, topic: &str, payload: &[u8]) -> bool {
        let doubted = self.sessions.session(client).and_then(|s| s.unfinished.received.doubted(packet_id));
        doubted.is_some_and(|digest| digest == receipts::digest(topic, payload))
    }

    /// The owner may send positions below this one.
    pub fn sent_upto(self, client: &str) -> Option<QueueSeq> {
        Some(self.sessions.session(client)?.queue.sent_upto())
    }

    /// The first reserved position from `from` on, or else the next one to be reserved.
    pub fn position_from(self, client: &str, from: QueueSeq) -> Option<QueueSeq> {
        Some(self.sessions.session(client)?.queue.position_from(from))
    }

    /// Whether the session can set no more deliveries aside, so that a denied one has to hold up its queue.
    pub fn is_withholding_full(self, client: &str) -> bool {
        let is_memory_short = self.cluster.pressure().memory;
        // An older level makes room by dropping the oldest.
        self.cluster.withholds_without_loss()
            && self
                .sessions
                .session(client)
                .is_some_and(|session| session.queue.is_withholding_full(is_memory_short))
    }

    /// The persistent sessions with withheld deliveries and their number, those that expire first at the front.
    pub fn withholding(self) -> impl Iterator<Item = (&'a Arc<str>, u64)> {
        let count = move |client: &'a Arc<str>| {
            Some((client, self.sessions.session(client)?.queue.withheld().messages))
        };
        self.sessions.withholding().filter_map(count).filter(|(_, messages)| *messages > 0)
    }

    pub fn client(self, client: &str) -> Option<ClientInfo> {
        let (client, claimed) = self.sessions.claims().get_key_value(client)?;
        Some(self.info(client, claimed))
    }

    /// Up to `limit` clients that follow `after` in a fixed order (not that of the ids).
    pub fn clients(self, after: Option<&str>, limit: usize) -> Vec<ClientInfo> {
        let page = self.sessions.claims().page(after, limit);
        page.into_iter().map(|(client, claimed)| self.info(client, claimed)).collect()
    }

    fn info(self, client: &Arc<str>, claimed: &Claimed) -> ClientInfo {
        let owner = claimed.owner().and_then(|epoch_id| self.cluster.nodes.up(epoch_id));
        Listed::new(client, claimed, owner, self.feeds).info()
    }

    /// Whether a persistent session has a subscription to exactly this filter.
    pub fn is_subscribed(self, client: &str, filter: &str) -> bool {
        self.sessions.session(client).is_some_and(|session| session.subs.get(filter).is_some())
    }

    /// How many shared subscriptions a persistent session has; it counts up to `max`.
    pub fn shared_subscriptions(self, client: &str, max: usize) -> usize {
        self.sessions.session(client).map_or(0, |session| session.shared_filters().take(max).count())
    }

    /// The Receive Maximum of a persistent member of a shared subscription, if it has no room for another message.
    pub fn full_shared_window(self, client: &str) -> Option<u16> {
        let session = self.sessions.session(client)?;
        let is_full = !session.has_credit(self.cluster) && session.shared_filters().next().is_some();
        is_full.then_some(session.receive_maximum)
    }

    /// The subscriptions of a persistent session, ordered by filter.
    pub fn subscriptions(self, client: &str) -> Vec<Subscription> {
        let subs = self.sessions.session(client).into_iter().flat_map(|s| s.subs.iter());
        subs.map(|(filter, sub)| sub.with_filter(filter)).collect()
    }

    /// The shared subscriptions in which a persistent session is suspended.
    pub fn suspended_subscriptions(self, client: &str) -> Vec<Subscription> {
        let Some(session) = self.sessions.session(client) else { return Vec::new() };
        let shared = session.shared_filters().filter_map(|filter| Some((filter, session.subs.get(filter)?)));
        let suspended = shared.filter(|(_, sub)| sub.options.flags.is_suspended());
        suspended.map(|(filter, sub)| sub.with_filter(filter)).collect()
    }

    /// The subscriptions of a persistent session to `$SYS` topics.
    pub fn server_subscriptions(self, client: &str) -> Vec<Subscription> {
        // '0' follows '/'.
        let bounds = (Bound::Included("$SYS"), Bound::Excluded("$SYS0"));
        let subs = self.sessions.session(client).into_iter().flat_map(|s| s.subs.range(bounds));
        subs.filter(|(filter, _)| is_servers(filter)).map(|(filter, sub)| sub.with_filter(filter)).collect()
    }

    /// The subscriptions of a persistent session to streams and work queues.
    pub fn source_subscriptions(self, client: &str) -> Vec<Subscription> {
        let bounds = (Bound::Included(QUEUE_PREFIX), Bound::Excluded("$worker0"));
        let subs = self.sessions.session(client).into_iter().flat_map(|s| s.subs.range(bounds));
        subs.filter(|(filter, _)| is_source(filter)).map(|(filter, sub)| sub.with_filter(filter)).collect()
    }

    /// The subscription of a persistent session to exactly this filter.
    pub fn subscription(self, client: &str, filter: &str) -> Option<Subscription> {
        Some(self.sessions.session(client)?.subs.get(filter)?.with_filter(filter))
    }

    /// The ordinary subscriptions of a persistent session that match `topic`. It looks at all of them.
    pub fn matching_subscriptions(self, client: &str, topic: &str) -> Vec<Subscription> {
        let subs = self.sessions.session(client).into_iter().flat_map(|s| s.subs.iter());
        subs.filter(|(filter, _)| matches(filter, topic))
            .map(|(filter, sub)| sub.with_filter(filter))
            .collect()
    }

    /// What a persistent session lacks of the subscriptions that the server wants it to have, and the filters of those
    /// that it no longer wants. Of what there is, only what such `makers` made is changed.
    pub fn subscriptions_due(
        self,
        client: &str,
        wanted: Vec<Subscription>,
        makers: impl Fn(Maker) -> bool,
    ) -> (Vec<Subscription>, Vec<Box<str>>) {
        let Some(session) = self.sessions.session(client) else { return (wanted, Vec::new()) };
        let made = session.subs.iter().filter(|(_, sub)| makers(sub.options.flags.maker()));
        // Groups can make thousands for each of very many clients.
        let filters: BTreeSet<&str> = wanted.iter().map(|wanted| &*wanted.filter).collect();
        let unwanted = made.filter(|(filter, _)| !filters.contains(filter.as_str()));
        let unwanted = unwanted.map(|(filter, _)| filter.as_str().into()).collect();
        let lacks = |wanted: &Subscription| match session.subs.get(&wanted.filter) {
            Some(sub) => makers(sub.options.flags.maker()) && sub.options != wanted.options,
            None => true,
        };
        (wanted.into_iter().filter(lacks).collect(), unwanted)
    }
}
