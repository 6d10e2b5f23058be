//! The owners of client ids, and the persistent sessions.

pub(crate) mod claim;
mod deadlines;
pub(crate) mod footprint;
pub(crate) mod listed;
pub(crate) mod logins;
pub(crate) mod presence;
pub(crate) mod readers;
pub(crate) mod receipts;
pub(crate) mod session;
pub(crate) mod snapshot;
mod subs;
mod usage;
pub(crate) mod view;
pub(crate) mod will;

use std::sync::Arc;

use accounting::Owner;
use mqtt::Message;
use mqtt::topic::parse_share;

use self::deadlines::Deadlines;
use self::footprint::{Footprint, Footprints};
use self::logins::{Login, Logins};
use self::session::Session;
use self::will::Will;
use crate::cluster::nodes::{EpochId, Nodes};
use crate::context::Context;
use crate::cow::{CowMap, touch};
use crate::limits::REPLACED_MAX;
use crate::queues::{QueueContext, Queues};
use crate::routing::index::TopicIndex;
use crate::{Claim, Cluster, ConsumerId, Effect, Epoch, FilterQuota, Incarnation, NodeId, Outcome, Places};

/// A claimed client id. A clean session is nothing but its claim; there may be millions.
#[derive(Clone, Debug)]
pub(crate) enum Claimed {
    Clean(CleanClaim),
    Persistent(Arc<Session>),
}

#[derive(Clone, Debug)]
pub(crate) enum CleanClaim {
    WithoutWill {
        incarnation: Incarnation,
        owner: EpochId,
    },
    /// Few have one. The others are smaller for it.
    WithWill(Box<(Incarnation, EpochId, Arc<Will>)>),
}

impl CleanClaim {
    pub(crate) fn new(incarnation: Incarnation, owner: EpochId, will: Option<Arc<Will>>) -> Self {
        match will {
            None => Self::WithoutWill { incarnation, owner },
            Some(will) => Self::WithWill(Box::new((incarnation, owner, will))),
        }
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        match self {
            Self::WithoutWill { incarnation, .. } => *incarnation,
            Self::WithWill(claim) => claim.0,
        }
    }

    fn owner(&self) -> EpochId {
        match self {
            Self::WithoutWill { owner, .. } => *owner,
            Self::WithWill(claim) => claim.1,
        }
    }

    pub(crate) fn will(&self) -> Option<&Arc<Will>> {
        match self {
            Self::WithoutWill { .. } => None,
            Self::WithWill(claim) => Some(&claim.2),
        }
    }
}

impl Claimed {
    pub(crate) fn incarnation(&self) -> Incarnation {
        match self {
            Self::Clean(claim) => claim.incarnation(),
            Self::Persistent(session) => session.incarnation(),
        }
    }

    pub(crate) fn owner(&self) -> Option<EpochId> {
        match self {
            Self::Clean(claim) => Some(claim.owner()),
            Self::Persistent(session) => session.owner,
        }
    }

    pub(crate) fn has_will(&self) -> bool {
        match self {
            Self::Clean(claim) => claim.will().is_some(),
            Self::Persistent(session) => session.will().is_some(),
        }
    }

