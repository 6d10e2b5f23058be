//! Delayed messages: each is published once, at its time, whoever leads.

use auth::Rules;

use super::*;
use crate::limits::{DelayedLimits, DelayedQuota};

const SECOND_MS: u64 = 1_000;

fn delayed(message: Message, due_ms: u64) -> Arc<Delayed> {
    Arc::new(Delayed { message: Arc::new(message), due_ms, sender: None })
}

fn add(delayed: Arc<Delayed>) -> Command {
    let limits = DelayedLimits::default();
    Command::Delayed(DelayedChange::Add { delayed, exactly_once: None, or_refuse: true, limits, quota: None })
}

fn cancel(id: DelayedId) -> Command {
    Command::Delayed(DelayedChange::Cancel { id })
}

#[track_caller]
fn wait(rig: &mut Rig, message: Message, due_ms: u64) -> DelayedId {
    match rig.run(1, add(delayed(message, due_ms))) {
        Outcome::Delayed { id: Some(id) } => id,
        other => panic!("{other:?}"),
    }
}

/// What the leader proposes now.
fn due(rig: &Rig) -> Command {
    let due =
        rig.state.delayed().due(rig.state.cluster().clock_ms(), 10).into_iter().map(|(id, _)| id).collect();
    Command::Delayed(DelayedChange::Deliver {
        rules: rig.state.settings().rules().1,
        due,
        forbidden: Vec::new(),
    })
}

fn deliver(rig: &mut Rig) -> Vec<String> {
    let due = due(rig);
    assert_eq!(rig.run(1, due), Outcome::Ok);
    rig.delivered()
}

fn reopened(rig: Rig) -> Rig {
    let before = bytes(&rig.state);
    let state = State::read(&mut before.as_slice(), Arc::default()).expect("a snapshot");
    assert!(bytes(&state) == before);
    assert_eq!(state.counts(), rig.state.counts());
    Rig { state, ..rig }
}

#[test]
fn messages_are_published_once_in_the_order_in_which_they_are_due() {
    let mut rig = Rig::new(2);
    let ids = [("c", 30), ("a", 10), ("b", 20), ("b2", 20)]
        .map(|(topic, seconds)| wait(&mut rig, message(topic, "x", 1), seconds * SECOND_MS));
    assert!(rig.delivered().is_empty() && ids.is_sorted());
    let order =
        |rig: &Rig, after| rig.state.delayed().after(after, 2).into_iter().map(|(id, _)| id).collect();
    let first: Vec<_> = order(&rig, None);
    assert_eq!(first, [ids[1], ids[2]]);
    let second: Vec<_> = order(&rig, Some((20 * SECOND_MS, ids[2])));
    assert_eq!(second, [ids[3], ids[0]]);
    rig.tick(10 * SECOND_MS - 1);
    assert!(deliver(&mut rig).is_empty());
    let too_early = DelayedChange::Deliver { rules: 0, due: vec![ids[0]], forbidden: vec![ids[1]] };
    assert_eq!(rig.run(2, Command::Delayed(too_early)), Outcome::Ok);
    assert!(rig.delivered().is_empty() && rig.state.counts().delayed_messages == 4);

    let mut rig = reopened(rig);
    rig.tick(10 * SECOND_MS + 1);
    // The leader dies after its proposal, and its successor proposes the same.
    let (one, other) = (due(&rig), due(&rig));
    rig.run(1, one);
    assert_eq!(rig.delivered(), ["a", "b", "b2"]);
    rig.run(2, other);
    assert!(rig.delivered().is_empty());
    rig.tick(60 * SECOND_MS);
    assert_eq!(deliver(&mut rig), ["c"]);
    let counts = rig.state.counts();
    assert_eq!((counts.delayed_messages, counts.delayed_bytes), (0, 0));
    assert_eq!(rig.state.seen().delayed_published, 4);
}

#[test]
fn a_cancelled_message_is_never_published() {
    let mut rig = Rig::new(1);
    let id = wait(&mut rig, message("a", "x", 1), SECOND_MS);
    assert_eq!(rig.state.delayed().get(id).map(|delayed| text(&delayed.message)), Some("x".to_owned()));
    rig.tick(SECOND_MS);
    let late = due(&rig);
    assert_eq!(rig.run(1, cancel(id)), Outcome::Ok);
    rig.run(1, late);
    assert!(rig.delivered().is_empty() && rig.state.delayed().get(id).is_none());
    assert_eq!(rig.run(1, cancel(id)), Outcome::Unchanged(Unchanged::NotFound));
}

