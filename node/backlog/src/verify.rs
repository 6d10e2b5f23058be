//! Finds the records that a node should have and cannot read.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;

use state::Needed;

use crate::MessageStore;
use crate::disk::FileId;
use crate::format::damaged;
use crate::index::{FileInfo, Run, incomplete};
use crate::range_set::{RangeBuilder, ranges_of};

/// The result of [`MessageStore::probe`].
#[derive(Clone, Debug)]
pub struct Probe {
    pub missing: Needed,
    /// Why this node may have some of them after all.
    pub doubt: Option<String>,
}

/// Collects the wanted records that can be read.
struct Present<'a> {
    store: &'a MessageStore,
    /// Without those in the write buffer.
    wanted: Needed,
    files: BTreeMap<FileId, FileInfo>,
    found: RangeBuilder,
}

impl<'a> Present<'a> {
    fn new(store: &'a MessageStore, wanted: &Needed) -> Self {
        // The buffer before the files: records move only that way.
        let (buffered, files) = {
            let _no_flush = store.writer.lock();
            (store.buffer.lock().addresses().collect::<Vec<_>>(), store.files.lock().clone())
        };
        Self { store, wanted: wanted.without(&ranges_of(buffered)), files, found: RangeBuilder::default() }
    }

    /// Visits only the part of the index that may have wanted records.
    fn look_up(&mut self) -> io::Result<()> {
        let store = self.store;
        store.check_index(
            store.index().for_each_bucket_of(&self.wanted.clone(), |runs| _ = self.add_bucket(runs)),
        )
    }

    /// Returns how many slots of known files the bucket has.
    fn add_bucket(&mut self, runs: &[Run]) -> u64 {
        // Only the copy that a read would use counts: the last one in the newest file.
        let (mut newest, mut slots) = (BTreeMap::new(), 0);
        for (run, info) in runs.iter().filter_map(|run| Some((run, *self.files.get(&run.file)?))) {
            slots += run.slots.len() as u64;
            newest.extend(run.slots.iter().map(|slot| (run.address(slot), (run.file, info, *slot))));
        }
        for (address, (file, info, slot)) in newest {
            let is_readable = || !info.is_damaged || self.store.read_slots(file, &[(address, slot)]).is_ok();
            if self.wanted.contains(address) && is_readable() {
                self.found.add(address);
            }
        }
        slots
    }

    fn into_missing(self) -> Needed {
        self.wanted.without(&self.found.finish())
    }
}

impl MessageStore {
    /// Has the next [`Self::take_suspicion`] return true. Does not block.
    pub fn suspect(&self) {
        self.suspicions.fetch_add(1, Ordering::SeqCst);
        self.is_suspect.store(true, Ordering::Relaxed);
    }

    /// `Some` while the store is known to have every record. The value changes with each hint of damage.
    pub(crate) fn verified(&self) -> Option<u64> {
        let suspicions = self.suspicions.load(Ordering::SeqCst);
        (self.cleared.load(Ordering::SeqCst) == suspicions).then_some(suspicions)
    }

    /// Whether the last check found nothing missing, and nothing has hinted at damage since. Does not block.
    pub fn is_verified(&self) -> bool {
        self.verified().is_some()
    }

    /// Whether anything has hinted at damage since the last call. Does not block.
    pub fn take_suspicion(&self) -> bool {
        self.is_suspect.swap(false, Ordering::Relaxed)
    }

    /// The `needed` records that are absent, or unreadable in a file that is known to be damaged. First picks up files
    /// that were fixed or put back, and rebuilds the index if that is known to be damaged.
    ///
    /// # Errors
    /// I/O errors.
    pub fn missing(&self, needed: &Needed) -> io::Result<Needed> {
        let _maintenance = self.maintenance.lock();
        self.rescan()?;
        let suspicions = self.suspicions.load(Ordering::SeqCst);
        let missing = match self.check(needed) {
            Ok(missing) if !self.is_index_damaged.load(Ordering::Relaxed) => missing,
            Err(error) if !self.is_index_damaged.load(Ordering::Relaxed) => return Err(error),
            failed => {
                let why = failed.err().unwrap_or_else(|| damaged("an earlier read has failed"));
                self.rebuild_index(&mut self.writer.lock(), &why)?;
                self.check_all(needed)?
            }
        };
        self.cleared.store(if missing.records() == 0 { suspicions } else { 0 }, Ordering::SeqCst);
        Ok(missing)
    }

    fn check(&self, needed: &Needed) -> io::Result<Needed> {
        self.check_misses()?;
        match self.unaccounted(needed) {
            Some(unaccounted) => self.look_up(&unaccounted),
            None => self.check_all(needed),
        }
    }

    /// The `wanted` records that neither the write buffer nor the index has. The caller holds [`Self::maintenance`].
    pub(crate) fn look_up(&self, wanted: &Needed) -> io::Result<Needed> {
        let mut present = Present::new(self, wanted);
        present.look_up()?;
        Ok(present.into_missing())
    }

    /// Scans the whole index, which also shows whether that is complete.
    fn check_all(&self, needed: &Needed) -> io::Result<Needed> {
        let (mut present, mut slots) = (Present::new(self, needed), 0);
        self.check_index(self.index().for_each_bucket(|runs| slots += present.add_bucket(runs)))?;
        if slots != present.files.values().map(|info| info.slots).sum::<u64>() {
            return self.check_index(Err(incomplete()));
        }
        Ok(present.into_missing())
    }

    /// As [`Self::missing`], for a few records, and without a scan of the whole index. It also tells records that are
    /// lost from those that an I/O error may hide.
    pub fn probe(&self, wanted: &Needed) -> Probe {
        // A compaction would move records between the copy of `files` and the lookups.
        let _maintenance = self.maintenance.lock();
        let rescanned = self.rescan();
        if matches!(rescanned, Ok(true)) {
            self.suspect();
        }
        let mut present = Present::new(self, wanted);
        let doubt = match rescanned.and_then(|_| self.check_indexed(wanted)).and_then(|()| present.look_up())
        {
            Err(error) => Some(format!("cannot read the message store: {error}")),
            Ok(()) if self.is_index_damaged.load(Ordering::Relaxed) => {
                Some("the message store index is being rebuilt".to_owned())
            }
            Ok(()) => {
                let unindexed =
                    present.files.iter().find(|(_, info)| !info.is_indexed()).map(|(file, _)| *file);
                let unreadable = self.faults.lock().files.values().next().map(ToString::to_string);
                unreadable
                    .or(unindexed.map(|file| format!("{} is not indexed yet", self.disk.describe(file))))
            }
        };
        Probe { missing: present.into_missing(), doubt }
    }
}