    pub(crate) fn session(&self) -> Option<&Session> {
        match self {
            Self::Clean(_) => None,
            Self::Persistent(session) => Some(session),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    claims: CowMap<Claimed>,
    persistent: usize,
    /// Of all persistent sessions.
    subscriptions: usize,
    deadlines: Deadlines,
    /// When the withheld deliveries of sessions expire.
    withholding: Deadlines,
    logins: Logins,
    footprints: Footprints,
    /// See [`Self::clean_subscriptions`].
    clean_subscriptions: CowMap<u32>,
    usage: usage::SessionUsage,
    pub places: Places,
    /// No claim so far has a higher incarnation. Ids of delayed messages and presence events use this sequence too.
    pub last_incarnation: Incarnation,
    /// See [`State::set_presence_tapped`](crate::State::set_presence_tapped). Not replicated.
    pub is_presence_tapped: bool,
}

impl Sessions {
    pub(crate) fn claims(&self) -> &CowMap<Claimed> {
        &self.claims
    }

    /// Persistent sessions, connected or not.
    pub(crate) fn persistent(&self) -> usize {
        self.persistent
    }

    /// Subscriptions of persistent sessions.
    pub(crate) fn subscriptions(&self) -> usize {
        self.subscriptions
    }

    #[inline]
    pub(crate) fn get(&self, client: &str) -> Option<&Claimed> {
        self.claims.get(client)
    }

    #[inline]
    pub(crate) fn session(&self, client: &str) -> Option<&Session> {
        self.claims.get(client)?.session()
    }

    /// The id as the map holds it, so that all who keep it share one copy.
    pub(crate) fn key(&self, client: &str) -> Option<&Arc<str>> {
        Some(self.claims.get_key_value(client)?.0)
    }

    /// For changes of the queue, of replays and of QoS 2 state. All others need [`Self::update`].
    pub(crate) fn session_mut(&mut self, client: &str) -> Option<&mut Session> {
        match self.claims.get_mut(client)? {
            Claimed::Clean(_) => None,
            Claimed::Persistent(session) => Some(Arc::make_mut(session)),
        }
    }

    pub(crate) fn prefetch(&self, clients: &[&str]) {
        self.claims.prefetch(clients.iter().copied());
    }

    /// Loads what a change of owner looks up for these clients, and returns some filters of each session.
    pub(crate) fn prefetch_ownership(&self, clients: &[&str]) -> Vec<&str> {
        const FILTERS_MAX: usize = 4;
        self.prefetch(clients);
        self.logins.all().prefetch(clients.iter().copied());
        let claims: Vec<&Claimed> = clients.iter().filter_map(|client| self.get(client)).collect();
        Claimed::prefetch(claims.iter().copied());
        let wills: Vec<&Will> = claims.iter().filter_map(|claimed| claimed.will()).collect();
        touch(wills.into_iter().map(|will| will.message.topic()));
        let logins: Vec<_> = clients.iter().filter_map(|client| self.logins.all().get(client)).collect();
        let users: Vec<&str> = logins.into_iter().filter_map(|login| logins::decode_user(login)).collect();
        self.prefetch_charges(&users);
        let subs = claims.into_iter().filter_map(Claimed::session).map(|session| session.subs.iter());
        let filters: Vec<_> = subs.flat_map(|subs| subs.take(FILTERS_MAX)).collect();
        filters.into_iter().map(|(filter, _)| filter.as_str()).collect()
    }

    /// As [`Self::session_mut`], unless a publish has nothing to do for the session.
    #[inline]
    pub(crate) fn unparked_mut(&mut self, client: &str) -> Option<&mut Session> {
        let is_active = |claimed: &Claimed| claimed.session().is_some_and(|session| !session.can_park());
        match self.claims.get_mut_if(client, is_active)? {
            (_, Claimed::Clean(_)) => None,
            (_, Claimed::Persistent(session)) => Some(Arc::make_mut(session)),
        }
    }

    /// Brings the topic index up to date with whether publishes have to visit the session.
    pub(crate) fn update_parking(&mut self, client: &str, index: &mut TopicIndex) {
        if self.session(client).is_none_or(|session| session.is_parked == session.can_park()) {
            return;
        }
        let Some(session) = self.session_mut(client) else { return };
        session.is_parked = !session.is_parked;
        for (filter, _) in session.subs.iter().filter(|(filter, _)| parse_share(filter).is_none()) {
            index.park(filter, client, session.is_parked);
        }
    }

    /// As [`Self::session`], if the session is of this incarnation.
    pub(crate) fn current(&self, client: &str, incarnation: Incarnation) -> Option<&Session> {
        self.session(client).filter(|session| session.incarnation() == incarnation)
    }

    /// As [`Self::session_mut`], if the session is of this incarnation.
    pub(crate) fn current_mut(&mut self, client: &str, incarnation: Incarnation) -> Option<&mut Session> {
        self.current(client, incarnation)?;
        self.session_mut(client)
    }

    /// Changes a session's owner, will, expiry, subscriptions or withholding, and keeps the counts and indexes in step.
    pub(crate) fn update<R>(&mut self, client: &str, change: impl FnOnce(&mut Session) -> R) -> Option<R> {
        let session = self.session_mut(client)?;
        let (before, was_connected) = (session.deadline_ms(), session.owner.is_some());
        let (old, had) = (session.footprint(), session.subs.len());
        let was_due_ms = session.queue.withheld_due_ms();
        let result = change(session);
        let due_ms = session.queue.withheld_due_ms();
        let (new, has) = (session.footprint(), session.subs.len());
        let (after, is_connected) = (session.deadline_ms(), session.owner.is_some());
        self.subscriptions = self.subscriptions + has - had;
        self.note_footprint(client, old, new);
        if was_connected != is_connected {
            self.logins.set_connected(client, is_connected);
        }
        if before != after || was_due_ms != due_ms {
            let key = Arc::clone(self.key(client)?);
            self.deadlines.change(&key, before, after);
            self.withholding.change(&key, was_due_ms, due_ms);
        }
        Some(result)
    }

    /// `Command::Disconnecting`.
    pub(crate) fn disconnecting(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        discards_will: bool,
        expiry_s: Option<u32>,
    ) -> Outcome {
        let claimed = self.get(client).filter(|claimed| claimed.incarnation() == incarnation);
        let Some(owner) = claimed.and_then(Claimed::owner) else { return Outcome::Stale };
        self.update(client, |session| {
            session.expiry_s = expiry_s.unwrap_or(session.expiry_s);
            if discards_will {
                session.take_will();
            }
        });
        if discards_will && let Some(claimed @ Claimed::Clean(_)) = self.claims.get_mut(client) {
            let old = std::mem::replace(claimed, Claimed::Clean(CleanClaim::new(incarnation, owner, None)));
            let new = claimed.footprint();
            self.note_footprint(client, old.footprint(), new);
        }
        Outcome::Ok
    }

    /// Adds a claim whose client id has none.
    pub(crate) fn insert(&mut self, client: Arc<str>, claimed: Claimed) {
        debug_assert!(self.get(&client).is_none(), "{client:?} is claimed twice");
        if let Claimed::Persistent(session) = &claimed {
            self.persistent += 1;
            self.subscriptions += session.subs.len();
            self.deadlines.change(&client, None, session.deadline_ms());
            self.withholding.change(&client, None, session.queue.withheld_due_ms());
        }
        self.note_footprint(&client, Footprint::default(), claimed.footprint());
        self.claims.insert(client, claimed);
    }

    pub(crate) fn remove(&mut self, client: &str) -> Option<(Arc<str>, Claimed)> {
        let key = Arc::clone(self.key(client)?);
        if self.clean_subscriptions.len() > 0 {
            self.set_clean_subscriptions(client, 0);
        }
        let claimed = self.claims.remove(client)?;
        self.note_footprint(client, claimed.footprint(), Footprint::default());
        self.logins.remove(client);
        if let Claimed::Persistent(session) = &claimed {
            self.places.remove_all(client);
            self.persistent -= 1;
            self.subscriptions -= session.subs.len();
            self.deadlines.change(&key, session.deadline_ms(), None);
            self.withholding.change(&key, session.queue.withheld_due_ms(), None);
        }
        Some((key, claimed))
    }

    /// The live owner of a client id.
    #[inline]
    pub(crate) fn owner(&self, client: &str, nodes: &Nodes) -> Option<(NodeId, Epoch, Incarnation)> {
        let claimed = self.get(client)?;
        let (node, epoch) = nodes.up(claimed.owner()?)?;
        Some((node, epoch, claimed.incarnation()))
    }

    /// Grows with every claim and every delayed message, even if a rebuilt log starts again from a lower index.
    pub(crate) fn next_incarnation(&mut self, cx: &Context) -> Incarnation {
        self.last_incarnation = cx.log_position().max(self.last_incarnation + 1);
        self.last_incarnation
    }

    /// The outcome of a publish at QoS 2 that must not happen: the session has another owner, or the packet id was
    /// published before. `None`: it may happen.
    pub(crate) fn void_publish(
        &self,
        publisher: &str,
        exactly_once: Option<(Incarnation, u16)>,
    ) -> Option<Outcome> {
        let (incarnation, packet_id) = exactly_once?;
        match self.current(publisher, incarnation) {
            None => Some(Outcome::Stale),
            Some(session) if session.unfinished.received.contains(packet_id) => {
                Some(Outcome::Published { matched: 0, duplicate: true })
            }
            Some(_) => None,
        }
    }

    /// Remembers the packet id of a publish at QoS 2 until its PUBREL.
    pub(crate) fn note_received(
        &mut self,
        cluster: &Cluster,
        message: &Message,
        exactly_once: Option<(Incarnation, u16)>,
    ) {
        if let Some((incarnation, packet_id)) = exactly_once
            && let Some(session) = self.current_mut(message.publisher(), incarnation)
        {
            let digest = if cluster.keeps_publish_digests() {
                receipts::digest(message.topic(), message.payload())
            } else {
                receipts::NO_DIGEST
            };
            session.unfinished.edit(|unfinished| unfinished.received.insert(packet_id, digest));
        }
    }

    /// `Command::Forget`.
    pub(crate) fn forget_received(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        packet_id: u16,
    ) -> Outcome {
        match self.current_mut(client, incarnation) {
            Some(session) => Outcome::Forgotten {
                known: session.unfinished.edit_if_any(|unfinished| unfinished.received.release(packet_id)),
            },
            None => Outcome::Stale,
        }
    }

    /// Reserves positions for messages that can be sent now, and wakes the owner if there are new ones, or if it has to
    /// read the backlog.
    pub(crate) fn wake(&mut self, client: &str, cluster: &Cluster, queues: &Queues, cx: &mut Context) {
        let Some(session) = self.session_mut(client) else { return };
        let Some((node, epoch)) = session.owner.and_then(|owner| cluster.nodes.up(owner)) else { return };
        let mut qcx = QueueContext::new(cluster, queues, cx);
        session.queue.release_packet_ids(queues);
        let is_new = session.queue.reserve(session.reserved_max(), &mut qcx);
        qcx.report(|| ConsumerId::Session(client.into()), &mut cx.effects);
        if is_new || session.queue.has_backlog() {
            let incarnation = session.incarnation();
            if let Some(client) = self.key(client) {
                cx.effects.push(Effect::Wake { client: Arc::clone(client), node, epoch, incarnation });
            }
        }
    }

    /// The user's other connected clients that a claim competes with.
    pub(crate) fn of_same_device<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = &'a str> {
        let login = if claim.policy.one_per_device { claim.login.as_ref() } else { None };
        let on_device = login.filter(|login| !login.device.is_empty());
        let same =
            on_device.into_iter().flat_map(|login| self.logins().connected(&login.user, &login.device));
        same.filter(|other| **other != *claim.client).take(REPLACED_MAX)
    }

    /// The claims that a new one would take over, end or disconnect.
    pub(crate) fn displaced<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = &'a Claimed> {
        let clients = std::iter::once(&*claim.client).chain(self.of_same_device(claim));
        clients.filter_map(|client| self.get(client))
    }

