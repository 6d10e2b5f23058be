//! Queries of the state, under a read lock.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use auth::scram::Shapes;
use auth::{Banned, Rules, SecretHash, User};
use mqtt::topic::is_servers;
use mqtt::{Message, QoS, SubOptions};
use smallvec::SmallVec;

use super::cow::CowMap;
use super::features::REMOVED_LEVEL;
use super::limits::{DUE_VISITS_MAX, REPLAY_VISITS_MAX};
use super::listing::Listed;
use super::machine::{Seen, State};
use super::nodes::{EpochId, NodeStatus};
use super::queue::StoredPage;
use super::replay::Part;
use super::retained::Walked;
use super::sessions::Claimed;
use super::shared::Group;
use super::subscribers::Sub;
use super::{
    ApiKey, Ban, ClientOfUser, Epoch, Flow, Incarnation, Login, NodeId, NodeInfo, QueueSeq, Replay, Replayed,
    Replays, Resumed, Subscription,
};

/// What a [`super::Command::Sweep`] should name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Due {
    pub clients: Vec<Arc<str>>,
    pub routes: Vec<Box<str>>,
    /// The search was cut short: there may be more.
    pub more: bool,
}

impl Due {
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty() && self.routes.is_empty()
    }
}

/// Where the search for claims and routes of ended epochs continues; it may start anywhere.
#[derive(Clone, Debug, Default)]
pub struct SweepCursor {
    claims: usize,
    routes: usize,
}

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
    /// Messages lost to the queue's limits.
    pub dropped: u64,
}

/// Sizes of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Client ids with an owner or a session.
    pub claims: usize,
    /// Client ids whose owner is up.
    pub connected: usize,
    pub persistent_sessions: usize,
    /// Of persistent sessions.
    pub subscriptions: usize,
    pub retained_messages: usize,
    pub retained_bytes: usize,
    /// Publishes that were not retained because of the limits, counted by this node since its start.
    pub retained_refused: u64,
    pub delayed_messages: usize,
    pub delayed_bytes: usize,
    /// Filters with a clean subscriber anywhere.
    pub routes: usize,
    /// Messages that wait for a member of a shared subscription.
    pub shared_waiting: usize,
}

impl State {
    /// The replicated clock, milliseconds.
    pub fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// The node's wall clock at the replicated clock's current time, by its last
    /// [`Command::WallClock`](super::Command::WallClock). `None`: it has not reported any.
    pub fn wall_ms(&self, node: NodeId) -> Option<u64> {
        self.wall_clocks.wall_at(node, self.clock_ms)
    }

    /// Whether the node can rely on the replicated clock: not while all nodes may have been down for a time
    /// that is not known yet.
    pub fn is_clock_settled(&self, node: NodeId) -> bool {
        self.nodes.epoch_id_of(node).is_none_or(|epoch_id| self.wall_clocks.is_settled(epoch_id))
    }

    /// Nodes that are not among the `members`, but whose wall clocks would still count after a stop of all
    /// nodes. The leader proposes [`Command::Removed`](super::Command::Removed) for them. Empty until all
    /// members understand that command.
    pub fn removed_witnesses(&self, members: &[NodeId]) -> Vec<NodeId> {
        let is_said = self.feature_level >= REMOVED_LEVEL;
        self.wall_clocks.witnesses().filter(|node| is_said && !members.contains(node)).collect()
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.settings.users().get(name)
    }

    /// The shapes of all users' verifiers.
    pub fn verifier_shapes(&self) -> Shapes {
        self.settings.shapes().clone()
    }

    pub fn user_count(&self) -> usize {
        self.settings.users().len()
    }

    /// Up to `limit` users that follow `after` in a fixed order.
    pub fn users(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, User)> {
        let page = self.settings.users().page(after, limit).into_iter();
        page.map(|(name, user)| (Arc::clone(name), user.clone())).collect()
    }

    pub fn api_key_count(&self) -> usize {
        self.settings.api_keys().len()
    }

    /// The API key with this secret, even if it has expired.
    pub fn find_api_key(&self, secret: &SecretHash) -> Option<(&Arc<str>, &ApiKey)> {
        let keys = self.settings.api_keys();
        (0..CowMap::<ApiKey>::shards())
            .flat_map(|shard| keys.shard(shard))
            .find(|(_, key)| key.hash.is(secret))
    }

