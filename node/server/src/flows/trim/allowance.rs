//! Divides the disk budget among the queues that drop their oldest messages.

use std::collections::BTreeMap;

use accounting::{Subdivision, water_level};
use broker::Broker;
use mqtt::tenant;
use state::{Size, flow_of_queue};

/// A record's frame, annotation and index entry, rounded up.
const RECORD_OVERHEAD_BYTES: u64 = 64;
/// The queues keep this fraction of the budget, whatever others hold.
const MINIMUM_DIVISOR: u64 = 16;

/// Approximate size on disk.
pub(super) fn disk_bytes(size: Size) -> u64 {
    size.bytes + size.messages * RECORD_OVERHEAD_BYTES
}

/// The most that one queue may hold, by tenant. Empty while the disk has room.
#[derive(Default)]
pub(super) struct DiskAllowances(BTreeMap<String, u64>);

impl DiskAllowances {
    pub fn measure(broker: &Broker, drops_oldest: impl Fn(&str) -> bool) -> Self {
        let budget = broker.backlogs.disk_budget();
        if broker.backlogs.store().disk_bytes() < budget / 2 {
            return Self::default();
        }
        let state = broker.state();
        let mut holdings = BTreeMap::<String, Vec<u64>>::new();
        let mut available = budget;
        for (name, queue) in state.work_queues().iter() {
            available = available.saturating_sub(disk_bytes(queue.dead.size()));
            if flow_of_queue(name).is_some_and(|flow| drops_oldest(&flow)) {
                holdings.entry(namespace(name).to_owned()).or_default().push(disk_bytes(queue.size()));
            } else {
                available = available.saturating_sub(disk_bytes(queue.size()));
            }
        }
        // A stream without limits fills any budget, and is evicted down to an equal share.
        let streams: u64 = state.streams().iter().map(|(_, stream)| disk_bytes(stream.size())).sum();
        drop(state);
        available -= streams.min(available / 2);
        // The last third is for sessions, garbage and bursts.
        Self::divide((available / 3 * 2).max(budget / MINIMUM_DIVISOR), holdings)
    }

    /// Max-min fair among tenants, and then among the queues of each.
    fn divide(pool: u64, holdings: BTreeMap<String, Vec<u64>>) -> Self {
        let tenants: Vec<_> =
            holdings.into_iter().map(|(name, held)| (name, Subdivision::new(held))).collect();
        let level =
            water_level(pool, pool, |level| tenants.iter().map(|(_, held)| held.total().min(level)).sum());
        let over = tenants.into_iter().filter(|(_, held)| held.total() > level);
        Self(over.map(|(name, held)| (name, held.level(level))).collect())
    }

    pub fn of_flow(&self, flow: &str) -> u64 {
        self.0.get(namespace(flow)).copied().unwrap_or(u64::MAX)
    }
}

fn namespace(name: &str) -> &str {
    tenant::split_name(name).map_or("", |(tenant, _)| tenant)
}