    /// Whether another user has the client ID. Anyone may adopt a session that has no user.
    pub(crate) fn belongs_to_another_user(&self, claim: &Claim) -> bool {
        self.logins.user(&claim.client).is_some_and(|owner| claim.user().is_none_or(|user| **user != *owner))
    }

    /// The fence of [`Claim::seen`].
    pub(crate) fn displaces_newer(&self, claim: &Claim, seen: Incarnation, origin: EpochId) -> bool {
        self.displaced(claim).any(|old| old.incarnation() > seen && old.owner() != Some(origin))
    }

    pub(crate) fn check_invariants(&self, nodes: &Nodes) {
        let (claims, owned) = (self.claims.len(), nodes.claims());
        debug_assert!(self.persistent <= claims && self.logins.all().len() <= claims);
        debug_assert!(owned >= claims - self.persistent, "every clean session has an owner");
        debug_assert!(
            owned + self.deadlines.len() <= claims,
            "only sessions without an owner have a deadline"
        );
        debug_assert!(self.persistent > 0 || self.subscriptions == 0);
    }

    pub(crate) fn logins(&self) -> &Logins {
        &self.logins
    }

    /// The owner that the client's subscriptions are charged to.
    pub(crate) fn quota_owner(&self, client: &Arc<str>) -> Owner {
        Owner::of_client(self.logins.user(client).map(Arc::from).as_ref(), client)
    }

