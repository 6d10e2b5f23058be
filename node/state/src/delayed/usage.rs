//! Limits and quotas of delayed messages, and how much of them each publisher uses.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use accounting::Owner;

use super::Delayed;
use crate::limits::{DelayedLimit, DelayedLimits, DelayedQuota};

/// The memory of a delayed message besides what the byte limits count.
const OVERHEAD_BYTES: usize = 400;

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
