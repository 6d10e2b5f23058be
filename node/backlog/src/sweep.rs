//! Removes the entries of deleted files from the index, and compacts it so that their space is freed.

use std::io;

use state::{Address, FeedId, Needed};

use crate::MessageStore;
use crate::collect::Compaction;
use crate::disk::{Change, FileId, Order};
use crate::index::{FILE, PAGE, SCAN_KEYS, SCAN_PAGES, Slot, TOPIC, after, decode, key, parts, prune};
use crate::topics::SEGMENT_LEN;

/// About what a step reads.
const STEP_BYTES: usize = 2 << 20;
/// A sweep costs several syncs, so it needs at least one stale slot for this many bytes of a full file.
const FILE_BYTES_PER_STALE_SLOT: u64 = 1024;

pub(crate) struct Sweep {
    /// The key at which the scan continues.
    cursor: Option<Vec<u8>>,
    is_compacting: bool,
    /// The slots of the files that were deleted before this sweep began, and since.
    sweeping: u64,
    stale: u64,
}

/// Without a checkpoint, an earlier process may have left any number of stale entries.
impl Default for Sweep {
    fn default() -> Self {
        Self { cursor: Some(vec![FILE]), is_compacting: false, sweeping: 0, stale: 0 }
    }
}

impl Sweep {
    pub(crate) fn with_stale(slots: u64) -> Self {
        Self { cursor: None, stale: slots, ..Self::default() }
    }

    /// The input of [`Self::with_stale`] after a restart. `None`: a sweep is in progress, and would have to begin again.
    pub(crate) fn backlog(&self) -> Option<u64> {
        (self.cursor.is_none() && !self.is_compacting).then_some(self.stale)
    }

    pub(crate) fn add_stale(&mut self, slots: u64) {
        self.stale += slots;
    }

    pub(crate) fn note_tombstones(&mut self) {
        self.is_compacting = true;
    }

    /// The slots of deleted files that may still take space.
    pub(crate) fn stale_slots(&self) -> u64 {
        self.sweeping + self.stale
    }
}

#[derive(Default)]
struct Step {
    read_bytes: usize,
    changes: Vec<Change>,
}

impl MessageStore {
    pub(crate) fn is_sweep_due(&self, sweep: &Sweep, compaction: Compaction) -> bool {
        let has_enough = || {
            let slots: u64 = self.files.lock().values().map(|info| info.slots).sum();
            let share = if compaction == Compaction::Cheap { 4 } else { 20 };
            sweep.stale > (slots / share).max(self.file_bytes / FILE_BYTES_PER_STALE_SLOT)
        };
        sweep.cursor.is_some() || sweep.is_compacting || has_enough()
    }

    /// `needed` must be the newest by which files were deleted, and `files_end` the first file id after its scan.
    pub(crate) fn sweep_step(&self, sweep: &mut Sweep, needed: &Needed, files_end: FileId) -> io::Result<()> {
        // A compaction that never catches up with the writers must not postpone the next scan for good.
        if sweep.cursor.is_none() && (!sweep.is_compacting || sweep.stale > sweep.sweeping) {
            (sweep.cursor, sweep.sweeping, sweep.stale) = (Some(vec![FILE]), sweep.stale, 0);
        }
        let (mut cursor, mut step) = (sweep.cursor.clone(), Step::default());
        while let Some(from) = cursor.take_if(|_| step.read_bytes < STEP_BYTES) {
            cursor = self.check_index(self.find_stale(&from, needed, files_end, &mut step))?;
        }
        let has_removed = !step.changes.is_empty();
        {
            let _no_scrub = self.index_scrub.lock();
            self.index().update(step.changes)?;
        }
        sweep.cursor = cursor;
        sweep.is_compacting |= has_removed;
        if sweep.cursor.is_none() {
            sweep.is_compacting = sweep.is_compacting && self.disk.compact_index()?;
            sweep.sweeping = if sweep.is_compacting { sweep.sweeping } else { 0 };
        }
        self.disk.tidy_index();
        self.measure_index();
        Ok(())
    }

    /// Adds the changes for one scan from `from`, and returns where the next one begins.
    fn find_stale(
        &self,
        from: &[u8],
        needed: &Needed,
        files_end: FileId,
        step: &mut Step,
    ) -> io::Result<Option<Vec<u8>>> {
        let (end, limit) = if from[0] < PAGE { (PAGE, SCAN_KEYS) } else { (PAGE + 1, SCAN_PAGES) };
        let pairs = self.disk.scan(from, &[end], Order::Ascending, limit)?;
        let mut next =
            pairs.get(limit - 1).map(|(last, _)| after(last)).or_else(|| (end == PAGE).then(|| vec![PAGE]));
        // After the scan: a file is registered before it is indexed.
        let is_deleted = |file: FileId| file < files_end && !self.files.lock().contains_key(&file);
        for (entry, value) in pairs {
            step.read_bytes += entry.len() + value.len();
            let is_stale = match entry.first() {
                Some(&FILE) => is_deleted(parts::<1>(&entry)?[0]),
                Some(&PAGE) => {
                    step.changes.extend(prune(entry, &value, is_deleted)?);
                    continue;
                }
                _ => {
                    let [feed, segment, _, position] = parts(&entry)?;
                    if oldest_position(needed, feed).is_some_and(|oldest| segment > oldest / SEGMENT_LEN) {
                        // Retention has not reached the rest of this stream.
                        next = next.map(|next| next.max(key(TOPIC, &[feed.saturating_add(1)])));
                        continue;
                    }
                    // An entry stays while its file exists: `needed` may be older than that.
                    !needed.contains(Address { feed, position })
                        && is_deleted(decode::<(FileId, Slot)>(&value)?.0)
                }
            };
            step.changes.extend(is_stale.then_some((entry, None)));
        }
        Ok(next)
    }
}

fn oldest_position(needed: &Needed, feed: FeedId) -> Option<u64> {
    needed.within(feed, 0..u64::MAX).next().map(|range| range.start)
}
