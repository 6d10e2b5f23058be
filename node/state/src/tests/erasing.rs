//! Erased messages leave the stream, its size, the needed records and every session's queue.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::store::restored;
use super::streams::{declare, read, subscribe_reader, trim};
use super::*;

fn rig(messages: u64) -> Rig {
    rig_at(FEATURE_LEVEL, messages)
}

fn rig_at(level: u32, messages: u64) -> Rig {
    let mut rig = Rig::at(level).with_nodes(1);
    rig.tick(1_000);
    rig.run(1, declare("chat", &["chat"], false));
    rig.publish_all("chat", 0..messages);
    rig
}

fn chat(rig: &Rig) -> Stream {
    rig.state.streams().get("chat").expect("the stream").clone()
}

fn tombstone(rig: &Rig, position: u64) -> Tombstone {
    let feed = chat(rig).feed;
    Tombstone::of(&rig.records.by_address[&Address { feed, position }], feed).expect("a record of the stream")
}

fn erasure(rig: &Rig, offsets: impl IntoIterator<Item = u64>) -> Erase {
    let tombstones = offsets.into_iter().map(|offset| tombstone(rig, offset)).collect();
    Erase { name: "chat".into(), feed: chat(rig).feed, tombstones, max_per_topic: None }
}

fn run(rig: &mut Rig, command: StreamCommand) -> Outcome {
    rig.run(1, Command::Stream(command))
}

fn erase(rig: &mut Rig, offsets: impl IntoIterator<Item = u64>) -> Outcome {
    let erase = erasure(rig, offsets);
    run(rig, StreamCommand::Erase(Box::new(erase)))
}

/// What a node does that takes over from a snapshot.
fn revoke(rig: &mut Rig) {
    rig.state = restored(&rig.state);
    let frozen = rig.state.freeze_backlogs();
    let clients = frozen.sessions_to_revoke().into_iter().map(|(client, _)| client).collect();
    run(rig, StreamCommand::Revoke { clients });
    run(rig, StreamCommand::Swept(frozen.swept()));
    rig.state = restored(&rig.state);
    assert!(rig.state.freeze_backlogs().swept().is_empty());
    rig.collect();
}

fn size_of_all(offsets: impl IntoIterator<Item = u64>) -> Size {
    let sizes = offsets.into_iter().map(|n| Size::of(message("chat", &n.to_string(), 1).size_bytes()));
    sizes.fold(Size::default(), |sum, size| sum + size)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 30, ..ProptestConfig::default() })]

    /// The trim is planned before the erasure, so it may end within a tombstone.
    #[test]
    fn sizes_stay_exact_through_erasures_and_retention(
        steps in prop::collection::vec((prop::collection::btree_set(0..30u64, 0..15), 0..30u64), 1..4),
    ) {
        let (mut rig, mut live, mut trimmed_to) = (rig(30), (0..30).collect::<BTreeSet<u64>>(), 0);
        for (erased, trim_to) in steps {
            let (trim, count) = (trim(&rig, trim_to), live.intersection(&erased).count() as u64);
            prop_assert_eq!(erase(&mut rig, erased.iter().copied()), Outcome::Counted(count));
            prop_assert_eq!(erase(&mut rig, erased.iter().copied()), Outcome::Counted(0));
            live.retain(|offset| !erased.contains(offset));
            prop_assert_eq!(chat(&rig).trimmed_to(), trimmed_to, "an erasure overtakes no reader");
            rig.run(1, trim);
            trimmed_to = live.range(..trim_to).last().map_or(trimmed_to, |last| last + 1);
            live.retain(|offset| *offset >= trim_to);

            let memory = rig.state.routing.streams.heap_bytes();
            rig.state = restored(&rig.state);
            prop_assert_eq!(rig.state.routing.streams.heap_bytes(), memory);
            let (stream, size) = (chat(&rig), size_of_all(live.iter().copied()));
            prop_assert_eq!((stream.size(), stream.trimmed_to()), (size, trimmed_to));
            prop_assert_eq!(stream.head.messages, live.first().copied().unwrap_or(30));
            for offset in 0..32 {
                prop_assert_eq!(stream.lag(offset), live.range(offset..).count() as u64);
                let offsets = live.range(..offset).copied().chain([offset, 0]);
                let expected = offsets.clone().take_while(|offset| live.contains(offset)).count();
                prop_assert_eq!(stream.count_retained(offsets), expected);
            }
            let needed = rig.state.freeze_backlogs().survey().needed;
            prop_assert!(needed.ranges().iter().flat_map(|range| range.positions.clone()).eq(live.iter().copied()));
            let contents = Contents::read(&mut bytes(&rig.state).as_slice()).expect("a snapshot");
            prop_assert_eq!((contents.stream_messages, contents.stream_bytes), (size.messages, size.bytes));
        }
        run(&mut rig, StreamCommand::Remove { name: "chat".into() });
        prop_assert_eq!(rig.state.routing.streams.heap_bytes(), 0);
    }
}

