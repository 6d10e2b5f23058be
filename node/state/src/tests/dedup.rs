//! A stream or work queue with a window takes each `msg-id` once.

use super::store::restored;
use super::*;
use crate::limits::{DEDUP_BUDGET_DIVISOR, DEDUP_EXPIRED_PER_TICK, DEDUP_ID_BYTES};

const WINDOW_MS: u64 = 10_000;
const ACCEPTED: Outcome = Outcome::Published { matched: 1, duplicate: false };

pub(super) fn declare_stream(dedup_window_ms: Option<u64>) -> Command {
    let config = Arc::new(StreamConfig::new(vec!["chat/#".into()]));
    let options = StreamOptions { dedup_window_ms, ..StreamOptions::default() };
    Command::Stream(StreamCommand::Declare { name: "chat".into(), config, options, replace: true })
}

/// The stream `chat`, and the queue `jobs` with room for one job.
fn rig() -> Rig {
    let mut rig = Rig::new(2);
    rig.run(1, declare_stream(Some(WINDOW_MS)));
    let config = WorkQueueConfig { max_messages: Some(1), ..WorkQueueConfig::new(vec!["jobs/#".into()]) };
    let options = QueueOptions { dedup_window_ms: Some(WINDOW_MS), ..QueueOptions::default() };
    let (name, config) = ("jobs".into(), Arc::new(config));
    rig.run(1, Command::WorkQueue(WorkCommand::Declare { name, config, options, replace: false }));
    rig
}

pub(super) fn with_id(topic: &str, id: impl ToString) -> Message {
    let mut properties = Vec::new();
    mqtt::encode::user_property(&mut properties, "other", "x").expect("short");
    mqtt::encode::user_property(&mut properties, "msg-id", &id.to_string()).expect("short");
    message(topic, "x", 1).with_properties(&properties)
}

/// An empty `user` is none.
pub(super) fn publish(user: &str, message: Message) -> Command {
    let (user, or_refuse) = ((!user.is_empty()).then(|| Arc::from(user)), message.qos > QoS::AtMostOnce);
    Command::Publish(Publish { or_refuse, user, ..Publish::new(Arc::new(message)) })
}

fn chat(rig: &Rig) -> &Stream {
    rig.state.streams().get("chat").expect("the stream")
}

fn jobs(rig: &Rig) -> &WorkQueue {
    rig.state.work_queues().get("jobs").expect("the queue")
}

/// Whether the stream records the message. It is acknowledged either way.
#[track_caller]
fn is_recorded(rig: &mut Rig, user: &str, message: Message) -> bool {
    let before = chat(rig).tail;
    assert_eq!(rig.run(2, publish(user, message)), ACCEPTED);
    chat(rig).tail != before
}

fn is_new(rig: &mut Rig, user: &str, id: impl ToString) -> bool {
    is_recorded(rig, user, with_id("chat/a", id))
}

#[test]
fn a_duplicate_is_acknowledged_counted_and_delivered_to_other_subscribers() {
    let mut rig = rig();
    assert!(is_new(&mut rig, "", "a"));
    for qos in QOS {
        assert!(!is_recorded(
            &mut rig,
            "",
            Message { qos, ..with_id("chat/b", "a") }.with_publisher("other")
        ));
        assert_eq!(rig.delivered(), ["chat/b"]);
    }
    assert_eq!(rig.state.dedup_totals(chat(&rig).feed), DedupTotals { duplicates: 3, evicted: 0 });
    for _ in 0..2 {
        assert!(is_new(&mut rig, "", "") && is_recorded(&mut rig, "", message("chat/a", "no ID", 1)));
    }
    rig.run(1, publish("", with_id("jobs/a", "a")));
    assert_eq!(jobs(&rig).size().messages, 1, "each sink has its own IDs");
}

