//! Garbage collection. A record goes only when the replicated state has passed it and no longer refers to it.
//!
//! A pass updates the [liveness](crate::liveness) of the files, and deletes the files that are all garbage. Its compactions follow in bounded steps.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use state::{Needed, Record};

use crate::MessageStore;
use crate::disk::FileId;
use crate::format::{self, damaged};
use crate::index::FileInfo;
use crate::liveness::{FileUsage, Liveness, Snapshot, Tally, digest};
use crate::range_set::ranges_of;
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
    victims: VecDeque<Victim>,
    /// The ids of its output. They are below those of later flushes, whose records must win.
    ids: Range<FileId>,
    /// [`MessageStore::suspicions`] at its start.
    suspicions: u64,
    is_sweep_next: bool,
}

/// A file that is to be rewritten, as of the start of the pass.
struct Victim {
    file: FileId,
    info: FileInfo,
    live: Tally,
}

/// Records, each with the start of its frame.
type Frames = Vec<(u32, Record)>;

impl Victim {
    fn is_live_part(&self, frames: &Frames) -> bool {
        let slots =
            frames.iter().flat_map(|(at, record)| record.targets.iter().map(|t| digest(t.address(), *at)));
        slots.fold((0, 0u64), |(count, sum), digest| (count + 1, sum.wrapping_add(digest)))
            == (self.live.slots, self.live.digest)
    }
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
        if !is_paused {
            let _no_flush = self.writer.lock();
            let is_needed = |keys: &Keys| keys.addresses.iter().any(|address| needed.contains(*address));
            self.change_buffer(|buffer| buffer.retain(|r| r.offset >= needed.next_offset || is_needed(r)));
        }
        let mut liveness = self.liveness.lock();
        let Snapshot { ids, buffered_bytes, index } = self.update_liveness(&mut liveness, needed)?;
        let mut live_bytes = buffered_bytes;
        let (mut slots, mut live_slots) = (0, 0);
        let (mut dead, mut sparse, mut small) = (Vec::new(), Vec::new(), Vec::new());
        let mut condemned = self.condemned.lock().clone();
        for (&file, &FileUsage { info, live }) in &liveness.files {
            let Some(live) = live else { continue };
            slots += info.slots;
            // The index may not list all that a damaged file holds.
            let has_garbage = info.is_damaged || live.slots < info.slots;
            let is_surveyed = info.max_offset < needed.next_offset || !info.is_indexed();
            if compaction == Compaction::Exhaustive && has_garbage && is_surveyed {
                self.condemned.lock().insert(file);
                condemned.insert(file);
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
            live_bytes += live.bytes;
            live_slots += live.slots;
            let garbage_bytes = info.bytes.saturating_sub(live.bytes + format::FILE_HEADER.len() as u64);
            let is_sparse =
                garbage_bytes * if compaction == Compaction::Cheap { 2 } else { 20 } >= info.bytes;
            let victim = Victim { file, info, live };
            match () {
                () if is_paused || (info.is_damaged && keep_damaged) => {}
                () if live.slots == 0 => dead.push(file),
                () if is_sparse || info.is_damaged || condemned.contains(&file) => sparse.push(victim),
                () if info.bytes < self.file_bytes / 8 => small.push(victim),
                () => {}
            }
        }
        let indexed_slots = slots + progress.sweep.stale_slots();
        live_bytes += (u128::from(index.table_bytes) * u128::from(live_slots)
            / u128::from(indexed_slots.max(1))) as u64;
        // The sparsest first. The classes are coarse and the sort is stable, so that neighbours stay together.
        sparse.sort_by_key(|victim| victim.live.bytes * 8 / victim.info.bytes.max(1));
        if compaction == Compaction::Cheap {
            // While there is room, new garbage must not starve an erasure.
            sparse.sort_by_cached_key(|victim| !condemned.contains(&victim.file));
        }
        if small.len() >= SMALL_FILES_MAX {
            sparse.append(&mut small);
        }
        // First: deleting needs no free space.
        self.delete_all(&dead, &mut liveness, &mut progress.sweep)?;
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
            if sweep.backlog().is_some() {
                let mut liveness = self.liveness.lock();
                liveness.stale_slots = sweep.backlog();
                self.checkpoint(&mut liveness);
            }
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

    /// Also writes a checkpoint, if one is due or the deletion needs it.
    fn delete_all(&self, files: &[FileId], liveness: &mut Liveness, sweep: &mut Sweep) -> io::Result<()> {
        liveness.stale_slots = sweep.backlog();
        if !files.is_empty() || liveness.is_checkpoint_due(0, self.file_bytes) {
            self.checkpoint(liveness);
        }
        for file in files {
            self.delete(*file)?;
            sweep.add_stale(liveness.files.remove(file).map_or(0, |usage| usage.info.slots));
        }
        liveness.stale_slots = sweep.backlog();
        Ok(())
    }

    /// Moves the live records of the next victims to a new file.
    fn compact(&self, pass: &mut Pass, sweep: &mut Sweep) -> io::Result<()> {
        let mut liveness = self.liveness.lock();
        let (mut records, mut emptied, mut bytes, mut read) = (Vec::new(), Vec::new(), 0, 0);
        // A step needs room for its output before it frees any. Output below an eighth would be merged again.
        let output_bytes = if (self.has_headroom)() { self.file_bytes } else { self.file_bytes.div_ceil(8) };
        while bytes < output_bytes
            && read < STEP_FILES * self.file_bytes
            && let Some(victim) = pass.victims.pop_front()
        {
            // The file may have been replaced since the pass began.
            if self.files.lock().get(&victim.file) != Some(&victim.info) {
                continue;
            }
            read += victim.info.bytes;
            if let Some(salvaged) = self.salvage(&victim, pass, &liveness)? {
                bytes += salvaged.iter().map(|record| weight(record)).sum::<u64>();
                records.extend(salvaged);
                emptied.push(victim.file);
            }
        }
        if !records.is_empty() {
            let _memory = Charge::new(&self.usage.working, records.iter().map(|r| footprint(r)).sum());
            // `ids.start` stays: it divides deleted files from new ones.
            let file = pass.ids.next_back().filter(|file| !self.files.lock().contains_key(file));
            let file = file.ok_or_else(|| io::Error::other("a compaction has no free file id"))?;
            let written = self.write_file(file, &records, &mut self.writer.lock())?;
            liveness.replace(&emptied, &written);
        }
        self.delete_all(&emptied, &mut liveness, sweep)
    }

    /// The live records of a file, each with only the feeds that still need it. `None`: the file has to stay, as does any
    /// with a needed record that cannot be read, until that is repaired.
    fn salvage(
        &self,
        victim: &Victim,
        pass: &Pass,
        liveness: &Liveness,
    ) -> io::Result<Option<Vec<Arc<Record>>>> {
        let mut frames =
            match self.read_needed(victim, &pass.needed, liveness.damaged_frames.get(&victim.file)) {
                Ok(frames) => frames,
                Err(error) => {
                    self.note_damage(victim.file, &error);
                    return Ok(None);
                }
            };
        if !victim.is_live_part(&frames) {
            // Some records have a newer copy, which may have been damaged since the pass began.
            if self.suspicions.load(Ordering::SeqCst) != pass.suspicions {
                return Ok(None);
            }
            let addresses =
                ranges_of(frames.iter().flat_map(|(_, record)| &record.targets).map(|t| t.address()));
            let live = self.check_index(liveness.live_slots(self.index(), victim.file, &addresses))?;
            frames.retain_mut(|(at, record)| {
                record.targets.retain(|target| live.contains(&(*at, target.address())));
                !record.targets.is_empty()
            });
            if !victim.is_live_part(&frames) {
                self.note_damage(victim.file, &damaged("a record is misplaced"));
                return Ok(None);
            }
        }
        Ok(Some(frames.into_iter().map(|(_, record)| Arc::new(record)).collect()))
    }

    /// Reads the `needed` records of a file: from all its frames, or `only` from those with this start and length.
    fn read_needed(
        &self,
        victim: &Victim,
        needed: &Needed,
        only: Option<&BTreeSet<(u32, u32)>>,
    ) -> io::Result<Frames> {
        let bytes = self.disk.read(victim.file, 0, victim.info.bytes as usize)?;
        let mut frames = Frames::new();
        let mut add = |at: u32, mut record: Record| {
            record.targets.retain(|target| needed.contains(target.address()));
            if !record.targets.is_empty() {
                frames.push((at, record));
            }
        };
        if let Some(only) = only {
            for &(at, len) in only {
                let frame = bytes.get(at as usize..at as usize + len as usize).unwrap_or_default();
                add(at, format::decode(frame)?);
            }
        } else {
            for (frame, record) in format::frames(&bytes) {
                add(frame.start as u32, record?);
            }
        }
        Ok(frames)
    }
}
