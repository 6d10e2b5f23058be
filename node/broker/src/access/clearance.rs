//! Spares live deliveries the ACL while it allows all subscriptions of their connection.
//!
//! A change of the rules starts a new generation, which ends every [`session::Clearance`] at once. A connection earns a new
//! one while its deliveries are judged one by one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use auth::Rules;
use session::Conn;
use state::{Change, GroupChange};

use super::Acl;
use crate::index::IndexLock;

/// Subscriptions that are verified per delivery that was judged.
const VERIFIED_PER_CHECK: usize = 4;

#[derive(Default)]
pub(super) struct Generation {
    number: AtomicU32,
    /// Of the cluster's rules, which are too many to search per connection.
    denies_exact_topic: AtomicBool,
}

impl Acl {
    /// Changes whenever a decision about any client may have changed, except by leaving or joining a group.
    #[inline]
    pub(crate) fn generation(&self) -> u32 {
        self.generation.number.load(Ordering::Acquire)
    }

    /// Call this after the policy was replaced.
    pub(super) fn start_generation(&self) {
        self.generation.denies_exact_topic.store(self.policy().rules.denies_exact_topic(), Ordering::Release);
        self.generation.number.fetch_add(1, Ordering::AcqRel);
    }

    /// Ends the clearances that a change of memberships affects. Returns the connections of the users that it names.
    pub(crate) fn follow_memberships(&self, change: &Change) -> Vec<Arc<Conn>> {
        match change {
            Change::SetMembers { add, remove, .. }
            | Change::ScopedGroup { change: GroupChange::Members { add, remove }, .. } => {
                let conns: Vec<_> =
                    add.iter().chain(remove).flat_map(|user| self.node.clients.named(user)).collect();
                conns.iter().for_each(|conn| conn.clearance().revoke());
                conns
            }
            // Its members are no longer known.
            Change::RemoveGroup { .. } | Change::ScopedGroup { change: GroupChange::Remove, .. } => {
                self.generation.number.fetch_add(1, Ordering::AcqRel);
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// Call this after a delivery was judged and allowed.
    pub(crate) fn renew_clearance(&self, conn: &Arc<Conn>, index: &IndexLock) {
        conn.clearance().renew(self.generation(), |checks| {
            conn.deliveries().withheld().is_none()
                && self.allows_all(conn, index, checks * VERIFIED_PER_CHECK)
        });
    }

    fn allows_all(&self, conn: &Conn, index: &IndexLock, subscriptions_max: usize) -> bool {
        let access = self.read_access(conn);
        if access.is_unrestricted() {
            return true;
        }
        // The state changes a persistent session's subscriptions without asking.
        if conn.is_persistent()
            || self.generation.denies_exact_topic.load(Ordering::Acquire)
            || self.policy().rules_of(conn.tenant()).is_some_and(Rules::denies_exact_topic)
            || conn.principal().is_some_and(|principal| principal.rules.denies_exact_topic())
        {
            return false;
        }
        let subscriptions: Vec<_> = {
            let index = index.read();
            let Some(filters) = index.filters(conn.id()).filter(|all| all.len() <= subscriptions_max) else {
                return false;
            };
            filters.iter().filter_map(|filter| index.subscription(conn.id(), filter)).collect()
        };
        subscriptions.iter().all(|known| access.subscription(&known.filter, known.options.qos).0)
    }
}
