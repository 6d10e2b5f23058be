//! Garbage collection. A record goes only when the replicated state has passed it and no longer refers to it.
//!
//! A pass scans the index once, and deletes the files that are all garbage. Its compactions follow in bounded steps.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use state::{Address, FeedId, Needed, Record};

use crate::MessageStore;
use crate::disk::FileId;
use crate::format::{self, damaged};
use crate::index::{BUCKET_LEN, FileInfo, Run};
use crate::sweep::Sweep;
use crate::unwritten::{Keys, footprint, weight};
use crate::usage::Charge;

/// Files below an eighth of the usual size are merged once there are this many.
const SMALL_FILES_MAX: usize = 16;
/// A step reads at most this many full files, and writes one.
const STEP_FILES: u64 = 8;

/// Which files are rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// Those that are at least half garbage, so that rewriting costs no more than it frees.
    Cheap,
    /// Those with at least 5 % garbage, because space is short.
    Thorough,
    /// Those with any garbage, for an erasure. They are *condemned*: later passes of any kind finish the job.
    Exhaustive,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// About what [`MessageStore::disk_bytes`] would be without garbage: the needed and pinned records, and their part of the index.
    pub live_bytes: u64,
    /// Not all garbage is freed yet: steps are left, or the store is pinned.
    pub has_more: bool,
}

/// Keeps records from being collected while it exists: all of them, until it is [narrowed](Self::narrow).
#[derive(Debug)]
pub struct Pin {
    store: Arc<MessageStore>,
    records: Arc<OnceLock<Needed>>,
}

impl Pin {
    pub fn store(&self) -> &Arc<MessageStore> {
        &self.store
    }

    /// Lets the collection of all other records continue. `records` must come from a state that was frozen after the
    /// pin was taken. Only the first call has an effect.
    pub fn narrow(&self, records: &Needed) {
        self.records.get_or_init(|| records.clone());
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.store.pins.lock().retain(|records| !Arc::ptr_eq(records, &self.records));
    }
}

/// The pins that existed at one moment.
#[derive(Debug)]
pub struct OpenPins(Vec<Weak<OnceLock<Needed>>>);

impl OpenPins {
    pub fn are_released(&self) -> bool {
        self.0.iter().all(|pin| pin.strong_count() == 0)
    }
}

/// The collection that is in progress.
#[derive(Default)]
pub(crate) struct Progress {
    pass: Option<Pass>,
    /// Outlives the passes, which may replace each other faster than it completes.
    pub sweep: Sweep,
}

struct Pass {
    needed: Needed,
    compaction: Compaction,
    victims: VecDeque<FileUsage>,
    /// The ids of its output. They are below those of later flushes, whose records must win.
    ids: Range<FileId>,
    /// [`MessageStore::suspicions`] before the scan.
    suspicions: u64,
    is_sweep_next: bool,
}

/// What the index says about a file.
#[derive(Default)]
struct FileUsage {
    file: FileId,
    info: FileInfo,
    slots: u64,
    live_slots: u64,
    live_bytes: u64,
    /// The sum of [`digest`] over the live slots. A compaction finds them by reading the file, and must agree.
    digest: u64,
    /// The frame and the feed of each needed record that has a newer copy.
    superseded: Vec<(u32, FeedId)>,
    /// The start and length of the live frames of a damaged file, which cannot be read sequentially.
    frames: Vec<(u32, u32)>,
}

impl FileUsage {
    fn garbage_bytes(&self) -> u64 {
        self.info.bytes.saturating_sub(self.live_bytes + format::FILE_HEADER.len() as u64)
    }
}

fn digest(Address { feed, position }: Address, at: u32) -> u64 {
    (feed.rotate_left(32) ^ position).wrapping_add(1).wrapping_mul(at.into())
}

impl MessageStore {
    /// Keeps all that any state frozen after this call refers to. Does not block.
    pub fn pin(self: &Arc<Self>) -> Pin {
        let records = Arc::<OnceLock<Needed>>::default();
        self.pins.lock().push(Arc::clone(&records));
        Pin { store: Arc::clone(self), records }
    }

