//! What is admitted when the memory for lasting state runs out.

use accounting::Class;
use auth::{Access, Chain};
use state::StoredOptions;

use super::group_rules::Believing;
use super::*;

const LIMIT_BYTES: u64 = 100_000;

async fn small_node() -> Bench {
    let bench = Bench::without_network(1).await;
    bench.broker(A).node.memory.set_limit(LIMIT_BYTES);
    bench
}

fn connect(client_id: &str, session_expiry_s: u32) -> Connect<'_> {
    Connect { client_id, clean_start: false, session_expiry_s, ..Connect::new(Version::V5) }
}

async fn connack(bench: &mut Bench, connect: &Connect<'_>) -> String {
    let mut client = bench.dial(A, connect);
    bench.settle().await;
    client.take().remove(0)
}

/// Pipelines more new sessions than there is memory for, until a whole round is refused.
async fn fill(bench: &mut Bench) {
    for round in 0..20 {
        let names: Vec<String> = (0..200).map(|n| format!("filler-{round}-{n}")).collect();
        let mut clients: Vec<Client> = names.iter().map(|name| bench.dial(A, &connect(name, KEPT))).collect();
        bench.settle().await;
        let answers: Vec<String> = clients.iter_mut().flat_map(Client::take).collect();
        if answers.iter().all(|answer| answer == "CONNACK 97") {
            return;
        }
    }
    panic!("sessions are never refused");
}

fn state_bytes(bench: &Bench, node: NodeId) -> u64 {
    bench.broker(node).node.memory.usage().of_class(Class::State)
}

fn assert_within_budget(bench: &Bench, node: NodeId) {
    let budget = bench.broker(node).node.memory.usage().max_budget(Class::State);
    let used = state_bytes(bench, node) + bench.broker(node).state().memory().on_disconnect as u64;
    assert!((budget / 2..=budget).contains(&used), "{used} of {budget} bytes");
}

#[tokio::test]
async fn a_batch_of_users_must_fit_the_budget() {
    let bench = small_node().await;
    let users: Vec<_> = (0..1_000).map(|n| (format!("device-{n}").into(), auth::User::default())).collect();
    let admission = &bench.broker(A).admission;
    assert!(admission.users(&users, false).is_err());
    let reserved = admission.users(&users[..300], false).expect("room");
    assert!(admission.users(&users[300..600], false).is_err(), "the first batch is still in flight");
    drop(reserved);
    assert!(admission.users(&users[300..600], false).is_ok());
}

/// Adds groups until one is refused. Returns how many were added.
async fn add_groups(bench: &mut Bench) -> usize {
    let subscriptions: Arc<[auth::SubscriptionTemplate]> =
        ["x".repeat(500).parse().expect("a filter")].into();
    for n in 0..200 {
        let change =
            state::Change::SetGroup { name: n.to_string().into(), subscriptions: subscriptions.clone() };
        let outcome = bench.outcome(A, Command::Settings(change)).await;
        if outcome != state::Outcome::Ok {
            assert_eq!(outcome, state::Outcome::Unchanged(state::Unchanged::NoMemory));
            return n;
        }
    }
    panic!("groups are never refused");
}

#[tokio::test]
async fn definitions_stop_within_the_budget_and_leave_room_for_sessions() {
    let mut bench = small_node().await;
    bench.broker(A).admission.grant_credit();
    bench.settle().await;
    add_groups(&mut bench).await;
    assert_within_budget(&bench, A);
    assert_eq!(bench.broker(A).admission.refused(), 1);
    assert_eq!(connack(&mut bench, &connect("device", KEPT)).await, "CONNACK 00");
}

#[tokio::test]
async fn a_node_full_of_sessions_admits_a_few_definitions() {
    let mut bench = small_node().await;
    fill(&mut bench).await;
    bench.broker(A).admission.grant_credit();
    bench.settle().await;
    assert_eq!(add_groups(&mut bench).await, 1);
}

