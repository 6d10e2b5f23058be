//! Listings of client ids and filters, in an order that is the same on every node. There may be millions: a
//! listing locks the state only to freeze one shard at a time, so `apply` does not wait for it.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::{Deref, RangeInclusive};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::backlog::feeds::Feeds;
use crate::cow::{CowMap, FrozenShard, shard_of, touch};
use crate::limits::LISTING_VISITS_MAX;
use crate::sessions::Claimed;
use crate::sessions::listed::Listed;
use crate::{Epoch, NodeId, State};

/// The sort key of ids and filters in all listings.
pub fn rank(key: &str) -> (usize, &str) {
    (shard_of(key), key)
}

/// A part of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Span {
    /// After `after`, or from the beginning, up to and including `upto`, or to the end.
    Between {
        after: Option<String>,
        upto: Option<String>,
    },
    /// As `Between`, but including `from`.
    From {
        from: String,
        upto: Option<String>,
    },
    Only(String),
}

impl Span {
    pub fn after(after: Option<String>) -> Self {
        Self::Between { after, upto: None }
    }

    /// The part up to and including this key, which is in the span.
    #[must_use]
    pub fn until(&self, last: String) -> Self {
        match self.clone() {
            Self::Between { after, .. } => Self::Between { after, upto: Some(last) },
            Self::From { from, .. } => Self::From { from, upto: Some(last) },
            Self::Only(only) => Self::Only(only),
        }
    }

    /// Where it begins and ends.
    fn ends(&self) -> (Option<&str>, Option<&str>) {
        match self {
            Self::Between { after, upto } => (after.as_deref(), upto.as_deref()),
            Self::From { from, upto } => (Some(from), upto.as_deref()),
            Self::Only(only) => (Some(only), Some(only)),
        }
    }

    fn shards(&self) -> RangeInclusive<usize> {
        let (first, last) = self.ends();
        first.map_or(0, shard_of)..=last.map_or(CowMap::<()>::shards() - 1, shard_of)
    }

    /// The entries of a shard that are in the span. `shard` is one of [`Self::shards`].
    fn select<'a, V: Clone>(&self, shard: usize, frozen: &'a FrozenShard<V>) -> Vec<(&'a Arc<str>, &'a V)> {
        let (first, last) = self.ends();
        // Reading a key is a cache miss, and only the shards of the two ends need it.
        let first = first.filter(|first| shard_of(first) == shard);
        let last = last.filter(|last| shard_of(last) == shard);
        let mut entries: Vec<_> = frozen.iter().collect();
        if first.is_some() || last.is_some() {
            touch(entries.iter().map(|(key, _)| -> &str { key }));
            entries.retain(|(key, _)| {
                let key: &str = key;
                first.is_none_or(|first| first < key || (first == key && self.has_first()))
                    && last.is_none_or(|last| key <= last)
            });
        }
        entries
    }

    fn has_first(&self) -> bool {
        !matches!(self, Self::Between { .. })
    }
}

/// How one step of a listing ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Walked {
    /// At the end of the span.
    End,
    /// After this key, because enough was visited for one step.
    Paused(String),
    /// The visitor did not take an item.
    Stopped,
}

/// Visits the `wanted` items in order, until the visitor returns false or [`LISTING_VISITS_MAX`] were looked
/// at. `freeze` returns a shard, and the context that the closures need.
fn walk<V: Clone, C>(
    span: &Span,
    freeze: impl Fn(usize) -> (FrozenShard<V>, C),
    wanted: impl Fn(&C, &Arc<str>, &V) -> bool,
    mut visit: impl FnMut(&C, &Arc<str>, &V) -> bool,
) -> Walked {
    let (shards, mut visits) = (span.shards(), 0);
    for shard in shards.clone() {
        let (frozen, context) = freeze(shard);
        let here = span.select(shard, &frozen);
        let found = here.iter().enumerate().filter(|(_, (key, value))| wanted(&context, key, value));
        // Usually few are visited: a heap does not sort the others.
        let mut heap: BinaryHeap<_> = found.map(|(at, (key, _))| Reverse((*key, at))).collect();
        while let Some(Reverse((key, at))) = heap.pop() {
            if !visit(&context, key, here[at].1) {
                return Walked::Stopped;
            }
        }
        visits += frozen.len();
        if visits >= LISTING_VISITS_MAX
            && shard < *shards.end()
            && let Some((last, _)) = here.iter().max_by_key(|(key, _)| *key)
        {
            return Walked::Paused(last.to_string());
        }
    }
    Walked::End
}

/// The epochs that are up, by their ids, and the feeds.
type ListingContext = (Vec<Option<(NodeId, Epoch)>>, Feeds);

fn listed<'a>((ups, feeds): &'a ListingContext, client: &'a Arc<str>, claimed: &'a Claimed) -> Listed<'a> {
    let owner = claimed.owner().and_then(|epoch_id| ups.get(epoch_id as usize).copied().flatten());
    Listed::new(client, claimed, owner, feeds)
}

fn freeze_clients(state: &State, shard: usize) -> (FrozenShard<Claimed>, ListingContext) {
    (state.sessions.claims().freeze(shard), (state.cluster.nodes.ups(), state.queues.feeds.clone()))
}

/// The number of shards for [`scan_clients`].
pub const CLIENT_SHARDS: usize = CowMap::<()>::shards();
/// Clients that a scan loads into the cache together.
const SCAN_BATCH: usize = 64;
/// Logins that one step of [`scan_logins`] examines.
const LOGIN_BATCH: usize = 512;

