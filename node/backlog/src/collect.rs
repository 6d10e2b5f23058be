//! Garbage collection. A record goes only when the replicated state has passed it and no longer refers to it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use state::{Address, Needed, Record};

use crate::MessageStore;
use crate::buffer::weight;
use crate::disk::FileId;
use crate::format::{self, damaged};
use crate::index::{FileInfo, Slot};

/// Most records that one collection moves: their slots are held in memory.
const MOVED_MAX: u64 = 131_072;
/// Files below an eighth of the usual size are merged once there are this many.
const SMALL_FILES_MAX: usize = 16;
/// Entries of deleted files that are removed from the index at a time.
const STALE_BATCH: usize = 65_536;

/// Which files are rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// Those that are at least half garbage, so that rewriting costs no more than it frees.
    Cheap,
    /// Those with at least 5 % garbage, because space is short.
    Thorough,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// About what [`MessageStore::disk_bytes`] would be without garbage: the needed records and their part of the index.
    pub live_bytes: u64,
    /// Another collection would free more.
    pub has_more: bool,
}

/// While it exists, nothing is collected.
#[derive(Debug)]
pub struct Pin(Arc<MessageStore>);

impl Pin {
    pub fn store(&self) -> &Arc<MessageStore> {
        &self.0
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.0.pins.fetch_sub(1, Ordering::SeqCst);
    }
}

#[derive(Clone, Copy, Default)]
struct Usage {
    slots: u64,
    live_slots: u64,
    live_bytes: u64,
}

/// One pass over the files that existed when it began.
struct Collector<'a> {
    store: &'a MessageStore,
    needed: &'a Needed,
    files: BTreeMap<FileId, FileInfo>,
    /// The ids of its output. They are below those of later flushes, whose records must win.
    ids: std::ops::Range<FileId>,
}

impl MessageStore {
    /// Keeps all that any state frozen after this call refers to. Does not block.
    pub fn pin(self: &Arc<Self>) -> Pin {
        self.pins.fetch_add(1, Ordering::SeqCst);
        Pin(Arc::clone(self))
    }

    /// Frees what is not `needed`. That must come from a state with committed commands only, frozen before this call.
    /// `keep_damaged`: damaged files stay, because their repair is incomplete.
    ///
    /// # Errors
    /// I/O errors. Nothing that is needed is lost. A failed compaction is only a [fault](Self::fault), since the
    /// caller can still make room by dropping messages.
    pub fn collect(
        &self,
        needed: &Needed,
        compaction: Compaction,
        keep_damaged: bool,
    ) -> io::Result<Collected> {
        let _maintenance = self.maintenance.lock();
        let is_pinned = self.pins.load(Ordering::SeqCst) > 0;
        let (mut collector, buffered) = {
            let mut next_file = self.writer.lock();
            if !is_pinned {
                let is_needed = |record: &Record| record.targets.iter().any(|t| needed.contains(t.address()));
                self.change_buffer(|buffer| {
                    buffer.retain(|r| r.offset >= needed.next_offset || is_needed(r))
                });
            }
            let files = self.files.lock().clone();
            let ids = *next_file..*next_file + files.len() as u64;
            *next_file = ids.end;
            (Collector { store: self, needed, files, ids }, self.buffer.lock().bytes())
        };
        let (usage, index_bytes) = (collector.usage()?, self.index_bytes());
        let mut collected = Collected { live_bytes: buffered, has_more: is_pinned };
        let (mut dead, mut sparse, mut small) = (Vec::new(), Vec::new(), Vec::new());
        for (file, info) in &collector.files {
            let Usage { live_slots, live_bytes, .. } = usage[file];
            if !info.is_indexed() {
                // It cannot be read, so repair stores its records again. Counting both would make the budget drop others.
                continue;
            }
            if info.max_offset >= needed.next_offset {
                // It may hold records that this state has not seen yet.
                collected.live_bytes += info.bytes;
                continue;
            }
            collected.live_bytes += live_bytes;
            let garbage = info.bytes.saturating_sub(live_bytes + format::FILE_HEADER.len() as u64);
            let is_sparse = garbage * if compaction == Compaction::Cheap { 2 } else { 20 } >= info.bytes;
            match () {
                () if is_pinned || (info.is_damaged && keep_damaged) => {}
                () if live_slots == 0 => dead.push(*file),
                () if is_sparse || info.is_damaged => sparse.push(*file),
                () if info.bytes < self.file_bytes / 8 => small.push(*file),
                () => {}
            }
        }
        let (slots, live_slots) =
            usage.values().fold((0, 0), |sum, of| (sum.0 + of.slots, sum.1 + of.live_slots));
        collected.live_bytes +=
            (u128::from(index_bytes) * u128::from(live_slots) / u128::from(slots.max(1))) as u64;
        if small.len() >= SMALL_FILES_MAX {
            sparse.append(&mut small);
        }
        let mut moved = 0;
        let is_within = |file: &&FileId| {
            let before = moved;
            moved += usage[*file].live_slots;
            before < MOVED_MAX
        };
        let victims: Vec<FileId> = sparse.iter().take_while(is_within).copied().collect();
        collected.has_more |= victims.len() < sparse.len();
        // First: deleting needs no free space.
        collector.delete(&dead)?;
        if !dead.is_empty() || !victims.is_empty() {
            collected.has_more |= collector.compact(&victims).is_err();
            let is_deleted = |file| file < collector.ids.start && !collector.files.contains_key(&file);
            // A failure only postpones it.
            drop(self.index().remove_old_topics(needed, is_deleted));
        }
        Ok(collected)
    }
}

