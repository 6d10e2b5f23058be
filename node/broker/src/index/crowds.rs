//! The filters that have many clean subscribers, on this node and on the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqtt::topic::Index;
use state::NodeId;

/// A filter with fewer subscribers is not reported.
const CROWD_MIN: u16 = 32;

/// The approximate number of clean subscribers of popular filters, on each node.
#[derive(Default)]
pub struct Crowds {
    /// As reported, which is within a quarter of the real number.
    pub local: BTreeMap<Arc<str>, u16>,
    /// The filters whose number has yet to be reported.
    pub changed: BTreeSet<Arc<str>>,
    remote: BTreeMap<NodeId, Index<u16>>,
}

impl Crowds {
    /// Call this for each subscriber that comes or goes.
    pub(super) fn set_local(&mut self, filter: &str, subscribers: usize) {
        let count = u16::try_from(subscribers).unwrap_or(u16::MAX);
        if count < CROWD_MIN / 2 {
            return;
        }
        let reported = self.local.get(filter).copied().unwrap_or(0);
        if count.max(reported) < CROWD_MIN || count.abs_diff(reported) <= reported / 4 {
            return;
        }
        let filter = Arc::<str>::from(filter);
        if count < CROWD_MIN {
            self.local.remove(&filter);
        } else {
            self.local.insert(filter.clone(), count);
        }
        self.changed.insert(filter);
    }

    pub fn set_remote(&mut self, node: NodeId, filter: &str, subscribers: u16) {
        let of_node = self.remote.entry(node).or_default();
        if subscribers == 0 {
            of_node.remove(filter);
        } else {
            *of_node.get_mut_or_insert(filter, || 0) = subscribers;
        }
    }

    /// Call this when a node's epoch begins or ends.
    pub fn forget(&mut self, node: NodeId) {
        self.remote.remove(&node);
    }

    /// The subscribers of `topic` on the other node that has the most. Nodes deliver in parallel.
    #[inline]
    pub fn remote_fan_out(&self, topic: &str) -> usize {
        let of_node = |crowds: &Index<u16>| {
            let mut sum = 0;
            crowds.matches(topic, |subscribers| sum += usize::from(*subscribers));
            sum
        };
        self.remote.values().map(of_node).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_reports_keep_the_number_close_and_end_with_the_crowd() {
        for peak in (1..100).chain([10_000]) {
            let mut crowds = Crowds::default();
            let mut reports = 0;
            for count in (1..peak).chain((0..=peak).rev()) {
                crowds.set_local("t", count);
                reports += std::mem::take(&mut crowds.changed).len();
                let reported = usize::from(crowds.local.get("t").copied().unwrap_or(0));
                assert!(
                    count.abs_diff(reported) <= (reported / 4).max(CROWD_MIN.into()),
                    "{count}: {reported}"
                );
            }
            assert!(reports < 50 && crowds.local.is_empty(), "{peak}: {reports}");
        }
    }
}
