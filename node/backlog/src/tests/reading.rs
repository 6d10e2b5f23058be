//! Appends, flushes and reads, and the format of the files.

use std::collections::{BTreeMap, VecDeque};

use proptest::prelude::*;
use util::fixture::first_format;

use super::*;
use crate::buffer::{Buffer, UNINDEXED_TARGETS_MAX};
use crate::disk::Disk as _;

#[test]
fn records_are_read_from_the_buffer_and_from_files_across_buckets_and_restarts() {
    let (volume, dir) = (MemoryVolume::default(), tempfile::tempdir().expect("a directory"));
    let opens: [&dyn Fn() -> Arc<MessageStore>; 2] = [&|| in_memory(&volume), &|| in_directory(dir.path())];
    for open in opens {
        let store = open();
        append(&store, 0..400);
        assert_complete(&store, &needed(0..400));
        store.flush_full().expect("a flush");
        assert_complete(&store, &needed(0..400));
        store.flush().expect("a flush");
        let bytes = store.bytes();
        append(&store, 400..410);
        assert_complete(&store, &needed(0..410));
        drop(store);
        // The log has the rest.
        let store = open();
        assert_eq!(store.missing(&needed(0..410)).expect("an index"), needed(400..410));
        assert!(is_readable(&store, &needed(0..400)) && store.bytes() == bytes);
        assert!(store.take_suspicion() && !store.take_suspicion());
        assert!(store.read(1, 400..401, 0).is_err() && store.take_suspicion());
    }
}

#[test]
fn records_around_the_size_that_is_encoded_early_are_stored_whole() {
    let store = MessageStore::default();
    let annotated = |at| {
        let record = record_at(at, &[(1, at)], &"x".repeat(1_950 + at as usize));
        let date_ms = (at % 2 == 1).then_some(1_800_000_000_000);
        let annotation = Some(Box::new(state::Annotation { timestamp_ms: u64::MAX, failure: None, date_ms }));
        Arc::new(Record { annotation, ..Record::clone(&record) })
    };
    let records: Vec<_> = (0..120).map(annotated).collect();
    store.append_all(&mut records.iter());
    assert_eq!([&records[0], &records[119]].map(Arc::strong_count), [1, 2], "only large ones are shared");
    for place in ["in the buffer", "in a file"] {
        assert!(read_all(&store, 1, 0..120).expect("records") == records, "{place}");
        store.flush().expect("a flush");
    }
}

#[test]
fn records_that_straddle_the_writes_of_a_file_are_stored_whole() {
    let store = MessageStore::default();
    let payload_bytes = |at| if at == 700 { 400_000 } else { 333 };
    let records: Vec<_> =
        (0..1_500).map(|at| record_at(at, &[(1, at)], &"x".repeat(payload_bytes(at)))).collect();
    store.append_all(&mut records.iter());
    store.flush().expect("a flush");
    assert!(read_all(&store, 1, 0..1_500).expect("records") == records);
}

#[test]
fn a_read_is_bounded_by_bytes_but_has_at_least_one_record() {
    let store = MessageStore::default();
    append(&store, 0..100);
    for _ in ["in the buffer", "in a file"] {
        assert_eq!(store.read(1, 5..100, 0).expect("a record"), [record(5)]);
        assert!((2..10).contains(&store.read(1, 5..100, 200).expect("records").len()));
        store.flush().expect("a flush");
    }
}

#[test]
fn the_newest_record_with_an_address_wins() {
    let volume = MemoryVolume::default();
    // One record fills a file, so that each flush separates two copies.
    let copy = |position, payload: &str| record_at(position, &[(1, position)], &payload.repeat(2_000));
    let store = in_memory(&volume);
    store.append(copy(0, "a"));
    store.append(copy(0, "b"));
    for _ in 0..3 {
        assert!(read_all(&store, 1, 0..1).expect("a record") == [copy(0, "b")]);
        store.flush_full().expect("a flush");
    }
    write(&store, 1..4);
    let (newer, newest) = (record_at(2, &[(1, 2)], "newer"), record_at(2, &[(1, 2)], "newest"));
    store.append(newer);
    store.append(newest.clone());
    let check = |store: &MessageStore| {
        assert_eq!(read_all(store, 1, 1..4).expect("records"), [record(1), newest.clone(), record(3)]);
    };
    check(&store);
    store.flush().expect("a flush");
    check(&store);
    store.collect_all(&needed(0..4), Compaction::Thorough, false).expect("a collection");
    check(&store);
    volume.lose_index(|| true);
    check(&in_memory(&volume));
}

#[test]
fn a_full_disk_leaves_records_in_the_buffer() {
    let volume = MemoryVolume::default();
    let store = in_memory(&volume);
    append(&store, 0..100);
    volume.set_full(true);
    assert!(store.flush().is_err());
    assert_complete(&store, &needed(0..100));
    volume.set_full(false);
    store.flush().expect("a flush");
    assert_complete(&in_memory(&volume), &needed(0..100));
}

/// It came with feature level 12.
#[test]
fn a_message_file_is_read_as_it_was_first_written() {
    let volume = MemoryVolume::default();
    write(&in_memory(&volume), 0..2);
    let now = volume.read(0, 0, usize::MAX).expect("a file");
    for (_, kept) in first_format("messages.hex", &[("file".to_owned(), now)]) {
        let volume = MemoryVolume::default();
        volume.write(0, &kept).expect("room");
        assert_eq!(read_all(&in_memory(&volume), 1, 0..2).expect("records"), [record(0), record(1)]);
    }
}

