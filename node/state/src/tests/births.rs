//! The registry of Sparkplug births gives a message the table that was in effect, or none.

use mqtt::sparkplug::{MetricTable, Scope, Topic};

use super::store::restored;
use super::*;
use crate::births::GENERATIONS_MAX;

const NBIRTH: &str = "spBv1.0/g/NBIRTH/e";
const DBIRTH: &str = "spBv1.0/g/DBIRTH/e/d";

fn set_flow(rig: &mut Rig, name: &str, text: &str) {
    rig.run(1, Command::Settings(Change::SetFlow { name: name.into(), text: text.into(), expected: None }));
}

fn tracking() -> Rig {
    let mut rig = Rig::new(1);
    set_flow(&mut rig, "f", "SPARKPLUG_DECODE(payload)");
    rig
}

/// A birth in which alias 1 is `name`.
fn command(origin: BirthOrigin, topic: &str, name: &str) -> Command {
    let mut table = MetricTable::default();
    table.declare(Scope::PAYLOAD, name, Some(1), 3);
    let birth =
        Birth { topic: topic.into(), table: Some(Arc::new(table.indexed())), preceded_by: Vec::new() };
    Command::Births(BirthBatch { origin, births: vec![birth] })
}

/// Returns the revision.
fn record(rig: &mut Rig, origin: BirthOrigin, topic: &str, name: &str) -> u64 {
    match rig.run(1, command(origin, topic, name)) {
        Outcome::Counted(revision) => revision,
        other => panic!("{other:?}"),
    }
}

fn birth(rig: &mut Rig, owner: &str, topic: &str, name: &str) -> BirthPosition {
    BirthPosition::Revision(record(
        rig,
        BirthOrigin::Local { owner: owner.into(), publisher: None },
        topic,
        name,
    ))
}

fn lookup(state: &State, topic: &str, position: BirthPosition) -> BirthLookup {
    state.births().lookup("f", Topic::parse(topic).expect("a Sparkplug topic"), position)
}

fn name(state: &State, topic: &str, position: BirthPosition) -> Option<String> {
    Some(lookup(state, topic, position).current?.by_alias(Scope::PAYLOAD, 1)?.name.to_owned())
}

#[test]
fn old_positions_keep_their_names_until_they_are_evicted() {
    let mut rig = tracking();
    let first = birth(&mut rig, "", DBIRTH, "first");
    let seconds: Vec<_> = (0..2 * GENERATIONS_MAX).map(|_| birth(&mut rig, "", DBIRTH, "second")).collect();
    let copy = restored(&rig.state);
    assert_eq!(name(&copy, DBIRTH, first).as_deref(), Some("first"), "equal births are one generation");
    assert_eq!(name(&copy, DBIRTH, seconds[0]).as_deref(), Some("second"));
    let sizes = |state: &State| (state.births().revision(), state.births().heap_bytes());
    assert_eq!(sizes(&copy), sizes(&rig.state));
    for unknown in [BirthPosition::Revision(0), BirthPosition::Overtaking(1)] {
        let found = lookup(&copy, DBIRTH, unknown);
        assert!(found.current.is_none() && !found.later.is_empty(), "{unknown:?}");
    }
    for number in 1..GENERATIONS_MAX {
        birth(&mut rig, "", DBIRTH, &number.to_string());
    }
    assert_eq!(lookup(&rig.state, DBIRTH, first), BirthLookup { is_evicted: true, ..BirthLookup::default() });
    assert_eq!(name(&rig.state, DBIRTH, seconds[0]).as_deref(), Some("second"));
}

#[test]
fn the_birth_of_an_edge_node_ends_those_of_its_devices() {
    let mut rig = tracking();
    birth(&mut rig, "", NBIRTH, "node");
    let before = birth(&mut rig, "", DBIRTH, "old");
    let between = birth(&mut rig, "", NBIRTH, "node");
    let after = birth(&mut rig, "", DBIRTH, "new");
    let names = [before, between, after].map(|position| name(&rig.state, DBIRTH, position));
    assert_eq!(names, [Some("old".to_owned()), None, Some("new".to_owned())]);
}

