//! The sites that are linked to this cluster. `site-link/DESIGN.md` has the protocol.

pub(crate) mod endpoint;
mod holds;
pub(crate) mod positions;

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::tenant;
use serde::{Deserialize, Serialize};
use site_link::{Offer, Position, Received, Release, Role, Scope, stable_hash};

use self::endpoint::{Endpoint, OutdatedTopics, SessionChoice};
use self::holds::Holds;
use self::positions::Positions;
use crate::limits::{SITE_ALLOWANCE_BYTES, SITE_BUDGET_DIVISOR, SITE_ENDPOINTS, SITE_ENDPOINTS_PER_NAME};
use crate::{Cluster, Incarnation};

/// The resolution of [`Endpoint::seen_ms`], which keeps the search for conflicts off the path of most publishes.
const SEEN_INTERVAL_MS: u64 = 250;

/// A site's name is scoped by its user, so that no other user can suppress its messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SiteKey {
    /// The global name.
    pub name: Arc<str>,
    pub user: Option<Arc<str>>,
}

impl SiteKey {
    pub fn tenant(&self) -> Option<&str> {
        tenant::split_name(&self.name).map(|(tenant, _)| tenant)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteCommand {
    /// A connection's first or periodic [`site_link::Request::Sync`].
    Sync(Box<SiteSync>),
    /// The origin has refused a publish without proposing it.
    Hold {
        client: Arc<str>,
        incarnation: Incarnation,
        scopes: Vec<Scope>,
        attempt: u32,
    },
    Remove {
        site: SiteKey,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteSync {
    pub site: SiteKey,
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    pub choice: SessionChoice,
    pub offer: Offer,
    /// See [`site_link::Accept::clock_ms`].
    pub accepted_ms: u64,
    pub release: Release,
}

/// What a link says about a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkedPublish {
    /// A message from a site. `is_relayed`: see [`site_link::Origin::Relayed`].
    Up { incarnation: Incarnation, position: Position, attempt: u32, is_relayed: bool },
    /// A message without a position, such as a report. It only shows that its site is alive.
    Unsequenced,
    /// A message from the center, which a flow of this site publishes.
    Down { position: Position },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    endpoints: Vec<Endpoint>,
    pub(crate) positions: Positions,
    /// When two live sites were last seen with this name, by the replicated clock.
    pub conflict_ms: Option<u64>,
}

impl Site {
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(crate) fn endpoint(&self, client: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| *endpoint.client == *client)
    }

    pub(crate) fn endpoint_mut(&mut self, client: &str) -> Option<&mut Endpoint> {
        self.endpoints.iter_mut().find(|endpoint| *endpoint.client == *client)
    }

    /// Notes a sign of life. A replaced site is never heard from again, so two that alternate are both alive.
    pub(crate) fn touch(&mut self, client: &str, now_ms: u64) {
        let Some(own) = self.endpoint(client) else { return };
        if now_ms < own.seen_ms + SEEN_INTERVAL_MS {
            return;
        }
        if self.endpoints.iter().any(|other| other.seen_ms >= own.seen_ms && other.competes_with(own)) {
            self.conflict_ms = Some(now_ms);
        }
        if let Some(own) = self.endpoint_mut(client) {
            own.seen_ms = now_ms;
        }
    }

    fn heap_bytes(&self) -> usize {
        self.positions.heap_bytes() + self.endpoints.iter().map(Endpoint::heap_bytes).sum::<usize>()
    }
}

/// Cloning is cheap, and a later change copies only the sites that it touches.
#[derive(Clone, Debug, Default)]
pub struct Sites {
    all: Arc<BTreeMap<SiteKey, Arc<Site>>>,
    by_client: Arc<BTreeMap<Arc<str>, SiteKey>>,
    heap_bytes: usize,
}

impl Sites {
    pub fn iter(&self) -> impl Iterator<Item = (&SiteKey, &Site)> {
        self.all.iter().map(|(key, site)| (key, &**site))
    }

    pub fn get(&self, key: &SiteKey) -> Option<&Site> {
        self.all.get(key).map(AsRef::as_ref)
    }

    /// Whether this cluster has published the message at this position of a client's site.
    pub fn has_received(&self, client: &str, position: Position) -> bool {
        self.of_client(client).is_some_and(|site| site.positions.contains(position))
    }

    /// What this cluster has published of a client's site, from a position on.
    pub fn received_from(&self, client: &str, from: Position, max_ranges: usize) -> Received {
        let ranges = self.of_client(client).into_iter().flat_map(|site| site.positions.ranges_from(from));
        Received { sequence: from.sequence, ranges: ranges.take(max_ranges).cloned().collect() }
    }

    /// Whether a connection can attach. A tenant or a user gets at most as many endpoints as it leaves to the others.
    pub fn has_room(&self, key: &SiteKey, client: &str, cluster: &Cluster) -> bool {
        let endpoints = self.get(key).map_or(0, |site| site.endpoints.len());
        if self.by_client.get(client) == Some(key) {
            return true;
        }
        let has_same_owner = |other: &SiteKey| {
            other.tenant() == key.tenant() && (key.tenant().is_some() || other.user == key.user)
        };
        let own = || self.by_client.values().filter(|other| has_same_owner(other)).count();
        let max = (budget_bytes(cluster) / SITE_ALLOWANCE_BYTES.start())
            .clamp(*SITE_ENDPOINTS.start(), *SITE_ENDPOINTS.end());
        let free = max.saturating_sub(self.by_client.len());
        endpoints < SITE_ENDPOINTS_PER_NAME && (self.by_client.len() < free || own() < free)
    }

    /// The client ID for a connection that has asked for `requested`. `replaces`: an operator has declared that its
    /// cluster replaces another.
    pub fn choose_session(
        &self,
        key: &SiteKey,
        offer: &Offer,
        replaces: bool,
        requested: &str,
        has_session: impl Fn(&str) -> bool,
    ) -> (Arc<str>, SessionChoice) {
        let endpoints = self.get(key).map_or(&[][..], Site::endpoints);
        let cluster = digest(offer);
        let may_adopt = offer.may_adopt && !has_session(requested);
        let mut inbound = endpoints.iter().filter(|other| {
            other.role == Role::Down && other.choice != SessionChoice::Diverted && has_session(&other.client)
        });
        let adopted =
            inbound.clone().find(|other| other.cluster == cluster && other.choice == SessionChoice::Adopted);
        // The site would discard the commands for any other filter.
        let is_wanted = |filters: &[u32]| {
            !filters.is_empty() && filters.iter().all(|filter| offer.filters.contains(filter))
        };
        let predecessor = match (inbound.next(), inbound.next()) {
            (Some(only), None) if replaces && only.cluster != cluster && is_wanted(&only.filters) => {
                Some(only)
            }
            _ => None,
        };
        let is_defended = |holder: &Endpoint| offer.yields && holder.instance != offer.instance;
        let diverted = || (format!("{requested}-twin").into(), SessionChoice::Diverted);
        match (adopted, predecessor) {
            _ if offer.is_diverted => diverted(),
            (Some(holder), _) if may_adopt && is_defended(holder) => diverted(),
            (Some(holder), _) | (None, Some(holder)) if may_adopt && !is_defended(holder) => {
                (holder.client.clone(), SessionChoice::Adopted)
            }
            _ => match endpoints.iter().find(|holder| *holder.client == *requested) {
                Some(holder) if is_defended(holder) => diverted(),
                // The replaced site has come back.
                Some(holder) if holder.choice == SessionChoice::Adopted && holder.cluster != cluster => {
                    diverted()
                }
                _ => (requested.into(), SessionChoice::Requested),
            },
        }
    }

    /// Whether the client ID was last attached by another process than the one with this offer.
    pub fn has_other_instance(&self, client: &str, offer: &Offer) -> bool {
        self.endpoint(client).is_some_and(|endpoint| endpoint.instance != offer.instance)
    }

    pub(crate) fn of_client(&self, client: &str) -> Option<&Site> {
        self.get(self.by_client.get(client)?)
    }

    pub(crate) fn endpoint(&self, client: &str) -> Option<&Endpoint> {
        self.of_client(client)?.endpoint(client)
    }

    pub(crate) fn clients(&self) -> impl ExactSizeIterator<Item = &Arc<str>> {
        self.by_client.keys()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    /// The limit of each collection: a site's positions, and an endpoint's holds and outdated topics.
    pub(crate) fn allowance_bytes(&self, cluster: &Cluster) -> usize {
        let share = budget_bytes(cluster) / self.by_client.len().max(1);
        share.clamp(*SITE_ALLOWANCE_BYTES.start(), *SITE_ALLOWANCE_BYTES.end())
    }

    /// Changes the site of a client, and keeps the memory account in step.
    pub(crate) fn update<T>(&mut self, client: &str, change: impl FnOnce(&mut Site) -> T) -> Option<T> {
        let key = self.by_client.get(client)?;
        let site = Arc::make_mut(Arc::make_mut(&mut self.all).get_mut(key)?);
        self.heap_bytes -= site.heap_bytes();
        let result = change(site);
        self.heap_bytes += site.heap_bytes();
        Some(result)
    }

    pub(crate) fn update_endpoint<T>(
        &mut self,
        client: &str,
        change: impl FnOnce(&mut Endpoint) -> T,
    ) -> Option<T> {
        self.update(client, |site| site.endpoint_mut(client).map(change))?
    }

    /// Records a connection. It supersedes the endpoints of its role whose client IDs are no longer claimed.
    pub(crate) fn attach(&mut self, sync: &SiteSync, now_ms: u64, is_claimed: impl Fn(&str) -> bool) {
        let SiteSync { site: key, client, incarnation, choice, offer, accepted_ms, release } = sync;
        if let Some(other) = self.by_client.get(client).filter(|other| *other != key).cloned()
            && let Some(mut site) = self.remove(&other)
        {
            site.endpoints.retain(|endpoint| endpoint.client != *client);
            if !site.endpoints.is_empty() {
                self.insert(other, site);
            }
        }
        let mut site = self.remove(key).unwrap_or_default();
        let mut endpoint = Endpoint {
            role: offer.role,
            client: client.clone(),
            cluster: digest(offer),
            seen_ms: now_ms,
            choice: *choice,
            instance: offer.instance,
            filters: offer.filters.clone(),
            incarnation: *incarnation,
            progress: offer.progress.reconnected(*accepted_ms),
            holds: Holds::default(),
            outdated: OutdatedTopics::default(),
        };
        let is_known = site.endpoint(client).is_some_and(|known| known.instance == offer.instance);
        if is_known {
            site.touch(client, now_ms);
        } else if offer.yields || (*choice == SessionChoice::Diverted && !offer.is_diverted) {
            site.conflict_ms = Some(now_ms);
        }
        match site.endpoint(client) {
            Some(known) if known.incarnation == *incarnation => endpoint.progress = known.progress,
            // Such a site still has its sequence, and gives known positions to new messages.
            Some(known) if offer.progress.is_behind(known.progress) => site.positions = Positions::default(),
            _ => {}
        }
        if let Some(known) = site.endpoint_mut(client) {
            endpoint.outdated = std::mem::take(&mut known.outdated);
            if is_known {
                endpoint.holds = std::mem::take(&mut known.holds);
                endpoint.holds.release(release);
            }
        }
        let is_superseded =
            |other: &Endpoint| !is_known && other.role == offer.role && !is_claimed(&other.client);
        site.endpoints.retain(|other| other.client != *client && !is_superseded(other));
        site.endpoints.push(endpoint);
        self.insert(key.clone(), site);
    }

    pub(crate) fn insert(&mut self, key: SiteKey, site: Site) {
        let clients = site.endpoints.iter().map(|endpoint| (endpoint.client.clone(), key.clone()));
        Arc::make_mut(&mut self.by_client).extend(clients);
        self.heap_bytes += site.heap_bytes();
        Arc::make_mut(&mut self.all).insert(key, Arc::new(site));
    }

    pub(crate) fn remove(&mut self, key: &SiteKey) -> Option<Site> {
        let site = Arc::unwrap_or_clone(Arc::make_mut(&mut self.all).remove(key)?);
        for endpoint in &site.endpoints {
            Arc::make_mut(&mut self.by_client).remove(&endpoint.client);
        }
        self.heap_bytes -= site.heap_bytes();
        Some(site)
    }

    pub(crate) fn remove_tenant(&mut self, tenant: &str) {
        let keys: Vec<_> = self.all.keys().filter(|key| key.tenant() == Some(tenant)).cloned().collect();
        for key in keys {
            self.remove(&key);
        }
    }
}

fn digest(offer: &Offer) -> u64 {
    stable_hash([offer.cluster.as_bytes()])
}

/// The members' budgets come through the log, so all nodes agree on it.
fn budget_bytes(cluster: &Cluster) -> usize {
    usize::try_from(cluster.smallest_state_budget() / SITE_BUDGET_DIVISOR).unwrap_or(usize::MAX)
}
