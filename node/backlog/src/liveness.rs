//! How much of each file is live. It is maintained incrementally and checkpointed, so that neither a collection pass nor
//! a start has to scan the index.
//!
//! The invariant: for each address in [`Liveness::counted`], the newest copy among the counted files is in the tally of
//! its file, and no other slot is in any tally.

mod checkpoint;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use state::{Address, Needed};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::update::Snapshot;
use crate::MessageStore;
use crate::disk::FileId;
use crate::index::{FileEntries, FileInfo, Slot, incomplete};
use crate::range_set::{RangeBuilder, RangeSet, ranges_of};

/// Failed lookups that are remembered until the next check. A reader whose failure is dropped reports it when it retries.
const MISSES_MAX: usize = 1024;

/// A sum over slots. The arithmetic wraps, so a tally can also be a difference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub slots: u64,
    pub bytes: u64,
    /// The sum of [`digest`]. It proves that exactly the slots that were added have been removed, and a compaction, which
    /// finds the live slots by reading the file, must agree with it.
    pub digest: u64,
}

impl Tally {
    fn of(address: Address, slot: &Slot) -> Self {
        // Exact again after a compaction, which removes the feeds that no longer need the record.
        let bytes = slot.len.div_ceil(slot.sharers.max(1)).into();
        Self { slots: 1, bytes, digest: digest(address, slot.at) }
    }

    fn add(&mut self, other: Self) {
        self.slots = self.slots.wrapping_add(other.slots);
        self.bytes = self.bytes.wrapping_add(other.bytes);
        self.digest = self.digest.wrapping_add(other.digest);
    }

    fn subtract(&mut self, other: Self) {
        self.slots = self.slots.wrapping_sub(other.slots);
        self.bytes = self.bytes.wrapping_sub(other.bytes);
        self.digest = self.digest.wrapping_sub(other.digest);
    }
}

