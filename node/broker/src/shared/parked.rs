//! Busy members, and the groups that have messages for them. An acknowledgement looks only at these groups.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use session::Conn;
use state::NodeId;
use util::sharded::Striped;

#[derive(Default)]
struct ParkedMember {
    /// By whole filter: another node that has advertised pending messages.
    groups: BTreeMap<Arc<str>, Option<NodeId>>,
    /// The group that was served last. Groups take turns, so that a busy one starves no other.
    last: Option<Arc<str>>,
}

/// By connection.
#[derive(Default)]
pub(super) struct ParkedMembers(Striped<HashMap<u64, ParkedMember>>);

impl ParkedMembers {
    /// `Service::wants_more` follows when the member has room.
    pub(super) fn park(&self, conn: &Arc<Conn>, filter: &Arc<str>, source: Option<NodeId>) {
        {
            let mut members = self.0.lock(conn.id());
            // Checked under the lock: `remove` may have run already, and would not run again.
            if conn.is_closing() {
                return;
            }
            let known = members.entry(conn.id()).or_default().groups.entry(filter.clone()).or_default();
            *known = source.or(*known);
        }
        conn.notify_when_room();
    }

    /// How many groups the member is parked in.
    pub(super) fn groups(&self, conn: &Conn) -> usize {
        self.0.lock(conn.id()).get(&conn.id()).map_or(0, |member| member.groups.len())
    }

    /// Takes the group whose turn it is.
    pub(super) fn take_next(&self, conn: &Conn) -> Option<(Arc<str>, Option<NodeId>)> {
        let mut members = self.0.lock(conn.id());
        let ParkedMember { groups, last } = members.get_mut(&conn.id())?;
        let after = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let next = groups.range::<str, _>((after, Bound::Unbounded)).next();
        let filter = next.or_else(|| groups.first_key_value())?.0.clone();
        groups.remove_entry(last.insert(filter))
    }

    /// Forgets a connection that has ended. Returns the groups that it was parked in.
    pub(super) fn remove(&self, conn: &Conn) -> Vec<Arc<str>> {
        self.0
            .lock(conn.id())
            .remove(&conn.id())
            .map_or_else(Vec::new, |member| member.groups.into_keys().collect())
    }
}