    /// Charges a session's subscriptions to its owner, after a log-in may have changed that.
    pub(crate) fn transfer_quota(&self, client: &Arc<str>, quota: &mut FilterQuota) {
        quota.transfer(client, || self.quota_owner(client));
    }

    /// Notes who is behind a claimed client id.
    pub(crate) fn set_login(&mut self, client: &str, login: &Login) {
        let is_connected = self.get(client).is_some_and(|claimed| claimed.owner().is_some());
        if self.logins.renew(client, login, is_connected) {
            return;
        }
        self.change_login(client, |this| {
            if let Some((client, claimed)) = this.claims.get_key_value(client) {
                this.logins.set(client, login, claimed.owner().is_some());
            }
        });
    }

    pub(crate) fn forget_login(&mut self, client: &str) {
        self.change_login(client, |this| this.logins.remove(client));
    }

    /// Clients with a deadline at or before the clock, the oldest first.
    pub(crate) fn due(&self, clock_ms: u64) -> impl Iterator<Item = &Arc<str>> {
        self.deadlines.due(clock_ms).chain(self.withholding.due(clock_ms))
    }

    /// The sessions that may have withheld deliveries, those that expire first at the front.
    pub(crate) fn withholding(&self) -> impl Iterator<Item = &Arc<str>> {
        self.withholding.due(u64::MAX)
    }

    /// Clients of one shard whose owner's epoch has ended.
    pub(crate) fn ended<'a>(&'a self, shard: usize, nodes: &'a Nodes) -> impl Iterator<Item = &'a Arc<str>> {
        self.claims.shard(shard).filter(|(_, c)| c.owner().is_some_and(|o| !nodes.is_up(o))).map(|(c, _)| c)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_claim_of_a_clean_session_is_small() {
        assert!(size_of::<(Arc<str>, Claimed)>() <= 32);
    }

    #[test]
    fn a_session_fits_its_size_class() {
        assert_eq!(util::heap::arc(size_of::<Session>()), 128);
    }
}
