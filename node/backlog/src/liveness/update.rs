//! Brings the tallies up to date with a state, by visiting the index only where the needed records have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use state::{Address, FeedId, Needed};

use super::{FileUsage, Liveness, Tally};
use crate::MessageStore;
use crate::disk::{FileId, IndexSize};
use crate::index::{BUCKET_LEN, Index, Run, incomplete};
use crate::range_set::{RangeBuilder, RangeSet, ranges_of};

/// Approximate size of a slot in the index.
const SLOT_BYTES: u64 = 16;

/// The rest of the store at the moment that the tallies describe.
pub(crate) struct Snapshot {
    /// Ids for the output of compactions: above those of the counted files, and below those of later flushes.
    pub ids: Range<FileId>,
    pub buffered_bytes: u64,
    pub index: IndexSize,
}

impl MessageStore {
    /// Afterwards every file is counted. A slot is live if it is the newest copy of a `needed` record, or if its file has
    /// records that this state has not seen.
    pub(crate) fn update_liveness(&self, liveness: &mut Liveness, needed: &Needed) -> io::Result<Snapshot> {
        let mut next_file = self.writer.lock();
        let written = self.liveness.take_written(liveness);
        let files = self.files.lock().clone();
        let ids = *next_file..*next_file + files.len() as u64;
        *next_file = ids.end;
        let buffered: Vec<_> = self.buffer.lock().addresses().collect();
        let buffered_bytes = self.buffer.lock().bytes();
        let index = self.disk.index_size();
        drop(next_file);

        liveness.add(&written);
        let is_updated = liveness.covers(&files)
            && self.check_index(liveness.update(self.index(), needed, &ranges_of(buffered)))?;
        if !is_updated {
            let files =
                files.into_iter().map(|(file, info)| (file, FileUsage { info, live: None })).collect();
            *liveness = Liveness { files, ..Liveness::default() };
            self.check_index(liveness.recount(self.index(), needed))?;
        }
        Ok(Snapshot { ids, buffered_bytes, index })
    }
}

impl Liveness {
    /// Returns false if the index and the tallies disagree, or a needed record is missing. Then only a scan can show that
    /// no file is taken for garbage because the index has lost its entries.
    fn update(&mut self, index: Index<'_>, needed: &Needed, buffered: &Needed) -> io::Result<bool> {
        let released = self.counted.without(needed);
        let acquired = self.counted.lacking(needed).without(buffered);
        let changed = released.ranges().iter().chain(acquired.ranges()).cloned();
        let changed = Needed::new(changed.chain(self.uncounted.ranges()).collect(), 0);
        if changed.ranges().is_empty() && self.files.values().all(|usage| usage.live.is_some()) {
            return Ok(true);
        }
        let counted = self.counted.intersection(&changed);
        let mut count = Count::new(&self.files, needed, Some(&changed), &counted);
        index.for_each_bucket_of(&changed, |runs| count.add_bucket(runs))?;
        let Count { changes, live, subtracted, .. } = count;
        let live = live.finish();
        self.counted.replace(&changed, &live);
        self.uncounted = RangeSet::default();
        self.is_valid =
            self.apply(changes) && subtracted == counted.records() && acquired.without(&live).records() == 0;
        Ok(self.is_valid)
    }

    /// Counts all files, none of which is counted yet.
    fn recount(&mut self, index: Index<'_>, needed: &Needed) -> io::Result<()> {
        let nothing = Needed::default();
        let mut count = Count::new(&self.files, needed, None, &nothing);
        index.for_each_bucket(|runs| count.add_bucket(runs))?;
        let Count { changes, live, .. } = count;
        self.counted = RangeSet::of(&live.finish());
        self.is_valid = self.apply(changes);
        if self.is_valid { Ok(()) } else { Err(incomplete()) }
    }

    /// Returns whether the result is consistent.
    fn apply(&mut self, mut changes: BTreeMap<FileId, Change>) -> bool {
        let mut is_consistent = true;
        for (file, usage) in &mut self.files {
            let change = changes.remove(file).unwrap_or_default();
            is_consistent &= usage.live.is_some() || change.visited_slots == usage.info.slots;
            let live = usage.live.get_or_insert_default();
            live.add(change.live);
            is_consistent &= (1..=usage.info.slots).contains(&live.slots) || *live == Tally::default();
            self.unsaved_bytes += change.visited_slots * SLOT_BYTES;
            if usage.info.is_damaged {
                self.damaged_frames.insert(*file, change.frames);
            }
        }
        is_consistent
    }

