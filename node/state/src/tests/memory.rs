//! What a subscription takes of a node's memory:
//!
//!     cargo test --release -p rookery-state memory -- --ignored --nocapture

use super::*;
use crate::routing::index::TopicIndex;

const FILTERS: usize = 100_000;
const PACK: usize = 1_000;

fn resident_bytes() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("Linux");
    statm.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok()).expect("a number") * 4096
}

/// A client without a user costs what it did before there were users.
#[test]
#[ignore = "microbenchmarks: prints measurements"]
fn of_a_client() {
    let logins =
        [("without a user", ""), ("of a user of its own", "user"), ("of a user with many", "shared")];
    let mut rigs = Vec::new();
    for (kind, user) in logins {
        let mut rig = Rig::new(1);
        let before = resident_bytes();
        for first in (0..FILTERS).step_by(PACK) {
            let log_in = |n: usize| {
                let user = if user == "user" { format!("user-{n}") } else { user.to_owned() };
                let claim = clean(&format!("client-{n}"));
                connect_as(claim, login(&user, "phone"), ConflictPolicy::default())
            };
            let pack = rig.pack(1, (first..first + PACK).map(log_in).collect());
            rig.apply(&pack);
        }
        println!("{:>5} bytes  a connected client {kind}", (resident_bytes() - before) / FILTERS);
        assert_eq!(rig.state.counts().connected, FILTERS);
        rigs.push(rig);
    }
}

type Subscribe = fn(&mut Rig, &[Box<str>]);

fn by_a_session(rig: &mut Rig, filters: &[Box<str>]) {
    let (incarnation, _) = rig.claim(1, persistent("c"));
    let subs: Vec<_> = filters.iter().map(|filter| sub(filter, 1)).collect();
    rig.subscribe(1, "c", incarnation, &subs);
}

fn by_clean_sessions_of(rig: &mut Rig, filters: &[Box<str>], nodes: NodeId) {
    for node in 1..=nodes {
        let added = filters.iter().cloned().map(|filter| Command::RouteAdd { filter });
        let pack = rig.pack(node, added.collect());
        rig.apply(&pack);
    }
}

fn by_clean_sessions(rig: &mut Rig, filters: &[Box<str>]) {
    by_clean_sessions_of(rig, filters, 1);
}

fn on_three_nodes(rig: &mut Rig, filters: &[Box<str>]) {
    by_clean_sessions_of(rig, filters, 3);
}

#[test]
#[ignore = "microbenchmarks: prints measurements"]
fn of_a_subscription() {
    let kinds: [(&str, &str, Subscribe); 8] = [
        ("of a persistent session", "", by_a_session),
        ("of a persistent session, with a wildcard", "/+", by_a_session),
        ("of a persistent session, shared", "$share/g/", by_a_session),
        ("of clean sessions on one node", "", by_clean_sessions),
        ("of clean sessions on one node, with a wildcard", "/+", by_clean_sessions),
        ("of clean sessions on one node, shared", "$share/g/", by_clean_sessions),
        ("of clean sessions on three nodes, with a wildcard", "/+", on_three_nodes),
        ("of both kinds", "", |rig, filters| {
            by_a_session(rig, filters);
            by_clean_sessions(rig, filters);
        }),
    ];
    // All are kept, so that none uses what another has freed.
    let mut rigs = Vec::new();
    for (kind, part, subscribe) in kinds {
        let mut rig = Rig::new(3);
        let before = resident_bytes();
        for first in (0..FILTERS).step_by(PACK) {
            let filter = |n| if part == "/+" { format!("site/{n}/+") } else { format!("{part}site/{n}") };
            let filters: Vec<Box<str>> = (first..first + PACK).map(|n| filter(n).into()).collect();
            subscribe(&mut rig, &filters);
        }
        let bytes = (resident_bytes() - before) / FILTERS;
        println!("{bytes:>5} bytes  a filter {kind}");
        let counts = rig.state.counts();
        assert!(counts.subscriptions.max(counts.routes) == FILTERS, "{kind}: {counts:?}");
        rigs.push(rig);
    }
    // Why the topic index does not have the routes of filters without wildcards as well.
    let (mut index, before) = (TopicIndex::default(), resident_bytes());
    (0..FILTERS).for_each(|n| index.add_node(&format!("site/{n}"), 0));
    println!("{:>5} bytes  an entry of the topic index", (resident_bytes() - before) / FILTERS);
    assert_eq!(index.search("site/0").epochs().count(), 1);
}