#[tokio::test]
async fn a_full_node_refuses_growth_and_admits_what_adds_nothing() {
    let mut bench = small_node().await;
    let mut device = bench.subscriber(A, "device", KEPT, "old", Q1).await;
    device.retain("kept", "12345", Q1);
    bench.settle().await;
    device.take();
    fill(&mut bench).await;
    assert_within_budget(&bench, A);

    let (large, refused) = ("x".repeat(2_000), bench.broker(A).admission.refused());
    for (topic, payload, code) in
        [("new", &*large, "97"), ("kept", &*large, "97"), ("kept", "54321", "00"), ("kept", "", "00")]
    {
        let id = device.retain(topic, payload, Q1);
        bench.settle().await;
        assert_eq!(device.take(), [format!("PUBACK {id} {code}")], "{topic}");
    }
    device.subscribe("old", Q2);
    device.subscribe("new/+/+/+/+/+/+/+/+/+/+", Q1);
    bench.settle().await;
    let subscriptions = bench.broker(A).state().sessions().subscriptions("device");
    assert_eq!(subscriptions.iter().map(|s| (&*s.filter, s.options.qos)).collect::<Vec<_>>(), [("old", Q2)]);
    assert_eq!(bench.broker(A).admission.refused(), refused + 3);
    let filters = [(large.into(), StoredOptions::default())];
    let presubscriptions = bench.broker(A).presubscriptions.clone();
    let by_operator = presubscriptions.subscribe_client("device", &filters, None).await;
    assert_eq!(by_operator, Err(state::Unchanged::NoMemory.into()));

    assert_eq!(connack(&mut bench, &connect("device", KEPT)).await, "CONNACK 00");
    let mut clean = bench.subscriber(A, "clean", 0, "a/+/c", Q1).await;
    clean.subscribe(&"y".repeat(40_000), Q1);
    bench.settle().await;
    assert_eq!(bench.broker(A).subscriptions.clean_subscription_count(&clean.conn), 1);
}

#[tokio::test]
async fn a_greedy_client_leaves_room_and_its_memory_is_released() {
    for expiry_s in [0, KEPT] {
        let mut bench = Bench::without_network(1).await;
        bench.broker(A).node.memory.set_limit(4 * LIMIT_BYTES);
        let mut greedy = bench.client(A, "greedy", expiry_s).await;
        for round in 0..20 {
            for n in 0..50 {
                greedy.subscribe(&format!("{round}-{n}/{}", "x".repeat(200)), Q1);
            }
            bench.settle().await;
            greedy.take();
        }
        assert!(bench.broker(A).admission.refused() > 0);
        assert_within_budget(&bench, A);
        let mut other = bench.subscriber(A, "other", KEPT, "a/+/c", Q1).await;
        assert!(bench.broker(A).state().sessions().is_subscribed("other", "a/+/c"));

        greedy.lose();
        other.lose();
        bench.settle().await;
        for name in ["greedy", "other"] {
            bench.connected(A, &Connect { clean_start: true, ..connect(name, 0) }).await.lose();
        }
        bench.settle().await;
        assert_eq!(state_bytes(&bench, A), 0);
    }
}

#[tokio::test]
async fn state_is_admitted_until_other_workloads_have_almost_filled_the_node() {
    let mut bench = small_node().await;
    for (percent, answer) in [(90, "CONNACK 00"), (96, "CONNACK 97")] {
        bench.broker(A).node.memory.set_resident(LIMIT_BYTES / 100 * percent);
        assert_eq!(connack(&mut bench, &connect(&percent.to_string(), KEPT)).await, answer);
    }
}

#[tokio::test]
async fn the_clean_clients_of_one_user_leave_headroom_for_others() {
    let mut bench = Bench::without_network(1).await;
    bench.set_access(A, Access::new(true).with_authenticators(Chain::new(vec![Box::new(Believing)])));
    bench.broker(A).node.memory.set_limit(4 * LIMIT_BYTES);
    let mut greedy = Vec::new();
    for n in 0..20 {
        let name = format!("greedy-{n}");
        greedy.push(bench.connected(A, &Connect { username: Some("greedy"), ..connect(&name, 0) }).await);
    }
    for (id, client) in greedy.iter_mut().enumerate() {
        for n in 0..60 {
            client.subscribe(&format!("{id}-{n}/{}", "x".repeat(200)), Q1);
        }
        bench.settle().await;
    }
    assert!(bench.broker(A).admission.refused() > 0);
    let mut other = bench.connected(A, &Connect { username: Some("other"), ..connect("other", 0) }).await;
    other.subscribe("a/+/c", Q1);
    bench.settle().await;
    assert_eq!(bench.broker(A).subscriptions.clean_subscription_count(&other.conn), 1);
    let durable = Connect { username: Some("other"), ..connect("durable", KEPT) };
    assert_eq!(connack(&mut bench, &durable).await, "CONNACK 00");
}

