//! Bounds the token requests that unauthenticated callers can cause.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::concurrency_limit::{ConcurrencyLimit, RunPermit};

const RUNNING_MAX: usize = 16;
const WAITING_MAX: usize = 112;
/// One source gets a fraction of the slots, so it cannot lock out the others.
const SOURCE_RUNNING_MAX: usize = 2;
const SOURCE_WAITING_MAX: usize = 14;
/// Longest wait in each of the two queues.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);

/// A concurrency limit for the node, and a lower one for each source address.
pub(super) struct Throttle {
    total: ConcurrencyLimit,
    /// An entry lives as long as its source has a request, so `total` bounds the map.
    sources: Mutex<BTreeMap<IpAddr, Weak<ConcurrencyLimit>>>,
}

/// The right to send one request, until it is dropped.
pub(super) struct Slot {
    _permits: [RunPermit; 2],
    _source: Arc<ConcurrencyLimit>,
}

impl Throttle {
    pub fn new() -> Self {
        Self { total: ConcurrencyLimit::new(RUNNING_MAX, WAITING_MAX), sources: Mutex::default() }
    }

    /// `None` if a queue is full, or the wait times out.
    pub async fn acquire(&self, from: IpAddr) -> Option<Slot> {
        let in_total = self.total.try_enqueue()?;
        let source = self.source_limit(from);
        let source_permit = source.try_enqueue()?.acquire(QUEUE_TIMEOUT).await?;
        let total_permit = in_total.acquire(QUEUE_TIMEOUT).await?;
        Some(Slot { _permits: [source_permit, total_permit], _source: source })
    }

    fn source_limit(&self, from: IpAddr) -> Arc<ConcurrencyLimit> {
        // An IPv6 host usually controls a whole /64.
        let source = match from.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
            address @ IpAddr::V4(_) => address,
        };
        let mut sources = self.sources.lock();
        if let Some(limit) = sources.get(&source).and_then(Weak::upgrade) {
            return limit;
        }
        sources.retain(|_, limit| limit.strong_count() > 0);
        let limit = Arc::new(ConcurrencyLimit::new(SOURCE_RUNNING_MAX, SOURCE_WAITING_MAX));
        sources.insert(source, Arc::downgrade(&limit));
        limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_source_cannot_take_all_slots_and_the_total_is_bounded() {
        let throttle = Throttle::new();
        let in_one_network = |host| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, host]);
        let mut slots = Vec::new();
        for host in 0..5 {
            slots.extend(throttle.acquire(in_one_network(host)).await);
        }
        assert_eq!(slots.len(), SOURCE_RUNNING_MAX);
        for host in 0..50 {
            slots.extend(throttle.acquire(IpAddr::from([192, 0, 2, host])).await);
        }
        assert_eq!(slots.len(), RUNNING_MAX);
        slots.clear();
        assert!(throttle.acquire(in_one_network(0)).await.is_some());
        assert_eq!(throttle.sources.lock().len(), 1, "idle sources are forgotten");
    }
}
