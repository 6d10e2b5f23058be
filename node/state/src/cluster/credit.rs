//! Credit-based admission of the growth that no proposer reserves: definitions, and the subscriptions that groups make.
//!
//! Memory estimates differ between nodes and releases, so `apply` must not read them. One node converts the free state
//! budget into credit instead, and `apply` debits it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Cluster;

/// How long after the last refusal starved users are retried. Memory often returns too gradually for a grant to trigger that.
pub(crate) const STARVED_RETRY_INTERVAL_MS: u64 = 60_000;

/// How far [`StateCredit::spent`] may grow, in bytes.
///
/// The limits are cumulative, like QUIC's `MAX_DATA`, so what is spent while a grant is in flight counts against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreditLimits {
    /// The limit for users, groups, ACL rules, tenants, flows, schemas, streams and work queues.
    pub definitions: u64,
    /// The limit for the subscriptions that groups give to persistent sessions.
    pub subscriptions: u64,
}

/// The credit that was granted, and how much of it `apply` has spent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateCredit {
    spent: u64,
    /// `None`: unlimited.
    limits: Option<CreditLimits>,
    /// When starved users are retried, on the replicated clock.
    retry_at_ms: u64,
}

impl StateCredit {
    /// The total cost of the growth that was admitted on credit. It never decreases: freed memory returns with a grant.
    pub fn spent(self) -> u64 {
        self.spent
    }

    /// The bytes that definitions may still add.
    pub fn for_definitions(self) -> u64 {
        self.limits.map_or(u64::MAX, |limits| limits.definitions.saturating_sub(self.spent))
    }

    /// The bytes that the subscriptions of groups may still add.
    pub fn for_subscriptions(self) -> u64 {
        self.limits.map_or(u64::MAX, |limits| limits.subscriptions.saturating_sub(self.spent))
    }

    pub(crate) fn spend(&mut self, bytes: u64) {
        // Without a grant, the cluster may be at a level whose snapshots lack the counter.
        if self.limits.is_some() {
            self.spent = self.spent.saturating_add(bytes);
        }
    }
}

impl Cluster {
    pub fn state_credit(&self) -> StateCredit {
        self.credit
    }

    /// Notes that a session of this user was refused a subscription of its groups.
    pub(crate) fn starve(&mut self, user: &Arc<str>) {
        self.settings.groups.starve(user);
        self.credit.retry_at_ms = self.clock_ms() + STARVED_RETRY_INTERVAL_MS;
    }

    /// A retry restarts the walk of each user, so it waits for the walks in progress.
    pub(crate) fn is_starved_retry_due(&self, now_ms: u64) -> bool {
        let groups = &self.settings.groups;
        !groups.starved.is_empty() && !groups.has_users_behind() && now_ms >= self.credit.retry_at_ms
    }

    /// `Command::Credit`.
    pub(crate) fn grant_credit(&mut self, limits: CreditLimits) {
        let before = self.credit.for_subscriptions();
        self.credit.limits = Some(limits);
        // A retry walks all clients of a user, so it waits for a substantial increase.
        if self.credit.for_subscriptions() / 2 > before {
            self.settings.groups.retry_starved();
        }
    }
}
