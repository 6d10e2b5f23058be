//! Starts, checks and collections read what has changed, not what is stored.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use state::{Address, BY_TOPIC};

use super::*;
use crate::disk::Disk as _;
use crate::index::{Cell, FileEntries};
use crate::range_set::{RangeSet, ranges_of};

const LARGE_FILE_BYTES: u64 = 8 << 10;

/// Messages go to `feeds` feeds in turn, and to a stream.
struct Fleet {
    volume: MemoryVolume,
    store: MessageStore,
    feeds: u64,
    next: u64,
}

impl Fleet {
    const STREAM: FeedId = BY_TOPIC | 1;

    fn with(feeds: u64, messages: u64) -> Self {
        let volume = MemoryVolume::default();
        let store = MessageStore::in_memory(&volume, LARGE_FILE_BYTES).expect("a store");
        let mut this = Self { volume, store, feeds, next: 0 };
        this.publish(messages);
        this.collect(0);
        this
    }

    fn append(&self, offsets: Range<u64>) {
        for at in offsets {
            self.store.append(record_at(at, &[(at % self.feeds, at / self.feeds), (Self::STREAM, at)], "x"));
            self.store.flush_full().expect("a flush");
        }
    }

    fn publish(&mut self, count: u64) {
        self.append(self.next..self.next + count);
        self.next += count;
        self.store.flush().expect("a flush");
    }

    /// The state after the messages before `head` were consumed.
    fn needed(&self, head: u64) -> Needed {
        let position = |feed: u64, offset: u64| (offset + self.feeds - 1 - feed) / self.feeds;
        let of_feed = |feed| FeedRange { feed, positions: position(feed, head)..position(feed, self.next) };
        let stream = FeedRange { feed: Self::STREAM, positions: head..self.next };
        Needed::new((0..self.feeds).map(of_feed).chain([stream]).collect(), self.next)
    }

    fn collect(&self, head: u64) {
        self.store.collect_all(&self.needed(head), Compaction::Cheap, false).expect("a collection");
    }

    /// Restarts as a node does, with the check and the first pass.
    fn restart(&mut self, head: u64, replayed: u64) {
        self.store = MessageStore::in_memory(&self.volume, LARGE_FILE_BYTES).expect("a store");
        self.append(self.next - replayed..self.next);
        assert_eq!(self.store.missing(&self.needed(head)).expect("an index").records(), 0);
        self.collect(head);
    }

    /// The bytes of files and of the index that `work` reads.
    fn cost(&mut self, work: impl FnOnce(&mut Self)) -> (usize, usize) {
        drop((self.volume.take_reads(), self.volume.take_scans()));
        work(self);
        let scans = self.volume.take_scans();
        (self.volume.take_reads().iter().sum(), scans.iter().map(|(_, bytes)| bytes).sum())
    }
}

#[test]
fn upkeep_reads_no_more_in_a_store_that_is_eight_times_as_large() {
    let costs = |messages| {
        let mut fleet = Fleet::with(3, messages);
        let trickle = fleet.cost(|fleet| {
            for head in 1..400 {
                fleet.publish(u64::from(head % 50 == 0));
                fleet.collect(head);
            }
        });
        let crash = fleet.cost(|fleet| fleet.restart(399, 500));
        fleet.store.close();
        let clean_restart = fleet.cost(|fleet| fleet.restart(399, 0));
        assert_eq!(clean_restart, (0, 0));
        [trickle.0, trickle.1, crash.0, crash.1]
    };
    let (small, large) = (costs(4_000), costs(32_000));
    assert!(small[1] > 0 && small[3] > 0, "{small:?}");
    for (small, large) in small.into_iter().zip(large) {
        assert!(large <= small * 3 / 2 + 5 * LARGE_FILE_BYTES as usize, "{large} bytes, against {small}");
    }
}

#[test]
fn a_fleet_is_counted_without_lookups_and_a_delivery_costs_only_its_cells() {
    let mut fleet = Fleet::with(5_000, 10_000);
    let published = fleet.cost(|fleet| {
        fleet.publish(5_000);
        fleet.collect(0);
    });
    assert_eq!(published, (0, 0));
    assert_eq!(fleet.cost(|fleet| fleet.restart(0, 0)).1, 0);
    let (_, whole_index) = fleet.cost(|fleet| fleet.store.index().for_each_bucket(|_| {}).expect("an index"));
    let (_, delivery) = fleet.cost(|fleet| fleet.collect(1));
    assert!((1..whole_index / 50).contains(&delivery), "{delivery} of {whole_index} bytes");
}

