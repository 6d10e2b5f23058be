//! Appends and reads records.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use state::{Address, FeedId, Needed, Record, RecordSource};
use tracing::warn;

use crate::buffer::Buffer;
use crate::collect::Progress;
use crate::directory::Directory;
use crate::disk::{Disk, FileId};
use crate::format::{self, damaged};
use crate::index::{BUCKET_LEN, Deferred, FileInfo, Index, Slot, migrate};
use crate::liveness::LivenessTracker;
use crate::memory::MemoryVolume;
use crate::recover::Faults;
use crate::scrub::IndexScrub;
use crate::sweep::Sweep;
use crate::unwritten::Content;
use crate::usage::{Backpressure, Usage};

/// The size of a file, and of the write buffer. It bounds the store's memory: small records take several times as much
/// there, and a flush, a compaction and the scrub each hold a whole file.
pub(crate) const FILE_BYTES: u64 = 2 << 20;
/// Reading past this much between two wanted records is cheaper than another read.
const SKIP_BYTES_MAX: u32 = 16 << 10;

/// One node's stored messages. Methods block, unless they say otherwise.
pub struct MessageStore {
    pub(crate) disk: Box<dyn Disk>,
    pub(crate) file_bytes: u64,
    pub(crate) buffer: Mutex<Buffer>,
    pub(crate) files: Mutex<BTreeMap<FileId, FileInfo>>,
    pub(crate) deferred: Deferred,
    pub(crate) usage: Usage,
    pub(crate) backpressure: Backpressure,
    /// The next file id. It is held while a file is written, so that ids give the order of writes, and a flush waits
    /// for the one under way. Readers and `append` never take it.
    pub(crate) writer: Mutex<FileId>,
    /// Held by a collection and by a check: each compares the index with a copy of `files`, which the other changes.
    /// Taken before `writer`.
    pub(crate) maintenance: Mutex<Progress>,
    pub(crate) liveness: LivenessTracker,
    /// A sweep takes it too, because a scan could miss the pages that it moves. Taken before `writer`.
    pub(crate) index_scrub: Mutex<Option<IndexScrub>>,
    pub(crate) faults: Mutex<Faults>,
    /// Whether the volume has space for new records.
    pub(crate) has_headroom: Box<dyn Fn() -> bool + Send + Sync>,
    /// What each [`Pin`](crate::Pin) keeps. Unset: everything.
    pub(crate) pins: Mutex<Vec<Arc<OnceLock<Needed>>>>,
    /// Files that have to go because of an erasure, and some that have gone. Taken before `files`.
    pub(crate) condemned: Mutex<BTreeSet<FileId>>,
    pub(crate) is_suspect: AtomicBool,
    /// Counts the hints of damage, and what that count was before the last check that found nothing missing.
    pub(crate) suspicions: AtomicU64,
    pub(crate) cleared: AtomicU64,
    pub(crate) is_index_damaged: AtomicBool,
}

impl std::fmt::Debug for MessageStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MessageStore").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

/// An empty store in memory.
impl Default for MessageStore {
    fn default() -> Self {
        Self::new(Box::new(MemoryVolume::default()), FILE_BYTES)
    }
}

impl MessageStore {
    /// Opens or creates the store in `dir`, and rebuilds what its index lacks.
    ///
    /// # Errors
    /// I/O errors. Damage is no error: see [`Self::missing`].
    pub fn open(dir: &Path) -> io::Result<Self> {
        Self::new(Box::new(Directory::open(dir)?), FILE_BYTES).load()
    }