    /// Up to `limit` keys that follow `after` in a fixed order.
    pub fn api_keys(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, ApiKey)> {
        let page = self.settings.api_keys().page(after, limit).into_iter();
        page.map(|(name, key)| (Arc::clone(name), key.clone())).collect()
    }

    pub fn flow(&self, name: &str) -> Option<&Flow> {
        self.settings.flows().all().get(name)
    }

    pub fn flow_count(&self) -> usize {
        self.settings.flows().all().len()
    }

    /// Up to `limit` flows that follow `after` in a fixed order.
    pub fn flows(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, Flow)> {
        let page = self.settings.flows().all().page(after, limit).into_iter();
        page.map(|(name, flow)| (Arc::clone(name), flow.clone())).collect()
    }

    /// How often flows have been changed. Those with a higher [`Flow::revision`] than this was before were set since
    /// then.
    pub fn flows_revision(&self) -> u64 {
        self.settings.flows().revision()
    }

    /// The rules, and how often they have been replaced.
    pub fn rules(&self) -> (&Rules, u64) {
        self.settings.rules()
    }

    pub fn ban_count(&self) -> usize {
        self.settings.ban_count()
    }

    /// Up to `limit` bans that follow `after` in a fixed order, expired ones included.
    pub fn bans(&self, after: Option<&Banned>, limit: usize) -> Vec<(Banned, Ban)> {
        self.settings.ban_page(after, limit)
    }

    /// Whether the address is in a banned network.
    pub fn is_address_banned(&self, address: IpAddr) -> bool {
        self.settings.is_address_banned(address, self.clock_ms)
    }

    /// Whether the client id, the user or the address is banned.
    pub fn is_banned(&self, client: &str, user: Option<&str>, address: Option<IpAddr>) -> bool {
        self.settings.is_banned(client, user, address, self.clock_ms)
    }

    /// Nodes that are up, by id.
    pub fn live_nodes(&self) -> impl Iterator<Item = (NodeId, Epoch, &NodeInfo)> {
        self.nodes.live()
    }

    /// Whether this epoch of the node is up.
    pub fn is_live(&self, node: NodeId, epoch: Epoch) -> bool {
        self.nodes.status(node).is_some_and(|s| s.up && s.epoch == epoch)
    }

    pub fn node(&self, node: NodeId) -> Option<NodeStatus> {
        self.nodes.status(node)
    }

    /// Every node that ever was up, by id.
    pub fn nodes(&self) -> Vec<NodeStatus> {
        self.nodes.statuses().collect()
    }

    /// Client ids the node owns.
    pub fn claims_of(&self, node: NodeId) -> usize {
        self.nodes.claims_of(node)
    }

    /// The live owner of a client id.
    pub fn owner(&self, client: &str) -> Option<(NodeId, Epoch, Incarnation)> {
        let claimed = self.sessions.get(client)?;
        let (node, epoch) = self.nodes.up(claimed.owner()?)?;
        Some((node, epoch, claimed.incarnation()))
    }

    /// Whether a connection leaves neither a session nor a will when it ends.
    pub fn leaves_nothing(&self, client: &str, incarnation: Incarnation) -> bool {
        match self.sessions.get(client) {
            Some(Claimed::Clean(claim)) => claim.incarnation() == incarnation && claim.will().is_none(),
            _ => false,
        }
    }

    /// Who is behind a client id, connected or not; `None`: it has no user.
    pub fn login(&self, client: &str) -> Option<Login> {
        self.sessions.logins().get(client)
    }