    /// Does not block.
    pub fn open_pins(&self) -> OpenPins {
        OpenPins(self.pins.lock().iter().map(Arc::downgrade).collect())
    }

    /// Whether a file still exists in which a [`Compaction::Exhaustive`] pass has found garbage. Does not block.
    pub fn has_condemned_files(&self) -> bool {
        let (mut condemned, files) = (self.condemned.lock(), self.files.lock());
        // Each entry is removed once, so polling costs nothing while a large store is rewritten.
        while condemned.first().is_some_and(|file| !files.contains_key(file)) {
            condemned.pop_first();
        }
        !condemned.is_empty()
    }

    /// Begins a pass, which replaces the previous one: deletes the files without a `needed` record, and leaves the rest
    /// to [`Self::collect_step`]. `needed` must come from a state with committed commands only, frozen before this call.
    /// `keep_damaged`: damaged files stay, because their repair is incomplete.
    ///
    /// # Errors
    /// I/O errors. Nothing that is needed is lost.
    pub fn collect(
        &self,
        needed: &Needed,
        compaction: Compaction,
        keep_damaged: bool,
    ) -> io::Result<Collected> {
        let mut progress = self.maintenance.lock();
        progress.pass = None;
        // A later pin needs nothing that this pass deletes: its state is newer than that of `needed`.
        let (pins, suspicions) = (self.pins.lock().clone(), self.suspicions.load(Ordering::SeqCst));
        let is_paused = pins.iter().any(|pin| pin.get().is_none());
        let with_pinned = (!pins.is_empty()).then(|| {
            let all = pins.iter().filter_map(|pin| pin.get()).chain([needed]);
            Needed::new(all.flat_map(Needed::ranges).cloned().collect(), needed.next_offset)
        });
        let needed = with_pinned.as_ref().unwrap_or(needed);
        let (files, ids, mut live_bytes, index) = {
            let mut next_file = self.writer.lock();
            if !is_paused {
                let is_needed = |keys: &Keys| keys.addresses.iter().any(|address| needed.contains(*address));
                self.change_buffer(|buffer| {
                    buffer.retain(|r| r.offset >= needed.next_offset || is_needed(r))
                });
            }
            let files = self.files.lock().clone();
            let ids = *next_file..*next_file + files.len() as u64;
            *next_file = ids.end;
            let buffered = self.buffer.lock().bytes();
            (files, ids, buffered, self.disk.index_size())
        };
        let (mut slots, mut live_slots) = (0, 0);
        let (mut dead, mut sparse, mut small) = (Vec::new(), Vec::new(), Vec::new());
        let is_condemned = |usage: &FileUsage| self.condemned.lock().contains(&usage.file);
        for usage in self.scan_usage(files, needed)?.into_values() {
            let info = usage.info;
            slots += info.slots;
            // The index may not list all that a damaged file holds.
            let has_garbage = info.is_damaged || usage.live_slots < info.slots;
            let is_surveyed = info.max_offset < needed.next_offset || !info.is_indexed();
            if compaction == Compaction::Exhaustive && has_garbage && is_surveyed {
                self.condemned.lock().insert(usage.file);
            }
            if !info.is_indexed() {
                // It cannot be read, so repair stores its records again. Counting both would make the budget drop others.
                continue;
            }
            if info.max_offset >= needed.next_offset {
                // It may hold records that this state has not seen yet.
                (live_bytes, live_slots) = (live_bytes + info.bytes, live_slots + info.slots);
                continue;
            }
            (live_bytes, live_slots) = (live_bytes + usage.live_bytes, live_slots + usage.live_slots);
            let is_sparse =
                usage.garbage_bytes() * if compaction == Compaction::Cheap { 2 } else { 20 } >= info.bytes;
            match () {
                () if is_paused || (info.is_damaged && keep_damaged) => {}
                () if usage.live_slots == 0 => dead.push(usage),
                () if is_sparse || info.is_damaged || is_condemned(&usage) => sparse.push(usage),
                () if info.bytes < self.file_bytes / 8 => small.push(usage),
                () => {}
            }
        }
        let indexed_slots = slots + progress.sweep.stale_slots();
        live_bytes += (u128::from(index.table_bytes) * u128::from(live_slots)
            / u128::from(indexed_slots.max(1))) as u64;
        // The sparsest first. The classes are coarse and the sort is stable, so that neighbours stay together.
        sparse.sort_by_key(|usage| usage.live_bytes * 8 / usage.info.bytes.max(1));
        if compaction == Compaction::Cheap {
            // While there is room, new garbage must not starve an erasure.
            sparse.sort_by_cached_key(|usage| !is_condemned(usage));
        }
        if small.len() >= SMALL_FILES_MAX {
            sparse.append(&mut small);
        }
        // First: deleting needs no free space.
        self.delete_all(&dead, &mut progress.sweep)?;
        let has_steps = !is_paused && (!sparse.is_empty() || self.is_sweep_due(&progress.sweep, compaction));
        progress.pass = has_steps.then(|| Pass {
            needed: needed.clone(),
            compaction,
            victims: sparse.into(),
            ids,
            suspicions,
            is_sweep_next: false,
        });
        Ok(Collected { live_bytes, has_more: !pins.is_empty() || has_steps })
    }

