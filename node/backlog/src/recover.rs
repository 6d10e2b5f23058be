//! Tracks the I/O errors that the store currently has, and recovers from them without a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

use tracing::{error, info, warn};

use crate::MessageStore;
use crate::disk::FileId;
use crate::format::damaged;
use crate::index::{FileEntries, FileInfo};
use crate::store::is_corruption;

/// An I/O error that the store keeps retrying. It says nothing about the data, which may be intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreFault {
    Write { error: String },
    Index { error: String },
    Read { file: String, error: String },
}

impl StoreFault {
    /// What the operator should do.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Write { .. } | Self::Index { .. } => {
                "free up disk space, or check the disk and the permissions of node.data_dir; the node recovers \
                 without a restart"
            }
            Self::Read { .. } => {
                "check the file's owner and permissions, the open file limit and the disk; the node recovers \
                 without a restart"
            }
        }
    }
}

impl fmt::Display for StoreFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write { error } => write!(f, "cannot write to the message store: {error}"),
            Self::Index { error } => write!(f, "the message store index is failing: {error}"),
            Self::Read { file, error } => write!(f, "cannot read {file}: {error}"),
        }
    }
}

#[derive(Default)]
pub(crate) struct Faults {
    write: Option<StoreFault>,
    index: Option<StoreFault>,
    pub files: BTreeMap<FileId, StoreFault>,
    /// Files that are still listed, but whose absence is no damage.
    pub deleting: BTreeSet<FileId>,
}

impl MessageStore {
    /// The most severe current fault. Does not block.
    pub fn fault(&self) -> Option<StoreFault> {
        let faults = self.faults.lock();
        faults.write.as_ref().or(faults.files.values().next()).or(faults.index.as_ref()).cloned()
    }

    /// Measures the index, looks for a failure of it, and retries what has failed. Call it periodically.
    pub fn recover(&self) {
        self.disk.tidy_index();
        self.measure_index();
        let had_fault = self.fault().is_some();
        // A reopened index counts as failing until the next call, by when its compaction has been retried.
        let index = self.disk.index_failure().map(|error| StoreFault::Index { error });
        let before = std::mem::replace(&mut self.faults.lock().index, index.clone());
        if let Some(fault) = index {
            if before.is_none() {
                warn!("{fault}; reopening it");
            }
            drop(self.check_write(self.check_index(self.disk.reopen_index())));
        }
        let cannot_write = self.faults.lock().write.is_some();
        if cannot_write
            && self.check_headroom().is_ok()
            && self.check_write(self.disk.check_writable(self.file_bytes as usize)).is_ok()
        {
            self.faults.lock().write = None;
        }
        let has_unindexed = !self.files.lock().values().all(FileInfo::is_indexed);
        if has_unindexed || !self.faults.lock().files.is_empty() {
            let _maintenance = self.maintenance.lock();
            if self.rescan().unwrap_or(false) {
                // The records of those files may have been reported missing.
                self.suspect();
            }
        }
        if self.has_misses() {
            let _maintenance = self.maintenance.lock();
            // Damage prompts a check, and any other error is a fault of the index.
            drop(self.check_misses());
        }
        if had_fault && self.fault().is_none() {
            info!("the message store has recovered");
        }
    }

    /// Whether files have vanished, changed their length or failed since the last check. That prompts another one.
    pub fn has_unchecked_changes(&self) -> bool {
        // Not during a collection, which takes long and would notice them itself.
        if self.maintenance.try_lock().is_some_and(|_maintenance| self.rescan().is_err()) {
            self.suspect();
            return true;
        }
        !self.is_verified() && self.files.lock().values().any(|info| info.is_damaged)
    }

    /// Passes on the result of a write.
    pub(crate) fn check_write(&self, result: io::Result<()>) -> io::Result<()> {
        result.inspect_err(|error| {
            let fault = StoreFault::Write { error: error.to_string() };
            let is_new = self.faults.lock().write.replace(fault.clone()).is_none();
            // `NotConnected`: the store is closed.
            if is_new && error.kind() != io::ErrorKind::NotConnected {
                error!("{fault}; {}", fault.remedy());
            }
        })
    }

