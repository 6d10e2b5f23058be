//! A flow's queue takes what the flow wants, once, and goes with the flow.

use super::store::restored;
use super::*;
use crate::release::V0_3;

const SESSION: &str = "$flow/f";
/// Room for ten of the messages here.
const MAX_BYTES: u64 = 100;

/// The ID of a cluster's first flow.
const FIRST_ID: u64 = 1;
/// The ID of a flow that an older release has added.
pub(super) const NO_ID: u64 = 0;

pub(super) fn command_for(flow_id: u64, action: FlowAction) -> Command {
    Command::Flow(FlowCommand::new("f".into(), flow_id, MAX_BYTES, action))
}

fn command(action: FlowAction) -> Command {
    command_for(FIRST_ID, action)
}

pub(super) fn route(flow_id: u64) -> Command {
    command_for(flow_id, FlowAction::Route { filters: vec!["t/+".into()] })
}

pub(super) fn set_flow() -> Command {
    Command::Settings(Change::SetFlow { name: "f".into(), text: "{}".into(), expected: None })
}

fn routed() -> Rig {
    let mut rig = Rig::new(1);
    rig.run(1, set_flow());
    rig.run(1, route(FIRST_ID));
    rig
}

fn queue(state: &State) -> &WorkQueue {
    state.work_queues().get("flow:f").expect("the queue")
}

/// Of ten bytes.
pub(super) fn reading(qos: usize) -> Arc<Message> {
    Arc::new(message("t/1", "21.50", qos).with_publisher("c1"))
}

pub(super) fn publish(message: Arc<Message>) -> Command {
    publish_skipping(message, &[])
}

pub(super) fn publish_skipping(message: Arc<Message>, queues: &[Arc<str>]) -> Command {
    Command::Publish(Publish { or_refuse: true, skipped: queues.to_vec(), ..Publish::new(message) })
}

pub(super) fn letter() -> FlowLetter {
    FlowLetter { message: reading(1), timestamp_ms: 7, attempts: 9 }
}

#[test]
fn it_takes_any_qos_but_not_what_the_flow_rejects_or_has_published() {
    let mut rig = routed();
    let (own, skipped) = (message("t/1", "x", 1).with_publisher(SESSION), [flow_queue("f")]);
    for (command, size) in [
        (publish(reading(0)), 1),
        (publish(reading(1)), 2),
        (publish_skipping(reading(1), &skipped), 2),
        (publish(Arc::new(own)), 2),
    ] {
        rig.run(1, command);
        assert_eq!(queue(&rig.state).size().messages, size);
        assert_eq!(rig.effects.first(), Some(&Effect::Routed { queues: skipped.to_vec() }));
    }
    let must_log =
        |skipped| rig.state.routing().match_own_publish("t/1", "c1", QoS::AtMostOnce, skipped, 1).must_log;
    assert!(must_log(&[]) && !must_log(&skipped));
    assert!(rig.state.work_queues().named_by("$queue/flow:f").is_none(), "no client can be its worker");
}

#[test]
fn a_full_queue_refuses_only_what_it_would_take_and_still_drains() {
    let mut rig = routed();
    (0..10).for_each(|_| assert!(!rig.run(1, publish(reading(1))).is_refused()));
    assert_eq!(rig.run(1, publish(reading(1))).cause(), Some(RefusalCause::SinkFull));
    assert!(!rig.run(1, publish_skipping(reading(1), &[flow_queue("f")])).is_refused());
    rig.run(1, publish(reading(0)));
    assert_eq!(queue(&rig.state).flow.dropped, 1);
    let enqueue = || command(FlowAction::Enqueue { messages: vec![reading(1)] });
    assert_eq!(rig.run(1, enqueue()), Outcome::Unchanged(Unchanged::Full));
    // Dead letters are accepted until they have a quarter.
    assert_eq!(rig.run(1, command(FlowAction::Bury { letters: vec![letter(); 5] })), Outcome::Counted(3));

    let feed = queue(&rig.state).feed;
    for (messages, left) in [(6, 4), (2, 4), (11, 4)] {
        rig.run(1, command(FlowAction::Advance { feed, to: Size { messages, bytes: 10 * messages } }));
        assert_eq!(queue(&rig.state).size(), Size { messages: left, bytes: 10 * left });
    }
    assert_eq!(rig.run(1, enqueue()), Outcome::Ok);
}

