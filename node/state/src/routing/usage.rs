//! The backlog bytes of tenants and users: their queued and delayed messages, and a tenant's streams and work queues.
//!
//! Queued bytes are an estimate. `apply` adds each message that it stores, but cannot see what a consumer frees: a
//! million sessions may share one feed. So a node measures the queues in the background, and proposes the difference.

use std::sync::Arc;

use mqtt::tenant;

use super::Routing;
use crate::cow::CowMap;
use crate::quotas::{QuotaKey, QuotaScope};
use crate::{Delayed, Outcome, Size, UserTotals};

/// The replicated estimates of queued bytes, by scope: of every tenant, and of the users that have a backlog quota.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueuedBytes {
    pub by_name: [CowMap<u64>; 2],
    /// Counts the corrections.
    pub version: u64,
}

impl QueuedBytes {
    pub(crate) fn get(&self, key: QuotaKey<'_>) -> u64 {
        self.by_name[key.scope as usize].get(key.name).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, key: QuotaKey<'_>, delta: i64) {
        let bytes = self.get(key).saturating_add_signed(delta);
        let table = &mut self.by_name[key.scope as usize];
        if bytes == 0 {
            table.remove(key.name);
        } else if let Some(known) = table.get_mut(key.name) {
            *known = bytes;
        } else {
            table.insert(key.name.into(), bytes);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (QuotaKey<'_>, u64)> {
        QuotaScope::ALL.into_iter().flat_map(|scope| {
            self.by_name[scope as usize].sorted().map(move |(name, bytes)| (QuotaKey { scope, name }, *bytes))
        })
    }

    /// Also makes the corrections in flight stale, which could bring an entry back.
    pub(crate) fn remove_if(&mut self, is_removed: impl Fn(QuotaKey<'_>) -> bool) {
        let removed = self.iter().filter(|(key, _)| is_removed(*key));
        for (scope, name) in removed.map(|(key, _)| (key.scope, key.name.to_owned())).collect::<Vec<_>>() {
            self.by_name[scope as usize].remove(&name);
        }
        self.version += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.iter().all(|table| table.len() == 0)
    }
}

#[derive(Debug, Default)]
pub(crate) struct BacklogUsage {
    pub queued: QueuedBytes,
    /// By scope. Derived from the delayed messages.
    delayed: [UserTotals; 2],
}

impl BacklogUsage {
    pub(crate) fn delayed_bytes(&self, key: QuotaKey<'_>) -> u64 {
        self.delayed[key.scope as usize].get(key.name) as u64
    }

    pub(crate) fn charge_delayed(&mut self, delayed: &Delayed) {
        for key in keys_of(delayed) {
            self.delayed[key.scope as usize].replace(key.name, 0, delayed.size_bytes());
        }
    }

    pub(crate) fn release_delayed(&mut self, delayed: &Delayed) {
        for key in keys_of(delayed) {
            self.delayed[key.scope as usize].replace(key.name, delayed.size_bytes(), 0);
        }
    }

    pub(crate) fn correct(&mut self, version: u64, corrections: &[(QuotaScope, Arc<str>, i64)]) -> Outcome {
        if version != self.queued.version {
            return Outcome::Stale;
        }
        self.queued.version += 1;
        for (scope, name, delta) in corrections {
            self.queued.add(QuotaKey { scope: *scope, name }, *delta);
        }
        Outcome::Ok
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let queued: usize = self.queued.by_name.iter().map(CowMap::heap_bytes).sum();
        queued + self.delayed.iter().map(UserTotals::heap_bytes).sum::<usize>()
    }

    pub(crate) fn check_invariants(&self, delayed_bytes: usize) {
        let is_charged = self.delayed.iter().any(|totals| !totals.is_empty());
        debug_assert!(delayed_bytes > 0 || !is_charged, "a delayed message is released when it is removed");
    }
}

fn keys_of(delayed: &Delayed) -> impl Iterator<Item = QuotaKey<'_>> {
    let user = delayed.sender.as_ref().and_then(|sender| sender.user.as_deref());
    QuotaKey::of_message(delayed.message.topic(), user)
}

impl Routing {
    pub(crate) fn backlog_bytes(&self, key: QuotaKey<'_>) -> u64 {
        let bytes = self.usage.queued.get(key) + self.usage.delayed_bytes(key);
        if key.scope == QuotaScope::User || !self.has_sinks() {
            return bytes;
        }
        let prefix = [tenant::PREFIX, key.name, "/"].concat();
        let streams = self.streams.with_prefix(&prefix).map(|stream| stream.size());
        let queues = self.work_queues.with_prefix(&prefix).map(|queue| queue.size() + queue.dead.size());
        bytes + streams.chain(queues).map(Size::on_disk).sum::<u64>()
    }
}