#[test]
fn an_offline_session_loses_exactly_the_erased_messages_that_it_has_read_ahead() {
    for (how, left) in [("erase", &["0", "2", "3", "5"][..]), ("purge", &[]), ("remove", &[])] {
        let mut rig = rig(8);
        let incarnation = subscribe_reader(&mut rig);
        rig.run(1, read(&rig, 0..6));
        rig.release(1, "c", incarnation, WillFate::Discard);
        rig.run(1, trim(&rig, 2));
        assert_eq!(rig.state.freeze_backlogs().queued_before_head("chat"), BTreeSet::from([0, 1]));
        let (name, feed) = (Arc::from("chat"), chat(&rig).feed);
        match how {
            "erase" => assert_eq!(erase(&mut rig, [1, 4]), Outcome::Counted(1)),
            "purge" => assert_eq!(run(&mut rig, StreamCommand::Purge { name, feed }), Outcome::Counted(6)),
            _ => assert_eq!(run(&mut rig, StreamCommand::Remove { name }), Outcome::Counted(6)),
        }
        let erasures = rig.state.erasures();
        revoke(&mut rig);
        assert!(rig.state.erasures() > erasures, "the records can leave the disks only now");
        assert_eq!(rig.dropped_for(DropReason::Purged), 6 - left.len() as u64);
        assert_eq!(rig.state.sessions().client("c").expect("the session").queued, left.len());
        rig.claim(1, persistent("c"));
        assert_eq!(rig.drain("c"), left);
    }
}

#[test]
fn a_revoked_delivery_keeps_its_packet_id_until_the_handshake_ends() {
    let mut rig = rig(3);
    let incarnation = subscribe_reader(&mut rig);
    let Command::Stream(StreamCommand::Read(mut page)) = read(&rig, 0..3) else { panic!("a page") };
    page.entries[1..].iter_mut().for_each(|entry| entry.qos = QoS::ExactlyOnce);
    run(&mut rig, StreamCommand::Read(page));
    erase(&mut rig, 0..3);
    revoke(&mut rig);
    // This connection skips whichever it has not sent yet.
    let page = rig.page("c", incarnation, 10);
    assert_eq!((page.items.len(), page.expired, page.revoked), (0, vec![0, 1, 2], vec![0, 1, 2]));

    // It has sent the first two. The client may hold the packet id of the second.
    let (client, will) = (Arc::from("c"), WillFate::Discard);
    rig.run(1, disconnect(Release { sent: Some(2), ..Release::new(client, incarnation, will) }));
    let (incarnation, _) = rig.claim(1, persistent("c"));
    let page = rig.page("c", incarnation, 10);
    let items: Vec<_> = page.items.iter().map(|item| (item.seq, item.received)).collect();
    assert_eq!((page.expired, items), (vec![0], vec![(1, true)]));
    assert_eq!(rig.dropped.iter().map(|dropped| dropped.count).sum::<u64>(), 3, "each is counted once");
}

#[test]
fn commands_that_were_planned_before_a_change_are_void() {
    let mut rig = rig(4);
    subscribe_reader(&mut rig);
    let page = read(&rig, 0..3);
    erase(&mut rig, [1]);
    assert_eq!(rig.run(1, page), Outcome::Stale);

    let swept = rig.state.freeze_backlogs().swept();
    erase(&mut rig, [2]);
    run(&mut rig, StreamCommand::Swept(swept));
    assert!(chat(&rig).erasures.is_pending());

    let compaction = Erase { max_per_topic: Some(1), ..erasure(&rig, [0]) };
    assert_eq!(run(&mut rig, StreamCommand::Erase(Box::new(compaction))), Outcome::Stale);
}

#[test]
fn the_disk_budget_cuts_a_stream_with_tombstones_only_by_the_excess() {
    let mut rig = rig(100);
    erase(&mut rig, (0..100).filter(|offset| offset % 10 != 0));
    revoke(&mut rig);
    let mut backlog = rig.state.backlog(&ConsumerId::Stream("chat".into())).expect("a backlog");
    let keep = size_of_all((30..100).step_by(10));
    assert!(Evictor::new(&rig.records).cut(&mut backlog, Size { bytes: keep.bytes, ..Size::MAX }));
    rig.advance(backlog.into_advance());
    assert_eq!((chat(&rig).size(), rig.dropped_for(DropReason::QueueFull)), (keep, 3));
}

#[test]
fn a_page_with_a_discarded_message_is_void_only_once_all_nodes_agree() {
    for (level, outcome) in [(V0_1_THIRD, Outcome::Ok), (FEATURE_LEVEL, Outcome::Stale)] {
        let mut rig = rig_at(level, 4);
        subscribe_reader(&mut rig);
        let page = read(&rig, 0..3);
        let gaps = vec![Gap { feed: chat(&rig).feed, positions: 1..2, start_bytes: None, end_bytes: None }];
        rig.run(1, Command::Discard(Discard { gaps, consumers: vec![ConsumerId::Stream("chat".into())] }));
        assert_eq!(rig.run(1, page), outcome);
    }
}