#[tokio::test]
async fn a_small_user_is_served_when_clean_clients_of_several_nodes_exhaust_the_budget() {
    let mut bench = Bench::without_network(2).await;
    let mut greedy = Vec::new();
    for node in [A, B] {
        bench.set_access(node, Access::new(true).with_authenticators(Chain::new(vec![Box::new(Believing)])));
        bench.broker(node).node.memory.set_limit(10 * LIMIT_BYTES);
        for id in 0..30 {
            let name = format!("greedy-{node}-{id}");
            let mut client =
                bench.connected(node, &Connect { username: Some("greedy"), ..connect(&name, 0) }).await;
            for n in 0..20 {
                client.subscribe(&format!("{name}-{n}/{}", "x".repeat(1_000)), Q1);
            }
            bench.settle().await;
            greedy.push(client);
        }
    }
    assert_eq!(bench.broker(A).admission.available_bytes(), 0);

    let mut clean = bench.connected(A, &Connect { username: Some("other"), ..connect("clean", 0) }).await;
    clean.subscribe("a/+/c", Q1);
    bench.settle().await;
    assert_eq!(bench.broker(A).subscriptions.clean_subscription_count(&clean.conn), 1);
    clean.take();
    let id = clean.retain("kept", "x", Q1);
    bench.settle().await;
    assert_eq!(clean.take(), [format!("PUBACK {id} 00")]);
    for (username, answer) in [(Some("greedy"), "CONNACK 97"), (Some("other"), "CONNACK 00")] {
        assert_eq!(connack(&mut bench, &Connect { username, ..connect("durable", KEPT) }).await, answer);
    }

    // A burst of small users shares one overdraft.
    let before = state_bytes(&bench, A);
    let names = (0..200).map(|n| format!("device-{n}"));
    greedy
        .extend(names.map(|name| bench.dial(A, &Connect { username: Some(&name), ..connect(&name, KEPT) })));
    bench.settle().await;
    let growth = state_bytes(&bench, A) - before;
    assert!((1_000..LIMIT_BYTES / 10).contains(&growth), "{growth} bytes");
}

#[tokio::test]
async fn the_retained_messages_of_one_user_leave_memory_for_others() {
    let mut bench = small_node().await;
    bench.set_access(A, Access::new(true).with_authenticators(Chain::new(vec![Box::new(Believing)])));
    let payload = "x".repeat(1_000);
    let mut accepted = Vec::new();
    for (name, user) in [("first", "greedy"), ("second", "greedy"), ("third", "other")] {
        let mut client = bench.connected(A, &Connect { username: Some(user), ..connect(name, 0) }).await;
        for n in 0..60 {
            client.retain(&format!("{name}/{n}"), &payload, Q1);
            bench.settle().await;
        }
        accepted.push(client.take().iter().filter(|ack| ack.ends_with(" 00")).count());
    }
    assert!(accepted[0] >= 25 && accepted[1] == 0 && accepted[2] >= 2, "{accepted:?}");
}

#[tokio::test]
async fn clean_clients_subscribe_when_the_state_exceeds_the_headroom() {
    let mut bench = small_node().await;
    fill(&mut bench).await;
    bench.broker(A).node.memory.set_limit(LIMIT_BYTES * 7 / 10);
    let clean = bench.subscriber(A, "clean", 0, "a", Q1).await;
    assert_eq!(bench.broker(A).subscriptions.clean_subscription_count(&clean.conn), 1);
}

