//! Where each record is. The index is derived from the message files, and can be rebuilt from them.
//!
//! ```text
//! 0                          → the next file id
//! 1 │ file                   → `FileInfo`
//! 2 │ …                      → see `migrate`
//! 3 │ …                      → see `topics`
//! 4 │ group │ bucket │ hash  → a page: the `Run`s of some files in that cell
//! ```
//!
//! A bucket is 128 consecutive positions of a feed, and a cell is that bucket of 32 consecutive feeds. All copies of a record
//! are found by one scan, so files may overlap freely, and entries of a deleted file can be removed later.

mod migrate;
mod page;
mod table;

use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use state::{Address, FeedId, FeedRange, Needed, Offset};

pub(crate) use self::migrate::migrate;
pub(crate) use self::page::{Cell, prune};
use self::table::{Merge, Row, Table};
use crate::disk::{Change, Disk, FileId, Order};
use crate::format::{self, FILE_HEADER, damaged};
use crate::topics::index_key;
use crate::unwritten::Keys;

const NEXT_FILE: u8 = 0;
pub(crate) const FILE: u8 = 1;
pub(crate) const TOPIC: u8 = 3;
pub(crate) const PAGE: u8 = 4;
pub(crate) const BUCKET_LEN: u64 = 128;
/// Keys with small values that are read at a time; and pages, which have up to some 50 kB.
pub(crate) const SCAN_KEYS: usize = 4096;
pub(crate) const SCAN_PAGES: usize = 64;
/// A file is *scattered* if it would need a page for less than this much of a full file.
const FILE_BYTES_PER_PAGE: u64 = 8 << 10;
/// Bounds what a start reads again after a crash, and the tables that a lookup searches.
const DEFERRED_FILES_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileInfo {
    pub bytes: u64,
    pub max_offset: Offset,
    /// How many slots the index has for it.
    pub slots: u64,
    pub is_damaged: bool,
}

impl FileInfo {
    /// A file that could not be read or indexed. It may hold any offset, so it is never collected.
    pub(crate) fn unindexed(bytes: u64) -> Self {
        Self { bytes, max_offset: Offset::MAX, slots: 0, is_damaged: true }
    }

    pub(crate) fn is_indexed(&self) -> bool {
        self.max_offset != Offset::MAX
    }
}

/// One copy of a record, for one of its feeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slot {
    /// The position in the bucket.
    pub position: u8,
    /// Where the frame is in the file.
    pub at: u32,
    pub len: u32,
    /// How many feeds share the frame.
    pub sharers: u32,
}

/// The slots of one file in one bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub feed: FeedId,
    pub bucket: u64,
    pub file: FileId,
    pub slots: SmallVec<Slot, 1>,
}

impl Run {
    pub(crate) fn address(&self, slot: &Slot) -> Address {
        Address { feed: self.feed, position: self.bucket * BUCKET_LEN + u64::from(slot.position) }
    }
}

/// The entries of one file.
#[derive(Default)]
pub(crate) struct FileEntries {
    pub info: FileInfo,
    rows: Vec<Row>,
    topics: BTreeMap<Vec<u8>, Slot>,
}

impl FileEntries {
    /// The entries of the intact frames in a file's content.
    pub(crate) fn of(content: &[u8]) -> Self {
        let mut entries = Self::default();
        (entries.info.bytes, entries.info.is_damaged) =
            (content.len() as u64, !content.starts_with(&FILE_HEADER));
        for (frame, record) in format::frames(content) {
            match record {
                Ok(record) => entries.add(&Keys::of(&record), frame.start, frame.len()),
                Err(_) => entries.info.is_damaged = true,
            }
        }
        entries
    }

    pub(crate) fn add(&mut self, keys: &Keys, at: usize, len: usize) {
        self.info.max_offset = self.info.max_offset.max(keys.offset);
        let (at, len, sharers) = (at as u32, len as u32, keys.addresses.len() as u32);
        for address in &keys.addresses {
            let slot = Slot { position: (address.position % BUCKET_LEN) as u8, at, len, sharers };
            self.rows.push(Row { address: *address, slot });
            self.topics
                .extend(keys.topic_key(address).map(|key| (index_key(key), Slot { position: 0, ..slot })));
            self.info.slots += 1;
        }
    }

    /// The slots in the order of the index, in which consecutive positions are neighbours.
    pub(crate) fn sorted_slots(&mut self) -> impl Iterator<Item = (Address, Slot)> {
        table::sort(&mut self.rows);
        self.rows.iter().map(|row| (row.address, row.slot))
    }
}

/// The tables of scattered files, which wait to share their pages. Readers must copy this before they scan the disk: a
/// table is removed only after its pages are written.
pub(crate) type Deferred = Mutex<Vec<Arc<Table>>>;

