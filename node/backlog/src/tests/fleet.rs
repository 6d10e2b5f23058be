//! The index of many feeds with few records each.

use proptest::prelude::*;

use super::*;
use crate::disk::Disk as _;
use crate::index::{PAGE, key};

/// Messages go to the feeds in a scattered order, and each gets one per round.
fn of_fleet(feeds: u64, offset: u64) -> Arc<Record> {
    record_at(offset, &[(offset * 7_919 % feeds, offset / feeds)], "x")
}

fn needed_of(records: &[Arc<Record>]) -> Needed {
    let addresses = records.iter().map(|record| record.targets[0].address());
    Needed::new(
        addresses.map(|at| FeedRange { feed: at.feed, positions: at.position..at.position + 1 }).collect(),
        ALL_SEEN,
    )
}

/// Reads first, because the check would rebuild a broken index.
#[track_caller]
fn assert_has(store: &MessageStore, records: &[Arc<Record>]) {
    for record in records {
        let at = record.targets[0].address();
        assert_eq!(&store.try_read_each(at.feed, &[at.position], 0).expect("a record")[0], record);
    }
    assert_eq!(store.probe(&needed_of(records)).missing.ranges(), []);
    store.take_suspicion();
    assert_eq!(store.missing(&needed_of(records)).expect("an index").ranges(), []);
    assert!(!store.take_suspicion(), "the index was rebuilt");
}

fn pages(volume: &MemoryVolume) -> Vec<crate::disk::Pair> {
    volume.scan(&[PAGE], &[PAGE + 1], Order::Ascending, usize::MAX).expect("an index")
}

#[test]
fn scattered_files_share_pages_which_shrink_with_them() {
    let volume = MemoryVolume::default();
    let store = MessageStore::in_memory(&volume, 32 << 10).expect("a store");
    let records: Vec<_> = (0..6_000).map(|offset| of_fleet(6_000, offset)).collect();
    for file in records.chunks(300) {
        store.append_all(&mut file.iter());
        store.flush().expect("a flush");
    }
    assert!(store.working_memory() > 32 << 10, "deferred entries are counted");
    assert_has(&store, &records);
    store.close();
    assert!(pages(&volume).len() < records.len() / 10, "{} keys", pages(&volume).len());

    let store = MessageStore::in_memory(&volume, 32 << 10).expect("a store");
    let page_bytes = || pages(&volume).iter().map(|(_, page)| page.len()).sum::<usize>();
    let before = page_bytes();
    store.collect_all(&needed_of(&records[..300]), Compaction::Cheap, false).expect("a collection");
    assert!(page_bytes() < before / 15);
    assert_has(&store, &records[..300]);
}

#[test]
fn an_index_with_a_key_per_run_is_converted_without_reading_a_message() {
    let (volume, records) =
        (MemoryVolume::default(), Vec::from_iter((0..9_000).map(|offset| of_fleet(9_000, offset))));
    let store = MessageStore::in_memory(&volume, 1 << 20).expect("a store");
    store.append_all(&mut records.iter());
    store.flush().expect("a flush");
    store.close();
    let mut changes: Vec<_> = pages(&volume).into_iter().map(|(key, _)| (key, None)).collect();
    let add_old_keys = |runs: &[crate::index::Run]| {
        for run in runs {
            changes.push((key(2, &[run.feed, run.bucket, run.file]), postcard::to_vec(&run.slots[..]).ok()));
        }
    };
    store.index().for_each_bucket(add_old_keys).expect("an index");
    store.index().update(changes).expect("an update");

    let store = in_memory(&volume);
    assert!(volume.take_reads().is_empty());
    assert_eq!(volume.scan(&[2], &[3], Order::Ascending, 1).expect("an index"), []);
    assert_has(&store, &records);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn deferred_entries_survive_crashes_replays_and_collections(
        steps in prop::collection::vec((0..6u8, 2..70u64), 1..20),
    ) {
        let volume = MemoryVolume::default();
        let (mut store, mut live, mut next) = (in_memory(&volume), Vec::new(), 0);
        for (kind, n) in steps {
            match kind {
                0..=2 => {
                    live.extend((next..next + n).map(|offset| of_fleet(200, offset)));
                    store.append_all(&mut live[live.len() - n as usize..].iter());
                    next += n;
                }
                3 => {
                    store = in_memory(&volume);
                    store.append_all(&mut live.iter().skip(n as usize));
                }
                _ => {
                    live.retain(|record| record.offset % n < n / 2);
                    store.collect_all(&needed_of(&live), Compaction::Thorough, false).expect("a collection");
                }
            }
            store.flush().expect("a flush");
            assert_has(&store, &live);
        }
    }
}