    /// The clients of a user, those that are connected first. Each has a session or a connection.
    pub fn clients_of_user(&self, user: &str) -> impl Iterator<Item = ClientOfUser<'_>> {
        self.sessions.logins().of(user)
    }

    /// Whether the user has a connection, and from which kinds of devices.
    pub fn online_devices(&self, user: &str) -> Option<Vec<&str>> {
        let logins = self.sessions.logins();
        logins.is_online(user).then(|| logins.devices(user))
    }

    /// The state's own copy of a claimed client id, for sharing it.
    pub fn client_id(&self, client: &str) -> Option<&Arc<str>> {
        self.sessions.key(client)
    }

    /// Up to `max` deliveries of a persistent session from position `from` on, only those reserved for
    /// sending. Empty if the incarnation is not the current one.
    pub fn stored(&self, client: &str, incarnation: Incarnation, from: QueueSeq, max: usize) -> StoredPage {
        match self.sessions.current(client, incarnation) {
            Some(session) => session.queue.page(from, max, self.clock_ms),
            None => StoredPage { next: from, ..StoredPage::default() },
        }
    }

    /// Position of the oldest incomplete delivery of a persistent session, or of the next one.
    pub fn queue_head(&self, client: &str) -> Option<QueueSeq> {
        Some(self.sessions.session(client)?.queue.head())
    }

    /// Whether the client's QoS 2 message with this packet id was published and its PUBREL has not arrived.
    /// False if the incarnation is not the current one.
    pub fn has_received(&self, client: &str, incarnation: Incarnation, packet_id: u16) -> bool {
        self.sessions.current(client, incarnation).is_some_and(|s| s.received.contains(&packet_id))
    }

    /// The owner may send positions below this one.
    pub fn sent_upto(&self, client: &str) -> Option<QueueSeq> {
        Some(self.sessions.session(client)?.queue.sent_upto())
    }

    /// Nodes with connected members of a shared subscription that could take a message of `qos`
    /// without the log, by id.
    pub fn shared_nodes(&self, filter: &str, qos: QoS) -> SmallVec<[NodeId; 8]> {
        let found = self.index.group(filter).map(|group| self.online_nodes(group, qos));
        let mut nodes: SmallVec<[NodeId; 8]> = found.into_iter().flatten().map(|(node, _)| node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Whether a persistent member of the shared subscription wants QoS 1 or 2.
    pub fn is_shared_durably(&self, filter: &str) -> bool {
        self.index.group(filter).is_some_and(Group::is_durable)
    }

    /// Shared subscriptions with messages that wait for a member, and how many; up to `max` that follow
    /// `after`.
    pub fn waiting_shared(&self, after: Option<&str>, max: usize) -> Vec<(Arc<str>, usize)> {
        let backlogs = self.shared.backlogs();
        if backlogs.len() == 0 {
            return Vec::new();
        }
        let page = backlogs.page(after, max).into_iter();
        page.map(|(full, queue)| (Arc::clone(full), queue.len())).collect()
    }

    /// Live nodes with a clean subscriber of exactly this filter, shared ones included.
    pub fn route_nodes(&self, filter: &str) -> SmallVec<[NodeId; 8]> {
        let epochs = self.routes.get(filter).into_iter().flatten();
        epochs.filter_map(|l| self.nodes.up(*l)).map(|(node, _)| node).collect()
    }

    /// Calls `f(client, subscription id or 0, retain as published)` for each persistent member of a shared
    /// group (named by its whole filter) on `node` that gets a message of `qos` at effective QoS 0. These
    /// members share the node's turns with its clean members.
    pub fn online_shared_qos0(
        &self,
        filter: &str,
        node: NodeId,
        qos: QoS,
        mut f: impl FnMut(&Arc<str>, u32, bool),
    ) {
        let Some(group) = self.index.group(filter) else { return };
        for member in group.members() {
            let (sub, owner) = (member.sub, member.owner.and_then(|owner| self.nodes.up(owner)));
            if sub.options.qos.min(qos) == QoS::AtMostOnce && owner.is_some_and(|(n, _)| n == node) {
                f(&member.client, sub.id, sub.options.retain_as_published);
            }
        }
    }

    /// The replay of retained messages for a clean session's new subscription, as of now; `None`: it gets
    /// none.
    pub fn replay(&self, filter: &str, options: SubOptions, id: u32, is_new: bool) -> Option<Replay> {
        let sub = Sub { options, id };
        if !sub.wants_retained(filter, is_new) {
            return None;
        }
        match self.present(filter) {
            Some(_) => Some(Replay::of_presence(sub)),
            None => self.retained.replay(filter, sub, Part::All),
        }
    }

    /// Continues a client's replays: calls `take` with the next message until it returns false, or until
    /// `visits`, which each visited topic decrements, is 0. One lock of the state allows
    /// [`REPLAY_VISITS_MAX`](super::limits::REPLAY_VISITS_MAX) visits.
    pub fn resume(
        &self,
        replays: &mut Replays,
        client: &str,
        visits: &mut usize,
        take: &mut dyn FnMut(Replayed<'_>) -> bool,
    ) -> Resumed {
        while let Some((topic, sub)) = replays.first_of_presence() {
            if *visits == 0 {
                return Resumed::Paused;
            }
            *visits -= 1;
            if let Some(message) = self.present(&topic)
                && !take(sub.replayed(&message))
            {
                return Resumed::NoRoom;
            }
            replays.set(&topic, None);
        }
        self.retained.resume(replays, client, self.clock_ms, visits, take)
    }

    /// Passes a topic's retained message to `take` early if a client's replay still has to send it, because a
    /// newer message is about to be delivered: a topic's messages keep their order [MQTT-4.6.0-5].
    pub fn catch_up(
        &self,
        replays: &mut Replays,
        client: &str,
        topic: &str,
        take: &mut dyn FnMut(Replayed<'_>) -> bool,
    ) {
        if let Some(sub) = replays.take_of_presence(topic)
            && let Some(message) = self.present(topic)
        {
            take(sub.replayed(&message));
        }
        self.retained.catch_up(replays, topic, client, self.clock_ms, take);
    }

    pub fn retained_get(&self, topic: &str) -> Option<&Arc<Message>> {
        self.retained.get(topic, self.clock_ms)
    }

    /// Calls `take` with the retained messages that the (not shared) filter matches, in the order of topics
    /// from `from` on, until it returns false. Visits at most [`REPLAY_VISITS_MAX`] topics, and returns the
    /// one to continue from; `None`: there are no more.
    pub fn list_retained(
        &self,
        filter: &str,
        from: &str,
        mut take: impl FnMut(&Arc<Message>) -> bool,
    ) -> Option<Box<str>> {
        let mut visits = REPLAY_VISITS_MAX;
        let walked = self
            .retained
            .walk(filter, from, &mut visits, |topic| self.retained_get(topic).is_none_or(&mut take));
        match walked {
            Walked::End => None,
            Walked::Stopped(next) | Walked::Paused(next) => Some(next),
        }
    }

    /// What the leader should sweep now: up to `max` clients whose will or expiry was due when the clock
    /// showed `until_ms`, or whose owner's epoch has ended, and up to `max` filters with routes of ended
    /// epochs. One call looks at a bounded part, and the cursor remembers where to continue: calls until
    /// nothing is due cover everything.
    pub fn due(&self, until_ms: u64, cursor: &mut SweepCursor, max: usize) -> Due {
        let mut due = Due::default();
        due.clients.extend(self.sessions.due(until_ms).take(max).cloned());
        due.more = due.clients.len() == max;
        let (claims, routes) = self.nodes.unswept();
        if claims {
            let room = max - due.clients.len();
            let sizes = |s| self.sessions.claims().shard_len(s);
            let found = |s| self.sessions.ended(s, &self.nodes).cloned();
            due.more |= !search(&mut cursor.claims, room, sizes, found, &mut due.clients);
        }
        if routes {
            let sizes = |s| self.routes.table().shard_len(s);
            let found = |s| self.routes.ended(s, &self.nodes).map(|f| Box::from(f.as_ref()));
            due.more |= !search(&mut cursor.routes, max, sizes, found, &mut due.routes);
        }
        due
    }

    /// What this node has counted.
    pub fn seen(&self) -> Seen {
        self.seen
    }

    pub fn counts(&self) -> Counts {
        Counts {
            claims: self.sessions.claims().len(),
            connected: self.nodes.live().map(|(node, ..)| self.nodes.claims_of(node)).sum(),
            persistent_sessions: self.sessions.persistent(),
            subscriptions: self.sessions.subscriptions(),
            retained_messages: self.retained.len(),
            retained_bytes: self.retained.bytes(),
            retained_refused: self.retained.refused(),
            delayed_messages: self.delayed.all().len(),
            delayed_bytes: self.delayed.bytes(),
            routes: self.routes.len(),
            shared_waiting: self.shared.waiting(),
        }
    }

    pub fn client(&self, client: &str) -> Option<ClientInfo> {
        let (client, claimed) = self.sessions.claims().get_key_value(client)?;
        Some(self.info(client, claimed))
    }

    /// Up to `limit` clients that follow `after` in a fixed order (not that of the ids).
    pub fn clients(&self, after: Option<&str>, limit: usize) -> Vec<ClientInfo> {
        let page = self.sessions.claims().page(after, limit);
        page.into_iter().map(|(client, claimed)| self.info(client, claimed)).collect()
    }

    fn info(&self, client: &Arc<str>, claimed: &Claimed) -> ClientInfo {
        let owner = claimed.owner().and_then(|epoch_id: EpochId| self.nodes.up(epoch_id));
        Listed::new(client, claimed, owner).info()
    }

    /// Whether a clean session anywhere subscribes to exactly this filter.
    pub fn has_route(&self, filter: &str) -> bool {
        self.route(filter).is_some()
    }

    /// The filter itself, if a clean session anywhere subscribes to it.
    pub fn route(&self, filter: &str) -> Option<&Arc<str>> {
        self.routes.table().get_key_value(filter).map(|(filter, _)| filter)
    }

    /// How many persistent sessions subscribe to exactly this filter, and the first of them.
    pub fn persistent_subscribers(&self, filter: &str) -> (usize, Option<&Arc<str>>) {
        match self.index.group(filter) {
            Some(group) => (group.members().len(), group.members().first().map(|member| &member.client)),
            None => {
                let all = self.index.sessions(filter);
                all.map_or((0, None), |all| (all.len(), all.iter().next().map(|(client, _)| client)))
            }
        }
    }

    /// Whether a persistent session has a subscription to exactly this filter.
    pub fn is_subscribed(&self, client: &str, filter: &str) -> bool {
        self.sessions.session(client).is_some_and(|session| session.subs.contains_key(filter))
    }

    /// How many shared subscriptions a persistent session has; it counts up to `max`.
    pub fn shared_subscriptions(&self, client: &str, max: usize) -> usize {
        self.sessions.session(client).map_or(0, |session| session.shared_filters().take(max).count())
    }

    /// The subscriptions of a persistent session, ordered by filter.
    pub fn subscriptions(&self, client: &str) -> Vec<Subscription> {
        let subs = self.sessions.session(client).into_iter().flat_map(|s| &s.subs);
        subs.map(|(filter, sub)| subscription(filter, sub)).collect()
    }

    /// The subscriptions of a persistent session to `$SYS` topics.
    pub fn server_subscriptions(&self, client: &str) -> Vec<Subscription> {
        // '0' follows '/'.
        let bounds = (Bound::Included("$SYS"), Bound::Excluded("$SYS0"));
        let subs = self.sessions.session(client).into_iter().flat_map(|s| s.subs.range::<str, _>(bounds));
        subs.filter(|(filter, _)| is_servers(filter)).map(|(filter, sub)| subscription(filter, sub)).collect()
    }
}

fn subscription(filter: &str, sub: &Sub) -> Subscription {
    Subscription { filter: filter.into(), options: sub.options, id: sub.id }
}

/// Collects up to `room` items, shard by shard from `at` on, at most once around. Returns false if it stopped
/// early. A shard that it did not finish is searched again next time: the items found in it will be gone by
/// then.
fn search<T, I: Iterator<Item = T>>(
    at: &mut usize,
    room: usize,
    size: impl Fn(usize) -> usize,
    find: impl Fn(usize) -> I,
    found: &mut Vec<T>,
) -> bool {
    let (mut left, mut visited) = (room, 0);
    for _ in 0..CowMap::<()>::shards() {
        let before = found.len();
        found.extend(find(*at).take(left));
        left -= found.len() - before;
        visited += size(*at);
        if left == 0 || visited > DUE_VISITS_MAX {
            // With no room left, this shard may have more.
            if left > 0 {
                *at = (*at + 1) % CowMap::<()>::shards();
            }
            return false;
        }
        *at = (*at + 1) % CowMap::<()>::shards();
    }
    true
}
