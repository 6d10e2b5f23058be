//! Decides when an unreachable peer is logged.

use std::collections::BTreeMap;
use std::time::Duration;

use state::NodeId;

/// How often the warning is repeated while a peer stays unreachable at one address.
const REPEAT_INTERVAL_MS: u64 = 30_000;

/// The peers whose last probe failed. Times are those of `env::boot_ms`.
#[derive(Default)]
pub struct Outages(BTreeMap<NodeId, Outage>);

struct Outage {
    since_ms: u64,
    logged_ms: u64,
    logged_address: String,
}

impl Outages {
    /// Records a failed probe. Returns the duration of the outage so far if a warning is due.
    pub fn record(&mut self, node: NodeId, address: &str, now_ms: u64) -> Option<Duration> {
        let known = self.0.get(&node);
        if known.is_some_and(|o| o.logged_address == address && now_ms < o.logged_ms + REPEAT_INTERVAL_MS) {
            return None;
        }
        let since_ms = known.map_or(now_ms, |outage| outage.since_ms);
        self.0.insert(node, Outage { since_ms, logged_ms: now_ms, logged_address: address.to_owned() });
        Some(Duration::from_millis(now_ms.saturating_sub(since_ms)))
    }

    /// Records a successful probe. Returns the duration of the outage that it ends, if there was one.
    pub fn end(&mut self, node: NodeId, now_ms: u64) -> Option<Duration> {
        self.0.remove(&node).map(|outage| Duration::from_millis(now_ms.saturating_sub(outage.since_ms)))
    }

    /// Forgets the nodes that have left the cluster.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| is_member(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Option<Duration> {
        Some(Duration::from_secs(count))
    }

    #[test]
    fn an_outage_is_logged_at_once_then_at_intervals_and_when_it_ends() {
        let mut outages = Outages::default();
        assert_eq!(outages.end(2, 0), None);
        assert_eq!(outages.record(2, "a:1", 1_000), seconds(0));
        assert_eq!(outages.record(2, "a:1", 30_999), None);
        assert_eq!(outages.record(3, "b:1", 30_999), seconds(0), "each peer has its own interval");
        assert_eq!(outages.record(2, "a:1", 31_000), seconds(30));
        assert_eq!(outages.record(2, "a:1", 32_000), None);
        assert_eq!(outages.record(2, "a:2", 33_000), seconds(32), "a new address is logged at once");
        assert_eq!(outages.end(2, 35_000), seconds(34));
        assert_eq!(outages.end(2, 36_000), None);
        assert_eq!(outages.record(2, "a:2", 37_000), seconds(0), "so is the next outage");
    }
}