#[test]
fn a_store_without_a_usable_checkpoint_is_scanned_once() {
    let mut fleet = Fleet::with(3, 2_000);
    let outdated = fleet.volume.read_checkpoint().expect("a checkpoint");
    fleet.collect(400);
    let mut flipped = fleet.volume.read_checkpoint().expect("a checkpoint");
    flipped[20] ^= 1;
    // The first is what a rollback to a release without checkpoints leaves behind.
    for checkpoint in [outdated, flipped, Vec::new()] {
        fleet.volume.write_checkpoint(&checkpoint).expect("room");
        assert!(fleet.cost(|fleet| fleet.restart(400, 0)).1 > 0);
        assert_eq!(fleet.cost(|fleet| fleet.restart(400, 0)).1, 0);
    }
}

#[test]
fn stale_index_entries_are_remembered_across_restarts() {
    let mut fleet = Fleet::with(3, 4_000);
    let before = fleet.volume.index_size().table_bytes;
    // Each step alone is too small for a sweep.
    for head in (0..=2_000).step_by(250) {
        fleet.restart(head, 0);
    }
    assert!(fleet.volume.index_size().table_bytes < before * 3 / 4);
}

#[test]
fn lost_index_entries_are_found_by_a_scrub_a_read_an_export_and_a_probe() {
    let needed = needed(0..900);
    type Detector<'a> = &'a dyn Fn(&Arc<MessageStore>);
    let detectors: [Detector<'_>; 4] = [
        &|store| scrub(store),
        &|store| assert!(!is_readable(store, &needed)),
        &|store| {
            Export::available(store.clone(), needed.clone()).for_each(drop);
            store.recover();
        },
        &|store| assert!(store.probe(&needed).doubt.is_some()),
    ];
    for detect in detectors {
        let volume = MemoryVolume::default();
        let store = in_memory(&volume);
        write(&store, 0..900);
        store.close();
        let store = in_memory(&volume);
        store.take_suspicion();
        scrub(&store);
        assert!(!store.take_suspicion());

        let bucket = [crate::index::key(4, &[0, 5]), crate::index::key(4, &[0, 6])];
        let pages = volume.scan(&bucket[0], &bucket[1], Order::Ascending, usize::MAX).expect("an index");
        volume.update(pages.into_iter().map(|(key, _)| (key, None)).collect()).expect("an update");
        detect(&store);
        assert!(store.take_suspicion());
        assert_complete(&store, &needed);
    }
}

#[test]
fn a_step_of_the_scrub_reads_a_bounded_part_of_the_index() {
    let mut fleet = Fleet::with(3, 32_000);
    let (_, whole_index) = fleet.cost(|fleet| fleet.store.index().for_each_bucket(|_| {}).expect("an index"));
    let mut file = None;
    loop {
        let (_, step) = fleet.cost(|fleet| file = fleet.store.scrub(file));
        assert!(step < whole_index / 3, "{step} of {whole_index} bytes");
        if file.is_none() {
            break;
        }
    }
}

#[derive(Clone, Debug)]
enum Act {
    /// Messages for the feeds whose bits are set.
    Publish(u8, u64),
    Flush,
    /// A feed no longer needs some positions, which may leave a hole.
    Release(usize, u64, u64),
    Survey,
    /// A pass for the last survey, which is interrupted after this many steps.
    Collect(Compaction, usize),
    Step,
    /// Some needed records arrive again, as from a peer.
    Import(usize),
    /// The log is replayed from this many records before the last flush.
    Crash(usize),
    Pin,
    Unpin,
}

fn act() -> impl Strategy<Value = Act> {
    let compaction =
        prop::sample::select(vec![Compaction::Cheap, Compaction::Thorough, Compaction::Exhaustive]);
    prop_oneof![
        5 => (1..16u8, 1..90u64).prop_map(|(feeds, count)| Act::Publish(feeds, count)),
        4 => Just(Act::Flush),
        6 => (0..4usize, 0..150u64, 1..150u64).prop_map(|(feed, start, len)| Act::Release(feed, start, len)),
        4 => Just(Act::Survey),
        5 => (compaction, 0..6usize).prop_map(|(compaction, steps)| Act::Collect(compaction, steps)),
        2 => Just(Act::Step),
        1 => (1..9usize).prop_map(Act::Import),
        2 => (0..60usize).prop_map(Act::Crash),
        1 => Just(Act::Pin),
        1 => Just(Act::Unpin),
    ]
}

/// The log, and the addresses that the state refers to.
#[derive(Default)]
struct Model {
    log: Vec<Arc<Record>>,
    tails: [u64; 4],
    needed: BTreeSet<Address>,
}

impl Model {
    /// Two of them share their pages.
    const FEEDS: [FeedId; 4] = [1, 2, 40, BY_TOPIC | 1];

