//! Pages: the values that say where records are.
//!
//! ```text
//! page: run…
//! run:  feed within the group u8 │ file │ length of the slots │ `Slot`…   (postcard)
//! ```

use std::io;
use std::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;
use smallvec::SmallVec;
use state::{Address, FeedId};
use xxhash_rust::xxh3::xxh3_64;

use super::{BUCKET_LEN, PAGE, Run, Slot, key, parts};
use crate::disk::{Change, FileId};
use crate::format::damaged;

/// Consecutive feeds that share pages. More would mean fewer keys, but a lookup reads the runs of all.
const GROUP_LEN: u64 = 32;

/// The same bucket of a group of feeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cell {
    pub group: u64,
    pub bucket: u64,
}

impl Cell {
    pub(crate) const ALL: Range<Self> = Self { group: 0, bucket: 0 }..Self { group: u64::MAX, bucket: 0 };

    pub(super) fn of(Address { feed, position }: Address) -> Self {
        Self { group: feed / GROUP_LEN, bucket: position / BUCKET_LEN }
    }

    pub(super) fn of_key(key: &[u8]) -> io::Result<Self> {
        parts(key).map(|[group, bucket, _]| Self { group, bucket })
    }

    pub(crate) fn next(self) -> Self {
        Self { bucket: self.bucket + 1, ..self }
    }

    pub(super) fn key_prefix(self) -> Vec<u8> {
        key(PAGE, &[self.group, self.bucket])
    }

    /// The key ends with the hash of the page, so that a cell can have any number of them without a counter.
    pub(super) fn page(self, runs: &[Run]) -> Change {
        let (mut page, mut slots) = (Vec::with_capacity(16 * runs.len()), Vec::new());
        for run in runs {
            run.slots.iter().for_each(|slot| put(&mut slots, slot));
            put(&mut page, &((run.feed % GROUP_LEN) as u8, run.file, slots.len()));
            page.append(&mut slots);
        }
        (key(PAGE, &[self.group, self.bucket, xxh3_64(&page)]), Some(page))
    }

    /// Appends the runs of a page: those of `only` one feed, or all.
    pub(super) fn read(self, mut page: &[u8], only: Option<FeedId>, runs: &mut Vec<Run>) -> io::Result<()> {
        while !page.is_empty() {
            let (member, file, len): (u8, FileId, usize) = take(&mut page)?;
            let mut encoded = page.split_off(..len).ok_or_else(malformed)?;
            let feed = self.group * GROUP_LEN + u64::from(member);
            if only.is_none_or(|only| only == feed) {
                let mut slots = SmallVec::new();
                while !encoded.is_empty() {
                    slots.push(take::<Slot>(&mut encoded)?);
                }
                runs.push(Run { feed, bucket: self.bucket, file, slots });
            }
        }
        Ok(())
    }
}

/// The changes that remove the runs of deleted files from a page.
pub(crate) fn prune(
    key: Vec<u8>,
    page: &[u8],
    is_deleted: impl Fn(FileId) -> bool,
) -> io::Result<Vec<Change>> {
    let (cell, mut runs) = (Cell::of_key(&key)?, Vec::new());
    cell.read(page, None, &mut runs)?;
    let before = runs.len();
    runs.retain(|run| !is_deleted(run.file));
    Ok(match runs.len() {
        0 => vec![(key, None)],
        left if left < before => vec![(key, None), cell.page(&runs)],
        _ => Vec::new(),
    })
}

fn put(to: &mut Vec<u8>, value: &impl Serialize) {
    to.extend_from_slice(postcard::to_slice(value, &mut [0; 32]).expect("a few varints fit"));
}

fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> io::Result<T> {
    let value;
    (value, *bytes) = postcard::take_from_bytes(bytes).map_err(|_| malformed())?;
    Ok(value)
}

fn malformed() -> io::Error {
    damaged("malformed index page")
}
