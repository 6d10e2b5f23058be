//! Where each record is. The index is derived from the message files, and can be rebuilt from them.
//!
//! ```text
//! 0                          → the next file id
//! 1 │ file                   → `FileInfo`
//! 2 │ feed │ bucket │ file   → the `Slot`s of that file in the bucket
//! 3 │ …                      → see `topics`
//! ```
//!
//! A bucket is 128 consecutive positions of a feed. All copies of a record are found by one scan, so files may overlap
//! freely, and entries of a deleted file can be removed later.

use std::collections::BTreeMap;
use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use state::{Address, FeedId, Offset};

use crate::disk::{Disk, FileId, Order, Pair};
use crate::format::{self, FILE_HEADER, damaged};
use crate::topics::index_key;
use crate::unwritten::Keys;

const NEXT_FILE: u8 = 0;
pub(crate) const FILE: u8 = 1;
pub(crate) const RUN: u8 = 2;
pub(crate) const TOPIC: u8 = 3;
pub(crate) const BUCKET_LEN: u64 = 128;
/// Keys that are read or removed at a time.
pub(crate) const PAGE: usize = 4096;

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
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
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
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub feed: FeedId,
    pub bucket: u64,
    pub file: FileId,
    pub slots: Vec<Slot>,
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
    runs: BTreeMap<(FeedId, u64), Vec<Slot>>,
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
        for address @ &Address { feed, position } in &keys.addresses {
            let slot = Slot { position: (position % BUCKET_LEN) as u8, at, len, sharers };
            self.runs.entry((feed, position / BUCKET_LEN)).or_default().push(slot);
            self.topics
                .extend(keys.topic_key(address).map(|key| (index_key(key), Slot { position: 0, ..slot })));
            self.info.slots += 1;
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Index<'a>(pub &'a dyn Disk);

impl Index<'_> {
    /// Ids are not reused, since entries of a deleted file may remain.
    pub(crate) fn next_file(self) -> io::Result<FileId> {
        self.0
            .scan(&[NEXT_FILE], &[FILE], Order::Ascending, 1)?
            .first()
            .map_or(Ok(0), |(_, value)| decode(value))
    }

    pub(crate) fn files(self) -> io::Result<BTreeMap<FileId, FileInfo>> {
        let pairs = self.0.scan(&[FILE], &[RUN], Order::Ascending, usize::MAX)?;
        pairs.iter().map(|(key, value)| Ok((parts::<1>(key)?[0], decode(value)?))).collect()
    }

    /// Adds these files in one update. Their ids ascend.
    pub(crate) fn insert(self, files: Vec<(FileId, FileEntries)>, next_file: FileId) -> io::Result<()> {
        let mut changes = vec![(vec![NEXT_FILE], encode(&next_file)?)];
        // The newest first: the sort is stable, and the first of equal topic keys stays.
        for (file, entries) in files.into_iter().rev() {
            changes.push((key(FILE, &[file]), encode(&entries.info)?));
            for ((feed, bucket), slots) in entries.runs {
                changes.push((key(RUN, &[feed, bucket, file]), encode(&slots)?));
            }
            for (key, slot) in entries.topics {
                changes.push((key, encode(&(file, slot))?));
            }
        }
        changes.sort_by(|a, b| a.0.cmp(&b.0));
        changes.dedup_by(|a, b| a.0 == b.0);
        self.0.update(changes)
    }

    pub(crate) fn remove_files(self, files: &[FileId]) -> io::Result<()> {
        self.remove(files.iter().map(|file| key(FILE, &[*file])).collect())
    }

    pub(crate) fn remove(self, mut keys: Vec<Vec<u8>>) -> io::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        keys.sort_unstable();
        self.0.update(keys.into_iter().map(|key| (key, None)).collect())
    }

    /// The runs of the bucket with this address, oldest file first.
    pub(crate) fn bucket(self, Address { feed, position }: Address) -> io::Result<Vec<Run>> {
        let bucket = position / BUCKET_LEN;
        self.0
            .scan(&key(RUN, &[feed, bucket]), &key(RUN, &[feed, bucket + 1]), Order::Ascending, usize::MAX)?
            .iter()
            .map(run)
            .collect()
    }

    /// The first position of the feed's next bucket after that of `address` that has any entry.
    pub(crate) fn next_bucket(self, Address { feed, position }: Address) -> io::Result<Option<u64>> {
        let pairs = self.0.scan(
            &key(RUN, &[feed, position / BUCKET_LEN + 1]),
            &key(RUN, &[feed, u64::MAX]),
            Order::Ascending,
            1,
        )?;
        pairs.first().map(|pair| Ok(run(pair)?.bucket * BUCKET_LEN)).transpose()
    }

    /// Visits the runs of every bucket, oldest file first.
    pub(crate) fn for_each_bucket(self, mut visit: impl FnMut(&[Run]) -> io::Result<()>) -> io::Result<()> {
        let (mut from, mut bucket) = (vec![RUN], Vec::<Run>::new());
        loop {
            let pairs = self.0.scan(&from, &[RUN + 1], Order::Ascending, PAGE)?;
            for pair in &pairs {
                let run = run(pair)?;
                if bucket.last().is_some_and(|last| (last.feed, last.bucket) != (run.feed, run.bucket)) {
                    visit(&bucket)?;
                    bucket.clear();
                }
                bucket.push(run);
            }
            match pairs.last() {
                Some((last, _)) if pairs.len() == PAGE => from = [last.as_slice(), &[0]].concat(),
                _ => return visit(&bucket),
            }
        }
    }
}

pub(crate) fn key(kind: u8, parts: &[u64]) -> Vec<u8> {
    std::iter::once(kind).chain(parts.iter().flat_map(|part| part.to_be_bytes())).collect()
}

pub(crate) fn parts<const N: usize>(key: &[u8]) -> io::Result<[u64; N]> {
    let (chunks, _) = key.get(1..).unwrap_or_default().as_chunks::<8>();
    let chunks: &[[u8; 8]; N] = chunks.try_into().map_err(|_| damaged("malformed index key"))?;
    Ok(chunks.map(u64::from_be_bytes))
}

fn run((key, value): &Pair) -> io::Result<Run> {
    let [feed, bucket, file] = parts(key)?;
    Ok(Run { feed, bucket, file, slots: decode(value)? })
}

fn encode(value: &impl Serialize) -> io::Result<Option<Vec<u8>>> {
    postcard::to_stdvec(value).map(Some).map_err(io::Error::other)
}

pub(crate) fn decode<T: DeserializeOwned>(value: &[u8]) -> io::Result<T> {
    postcard::from_bytes(value).map_err(|_| damaged("malformed index value"))
}
