//! The disk and the memory of the store are counted and bounded.

use state::BY_TOPIC;

use super::*;

const STREAM: FeedId = BY_TOPIC | 1;

fn retained(positions: Range<u64>) -> Needed {
    Needed::new(vec![FeedRange { feed: STREAM, positions }], ALL_SEEN)
}

/// Allocated space: fjall's journal is a sparse file.
fn allocated(dir: &Path) -> u64 {
    let of_entry = |entry: std::io::Result<std::fs::DirEntry>| {
        let entry = entry.expect("an entry");
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => allocated(&entry.path()),
            found => {
                found.map_or(0, |file| file.len().min(std::os::unix::fs::MetadataExt::blocks(&file) * 512))
            }
        }
    };
    std::fs::read_dir(dir).expect("a directory").map(of_entry).sum()
}

#[test]
fn the_index_is_counted_and_shrinks_with_the_records() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = MessageStore::open(dir.path()).expect("a store");
    for positions in [0..18_000, 18_000..20_000] {
        positions.for_each(|at| store.append(record_at(at, &[(STREAM, at)], "x")));
        store.flush().expect("a flush");
    }
    store.recover();
    let (before, full_index) = (store.disk_bytes(), store.index_bytes());
    assert!(full_index > before / 5, "{full_index} of {before}");
    assert!(before.abs_diff(allocated(dir.path())) < before / 20);

    // All in one segment of the topic index.
    let Collected { live_bytes, .. } =
        store.collect_all(&retained(18_000..20_000), Compaction::Cheap, false).expect("a pass");
    assert!(store.index_bytes() < full_index / 5, "{} of {full_index}", store.index_bytes());
    assert!(allocated(dir.path()) < before / 6);
    assert!(
        live_bytes.abs_diff(store.disk_bytes()) < live_bytes / 4,
        "{live_bytes} of {}",
        store.disk_bytes()
    );
    assert_eq!(store.missing(&retained(18_000..20_000)).expect("an index").records(), 0);
    let found = store.find_topic(STREAM, "a/b", 0..20_000, Order::Ascending, usize::MAX).expect("an index");
    assert_eq!(found.expect("a verified store").hits.len(), 2_000);
}

fn append_mib(store: &MessageStore, offsets: Range<u64>) {
    let message = record_at(0, &[], &"x".repeat(1 << 20)).message.clone();
    for at in offsets {
        store.append(Arc::new(Record {
            message: message.clone(),
            ..Record::clone(&record_at(at, &[(1, at)], ""))
        }));
    }
}

#[test]
fn the_log_waits_for_a_slow_disk_and_for_a_failing_one_only_when_memory_is_short() {
    let volume = MemoryVolume::default();
    let store = MessageStore::in_memory(&volume, FILE_BYTES).expect("a store");
    store.set_memory_limit(300 << 20);
    append_mib(&store, 0..33);
    assert!(store.is_overrun() && !store.must_wait(false), "local publishers are refused first");
    append_mib(&store, 33..41);
    assert!(store.must_wait(false) && store.must_wait(true));
    assert!((41 << 20..46 << 20).contains(&store.unwritten_memory()));
    store.flush_full().expect("a flush");
    assert!(!store.must_wait(true) && volume.files().len() == 8, "one flush writes a batch");

    volume.set_full(true);
    store.flush_full().expect_err("a full disk");
    append_mib(&store, 41..100);
    assert!(!store.must_wait(false), "cuts must get through");
    append_mib(&store, 100..150);
    assert!(store.must_wait(false));
    assert!(!store.must_wait(true) && !store.must_wait(false), "a node starts, and can then cut");
}

#[test]
fn small_records_are_bounded_by_their_memory() {
    let store = MessageStore::default();
    store.set_memory_limit(200 << 20);
    let appended = (0..).take_while(|_| !store.must_wait(false)).map(|at| store.append(record(at))).count();
    assert!(appended < 150_000 && store.bytes() < 8 << 20);
}

#[test]
fn writers_are_slowed_down_above_the_ceiling_and_paced_by_the_collection() {
    let store = in_memory(&MemoryVolume::default());
    write(&store, 0..100);
    store.set_ceiling(store.disk_bytes());
    assert!(!store.is_congested() && store.pace_writers().is_none());
    write(&store, 100..200);
    assert!(store.is_congested() && !store.must_wait(false));
    let step = store.pace_writers();
    assert!(!store.must_wait(false));
    append(&store, 200..210);
    assert!(store.must_wait(false));
    drop(step);
    assert!(!store.must_wait(false));
}

#[test]
fn a_pass_frees_space_in_bounded_steps_while_records_are_written() {
    let store = in_memory(&MemoryVolume::default());
    write(&store, 0..3_000);
    let before = store.bytes();
    let thirds = |end: u64| Needed::new(vec![FeedRange { feed: 2, positions: 0..end / 3 }], end);
    assert!(store.collect(&thirds(3_000), Compaction::Cheap, false).expect("a pass").has_more);
    let (mut end, mut last) = (3_000, store.bytes());
    while store.collect_step().expect("a step") {
        assert!(last.abs_diff(store.bytes()) <= 9 * FILE_BYTES);
        write(&store, end..end + 3);
        (end, last) = (end + 3, store.bytes());
    }
    assert!(end > 3_030 && store.bytes() < before / 2, "{} of {before}", store.bytes());
    assert_complete(&store, &thirds(end));
}

#[test]
fn the_frame_of_a_large_record_takes_no_more_memory_than_its_size() {
    let plain = record_at(0, &[(1, 0), (2, 0)], &"x".repeat(1 << 20));
    let annotation = Some(Box::new(state::Annotation { timestamp_ms: 7, failure: None, date_ms: Some(5) }));
    for record in [Arc::new(Record { annotation, ..Record::clone(&plain) }), plain] {
        let mut frame = Vec::new();
        crate::unwritten::Content::Shared(record).write_frame(&mut frame).expect("a frame");
        assert!(frame.capacity() < frame.len() * 11 / 10, "{} for {} bytes", frame.capacity(), frame.len());
    }
}
