//! Transient I/O errors lose nothing, and the store recovers from them while it runs.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::*;
use crate::disk::{Disk, Pair};

const EIO: i32 = 5;
const EACCES: i32 = 13;
const EMFILE: i32 = 24;
const ENOSPC: i32 = 28;

#[derive(Default)]
struct Plan {
    calls: u64,
    /// These calls fail with `errno`,
    failing: Range<u64>,
    /// and every read of this file.
    unreadable: Option<FileId>,
    errno: i32,
    /// Writes fail beyond this total size of the files.
    capacity_bytes: Option<u64>,
    after_remove: Option<Arc<dyn Fn(FileId) + Send + Sync>>,
}

#[derive(Clone, Default)]
struct Flaky(MemoryVolume, Arc<Mutex<Plan>>);

impl Flaky {
    fn call(&self) -> io::Result<&MemoryVolume> {
        let mut plan = self.1.lock();
        plan.calls += 1;
        if plan.failing.contains(&plan.calls) {
            Err(io::Error::from_raw_os_error(plan.errno))
        } else {
            Ok(&self.0)
        }
    }

    fn open(&self) -> io::Result<MessageStore> {
        MessageStore::new(Box::new(self.clone()), FILE_BYTES).load()
    }
}

impl Disk for Flaky {
    fn list(&self) -> io::Result<Vec<(FileId, u64)>> {
        self.call()?.list()
    }

    fn read(&self, file: FileId, at: u64, len: usize) -> io::Result<Vec<u8>> {
        let Plan { unreadable, errno, .. } = *self.1.lock();
        if unreadable == Some(file) {
            return Err(io::Error::from_raw_os_error(errno));
        }
        self.call()?.read(file, at, len)
    }

