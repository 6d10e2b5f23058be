//! Finds what the leader has to sweep: due wills, expired sessions, those of removed users, and the claims and routes of ended epochs.

use std::sync::Arc;

use super::routing::RoutingView;
use crate::Cluster;
use crate::backlog::feeds::Feeds;
use crate::cow::CowMap;
use crate::limits::{DUE_VISITS_MAX, FAN_OUT_MAX};
use crate::routing::Routing;
use crate::sessions::Sessions;

/// What a [`crate::Command::Sweep`] should name.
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
    /// Shards in which no offline session is left from before the message store.
    migrated: usize,
}

pub(crate) struct SweepView<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a Routing,
    pub sessions: &'a Sessions,
    pub feeds: &'a Feeds,
}

impl SweepView<'_> {
    pub(crate) fn due(
        &self,
        until_ms: u64,
        cursor: &mut SweepCursor,
        max: usize,
        clean_fan_out: impl Fn(&str) -> usize,
    ) -> Due {
        let mut due = Due::default();
        due.clients.extend(self.sessions.due(until_ms).take(max).cloned());
        let of_removed =
            self.cluster.settings.removed_users.iter().flat_map(|user| self.sessions.logins().of(user));
        due.clients.extend(of_removed.take(max - due.clients.len()).map(|found| found.client.into()));
        due.more = due.clients.len() == max;
        let (claims, routes) = self.cluster.nodes.unswept();
        if claims {
            let room = max - due.clients.len();
            let sizes = |s| self.sessions.claims().shard_len(s);
            let found = |s| self.sessions.ended(s, &self.cluster.nodes).cloned();
            due.more |= !search(&mut cursor.claims, room, sizes, found, &mut due.clients);
        }
        let Self { cluster, routing, sessions, feeds } = *self;
        let view = RoutingView { cluster, routing, sessions, feeds };
        let mut fan_out = 0;
        let last = due.clients.iter().position(|client| {
            fan_out += view.release_fan_out(client, &clean_fan_out);
            fan_out >= FAN_OUT_MAX
        });
        if let Some(last) = last {
            // The rest stays due, and the cursor comes around to it again.
            due.clients.truncate(last + 1);
            due.more = true;
        }
        if routes {
            let sizes = |s| self.routing.routes.table().shard_len(s);
            let found = |s| self.routing.routes.ended(s, &self.cluster.nodes).map(|f| Box::from(f.as_ref()));
            due.more |= !search(&mut cursor.routes, max, sizes, found, &mut due.routes);
        }
        if self.cluster.has_store() && last.is_none() {
            self.due_for_migration(cursor, max, &mut due);
        }
        due
    }

    /// Adds offline sessions whose messages are still queued in memory. A sweep moves them to the feeds; otherwise the
    /// first publish would have to do that for all its subscribers at once.
    fn due_for_migration(&self, cursor: &mut SweepCursor, max: usize, due: &mut Due) {
        let (claims, mut visited) = (self.sessions.claims(), 0);
        while cursor.migrated < CowMap::<()>::shards() && visited <= DUE_VISITS_MAX {
            let left = claims.shard(cursor.migrated).filter(|(_, claimed)| {
                claimed
                    .session()
                    .is_some_and(|session| session.owner().is_none() && !session.queue.is_following())
            });
            let mut left: Vec<&Arc<str>> = left.map(|(client, _)| client).collect();
            let room = max.saturating_sub(due.clients.len());
            left.sort_unstable();
            due.clients.extend(left.iter().take(room).map(|client| Arc::clone(client)));
            if left.len() > room {
                break;
            }
            visited += claims.shard_len(cursor.migrated);
            cursor.migrated += 1;
        }
        due.more |= cursor.migrated < CowMap::<()>::shards();
    }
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