    /// Marks a file after a failed read, so that the next check reads each of its records.
    pub(crate) fn note_damage(&self, file: FileId, why: &io::Error) {
        let (path, mut files) = (|| self.disk.describe(file), self.files.lock());
        // A file that is not listed was compacted meanwhile.
        let Some(info) = files.get_mut(&file) else { return };
        if self.faults.lock().deleting.contains(&file) {
            return;
        }
        let was_intact = !std::mem::replace(&mut info.is_damaged, true);
        if is_corruption(why) {
            let was_unreadable =
                why.kind() == io::ErrorKind::NotFound && self.faults.lock().files.remove(&file).is_some();
            drop(files);
            if was_intact || was_unreadable {
                error!(file = path(), error = %why, "a message file is corrupt");
            }
        } else {
            let fault = StoreFault::Read { file: path(), error: why.to_string() };
            let is_new = self.faults.lock().files.insert(file, fault.clone()).is_none();
            drop(files);
            if is_new {
                error!("{fault}; {}", fault.remedy());
            }
        }
        if was_intact {
            self.suspect();
        }
    }

    /// Adds a file that the index lacks. If that fails, the file is kept, and [`Self::rescan`] tries again.
    pub(crate) fn index_file(&self, file: FileId, len: u64, next_file: FileId) {
        self.register(file, FileInfo::unindexed(len));
        self.adopt(file, self.disk.read(file, 0, len as usize), next_file);
    }

    /// Adopts the content of a file that is marked as damaged, if that has improved. Returns whether it has.
    fn adopt(&self, file: FileId, content: io::Result<Vec<u8>>, next_file: FileId) -> bool {
        let Some(known) = self.files.lock().get(&file).copied() else { return false };
        let entries = match content {
            Ok(content) => FileEntries::of(&content),
            Err(error) => {
                self.note_damage(file, &error);
                return false;
            }
        };
        self.faults.lock().files.remove(&file);
        let found = entries.info;
        let has_more = !known.is_indexed() || found.slots > known.slots;
        if !has_more && (found.is_damaged || found.slots < known.slots) {
            return false;
        }
        self.liveness.invalidate();
        // Even if it has the same size: it may be another node's file of this name. Leftover entries cause a rebuild.
        let inserted = self.check_index(self.index().insert(vec![(file, entries)], next_file));
        if self.check_write(inserted).is_err() {
            return false;
        }
        if found.is_damaged {
            error!(file = self.disk.describe(file), "a message file is corrupt");
        }
        self.register(file, found);
        true
    }

    /// Compares the directory with the known files: picks up those that were put back or fixed, and marks those that
    /// have vanished. Returns whether any has improved. The caller holds [`Self::maintenance`].
    pub(crate) fn rescan(&self) -> io::Result<bool> {
        let (present, mut known) = {
            let mut next_file = self.writer.lock();
            let present = self.disk.list()?;
            // A file that was put back must not be overwritten by the next flush.
            *next_file = present.iter().map(|(file, _)| file + 1).fold(*next_file, FileId::max);
            (present, self.files.lock().clone())
        };
        let mut has_improved = false;
        for (file, len) in present {
            match known.remove(&file) {
                Some(info) if info.bytes != len => self.note_damage(file, &damaged("its length has changed")),
                Some(info) if !info.is_damaged => continue,
                Some(_) => {}
                None => self.register(file, FileInfo::unindexed(len)),
            }
            // Without the lock, which would stall flushes: a bad sector takes seconds to fail.
            let content = self.disk.read(file, 0, len as usize);
            let next_file = self.writer.lock();
            if self.adopt(file, content, *next_file) {
                info!(file = self.disk.describe(file), "a message file is readable again");
                has_improved = true;
            }
        }
        for (file, info) in known {
            match info.is_indexed() {
                true => self.note_damage(file, &io::ErrorKind::NotFound.into()),
                // Nothing refers to it.
                false => self.unregister(file),
            }
        }
        Ok(has_improved)
    }
}
