//! The store from outside: records in; reads, collections and repairs out.

mod collecting;
mod directory;
mod fleet;
mod reading;
mod recovering;
mod repairing;
mod topics;
mod upkeep;
mod usage;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use mqtt::{Message, QoS};
use state::{FeedId, FeedRange, Needed, Record, RecordSource as _, Size, Target};

use super::*;
use crate::directory::Directory;

const FILE_BYTES: u64 = 2_000;
/// Beyond the offset of every record.
const ALL_SEEN: u64 = u64::MAX;

impl MessageStore {
    /// A pass with all its steps.
    fn collect_all(
        &self,
        needed: &Needed,
        compaction: Compaction,
        keep_damaged: bool,
    ) -> std::io::Result<Collected> {
        let collected = self.collect(needed, compaction, keep_damaged)?;
        while self.collect_step()? {}
        Ok(collected)
    }
}

/// A record at these positions of these feeds.
fn record_at(offset: u64, places: &[(FeedId, u64)], payload: &str) -> Arc<Record> {
    let target =
        |&(feed, messages): &(FeedId, u64)| Target { feed, at: Size { messages, bytes: 9 * messages } };
    let message = Message {
        content: mqtt::Content::new("a/b", payload.as_bytes(), &[], "p"),
        qos: QoS::AtLeastOnce,
        retain: false,
        expires_at_ms: 0,
    };
    let (targets, message) = (places.iter().map(target).collect(), Arc::new(message));
    Arc::new(Record { offset, received_ms: 1_000 + offset, targets, message, annotation: None })
}

/// Feed 1 has every record, and feed 2 every third.
fn record(offset: u64) -> Arc<Record> {
    let places = [(1, offset), (2, offset / 3)];
    record_at(offset, &places[..if offset.is_multiple_of(3) { 2 } else { 1 }], &offset.to_string())
}

fn append(store: &MessageStore, offsets: Range<u64>) {
    offsets.for_each(|offset| store.append(record(offset)));
}

fn write(store: &MessageStore, offsets: Range<u64>) {
    append(store, offsets);
    store.flush().expect("a flush");
}

/// What both feeds have of these records.
fn needed(offsets: Range<u64>) -> Needed {
    let thirds = offsets.start.div_ceil(3)..offsets.end.div_ceil(3);
    Needed::new(
        vec![FeedRange { feed: 1, positions: offsets }, FeedRange { feed: 2, positions: thirds }],
        ALL_SEEN,
    )
}

fn in_memory(volume: &MemoryVolume) -> Arc<MessageStore> {
    Arc::new(MessageStore::in_memory(volume, FILE_BYTES).expect("a store"))
}

fn in_directory(dir: &Path) -> Arc<MessageStore> {
    let disk = Box::new(Directory::open(dir).expect("a directory"));
    Arc::new(MessageStore::new(disk, FILE_BYTES).load().expect("a store"))
}

fn scrub(store: &MessageStore) {
    std::iter::successors(store.scrub(None), |file| store.scrub(Some(*file))).for_each(drop);
}

fn read_all(
    store: &MessageStore,
    feed: FeedId,
    mut positions: Range<u64>,
) -> std::io::Result<Vec<Arc<Record>>> {
    let mut all = Vec::new();
    while !positions.is_empty() {
        let records = store.read(feed, positions.clone(), 1_000)?;
        assert!((1..=positions.end - positions.start).contains(&(records.len() as u64)));
        positions.start += records.len() as u64;
        all.extend(records);
    }
    Ok(all)
}

/// Whether all needed records can be read. Panics at one that differs from [`record`].
fn is_readable(store: &MessageStore, needed: &Needed) -> bool {
    needed.ranges().iter().all(|FeedRange { feed, positions }| {
        let Ok(records) = read_all(store, *feed, positions.clone()) else { return false };
        for (position, read) in positions.clone().zip(records) {
            let written = record(if *feed == 1 { position } else { 3 * position });
            assert_eq!((read.offset, &read.message), (written.offset, &written.message));
        }
        true
    })
}

#[track_caller]
fn assert_complete(store: &MessageStore, needed: &Needed) {
    assert_eq!(store.missing(needed).expect("an index").ranges(), []);
    assert!(is_readable(store, needed));
}
