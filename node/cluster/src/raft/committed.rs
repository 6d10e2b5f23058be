//! The committed log for a reader outside Raft: the archive.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use openraft::EntryPayload;
use state::{LogIndex, Pack};

use super::codec;
use crate::store::LogStore;

/// Cheap to clone.
#[derive(Clone)]
pub struct CommittedLog {
    store: LogStore,
    retained_from: Arc<AtomicU64>,
}

impl CommittedLog {
    pub(super) fn new(store: LogStore, has_reader: bool) -> Self {
        let from = if has_reader { store.range().start } else { LogIndex::MAX };
        Self { store, retained_from: Arc::new(from.into()) }
    }

    /// Keeps this entry and later ones, within the bounds of a follower that catches up.
    pub fn retain_from(&self, index: Option<LogIndex>) {
        self.retained_from.store(index.unwrap_or(LogIndex::MAX), Ordering::Relaxed);
    }

    /// The highest index that may be purged. `None`: there is no reader, or its entry is gone already.
    pub(super) fn purge_limit(&self) -> Option<LogIndex> {
        let from = self.retained_from.load(Ordering::Relaxed);
        (from < LogIndex::MAX && from >= self.store.range().start).then(|| from.saturating_sub(1))
    }

    /// Encoded entries from the start of `applied` on, about `max_bytes` of them. None if the first was purged. Blocks.
    ///
    /// # Errors
    /// I/O errors.
    pub fn read(&self, applied: RangeInclusive<LogIndex>, max_bytes: usize) -> io::Result<Vec<Bytes>> {
        let entries = self.store.read(*applied.start()..applied.end() + 1, max_bytes)?;
        let first = entries.first().cloned().map(codec::decode_entry).transpose()?;
        Ok(if first.is_some_and(|first| first.log_id.index == *applied.start()) {
            entries
        } else {
            Vec::new()
        })
    }
}

pub struct CommittedEntry {
    pub index: LogIndex,
    pub term: u64,
    /// `None`: the entry concerns only Raft.
    pub pack: Option<Pack>,
}

impl CommittedEntry {
    /// # Errors
    /// It is damaged, or from a newer version.
    pub fn decode(encoded: Bytes) -> io::Result<Self> {
        let entry = codec::decode_entry(encoded)?;
        let pack = match entry.payload {
            EntryPayload::Normal(packed) => Some(Pack::decode(&packed.0).map_err(io::Error::other)?),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        Ok(Self { index: entry.log_id.index, term: entry.log_id.leader_id.term, pack })
    }
}