pub(crate) fn digest(Address { feed, position }: Address, at: u32) -> u64 {
    xxh3_64([feed, position, at.into()].map(u64::to_le_bytes).as_flattened())
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct FileUsage {
    pub info: FileInfo,
    /// `None`: the file is not counted yet, and its addresses are in [`Liveness::uncounted`].
    pub live: Option<Tally>,
}

/// The summary of a new file.
pub(crate) struct Written {
    file: FileId,
    info: FileInfo,
    all: Tally,
    addresses: RangeSet,
}

impl Written {
    pub(crate) fn of(file: FileId, entries: &mut FileEntries) -> Self {
        let mut all = Tally::default();
        let mut addresses = RangeBuilder::default();
        for (address, slot) in entries.sorted_slots() {
            all.add(Tally::of(address, &slot));
            addresses.add(address);
        }
        Self { file, info: entries.info, all, addresses: RangeSet::of(&addresses.finish()) }
    }
}

#[derive(Default)]
pub(crate) struct Liveness {
    /// False until the first scan of the index or a checkpoint has filled it, and after anything has cast doubt on it.
    is_valid: bool,
    pub files: BTreeMap<FileId, FileUsage>,
    /// The records that the last pass found needed, and those that were written since.
    counted: RangeSet,
    /// The addresses in files that may supersede other copies. Only the index can tell which, so the next pass counts them.
    uncounted: RangeSet,
    /// The start and length of the live frames of each damaged file, which cannot be read sequentially.
    pub damaged_frames: BTreeMap<FileId, BTreeSet<(u32, u32)>>,
    /// The backlog of the [sweep](crate::sweep), which is only checkpointed here. `None`: unknown.
    pub stale_slots: Option<u64>,
    /// The bytes of files and index that a start would read to catch up from the last checkpoint.
    unsaved_bytes: u64,
    /// The size of that checkpoint, if there is one.
    saved_bytes: Option<u64>,
}

impl Liveness {
    /// Whether it describes exactly these files, and none of them is damaged.
    fn covers(&self, files: &BTreeMap<FileId, FileInfo>) -> bool {
        let known = self.files.iter().map(|(file, usage)| (file, &usage.info));
        self.is_valid && known.eq(files) && !files.values().any(|info| info.is_damaged)
    }

    /// Adds files in the order of their ids. The usual ones have only new addresses, so they are live as a whole.
    fn add(&mut self, written: &[Written]) {
        let Some(first) = written.first() else { return };
        let addresses = Needed::new(written.iter().flat_map(|file| file.addresses.ranges()).collect(), 0);
        let slots: u64 = written.iter().map(|file| file.all.slots).sum();
        let is_newest = self.files.last_key_value().is_none_or(|(last, _)| *last < first.file);
        let is_new = is_newest
            && addresses.records() == slots
            && [&self.counted, &self.uncounted].iter().all(|set| set.lacking(&addresses) == addresses);
        if is_new {
            self.counted.insert(&addresses);
        } else {
            self.uncounted.insert(&addresses);
        }
        for Written { file, info, all, .. } in written {
            self.files.insert(*file, FileUsage { info: *info, live: is_new.then_some(*all) });
            self.unsaved_bytes += info.bytes;
        }
    }

    /// Records a compaction: `output` has exactly the live slots of `victims`.
    pub(crate) fn replace(&mut self, victims: &[FileId], output: &Written) {
        for victim in victims {
            self.files.entry(*victim).and_modify(|usage| usage.live = Some(Tally::default()));
        }
        self.files.insert(output.file, FileUsage { info: output.info, live: Some(output.all) });
    }

    fn memory_bytes(&self) -> u64 {
        let sets = self.counted.as_bytes().len() + self.uncounted.as_bytes().len();
        // The nodes of a map that grows at its end stay half full.
        (sets + 2 * self.files.len() * size_of::<(FileId, FileUsage)>()) as u64
    }
}

/// Guards [`Liveness`]. A pass may hold that for long, so flushes and readers leave their news beside it.
#[derive(Default)]
pub(crate) struct LivenessTracker {
    /// Taken after [`MessageStore::maintenance`] and before [`MessageStore::writer`], whose holder may only try it.
    state: Mutex<Liveness>,
    /// New files are added in batches, because that takes time in proportion to the number of feeds.
    written: Mutex<Vec<Written>>,
    misses: Mutex<Vec<Address>>,
    is_doubted: AtomicBool,
}

impl LivenessTracker {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Liveness> {
        self.state.lock()
    }

    /// Makes checks and the next pass scan the whole index.
    pub(crate) fn invalidate(&self) {
        self.is_doubted.store(true, Ordering::SeqCst);
    }

    /// Notes that the index has no entry for `address`.
    pub(crate) fn note_miss(&self, address: Address) {
        let mut misses = self.misses.lock();
        if misses.len() < MISSES_MAX {
            misses.push(address);
        }
    }

    /// The caller holds the writer lock, so that the result and the store's files agree.
    fn take_written(&self, liveness: &mut Liveness) -> Vec<Written> {
        if self.is_doubted.swap(false, Ordering::SeqCst) {
            liveness.is_valid = false;
        }
        let written = std::mem::take(&mut *self.written.lock());
        if liveness.is_valid { written } else { Vec::new() }
    }
}

impl MessageStore {
    /// Notes new files, and writes a checkpoint if one is due. The caller holds the writer lock.
    pub(crate) fn note_written(&self, files: Vec<Written>) {
        let queued_bytes = {
            let mut written = self.liveness.written.lock();
            written.extend(files);
            written.iter().map(|file| file.info.bytes).sum()
        };
        if let Some(mut liveness) = self.liveness.state.try_lock()
            && liveness.is_checkpoint_due(queued_bytes, self.file_bytes)
        {
            self.checkpoint_with_written(&mut liveness);
        }
    }

    /// Spares the next start any catching up. The caller holds the writer lock.
    pub(crate) fn close_liveness(&self) {
        if let Some(mut liveness) = self.liveness.state.try_lock() {
            self.checkpoint_with_written(&mut liveness);
        }
    }

    fn checkpoint_with_written(&self, liveness: &mut Liveness) {
        let written = self.liveness.take_written(liveness);
        liveness.add(&written);
        if liveness.unsaved_bytes > 0 {
            self.checkpoint(liveness);
        }
    }

    /// Adds the new files, and returns all files. The caller holds `liveness`, but not the writer lock.
    fn sync_liveness(&self, liveness: &mut Liveness) -> BTreeMap<FileId, FileInfo> {
        let (written, files) = {
            let _no_flush = self.writer.lock();
            (self.liveness.take_written(liveness), self.files.lock().clone())
        };
        liveness.add(&written);
        files
    }

    /// The `wanted` records that are not known to be in an intact file. `None`: nothing is known without a scan.
    pub(crate) fn unaccounted(&self, wanted: &Needed) -> Option<Needed> {
        let mut liveness = self.liveness.lock();
        let files = self.sync_liveness(&mut liveness);
        liveness.covers(&files).then(|| liveness.uncounted.lacking(&liveness.counted.lacking(wanted)))
    }

    pub(crate) fn has_misses(&self) -> bool {
        !self.liveness.misses.lock().is_empty()
    }

    /// Tells the failed lookups that the index has caused from those of absent records. The caller holds
    /// [`Self::maintenance`].
    pub(crate) fn check_misses(&self) -> io::Result<()> {
        let misses = ranges_of(std::mem::take(&mut *self.liveness.misses.lock()));
        self.check_indexed(&misses)
    }

    /// Fails, and has the index rebuilt, if that lacks one of `addresses` although a file is known to have it. The caller
    /// holds [`Self::maintenance`].
    pub(crate) fn check_indexed(&self, addresses: &Needed) -> io::Result<()> {
        if addresses.ranges().is_empty() {
            return Ok(());
        }
        let Some(unaccounted) = self.unaccounted(addresses) else { return Ok(()) };
        let unindexed = self.look_up(&addresses.without(&unaccounted))?;
        if unindexed.records() == 0 { Ok(()) } else { self.check_index(Err(incomplete())) }
    }
}
