//! The `$reader` subscriptions of persistent sessions: tagged entries, moves, and the end of a bounded read.

use super::store::restored;
use super::streams::{declare, read};
use super::*;

const FIRST: &str = "$reader/chat@earliest/#";
const MOVED: &str = "$reader/chat@offset:3/+/#";

/// The session `c` may have two subscriptions, and the stream has `count` messages.
fn rig(feature_level: u32, count: u64) -> (Rig, Incarnation) {
    let mut rig = Rig::at(feature_level);
    let limits =
        NodeLimits { subscriptions_per_client: 2, queue: QueueLimits::UNLIMITED, ..NodeLimits::default() };
    rig.up_with(1, limits);
    rig.run(1, declare("chat", &["chat/#"], false));
    rig.publish_all("chat/a", 0..count);
    let (incarnation, _) = rig.claim(1, Claim { claimant: Claimant::client(1), ..persistent("c") });
    (rig, incarnation)
}

fn page(rig: &Rig, filter: &str, offsets: std::ops::Range<u64>) -> Box<StreamPage> {
    let Command::Stream(StreamCommand::Read(page)) = read(rig, offsets) else { panic!("a page") };
    Box::new(StreamPage { filter: filter.into(), from: rig.state.places().get("c", filter), ..*page })
}

fn filters(rig: &Rig) -> Vec<String> {
    rig.state.sessions().subscriptions("c").iter().map(|sub| sub.filter.to_string()).collect()
}

/// Acknowledges the whole queue. Returns the topics of the entries that are not cancelled, and how many are.
fn drain(rig: &mut Rig) -> (Vec<String>, usize) {
    let (mut topics, mut cancelled) = (Vec::new(), 0);
    loop {
        let page = rig.consume("c", 4096);
        if page.items.is_empty() && page.revoked.is_empty() {
            return (topics, cancelled);
        }
        cancelled += page.revoked.len();
        for item in page.items {
            let ReaderDelivery { tag, offset } = item.reader.expect("a tag");
            topics.push(reader_topic(&tag.prefix, offset.expect("a message"), item.message.topic()));
        }
    }
}

#[test]
fn a_move_replaces_the_subscription_at_the_limit_and_cancels_only_its_read_ahead() {
    const OTHER: &str = "$reader/chat@earliest/+/chat/a";
    let window = limits::RESERVE_AHEAD + 1;
    let count = window as u64 + 10;
    let (mut rig, incarnation) = rig(FEATURE_LEVEL, count);
    rig.subscribe(1, "c", incarnation, &[sub(FIRST, 1), sub(OTHER, 1)]);
    for (filter, offsets) in [(FIRST, 0..count), (OTHER, 0..1)] {
        assert_eq!(
            rig.run(1, Command::Stream(StreamCommand::Read(page(&rig, filter, offsets)))),
            Outcome::Ok
        );
    }
    rig.state = restored(&rig.state);
    rig.subscribe(1, "c", incarnation, &[sub(MOVED, 1)]);
    assert_eq!(filters(&rig), [OTHER, MOVED]);
    assert_eq!(rig.state.places().iter().count(), 2);

    rig.run(1, Command::Stream(StreamCommand::Read(page(&rig, MOVED, 3..4))));
    rig.state = restored(&rig.state);
    let (topics, cancelled) = drain(&mut rig);
    assert_eq!(topics, ["$reader/chat@earliest/0/chat/a", "$reader/chat@offset:3/3/chat/a"]);
    assert_eq!(cancelled, window, "waiting entries are removed");
}

#[test]
fn the_last_of_several_moves_in_one_request_wins() {
    let (mut rig, incarnation) = rig(FEATURE_LEVEL, 4);
    rig.subscribe(1, "c", incarnation, &[sub(FIRST, 1)]);
    rig.subscribe(1, "c", incarnation, &[sub(MOVED, 1), sub(FIRST, 1)]);
    assert_eq!(filters(&rig), [FIRST]);
    assert_eq!(rig.state.places().get("c", FIRST).map(|place| place.offset), Some(0));
}

#[test]
fn a_finished_read_leaves_only_its_queued_messages() {
    const BOUNDED: &str = "$reader/chat@before:1/#";
    let (mut rig, incarnation) = rig(FEATURE_LEVEL, 4);
    rig.subscribe(1, "c", incarnation, &[sub(FIRST, 1), sub(BOUNDED, 1)]);
    let finish = Command::Stream(StreamCommand::Finish(page(&rig, BOUNDED, 0..1)));
    assert_eq!(rig.run(1, finish), Outcome::Ok);
    assert_eq!((filters(&rig), rig.state.places().iter().count()), (vec![FIRST.to_owned()], 1));
    assert_eq!(drain(&mut rig), (vec!["$reader/chat@before:1/0/chat/a".to_owned()], 0));
}

#[test]
fn below_its_feature_level_a_reader_is_an_ordinary_subscription() {
    let (mut rig, incarnation) = rig(V0_1_THIRD, 4);
    rig.subscribe(1, "c", incarnation, &[sub(FIRST, 1), sub(MOVED, 1)]);
    assert_eq!((filters(&rig).len(), rig.state.places().iter().count()), (2, 0));
}