#[test]
fn each_publish_of_an_upgraded_flow_is_in_its_session_or_in_its_queue() {
    let mut rig = Rig::at(V0_1_SECOND).with_nodes(1);
    rig.run(1, set_flow());
    let (incarnation, _) = rig.claim_without_login(1, persistent(SESSION));
    rig.subscribe(1, SESSION, incarnation, &[sub("t/+", 1)]);
    for step in [Command::Raise { level: FEATURE_LEVEL }, route(NO_ID), route(NO_ID)] {
        rig.run(1, step);
        rig.run(1, publish(reading(1)));
    }
    assert_eq!((rig.deliveries(SESSION).len(), queue(&rig.state).size().messages), (1, 2));
    rig.run(1, command_for(NO_ID, FlowAction::Checkpoint { checkpoint: "at 5".into() }));
    let expected = FlowState { checkpoint: Some("at 5".into()), predates_queues: true, dropped: 0 };
    assert_eq!(queue(&restored(&rig.state)).flow, expected);
    assert_eq!(Contents::read(&mut bytes(&rig.state).as_slice()).expect("a snapshot").jobs, 2);
}

#[test]
fn a_retained_message_that_was_replaced_is_not_enqueued() {
    let mut rig = routed();
    for topic in ["a", "b"] {
        rig.publish(1, retained(topic, "new", 1));
    }
    let messages = vec![Arc::new(retained("a", "old", 1)), Arc::new(retained("b", "new", 1))];
    rig.run(1, command(FlowAction::EnqueueRetained { messages }));
    assert_eq!(queue(&rig.state).size().messages, 1);
}

#[test]
fn it_is_removed_with_its_flow_and_its_messages_are_counted() {
    let mut rig = routed();
    rig.run(1, publish(reading(1)));
    rig.run(1, command(FlowAction::Bury { letters: vec![letter()] }));
    rig.run(1, Command::Settings(Change::RemoveFlow { name: "f".into() }));
    assert!(rig.effects.iter().any(|effect| matches!(effect, Effect::Dropped(Dropped { count: 2, .. }))));
    // From a node that has not applied the removal yet.
    assert_eq!(rig.run(1, route(FIRST_ID)), Outcome::Unchanged(Unchanged::NotFound));
    assert!(rig.state.work_queues().is_empty() && !matched(&rig.state, "t/1", 1).must_log);
}

#[test]
fn commands_for_a_removed_flow_do_not_reach_its_namesake() {
    let id = |state: &State| state.settings().flow("f").expect("the flow").id;
    for level in [V0_3, FEATURE_LEVEL] {
        let mut rig = Rig::at(level).with_nodes(1);
        rig.run(1, set_flow());
        let removed = id(&rig.state);
        rig.run(1, Command::Raise { level: FEATURE_LEVEL });
        let edit = Change::SetFlow { name: "f".into(), text: "{ }".into(), expected: None };
        rig.run(1, Command::Settings(edit));
        assert_eq!(id(&rig.state), removed, "an upgrade and an edit keep the flow's buffers");

        rig.run(1, Command::Settings(Change::RemoveFlow { name: "f".into() }));
        rig.run(1, set_flow());
        for action in [
            FlowAction::Route { filters: vec!["t/+".into()] },
            FlowAction::Enqueue { messages: vec![reading(1)] },
            FlowAction::Bury { letters: vec![letter()] },
            FlowAction::Checkpoint { checkpoint: "at 5".into() },
        ] {
            assert_eq!(rig.run(1, command_for(removed, action)), Outcome::Unchanged(Unchanged::NotFound));
        }
        assert!(rig.state.work_queues().is_empty());
        let added = id(&restored(&rig.state));
        assert_eq!(rig.run(1, route(added)), Outcome::Ok);
    }
}

