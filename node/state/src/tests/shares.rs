//! A client with very many shared subscriptions of one filter does not slow down others.

use std::time::Duration;

use super::super::limits::HANDED_OUT_MAX;
use super::stall::cpu_time;
use super::*;

const FEW: usize = 1_000;
const MANY: usize = 10 * FEW;
/// How much longer a command may take among many groups than among few: caches miss more often.
const SLOWER: u32 = 4;
const TURNS: usize = 7;
/// Commands per pack, and filters per SUBSCRIBE.
const PACK: usize = 256;

fn filters(count: usize) -> Vec<Box<str>> {
    (0..count).map(|i| format!("$share/{i:05}/t").into()).collect()
}

/// The shortest of several runs of `change`: other load only adds to it.
fn least(mut change: impl FnMut()) -> Duration {
    let times = (0..TURNS).map(|_| {
        let begun = cpu_time();
        change();
        cpu_time() - begun
    });
    times.min().unwrap_or_default()
}

#[track_caller]
fn takes_as_long_among_many(what: &str, cost: impl Fn(usize) -> Duration) {
    let (few, many) = (cost(FEW), cost(MANY));
    println!("{what}: {few:?} among {FEW}, {many:?} among {MANY}");
    assert!(many < few * SLOWER, "{what}: {few:?} among {FEW}, {many:?} among {MANY}");
}

#[test]
fn removing_a_group_does_not_search_the_others() {
    takes_as_long_among_many("a pack of route removals", |groups| {
        let (mut rig, filters) = (Rig::new(1), filters(groups));
        for portion in filters.chunks(PACK) {
            let added = portion.iter().cloned().map(|filter| Command::RouteAdd { filter });
            let pack = rig.pack(1, added.collect());
            rig.apply(&pack);
        }
        let mut left = filters.chunks(groups / TURNS);
        let cost = least(|| {
            let gone = left.next().into_iter().flatten().take(FEW / TURNS);
            let removed = gone.cloned().map(|filter| Command::RouteRemove { filter });
            let pack = rig.pack(1, removed.collect());
            rig.apply(&pack);
        });
        assert!(rig.state.routing.index.group(&filters[0]).is_none());
        assert!(rig.state.routing.index.group(&filters[groups - 1]).is_some());
        cost
    });
}

/// A client with this many groups, which is offline when a message comes.
fn member(groups: usize) -> Rig {
    // More than the quota allows, as an earlier release may have left them.
    let mut rig = Rig::at(V0_1_THIRD).with_nodes(1);
    let (incarnation, _) = rig.claim(1, persistent("c"));
    for portion in filters(groups).chunks(PACK) {
        let subscriptions: Vec<_> = portion.iter().map(|filter| sub(filter, 1)).collect();
        rig.subscribe(1, "c", incarnation, &subscriptions);
    }
    rig.raise(FEATURE_LEVEL);
    rig.release(1, "c", incarnation, WillFate::Discard);
    rig.publish(1, message("t", "x", 1));
    assert_eq!(rig.state.counts().shared_waiting, groups);
    rig
}

#[test]
fn progress_does_not_slow_down_with_the_number_of_waiting_groups() {
    takes_as_long_among_many("progress", |groups| {
        let mut rig = member(groups);
        let (incarnation, _) = rig.claim(1, persistent("c"));
        let cost = least(|| {
            let head = rig.state.sessions().queue_head("c").expect("a session");
            let steps: Vec<_> = (head..head + 8).map(|seq| (seq, DeliveryStep::Done)).collect();
            rig.progress(1, "c", incarnation, &steps);
        });
        let given = groups - rig.state.counts().shared_waiting;
        assert_eq!(
            given - 8 * TURNS,
            rig.state.sessions().client("c").expect("a session").queued,
            "as it has room"
        );
        cost
    });
}

#[test]
fn messages_that_wait_in_many_groups_are_all_delivered_in_bounded_steps() {
    let groups = 3 * HANDED_OUT_MAX + 1;
    let mut rig = member(groups);
    let (incarnation, _) = rig.claim(1, Claim { claimant: Claimant::client(u16::MAX), ..persistent("c") });
    let mut got = 0;
    loop {
        let steps: Vec<_> = rig.deliveries("c").iter().map(|s| (s.seq, DeliveryStep::Done)).collect();
        if steps.is_empty() {
            break;
        }
        assert!(steps.len() <= HANDED_OUT_MAX);
        got += steps.len();
        rig.progress(1, "c", incarnation, &steps);
    }
    assert_eq!((got, rig.state.counts().shared_waiting), (groups, 0));
}