/// Visits the client ids of one shard in no particular order, which is cheaper than [`walk_clients`]. The lock
/// `state` is released first.
pub fn scan_clients(state: impl Deref<Target = State>, shard: usize, mut visit: impl FnMut(&Listed<'_>)) {
    let (frozen, context) = freeze_clients(&state, shard);
    drop(state);
    let entries: Vec<_> = frozen.iter().collect();
    for batch in entries.chunks(SCAN_BATCH) {
        // Tight loops, in which the cache misses overlap.
        touch(batch.iter().map(|(client, _)| -> &str { client }));
        let owned = batch.iter().filter(|(_, claimed)| claimed.owner().is_some());
        std::hint::black_box(owned.map(|(_, claimed)| claimed.incarnation()).max());
        for (client, claimed) in batch {
            visit(&listed(&context, client, claimed));
        }
    }
}

/// One bounded step of a scan of the connected clients that have a user, or this `user`. `wanted` gets the user and the
/// client id. Begin with an empty `from`, and continue with the result until that is `None`.
pub fn scan_logins(
    state: &State,
    user: Option<&str>,
    from: &str,
    wanted: impl Fn(&str, &str) -> bool,
    mut visit: impl FnMut(&Listed<'_>),
) -> Option<String> {
    state.sessions.logins().visit_connected(user, from, LOGIN_BATCH, |user, client| {
        if wanted(user, client)
            && let Some((client, claimed)) = state.sessions.claims().get_key_value(client)
            && let Some(owner) = claimed.owner().and_then(|epoch_id| state.cluster.nodes.up(epoch_id))
        {
            visit(&Listed::new(client, claimed, Some(owner), &state.queues.feeds));
        }
    })
}

/// Visits client ids, see [`LISTING_VISITS_MAX`]. `state` locks the state; it is called once per shard.
pub fn walk_clients<S: Deref<Target = State>>(
    state: impl Fn() -> S,
    span: &Span,
    wanted: impl Fn(&Listed<'_>) -> bool,
    mut visit: impl FnMut(&Listed<'_>) -> bool,
) -> Walked {
    walk(
        span,
        |shard| freeze_clients(&state(), shard),
        |context, client, claimed| wanted(&listed(context, client, claimed)),
        |context, client, claimed| visit(&listed(context, client, claimed)),
    )
}

/// The first `limit` wanted keys after `after`, by name. Scans the whole table, without holding the lock.
pub fn sorted_settings<S: Deref<Target = State>>(
    state: impl Fn() -> S,
    table: SettingsTable,
    after: &str,
    limit: usize,
    wanted: &dyn Fn(&str) -> bool,
) -> Vec<String> {
    let first = RefCell::new(BinaryHeap::<String>::new());
    let is_candidate = |key: &str| {
        let first = first.borrow();
        key > after
            && (first.len() < limit || first.peek().is_some_and(|last| key < last.as_str()))
            && wanted(key)
    };
    let mut keep = |key: &str| {
        let mut first = first.borrow_mut();
        first.push(key.to_owned());
        if first.len() > limit {
            first.pop();
        }
        true
    };
    let mut resume = None;
    while let Walked::Paused(at) =
        walk_settings(&state, table, &Span::after(resume.take()), &is_candidate, &mut keep)
    {
        resume = Some(at);
    }
    first.into_inner().into_sorted_vec()
}

/// A table of the settings that may be too large to scan under the lock.
#[derive(Clone, Copy, Debug)]
pub enum SettingsTable {
    Users,
    UserQuotas,
    Groups,
    /// By the text form of what is banned.
    Bans,
}

/// Visits the keys of a table, as [`walk_clients`] does client ids.
pub fn walk_settings<S: Deref<Target = State>>(
    state: impl Fn() -> S,
    table: SettingsTable,
    span: &Span,
    wanted: &dyn Fn(&str) -> bool,
    visit: &mut dyn FnMut(&str) -> bool,
) -> Walked {
    fn keys<V: Clone>(
        freeze: impl Fn(usize) -> FrozenShard<V>,
        span: &Span,
        wanted: &dyn Fn(&str) -> bool,
        visit: &mut dyn FnMut(&str) -> bool,
    ) -> Walked {
        walk(span, |shard| (freeze(shard), ()), |(), key, _| wanted(key), |(), key, _| visit(key))
    }
    match table {
        SettingsTable::Users => keys(|at| state().settings().users.freeze(at), span, wanted, visit),
        SettingsTable::UserQuotas => {
            keys(|at| state().settings().tenants.user_quotas.freeze(at), span, wanted, visit)
        }
        SettingsTable::Groups => keys(|at| state().settings().groups.all().freeze(at), span, wanted, visit),
        SettingsTable::Bans => keys(|at| state().settings().bans.freeze(at), span, wanted, visit),
    }
}

/// Visits the filters with clean subscribers anywhere, as [`walk_clients`] does client ids.
pub fn walk_routes<S: Deref<Target = State>>(
    state: impl Fn() -> S,
    span: &Span,
    wanted: impl Fn(&str) -> bool,
    mut visit: impl FnMut(&Arc<str>) -> bool,
) -> Walked {
    let freeze = |shard| (state().routing.routes.table().freeze(shard), ());
    walk(span, freeze, |(), filter, _| wanted(filter), |(), filter, _| visit(filter))
}
