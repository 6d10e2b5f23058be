//! How much of a flow's buffer each tenant has filled. A full buffer drops its oldest messages, so one tenant's flood would
//! evict those of all others.

use std::collections::{BTreeMap, VecDeque};

use crate::Arrival;

/// Bytes by tenant. Messages from outside tenants, and those of removed tenants, have the empty name.
type Bytes = BTreeMap<Box<str>, u64>;

/// Consecutive messages, which count until the last of them has left the buffer.
#[derive(Debug, Default)]
struct Run {
    messages: u64,
    bytes: u64,
    by_tenant: Bytes,
}

/// Counts from the first message of a tenant on. Earlier messages, also of an earlier process, count as one more owner.
#[derive(Debug, Default)]
pub(super) struct TenantShares {
    runs: VecDeque<Run>,
    total: Run,
    /// When the counting began for each tenant, by the wall clock.
    pub since_ms: BTreeMap<Box<str>, u64>,
}

impl Run {
    fn add(&mut self, tenant: &str, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
        match self.by_tenant.get_mut(tenant) {
            Some(held) => *held += bytes,
            None => drop(self.by_tenant.insert(tenant.into(), bytes)),
        }
    }
}

impl TenantShares {
    /// `run_bytes` is the precision of the counts.
    pub fn add(&mut self, arrival: &Arrival, run_bytes: u64) {
        let tenant = arrival.tenant();
        if tenant.is_none() && self.runs.is_empty() {
            return;
        }
        if let Some(tenant) = tenant.filter(|tenant| !self.since_ms.contains_key(*tenant)) {
            self.since_ms.insert(tenant.into(), arrival.at_ms);
        }
        let mut run = self.runs.pop_back_if(|run| run.bytes < run_bytes).unwrap_or_default();
        for counts in [&mut run, &mut self.total] {
            counts.add(tenant.unwrap_or_default(), arrival.size_bytes() as u64);
        }
        self.runs.push_back(run);
    }

    /// Forgets all but the newest `messages`.
    pub fn retain(&mut self, messages: u64) {
        let Self { runs, total, since_ms } = self;
        while let Some(run) = runs.pop_front_if(|run| total.messages - run.messages >= messages) {
            total.messages -= run.messages;
            total.bytes -= run.bytes;
            total.by_tenant.retain(|tenant, held| {
                *held -= run.by_tenant.get(tenant).unwrap_or(&0);
                *held > 0
            });
            since_ms.retain(|tenant, _| total.by_tenant.contains_key(tenant));
        }
    }

    /// The tenant was removed, and a later one of its name must start afresh.
    pub fn retire(&mut self, tenant: &str) {
        self.since_ms.remove(tenant);
        for run in self.runs.iter_mut().chain([&mut self.total]) {
            if let Some(bytes) = run.by_tenant.remove(tenant) {
                *run.by_tenant.entry(Box::default()).or_default() += bytes;
            }
        }
    }

    /// Whether the tenant has clearly more than an equal share of a buffer with so many `messages`.
    pub fn exceeds_share(&self, tenant: &str, messages: u64) -> bool {
        let Run { bytes, by_tenant, messages: counted } = &self.total;
        let Some(held) = by_tenant.get(tenant) else { return false };
        let uncounted = messages.saturating_sub(*counted);
        let share = (bytes + uncounted * (bytes / counted)) / (by_tenant.len() as u64 + uncounted.min(1));
        *held > share + share / 8
    }
}
