//! The cost of a publish and of a page of a backlog is bounded, whatever clients subscribe to.

use std::sync::atomic::Ordering;

use super::store::{messages, restored, session};
use super::*;

const TOPIC: &str = "a/a/a/a/a/a/a/a/a/a/a/a/a/a/a/a";
/// Shapes of 16 levels that one owner may have.
const SHAPES: usize = 256;

/// Logs in, and subscribes to a filter that matches [`TOPIC`] for each number. Returns how many are granted.
fn overlap(rig: &mut Rig, client: &str, user: &str, numbers: std::ops::Range<usize>) -> usize {
    let outcome = rig.log_in(1, persistent(client), login(user, ""), ConflictPolicy::default());
    let Outcome::Claimed { incarnation, .. } = outcome else { panic!("{outcome:?}") };
    let filter = |bits: usize| {
        let levels: Vec<_> = (0..15).map(|at| if bits >> at & 1 == 1 { "+" } else { "a" }).collect();
        sub(&format!("+/{}", levels.join("/")), 1)
    };
    let subscriptions = numbers.map(filter).collect();
    match rig.run(
        1,
        Command::Subscribe { client: client.into(), incarnation, subscriptions, start: Start::default() },
    ) {
        Outcome::Subscribed { added } => added.iter().filter(|added| **added != Added::Refused).count(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_sessions_of_a_user_share_one_quota_of_shapes() {
    let mut rig = Rig::new(1);
    assert_eq!(overlap(&mut rig, "one", "ann", 0..200), 200);
    rig.twin = Some(restored(&rig.state));
    assert_eq!(overlap(&mut rig, "two", "ann", 200..1_000), SHAPES - 200);
    assert_eq!(rig.state.routing.index.search(TOPIC).hits("publisher").len(), 2);
    assert_eq!(overlap(&mut rig, "three", "ann", 0..1_000), SHAPES, "only the shapes that she has");
    assert_eq!(overlap(&mut rig, "other", "bob", 1_000..1_010), 10);

    rig.log_in(1, clean("three"), login("ann", ""), ConflictPolicy::default());
    assert_eq!(
        rig.run(1, Command::TransferSession { client: "one".into(), user: "bob".into() }),
        Outcome::Ok
    );
    rig.twin = Some(restored(&rig.state));
    assert_eq!(overlap(&mut rig, "two", "ann", 2_000..3_000), 200, "the session took its shapes along");
    assert_eq!(overlap(&mut rig, "other", "bob", 3_000..4_000), SHAPES - 210);
}

#[test]
fn subscriptions_beyond_the_quota_survive_an_upgrade() {
    let mut rig = Rig::at(V0_1_THIRD).with_nodes(1);
    assert_eq!(overlap(&mut rig, "c", "", 0..400), 400);
    rig.raise(FEATURE_LEVEL);
    rig.state = restored(&rig.state);
    assert_eq!(overlap(&mut rig, "c", "", 0..500), 400);
}

#[test]
fn a_page_does_not_read_the_cursors_that_it_does_not_deliver() {
    const FILTERS: u64 = 400;
    let mut rig = Rig::with_store(QueueLimits::UNLIMITED);
    rig.offline("c", &(0..FILTERS).map(|n| sub(&n.to_string(), 1)).collect::<Vec<_>>());
    (0..2 * FILTERS).for_each(|n| rig.publish_all(&(n * 7 % FILTERS).to_string(), n..n + 1));
    rig.claim(1, persistent("c"));
    let mut heads = HeadOffsets::default();
    while let Some(mut backlog) = rig.state.backlog(&session("c")) {
        backlog.fill_with(messages(20), &rig.records, &mut heads).expect("needed records");
        rig.advance(backlog.into_advance());
    }
    let reads = rig.records.reads.load(Ordering::Relaxed) as u64;
    assert!(reads <= 3 * 2 * FILTERS, "{reads}");
    assert!(heads.is_empty());
    assert_eq!(rig.drain("c"), (0..2 * FILTERS).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn a_sweep_ends_at_the_fan_out_limit_and_later_ones_finish_the_work() {
    const CLIENTS: usize = 100;
    const WATCHERS: usize = 64;
    const SUBSCRIPTIONS: usize = 64;
    let mut rig = Rig::new(2);
    for n in 0..WATCHERS {
        let client = format!("watcher-{n}");
        let (incarnation, _) = rig.claim(1, persistent(&client));
        rig.subscribe(1, &client, incarnation, &[sub("gone", 0)]);
    }
    let subs: Vec<_> = (0..SUBSCRIPTIONS).map(|n| sub(&n.to_string(), 0)).collect();
    for client in (0..CLIENTS).map(|n| n.to_string()) {
        let (incarnation, _) = rig.claim(2, Claim { will: will("gone", 0), ..persistent(&client) });
        rig.subscribe(2, &client, incarnation, &subs);
    }
    rig.down(1, 2);

    let (mut cursor, mut sizes) = (SweepCursor::default(), Vec::new());
    for _ in 0..3 {
        let Due { clients, routes, .. } = rig.state.due(0, &mut cursor, 512);
        sizes.push(clients.len());
        rig.run(1, Command::Sweep { clients, routes });
    }
    let first = crate::limits::FAN_OUT_MAX / (WATCHERS + SUBSCRIPTIONS);
    assert_eq!(sizes, [first, CLIENTS - first, 0]);
    assert_eq!(rig.state.seen().wills_published, CLIENTS as u64);
}

#[test]
fn the_subscribes_of_a_pack_share_a_budget_of_retained_topics() {
    const CLIENTS: usize = 64;
    let mut rig = Rig::new(1);
    // The levels `a` and `y` alternate, so the index cannot skip anything.
    for n in 0..1_000 {
        rig.publish(1, retained(&format!("{n:04}/{}", ["a/x", "b/y"][n % 2]), "other", 1));
    }
    rig.publish(1, retained("last/a/y", "wanted", 1));
    let subscribe = |n: usize| {
        let (incarnation, _) = rig.claim(1, persistent(&n.to_string()));
        let subscriptions = vec![sub("+/a/y", 1)];
        Command::Subscribe {
            client: n.to_string().into(),
            incarnation,
            subscriptions,
            start: Start::default(),
        }
    };
    let commands = (0..CLIENTS).map(subscribe).collect();
    let pack = rig.pack(1, commands);
    rig.apply(&pack);
    let served = |rig: &Rig| (0..CLIENTS).filter(|n| rig.payloads(&n.to_string()) == ["wanted"]).count();
    assert!((1..CLIENTS / 2).contains(&served(&rig)), "{}", served(&rig));

    for effect in rig.effects.clone() {
        if let Effect::ReplayNext { client, incarnation, .. } = effect {
            rig.run(1, Command::Replay { client, incarnation });
        }
    }
    assert_eq!(served(&rig), CLIENTS);
}