    /// As [`Self::open`], with files of about `file_bytes`.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn in_memory(volume: &MemoryVolume, file_bytes: u64) -> io::Result<Self> {
        Self::new(Box::new(volume.clone()), file_bytes).load()
    }

    /// Writes new records only while `has_headroom` returns true. That leaves the last free space of a volume to the
    /// writes that free more: the Raft log's, and those of a compaction.
    #[must_use]
    pub fn with_headroom(self, has_headroom: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { has_headroom: Box::new(has_headroom), ..self }
    }

    pub(crate) fn check_headroom(&self) -> io::Result<()> {
        let full = || io::Error::new(io::ErrorKind::StorageFull, "no space left on the volume");
        if (self.has_headroom)() { Ok(()) } else { self.check_write(Err(full())) }
    }

    pub(crate) fn new(disk: Box<dyn Disk>, file_bytes: u64) -> Self {
        Self {
            disk,
            file_bytes,
            buffer: Mutex::default(),
            files: Mutex::default(),
            deferred: Mutex::default(),
            usage: Usage::default(),
            backpressure: Backpressure::default(),
            writer: Mutex::new(0),
            maintenance: Mutex::default(),
            liveness: LivenessTracker::default(),
            index_scrub: Mutex::default(),
            faults: Mutex::default(),
            has_headroom: Box::new(|| true),
            pins: Mutex::default(),
            condemned: Mutex::default(),
            // Anything may have happened to the files while the node was down.
            is_suspect: AtomicBool::new(true),
            suspicions: AtomicU64::new(1),
            cleared: AtomicU64::new(0),
            is_index_damaged: AtomicBool::new(false),
        }
    }

    pub(crate) fn load(self) -> io::Result<Self> {
        let migrated = migrate(self.index());
        let has_tombstones = matches!(migrated, Ok(true));
        let mut next_file = self.writer.lock();
        if let Err(error) = migrated.and_then(|_| self.load_files(&mut next_file)) {
            self.rebuild_index(&mut next_file, &error)?;
        }
        drop(next_file);
        let mut sweep = self.restore_liveness().map_or_else(Sweep::default, Sweep::with_stale);
        if has_tombstones {
            sweep.note_tombstones();
        }
        self.maintenance.lock().sweep = sweep;
        self.disk.tidy_index();
        self.measure_index();
        Ok(self)
    }

    fn load_files(&self, next_file: &mut FileId) -> io::Result<()> {
        let (mut indexed, present) = (self.index().files()?, self.disk.list()?);
        let last = present.iter().map(|(file, _)| file + 1).max().unwrap_or(0);
        *next_file = last.max(self.index().next_file()?).max(*next_file);
        // A file that has vanished would otherwise make the rebuilt index look incomplete for good.
        let mut vanished = self.files.lock().clone();
        present.iter().for_each(|(file, _)| _ = vanished.remove(file));
        vanished.into_keys().for_each(|file| self.unregister(file));
        for (file, bytes) in present {
            match indexed.remove(&file) {
                Some(info) => {
                    self.register(file, info);
                    if info.bytes != bytes {
                        self.note_damage(file, &damaged("its length has changed"));
                    }
                }
                None => self.index_file(file, bytes, *next_file),
            }
        }
        // A failure only postpones it, and must not keep a node with a full disk from starting.
        drop(self.index().remove_files(&indexed.into_keys().collect::<Vec<_>>()));
        Ok(())
    }

    pub(crate) fn rebuild_index(&self, next_file: &mut FileId, why: &io::Error) -> io::Result<()> {
        warn!(error = %why, "rebuilding the message store index from its files");
        self.is_index_damaged.store(true, Ordering::Relaxed);
        self.liveness.invalidate();
        self.suspect();
        self.check_write(self.disk.reset_index())?;
        self.deferred.lock().clear();
        self.load_files(next_file)?;
        self.is_index_damaged.store(false, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn index(&self) -> Index<'_> {
        Index {
            disk: &*self.disk,
            deferred: &self.deferred,
            deferred_bytes_max: self.deferred_bytes_max(),
            file_bytes: self.file_bytes,
        }
    }

    pub(crate) fn register(&self, file: FileId, info: FileInfo) {
        let old = self.files.lock().insert(file, info);
        self.usage.in_files.fetch_add(info.bytes, Ordering::Relaxed);
        self.usage.in_files.fetch_sub(old.map_or(0, |old| old.bytes), Ordering::Relaxed);
    }

    pub(crate) fn unregister(&self, file: FileId) {
        let old = self.files.lock().remove(&file);
        self.faults.lock().files.remove(&file);
        self.deferred.lock().retain(|table| table.file != file);
        self.usage.in_files.fetch_sub(old.map_or(0, |old| old.bytes), Ordering::Relaxed);
    }

    pub(crate) fn delete(&self, file: FileId) -> io::Result<()> {
        self.faults.lock().deleting.insert(file);
        let removed = self.disk.remove(file).inspect(|()| self.unregister(file));
        self.faults.lock().deleting.remove(&file);
        self.check_write(removed)
    }

    pub(crate) fn change_buffer(&self, change: impl FnOnce(&mut Buffer)) {
        let mut buffer = self.buffer.lock();
        change(&mut buffer);
        self.usage.buffered.store(buffer.bytes(), Ordering::Relaxed);
        self.usage.buffer_memory.store(buffer.memory_bytes(), Ordering::Relaxed);
    }

    /// Adds a record, which can be read at once. It replaces any earlier one with its address, so the log can be
    /// replayed. Does not block.
    pub fn append(&self, record: Arc<Record>) {
        self.append_all(&mut [record].iter());
    }

    /// As [`Self::append`] for each, under one lock.
    pub fn append_all(&self, records: &mut dyn Iterator<Item = &Arc<Record>>) {
        let Some(first) = records.next() else { return };
        self.change_buffer(|buffer| {
            let before = buffer.bytes();
            std::iter::once(first).chain(records).for_each(|record| buffer.push(record));
            self.usage.appended.fetch_add(buffer.bytes() - before, Ordering::Relaxed);
        });
    }

    /// Releases the directory. Later writes fail.
    pub fn close(&self) {
        let next_file = self.writer.lock();
        // If it fails, the next start reads their files instead.
        drop(self.index().write_deferred(*next_file));
        self.close_liveness();
        self.disk.close();
    }

    /// Passes on the result of reading the index.
    pub(crate) fn check_index<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            if is_damage(error) {
                self.is_index_damaged.store(true, Ordering::Relaxed);
                self.suspect();
            }
        })
    }

    /// Reads frames that follow each other in a file, up to the first that is damaged.
    pub(crate) fn read_slots(&self, file: FileId, slots: &[(Address, Slot)]) -> io::Result<Vec<Arc<Record>>> {
        let (Some((_, first)), Some((_, last))) = (slots.first(), slots.last()) else {
            return Ok(Vec::new());
        };
        let len = (last.at - first.at) as usize + last.len as usize;
        let bytes =
            self.disk.read(file, first.at.into(), len).inspect_err(|error| self.note_damage(file, error))?;
        let mut records = Vec::with_capacity(slots.len());
        for (address, slot) in slots {
            let start = (slot.at - first.at) as usize;
            let record = format::decode(bytes.get(start..start + slot.len as usize).unwrap_or_default());
            let is_expected = |record: &Record| record.targets.iter().any(|t| t.address() == *address);
            match record
                .and_then(|r| if is_expected(&r) { Ok(r) } else { Err(damaged("a record is misplaced")) })
            {
                Ok(record) => records.push(Arc::new(record)),
                Err(error) => {
                    self.note_damage(file, &error);
                    return if records.is_empty() { Err(error) } else { Ok(records) };
                }
            }
        }
        Ok(records)
    }

    /// The newest copy of the record at `address`, and of the `later` ones that follow it in the same bucket.
    fn read_from_files(
        &self,
        address: Address,
        later: impl Iterator<Item = u64>,
        max_bytes: u64,
    ) -> io::Result<Vec<Arc<Record>>> {
        let runs = self.check_index(self.index().bucket(address))?;
        let mut newest: [Option<(FileId, Slot)>; BUCKET_LEN as usize] = [None; _];
        for run in runs.iter().filter(|run| self.files.lock().contains_key(&run.file)) {
            for slot in &run.slots {
                newest[usize::from(slot.position) % newest.len()] = Some((run.file, *slot));
            }
        }
        let copy_at = |position: u64| newest[(position % BUCKET_LEN) as usize];
        let Some((file, first)) = copy_at(address.position) else {
            self.liveness.note_miss(address);
            return Err(not_found());
        };
        let (mut extents, mut bytes) = (vec![(file, vec![(address, first)])], u64::from(first.len));
        let mut end = first.at + first.len;
        for position in later.take_while(|position| position / BUCKET_LEN == address.position / BUCKET_LEN) {
            let Some((file, slot)) = copy_at(position) else { break };
            let gap = slot.at.checked_sub(end).filter(|gap| *gap <= SKIP_BYTES_MAX);
            let extent = extents.last_mut().filter(|(last, _)| *last == file).zip(gap);
            bytes += u64::from(slot.len) + extent.as_ref().map_or(0, |(_, gap)| u64::from(*gap));
            if bytes > max_bytes {
                break;
            }
            let next = (Address { position, ..address }, slot);
            match extent {
                Some(((_, slots), _)) => slots.push(next),
                None => extents.push((file, vec![next])),
            }
            end = slot.at + slot.len;
        }
        self.read_extents(&extents)
    }

    /// Reads each extent with one system call, up to the first record that cannot be read.
    fn read_extents(&self, extents: &[(FileId, Vec<(Address, Slot)>)]) -> io::Result<Vec<Arc<Record>>> {
        let mut records = Vec::new();
        for (file, slots) in extents {
            let expected = records.len() + slots.len();
            match self.read_slots(*file, slots) {
                Ok(read) => records.extend(read),
                Err(error) if records.is_empty() => return Err(error),
                Err(_) => {}
            }
            if records.len() < expected {
                break;
            }
        }
        Ok(records)
    }

    /// As [`RecordSource::read`], for a caller that expects some records to be missing.
    ///
    /// # Errors
    /// The first one is missing or damaged, or the disk fails.
    pub fn try_read(
        &self,
        feed: FeedId,
        positions: Range<u64>,
        max_bytes: u64,
    ) -> io::Result<Vec<Arc<Record>>> {
        // The buffer first: a flush indexes its file before it removes the records.
        let address = Address { feed, position: positions.start };
        let (buffered, next_buffered) = {
            let mut buffer = self.buffer.lock();
            let index = buffer.index();
            (index.read(feed, positions.clone(), max_bytes), index.next_position(address))
        };
        if !buffered.is_empty() {
            return buffered.into_iter().map(Content::into_record).collect();
        }
        // A buffered record replaces its copy in a file.
        let end = positions.end.min(next_buffered.unwrap_or(u64::MAX));
        let read = || self.read_from_files(address, address.position + 1..end, max_bytes);
        // A compaction may have moved the record between the lookup and the read.
        read().or_else(|_| read())
    }

    /// As [`Self::try_read`], for ascending `positions` that need not be consecutive. Those that are close together share
    /// one lookup, and the records between them need not exist.
    ///
    /// # Errors
    /// As [`Self::try_read`].
    pub fn try_read_each(
        &self,
        feed: FeedId,
        positions: &[u64],
        max_bytes: u64,
    ) -> io::Result<Vec<Arc<Record>>> {
        let Some((&position, later)) = positions.split_first() else { return Ok(Vec::new()) };
        let address = Address { feed, position };
        let (buffered, end) = {
            let mut buffer = self.buffer.lock();
            let index = buffer.index();
            (index.read_each(feed, positions, max_bytes), index.next_position(address).unwrap_or(u64::MAX))
        };
        if !buffered.is_empty() {
            return buffered.into_iter().map(Content::into_record).collect();
        }
        let read =
            || self.read_from_files(address, later.iter().copied().take_while(|at| *at < end), max_bytes);
        read().or_else(|_| read())
    }
}

impl RecordSource for MessageStore {
    fn read(&self, feed: FeedId, positions: Range<u64>, max_bytes: usize) -> io::Result<Vec<Arc<Record>>> {
        let records = self.try_read(feed, positions, max_bytes as u64);
        records.inspect_err(|_| self.suspect())
    }
}

fn not_found() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "a stored message is missing on this node")
}

/// Whether the data is wrong or gone. Any other error may be transient.
pub(crate) fn is_corruption(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | NotFound | UnexpectedEof)
}

/// Whether an error of the index calls for a rebuild.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    is_corruption(error) || error.raw_os_error() == Some(EIO)
}
