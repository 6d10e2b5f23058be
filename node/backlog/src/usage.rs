//! How much disk and memory the store uses, and the backpressure that bounds both. Nothing here blocks.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::MessageStore;
use crate::store::FILE_BYTES;

/// With this much in the buffer, the disk does not keep up.
const CONGESTED_BYTES: u64 = 4 * FILE_BYTES;
/// Slowing publishers down has not helped. A few large messages during one slow fsync must not reach it.
const OVERRUN_BYTES: u64 = 16 * FILE_BYTES;
/// The same in memory, where small records take up to ten times as much: an eighth of the memory limit, within these.
const OVERRUN_MEMORY_MIN: u64 = 40 << 20;
const OVERRUN_MEMORY_MAX: u64 = 192 << 20;
/// The memory of an entry of the file table.
const FILE_MEMORY: u64 = 80;

#[derive(Default)]
pub(crate) struct Usage {
    pub in_files: AtomicU64,
    /// Files that are being written, except by a flush, whose records are still in `buffered`.
    pub unfinished: AtomicU64,
    pub in_index: AtomicU64,
    /// The size that the buffered records will have in files.
    pub buffered: AtomicU64,
    /// The part of `buffered` that is in `in_files` too, while it is being indexed.
    pub indexing: AtomicU64,
    /// The sum of all that was ever buffered.
    pub appended: AtomicU64,
    pub buffer_memory: AtomicU64,
    /// The index's cache and tables, and the file table.
    pub table_memory: AtomicU64,
    /// The memory of [`Liveness`](crate::liveness::Liveness), as of its last checkpoint.
    pub liveness_memory: AtomicU64,
    /// The memory of flushes and compactions.
    pub working: AtomicU64,
}

#[derive(Default)]
pub(crate) struct Backpressure {
    /// 0: none.
    memory_limit: AtomicU64,
    /// See [`MessageStore::set_buffer_limit`]. 0: [`OVERRUN_BYTES`].
    buffer_limit: AtomicU64,
    /// See [`MessageStore::set_ceiling`]. 0: none.
    ceiling: AtomicU64,
    /// The value of [`Usage::appended`] at which writers wait for the current step of the collection. 0: none.
    paced_at: AtomicU64,
    /// The memory of the buffer when the log had been replayed.
    replayed: AtomicU64,
    pub is_flush_failing: AtomicBool,
}

/// Adds to a counter until it is dropped.
pub(crate) struct Charge<'a>(&'a AtomicU64, u64);

impl<'a> Charge<'a> {
    pub(crate) fn new(counter: &'a AtomicU64, amount: u64) -> Self {
        counter.fetch_add(amount, Relaxed);
        Self(counter, amount)
    }
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

impl MessageStore {
    /// The size of all records, buffered ones and garbage included.
    pub fn bytes(&self) -> u64 {
        let Usage { in_files, buffered, indexing, .. } = &self.usage;
        in_files.load(Relaxed) + buffered.load(Relaxed).saturating_sub(indexing.load(Relaxed))
    }

    /// The size of the index, garbage and the output of its compactions included.
    pub fn index_bytes(&self) -> u64 {
        self.usage.in_index.load(Relaxed)
    }

    /// What counts against the disk budget: the records, the index and temporary files.
    pub fn disk_bytes(&self) -> u64 {
        self.bytes() + self.index_bytes() + self.usage.unfinished.load(Relaxed)
    }

    /// The memory of the records that are not yet in a file.
    pub fn unwritten_memory(&self) -> u64 {
        self.usage.buffer_memory.load(Relaxed)
    }

    /// The rest of the store's memory.
    pub fn working_memory(&self) -> u64 {
        let Usage { table_memory, liveness_memory, working, .. } = &self.usage;
        table_memory.load(Relaxed) + liveness_memory.load(Relaxed) + working.load(Relaxed)
    }

    /// The one method here that blocks.
    pub(crate) fn measure_index(&self) {
        let index = self.disk.index_size();
        let files = self.files.lock().len() as u64;
        self.usage.in_index.store(index.table_bytes + index.other_bytes, Relaxed);
        let deferred: u64 = self.deferred.lock().iter().map(|table| table.memory_bytes()).sum();
        self.usage.table_memory.store(index.memory_bytes + deferred + files * FILE_MEMORY, Relaxed);
    }

