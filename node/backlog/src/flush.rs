//! Writes records to files. A flush that has fallen behind writes several files with one round of syncs.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use state::{FeedId, Record};

use crate::MessageStore;
use crate::disk::FileId;
use crate::format::FILE_HEADER;
use crate::index::{FileEntries, FileInfo};
use crate::liveness::Written;
use crate::store::is_damage;
use crate::unwritten::Unwritten;
use crate::usage::Charge;

/// The most files in a batch. Its index update alone takes six syncs, however large it is.
const BATCH_FILES: usize = 8;
/// A batch also ends at this many slots, whose index entries are held in memory.
const BATCH_SLOTS: usize = 65_536;
/// The memory of a slot on its way to the index: on average, and with an entry in the topic index.
const SLOT_MEMORY: u64 = 128;
/// A file is written through a buffer that stays in the CPU's cache. One for the whole file would be faulted in each time.
const WRITE_BYTES: usize = 128 << 10;

impl MessageStore {
    /// Makes everything durable that was appended before the call.
    ///
    /// # Errors
    /// I/O errors. What was not written stays in the buffer.
    pub fn flush(&self) -> io::Result<()> {
        let mut next_file = self.writer.lock();
        let mut left = self.buffer.lock().len();
        while left > 0 {
            left = left.saturating_sub(self.flush_batch(&mut next_file)?);
        }
        Ok(())
    }

    /// Writes a batch of full files, if the buffer has enough for one.
    ///
    /// # Errors
    /// As [`Self::flush`].
    pub fn flush_full(&self) -> io::Result<()> {
        let mut next_file = self.writer.lock();
        if self.is_flush_due() { self.flush_batch(&mut next_file).map(drop) } else { Ok(()) }
    }

    /// Returns how many records it has written.
    fn flush_batch(&self, next_file: &mut FileId) -> io::Result<usize> {
        let flushed = self.write_oldest(next_file);
        self.backpressure.is_flush_failing.store(flushed.is_err(), Ordering::Relaxed);
        flushed
    }

    fn write_oldest(&self, next_file: &mut FileId) -> io::Result<usize> {
        // A snapshot may write the last partial file into the headroom, or the log could never be purged.
        if self.is_flush_due() {
            self.check_headroom()?;
        }
        let (mut batch, mut taken, mut slots) = (Vec::new(), 0, 0);
        while batch.len() < BATCH_FILES && slots < BATCH_SLOTS {
            let records = self.buffer.lock().oldest(taken, self.file_bytes);
            if !batch.is_empty() && total_weight(&records) < self.file_bytes {
                break;
            }
            (taken, slots) = (taken + records.len(), slots + total_slots(&records));
            batch.push(records);
        }
        let _memory = Charge::new(&self.usage.working, self.file_bytes + slots as u64 * SLOT_MEMORY);
        let first = *next_file;
        *next_file += batch.len() as u64;
        let files = self.create_files(first, &batch)?;
        let written = &batch[..files.len()];
        let indexing: Vec<_> =
            written.iter().map(|records| Charge::new(&self.usage.indexing, total_weight(records))).collect();
        let summaries = self.index_files(files, next_file)?;
        // File by file, because `apply` waits for this lock.
        for (records, _indexing) in written.iter().zip(indexing) {
            self.change_buffer(|buffer| buffer.remove_oldest(records.len()));
        }
        self.note_written(summaries);
        Ok(written.iter().map(Vec::len).sum())
    }

    /// Writes records that are not in the buffer. `next_file` is the content of [`Self::writer`].
    pub(crate) fn write_file(
        &self,
        file: FileId,
        records: &[Arc<Record>],
        next_file: &mut FileId,
    ) -> io::Result<Written> {
        let records = Vec::from_iter(records.iter().cloned().map(Unwritten::shared));
        let bytes = total_weight(&records);
        let _memory = Charge::new(&self.usage.working, bytes + total_slots(&records) as u64 * SLOT_MEMORY);
        let unfinished = Charge::new(&self.usage.unfinished, bytes);
        let files = self.create_files(file, std::slice::from_ref(&records))?;
        drop(unfinished);
        Ok(self.index_files(files, next_file)?.remove(0))
    }

