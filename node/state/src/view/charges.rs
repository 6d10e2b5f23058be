//! What owners are charged for their state, and what their memory quotas leave.

use accounting::Owner;

use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::{Cluster, DelayedMessages, QuotaKey, QuotaRefusal, QuotaScope, Resource};

/// Charges depend only on the contents of the state, so all replicas agree on them.
#[derive(Clone, Copy)]
pub(crate) struct Charges<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a Routing,
    pub sessions: &'a Sessions,
    pub delayed: &'a DelayedMessages,
}

impl Charges<'_> {
    /// See [`State::charged_bytes`](crate::State::charged_bytes).
    pub(crate) fn of_owner(self, owner: &Owner) -> usize {
        let of_groups =
            if let Owner::Tenant(name) = owner { self.cluster.settings.groups.tenant_bytes(name) } else { 0 };
        of_groups
            + self.sessions.charged_bytes(owner)
            + self.routing.retained.charged_bytes(owner)
            + self.delayed.charged_bytes(owner)
    }

    pub(crate) fn of_key(self, key: QuotaKey<'_>) -> u64 {
        let owner = match key.scope {
            QuotaScope::Tenant => Owner::Tenant(key.name.into()),
            QuotaScope::User => Owner::User(key.name.into()),
        };
        self.of_owner(&owner) as u64
    }

    /// The bytes that the tightest memory quota of `keys` leaves, and that quota. `None`: `apply` enforces none.
    pub(crate) fn room<'k>(self, keys: impl Iterator<Item = QuotaKey<'k>>) -> Option<(u64, QuotaRefusal)> {
        if !self.cluster.enforces_memory_quotas() {
            return None;
        }
        let rooms = keys.filter_map(|key| {
            let limit = self.cluster.settings.quota(key, Resource::MemoryBytes)?;
            Some((limit.saturating_sub(self.of_key(key)), key))
        });
        rooms.min().map(|(room, key)| (room, key.refusal(Resource::MemoryBytes)))
    }

    /// # Errors
    /// A memory quota of `keys` has no room for `bytes` more.
    pub(crate) fn check<'k>(
        self,
        keys: impl Iterator<Item = QuotaKey<'k>>,
        bytes: u64,
    ) -> Result<(), QuotaRefusal> {
        match self.room(keys) {
            Some((room, refusal)) if bytes > room => Err(refusal),
            _ => Ok(()),
        }
    }
}
