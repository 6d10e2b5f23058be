//! Client ids and filters are listed without delaying `apply`.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};

use super::*;
use crate::limits::LISTING_VISITS_MAX;

const SESSIONS: usize = 100_000;
/// Other clients, which connect and disconnect meanwhile.
const PASSERS: usize = 10_000;
const PACK: usize = 500;
const PAGE: usize = 1_000;

fn state(rig: &RwLock<Rig>) -> MappedRwLockReadGuard<'_, State> {
    RwLockReadGuard::map(rig.read(), |rig| &rig.state)
}

/// Lists a page as a node does: the clients found, and the span of the next page, if there is one.
fn page(
    rig: &RwLock<Rig>,
    span: &Span,
    wanted: impl Fn(&Listed<'_>) -> bool,
) -> (Vec<ClientInfo>, Option<Span>) {
    let mut found = Vec::new();
    let walked = walk_clients(
        || state(rig),
        span,
        wanted,
        |client| {
            let has_room = found.len() < PAGE;
            if has_room {
                found.push(client.info());
            }
            has_room
        },
    );
    let next = match walked {
        Walked::End => None,
        Walked::Paused(at) => Some(at),
        Walked::Stopped => found.last().map(|last: &ClientInfo| last.client.to_string()),
    };
    (found, next.map(|at| Span::after(Some(at))))
}

/// Sessions of all kinds on two nodes.
fn crowd(sessions: usize) -> RwLock<Rig> {
    let mut rig = Rig::new(2);
    let claim = |i: usize| if i.is_multiple_of(2) { clean } else { persistent }(&format!("device-{i}"));
    for first in (0..sessions).step_by(PACK) {
        let claims = (first..sessions.min(first + PACK)).map(|i| connect(claim(i))).collect();
        let pack = rig.pack(1 + (first / PACK % 2) as NodeId, claims);
        rig.apply(&pack);
    }
    RwLock::new(rig)
}

/// Connects and disconnects clients until told to stop; returns how many.
fn churn(rig: &RwLock<Rig>, stop: &AtomicBool) -> usize {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let clients = (0..PACK).map(|i| format!("passer-{}", (count + i) % PASSERS));
        let claims = clients.map(|client| connect(clean(&client))).collect();
        let mut rig = rig.write();
        let pack = rig.pack(1, claims);
        let outcomes = rig.apply(&pack).expect("in sequence");
        let releases = outcomes.into_iter().enumerate().filter_map(|(i, outcome)| match outcome {
            Outcome::Claimed { incarnation, .. } => Some(Command::Release(Release::new(
                format!("passer-{}", (count + i) % PASSERS).into(),
                incarnation,
                WillFate::Discard,
            ))),
            _ => None,
        });
        let pack = rig.pack(1, releases.collect());
        rig.apply(&pack);
        count += PACK;
    }
    count
}

/// Lists all clients and a rare one, and counts the clients that each page visits.
fn list_all(rig: &RwLock<Rig>) {
    for (what, like) in [("all", ""), ("a rare one", "device-77777")] {
        let mut seen = BTreeSet::new();
        let mut span = Some(Span::after(None));
        while let Some(from) = span {
            let visited = Cell::new(0);
            let (found, next) = page(rig, &from, |client| {
                visited.set(visited.get() + 1);
                client.client.contains(like)
            });
            assert!(visited.get() <= 2 * LISTING_VISITS_MAX, "{what}: a page visited {visited:?} clients");
            span = next;
            for client in found.into_iter().filter(|client| client.client.starts_with("device-")) {
                assert!(seen.insert(client.client), "listed twice");
            }
        }
        assert_eq!(seen.len(), if like.is_empty() { SESSIONS } else { 1 });
    }
}

