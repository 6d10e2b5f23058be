//! The connections, sessions and subscriptions of tenants and users, and the admission of new ones.
//!
//! The counters are derived from the claims and logins. They exist for every tenant and its users, and for other users
//! only while they have quotas, so a cluster without either keeps none.

use std::sync::Arc;

use mqtt::tenant::split_name;
use smallvec::SmallVec;
use util::heap;
use util::linear::LinearMap;

use super::session::LastClaim;
use super::view::SessionsView;
use super::{Claimed, Sessions};
use crate::cluster::nodes::{EpochId, Nodes};
use crate::cow::CowMap;
use crate::{Claim, Cluster, Incarnation, QuotaKey, QuotaRefusal, QuotaScope, Resource, Usage};

/// Debug builds recount a state with up to this many claims after every log entry.
const RECOUNTED_CLAIMS_MAX: usize = 64;

/// What one claim adds to the counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub owner: Option<EpochId>,
    pub is_persistent: bool,
    pub subscriptions: usize,
    pub charged_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OfEpoch {
    id: EpochId,
    connections: u64,
    clean_subscriptions: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Counters {
    sessions: u64,
    subscriptions: u64,
    charged_bytes: u64,
    /// Sorted. What a node holds stops counting when it is declared down, long before its claims are swept.
    by_epoch: SmallVec<OfEpoch, 1>,
}

impl Counters {
    /// Counts a claim in (`sign` is 1) or out (-1).
    fn add(&mut self, held: Held, sign: i64) {
        let add = |counter: &mut u64, count: usize| {
            debug_assert!(sign > 0 || *counter >= count as u64, "{held:?} was never counted");
            *counter = counter.saturating_add_signed(sign * count as i64);
        };
        add(&mut self.charged_bytes, held.charged_bytes);
        if held.is_persistent {
            add(&mut self.sessions, 1);
            add(&mut self.subscriptions, held.subscriptions);
        }
        let Some(id) = held.owner else { return };
        let at = self.by_epoch.binary_search_by_key(&id, |of| of.id).unwrap_or_else(|at| {
            self.by_epoch.insert(at, OfEpoch { id, connections: 0, clean_subscriptions: 0 });
            at
        });
        let of_epoch = &mut self.by_epoch[at];
        add(&mut of_epoch.connections, 1);
        if !held.is_persistent {
            add(&mut of_epoch.clean_subscriptions, held.subscriptions);
        }
        if of_epoch.connections == 0 {
            self.by_epoch.remove(at);
        }
    }

    fn usage(&self, nodes: &Nodes) -> Usage {
        let live = || self.by_epoch.iter().filter(|of| nodes.is_up(of.id));
        Usage {
            connections: live().map(|of| of.connections).sum(),
            sessions: self.sessions,
            subscriptions: self.subscriptions + live().map(|of| of.clean_subscriptions).sum::<u64>(),
            ..Usage::default()
        }
    }
}

#[derive(Debug, Default)]
struct CounterTable {
    by_name: LinearMap<Box<str>, Counters>,
    name_bytes: usize,
}

impl CounterTable {
    fn entry(&mut self, name: &str) -> &mut Counters {
        self.by_name.get_or_insert_with(name, || {
            self.name_bytes += heap::block(name.len());
            (name.into(), Counters::default())
        })
    }

    fn remove(&mut self, name: &str) {
        if self.by_name.remove(name).is_some() {
            self.name_bytes -= heap::block(name.len());
        }
    }

    fn replace(&mut self, name: &str, before: Held, after: Held) {
        let counters = self.entry(name);
        counters.add(after, 1);
        counters.add(before, -1);
        if *counters == Counters::default() {
            self.remove(name);
        }
    }

    fn heap_bytes(&self) -> usize {
        heap::table::<(Box<str>, Counters)>(self.by_name.len()) + self.name_bytes
    }
}

#[derive(Debug, Default)]
pub(super) struct SessionUsage {
    tenants: CounterTable,
    tenant_users: CounterTable,
    /// The users outside tenants that have quotas. An entry stays when its counters are 0.
    other_users: CounterTable,
}

impl SessionUsage {
    #[inline]
    fn may_count(&self, client: &str) -> bool {
        client.starts_with('$') || !self.other_users.by_name.is_empty()
    }

    fn replace(&mut self, client: &str, user: Option<&str>, before: Held, after: Held) {
        if let Some((tenant, _)) = split_name(client) {
            self.tenants.replace(tenant, before, after);
        }
        self.replace_for_user(client, user, before, after);
    }

    fn replace_for_user(&mut self, client: &str, user: Option<&str>, before: Held, after: Held) {
        let Some(user) = user else { return };
        if let Some(counters) = self.other_users.by_name.get_mut(user) {
            counters.add(after, 1);
            counters.add(before, -1);
        } else if split_name(user).is_some() && split_name(client).is_some() {
            self.tenant_users.replace(user, before, after);
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.tenants.heap_bytes() + self.tenant_users.heap_bytes() + self.other_users.heap_bytes()
    }
}

impl Sessions {
    /// The client's claim adds `after` instead of `before`.
    #[inline]
    pub(super) fn count(&mut self, client: &str, before: Held, after: Held) {
        if self.usage.may_count(client) && before != after {
            self.usage.replace(client, self.logins.user(client), before, after);
        }
    }

    /// Counts the client's claim out of its user's counters before its login changes, or into them afterwards.
    pub(super) fn count_login(&mut self, client: &str, is_added: bool) {
        if self.usage.may_count(client) {
            let (held, none) = (self.held(client), Held::default());
            let (before, after) = if is_added { (none, held) } else { (held, none) };
            self.usage.replace_for_user(client, self.logins.user(client), before, after);
        }
    }

    fn held(&self, client: &str) -> Held {
        let Some(claimed) = self.get(client) else { return Held::default() };
        let held = claimed.footprint().held;
        let reported = self.clean_subscriptions.get(client).map_or(0, |count| *count as usize);
        Held { subscriptions: held.subscriptions + reported, ..held }
    }

    /// The reported counts, by client ID. A count ends with its claim.
    pub(crate) fn clean_subscriptions(&self) -> &CowMap<u32> {
        &self.clean_subscriptions
    }

    /// Does nothing unless the client has a clean session.
    pub(crate) fn set_clean_subscriptions(&mut self, client: &str, count: u32) {
        let Some((key, Claimed::Clean(_))) = self.claims.get_key_value(client) else { return };
        let (key, before) = (Arc::clone(key), self.held(client));
        match count {
            0 => self.clean_subscriptions.remove(client),
            _ => self.clean_subscriptions.insert(key, count),
        };
        self.count(client, before, Held { subscriptions: count as usize, ..before });
    }

    /// Starts or stops counting for a user outside tenants. Starting walks the user's clients once.
    pub(crate) fn track_user(&mut self, user: &str, has_quotas: bool) {
        if !has_quotas {
            self.usage.other_users.remove(user);
        } else if split_name(user).is_none() && self.usage.other_users.by_name.get(user).is_none() {
            *self.usage.other_users.entry(user) = self.count_clients_of(user);
        }
    }

    fn count_clients_of(&self, user: &str) -> Counters {
        let mut counters = Counters::default();
        self.logins.of(user).for_each(|of| counters.add(self.held(of.client), 1));
        counters
    }

    /// Its connections, sessions and subscriptions.
    pub(crate) fn usage_of(&self, key: QuotaKey<'_>, nodes: &Nodes) -> Usage {
        let table = match key.scope {
            QuotaScope::Tenant => &self.usage.tenants,
            QuotaScope::User if key.tenant_name().is_some() => &self.usage.tenant_users,
            QuotaScope::User if self.usage.other_users.by_name.get(key.name).is_some() => {
                &self.usage.other_users
            }
            QuotaScope::User => return self.count_clients_of(key.name).usage(nodes),
        };
        table.by_name.get(key.name).map(|counters| counters.usage(nodes)).unwrap_or_default()
    }

    pub(crate) fn tenant_charged_bytes(&self, tenant: &str) -> u64 {
        self.usage.tenants.by_name.get(tenant).map_or(0, |counters| counters.charged_bytes)
    }

    /// What is left of a quota. `None`: unlimited.
    fn room(&self, key: QuotaKey<'_>, resource: Resource, cluster: &Cluster) -> Option<u64> {
        let limit = cluster.settings.quota(key, resource)?;
        Some(limit.saturating_sub(self.usage_of(key, &cluster.nodes)[resource]))
    }

    /// Refuses a login that would add a connection or a session beyond a quota. `others`: the clients of the same user
    /// that it would disconnect.
    pub(crate) fn check_log_in(
        &self,
        claim: &Claim,
        others: &[Arc<str>],
        cluster: &Cluster,
    ) -> Result<(), QuotaRefusal> {
        let user = claim.user().map(AsRef::as_ref);
        let is_connected = |client: &str| self.owner(client, &cluster.nodes).is_some();
        let session = self.session(&claim.client);
        let resumes =
            !claim.clean_start && session.is_some_and(|old| old.owner.is_none() || old.expiry_s > 0);
        for key in QuotaKey::of_client(&claim.client, user) {
            // What another user holds under this client ID is new to this one.
            let is_own = key.scope == QuotaScope::Tenant || self.logins.user(&claim.client) == user;
            let takes_over =
                (is_own && is_connected(&claim.client)) || others.iter().any(|other| is_connected(other));
            // A quota of 0 locks out, so not even a takeover passes.
            let may_take_over = takes_over && cluster.settings.quota(key, Resource::Connections) != Some(0);
            if !may_take_over && self.room(key, Resource::Connections, cluster) == Some(0) {
                return Err(key.refusal(Resource::Connections));
            }
            let has_session = session.is_some_and(|old| is_own || old.last_claim == LastClaim::Never);
            let adds_session = (resumes || claim.expiry_s > 0) && !has_session;
            if adds_session && self.room(key, Resource::Sessions, cluster) == Some(0) {
                return Err(key.refusal(Resource::Sessions));
            }
        }
        Ok(())
    }

    /// Refuses a session that an operator prepares. It has no user yet.
    pub(crate) fn check_new_session(&self, client: &str, cluster: &Cluster) -> Result<(), QuotaRefusal> {
        let mut keys = QuotaKey::of_client(client, None);
        let full = keys.find(|key| self.room(*key, Resource::Sessions, cluster) == Some(0));
        full.map_or(Ok(()), |key| Err(key.refusal(Resource::Sessions)))
    }

    /// How many subscriptions the client may add, and the quota that refuses the rest. `None`: any number.
    pub(crate) fn subscription_room(&self, client: &str, cluster: &Cluster) -> Option<(u64, QuotaRefusal)> {
        if !cluster.settings.has_quotas() {
            return None;
        }
        let rooms = QuotaKey::of_client(client, self.logins.user(client))
            .filter_map(|key| Some((self.room(key, Resource::Subscriptions, cluster)?, key)));
        rooms.min().map(|(room, key)| (room, key.refusal(Resource::Subscriptions)))
    }

    pub(crate) fn check_usage_invariants(&self) {
        debug_assert!(self.clean_subscriptions.len() <= self.claims.len() - self.persistent);
        if self.claims.len() > RECOUNTED_CLAIMS_MAX {
            return;
        }
        let mut recounted = SessionUsage::default();
        for (user, _) in self.usage.other_users.by_name.iter() {
            recounted.other_users.entry(user);
        }
        for (client, _) in self.claims.sorted() {
            recounted.replace(client, self.logins.user(client), Held::default(), self.held(client));
        }
        let tables = |usage: &SessionUsage| {
            [&usage.tenants, &usage.tenant_users, &usage.other_users].map(|table| {
                let entries = table.by_name.iter().map(|(name, counters)| (name.clone(), counters.clone()));
                entries.collect::<std::collections::BTreeMap<_, _>>()
            })
        };
        debug_assert_eq!(tables(&self.usage), tables(&recounted), "the counters follow from the claims");
    }
}

impl SessionsView<'_> {
    /// The subscriptions that a clean session's node has reported. `None`: that connection does not own the client ID.
    pub fn reported_subscriptions(self, client: &str, incarnation: Incarnation) -> Option<u32> {
        let Claimed::Clean(claim) = self.sessions.get(client)? else { return None };
        let count = self.sessions.clean_subscriptions.get(client).copied().unwrap_or(0);
        (claim.incarnation() == incarnation).then_some(count)
    }

    /// The subscriptions of a tenant or a user in the whole cluster.
    pub fn subscriptions_of(self, key: QuotaKey<'_>) -> u64 {
        self.sessions.usage_of(key, &self.cluster.nodes).subscriptions
    }

    /// The quota that has no room for another subscription of this client.
    pub fn exhausted_subscription_quota(self, client: &str) -> Option<QuotaRefusal> {
        let (room, refusal) = self.sessions.subscription_room(client, self.cluster)?;
        (room == 0).then_some(refusal)
    }
}