#[test]
fn a_decision_by_older_rules_is_void() {
    let mut rig = Rig::new(1);
    let id = wait(&mut rig, message("a", "x", 1), 0);
    let early = due(&rig);
    let rules = Rules(Arc::new(["deny publish a".parse().expect("a rule")]));
    rig.run(1, Command::Settings(Change::SetRules { rules, expected: None }));
    assert_eq!(rig.run(1, early), Outcome::Unchanged(Unchanged::Conflict));
    assert!(rig.delivered().is_empty() && rig.state.delayed().get(id).is_some());
    let rules = rig.state.settings().rules().1;
    let forbidden = DelayedChange::Deliver { rules, due: Vec::new(), forbidden: vec![id] };
    assert_eq!(rig.run(1, Command::Delayed(forbidden)), Outcome::Ok);
    assert!(rig.delivered().is_empty() && rig.state.delayed().get(id).is_none());
    assert_eq!(rig.state.seen().delayed_forbidden, 1);
}

#[test]
fn retain_and_expiry_count_from_the_delivery() {
    let mut rig = Rig::new(1);
    let expires = |at_s| Message { expires_at_ms: at_s * SECOND_MS, ..retained("a", "x", 1) };
    wait(&mut rig, expires(15), 10 * SECOND_MS);
    assert!(rig.retained("#").is_empty());
    // All nodes were down when it was due.
    rig.tick(100 * SECOND_MS);
    assert_eq!(deliver(&mut rig), ["a"]);
    rig.tick(5 * SECOND_MS - 1);
    assert_eq!(rig.retained("#"), ["a"]);
    rig.tick(1);
    assert!(rig.retained("#").is_empty());
}

#[test]
fn a_persistent_session_gets_what_is_published_while_it_is_away() {
    let mut rig = Rig::new(1);
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub("a", 1)]);
    rig.release(1, "c", incarnation, WillFate::Discard);
    wait(&mut rig, message("a", "x", 1), SECOND_MS);
    rig.tick(SECOND_MS);
    deliver(&mut rig);
    rig.resume(1, "c");
    assert_eq!(rig.payloads("c"), ["x"]);
}

#[test]
fn delayed_messages_are_bounded_in_number_and_in_bytes() {
    let size = message("a", "1234", 1).size_bytes() as u64;
    let try_to_add = |rig: &mut Rig, payload: &str, or_refuse, limits| {
        let delayed = delayed(message("a", payload, 1), SECOND_MS);
        rig.run(
            1,
            Command::Delayed(DelayedChange::Add {
                delayed,
                exactly_once: None,
                or_refuse,
                limits,
                quota: None,
            }),
        )
    };
    for limits in [
        DelayedLimits { messages: 2, ..DelayedLimits::default() },
        DelayedLimits { bytes: 2 * size, ..DelayedLimits::default() },
    ] {
        let mut rig = Rig::new(1);
        for _ in 0..2 {
            assert!(matches!(try_to_add(&mut rig, "1234", true, limits), Outcome::Delayed { id: Some(_) }));
        }
        assert_eq!(
            try_to_add(&mut rig, "1", true, limits).cause(),
            Some(RefusalCause::DelayedLimit(DelayedLimit::Store))
        );
        assert_eq!(try_to_add(&mut rig, "1", false, limits), Outcome::Delayed { id: None });
        assert_eq!(rig.state.seen().delayed_refused, 2);
        rig.tick(SECOND_MS);
        assert_eq!(deliver(&mut rig).len(), 2);
        assert!(matches!(try_to_add(&mut rig, "1", true, limits), Outcome::Delayed { id: Some(_) }));
    }
}

#[test]
fn a_message_at_qos_2_waits_once() {
    let mut rig = Rig::new(1);
    let (incarnation, _) = rig.claim(1, persistent("p"));
    let exact = |incarnation, limits| {
        let delayed = delayed(message("a", "x", 2).with_publisher("p"), 0);
        let exactly_once = Some((incarnation, 7));
        Command::Delayed(DelayedChange::Add { delayed, exactly_once, or_refuse: true, limits, quota: None })
    };
    let full = DelayedLimits { messages: 0, bytes: 0 };
    assert_eq!(
        rig.run(1, exact(incarnation, full)).cause(),
        Some(RefusalCause::DelayedLimit(DelayedLimit::Store))
    );
    let room = DelayedLimits::default();
    assert!(matches!(rig.run(1, exact(incarnation, room)), Outcome::Delayed { id: Some(_) }));
    assert_eq!(rig.run(1, exact(incarnation, room)), Outcome::Published { matched: 0, duplicate: true });
    assert_eq!(rig.run(1, exact(incarnation + 1, room)), Outcome::Stale);
    assert_eq!(rig.state.counts().delayed_messages, 1);
}