#[test]
fn a_full_queue_accepts_a_duplicate_and_does_not_record_what_it_refuses_or_drops() {
    let mut rig = rig();
    let at_qos_0 = |id| publish("ann", Message { qos: QoS::AtMostOnce, ..with_id("jobs/a", id) });
    for _ in 0..2 {
        assert_eq!(rig.run(1, publish("ann", with_id("jobs/a", "first"))), ACCEPTED);
    }
    let refuses = |id| {
        rig.state.precheck_publish(&with_id("jobs/a", id).borrow(), Some(&"ann".into()), &[], 1).is_err()
    };
    assert_eq!([refuses("first"), refuses("refused")], [false, true]);
    rig.run(1, at_qos_0("first"));
    assert!(rig.dropped.is_empty());
    assert_eq!(
        rig.run(1, publish("ann", with_id("jobs/a", "refused"))).cause(),
        Some(RefusalCause::SinkFull)
    );
    rig.run(1, at_qos_0("dropped"));
    assert_eq!(rig.dropped.len(), 1);
    for (id, count) in [("refused", 1), ("dropped", 1), ("first", 0)] {
        rig.run(1, Command::WorkQueue(WorkCommand::Purge { name: "jobs".into() }));
        assert_eq!(rig.run(1, publish("ann", with_id("jobs/a", id))), ACCEPTED);
        assert_eq!(jobs(&rig).size().messages, count, "{id}");
    }
}

#[test]
fn users_anonymous_clients_the_api_and_flows_cannot_suppress_each_other() {
    let mut rig = rig();
    let from = |publisher: &str, topic, payload: &str| {
        with_id(topic, "1").with_publisher(publisher).with_payload(payload.as_bytes())
    };
    let distinct = [
        ("ann", from("c", "chat/a", "x")),
        ("bob", from("c", "chat/a", "x")),
        ("an", with_id("chat/a", "n1")),
        ("", from("c", "chat/a", "x")),
        ("", from("", "chat/a", "x")),
        ("", from("", "chat/b", "x")),
        ("", from("$flow/f", "chat/a", "x")),
        ("", from("$flow/f", "chat/a", "another row")),
        ("", from("$flow/f", "chat/b", "x")),
        ("", from("$flow/g", "chat/a", "x")),
    ];
    for is_first in [true, false] {
        for (user, message) in &distinct {
            assert_eq!(is_recorded(&mut rig, user, message.clone()), is_first, "{user:?} {message:?}");
        }
    }
    assert!(!is_recorded(&mut rig, "ann", from("new client", "chat/b", "y")));
}

#[test]
fn wills_and_delayed_messages_are_deduplicated_for_their_user_when_they_are_published() {
    let mut rig = rig();
    for (id, is_duplicate) in [("will", true), ("another will", false)] {
        assert!(is_new(&mut rig, if is_duplicate { "ann" } else { "bob" }, id));
        let will = Some(Will { message: Arc::new(with_id("chat/a", id)), expiry_s: None, delay_s: 0 });
        let claim = Claim { will, ..clean("publisher") };
        let Outcome::Claimed { incarnation, .. } = rig.log_in(1, claim, login("ann", ""), Default::default())
        else {
            panic!("not claimed")
        };
        rig.release(1, "publisher", incarnation, WillFate::Fire);
        assert!(!is_new(&mut rig, "ann", id));
    }
    assert_eq!(chat(&rig).size().messages, 3);

    let sender = Some(Sender { user: Some("ann".into()), ..Sender::default() });
    let delayed = Arc::new(Delayed { message: Arc::new(with_id("chat/a", "delayed")), due_ms: 0, sender });
    for _ in 0..2 {
        let (delayed, limits) = (delayed.clone(), crate::limits::DelayPolicy::default().limits);
        let add = DelayedChange::Add { delayed, exactly_once: None, or_refuse: true, limits, quota: None };
        rig.run(1, Command::Delayed(add));
    }
    let due: Vec<_> = rig.state.delayed().due(0, 10).into_iter().map(|(id, _)| id).collect();
    assert_eq!(due.len(), 2);
    rig.run(1, Command::Delayed(DelayedChange::Deliver { rules: 0, due, forbidden: Vec::new() }));
    assert!(!is_new(&mut rig, "ann", "delayed"));
    assert_eq!(chat(&rig).size().messages, 4);
}

