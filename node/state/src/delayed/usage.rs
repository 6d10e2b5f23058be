//! Limits and quotas of delayed messages, and how much of them each publisher uses.

use std::collections::BTreeMap;

use accounting::{Owner, room_with_overdraft};

use super::Delayed;
use crate::Cluster;
use crate::limits::{DelayedLimit, DelayedLimits, DelayedQuota};

/// The memory of a delayed message besides what the byte limits count.
const OVERHEAD_BYTES: usize = 400;

/// Whose quota a message counts against. `None`: an operator or a flow.
pub(crate) fn owner_of(delayed: &Delayed) -> Option<Owner> {
    let client = || Owner::Client((*delayed.message.publisher()).into());
    Some(delayed.sender.as_ref()?.user.clone().map_or_else(client, Owner::User))
}

/// The tenant of a message's topic. Everything outside tenants counts as one.
fn namespace_of(delayed: &Delayed) -> Owner {
    mqtt::tenant::of_topic(delayed.message.topic()).map_or(Owner::Node, |tenant| Owner::Tenant(tenant.into()))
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

    /// As [`Self::has_room`], with an overdraft for a tenant that holds only `held` of this amount.
    fn has_share(self, held: Self, bytes: u64, limits: &DelayedLimits) -> bool {
        room_with_overdraft(limits.messages.into(), self.messages.into(), held.messages.into()) > 0
            && room_with_overdraft(limits.bytes, self.bytes, held.bytes) >= bytes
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

/// A total, and the parts of it. An owner without messages has no entry.
#[derive(Debug, Default)]
struct Amounts {
    total: Amount,
    by_owner: BTreeMap<Owner, Amount>,
}

impl Amounts {
    fn of(&self, owner: &Owner) -> Amount {
        self.by_owner.get(owner).copied().unwrap_or_default()
    }

    fn update(&mut self, owner: &Owner, bytes: u64, change: fn(&mut Amount, u64)) {
        change(&mut self.total, bytes);
        let amount = self.by_owner.entry(owner.clone()).or_default();
        change(amount, bytes);
        if amount.messages == 0 {
            self.by_owner.remove(owner);
        }
    }
}

/// Derived from the messages; not in snapshots.
#[derive(Debug, Default)]
pub(super) struct DelayedUsage {
    namespaces: Amounts,
    /// The part of `namespaces` that anonymous clients have published.
    anonymous: Amounts,
    publishers: Amounts,
}

impl DelayedUsage {
    /// # Errors
    /// There is no room for this message.
    pub(super) fn check(
        &self,
        delayed: &Delayed,
        limits: &DelayedLimits,
        quota: Option<&DelayedQuota>,
        cluster: &Cluster,
    ) -> Result<(), DelayedLimit> {
        let (bytes, namespace) = (delayed.size_bytes() as u64, namespace_of(delayed));
        let has_shares = cluster.has_tenant_shares() && cluster.settings.tenant_count() > 0;
        let fits = |used: &Amounts, limits: &DelayedLimits| {
            used.total.has_room(bytes, limits)
                || (has_shares && used.total.has_share(used.of(&namespace), bytes, limits))
        };
        if !fits(&self.namespaces, limits) {
            return Err(DelayedLimit::Store);
        }
        let Some((quota, publisher)) = quota.zip(owner_of(delayed)) else { return Ok(()) };
        if !self.publishers.of(&publisher).has_room(bytes, &quota.per_user) {
            return Err(DelayedLimit::User);
        }
        if matches!(publisher, Owner::Client(_)) && !fits(&self.anonymous, &quota.anonymous) {
            return Err(DelayedLimit::Anonymous);
        }
        Ok(())
    }

    pub(super) fn add(&mut self, delayed: &Delayed) {
        self.update(delayed, Amount::add);
    }

    pub(super) fn remove(&mut self, delayed: &Delayed) {
        self.update(delayed, Amount::remove);
    }

    fn update(&mut self, delayed: &Delayed, change: fn(&mut Amount, u64)) {
        let (bytes, namespace) = (delayed.size_bytes() as u64, namespace_of(delayed));
        self.namespaces.update(&namespace, bytes, change);
        let Some(publisher) = owner_of(delayed) else { return };
        if matches!(publisher, Owner::Client(_)) {
            self.anonymous.update(&namespace, bytes, change);
        }
        self.publishers.update(&publisher, bytes, change);
    }

    pub(super) fn charged_bytes(&self, owner: &Owner) -> usize {
        let used = if let Owner::Tenant(_) = owner { &self.namespaces } else { &self.publishers }.of(owner);
        used.bytes as usize + used.messages as usize * OVERHEAD_BYTES
    }

    pub(super) fn bytes(&self) -> u64 {
        self.namespaces.total.bytes
    }
}
