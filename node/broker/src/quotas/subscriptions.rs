//! The subscriptions of clean sessions are known only to their node, which reports a count per connection. The state
//! drops that count with the claim, so a takeover or a node failure frees it at once.
//!
//! A subscription is admitted before its count is applied. The counts in flight make that exact on one node, and SUBACK
//! waits until all nodes know, so only concurrent requests on different nodes can overshoot.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::raft::Applied;
use parking_lot::Mutex;
use session::Conn;
use state::{Command, QuotaKey, QuotaRefusal, Resource, State, UsageReport};

use crate::log::Proposal;
use crate::node::LocalNode;

type Waiter = Box<dyn FnOnce() + Send>;

/// A connection whose count is on its way through the log. It has one command in flight, however often the count changes.
struct InFlight {
    conn: Arc<Conn>,
    count: u32,
    /// A quota applies, so answers wait.
    is_limited: bool,
    waiters: Vec<Waiter>,
}

/// The counts in flight of one tenant, or of one user outside tenants.
#[derive(Default)]
struct Group {
    by_conn: BTreeMap<u64, InFlight>,
    /// The sum of the counts: an upper bound of what they add.
    total: u64,
}

impl Group {
    /// What the counts in flight add to the state's usage. One that is applied already adds nothing.
    fn unapplied(&self, key: QuotaKey<'_>, state: &State) -> i64 {
        let own = self.by_conn.values().filter(|it| keys_of(&it.conn).any(|other| other == key));
        let delta = |it: &InFlight| {
            let (client, incarnation) = it.conn.claim()?;
            Some(
                i64::from(it.count)
                    - i64::from(state.sessions().reported_subscriptions(client, incarnation)?),
            )
        };
        own.filter_map(delta).sum()
    }
}

fn keys_of(conn: &Conn) -> impl Iterator<Item = QuotaKey<'_>> {
    QuotaKey::of_client(conn.client(), conn.principal().map(|principal| &*principal.name))
}

fn group_of(conn: &Conn) -> Option<&str> {
    keys_of(conn).last().map(|key| key.name)
}

pub(crate) struct CleanCounts {
    node: Arc<LocalNode>,
    /// Taken after the state's lock and the index's. Nothing is proposed under it.
    groups: Mutex<BTreeMap<Box<str>, Group>>,
}

impl CleanCounts {
    pub(super) fn new(node: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), groups: Mutex::default() })
    }

    /// Whether the connection's subscriptions are reported: it has a clean session, and a tenant or a user with quotas.
    pub(crate) fn applies_to(&self, conn: &Conn) -> bool {
        if conn.is_persistent() || group_of(conn).is_none() {
            return false;
        }
        let state = self.node.state();
        let settings = state.settings();
        settings.has_quotas()
            && keys_of(conn)
                .any(|key| key.tenant_name().is_some() || settings.user_quotas(key.name).is_some())
    }

    /// Reports that the connection has `have` subscriptions, and as many of `wanted` more as the quotas admit. If that is
    /// not all of them, returns how many it is.
    pub(crate) fn admit(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        have: usize,
        wanted: usize,
    ) -> Option<(usize, QuotaRefusal)> {
        let (name, (client, incarnation)) = (group_of(conn)?, conn.claim()?);
        let state = self.node.state();
        let reported = state.sessions().reported_subscriptions(client, incarnation);
        let mut groups = self.groups.lock();
        let group = groups.get(name);
        let (mut admitted, mut refusing, mut is_limited) = (wanted as u64, None, false);
        for key in keys_of(conn) {
            let Some(limit) = state.settings().quota(key, Resource::Subscriptions) else { continue };
            is_limited = true;
            let mut used = state.sessions().subscriptions_of(key);
            if let Some(group) = group.filter(|group| used + group.total + admitted > limit) {
                used = used.saturating_add_signed(group.unapplied(key, &state));
            }
            if limit.saturating_sub(used) < admitted {
                (admitted, refusing) = (limit.saturating_sub(used), Some(key));
            }
        }
        let count = u32::try_from(have as u64 + admitted).unwrap_or(u32::MAX);
        let is_in_flight = group.is_some_and(|group| group.by_conn.contains_key(&conn.id()));
        let has_changed = reported.is_some_and(|reported| reported != count);
        if is_in_flight || has_changed {
            let group = groups.entry(name.into()).or_default();
            let new = || InFlight { conn: conn.clone(), count: 0, is_limited, waiters: Vec::new() };
            let in_flight = group.by_conn.entry(conn.id()).or_insert_with(new);
            group.total = group.total + u64::from(count) - u64::from(in_flight.count);
            (in_flight.count, in_flight.is_limited) = (count, is_limited);
        }
        drop((groups, state));
        if has_changed && !is_in_flight {
            self.propose(conn.clone(), count, is_limited);
        }
        refusing.map(|key| (admitted as usize, key.refusal(Resource::Subscriptions)))
    }

    /// Calls `done` once every live node knows the connection's count, or at once if no quota depends on that.
    pub(crate) fn when_reported(&self, conn: &Conn, done: impl FnOnce() + Send + 'static) {
        if let Some(name) = group_of(conn) {
            let mut groups = self.groups.lock();
            let in_flight = groups.get_mut(name).and_then(|group| group.by_conn.get_mut(&conn.id()));
            if let Some(in_flight) = in_flight.filter(|it| it.is_limited && self.node.may_acknowledge()) {
                return in_flight.waiters.push(Box::new(done));
            }
        }
        done();
    }

    fn propose(self: &Arc<Self>, conn: Arc<Conn>, count: u32, is_limited: bool) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let report = UsageReport::CleanSubscriptions { client: client.clone(), incarnation, count };
        let this = self.clone();
        let done = move |result: Result<Applied, _>| match result {
            Ok(applied) if is_limited => {
                this.node.clone().log.when_applied_everywhere(applied.at.index, move |epoch_is_current| {
                    this.settle(conn, epoch_is_current.then_some(count));
                });
            }
            result => this.settle(conn, result.is_ok().then_some(count)),
        };
        self.node.log.submit(Proposal::of_node(Command::Usage(report)), done);
    }

    /// `applied`: the count that the cluster knows now. `None`: the epoch has ended, and the connection with it.
    fn settle(self: &Arc<Self>, conn: Arc<Conn>, applied: Option<u32>) {
        let Some(name) = group_of(&conn) else { return };
        let mut groups = self.groups.lock();
        let Some(group) = groups.get_mut(name) else { return };
        let Some(&InFlight { count, is_limited, .. }) = group.by_conn.get(&conn.id()) else { return };
        if applied.is_some_and(|applied| applied != count) {
            drop(groups);
            return self.propose(conn, count, is_limited);
        }
        group.total -= u64::from(count);
        let settled = group.by_conn.remove(&conn.id());
        if group.by_conn.is_empty() {
            groups.remove(name);
        }
        drop(groups);
        settled.into_iter().flat_map(|it| it.waiters).for_each(|done| done());
    }
}
