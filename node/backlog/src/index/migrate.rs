//! Converts the index of version 0.2 and earlier, which has a key per run. A rebuild would read every message.
//!
//! ```text
//! 2 │ feed │ bucket │ file   → `Vec<Slot>`
//! ```
//!
//! After a rollback, those versions find the index incomplete, and rebuild it.

use std::collections::BTreeMap;
use std::io;

use state::Address;

use super::page::Cell;
use super::{BUCKET_LEN, Index, Run, SCAN_KEYS, Slot, after, decode, parts};
use crate::disk::Order;

const RUN: u8 = 2;

/// Returns whether there was anything to convert. Each step is atomic, so the next start resumes after an interruption.
pub(crate) fn migrate(index: Index<'_>) -> io::Result<bool> {
    let mut from = vec![RUN];
    loop {
        let pairs = index.disk.scan(&from, &[RUN + 1], Order::Ascending, 2 * SCAN_KEYS)?;
        let Some((last, _)) = pairs.last() else { return Ok(from != [RUN]) };
        from = after(last);
        let (mut cells, mut changes) = (BTreeMap::<Cell, Vec<Run>>::new(), Vec::new());
        for (key, value) in pairs {
            let [feed, bucket, file] = parts(&key)?;
            let run = Run { feed, bucket, file, slots: decode::<Vec<Slot>>(&value)?.into() };
            cells.entry(Cell::of(Address { feed, position: bucket * BUCKET_LEN })).or_default().push(run);
            changes.push((key, None));
        }
        changes.extend(cells.into_iter().map(|(cell, runs)| cell.page(&runs)));
        index.update(changes)?;
    }
}