#[tokio::test]
async fn a_large_will_is_refused_and_a_small_one_is_not() {
    let mut bench = small_node().await;
    fill(&mut bench).await;
    for (bytes, retain, answer) in
        [(2_000, false, "CONNACK 00"), (2_000, true, "CONNACK 97"), (40_000, false, "CONNACK 97")]
    {
        let (payload, name) = (vec![0; bytes], format!("{bytes}-{retain}"));
        let will = mqtt::Will {
            topic: "gone",
            payload: &payload,
            qos: Q1,
            retain,
            delay_s: 0,
            expiry_s: None,
            properties: Default::default(),
        };
        assert_eq!(connack(&mut bench, &Connect { will: Some(will), ..connect(&name, 0) }).await, answer);
    }
}

#[tokio::test]
async fn the_smallest_member_bounds_the_state_until_it_is_removed() {
    let mut bench = Bench::without_network(2).await;
    bench.broker(B).node.memory.set_limit(LIMIT_BYTES);
    bench.broker(B).admission.report_budget();
    bench.settle().await;
    fill(&mut bench).await;
    assert_within_budget(&bench, B);
    assert!(bench.broker(A).admission.available_bytes() < LIMIT_BYTES / 20);
    let restored = bench::state_of(&bench.snapshot(A));
    assert_eq!(restored.cluster().state_budget_of(B), bench.broker(A).state().cluster().state_budget_of(B));

    bench.node_mut(B).paused = true;
    bench.declare_down(A, B, bench.status(A, B).epoch);
    bench.settle().await;
    assert_eq!(connack(&mut bench, &connect("a-client-that-comes-late", KEPT)).await, "CONNACK 97");
    bench.propose(A, Command::Removed { node: B });
    bench.settle().await;
    assert_eq!(connack(&mut bench, &connect("a-client-that-comes-late", KEPT)).await, "CONNACK 00");
}

#[tokio::test]
async fn apply_yields_to_a_snapshot_only_while_that_grows_beyond_the_limit() {
    use cluster::raft::Replica as _;

    let bench = small_node().await;
    let (node, applier) = (&bench.broker(A).node, crate::Applier(bench.broker(A).clone()));
    for (before, after, yields) in [(80, 105, false), (80, 111, true), (120, 121, false)] {
        node.memory.set_resident(LIMIT_BYTES / 100 * before);
        let snapshot = applier.snapshot();
        node.memory.set_resident(LIMIT_BYTES / 100 * after);
        assert_eq!(applier.backpressure().is_some(), yields, "{before} to {after}");
        drop(snapshot);
        node.views_freed().await;
        assert!(applier.backpressure().is_none());
    }
}

#[tokio::test]
async fn a_node_admits_clients_while_a_snapshot_takes_it_over_its_limit() {
    use cluster::raft::Replica as _;

    let mut bench = small_node().await;
    let node = bench.broker(A).node.clone();
    node.report_resident(LIMIT_BYTES / 100 * 85);
    let _snapshot = crate::Applier(bench.broker(A).clone()).snapshot();
    for (percent, expected) in [(102, "CONNACK 00"), (107, "CONNACK 00"), (109, "CONNACK 97")] {
        node.report_resident(LIMIT_BYTES / 100 * percent);
        let connack = connack(&mut bench, &connect(&format!("device-{percent}"), 0)).await;
        assert_eq!(connack, expected, "at {percent} %");
        assert!(!node.are_views_bloated());
    }
}

#[tokio::test]
async fn a_node_admits_clients_again_after_a_snapshot_has_taken_it_over_its_limit() {
    use cluster::raft::Replica as _;

    let mut bench = small_node().await;
    let node = bench.broker(A).node.clone();
    let applier = crate::Applier(bench.broker(A).clone());
    let report = |percent: u64| node.report_resident(LIMIT_BYTES / 100 * percent);
    report(85);
    let snapshot = applier.snapshot();
    report(111);
    assert!(node.are_views_bloated());
    drop(snapshot);
    node.views_freed().await;
    report(111);
    assert!(node.memory.usage().free(Class::Connection) > LIMIT_BYTES / 10);
    assert_eq!(connack(&mut bench, &connect("device", KEPT)).await, "CONNACK 00");

    // The next snapshot may reuse that memory, but not add to it.
    report(111);
    let _snapshot = applier.snapshot();
    assert!(!node.are_views_bloated());
    report(113);
    assert!(node.are_views_bloated());
}
