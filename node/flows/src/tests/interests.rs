//! Which flows are asked, compared with the plain matcher, and what asking costs.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqtt::topic;
use proptest::prelude::*;
use util::env;

use crate::flow::{Flow, Taker};
use crate::interests::Interests;
use crate::plan::{Plan, Surroundings};
use crate::testing::{LIMITS, keeper, queue};

fn taker(name: &str, from: &str) -> Option<Arc<Taker>> {
    let text = serde_json::json!({ "sql": format!("SELECT topic FROM {from}"), "to": "topic:x" });
    let plan = Arc::new(Plan::read(name, &text.to_string(), 0, &Surroundings::default()));
    assert_eq!(plan.trouble(), None);
    let (queue, counters) = queue("/nonexistent".as_ref(), &keeper(1, LIMITS));
    Taker::new(&Flow::new(name.into(), crate::FlowIdentity::default(), counters, queue), &plan)
}

fn found(interests: &Interests, topic: &str, is_event: bool) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    interests.each(topic, is_event, |taker| {
        names.insert(taker.flow.name.to_string());
    });
    assert!(names.is_empty() || interests.include(topic));
    names
}

const FILTERS: [&str; 8] = ["a/b", "a/+", "a/#", "+/b", "#", "a", "b/c/d", "$flows/+/dead"];
const TOPICS: [&str; 7] = ["a/b", "a/c", "a", "b/c/d", "b", "$flows/x/dead", "$events/connected"];

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn changes_reach_both_copies(changes in prop::collection::vec((0..6usize, prop::option::of((0..8usize, 0..8usize))), 1..40), held in any::<u64>()) {
        let interests = Interests::default();
        let mut flows = std::collections::BTreeMap::new();
        for (at, (flow, filters)) in changes.into_iter().enumerate() {
            let name = format!("f{flow}");
            let filters = filters.map(|(one, two)| [FILTERS[one], FILTERS[two]]);
            let new = filters.and_then(|[one, two]| taker(&name, &format!("\"{one}\", \"{two}\"")));
            let change = || interests.set([(name.as_str().into(), new.clone())]);
            if held >> (at % 64) & 1 == 1 {
                // A change while somebody reads.
                interests.each("a/b", false, |_| {});
                let once = std::sync::Once::new();
                interests.each("a/b", false, |_| once.call_once(change));
                once.call_once(change);
            } else {
                change();
            }
            match filters {
                Some(filters) => flows.insert(name, filters),
                None => flows.remove(&name),
            };
            for topic in TOPICS {
                let expected = flows.iter().filter(|(_, filters)| filters.iter().any(|f| topic::matches(f, topic)));
                let expected: BTreeSet<String> = expected.map(|(name, _)| name.clone()).collect();
                prop_assert_eq!(found(&interests, topic, false), expected);
            }
        }
    }
}

#[test]
fn events_are_no_topics() {
    let interests = Interests::default();
    interests.set([("e".into(), taker("e", "\"$events/connected\"")), ("m".into(), taker("m", "\"#\""))]);
    assert_eq!(found(&interests, "$events/connected", true), BTreeSet::from(["e".to_owned()]));
    assert!(found(&interests, "$events/connected", false).is_empty());
    assert!(interests.include("$events/connected") && !interests.include("$events/disconnected"));
    interests.set([("e".into(), None)]);
    assert!(!interests.include("$events/connected") && interests.include("x"));
}

/// `cargo test --release -p rookery-flows -- --ignored --nocapture flows_that_do_not_match`
#[test]
#[ignore = "microbenchmarks: prints measurements"]
fn flows_that_do_not_match_cost_little() {
    let interests = Interests::default();
    interests.set((0..10_000).map(|n| {
        let name = format!("f{n}");
        let taker = taker(&name, &format!("\"plant/{n}/+/state\""));
        (name.as_str().into(), taker)
    }));
    let topics: Vec<_> = (0..1_000).map(|n| format!("plant/{n}/press/temperature")).collect();
    let mut best = f64::MAX;
    for _ in 0..200 {
        let begun = env::now();
        let wanted = topics.iter().filter(|topic| interests.include(topic)).count();
        assert_eq!(wanted, 0);
        best = best.min(begun.elapsed().as_nanos() as f64 / topics.len() as f64);
    }
    println!("{best:.0} ns for a publish beside 10,000 flows");
    let begun = env::now();
    for n in 0..1_000 {
        let name = format!("f{n}");
        interests.set([(name.as_str().into(), None)]);
    }
    println!("{:.0} µs to remove a flow", begun.elapsed().as_micros() as f64 / 1_000.0);
}