    /// Finds which of `addresses` are in the tally of `file`, each with the start of its frame.
    pub(crate) fn live_slots(
        &self,
        index: Index<'_>,
        file: FileId,
        addresses: &Needed,
    ) -> io::Result<BTreeSet<(u32, Address)>> {
        let addresses = self.counted.intersection(addresses);
        let is_counted = |run: &&Run| self.files.get(&run.file).is_some_and(|usage| usage.live.is_some());
        let mut live = BTreeSet::new();
        index.for_each_bucket_of(&addresses, |runs| {
            let mut unseen = bucket_mask(&addresses, runs[0].feed, runs[0].bucket);
            for run in runs.iter().rev().filter(is_counted) {
                for slot in run.slots.iter().rev() {
                    if take_bit(&mut unseen, slot.position) && run.file == file {
                        live.insert((slot.at, run.address(slot)));
                    }
                }
            }
        })?;
        Ok(live)
    }
}

#[derive(Default)]
struct Change {
    visited_slots: u64,
    live: Tally,
    /// See [`Liveness::damaged_frames`].
    frames: BTreeSet<(u32, u32)>,
}

/// Subtracts the changed addresses from the tallies that have them, and adds those that are live now.
struct Count<'a> {
    files: &'a BTreeMap<FileId, FileUsage>,
    needed: &'a Needed,
    /// `None`: all addresses.
    changed: Option<&'a Needed>,
    /// The part of `changed` that is in the tallies.
    counted: &'a Needed,
    changes: BTreeMap<FileId, Change>,
    subtracted: u64,
    live: RangeBuilder,
}

impl<'a> Count<'a> {
    fn new(
        files: &'a BTreeMap<FileId, FileUsage>,
        needed: &'a Needed,
        changed: Option<&'a Needed>,
        counted: &'a Needed,
    ) -> Self {
        let live = RangeBuilder::default();
        Self { files, needed, changed, counted, changes: BTreeMap::new(), subtracted: 0, live }
    }

    fn add_bucket(&mut self, runs: &[Run]) {
        let Run { feed, bucket, .. } = runs[0];
        let mut to_add = self.changed.map_or(u128::MAX, |changed| bucket_mask(changed, feed, bucket));
        if to_add == 0 {
            return;
        }
        let mut to_subtract = bucket_mask(self.counted, feed, bucket);
        let needed = bucket_mask(self.needed, feed, bucket);
        let mut live = 0u128;
        for run in runs.iter().rev() {
            let Some(usage) = self.files.get(&run.file) else { continue };
            let wanted = if usage.info.max_offset < self.needed.next_offset { needed } else { u128::MAX };
            let change = self.changes.entry(run.file).or_default();
            change.visited_slots += run.slots.len() as u64;
            for slot in run.slots.iter().rev() {
                if usage.live.is_some() && take_bit(&mut to_subtract, slot.position) {
                    change.live.subtract(Tally::of(run.address(slot), slot));
                    self.subtracted += 1;
                }
                if take_bit(&mut to_add, slot.position) && wanted & bit(slot.position) != 0 {
                    change.live.add(Tally::of(run.address(slot), slot));
                    change.frames.extend(usage.info.is_damaged.then_some((slot.at, slot.len)));
                    live |= bit(slot.position);
                }
            }
        }
        while live != 0 {
            self.live.add(Address { feed, position: bucket * BUCKET_LEN + u64::from(live.trailing_zeros()) });
            live &= live - 1;
        }
    }
}

/// A bit for each position of the bucket that is in `addresses`.
fn bucket_mask(addresses: &Needed, feed: FeedId, bucket: u64) -> u128 {
    let first = bucket * BUCKET_LEN;
    let bits =
        |range: Range<u64>| (u128::MAX >> (BUCKET_LEN - (range.end - range.start))) << (range.start - first);
    addresses.within(feed, first..first + BUCKET_LEN).fold(0, |all, range| all | bits(range))
}

fn bit(position: u8) -> u128 {
    1 << (u64::from(position) % BUCKET_LEN)
}

/// Clears a bit, and returns whether it was set.
fn take_bit(mask: &mut u128, position: u8) -> bool {
    let was_set = *mask & bit(position) != 0;
    *mask &= !bit(position);
    was_set
}