#[derive(Clone, Copy)]
pub(crate) struct Index<'a> {
    pub disk: &'a dyn Disk,
    pub deferred: &'a Deferred,
    pub deferred_bytes_max: u64,
    pub file_bytes: u64,
}

impl Index<'_> {
    /// Ids are not reused, since entries of a deleted file may remain.
    pub(crate) fn next_file(self) -> io::Result<FileId> {
        self.disk
            .scan(&[NEXT_FILE], &[FILE], Order::Ascending, 1)?
            .first()
            .map_or(Ok(0), |(_, value)| decode(value))
    }

    pub(crate) fn files(self) -> io::Result<BTreeMap<FileId, FileInfo>> {
        let pairs = self.disk.scan(&[FILE], &[FILE + 1], Order::Ascending, usize::MAX)?;
        pairs.iter().map(|(key, value)| Ok((parts::<1>(key)?[0], decode(value)?))).collect()
    }

    /// Adds all of these files or none. Their ids ascend. The caller holds the store's writer lock.
    pub(crate) fn insert(self, files: Vec<(FileId, FileEntries)>, next_file: FileId) -> io::Result<()> {
        let (mut changes, mut tables) = (Vec::new(), Vec::new());
        // The newest first, because the first of equal topic keys stays.
        for (file, FileEntries { info, rows, topics }) in files.into_iter().rev() {
            tables.push(Arc::new(Table::new(file, info, rows)));
            for (key, slot) in topics {
                changes.push((key, encode(&(file, slot))?));
            }
        }
        let is_scattered =
            tables.iter().any(|table| table.cells() as u64 > 1 + self.file_bytes / FILE_BYTES_PER_PAGE);
        let mut earlier = self.deferred.lock().clone();
        earlier.retain(|old| tables.iter().all(|new| new.file != old.file));
        tables.append(&mut earlier);
        let has_room = tables.len() < DEFERRED_FILES_MAX
            && tables.iter().map(|table| table.memory_bytes()).sum::<u64>() < self.deferred_bytes_max;
        if !(is_scattered && has_room) {
            add_pages(&std::mem::take(&mut tables), &mut changes)?;
        }
        if !changes.is_empty() {
            changes.push((vec![NEXT_FILE], encode(&next_file)?));
        }
        self.update(changes)?;
        *self.deferred.lock() = tables;
        Ok(())
    }

    /// Writes the deferred tables. The caller holds the store's writer lock.
    pub(crate) fn write_deferred(self, next_file: FileId) -> io::Result<()> {
        self.insert(Vec::new(), next_file)
    }

    pub(crate) fn remove_files(self, files: &[FileId]) -> io::Result<()> {
        self.update(files.iter().map(|file| (key(FILE, &[*file]), None)).collect())
    }

    /// Atomic. Of several changes of a key, the first counts.
    pub(crate) fn update(self, mut changes: Vec<Change>) -> io::Result<()> {
        changes.sort_by(|a, b| a.0.cmp(&b.0));
        changes.dedup_by(|a, b| a.0 == b.0);
        if changes.is_empty() { Ok(()) } else { self.disk.update(changes) }
    }

    /// The runs of the bucket with this address, oldest file first.
    pub(crate) fn bucket(self, address: Address) -> io::Result<Vec<Run>> {
        let (cell, tables, mut runs) = (Cell::of(address), self.deferred.lock().clone(), Vec::new());
        for (_, page) in
            self.disk.scan(&cell.key_prefix(), &cell.next().key_prefix(), Order::Ascending, usize::MAX)?
        {
            cell.read(&page, Some(address.feed), &mut runs)?;
        }
        Merge::new(&tables).starting_at(cell).take(cell, Some(address.feed), &mut runs);
        normalize(&mut runs);
        Ok(runs)
    }

    /// The first position of the feed's next bucket after that of `address` that may have an entry.
    pub(crate) fn next_bucket(self, address: Address) -> io::Result<Option<u64>> {
        let (from, tables) = (Cell::of(address).next(), self.deferred.lock().clone());
        let end = Cell { bucket: u64::MAX, ..from };
        let pairs = self.disk.scan(&from.key_prefix(), &end.key_prefix(), Order::Ascending, 1)?;
        let written = pairs.first().map(|(key, _)| Cell::of_key(key)).transpose()?;
        let deferred = Merge::new(&tables).starting_at(from).peek().filter(|cell| *cell < end);
        Ok(written.into_iter().chain(deferred).min().map(|cell| cell.bucket * BUCKET_LEN))
    }

    /// Visits the runs of every bucket, oldest file first.
    pub(crate) fn for_each_bucket(self, visit: impl FnMut(&[Run])) -> io::Result<()> {
        self.for_each_bucket_in([Cell::ALL], visit)
    }

    /// As [`Self::for_each_bucket`], but only in the cells that have any of `addresses`.
    pub(crate) fn for_each_bucket_of(self, addresses: &Needed, visit: impl FnMut(&[Run])) -> io::Result<()> {
        let cells_of = |FeedRange { feed, positions }: &FeedRange| {
            let cell = |position| Cell::of(Address { feed: *feed, position });
            cell(positions.start)..cell(positions.end - 1).next()
        };
        let mut cells: Vec<_> = addresses.ranges().iter().map(cells_of).collect();
        cells.sort_unstable_by_key(|cells| cells.start);
        cells.dedup_by(|next, kept| {
            let touches = next.start <= kept.end;
            if touches {
                kept.end = kept.end.max(next.end);
            }
            touches
        });
        self.for_each_bucket_in(cells, visit)
    }

    fn for_each_bucket_in(
        self,
        ranges: impl IntoIterator<Item = Range<Cell>>,
        mut visit: impl FnMut(&[Run]),
    ) -> io::Result<()> {
        ranges.into_iter().try_for_each(|cells| {
            let scanned = self.for_each_cell(cells, |_, runs| {
                runs.chunk_by(|a, b| a.feed == b.feed).for_each(&mut visit);
                ControlFlow::Continue(())
            });
            scanned.map(drop)
        })
    }

    /// Visits the runs of each cell, by feed and then oldest file first.
    pub(crate) fn for_each_cell(
        self,
        cells: Range<Cell>,
        mut visit: impl FnMut(Cell, &[Run]) -> ControlFlow<()>,
    ) -> io::Result<ControlFlow<()>> {
        let tables = self.deferred.lock().clone();
        let mut deferred = Merge::new(&tables).starting_at(cells.start);
        let mut runs = Vec::new();
        let mut pages = self.pages(cells.clone());
        let mut next = pages.next().transpose()?;
        while let Some(cell) = next.iter().map(|(cell, _)| *cell).chain(deferred.peek()).min()
            && cell < cells.end
        {
            while let Some((_, page)) = next.take_if(|(of, _)| *of == cell) {
                cell.read(&page, None, &mut runs)?;
                next = pages.next().transpose()?;
            }
            deferred.take(cell, None, &mut runs);
            normalize(&mut runs);
            if visit(cell, &runs).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            runs.clear();
        }
        Ok(ControlFlow::Continue(()))
    }

    fn pages(self, cells: Range<Cell>) -> impl Iterator<Item = io::Result<(Cell, Vec<u8>)>> {
        let mut from = Some(cells.start.key_prefix());
        let end = cells.end.key_prefix();
        let mut scanned = Vec::new().into_iter();
        std::iter::from_fn(move || {
            if scanned.len() == 0 {
                let pairs = match self.disk.scan(&from.take()?, &end, Order::Ascending, SCAN_PAGES) {
                    Ok(pairs) => pairs,
                    Err(error) => return Some(Err(error)),
                };
                from = pairs.get(SCAN_PAGES - 1).map(|(last, _)| after(last));
                scanned = pairs.into_iter();
            }
            scanned.next().map(|(key, page)| Ok((Cell::of_key(&key)?, page)))
        })
    }
}

