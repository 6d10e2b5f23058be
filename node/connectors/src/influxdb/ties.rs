//! Orders the points of one series that have the same time, so that the later reading is the newer point.
//!
//! No function of a single row can do that: the digits below a millisecond are too few for a counter that never wraps.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use super::timestamp::NANOS_PER_MS;

/// Fills a table of 1 MiB, and covers the retry of the largest batch.
const GENERATION_ENTRIES: usize = 57_344;

/// Nanoseconds within the millisecond.
#[derive(Clone, Copy)]
struct Offsets {
    first: u32,
    last: u32,
}

/// The recent times of each series, and the rows that followed another at such a time, by their hashes.
#[derive(Default)]
pub struct Ties {
    hasher: RandomState,
    young: HashMap<u64, Offsets>,
    old: HashMap<u64, Offsets>,
}

impl Ties {
    /// The offset of a row whose ID gives it `own`. The first row of a time keeps that, and each later one follows its
    /// predecessor. A retry gets the same offset again.
    pub fn offset(&mut self, series: &str, time: i128, id: &str, own: u32) -> u32 {
        let group = self.hasher.hash_one((series, time));
        let mut taken = self.get(group).unwrap_or(Offsets { first: own, last: own });
        let mut offset = own;
        if taken.first != own {
            let row = self.hasher.hash_one((group, id));
            offset = match self.get(row) {
                Some(earlier) => earlier.first,
                None => {
                    taken.last = (taken.last + 1) % NANOS_PER_MS as u32;
                    taken.last
                }
            };
            self.put(row, Offsets { first: offset, last: offset });
        }
        self.put(group, taken);
        offset
    }

    fn get(&self, hash: u64) -> Option<Offsets> {
        self.young.get(&hash).or_else(|| self.old.get(&hash)).copied()
    }

    fn put(&mut self, hash: u64, offsets: Offsets) {
        if self.young.len() == GENERATION_ENTRIES {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(hash, offsets);
    }
}
