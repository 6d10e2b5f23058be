//! Bounds the memory of committed entries that wait for `apply`.
//!
//! openraft reads them ahead, limited by their number at best, so a node that lags would hold its whole lag in memory.
//! Beyond a bound, entries are handed to openraft without their packs, which the state machine reads again.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use openraft::EntryPayload;

use super::RaftLog;
use super::codec::{Entry, LogId};
use super::log::MAX_APPEND_BYTES;
use super::types::Packed;

/// The packs that may wait in memory. It is above what the windows of three nodes have in flight.
const PREFETCH_BYTES: usize = 16 << 20;
/// Entries that are read from the log at a time.
const READ_ENTRIES: u64 = 256;

impl RaftLog {
    /// The entries of `range`, some of them without their packs.
    pub(super) async fn prefetch(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut range = range.start.max(self.store().range().start)..range.end;
        let mut entries = Vec::new();
        while !range.is_empty() {
            let chunk = self.read_chunk(range.clone()).await?;
            let Some(last) = chunk.last() else { break };
            range.start = last.log_id.index + 1;
            for mut entry in chunk {
                if let EntryPayload::Normal(Packed(pack)) = &mut entry.payload {
                    if self.prefetched.load(Relaxed) + pack.len() <= PREFETCH_BYTES {
                        self.prefetched.fetch_add(pack.len(), Relaxed);
                    } else {
                        *pack = Bytes::new();
                    }
                }
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    /// The pack of an entry that is about to be applied. `reread` keeps the entries that were read along with it.
    pub(super) async fn take_prefetched(
        &self,
        log_id: LogId,
        packed: Packed,
        reread: &mut VecDeque<Entry>,
    ) -> io::Result<Packed> {
        if !packed.0.is_empty() {
            // The replay at a start does not go through `prefetch`.
            let _ = self.prefetched.try_update(Relaxed, Relaxed, |bytes| bytes.checked_sub(packed.0.len()));
            return Ok(packed);
        }
        while reread.pop_front_if(|entry| entry.log_id != log_id).is_some() {}
        if reread.is_empty() {
            *reread = self.read_chunk(log_id.index..u64::MAX).await?.into();
        }
        match reread.pop_front() {
            Some(Entry { log_id: found, payload: EntryPayload::Normal(packed) }) if found == log_id => {
                Ok(packed)
            }
            _ => Err(io::Error::other(format!("the committed entry {log_id} is no longer in the Raft log"))),
        }
    }

    async fn read_chunk(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        self.read(range.start..range.end.min(range.start + READ_ENTRIES), MAX_APPEND_BYTES).await
    }
}

#[cfg(test)]
mod tests {
    use openraft::alias::CommittedLeaderIdOf;

    use super::super::codec;
    use super::super::types::TypeConfig;
    use super::*;
    use crate::store::{LogStore, MemoryDisk, MemorySync, ignore_flushed};

    fn pack_of(entry: Entry) -> Packed {
        let EntryPayload::Normal(packed) = entry.payload else { panic!("not a pack") };
        packed
    }

    #[tokio::test]
    async fn a_long_lag_is_applied_in_full_without_being_held_in_memory() {
        let entry = |index: u64| Entry {
            log_id: LogId::new(CommittedLeaderIdOf::<TypeConfig> { term: 1, node_id: 7 }, index),
            payload: EntryPayload::Normal(Packed(vec![index as u8; 300_000].into())),
        };
        let store = LogStore::in_memory(&MemoryDisk::default(), MemorySync::AtOnce);
        let encoded = (0..100).map(|index| codec::encode_entry(&entry(index)));
        store.append(0, encoded.collect(), ignore_flushed()).expect("no gap");
        let (log, mut reread) = (RaftLog::new(store), VecDeque::new());
        let entries = log.prefetch(0..100).await.expect("a log");
        let held: usize = entries.iter().map(|entry| pack_of(entry.clone()).0.len()).sum();
        assert!(entries.len() == 100 && held == log.prefetched.load(Relaxed) && held <= PREFETCH_BYTES);
        for (index, read) in (0..).zip(entries) {
            let taken = log.take_prefetched(read.log_id, pack_of(read), &mut reread).await.expect("a pack");
            assert_eq!(taken, pack_of(entry(index)));
        }
        assert_eq!(log.prefetched.load(Relaxed), 0);
    }
}