    fn write(&self, file: FileId, bytes: &[u8]) -> io::Result<()> {
        let used_bytes: u64 = self.0.list()?.iter().map(|(_, len)| len).sum();
        if self.1.lock().capacity_bytes.is_some_and(|capacity| used_bytes + bytes.len() as u64 > capacity) {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        self.call()?.write(file, bytes)
    }

    fn remove(&self, file: FileId) -> io::Result<()> {
        self.call()?.remove(file)?;
        let hook = self.1.lock().after_remove.clone();
        hook.into_iter().for_each(|hook| hook(file));
        Ok(())
    }

    fn describe(&self, file: FileId) -> String {
        self.0.describe(file)
    }

    fn scan(&self, from: &[u8], to: &[u8], order: Order, limit: usize) -> io::Result<Vec<Pair>> {
        self.call()?.scan(from, to, order, limit)
    }

    fn update(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        self.call()?.update(changes)
    }

    fn read_checkpoint(&self) -> io::Result<Vec<u8>> {
        self.call()?.read_checkpoint()
    }

    fn write_checkpoint(&self, bytes: &[u8]) -> io::Result<()> {
        self.call()?.write_checkpoint(bytes)
    }

    fn reset_index(&self) -> io::Result<()> {
        self.call()?.reset_index()
    }

    fn check_writable(&self, len: usize) -> io::Result<()> {
        self.call()?.check_writable(len)
    }
}

fn with_records(offsets: Range<u64>) -> Flaky {
    let disk = Flaky::default();
    write(&in_memory(&disk.0), offsets);
    disk
}

/// Starts without an index, and then flushes, checks, collects, reads and scrubs. Errors are ignored, as by a node that
/// tries again later. Returns how many calls that took.
fn survives(failing: Range<u64>, errno: i32) -> u64 {
    let (disk, needed) = (with_records(0..100), needed(70..150));
    disk.0.lose_index(|| true);
    *disk.1.lock() = Plan { failing: failing.clone(), errno, ..Plan::default() };
    let store = std::iter::repeat_with(|| disk.open()).find_map(Result::ok).expect("endless");
    append(&store, 100..150);
    drop((store.flush(), store.missing(&needed)));
    drop(store.collect_all(&needed, Compaction::Thorough, false));
    is_readable(&store, &needed);
    store.scrub(None);
    let probe = store.probe(&needed);
    assert!(
        probe.missing.records() == 0 || probe.doubt.is_some(),
        "{failing:?}: errno {errno} is taken for a loss"
    );

    let calls = std::mem::take(&mut *disk.1.lock()).calls;
    store.recover();
    store.flush().expect("a flush");
    assert_complete(&store, &needed);
    store.collect_all(&needed, Compaction::Thorough, false).expect("a collection");
    assert_eq!(store.fault(), None, "{failing:?}, errno {errno}");
    assert_eq!(store.bytes(), disk.0.list().expect("files").iter().map(|(_, len)| len).sum::<u64>());
    assert!(store.try_read(1, 0..1, 0).is_err(), "{failing:?}, errno {errno}: garbage is left");
    assert_complete(&in_memory(&disk.0), &needed);
    calls
}

#[test]
fn a_failure_of_any_disk_operation_loses_nothing_and_is_recovered() {
    let calls = survives(0..0, 0);
    for (first, errno) in (1..=calls).flat_map(|first| [(first, EIO), (first, ENOSPC)]) {
        for count in [1, 2, 12] {
            survives(first..first + count, errno);
        }
    }
}

#[test]
fn an_unreadable_file_is_reported_and_kept_and_read_again_once_it_is_fixed() {
    for errno in [EIO, EACCES, EMFILE] {
        for (has_index, restarts) in [(true, false), (true, true), (false, false), (false, true)] {
            let (disk, needed) = (with_records(0..150), needed(0..150));
            disk.0.lose_index(|| !has_index);
            *disk.1.lock() = Plan { unreadable: Some(1), errno, ..Plan::default() };
            let mut store = disk.open().expect("a store");
            assert!(!is_readable(&store, &needed));
            assert!(store.missing(&needed).expect("an index").records() > 0);
            assert!(matches!(store.fault(), Some(StoreFault::Read { .. })));
            assert!(store.probe(&needed).doubt.is_some());
            let collected = store.collect_all(&needed, Compaction::Thorough, false).expect("a collection");
            let unreadable_bytes = disk.0.read(1, 0, usize::MAX).expect("a file").len() as u64;
            assert!(
                has_index || collected.live_bytes + unreadable_bytes <= store.bytes(),
                "it counts as live"
            );

            disk.1.lock().unreadable = None;
            if restarts {
                store = disk.open().expect("a store");
            }
            store.take_suspicion();
            store.recover();
            assert!(restarts || store.take_suspicion(), "the missing records are checked again");
            assert_eq!(store.fault(), None);
            assert!(is_readable(&store, &needed));
            assert_complete(&store, &needed);
        }
    }
}

#[test]
fn reading_a_file_while_it_is_collected_reports_no_damage() {
    let disk = with_records(0..150);
    let store = Arc::new(disk.open().expect("a store"));
    assert_complete(&store, &needed(0..150));
    let reader = Arc::downgrade(&store);
    disk.1.lock().after_remove = Some(Arc::new(move |file| {
        let store = reader.upgrade().expect("it is collecting");
        assert_eq!(store.scrub(file.checked_sub(1)), Some(file));
        store.try_read(1, 0..1, 0).expect_err("the first file is deleted first");
    }));
    store.collect_all(&needed(140..150), Compaction::Thorough, false).expect("a collection");
    assert!(store.is_verified() && !disk.0.files().contains(&0));
}

#[test]
fn a_file_that_is_copied_back_in_pieces_is_picked_up_without_a_restart() {
    for restarts in [false, true] {
        let (Flaky(volume, _), needed) = (with_records(0..150), needed(0..150));
        let (mut store, content) = (in_memory(&volume), volume.read(1, 0, usize::MAX).expect("a file"));
        volume.lose_file(1);
        if restarts {
            store = in_memory(&volume);
        }
        let probe = store.probe(&needed);
        assert_eq!((probe.missing, probe.doubt), (store.missing(&needed).expect("an index"), None));
        for len in [0, content.len() / 2, content.len()] {
            assert!(store.missing(&needed).expect("an index").records() > 0);
            store.collect_all(&needed, Compaction::Thorough, !store.is_verified()).expect("a collection");
            volume.write(1, &content[..len]).expect("a copy");
        }
        assert_complete(&store, &needed);
        assert_complete(&in_memory(&volume), &needed);
    }
}

#[test]
fn a_file_that_is_replaced_by_another_of_the_same_size_is_reported() {
    let (volume, in_feed) = (MemoryVolume::default(), |at| record_at(at, &[(1, at)], "same size"));
    let store = in_memory(&volume);
    for offsets in [20..24, 24..28] {
        offsets.for_each(|offset| store.append(in_feed(offset)));
        store.flush().expect("a flush");
    }
    let other = volume.read(1, 0, usize::MAX).expect("a file");
    assert_eq!(volume.read(0, 0, usize::MAX).expect("a file").len(), other.len());
    volume.write(0, &other).expect("a copy");
    store.read(1, 20..21, 0).expect_err("another record is in its place");
    let needed = Needed::new(vec![FeedRange { feed: 1, positions: 20..28 }], ALL_SEEN);
    assert_eq!(
        store.missing(&needed).expect("an index").ranges(),
        [FeedRange { feed: 1, positions: 20..24 }]
    );
}

#[test]
fn any_flipped_bit_costs_at_most_one_record_even_without_the_index() {
    let needed = Needed::new(vec![FeedRange { feed: 1, positions: 0..4 }], ALL_SEEN);
    let intact = MemoryVolume::default();
    let store = in_memory(&intact);
    for (position, date_ms) in [(0, None), (1, Some(5))] {
        let annotation = Some(Box::new(state::Annotation { timestamp_ms: 7, failure: None, date_ms }));
        store.append(Arc::new(Record { annotation, ..Record::clone(&record(position)) }));
    }
    write(&store, 2..4);
    let content = intact.read(0, 0, usize::MAX).expect("a file");
    for bit in 0..content.len() * 8 {
        let volume = MemoryVolume::default();
        volume.write(0, &content).expect("a copy");
        volume.damage(0, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        assert!(in_memory(&volume).missing(&needed).expect("an index").records() <= 1, "bit {bit}");
    }
}

#[test]
fn the_last_free_space_is_left_to_compaction() {
    let (Flaky(volume, _), has_headroom) = (with_records(0..100), Arc::new(AtomicBool::new(false)));
    let store = MessageStore::in_memory(&volume, FILE_BYTES).expect("a store").with_headroom({
        let has_headroom = has_headroom.clone();
        move || has_headroom.load(Ordering::Relaxed)
    });
    append(&store, 100..101);
    store.flush().expect("a snapshot may write a partial file");
    append(&store, 101..300);
    assert_eq!(store.flush().map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
    store.recover();
    assert!(matches!(store.fault(), Some(StoreFault::Write { .. })));
    store.collect_all(&needed(299..300), Compaction::Cheap, false).expect("a collection");
    assert!(store.bytes() < 200);
    has_headroom.store(true, Ordering::Relaxed);
    store.recover();
    assert_eq!(store.fault(), None);
}

#[test]
fn a_compaction_frees_space_with_less_room_than_a_file_takes() {
    let thirds = Needed::new(vec![FeedRange { feed: 2, positions: 0..300 }], ALL_SEEN);
    for compaction in [Compaction::Cheap, Compaction::Thorough, Compaction::Exhaustive] {
        for free_bytes in [FILE_BYTES / 2, FILE_BYTES * 3 / 4] {
            let disk = with_records(0..900);
            let store = disk.open().expect("a store").with_headroom(|| false);
            let before = store.bytes();
            disk.1.lock().capacity_bytes = Some(before + free_bytes);
            store.collect_all(&thirds, compaction, false).expect("every step fits");
            assert!(store.bytes() < before * 2 / 5, "{compaction:?}: {} of {before}", store.bytes());
            assert_complete(&store, &thirds);
        }
    }
}

#[test]
fn a_checkpoint_does_not_take_the_last_free_space() {
    let Flaky(volume, _) = with_records(0..150);
    let before = volume.read_checkpoint().expect("a checkpoint");
    let store = MessageStore::in_memory(&volume, FILE_BYTES).expect("a store").with_headroom(|| false);
    store.collect_all(&needed(140..150), Compaction::Cheap, false).expect("a collection");
    assert!(!volume.files().contains(&0));
    assert_eq!(volume.read_checkpoint().expect("a checkpoint"), before);
    assert_complete(&in_memory(&volume), &needed(140..150));
}

/// A directory in the place of a future table fails the write that creates it, in the worker or in an ingestion.
#[test]
fn the_index_is_compacted_again_after_its_worker_has_failed() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, tables) = (in_directory(dir.path()), dir.path().join("index/keyspaces/1/tables"));
    let ids = || {
        let names =
            std::fs::read_dir(&tables).expect("tables").map(|entry| entry.expect("a table").file_name());
        names.filter_map(|name| name.to_str()?.parse::<u64>().ok()).collect::<Vec<_>>()
    };
    let mut written = 0;
    let mut write_one = || {
        append(&store, written..written + 1);
        written += 1;
        store.flush().is_ok()
    };
    assert!(write_one());
    let is_poisoned = || store.disk.index_failure().is_some_and(|failure| failure.contains("compaction"));
    for attempt in 0.. {
        assert!(attempt < 500, "no compaction has failed");
        // The next id goes to the ingestion, and the one after it to the compaction that this may start.
        let obstacle = tables.join((ids().into_iter().max().expect("a table") + 2).to_string());
        let is_placed = std::fs::create_dir(&obstacle).is_ok();
        let is_written = write_one();
        // Gives the worker time for its compaction.
        let has_failed = is_written && (0..20).any(|_| store.disk.check_writable(0).is_ok() && is_poisoned());
        if is_placed {
            std::fs::remove_dir(obstacle).expect("the obstacle");
        }
        if has_failed || is_poisoned() {
            break;
        }
        if !is_written {
            store.recover();
        }
    }
    store.recover();
    assert!(matches!(store.fault(), Some(StoreFault::Index { .. })));
    (0..60).for_each(|_| assert!(write_one()));
    // Without compactions, each write only adds a table.
    assert!((0..1_000).any(|_| write_one() && ids().len() < 40), "{} tables", ids().len());
    store.recover();
    assert_eq!(store.fault(), None);
    assert_complete(&store, &needed(0..written));
}