    /// Compacts a few files, or a part of the index. Returns whether the pass has more steps.
    ///
    /// # Errors
    /// I/O errors, which end the pass. Nothing that is needed is lost.
    pub fn collect_step(&self) -> io::Result<bool> {
        let mut progress = self.maintenance.lock();
        let Some(mut pass) = progress.pass.take() else { return Ok(false) };
        let (_pacing, sweep) = (self.pace_writers(), &mut progress.sweep);
        if self.is_sweep_due(sweep, pass.compaction) && (pass.is_sweep_next || pass.victims.is_empty()) {
            let swept = self.sweep_step(sweep, &pass.needed, pass.ids.start);
            // A full disk may fail it, and compactions make room.
            swept.or_else(|error| if pass.victims.is_empty() { Err(error) } else { Ok(()) })?;
        } else {
            self.compact(&mut pass, sweep)?;
        }
        pass.is_sweep_next = !pass.is_sweep_next;
        let has_more = !pass.victims.is_empty() || self.is_sweep_due(sweep, pass.compaction);
        progress.pass = has_more.then_some(pass);
        Ok(has_more)
    }

    fn scan_usage(
        &self,
        files: BTreeMap<FileId, FileInfo>,
        needed: &Needed,
    ) -> io::Result<BTreeMap<FileId, FileUsage>> {
        let unused = |(file, info)| (file, FileUsage { file, info, ..FileUsage::default() });
        let mut usage: BTreeMap<_, _> = files.into_iter().map(unused).collect();
        let scanned = self.index().for_each_bucket(|runs| {
            add_bucket(&mut usage, runs, needed);
            Ok(())
        });
        // A file must not be taken for garbage because the index has lost its entries.
        let is_complete = usage.values().all(|usage| usage.slots == usage.info.slots);
        self.check_index(
            scanned.and_then(|()| is_complete.then_some(()).ok_or(damaged("the index is incomplete"))),
        )?;
        Ok(usage)
    }

    fn delete_all(&self, files: &[FileUsage], sweep: &mut Sweep) -> io::Result<()> {
        files.iter().try_for_each(|usage| self.delete(usage.file).map(|()| sweep.add_stale(usage.slots)))
    }

