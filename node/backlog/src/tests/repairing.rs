//! Damage is found, never read as a message, and repaired from a peer.

use super::*;
use crate::disk::Disk as _;

fn repair(store: &MessageStore, peer: &Arc<MessageStore>, needed: &Needed) {
    for batch in Export::available(peer.clone(), store.missing(needed).expect("an index")) {
        store.import(&batch.expect("a batch")).expect("an import");
    }
}

fn with_records(offsets: Range<u64>) -> (MemoryVolume, Arc<MessageStore>) {
    let volume = MemoryVolume::default();
    let store = in_memory(&volume);
    write(&store, offsets);
    (volume, store)
}

#[test]
fn every_bit_flip_and_truncation_of_a_file_is_found_and_repaired() {
    let ((volume, peer), needed) = (with_records(0..4), needed(0..4));
    let intact = volume.read(0, 0, usize::MAX).expect("a file");
    let flipped = (0..intact.len() * 8).map(|bit| {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    });
    for damaged in flipped.chain((0..intact.len()).map(|len| intact[..len].to_vec())) {
        for when in ["running", "stopped", "stopped, without an index"] {
            let (volume, mut store) = with_records(0..4);
            volume.damage(0, |bytes| bytes.clone_from(&damaged));
            volume.lose_index(|| when.ends_with("index"));
            if when != "running" {
                store = in_memory(&volume);
            }
            scrub(&store);
            let is_whole = store.missing(&needed).expect("an index").records() == 0;
            assert_eq!(is_whole, is_readable(&store, &needed), "{when}: {damaged:?}");
            repair(&store, &peer, &needed);
            store.collect_all(&needed, Compaction::Cheap, false).expect("a collection");
            assert_complete(&store, &needed);
            // No damaged file is left.
            let store = in_memory(&volume);
            store.take_suspicion();
            scrub(&store);
            assert!(!store.take_suspicion(), "{when}: {damaged:?}");
            assert_complete(&store, &needed);
        }
    }
}

#[test]
fn a_slow_peer_sends_every_record_in_smaller_batches() {
    let (_, peer) = with_records(0..20);
    let store = in_memory(&MemoryVolume::default());
    let scattered = (0..10).map(|half| FeedRange { feed: 1, positions: 2 * half..2 * half + 1 });
    let needed = Needed::new(scattered.collect(), ALL_SEEN);
    let mut export = Export::available(peer, needed.clone());
    let batches = std::iter::from_fn(|| export.next_until(|| true));
    let counts: Vec<_> =
        batches.map(|batch| store.import(&batch.expect("a batch")).expect("an import")).collect();
    assert_eq!(counts, [1; 10]);
    assert_eq!(store.missing(&needed).expect("an index").records(), 0);
}

#[test]
fn a_deleted_file_is_repaired_even_if_the_index_is_lost_too() {
    for loses_index in [false, true] {
        let ((volume, store), (_, peer), needed) =
            (with_records(0..200), with_records(0..200), needed(0..200));
        volume.lose_file(1);
        volume.lose_index(|| loses_index);
        store.take_suspicion();
        assert!(!is_readable(&store, &needed) && store.take_suspicion());
        repair(&store, &peer, &needed);
        store.collect_all(&needed, Compaction::Cheap, false).expect("a collection");
        assert_complete(&store, &needed);
        assert_eq!(store.bytes(), volume.list().expect("files").iter().map(|(_, len)| len).sum::<u64>());
    }
}

#[test]
fn a_record_is_missing_if_the_last_of_its_copies_in_a_file_is_damaged() {
    let volume = MemoryVolume::default();
    let store = in_memory(&volume);
    append(&store, 1..2);
    write(&store, 1..2);
    volume.damage(0, |bytes| bytes.truncate(bytes.len() - 1));
    assert!(!is_readable(&store, &needed(1..2)));
    assert_eq!(store.missing(&needed(1..2)).expect("an index"), needed(1..2));
}

#[test]
fn peers_with_different_gaps_complete_each_other() {
    let (store, needed) = (MessageStore::default(), needed(0..900));
    for lost in [0..9, 9..40] {
        let (volume, peer) = with_records(0..880);
        append(&peer, 880..900);
        lost.for_each(|file| volume.lose_file(file));
        assert!(Export::complete(peer.clone(), needed.clone()).any(|batch| batch.is_err()));
        assert!(store.missing(&needed).expect("an index").records() > 0);
        repair(&store, &peer, &needed);
    }
    assert_complete(&store, &needed);
}

#[test]
fn an_export_has_each_record_once_and_a_damaged_batch_is_rejected() {
    let ((_, peer), store) = (with_records(0..300), MessageStore::default());
    let mut imported = 0;
    for batch in Export::complete(peer, needed(0..300)) {
        let batch = batch.expect("a batch");
        let bytes = store.bytes();
        assert!(store.import(&batch[..batch.len() - 1]).is_err() && store.bytes() == bytes);
        imported += store.import(&batch).expect("an import");
    }
    assert_eq!(imported, 300);
    assert_complete(&store, &needed(0..300));
}

#[test]
fn an_export_is_complete_if_the_feeds_of_a_record_have_different_copies() {
    for only in [1, 2] {
        let ((_, peer), store) = (with_records(0..30), MessageStore::default());
        // As after an import from a node on which the other feed had moved on.
        peer.append(record_at(6, &[(only, [6, 2][only as usize - 1])], "6"));
        for batch in Export::complete(peer, needed(0..30)) {
            store.import(&batch.expect("a batch")).expect("an import");
        }
        assert_complete(&store, &needed(0..30));
    }
}

fn in_feeds(feeds: Range<FeedId>, offset: u64) -> Arc<Record> {
    record_at(offset, &feeds.map(|feed| (feed, offset)).collect::<Vec<_>>(), &offset.to_string())
}

/// Exports the first 20 records of each feed, checks the copy, and returns how many records it got.
fn copy_feeds(peer: Arc<MessageStore>, feeds: Range<FeedId>) -> u64 {
    let needed =
        Needed::new(feeds.clone().map(|feed| FeedRange { feed, positions: 0..20 }).collect(), ALL_SEEN);
    let store = MessageStore::default();
    let imported = Export::complete(peer, needed)
        .map(|batch| store.import(&batch.expect("a batch")).expect("an import"))
        .sum();
    for feed in feeds {
        let records = read_all(&store, feed, 0..20).expect("a complete feed");
        assert!(records.iter().map(|record| record.offset).eq(0..20));
    }
    imported
}

#[test]
fn an_export_reads_a_record_of_many_feeds_once() {
    let volume = MemoryVolume::default();
    let peer = in_memory(&volume);
    (0..20).for_each(|offset| peer.append(in_feeds(1..100, offset)));
    peer.flush().expect("a flush");
    volume.take_reads();
    assert_eq!(copy_feeds(peer, 1..100), 20);
    let reads = volume.take_reads().len();
    assert!(reads <= 20, "{reads} reads");
}

#[test]
fn an_export_is_complete_however_the_copies_of_wide_records_overlap() {
    for (end, start) in (2..20).flat_map(|end| (1..=end).map(move |start| (end, start))) {
        let peer = in_memory(&MemoryVolume::default());
        for offset in 0..20 {
            let copies = match offset % 3 {
                0 => [1..end, start..20],
                1 => [start..20, 1..end],
                _ => [1..20, start..start + 1],
            };
            copies.into_iter().for_each(|feeds| peer.append(in_feeds(feeds, offset)));
        }
        copy_feeds(peer, 1..20);
    }
}
