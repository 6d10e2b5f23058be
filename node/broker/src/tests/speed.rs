//! The CPU time of a publish that goes directly to one subscriber, among many subscriptions of every kind:
//!
//!     cargo test --release -p rookery-broker speed -- --ignored --nocapture

use rustix::time::{ClockId, clock_gettime};

use super::*;

/// Subscriptions of each kind that are published to.
const FILTERS: usize = 1_000;
/// Filters that persistent sessions subscribe to besides, as many again with wildcards, and as many shared
/// ones.
pub const OTHERS: usize = 10_000;
/// Requests that a client may have open.
const REQUESTS: usize = 50;
const ROUNDS: usize = 40;
const PUBLISHES: usize = 250;

fn cpu_ns() -> i64 {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    now.tv_sec * 1_000_000_000 + now.tv_nsec
}

/// A client with one subscription to each of many filters.
async fn subscriber(
    bench: &mut Bench,
    node: NodeId,
    expiry_s: u32,
    filter: impl Fn(usize) -> String,
) -> Client {
    let mut client = bench.client(node, &filter(0).replace('/', "-"), expiry_s).await;
    let mut acknowledged = 0;
    for n in 0..FILTERS {
        client.subscribe(&filter(n), Q0);
        if n % REQUESTS == REQUESTS - 1 {
            bench.settle().await;
            acknowledged += client.take().len();
        }
    }
    assert_eq!(acknowledged, FILTERS, "{}", filter(0));
    client
}

/// A filter of the others. The first levels differ too: a search that always began with the same word would
/// always be as quick or as slow as the place of that word in its hash map.
pub fn other(n: usize) -> String {
    format!("floor-{}/{n}", n % 100)
}

pub async fn subscribe_others(bench: &mut Bench) {
    let claim = Claim { expiry_s: KEPT, ..Claim::new("others".into(), Claimant::client(10)) };
    let outcome = bench.outcome(B, Command::Claim(claim)).await;
    let state::Outcome::Claimed { incarnation, .. } = outcome else { panic!("{outcome:?}") };
    let filters = (0..OTHERS).map(other);
    let filters = filters.flat_map(|filter| [format!("{filter}/+"), format!("$share/g/{filter}"), filter]);
    let options = SubOptions { qos: Q1, ..SubOptions::default() };
    let subscriptions = filters
        .map(|filter| state::Subscription { filter: filter.into(), options: options.into(), id: 0 })
        .collect();
    bench
        .outcome(
            B,
            Command::Subscribe {
                client: "others".into(),
                incarnation,
                subscriptions,
                start: Start::default(),
            },
        )
        .await;
}

#[tokio::test]
#[ignore = "microbenchmarks: prints measurements"]
async fn a_direct_publish_to_one_subscriber() {
    let mut bench = Bench::start(2).await;
    subscribe_others(&mut bench).await;
    let mut publisher = bench.client(A, "publisher", 0).await;
    let mut subscribers = [
        ("a clean session here", "here", subscriber(&mut bench, A, 0, |n| format!("here/{n}")).await),
        ("a wildcard here", "wild", subscriber(&mut bench, A, 0, |n| format!("wild/{n}/#")).await),
        ("a clean session elsewhere", "there", subscriber(&mut bench, B, 0, |n| format!("there/{n}")).await),
        ("a persistent session here", "kept", subscriber(&mut bench, A, KEPT, |n| format!("kept/{n}")).await),
        (
            "a shared subscription",
            "jobs",
            subscriber(&mut bench, A, 0, |n| format!("$share/g/jobs/{n}")).await,
        ),
    ];
    for (kind, topics, subscriber) in &mut subscribers {
        let mut rounds = Vec::new();
        for round in 0..ROUNDS {
            let topics: Vec<_> = (0..PUBLISHES)
                .map(|n| format!("{topics}/{}", (round * PUBLISHES + n) * 7 % FILTERS))
                .collect();
            let begun = cpu_ns();
            for topic in &topics {
                publisher.publish(topic, "payload", Q0);
            }
            rounds.push((cpu_ns() - begun) / PUBLISHES as i64);
            assert_eq!(subscriber.wait(PUBLISHES).await.len(), PUBLISHES, "{kind}");
        }
        rounds.sort_unstable();
        println!("{:>7} ns  to {kind}", rounds[ROUNDS / 2]);
    }
    let broker = bench.broker(A);
    let search = |search: &dyn Fn(&str)| {
        let mut rounds = Vec::new();
        for n in 0..ROUNDS {
            let topic = format!("here/{n}");
            let begun = cpu_ns();
            (0..PUBLISHES).for_each(|_| search(&topic));
            rounds.push((cpu_ns() - begun) / PUBLISHES as i64);
        }
        rounds.sort_unstable();
        rounds[ROUNDS / 2]
    };
    let all =
        search(&|topic| assert!(!broker.state().routing().match_publish(topic, "", Q0, A).nodes.is_empty()));
    println!("{all:>7} ns  of it to search the state");
    let here = search(&|topic| assert_eq!(broker.index.read().matches(topic).len(), 1));
    println!("{here:>7} ns  of it to search the clean subscribers of this node");
}
