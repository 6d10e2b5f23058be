//! Collections free garbage, and never a needed record.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Act {
    Append(u64),
    Flush,
    /// A feed's consumer moves on.
    Consume(usize, u64),
    /// The state is frozen; the next collection uses it.
    Survey,
    Collect(Compaction),
    SetFull(bool),
    /// The index silently loses every nth entry.
    LoseIndex(usize),
    /// A crash. The log is replayed from this many records before the last flush.
    Restart(u64),
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        5 => (1..90u64).prop_map(Act::Append),
        4 => Just(Act::Flush),
        5 => (0..2usize, 1..70u64).prop_map(|(feed, count)| Act::Consume(feed, count)),
        3 => Just(Act::Survey),
        2 => Just(Act::Collect(Compaction::Cheap)),
        2 => Just(Act::Collect(Compaction::Thorough)),
        1 => Just(Act::Collect(Compaction::Exhaustive)),
        1 => prop::bool::weighted(0.4).prop_map(Act::SetFull),
        1 => (1..7usize).prop_map(Act::LoseIndex),
        1 => (0..50u64).prop_map(Act::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn a_collection_never_removes_a_needed_record(acts in prop::collection::vec(act(), 1..60)) {
        let volume = MemoryVolume::default();
        let mut store = in_memory(&volume);
        let (mut next, mut flushed, mut heads) = (0u64, 0u64, [0u64; 2]);
        let mut surveyed = Needed::default();
        let survey = |heads: [u64; 2], next: u64| {
            let range = |feed, positions| FeedRange { feed, positions };
            Needed::new(vec![range(1, heads[0]..next), range(2, heads[1]..next.div_ceil(3))], next)
        };
        for act in acts {
            match act {
                Act::Append(count) => {
                    append(&store, next..next + count);
                    next += count;
                }
                Act::Flush => flushed = if store.flush().is_ok() { next } else { flushed },
                Act::Consume(feed, count) => heads[feed] = (heads[feed] + count).min([next, next.div_ceil(3)][feed]),
                Act::Survey => surveyed = survey(heads, next),
                Act::Collect(compaction) => _ = store.collect_all(&surveyed, compaction, false),
                Act::SetFull(is_full) => volume.set_full(is_full),
                Act::LoseIndex(nth) => {
                    let mut seen = 0..;
                    volume.lose_index(|| seen.next().is_some_and(|n| n % nth == 0));
                    // Before anything has noticed.
                    drop(store.collect_all(&surveyed, Compaction::Thorough, false));
                    scrub(&store);
                }
                Act::Restart(replayed) => {
                    store = in_memory(&volume);
                    append(&store, flushed.saturating_sub(replayed)..next);
                }
            }
            assert_complete(&store, &survey(heads, next));
        }
        store.collect_all(&Needed::new(Vec::new(), next), Compaction::Cheap, false).expect("a collection");
        prop_assert_eq!((store.bytes(), volume.files()), (0, Vec::new()));
    }
}

#[test]
fn a_compaction_frees_the_garbage_between_needed_records() {
    let store = in_memory(&MemoryVolume::default());
    write(&store, 0..900);
    let (before, thirds) = (store.bytes(), Needed::new(vec![FeedRange { feed: 2, positions: 0..300 }], 900));
    store.collect_all(&thirds, Compaction::Cheap, false).expect("a collection");
    assert!(store.bytes() < before * 2 / 5, "{} of {before}", store.bytes());
    assert_complete(&store, &thirds);
    let (compacted, collected) = (store.bytes(), store.collect_all(&thirds, Compaction::Thorough, false));
    let Collected { live_bytes, has_more } = collected.expect("a collection");
    assert!(store.bytes() == compacted && live_bytes > compacted * 19 / 20 && !has_more);
}

#[test]
fn small_files_are_merged() {
    let volume = MemoryVolume::default();
    let store = in_memory(&volume);
    (0..20).for_each(|n| write(&store, 2 * n..2 * n + 2));
    store.collect_all(&needed(0..40), Compaction::Cheap, false).expect("a collection");
    assert!(volume.files().len() <= 2);
    assert_complete(&store, &needed(0..40));
}

#[test]
fn nothing_is_collected_while_the_store_is_pinned() {
    let store = in_memory(&MemoryVolume::default());
    write(&store, 0..100);
    append(&store, 100..110);
    let pin = store.pin();
    assert!(store.collect_all(&needed(0..0), Compaction::Thorough, false).expect("a collection").has_more);
    assert_complete(&store, &needed(0..110));
    drop(pin);
    store.collect_all(&needed(0..0), Compaction::Cheap, false).expect("a collection");
    assert_eq!(store.bytes(), 0);
}

#[test]
fn a_narrowed_pin_keeps_its_records_and_later_garbage_is_collected() {
    let store = in_memory(&MemoryVolume::default());
    write(&store, 0..100);
    let (pin, pinned_bytes) = (store.pin(), store.bytes());
    pin.narrow(&needed(50..100));
    write(&store, 100..1_000);
    store.collect_all(&needed(990..1_000), Compaction::Thorough, false).expect("a collection");
    assert!(store.bytes() < pinned_bytes, "{} of {pinned_bytes}", store.bytes());
    assert_complete(&store, &needed(50..100));
    assert_complete(&store, &needed(990..1_000));
}

#[test]
fn a_full_disk_is_freed_by_deleting_files() {
    let volume = MemoryVolume::default();
    let store = in_memory(&volume);
    write(&store, 0..500);
    let before = store.bytes();
    volume.set_full(true);
    drop(store.collect_all(&needed(410..500), Compaction::Thorough, false));
    assert!(store.bytes() < before / 3);
    assert_complete(&store, &needed(410..500));
}

#[test]
fn later_passes_finish_an_erasure_and_leave_files_without_garbage_alone() {
    let volume = MemoryVolume::default();
    let store = in_memory(&volume);
    write(&store, 0..200);
    let (before, kept) = (volume.files(), needed(1..200));
    store.collect_all(&kept, Compaction::Thorough, false).expect("a pass");
    assert!(store.try_read(1, 0..1, 0).is_ok(), "one record is too little garbage for an ordinary pass");

    store.collect(&kept, Compaction::Exhaustive, false).expect("a pass");
    volume.set_full(true);
    store.collect_all(&kept, Compaction::Cheap, false).expect_err("the disk is full");
    assert!(store.has_condemned_files() && is_readable(&store, &kept));
    volume.set_full(false);
    store.collect_all(&kept, Compaction::Cheap, false).expect("a pass");

    assert!(!store.has_condemned_files());
    let rewritten: Vec<_> = before.iter().filter(|file| !volume.files().contains(file)).collect();
    assert_eq!(rewritten, [&before[0]]);
    assert!(store.try_read(1, 0..1, 0).is_err() && store.try_read(2, 0..1, 0).is_err());
    assert_complete(&store, &kept);
}

#[test]
fn an_erasure_waits_only_for_pins_that_precede_it() {
    let store = in_memory(&MemoryVolume::default());
    let earlier = store.pin();
    let (open, _later) = (store.open_pins(), store.pin());
    assert!(!open.are_released());
    drop(earlier);
    assert!(open.are_released());
}
