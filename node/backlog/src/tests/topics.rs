//! The topic index finds exactly the records that a scan would, or declines.

use state::{Annotation, BY_TOPIC, Failure, FailureReason};
use util::fixture::first_format;

use super::*;
use crate::disk::Disk as _;
use crate::index::TOPIC;

const STREAM: FeedId = BY_TOPIC | 1;
/// Crosses the end of a segment.
const POSITIONS: Range<u64> = (1 << 19) - 150..(1 << 19) + 150;

fn of_stream(position: u64) -> Arc<Record> {
    let record = Record::clone(&record_at(position, &[(STREAM, position)], "x"));
    let message = record.message.with_topic(&format!("room/{}", position % 7));
    let annotation =
        Some(Box::new(Annotation { timestamp_ms: 1_800_000_000_000 + position, ..Annotation::default() }));
    Arc::new(Record { message: Arc::new(message), annotation, ..record })
}

fn retained(positions: Range<u64>) -> Needed {
    Needed::new(vec![FeedRange { feed: STREAM, positions }], ALL_SEEN)
}

/// The last records stay in the write buffer.
fn filled(store: Arc<MessageStore>) -> Arc<MessageStore> {
    let buffered = POSITIONS.end - 40;
    (POSITIONS.start..buffered).for_each(|position| store.append(of_stream(position)));
    store.flush().expect("a flush");
    (buffered..POSITIONS.end).for_each(|position| store.append(of_stream(position)));
    assert_eq!(store.missing(&retained(POSITIONS)).expect("an index").records(), 0);
    store
}

/// The positions of `room/3`, found `max` at a time.
fn search(store: &MessageStore, mut positions: Range<u64>, order: Order, max: usize) -> Option<Vec<u64>> {
    let mut all = Vec::new();
    while !positions.is_empty() {
        let found = store.find_topic(STREAM, "room/3", positions, order, max).expect("an index")?;
        let mut unread = &found.hits[..];
        while !unread.is_empty() {
            let records = store.read_hits(unread, u64::MAX).expect("a record");
            assert!(
                records.iter().zip(unread).all(|(record, hit)| *record == of_stream(hit.address.position))
            );
            unread = &unread[records.len()..];
        }
        all.extend(found.hits.iter().map(|hit| hit.address.position));
        positions = found.rest;
    }
    Some(all)
}

fn expected(positions: Range<u64>) -> Vec<u64> {
    positions.filter(|position| position % 7 == 3).collect()
}

#[test]
fn a_topic_is_found_in_both_directions_across_files_segments_and_the_buffer() {
    let dir = tempfile::tempdir().expect("a directory");
    for store in [in_memory(&MemoryVolume::default()), in_directory(dir.path())].map(filled) {
        for (positions, max) in
            [(POSITIONS, 1), (POSITIONS, 1_000), (POSITIONS.start + 9..POSITIONS.end - 9, 4)]
        {
            let mut wanted = expected(positions.clone());
            assert_eq!(search(&store, positions.clone(), Order::Ascending, max), Some(wanted.clone()));
            wanted.reverse();
            assert_eq!(search(&store, positions, Order::Descending, max), Some(wanted));
        }
    }
}

#[test]
fn a_batch_of_hits_ends_at_its_byte_limit_and_before_a_damaged_record() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = filled(in_directory(dir.path()));
    let found = store.find_topic(STREAM, "room/3", POSITIONS, Order::Ascending, 10).expect("an index");
    let hits = found.expect("a verified store").hits;
    let count = |hits, max_bytes| store.read_hits(hits, max_bytes).map(|records| records.len()).ok();
    assert_eq!((count(&hits, u64::MAX), count(&hits, 0)), (Some(10), Some(1)));

    let mut frame = Vec::new();
    crate::format::encode(&of_stream(hits[6].address.position), &mut frame).expect("encodable");
    assert_eq!(count(&hits, 3 * frame.len() as u64), Some(3));
    for (file, _) in store.disk.list().expect("a directory") {
        let path = store.disk.describe(file);
        let mut bytes = std::fs::read(&path).expect("a file");
        if let Some(at) = bytes.windows(frame.len()).position(|window| window == frame) {
            bytes[at + frame.len() - 1] ^= 1;
            std::fs::write(&path, bytes).expect("a file");
        }
    }
    assert_eq!((count(&hits, u64::MAX), count(&hits[6..], u64::MAX)), (Some(6), None));
    assert!(!store.is_verified());
}

#[test]
fn the_index_is_not_used_while_records_may_be_missing() {
    let volume = MemoryVolume::default();
    drop(filled(in_memory(&volume)));
    let store = in_memory(&volume);
    assert_eq!(search(&store, POSITIONS, Order::Ascending, 9), None, "before the first check");
    let missing = store.missing(&retained(POSITIONS)).expect("an index");
    assert_eq!(search(&store, POSITIONS, Order::Ascending, 9), None, "the write buffer was lost");
    missing
        .ranges()
        .iter()
        .flat_map(|range| range.positions.clone())
        .for_each(|at| store.append(of_stream(at)));
    store.missing(&retained(POSITIONS)).expect("an index");
    assert_eq!(search(&store, POSITIONS, Order::Ascending, 9), Some(expected(POSITIONS)));
    store.suspect();
    assert_eq!(search(&store, POSITIONS, Order::Ascending, 9), None);
}

#[test]
fn a_collection_keeps_the_entries_of_retained_records_and_removes_the_others() {
    let volume = MemoryVolume::default();
    let store = filled(in_memory(&volume));
    store.flush().expect("a flush");
    let entries =
        || volume.scan(&[TOPIC], &[TOPIC + 1], Order::Ascending, usize::MAX).expect("an index").len();
    let rest = POSITIONS.end - 100..POSITIONS.end;
    store.collect_all(&retained(rest.clone()), Compaction::Thorough, false).expect("a collection");
    assert_eq!(search(&store, rest.clone(), Order::Ascending, 9), Some(expected(rest)));
    assert!((100..150).contains(&entries()), "only those of retained records and of their files stay");
    store.collect_all(&retained(0..0), Compaction::Thorough, false).expect("a collection");
    assert_eq!(entries(), 0);
}

/// They came with feature level 13.
#[test]
fn annotations_are_read_as_they_were_first_written() {
    let failure =
        Some(Failure { job: 7, enqueued_ms: 9, attempts: 5, reason: FailureReason::Rejected(0x83) });
    let annotation = Some(Box::new(Annotation { timestamp_ms: 1_800_000_000_000, failure, date_ms: None }));
    let record = Record { annotation, ..Record::clone(&of_stream(1)) };
    let mut now = Vec::new();
    crate::format::encode(&record, &mut now).expect("encodable");
    for (_, kept) in first_format("annotation.hex", &[("frame".to_owned(), now)]) {
        assert_eq!(crate::format::decode(&kept).expect("a frame"), record);
    }
}