#[test]
fn a_redriven_dead_letter_is_not_a_duplicate() {
    let mut rig = rig();
    let message = Arc::new(with_id("jobs/a", "1"));
    rig.run(1, publish("", Message::clone(&message)));
    let (name, feed) = (Arc::<str>::from("jobs"), jobs(&rig).feed);
    for command in [
        WorkCommand::Expire { name: name.clone(), feed, jobs: vec![0] },
        WorkCommand::Bury { name: name.clone(), feed, jobs: vec![(0, message.clone(), 0)] },
        WorkCommand::Redrive { name, feed, letters: vec![(0, message)] },
    ] {
        assert_eq!(rig.run(1, Command::WorkQueue(command)), Outcome::Counted(1));
    }
    assert_eq!((jobs(&rig).size().messages, jobs(&rig).dead.size().messages), (1, 0));
}

#[test]
fn the_window_starts_with_the_first_message_and_follows_the_declaration() {
    let mut rig = rig();
    assert!(is_new(&mut rig, "", 1));
    rig.tick(WINDOW_MS);
    assert!(!is_new(&mut rig, "", 1));
    rig.tick(250);
    assert!(is_new(&mut rig, "", 1), "a duplicate does not extend the window");

    rig.run(1, declare_stream(Some(3 * WINDOW_MS)));
    rig.tick(2 * WINDOW_MS);
    assert!(!is_new(&mut rig, "", 1));
    rig.run(1, declare_stream(Some(WINDOW_MS)));
    assert!(is_new(&mut rig, "", 1));
    rig.run(1, declare_stream(None));
    assert!(is_new(&mut rig, "", 1));
    rig.tick(250);
    assert_eq!(rig.state.dedup_totals(chat(&rig).feed).duplicates, 2);

    rig.run(1, declare_stream(Some(WINDOW_MS)));
    assert!(is_new(&mut rig, "", 1));
    rig.run(1, Command::Stream(StreamCommand::Remove { name: "chat".into() }));
    rig.run(1, declare_stream(Some(WINDOW_MS)));
    assert!(is_new(&mut rig, "", 1), "a new stream has no IDs");
}

#[test]
fn ids_survive_a_snapshot_a_restore_and_a_time_without_a_leader() {
    let mut rig = rig();
    assert!(is_new(&mut rig, "ann", 1) && !is_new(&mut rig, "ann", 1));
    assert_eq!(Contents::read(&mut bytes(&rig.state).as_slice()).expect("a snapshot").stream_messages, 1);
    rig.twin = Some(restored(&rig.state));
    rig.run(1, Command::Clock { now_ms: 10 * WINDOW_MS });
    assert!(!is_new(&mut rig, "ann", 1));
    assert!(rig.twin.is_some_and(|twin| bytes(&twin) == bytes(&rig.state)));

    let mut clone = Rig { state: restored(&rig.state), ..Rig::default() };
    clone.state.prepare_for_new_cluster(1_000);
    clone.up(2);
    assert!(!is_new(&mut clone, "ann", 1));
    assert_eq!(clone.state.dedup_totals(chat(&clone).feed).duplicates, 3);
}

#[test]
fn an_idle_or_removed_sink_releases_its_ids_in_bounded_steps() {
    let mut rig = rig();
    let empty = rig.state.memory().sessions;
    let all = (0..DEDUP_EXPIRED_PER_TICK + 100).map(|id| publish("", with_id("chat/a", id)));
    let pack = rig.pack(1, all.collect());
    rig.apply(&pack);
    let full = rig.state.memory().sessions;
    rig.leap(2 * WINDOW_MS);
    assert!((empty + 10_000..full / 10).contains(&rig.state.memory().sessions));
    // Whichever of these are left, they have expired.
    assert!((0..200).all(|id| is_new(&mut rig, "", id)));

    rig.run(1, Command::Stream(StreamCommand::Remove { name: "chat".into() }));
    rig.tick(250);
    assert!(rig.state.memory().sessions <= empty);
}