#[test]
fn a_new_cluster_publishes_what_became_due_since_the_backup() {
    let mut rig = Rig::new(1);
    wait(&mut rig, message("soon", "x", 1), 10 * SECOND_MS);
    let later = wait(&mut rig, message("later", "x", 1), 30 * SECOND_MS);
    let backup = bytes(&rig.state);
    let contents = Contents::read(&mut backup.as_slice()).expect("a snapshot");
    assert_eq!(
        (contents.delayed_messages, contents.delayed_bytes),
        (2, rig.state.counts().delayed_bytes as u64)
    );
    rig.state.prepare_for_new_cluster(20 * SECOND_MS);
    let mut rig = Rig { state: rig.state, ..Rig::default() };
    rig.up(1);
    assert_eq!(deliver(&mut rig), ["soon"]);
    assert!(wait(&mut rig, message("new", "x", 1), 0) > later);
}

/// A message of a client with this id and user, or of an operator.
fn add_within(limits: DelayedLimits, client: Option<(&str, Option<&str>)>) -> Command {
    let publisher = client.map_or("", |(client, _)| client);
    let sender = client.map(|(_, user)| Sender { user: user.map(Arc::from), ..Sender::default() });
    let message = Arc::new(message("a", &"x".repeat(1_000), 1).with_publisher(publisher));
    let delayed = Arc::new(Delayed { message, due_ms: SECOND_MS, sender });
    let quota = DelayedQuota::new(limits, None, None);
    Command::Delayed(DelayedChange::Add {
        delayed,
        exactly_once: None,
        limits,
        quota: Some(quota),
        or_refuse: true,
    })
}

/// Adds messages until one is refused. Returns how many were taken, and the limit.
fn fill(rig: &mut Rig, command: &Command) -> (usize, DelayedLimit) {
    let mut taken = 0;
    loop {
        match rig.run(1, command.clone()) {
            Outcome::Delayed { id: Some(_) } => taken += 1,
            Outcome::Refused(Refusal { cause: RefusalCause::DelayedLimit(limit), .. }) => {
                return (taken, limit);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn neither_one_user_nor_all_anonymous_clients_can_fill_the_store() {
    for limits in [
        DelayedLimits { messages: 8, ..DelayedLimits::default() },
        DelayedLimits { bytes: 8_800, ..DelayedLimits::default() },
    ] {
        let of = |client, user| add_within(limits, Some((client, user)));
        let mut rig = Rig::new(1);
        assert_eq!(fill(&mut rig, &of("a", Some("ann"))), (4, DelayedLimit::User));
        let mut rig = reopened(rig);
        assert_eq!(fill(&mut rig, &of("b", Some("ann"))), (0, DelayedLimit::User), "another client id");
        assert_eq!(fill(&mut rig, &add_within(limits, None)), (4, DelayedLimit::Store), "an operator");
        assert_eq!((rig.state.seen().delayed_over_quota, rig.state.seen().delayed_refused), (1, 1));
        rig.tick(SECOND_MS);
        assert_eq!(deliver(&mut rig).len(), 8);

        assert_eq!(fill(&mut rig, &of("ann", None)), (4, DelayedLimit::User));
        assert_eq!(fill(&mut rig, &of("b", None)), (2, DelayedLimit::Anonymous));
        assert_eq!(fill(&mut rig, &of("a", Some("ann"))), (2, DelayedLimit::Store));
        let (first, _) = rig.state.delayed().after(None, 1).remove(0);
        rig.run(1, cancel(first));
        assert_eq!(fill(&mut rig, &of("ann", None)).0, 1);
    }
}

/// It came with feature level 11.
#[test]
fn a_message_with_a_quota_is_read_as_it_was_first_written() {
    let limits = DelayedLimits { messages: 8, bytes: 800 };
    let command = Command::Delayed(DelayedChange::Add {
        delayed: delayed(message("a", "x", 2), SECOND_MS),
        exactly_once: Some((5, 7)),
        limits,
        quota: Some(DelayedQuota::new(limits, Some(2), None)),
        or_refuse: true,
    });
    let now = [("AddWithinQuota".to_owned(), command.encode())];
    for (_, kept) in format_1("delayed-quota.hex", &now) {
        assert_eq!(Command::decode(&kept), Ok(command.clone()));
    }
}