#[test]
fn pages_are_bounded_with_many_sessions_while_clients_come_and_go() {
    let (rig, stop) = (crowd(SESSIONS), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let churning = scope.spawn(|| churn(&rig, &stop));
        // In a thread, so that the churn stops after a failure too. The scope would wait for it for ever.
        let listed = scope.spawn(|| list_all(&rig)).join();
        stop.store(true, Ordering::Relaxed);
        listed.expect("the listings pass");
        let passed = churning.join().expect("no panic");
        println!("{passed} clients came and went meanwhile");
        assert!(passed > 0);
    });
}

#[test]
fn a_listing_holds_no_lock_and_its_steps_are_bounded() {
    let rig = crowd(3 * LISTING_VISITS_MAX);
    let (mut span, mut looks) = (Some(Span::after(None)), 0);
    while let Some(from) = span {
        let looked = Cell::new(0);
        let walked = walk_clients(
            || state(&rig),
            &from,
            |_| {
                looked.set(looked.get() + 1);
                assert!(rig.try_write().is_some(), "the state is free");
                false
            },
            |_| unreachable!("nothing is wanted"),
        );
        assert!(looked.get() <= 2 * LISTING_VISITS_MAX, "{looked:?}");
        looks += 1;
        span = match walked {
            Walked::End => None,
            Walked::Paused(at) => Some(Span::after(Some(at))),
            Walked::Stopped => unreachable!("nothing is visited"),
        };
    }
    assert!((2..=4).contains(&looks), "{looks}");
}

#[test]
fn a_scan_visits_every_client_once_without_the_lock() {
    let rig = crowd(1_000);
    let mut scanned = Vec::new();
    for shard in 0..crate::CLIENT_SHARDS {
        crate::scan_clients(state(&rig), shard, |client| {
            assert!(rig.try_write().is_some(), "the state is free");
            scanned.push(client.info());
        });
    }
    scanned.sort_by(|one, other| rank(&one.client).cmp(&rank(&other.client)));
    assert_eq!(scanned, page(&rig, &Span::after(None), |_| true).0);
}

#[test]
fn a_span_has_the_keys_between_its_ends() {
    let rig = crowd(1_000);
    let listed = |span: &Span| -> Vec<String> {
        let (found, next) = page(&rig, span, |_| true);
        assert_eq!(next, None);
        found.into_iter().map(|client| client.client.to_string()).collect()
    };
    let all = listed(&Span::after(None));
    assert_eq!(all.len(), 1_000);
    assert!(all.is_sorted_by_key(|client| (rank(client).0, client.clone())));
    let (first, last) = (all[300].clone(), all[600].clone());
    assert_eq!(listed(&Span::after(Some(first.clone()))), all[301..]);
    assert_eq!(listed(&Span::after(Some(first.clone())).until(last.clone())), all[301..=600]);
    let from = Span::From { from: first.clone(), upto: None };
    assert_eq!(listed(&from), all[300..]);
    assert_eq!(listed(&from.until(last)), all[300..=600]);
    assert_eq!(listed(&Span::Only(first.clone())), [first]);
    assert!(listed(&Span::Only("nobody".to_owned())).is_empty());
}

#[test]
fn a_queue_is_listed_from_any_position() {
    let mut rig = Rig::new(1);
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub("a/#", 1), sub("b", 2)]);
    rig.tick(5_000);
    let reserved = 10 + crate::limits::RESERVE_AHEAD;
    for i in 0..reserved + 3 {
        rig.publish(1, message(&format!("a/{i}"), "x", 1));
    }
    rig.tick(7_000);
    let queued = |from: QueueSeq| rig.listing("c", from, usize::MAX);
    let all = queued(0);
    assert!(all.iter().map(|pending| pending.position).eq(0..reserved as u64 + 3));
    assert_eq!(all.iter().filter(|pending| pending.reserved).count(), reserved);
    assert!(all.iter().all(|pending| !pending.dup && pending.received_ms == 5_000));
    for from in [1, reserved as u64 - 1, reserved as u64, reserved as u64 + 2, reserved as u64 + 9] {
        let rest: Vec<u64> = queued(from).iter().map(|pending| pending.position).collect();
        assert!(rest.into_iter().eq(from..reserved as u64 + 3), "from {from}");
    }
}