    /// Scales the write buffer to the node's memory limit; 0: none.
    pub fn set_memory_limit(&self, bytes: u64) {
        self.backpressure.memory_limit.store(bytes, Relaxed);
    }

    /// Overrides the bound of the write buffer, so that a simulation reaches it with little traffic; 0: the default.
    pub fn set_buffer_limit(&self, bytes: u64) {
        self.backpressure.buffer_limit.store(bytes, Relaxed);
    }

    /// Writers are slowed down while [`Self::disk_bytes`] exceeds this.
    pub fn set_ceiling(&self, bytes: u64) {
        self.backpressure.ceiling.store(bytes, Relaxed);
    }

    /// As [`Self::set_ceiling`], unless that would lower it.
    pub fn raise_ceiling(&self, bytes: u64) {
        self.backpressure.ceiling.fetch_max(bytes, Relaxed);
    }

    /// Whether [`Self::flush_full`] has work.
    pub fn is_flush_due(&self) -> bool {
        self.usage.buffered.load(Relaxed) >= self.file_bytes
    }

    /// Whether flushes or the collection fall behind, so that publishers should be slowed down.
    pub fn is_congested(&self) -> bool {
        self.usage.buffered.load(Relaxed) >= CONGESTED_BYTES
            || self.has_buffered(75)
            || self.exceeds_ceiling(100)
    }

    /// Whether flushes are so far behind that publishes should be refused.
    pub fn is_overrun(&self) -> bool {
        self.has_buffered(100)
    }

    /// Whether the next log entry has to wait. That bounds the buffer where refusals do not: they reach neither the
    /// publishers of other nodes nor the replay of the log.
    pub fn must_wait(&self, is_replaying: bool) -> bool {
        let Backpressure { paced_at, replayed, is_flush_failing, .. } = &self.backpressure;
        if is_replaying {
            replayed.store(self.unwritten_memory(), Relaxed);
        }
        if (1..=self.usage.appended.load(Relaxed)).contains(&paced_at.load(Relaxed)) {
            return true;
        }
        // Space is freed by log entries that consume and cut backlogs, so a failing store holds them up only as the
        // alternative to running out of memory, and never during a start.
        let is_short_of_memory = || {
            let allowance = (self.memory_limit() / 3).max(2 * self.overrun_memory());
            self.unwritten_memory() >= replayed.load(Relaxed).saturating_add(allowance)
        };
        self.has_buffered(125) && (!is_flush_failing.load(Relaxed) || is_short_of_memory())
    }

    /// Well above the ceiling, writers get an eighth of a file for each step of the collection.
    pub(crate) fn pace_writers(&self) -> Option<Charge<'_>> {
        let paced_at = self.usage.appended.load(Relaxed) + self.file_bytes / 8;
        self.exceeds_ceiling(105).then(|| Charge::new(&self.backpressure.paced_at, paced_at))
    }

    fn exceeds_ceiling(&self, percent: u64) -> bool {
        let ceiling = self.backpressure.ceiling.load(Relaxed);
        ceiling > 0 && self.disk_bytes() * 100 > ceiling.saturating_mul(percent)
    }

    /// Whether the buffer has reached this part of its bound.
    fn has_buffered(&self, percent: u64) -> bool {
        let limit = match self.backpressure.buffer_limit.load(Relaxed) {
            0 => OVERRUN_BYTES,
            bytes => bytes,
        };
        self.usage.buffered.load(Relaxed) * 100 >= limit * percent
            || self.unwritten_memory() * 100 >= self.overrun_memory() * percent
    }

    fn memory_limit(&self) -> u64 {
        Some(self.backpressure.memory_limit.load(Relaxed)).filter(|limit| *limit > 0).unwrap_or(u64::MAX)
    }

    /// The memory for index entries that wait to share their pages.
    pub(crate) fn deferred_bytes_max(&self) -> u64 {
        (self.memory_limit() / 64).min(4 * self.file_bytes)
    }

    fn overrun_memory(&self) -> u64 {
        (self.memory_limit() / 8).clamp(OVERRUN_MEMORY_MIN, OVERRUN_MEMORY_MAX)
    }
}