#[test]
fn a_stale_birth_never_supersedes_that_of_a_newer_connection() {
    for new_client in ["edge", "edge with another client ID"] {
        let mut rig = tracking();
        let [old, new] = ["edge", new_client].map(|client| (client, rig.claim(1, clean(client)).0));
        let name_after = |rig: &mut Rig, (client, incarnation): (&str, Incarnation), metric: &str| {
            let origin =
                BirthOrigin::Local { owner: "".into(), publisher: Some((client.into(), incarnation)) };
            let position = BirthPosition::Revision(record(rig, origin, NBIRTH, metric));
            name(&restored(&rig.state), NBIRTH, position)
        };
        for (connection, metric, expected) in [
            (old, "a", Some("a")),
            (new, "b", Some("b")),
            (old, "b", Some("b")),
            (old, "a", None),
            (old, "a", None),
            (new, "c", Some("c")),
        ] {
            assert_eq!(name_after(&mut rig, connection, metric).as_deref(), expected, "{connection:?}");
        }
        rig.release(1, new.0, new.1, WillFate::Discard);
        assert_eq!(name_after(&mut rig, old, "a").as_deref(), Some("a"), "the newer connection has ended");
    }
}

/// They came with feature level 16.
#[test]
fn births_are_read_as_they_were_first_written() {
    let local = BirthOrigin::Local { owner: "ann".into(), publisher: Some(("edge".into(), 7)) };
    let unusable = Birth { topic: NBIRTH.into(), table: None, preceded_by: vec![u64::MAX] };
    let origin = BirthOrigin::Remote { flow: "f".into(), source: 7 };
    let mut rig = fixtures::nodes_of(release::V0_2, 1);
    rig.raise(release::V0_2);
    set_flow(&mut rig, "f", "SPARKPLUG_DECODE(payload)");
    let mut now = Vec::new();
    for (name, command) in [
        ("local", command(local, NBIRTH, "metric")),
        ("remote", Command::Births(BirthBatch { origin, births: vec![unusable] })),
    ] {
        now.push((name.to_owned(), command.encode()));
        rig.run(1, command);
    }
    now.push(("state".to_owned(), bytes(&rig.state)));
    let (_, state) = format_1("births.hex", &now).pop().expect("the state");
    let read = State::read(&mut state.as_slice(), Arc::default()).expect("a snapshot");
    assert!(bytes(&read) == bytes(&rig.state));
    assert_eq!(name(&read, NBIRTH, BirthPosition::Revision(2)).as_deref(), Some("metric"));
}

#[test]
fn a_flood_of_births_evicts_only_its_owners() {
    let mut rig = tracking();
    rig.run(1, Command::StateBudget(StateBudget { max: 8 << 20, current: 8 << 20 }));
    birth(&mut rig, "early", NBIRTH, "early");
    let (long, topic) = ("x".repeat(10_000), |number: usize| format!("spBv1.0/flood/NBIRTH/{number}"));
    for number in 0..500 {
        birth(&mut rig, "flooder", &topic(number), &long);
    }
    birth(&mut rig, "late", DBIRTH, "late");
    assert!(rig.state.births().heap_bytes() <= 1 << 20);
    let known = |rig: &Rig, topic: &str| name(&rig.state, topic, BirthPosition::Revision(u64::MAX)).is_some();
    assert!(
        known(&rig, NBIRTH) && known(&rig, DBIRTH) && known(&rig, &topic(499)) && !known(&rig, &topic(0))
    );
    birth(&mut rig, "late", DBIRTH, &"x".repeat(2 << 20));
    assert!(!known(&rig, DBIRTH), "a birth that does not fit still ends the previous one");
}

#[test]
fn births_are_dropped_when_no_flow_keeps_them_up_to_date() {
    let mut rig = tracking();
    set_flow(&mut rig, "g", "sparkplug_decode(payload)");
    let local = birth(&mut rig, "", NBIRTH, "local");
    let revision = record(&mut rig, BirthOrigin::Remote { flow: "f".into(), source: 7 }, NBIRTH, "remote");
    let names = |rig: &Rig| {
        [local, BirthPosition::Remote { source: 7, revision }].map(|at| name(&rig.state, NBIRTH, at))
    };
    assert_eq!(names(&rig), [Some("local".to_owned()), Some("remote".to_owned())]);
    set_flow(&mut rig, "f", "payload");
    assert_eq!(names(&rig), [Some("local".to_owned()), None]);
    rig.run(1, Command::Settings(Change::RemoveFlow { name: "g".into() }));
    assert!(!rig.state.tracks_births() && rig.state.births().heap_bytes() == 0);
    assert_eq!(restored(&rig.state).births().revision(), revision);
}
