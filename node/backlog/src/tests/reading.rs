//! Appends, flushes and reads, and the format of the files.

use util::fixture::first_format;

use super::*;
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