#[test]
fn one_read_returns_scattered_records_up_to_the_first_that_is_missing() {
    let store = MessageStore::default();
    (0..200).step_by(2).for_each(|offset| store.append(record(offset)));
    store.flush().expect("a flush");
    append(&store, 200..210);
    let read = |positions: &[u64]| -> std::io::Result<Vec<u64>> {
        Ok(store.try_read_each(1, positions, 1 << 20)?.iter().map(|record| record.offset).collect())
    };
    assert_eq!(read(&[2, 4, 40, 41, 42]).expect("from a file"), [2, 4, 40]);
    assert_eq!(read(&[126, 128]).expect("one bucket"), [126]);
    assert_eq!(read(&[198, 200]).expect("up to the buffer"), [198]);
    assert_eq!(read(&[201, 205, 210]).expect("from the buffer"), [201, 205]);
    assert!(read(&[3, 4]).is_err());
}

#[test]
fn interleaved_feeds_are_read_with_one_lookup_per_bucket_and_one_read_per_file() {
    const FEEDS: u64 = 50;
    let volume = MemoryVolume::default();
    let store = MessageStore::in_memory(&volume, 1 << 20).expect("a store");
    let payload = "x".repeat(200);
    let record = |feed, position| record_at(position * FEEDS + feed, &[(feed, position)], &payload);
    for position in 0..100 {
        (0..FEEDS).for_each(|feed| store.append(record(feed, position)));
        if position % 25 == 24 {
            store.flush().expect("a flush");
        }
    }
    for feed in 0..FEEDS {
        let expected: Vec<_> = (0..100).map(|position| record(feed, position)).collect();
        assert!(store.read(feed, 0..100, 1 << 20).expect("records") == expected);
        let reads = volume.take_reads();
        assert!(reads.len() == 4 && reads.iter().all(|len| *len < 25 * 250), "{reads:?}");
    }
}

#[test]
fn a_feed_that_shares_records_stays_sequential_and_a_sparse_one_skips_the_gaps() {
    const SHARED: FeedId = 100;
    let volume = MemoryVolume::default();
    let store = MessageStore::in_memory(&volume, 1 << 20).expect("a store");
    let payload = "x".repeat(1_000);
    // As for a stream beside the backlogs of 40 sessions. The last of every 41 records is only in the stream.
    let record = |offset| {
        let places = [(offset % 41, offset / 41), (SHARED, offset)];
        record_at(offset, &places[usize::from(offset % 41 == 40)..], &payload)
    };
    (0..128).for_each(|offset| store.append(record(offset)));
    store.flush().expect("a flush");
    assert!(
        store.read(SHARED, 0..128, 1 << 20).expect("records") == (0..128).map(record).collect::<Vec<_>>()
    );
    assert_eq!(volume.take_reads().len(), 1);
    assert!(store.read(7, 0..3, 1 << 20).expect("records") == [7, 48, 89].map(record));
    assert!(volume.take_reads().iter().sum::<usize>() < 3 * 1_100);
}

#[test]
fn a_read_across_files_ends_at_the_first_damaged_record() {
    for damaged in 1..6 {
        let volume = MemoryVolume::default();
        let store = in_memory(&volume);
        let record = |position| record_at(position, &[(1, position)], "x");
        for file in 0..3 {
            (2 * file..2 * file + 2).for_each(|position| store.append(record(position)));
            store.flush().expect("a flush");
        }
        volume.damage(volume.files()[damaged as usize / 2], |bytes| {
            let at = if damaged % 2 == 0 { 20 } else { bytes.len() - 1 };
            bytes[at] ^= 1;
        });
        assert_eq!(
            store.read(1, 0..6, 1 << 20).expect("records"),
            (0..damaged).map(record).collect::<Vec<_>>()
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    /// The index is built lazily, so removals meet both indexed and unindexed records.
    #[test]
    fn the_buffer_finds_the_newest_copy_whenever_it_is_read(
        steps in prop::collection::vec((0..8u8, 0..12u64), 0..100),
    ) {
        let (mut buffer, mut model) = (Buffer::default(), VecDeque::new());
        for (offset, (kind, n)) in (0..).zip(steps) {
            match kind {
                0..=3 => {
                    // Wide enough that a few of them exceed the bound.
                    let feeds = if n == 0 && kind == 0 { UNINDEXED_TARGETS_MAX as u64 / 2 + 1 } else { 1 };
                    let places: Vec<_> = (0..feeds).map(|feed| (feed, n)).collect();
                    model.push_back(record_at(offset, &places, ""));
                    buffer.push(&model[model.len() - 1]);
                }
                4 => {
                    buffer.remove_oldest(n as usize / 4);
                    model.drain(..model.len().min(n as usize / 4));
                }
                5 => {
                    buffer.retain(|keys| keys.addresses[0].position != n);
                    model.retain(|record| record.targets[0].at.messages != n);
                }
                _ => {
                    let newest: BTreeMap<_, _> = model.iter().map(|r| (r.targets[0].at.messages, r.offset)).collect();
                    for position in 0..12 {
                        let found = buffer.index().read_each(0, &[position], 0).pop();
                        let found = found.map(|content| content.into_record().expect("a record").offset);
                        prop_assert_eq!(found, newest.get(&position).copied());
                    }
                }
            }
        }
        buffer.remove_oldest(model.len());
        prop_assert_eq!((buffer.bytes(), buffer.index().addresses().count()), (0, 0));
    }
}
