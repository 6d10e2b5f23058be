//! Limits and quotas of delayed messages, and how much of them each publisher uses.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use accounting::Owner;
use serde::{Deserialize, Serialize};

use super::Delayed;

/// The memory of a delayed message besides what the byte limits count.
const OVERHEAD_BYTES: usize = 400;

/// Bounds of the delayed messages of the whole cluster. Each command that adds one has those of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedLimits {
    pub messages: u32,
    /// Topics, payloads, properties and the names of publishers.
    pub bytes: u64,
}

impl Default for DelayedLimits {
    fn default() -> Self {
        Self { messages: 1_000_000, bytes: 256 << 20 }
    }
}

/// The shares of the delayed messages that clients may use. Operators and flows have no quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedQuota {
    /// For each user, and for each client id of anonymous clients.
    pub per_user: DelayedLimits,
    /// For all anonymous clients together, since they can choose any number of client ids.
    pub anonymous: DelayedLimits,
}

impl DelayedQuota {
    /// The quotas in a store of size `total`. A user's default, for each limit that is `None`, is half of the store.
    /// Anonymous clients share three quarters of it, or a user's quota if that is larger.
    pub fn new(total: DelayedLimits, messages_per_user: Option<u32>, bytes_per_user: Option<u64>) -> Self {
        let per_user = DelayedLimits {
            messages: messages_per_user.unwrap_or(total.messages.div_ceil(2)),
            bytes: bytes_per_user.unwrap_or(total.bytes.div_ceil(2)),
        };
        let anonymous = DelayedLimits {
            messages: per_user.messages.max(total.messages - total.messages / 4),
            bytes: per_user.bytes.max(total.bytes - total.bytes / 4),
        };
        Self { per_user, anonymous }
    }
}

/// The limit that one more delayed message would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DelayedLimit {
    #[error("the delayed message store is full: see limits.max_delayed_messages and max_delayed_bytes")]
    Store,
    #[error(
        "delayed message quota exceeded: see limits.max_delayed_messages_per_user and \
         max_delayed_bytes_per_user"
    )]
    User,
    #[error("the shared delayed message quota for anonymous clients is exceeded")]
    Anonymous,
}

/// Whose quota a message counts against. `None`: an operator or a flow.
pub(crate) fn owner_of(delayed: &Delayed) -> Option<Owner> {
    let client = || Owner::Client((*delayed.message.publisher).into());
    Some(delayed.sender.as_ref()?.user.clone().map_or_else(client, Owner::User))
}

#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    messages: u32,
    bytes: u64,
}

impl Amount {
    fn has_room(self, bytes: u64, limits: &DelayedLimits) -> bool {
        self.messages < limits.messages && self.bytes + bytes <= limits.bytes
    }

    fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }

    fn remove(&mut self, bytes: u64) {
        self.messages -= 1;
        self.bytes -= bytes;
    }
}

/// Derived from the messages; not in snapshots.
#[derive(Debug, Default)]
pub(super) struct DelayedUsage {
    total: Amount,
    anonymous: Amount,
    accounts: BTreeMap<Owner, Amount>,
}

impl DelayedUsage {
    /// # Errors
    /// There is no room for this message.
    pub(super) fn check(
        &self,
        delayed: &Delayed,
        limits: &DelayedLimits,
        quota: Option<&DelayedQuota>,
    ) -> Result<(), DelayedLimit> {
        let bytes = delayed.size_bytes() as u64;
        if !self.total.has_room(bytes, limits) {
            return Err(DelayedLimit::Store);
        }
        let Some((quota, account)) = quota.zip(owner_of(delayed)) else { return Ok(()) };
        if !self.accounts.get(&account).copied().unwrap_or_default().has_room(bytes, &quota.per_user) {
            return Err(DelayedLimit::User);
        }
        if matches!(account, Owner::Client(_)) && !self.anonymous.has_room(bytes, &quota.anonymous) {
            return Err(DelayedLimit::Anonymous);
        }
        Ok(())
    }

    pub(super) fn add(&mut self, delayed: &Delayed) {
        let bytes = delayed.size_bytes() as u64;
        self.total.add(bytes);
        let Some(account) = owner_of(delayed) else { return };
        if matches!(account, Owner::Client(_)) {
            self.anonymous.add(bytes);
        }
        self.accounts.entry(account).or_default().add(bytes);
    }

    pub(super) fn remove(&mut self, delayed: &Delayed) {
        let bytes = delayed.size_bytes() as u64;
        self.total.remove(bytes);
        let Some(account) = owner_of(delayed) else { return };
        if matches!(account, Owner::Client(_)) {
            self.anonymous.remove(bytes);
        }
        if let Entry::Occupied(mut used) = self.accounts.entry(account) {
            used.get_mut().remove(bytes);
            if used.get().messages == 0 {
                used.remove();
            }
        }
    }

    pub(super) fn charged_bytes(&self, owner: &Owner) -> usize {
        self.accounts
            .get(owner)
            .map_or(0, |used| used.bytes as usize + used.messages as usize * OVERHEAD_BYTES)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.total.bytes
    }
}
