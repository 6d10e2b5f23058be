//! Streams record what matches, keep it until it is trimmed, and remember the places of persistent sessions.

use super::store::{messages, restored};
use super::*;

const READER: &str = "$stream/chat@earliest";

impl Rig {
    /// Publishes a message that may be refused.
    pub fn is_refused(&mut self, topic: &str) -> bool {
        let message = Arc::new(message(topic, "x", 1));
        self.run(1, Command::Publish(Publish { or_refuse: true, ..Publish::new(message) })).is_refused()
    }
}

pub(super) fn declare(name: &str, filters: &[&str], replace: bool) -> Command {
    let config = Arc::new(StreamConfig::new(filters.iter().map(|filter| (*filter).into()).collect()));
    Command::Stream(StreamCommand::Declare {
        name: name.into(),
        config,
        replace,
        options: Default::default(),
    })
}

fn rig() -> Rig {
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    assert_eq!(rig.run(1, declare("chat", &["chat/#", "chat/+"], false)), Outcome::Ok);
    rig
}

fn chat(rig: &Rig) -> Stream {
    rig.state.streams().get("chat").expect("the stream").clone()
}

fn record(rig: &Rig, position: u64) -> Arc<Record> {
    rig.records.by_address[&Address { feed: chat(rig).feed, position }].clone()
}

fn contents(rig: &Rig) -> Vec<String> {
    chat(rig).offsets().map(|offset| text(&record(rig, offset).message)).collect()
}

pub(super) fn trim(rig: &Rig, offset: u64) -> Command {
    let feed = chat(rig).feed;
    let to = record(rig, offset).target(feed).expect("a record of the stream").at;
    Command::Stream(StreamCommand::Trim { name: "chat".into(), feed, to })
}

/// What the owner of the session `c` proposes to read these offsets.
pub(super) fn read(rig: &Rig, offsets: std::ops::Range<u64>) -> Command {
    let feed = chat(rig).feed;
    let entry = |position| {
        let record = record(rig, position);
        let (address, size_bytes) = (Address { feed, position }, record.message.size_bytes() as u32);
        Filled {
            offset: record.offset,
            received_ms: record.received_ms,
            qos: QoS::AtLeastOnce,
            retain: false,
            ids: Vec::new(),
            body: Body::Stored { address, size_bytes, expires_at_ms: 0 },
        }
    };
    Command::Stream(StreamCommand::Read(Box::new(StreamPage {
        client: "c".into(),
        incarnation: rig.state.sessions().client("c").expect("a session").incarnation,
        filter: READER.into(),
        from: rig.state.places().get("c", READER),
        to: Place { feed, offset: offsets.end, seek: None },
        entries: offsets.map(entry).collect(),
    })))
}

pub(super) fn subscribe_reader(rig: &mut Rig) -> Incarnation {
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub(READER, 1)]);
    incarnation
}

#[test]
fn a_stream_records_each_matching_message_once_at_any_qos() {
    let mut rig = rig();
    rig.offline("c", &[sub("chat/#", 1)]);
    rig.state = restored(&rig.state);
    for qos in 0..3 {
        assert!(matched(&rig.state, "chat/a", qos).must_log);
        rig.publish(1, message("chat/a", &qos.to_string(), qos));
    }
    assert_eq!(rig.publish(1, message("other", "x", 1)), 0);
    assert_eq!(contents(&rig), ["0", "1", "2"]);
    assert_eq!(record(&rig, 1).targets.len(), 2, "the session's backlog shares the record");
}

#[test]
fn a_replaced_configuration_keeps_the_messages_and_a_removed_stream_frees_them() {
    let mut rig = rig();
    rig.publish(1, message("chat/a", "old", 1));
    assert_eq!(rig.run(1, declare("chat", &["new"], false)), Outcome::Unchanged(Unchanged::Exists));
    assert_eq!(rig.run(1, declare("chat", &["new"], true)), Outcome::Ok);
    rig.publish(1, message("chat/a", "ignored", 1));
    rig.publish(1, message("new", "new", 1));
    assert_eq!(contents(&rig), ["old", "new"]);

    let stale = trim(&rig, 1);
    assert_eq!(
        rig.run(1, Command::Stream(StreamCommand::Remove { name: "chat".into() })),
        Outcome::Counted(2)
    );
    rig.collect();
    assert!(rig.records.by_address.is_empty() && !matched(&rig.state, "new", 1).must_log);
    rig.run(1, declare("chat", &["new"], false));
    rig.publish_all("new", 0..2);
    assert_eq!(rig.run(1, stale), Outcome::Counted(0), "it names the removed stream");
}

#[test]
fn under_memory_pressure_a_stalled_reader_gets_two_small_pages_whatever_its_window() {
    let mut rig = rig();
    rig.publish_all("chat/a", 0..200);
    let (incarnation, _) = rig.claim(1, Claim { claimant: Claimant::client(u16::MAX), ..persistent("c") });
    rig.subscribe(1, "c", incarnation, &[sub(READER, 1)]);
    rig.run(1, Command::Pressure(Pressure { memory: true, ..Pressure::default() }));
    let page = limits::UNDER_PRESSURE.messages;
    for from in [0, page] {
        assert_eq!(rig.state.stream_room("c", 1).map(|room| room.messages), Some(page));
        assert_eq!(rig.run(1, read(&rig, from..from + page)), Outcome::Ok);
    }
    assert_eq!(rig.state.stream_room("c", 1), None);
    rig.run(1, Command::Pressure(Pressure::default()));
    assert!(rig.state.stream_room("c", 1).is_some());
}

