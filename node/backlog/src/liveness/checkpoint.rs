//! Saves the liveness of the files, and restores it at a start.
//!
//! ```text
//! format u8 │ `Header` (postcard) │ counted addresses │ uncounted addresses │ xxh3 u64 of all that
//! ```
//!
//! A checkpoint is a cache. One that is missing, damaged or contradicted by the files only costs a scan of the index.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use tracing::debug;
use xxhash_rust::xxh3::xxh3_64;

use super::{FileUsage, Liveness, Tally, Written};
use crate::MessageStore;
use crate::disk::FileId;
use crate::index::FileEntries;
use crate::range_set::RangeSet;

const FORMAT: u8 = 1;
/// A checkpoint is due when a start would read this many times its size, and at least this many full files.
const UNSAVED_FACTOR: u64 = 4;
/// A scan of the index is cheaper than reading more files than this.
const CATCH_UP_FILES_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
struct Header<'a> {
    stale_slots: Option<u64>,
    files: Cow<'a, BTreeMap<FileId, FileUsage>>,
    counted_len: usize,
}

impl Liveness {
    /// `queued_bytes`: the size of the files that are about to be added.
    pub(crate) fn is_checkpoint_due(&self, queued_bytes: u64, file_bytes: u64) -> bool {
        self.saved_bytes
            .is_none_or(|saved| self.unsaved_bytes + queued_bytes >= UNSAVED_FACTOR * saved.max(file_bytes))
    }

    fn encode(&self) -> Vec<u8> {
        let counted = self.counted.as_bytes();
        let header = Header {
            stale_slots: self.stale_slots,
            files: Cow::Borrowed(&self.files),
            counted_len: counted.len(),
        };
        let mut bytes = postcard::to_vec(&(FORMAT, header)).expect("numbers can be encoded");
        bytes.extend_from_slice(counted);
        bytes.extend_from_slice(self.uncounted.as_bytes());
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        if xxh3_64(content).to_le_bytes() != *checksum {
            return None;
        }
        let (header, sets) =
            postcard::take_from_bytes::<Header<'_>>(content.strip_prefix(&[FORMAT])?).ok()?;
        let (counted, uncounted) = sets.split_at_checked(header.counted_len)?;
        Some(Self {
            is_valid: true,
            files: header.files.into_owned(),
            counted: RangeSet::from_bytes(counted),
            uncounted: RangeSet::from_bytes(uncounted),
            damaged_frames: BTreeMap::new(),
            stale_slots: header.stale_slots,
            unsaved_bytes: 0,
            saved_bytes: Some(bytes.len() as u64),
        })
    }
}

impl MessageStore {
    /// Call this before files are deleted: a start cannot use a checkpoint in which a missing file has live records.
    pub(crate) fn checkpoint(&self, liveness: &mut Liveness) {
        self.usage.liveness_memory.store(liveness.memory_bytes(), Ordering::Relaxed);
        // A store that has never had a file has no index either.
        if !liveness.is_valid || (liveness.files.is_empty() && liveness.saved_bytes.is_none()) {
            return;
        }
        let bytes = liveness.encode();
        // With a million feeds, it would take the space that a full volume has left for the Raft log.
        if (self.has_headroom)()
            && let Err(error) = self.disk.write_checkpoint(&bytes)
        {
            debug!(%error, "cannot write a checkpoint of the message store");
        }
        // Also after a failure, or a full disk would make every flush try again.
        liveness.unsaved_bytes = 0;
        liveness.saved_bytes = Some(bytes.len() as u64);
    }

    /// Call this once the files are registered. Returns [`Liveness::stale_slots`].
    pub(crate) fn restore_liveness(&self) -> Option<u64> {
        self.liveness.is_doubted.store(false, Ordering::SeqCst);
        let is_empty = self.files.lock().is_empty();
        let empty = || is_empty.then(|| Liveness { is_valid: true, ..Liveness::default() });
        let restored = self.read_liveness().or_else(empty)?;
        let stale_slots = restored.stale_slots;
        self.usage.liveness_memory.store(restored.memory_bytes(), Ordering::Relaxed);
        *self.liveness.lock() = restored;
        stale_slots
    }

    fn read_liveness(&self) -> Option<Liveness> {
        let mut liveness = Liveness::decode(&self.disk.read_checkpoint().ok()?)?;
        let files = self.files.lock().clone();
        let mut deleted_slots = 0;
        liveness.files.retain(|file, usage| {
            let is_deleted = usage.live == Some(Tally::default()) && !files.contains_key(file);
            deleted_slots += if is_deleted { usage.info.slots } else { 0 };
            !is_deleted
        });
        liveness.stale_slots = liveness.stale_slots.map(|slots| slots + deleted_slots);
        let newer: Vec<_> = files.iter().filter(|(file, _)| !liveness.files.contains_key(file)).collect();
        if newer.len() > CATCH_UP_FILES_MAX {
            return None;
        }
        let mut written = Vec::new();
        for (file, info) in newer {
            let content = self.disk.read(*file, 0, info.bytes as usize).ok()?;
            written.push(Written::of(*file, &mut FileEntries::of(&content)));
        }
        liveness.add(&written);
        liveness.covers(&files).then_some(liveness)
    }
}