    /// Creates files with consecutive ids: the first, and more while the volume has headroom.
    fn create_files(
        &self,
        first: FileId,
        contents: &[Vec<Unwritten>],
    ) -> io::Result<Vec<(FileId, FileEntries)>> {
        let mut files = Vec::new();
        let mut ids =
            (first..).take(contents.len()).take_while(|file| *file == first || (self.has_headroom)());
        let written = self.disk.write_all(&mut ids, &mut |file, to| {
            files.push((file, encode(&contents[(file - first) as usize], to)?));
            Ok(())
        });
        if written.is_err() {
            // The caller tries again with other files. One that cannot be deleted is indexed later.
            files.iter().for_each(|(file, _)| drop(self.disk.remove(*file)));
        }
        self.check_write(written)?;
        files.iter().for_each(|(file, entries)| self.register(*file, entries.info));
        Ok(files)
    }

    fn index_files(
        &self,
        mut files: Vec<(FileId, FileEntries)>,
        next_file: &mut FileId,
    ) -> io::Result<Vec<Written>> {
        let summaries = files.iter_mut().map(|(file, entries)| Written::of(*file, entries)).collect();
        let lengths: Vec<_> = files.iter().map(|(file, entries)| (*file, entries.info.bytes)).collect();
        let indexed = self.index().insert(files, *next_file).or_else(|error| match is_damage(&error) {
            true => self.rebuild_index(next_file, &error).and_then(|()| {
                let is_indexed = |file| self.files.lock().get(file).is_some_and(FileInfo::is_indexed);
                if lengths.iter().all(|(file, _)| is_indexed(file)) { Ok(()) } else { Err(error) }
            }),
            false => Err(error),
        });
        if indexed.is_err() {
            for (file, bytes) in lengths {
                self.register(file, FileInfo::unindexed(bytes));
                drop(self.delete(file));
            }
        }
        self.measure_index();
        self.check_write(indexed).map(|()| summaries)
    }
}

fn total_weight(records: &[Unwritten]) -> u64 {
    records.iter().map(|record| record.weight).sum()
}

fn total_slots(records: &[Unwritten]) -> usize {
    records.iter().map(|record| record.keys.addresses.len()).sum()
}

/// Groups the records by feed, so that a consumer reads one extent per file. Feeds that share a record stay interleaved:
/// every feed keeps its order, on which sequential reads and the precedence of the newest copy depend.
fn clustered(records: &[Unwritten]) -> Vec<(Option<FeedId>, &Unwritten)> {
    let mut shared = BTreeSet::new();
    for record in records.iter().filter(|record| record.keys.addresses.len() > 1) {
        shared.extend(record.keys.addresses.iter().map(|address| address.feed));
    }
    let group = |record: &Unwritten| {
        record.keys.addresses.first().map(|address| address.feed).filter(|feed| !shared.contains(feed))
    };
    let mut grouped: Vec<_> = records.iter().map(|record| (group(record), record)).collect();
    grouped.sort_by_key(|(group, _)| *group);
    grouped
}

/// Writes the content of a file.
fn encode(records: &[Unwritten], to: &mut dyn io::Write) -> io::Result<FileEntries> {
    let mut entries = FileEntries::default();
    let mut pending = Vec::with_capacity(WRITE_BYTES + WRITE_BYTES / 8);
    let mut written = 0;
    pending.extend_from_slice(&FILE_HEADER);
    for (_, record) in clustered(records) {
        let at = pending.len();
        record.content.write_frame(&mut pending)?;
        entries.add(&record.keys, written + at, pending.len() - at);
        if pending.len() >= WRITE_BYTES {
            // Aligned, so that the kernel fills each folio of the page cache once.
            let len = pending.len() / WRITE_BYTES * WRITE_BYTES;
            to.write_all(&pending[..len])?;
            pending.drain(..len);
            written += len;
        }
    }
    to.write_all(&pending)?;
    entries.info.bytes = (written + pending.len()) as u64;
    Ok(entries)
}