    fn publish(&mut self, feeds: u8) -> Arc<Record> {
        let mut places = Vec::new();
        for (index, feed) in Self::FEEDS.into_iter().enumerate().filter(|(index, _)| feeds >> index & 1 == 1)
        {
            places.push((feed, self.tails[index]));
            self.needed.insert(Address { feed, position: self.tails[index] });
            self.tails[index] += 1;
        }
        let record = record_at(self.log.len() as u64, &places, "x");
        self.log.push(record.clone());
        record
    }

    fn survey(&self) -> Needed {
        Needed::new(ranges_of(self.needed.iter().copied()).ranges().to_vec(), self.log.len() as u64)
    }
}

/// The live slots of each file that the state has seen, by reading them all.
fn live_slots(volume: &MemoryVolume, needed: &Needed) -> BTreeMap<FileId, u64> {
    let mut newest = BTreeMap::new();
    let mut live = BTreeMap::new();
    for file in volume.files() {
        let mut entries = FileEntries::of(&volume.read(file, 0, usize::MAX).expect("a file"));
        live.extend((entries.info.max_offset < needed.next_offset).then_some((file, 0)));
        newest.extend(entries.sorted_slots().map(|(address, _)| (address, file)));
    }
    for (address, file) in newest {
        live.entry(file).and_modify(|slots| *slots += u64::from(needed.contains(address)));
    }
    live
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn the_tallies_match_the_files_without_a_scan_of_the_index(acts in prop::collection::vec(act(), 1..70)) {
        let volume = MemoryVolume::default();
        let mut store = in_memory(&volume);
        let mut model = Model::default();
        let mut surveyed = Needed::default();
        let mut flushed = 0usize;
        let mut pin = None;
        for act in acts {
            match act {
                Act::Publish(feeds, count) => (0..count).for_each(|_| store.append(model.publish(feeds))),
                Act::Flush => {
                    store.flush().expect("a flush");
                    flushed = model.log.len();
                }
                Act::Release(feed, start, len) => {
                    let released = start.saturating_sub(50)..start + len;
                    model.needed.retain(|at| at.feed != Model::FEEDS[feed] || !released.contains(&at.position));
                }
                Act::Survey => surveyed = model.survey(),
                Act::Collect(compaction, steps) => {
                    let mut expected = live_slots(&volume, &surveyed);
                    store.collect(&surveyed, compaction, false).expect("a pass");
                    expected.retain(|_, slots| *slots > 0 || pin.is_some());
                    let mut tallies = store.liveness.lock().files.clone();
                    tallies.retain(|_, usage| usage.info.max_offset < surveyed.next_offset);
                    let tallies = tallies.iter().map(|(file, usage)| (*file, usage.live.expect("a tally").slots));
                    prop_assert_eq!(tallies.collect::<BTreeMap<_, _>>(), expected);
                    (0..steps).for_each(|_| _ = store.collect_step().expect("a step"));
                }
                Act::Step => _ = store.collect_step().expect("a step"),
                Act::Import(nth) => {
                    let some = ranges_of(model.needed.iter().copied().step_by(nth).take(40));
                    let batches: Vec<_> = Export::complete(store.clone(), some).collect();
                    batches.into_iter().for_each(|batch| _ = store.import(&batch.expect("a batch")).expect("room"));
                }
                Act::Crash(replayed) => {
                    pin = None;
                    store = in_memory(&volume);
                    store.append_all(&mut model.log[flushed.saturating_sub(replayed)..].iter());
                }
                Act::Pin => pin = Some(store.pin()),
                Act::Unpin => pin = None,
            }
            let needed = model.survey();
            prop_assert_eq!(store.missing(&needed).expect("an index").records(), 0);
            for FeedRange { feed, positions } in needed.ranges() {
                read_all(&store, *feed, positions.clone()).expect("needed records");
            }
            prop_assert!(store.is_verified());
            let end_of_index = crate::index::key(4, &[Cell::ALL.end.group, 0]);
            prop_assert!(volume.take_scans().iter().all(|(end, _)| *end != end_of_index), "a full scan");
        }
    }

    #[test]
    fn a_range_set_behaves_like_a_set_of_addresses(
        sets in prop::array::uniform3(prop::collection::btree_set((0..3u64, 0..14u64), 0..35)),
    ) {
        let of = |set: &BTreeSet<(u64, u64)>| {
            ranges_of(set.iter().map(|&(feed, position)| Address { feed: feed << 62, position }))
        };
        let [a, b, c] = &sets;
        let mut set = RangeSet::of(&of(a));
        prop_assert_eq!(set.without(&of(b)), of(&(a - b)));
        prop_assert_eq!(set.lacking(&of(b)), of(&(b - a)));
        prop_assert_eq!(set.intersection(&of(b)), of(&(a & b)));
        set.replace(&of(b), &of(c));
        prop_assert_eq!(set.ranges().collect::<Vec<_>>(), of(&(&(a - b) | c)).ranges().to_vec());
    }
}