    /// Moves the live records of the next victims to a new file.
    fn compact(&self, pass: &mut Pass, sweep: &mut Sweep) -> io::Result<()> {
        let (mut records, mut emptied, mut bytes, mut read) = (Vec::new(), Vec::new(), 0, 0);
        while bytes < self.file_bytes
            && read < STEP_FILES * self.file_bytes
            && let Some(mut victim) = pass.victims.pop_front()
        {
            // Since the scan, the file may have been replaced, and a newer copy may have been damaged.
            let is_unchanged = self.files.lock().get(&victim.file) == Some(&victim.info)
                && (victim.superseded.is_empty()
                    || self.suspicions.load(Ordering::SeqCst) == pass.suspicions);
            if !is_unchanged {
                continue;
            }
            read += victim.info.bytes;
            match self.salvage(&mut victim, &pass.needed) {
                Ok(salvaged) => {
                    bytes += salvaged.iter().map(|record| weight(record)).sum::<u64>();
                    records.extend(salvaged);
                    emptied.push(victim);
                }
                // A file with a needed record that cannot be read stays until that is repaired.
                Err(error) => self.note_damage(victim.file, &error),
            }
        }
        if !records.is_empty() {
            let _memory = Charge::new(&self.usage.working, records.iter().map(|r| footprint(r)).sum());
            // `ids.start` stays: it divides deleted files from new ones.
            let file = pass.ids.next_back().filter(|file| !self.files.lock().contains_key(file));
            let file = file.ok_or_else(|| io::Error::other("a compaction has no free file id"))?;
            self.write_file(file, &records, &mut self.writer.lock())?;
        }
        self.delete_all(&emptied, sweep)
    }

    /// The live records of a file, each with only the feeds that still need it.
    fn salvage(&self, victim: &mut FileUsage, needed: &Needed) -> io::Result<Vec<Arc<Record>>> {
        let bytes = self.disk.read(victim.file, 0, victim.info.bytes as usize)?;
        victim.superseded.sort_unstable();
        victim.frames.sort_unstable();
        victim.frames.dedup();
        let (mut records, mut slots, mut sum) = (Vec::new(), 0, 0u64);
        let mut add = |at: u32, mut record: Record| {
            record.targets.retain(|target| {
                needed.contains(target.address())
                    && victim.superseded.binary_search(&(at, target.feed)).is_err()
            });
            for target in &record.targets {
                (slots, sum) = (slots + 1, sum.wrapping_add(digest(target.address(), at)));
            }
            if !record.targets.is_empty() {
                records.push(Arc::new(record));
            }
        };
        if victim.info.is_damaged {
            for &(at, len) in &victim.frames {
                add(
                    at,
                    format::decode(bytes.get(at as usize..at as usize + len as usize).unwrap_or_default())?,
                );
            }
        } else {
            for (frame, record) in format::frames(&bytes) {
                add(frame.start as u32, record?);
            }
        }
        if (slots, sum) != (victim.live_slots, victim.digest) {
            return Err(damaged("a record is misplaced"));
        }
        Ok(records)
    }
}

/// Adds the slots of one bucket. Only the newest copy of a needed record is live.
fn add_bucket(files: &mut BTreeMap<FileId, FileUsage>, runs: &[Run], needed: &Needed) {
    let Some(Run { feed, bucket, .. }) = runs.first() else { return };
    let first = bucket * BUCKET_LEN;
    let bits =
        |range: Range<u64>| (u128::MAX >> (BUCKET_LEN - (range.end - range.start))) << (range.start - first);
    let wanted = needed.within(*feed, first..first + BUCKET_LEN).fold(0, |all, range| all | bits(range));
    let mut seen = 0u128;
    for run in runs.iter().rev() {
        let Some(usage) = files.get_mut(&run.file) else { continue };
        usage.slots += run.slots.len() as u64;
        for slot in run.slots.iter().rev() {
            let bit = wanted & (1 << (slot.position % 128));
            if seen & bit != 0 {
                usage.superseded.push((slot.at, run.feed));
            } else if bit != 0 {
                usage.live_slots += 1;
                // Exact again after a compaction, which removes the feeds that no longer need the record.
                usage.live_bytes += u64::from(slot.len.div_ceil(slot.sharers.max(1)));
                usage.digest = usage.digest.wrapping_add(digest(run.address(slot), slot.at));
                usage.frames.extend(usage.info.is_damaged.then_some((slot.at, slot.len)));
            }
            seen |= bit;
        }
    }
}
