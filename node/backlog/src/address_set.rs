//! A bounded set of addresses, stored as runs of consecutive positions.

use std::collections::BTreeMap;
use std::ops::Range;

use state::{Address, FeedId};

/// About 6 MiB.
const RUNS_MAX: usize = 1 << 17;

/// Maps the start of each run to its end. Runs may touch, but never overlap.
#[derive(Default)]
pub(crate) struct AddressSet(BTreeMap<Address, u64>);

impl AddressSet {
    /// A full set ignores an address that extends no run.
    pub(crate) fn insert(&mut self, address: Address) {
        let has_room = self.0.len() < RUNS_MAX;
        match self.0.range_mut(..=address).next_back() {
            Some((start, end)) if start.feed == address.feed && *end >= address.position => {
                *end = (*end).max(address.position + 1);
            }
            _ if has_room => _ = self.0.insert(address, address.position + 1),
            _ => {}
        }
    }

    pub(crate) fn contains(&self, address: Address) -> bool {
        self.end_of_run(address).is_some()
    }

    /// The first run of `positions` that is not in the set. It is empty if there is none.
    pub(crate) fn first_gap(&self, feed: FeedId, positions: Range<u64>) -> Range<u64> {
        let mut from = Address { feed, position: positions.start };
        while let Some(end) = self.end_of_run(from) {
            from.position = end;
        }
        let next = self.0.range(from..).next().filter(|(start, _)| start.feed == feed);
        from.position..next.map_or(positions.end, |(start, _)| start.position.min(positions.end))
    }

    fn end_of_run(&self, address: Address) -> Option<u64> {
        let (start, &end) = self.0.range(..=address).next_back()?;
        (start.feed == address.feed && end > address.position).then_some(end)
    }
}