impl Collector<'_> {
    /// Visits every slot of the files, and says whether it is the copy that counts of a needed record. Removes the
    /// entries of deleted files on the way.
    fn for_each_slot(&self, mut visit: impl FnMut(FileId, Address, &Slot, bool)) -> io::Result<()> {
        let (index, mut stale) = (self.store.index(), Vec::new());
        // A failure only postpones it, and must not keep a full disk from being freed.
        let remove = |keys| drop(index.remove(keys));
        let scanned = index.for_each_bucket(|runs| {
            let mut seen = 0u128;
            for run in runs.iter().rev() {
                if !self.files.contains_key(&run.file) {
                    stale.extend((run.file < self.ids.start).then(|| run.key()));
                    continue;
                }
                for slot in run.slots.iter().rev() {
                    let (address, bit) = (run.address(slot), 1 << (slot.position % 128));
                    visit(run.file, address, slot, seen & bit == 0 && self.needed.contains(address));
                    seen |= bit;
                }
            }
            if stale.len() >= STALE_BATCH {
                remove(std::mem::take(&mut stale));
            }
            Ok(())
        });
        remove(stale);
        self.store.check_index(scanned)
    }

    fn usage(&self) -> io::Result<BTreeMap<FileId, Usage>> {
        let mut usage: BTreeMap<_, _> = self.files.keys().map(|file| (*file, Usage::default())).collect();
        self.for_each_slot(|file, _, slot, is_live| {
            let usage = usage.entry(file).or_default();
            usage.slots += 1;
            if is_live {
                usage.live_slots += 1;
                // Exact again after a compaction, which removes the feeds that no longer need the record.
                usage.live_bytes += u64::from(slot.len.div_ceil(slot.sharers.max(1)));
            }
        })?;
        self.check_complete(|file| usage[file].slots, self.files.keys())?;
        Ok(usage)
    }

    /// A file must not be taken for garbage because the index has lost its entries.
    fn check_complete<'f>(
        &self,
        slots: impl Fn(&FileId) -> u64,
        mut files: impl Iterator<Item = &'f FileId>,
    ) -> io::Result<()> {
        let is_complete = files.all(|file| slots(file) == self.files[file].slots);
        self.store.check_index(if is_complete { Ok(()) } else { Err(damaged("the index is incomplete")) })
    }

    fn delete(&mut self, files: &[FileId]) -> io::Result<()> {
        for file in files {
            self.store.delete(*file)?;
            self.files.remove(file);
        }
        // The next start removes them otherwise.
        drop(self.store.index().remove_files(files));
        Ok(())
    }

    /// Moves the live records of these files to new ones.
    fn compact(&mut self, victims: &[FileId]) -> io::Result<()> {
        let mut slots: BTreeMap<_, _> = victims.iter().map(|file| (*file, (0, Vec::new()))).collect();
        self.for_each_slot(|file, address, slot, is_live| {
            if let Some((all, live)) = slots.get_mut(&file) {
                *all += 1;
                live.extend(is_live.then_some((address, *slot)));
            }
        })?;
        self.check_complete(|file| slots[file].0, victims.iter())?;
        let (mut records, mut bytes, mut emptied) = (Vec::new(), 0, Vec::new());
        for (file, (_, live)) in slots {
            // A file with a needed record that cannot be read stays until that is repaired.
            let Ok(salvaged) =
                self.salvage(file, live).inspect_err(|error| self.store.note_damage(file, error))
            else {
                continue;
            };
            bytes += salvaged.iter().map(|record| weight(record)).sum::<u64>();
            records.extend(salvaged);
            emptied.push(file);
            if bytes >= self.store.file_bytes {
                self.replace(&std::mem::take(&mut emptied), &std::mem::take(&mut records))?;
                bytes = 0;
            }
        }
        self.replace(&emptied, &records)
    }

    /// The records in these slots, each with only the feeds that still need it.
    fn salvage(&self, file: FileId, mut live: Vec<(Address, Slot)>) -> io::Result<Vec<Arc<Record>>> {
        let bytes = self.store.disk.read(file, 0, self.files[&file].bytes as usize)?;
        live.sort_unstable_by_key(|(address, slot)| (slot.at, *address));
        let record = |slots: &[(Address, Slot)]| {
            let Slot { at, len, .. } = slots[0].1;
            let mut record =
                format::decode(bytes.get(at as usize..at as usize + len as usize).unwrap_or_default())?;
            record
                .targets
                .retain(|target| slots.binary_search_by_key(&target.address(), |(a, _)| *a).is_ok());
            if record.targets.len() != slots.len() {
                return Err(damaged("a record is misplaced"));
            }
            Ok(Arc::new(record))
        };
        live.chunk_by(|a, b| a.1.at == b.1.at).map(record).collect()
    }

    fn replace(&mut self, emptied: &[FileId], records: &[Arc<Record>]) -> io::Result<()> {
        if !records.is_empty() {
            // `ids.start` stays: it divides deleted files from new ones.
            let file =
                self.ids.next_back().ok_or_else(|| io::Error::other("a compaction has too many files"))?;
            self.store.write_file(file, records, &mut self.store.writer.lock())?;
        }
        self.delete(emptied)
    }
}