fn add_pages(tables: &[Arc<Table>], changes: &mut Vec<Change>) -> io::Result<()> {
    for table in tables {
        changes.push((key(FILE, &[table.file]), encode(&table.info)?));
    }
    let (mut merge, mut runs) = (Merge::new(tables), Vec::new());
    while let Some(cell) = merge.peek() {
        merge.take(cell, None, &mut runs);
        changes.push(cell.page(&runs));
        runs.clear();
    }
    Ok(())
}

/// Orders the runs of a cell. A run is found twice while its table is being written, and if its file was indexed again.
/// If that file has changed, the surplus slots cause a rebuild.
fn normalize(runs: &mut Vec<Run>) {
    runs.sort_by_key(|run| (run.feed, run.file));
    runs.dedup();
}

pub(crate) fn incomplete() -> io::Error {
    damaged("the index is incomplete")
}

/// The least key above this one.
pub(crate) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(crate) fn key(kind: u8, parts: &[u64]) -> Vec<u8> {
    std::iter::once(kind).chain(parts.iter().flat_map(|part| part.to_be_bytes())).collect()
}

pub(crate) fn parts<const N: usize>(key: &[u8]) -> io::Result<[u64; N]> {
    let (chunks, _) = key.get(1..).unwrap_or_default().as_chunks::<8>();
    let chunks: &[[u8; 8]; N] = chunks.try_into().map_err(|_| damaged("malformed index key"))?;
    Ok(chunks.map(u64::from_be_bytes))
}

fn encode(value: &impl Serialize) -> io::Result<Option<Vec<u8>>> {
    postcard::to_vec(value).map(Some).map_err(io::Error::other)
}

pub(crate) fn decode<T: DeserializeOwned>(value: &[u8]) -> io::Result<T> {
    postcard::from_bytes(value).map_err(|_| damaged("malformed index value"))
}