#[test]
fn the_number_of_streams_is_limited() {
    let mut rig = rig();
    for n in 1..limits::STREAMS_MAX {
        assert_eq!(rig.run(1, declare(&n.to_string(), &["a"], false)), Outcome::Ok);
    }
    assert_eq!(rig.run(1, declare("more", &["a"], true)), Outcome::Unchanged(Unchanged::Full));
    assert_eq!(rig.run(1, declare("chat", &["a"], true)), Outcome::Ok);
}

#[test]
fn a_session_keeps_its_place_until_it_unsubscribes() {
    let mut rig = rig();
    rig.publish_all("chat/a", 0..4);
    subscribe_reader(&mut rig);
    let page = read(&rig, 0..2);
    assert_eq!(rig.run(1, page.clone()), Outcome::Ok);
    assert_eq!(rig.run(1, page), Outcome::Stale, "a page is applied once");

    rig.state = restored(&rig.state);
    let of_old_connection = read(&rig, 2..3);
    let incarnation = subscribe_reader(&mut rig);
    assert_eq!(rig.run(1, of_old_connection), Outcome::Stale);
    assert_eq!(rig.run(1, read(&rig, 2..4)), Outcome::Ok);
    assert_eq!(rig.drain("c"), ["0", "1", "2", "3"]);

    rig.run(1, Command::Unsubscribe { client: "c".into(), incarnation, filters: vec![READER.into()] });
    assert_eq!(rig.state.places().iter().count(), 0);
    subscribe_reader(&mut rig);
    assert_eq!(rig.state.places().get("c", READER).map(|place| place.offset), Some(0));
    rig.claim(1, clean("c"));
    assert_eq!(rig.state.places().iter().count(), 0);
}

#[test]
fn retention_spares_queued_records_and_voids_a_page_that_it_has_overtaken() {
    let mut rig = rig();
    rig.publish_all("chat/a", 0..5);
    subscribe_reader(&mut rig);
    rig.run(1, read(&rig, 0..2));
    let overtaken = read(&rig, 2..5);
    assert_eq!(rig.run(2, trim(&rig, 4)), Outcome::Counted(4));
    rig.collect();
    assert_eq!(rig.run(1, overtaken), Outcome::Stale);
    assert_eq!(rig.records.by_address.len(), 3);
    assert_eq!(rig.drain("c"), ["0", "1"]);
}

#[test]
fn the_disk_budget_cuts_a_stream_and_counts_it() {
    let mut rig = rig();
    rig.publish_all("chat/a", 0..10);
    let consumer = ConsumerId::Stream("chat".into());
    let mut backlog = rig.state.backlog(&consumer).expect("a backlog");
    Evictor::new(&rig.records).evict_to(&mut backlog, messages(3)).expect("needed records");
    rig.advance(backlog.into_advance());
    assert_eq!(contents(&rig), ["7", "8", "9"]);
    assert_eq!(rig.dropped_for(DropReason::QueueFull), 7);
}

#[test]
fn an_exhausted_disk_budget_refuses_the_publishers_of_a_stream() {
    for (release, when_full, is_refused) in [
        (FEATURE_LEVEL, WhenFull::Refuse, true),
        (FEATURE_LEVEL, WhenFull::DropOldest, true),
        (V0_1_THIRD, WhenFull::Refuse, true),
        (V0_1_THIRD, WhenFull::DropOldest, false),
    ] {
        let mut rig = Rig::at(release).with_queue_limits(QueueLimits { when_full, ..QueueLimits::UNLIMITED });
        rig.run(1, declare("chat", &["chat/#"], false));
        rig.run(2, Command::Pressure(Pressure { disk: true, memory: false, missing: false }));
        assert_eq!(rig.is_refused("chat/a"), is_refused, "{when_full:?} at level {release}");
        assert!(!rig.is_refused("other"));
    }
}

#[test]
fn a_conditional_append_overtakes_no_message_that_its_proposer_has_not_seen() {
    let mut rig = rig();
    let append = |expected_offset| Command::Append {
        sink: crate::Sink::Stream("chat".into()),
        messages: vec![Arc::new(message("chat/a", "copy", 1))],
        expected_offset,
    };
    rig.publish(1, message("chat/a", "live", 1));
    assert_eq!(rig.run(1, append(Some(0))), Outcome::Unchanged(crate::Unchanged::Conflict));
    assert_eq!(contents(&rig), ["live"]);
    assert_eq!(rig.run(1, append(Some(1))), Outcome::Counted(1));
    assert_eq!(rig.run(1, append(None)), Outcome::Counted(1));
    assert_eq!(contents(&rig), ["live", "copy", "copy"]);
}