#[test]
fn at_the_capacity_the_largest_owner_loses_its_oldest_ids() {
    let mut rig = rig();
    let limit_to = |rig: &mut Rig, ids: u64| {
        let max = ids * DEDUP_ID_BYTES * DEDUP_BUDGET_DIVISOR;
        rig.run(2, Command::StateBudget(StateBudget { max, current: max }));
    };
    // Two of these are for the partitions.
    limit_to(&mut rig, 52);
    assert!((0..10).all(|id| is_new(&mut rig, "ann", id)));
    for id in 0..100 {
        rig.tick(1);
        assert!(is_new(&mut rig, "greedy", id));
        if id == 70 {
            rig.twin = Some(restored(&rig.state));
        }
    }
    assert_eq!(rig.state.dedup_totals(chat(&rig).feed).evicted, 60);
    assert!((60..100).all(|id| !is_new(&mut rig, "greedy", id)));
    assert!(is_new(&mut rig, "greedy", 59));

    limit_to(&mut rig, 32);
    rig.tick(1);
    assert_eq!(rig.state.dedup_totals(chat(&rig).feed).evicted, 81);
    assert!((0..10).all(|id| !is_new(&mut rig, "ann", id)));
}

#[test]
fn a_window_stands_still_while_no_publisher_can_retry() {
    let without_leader: fn(&mut Rig) = |rig| {
        rig.run(1, Command::Clock { now_ms: rig.state.cluster().clock_ms() + 10 * WINDOW_MS });
    };
    let all_nodes_down: fn(&mut Rig) = |rig| {
        (1..=2).for_each(|node| _ = rig.run(node, Command::WallClock { wall_ms: 0 }));
        (1..=2).for_each(|node| rig.up(node));
        rig.tick(2_000);
        (1..=2).for_each(|node| _ = rig.run(node, Command::WallClock { wall_ms: 10 * WINDOW_MS }));
    };
    let restore: fn(&mut Rig) = |rig| {
        rig.state.prepare_for_new_cluster(10 * WINDOW_MS);
        (1..=2).for_each(|node| rig.up(node));
    };
    for outage in [without_leader, all_nodes_down, restore] {
        let mut rig = rig();
        assert!(is_new(&mut rig, "", "a"));
        outage(&mut rig);
        assert!(rig.state.cluster().clock_ms() >= 10 * WINDOW_MS);
        rig.state = restored(&rig.state);
        rig.tick(WINDOW_MS - 1);
        assert!(!is_new(&mut rig, "", "a"));
        rig.tick(1_000);
        assert!(is_new(&mut rig, "", "a"));
    }
}

#[test]
fn a_bridge_does_not_merge_the_ids_of_its_users() {
    let bridged = |topic: &str, payload: &str, origin_id: &str| {
        let message = with_id(topic, 1);
        let mut properties = message.properties().to_vec();
        for (name, value) in [(mqtt::bridge::HOPS, "site"), (mqtt::bridge::ORIGIN_ID, origin_id)] {
            mqtt::encode::user_property(&mut properties, name, value).expect("short");
        }
        message.with_properties(&properties).with_payload(payload.as_bytes())
    };
    let mut rig = rig();
    for is_first in [true, false] {
        for (topic, payload, id) in [
            ("chat/a", "x", ""),
            ("chat/b", "x", ""),
            ("chat/a", "y", ""),
            ("chat/a", "x", "r1"),
            ("chat/a", "x", "r2"),
        ] {
            assert_eq!(
                is_recorded(&mut rig, "site", bridged(topic, payload, id)),
                is_first,
                "{topic} {payload} {id}"
            );
        }
    }
}