#[test]
fn only_messages_that_an_upgraded_flow_received_earlier_have_sequential_row_ids() {
    const UPGRADED_MS: u64 = 1_800_000_000_000;
    let sequential = |state: &State, flow| {
        [UPGRADED_MS - 1, UPGRADED_MS + 60_000]
            .map(|at_ms| state.cluster().has_sequential_row_ids(flow, at_ms))
    };
    let date = |wall_ms| Command::Date(DateReport { wall_ms, clock_ms: 0 });
    let mut rig = Rig::at(V0_3).with_nodes(1);
    rig.run(1, set_flow());
    rig.run(1, date(UPGRADED_MS));
    assert_eq!(sequential(&rig.state, "f"), [true, true], "an older node may take over");

    rig.raise(FEATURE_LEVEL);
    assert_eq!(sequential(&rig.state, "f"), [true, true]);
    assert!(rig.state.cluster().lacks_wall_clock(1, UPGRADED_MS, 0));
    rig.run(1, date(UPGRADED_MS));
    assert!(!rig.state.cluster().lacks_wall_clock(1, UPGRADED_MS, 0));
    rig.run(1, date(UPGRADED_MS + 3_600_000));
    rig.run(1, Command::Settings(Change::SetFlow { name: "new".into(), text: "{}".into(), expected: None }));
    let state = restored(&rig.state);
    assert_eq!(sequential(&state, "f"), [true, false]);
    assert_eq!(sequential(&state, "new"), [false, false]);
}

#[test]
fn a_publish_that_fits_does_not_overtake_a_refused_one_of_its_run() {
    let in_run = |run, payload: &str| {
        let message = Arc::new(message("t/1", payload, 1).with_publisher("c1"));
        Command::Publish(Publish { or_refuse: true, run: Some(run), ..Publish::new(message) })
    };
    let mut rig = routed();
    (0..8).for_each(|_| assert!(!rig.run(1, in_run(7, "21.50")).is_refused()));
    assert_eq!(rig.run(1, in_run(7, &"x".repeat(50))).cause(), Some(RefusalCause::SinkFull));
    rig.state = restored(&rig.state);
    assert_eq!(rig.run(1, in_run(7, "21.50")), Outcome::Stale);
    assert_eq!(queue(&rig.state).size().messages, 8);
    rig.run(1, in_run(8, "21.50"));
    assert_eq!(queue(&rig.state).size().messages, 9, "another run is unaffected");
}

#[test]
fn a_placement_lasts_as_long_as_the_epoch_of_its_node() {
    let mut rig = routed();
    rig.up(2);
    let placement = crate::FlowPlacement { node: 2, epoch: rig.epoch(2), trials: 1, moved_ms: 5 };
    let Command::Flow(plain) = command(FlowAction::Move) else { panic!("a flow command") };
    let moved = Command::Flow(FlowCommand { placement: Some(placement), ..plain });
    assert_eq!(rig.run(1, moved.clone()), Outcome::Ok);
    assert!(rig.effects.contains(&Effect::Declared));
    assert_eq!(queue(&restored(&rig.state)).placement.as_deref(), Some(&placement));
    assert!(placement.is_in_force(rig.state.cluster()));

    rig.down(1, 2);
    rig.up(2);
    assert!(!placement.is_in_force(rig.state.cluster()));
    assert_eq!(rig.run(1, moved), Outcome::Stale);
}

proptest::proptest! {
    #[test]
    fn a_queue_counts_only_the_messages_that_are_not_finished_in_any_order(
        steps in proptest::collection::vec((0..4u64, 1..9u64, 1..4u64), 1..8),
    ) {
        let mut rig = routed();
        (0..8).for_each(|_| _ = rig.publish(1, message("t/1", "x", 1)));
        let feed = queue(&rig.state).feed;
        let each = queue(&rig.state).size().bytes / 8;
        let place = |messages| Size { messages, bytes: messages * each };
        let mut left: Vec<u64> = (0..8).collect();
        for (to, start, count) in steps {
            let end = (start + count).min(8);
            if left.first().is_some_and(|oldest| *oldest < start) {
                left.retain(|position| !(start..end).contains(position));
            }
            left.retain(|position| *position >= to);
            let advance = FlowCommand::new("f".into(), FIRST_ID, MAX_BYTES, FlowAction::Advance { feed, to: place(to) });
            rig.run(1, Command::Flow(FlowCommand { finished: vec![place(start)..place(end)], ..advance }));
            assert_eq!(queue(&rig.state).unfinished(0).collect::<Vec<_>>(), left);
            assert_eq!(queue(&rig.state).size(), place(left.len() as u64));
        }
    }
}
