//! Commands: their order, what a new epoch and a pause do to them, and what they cost.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_of_leader_and_followers_are_applied_in_order_everywhere() {
    let nodes = three().await;
    let mut waiting = Vec::new();
    for n in 0..2000 {
        for node in &nodes {
            waiting.push((node.member.node, node.propose(Command::Tick { elapsed_ms: n })));
        }
    }
    let mut last: BTreeMap<NodeId, LogIndex> = BTreeMap::new();
    for (node, done) in waiting {
        let applied = done.await.expect("is called").expect("has an outcome");
        assert_eq!((applied.outcome, applied.at.origin, applied.at.epoch), (Outcome::Ok, node, 1));
        let before = last.insert(node, applied.at.index);
        assert!(before <= Some(applied.at.index));
    }
    until("all nodes have all", || nodes.iter().all(|n| n.state.all().len() == 6000)).await;
    for node in &nodes {
        assert_eq!(node.state.all(), nodes[0].state.all());
        for origin in 1..=3 {
            assert_eq!(node.state.of(origin), (0..2000).collect::<Vec<_>>());
        }
        assert_eq!(node.node.proposer().waiting(), 0);
    }
}

/// Prints the latency of one command; run with `--nocapture`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "microbenchmarks: bounds a latency"]
async fn a_command_takes_milliseconds_and_followers_apply_it_immediately() {
    let nodes = three().await;
    let median = |mut all: Vec<Duration>| {
        all.sort_unstable();
        (all[all.len() / 2], all[all.len() * 99 / 100])
    };
    for (proposing, name) in [(0, "leader"), (1, "follower")] {
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for n in 0..200 {
            let start = Instant::now();
            let index = nodes[proposing].tick(n).await.at.index;
            own.push(start.elapsed());
            let start = Instant::now();
            for node in &nodes {
                let mut applied = node.node.applied_changes();
                let reached = applied.wait_for(|a| *a >= index);
                drop(tokio::time::timeout(PATIENCE, reached).await.expect("in time"));
            }
            others.push(start.elapsed());
        }
        let ((own, own99), (others, others99)) = (median(own), median(others));
        println!(
            "one command via the {name}: p50 {own:?} p99 {own99:?}; then on all nodes after {others:?}, p99 {others99:?}"
        );
        // A follower that waited for the next heartbeat would need 25 ms on average.
        assert!(others < Duration::from_millis(15), "{others:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_repeated_when_leaders_die() {
    let mut nodes = three().await;
    let acknowledged = Arc::new(Mutex::new(BTreeMap::<NodeId, Vec<u64>>::new()));
    let propose = |node: &TestNode, range: std::ops::Range<u64>| {
        let origin = node.member.node;
        for n in range {
            let acknowledged = acknowledged.clone();
            let done: Done = Box::new(move |result| {
                if result.is_ok() {
                    acknowledged.lock().entry(origin).or_default().push(n);
                }
            });
            node.node.proposer().propose(Command::Tick { elapsed_ms: n }, done);
        }
    };
    for node in &nodes {
        propose(node, 0..3000);
    }
    until("some are acknowledged", || acknowledged.lock().get(&1).is_some_and(|a| a.len() > 100)).await;
    let killed = Instant::now();
    nodes[0].kill();
    for node in &nodes[1..] {
        propose(node, 3000..4000);
    }
    until("the survivors have theirs", || {
        let acknowledged = acknowledged.lock();
        (2..=3).all(|n| acknowledged.get(&n).is_some_and(|a| a.len() == 4000))
    })
    .await;
    println!("{:?} from the leader's death to the last of 8000 outcomes", killed.elapsed());
    until("the survivors are equal", || nodes[1].state.all() == nodes[2].state.all()).await;
    let acknowledged = acknowledged.lock();
    for node in &nodes[1..] {
        for survivor in 2..=3 {
            assert_eq!(node.state.of(survivor), (0..4000).collect::<Vec<_>>());
            assert_eq!(acknowledged[&survivor], (0..4000).collect::<Vec<_>>());
        }
        let of_the_dead = node.state.of(1);
        assert!(of_the_dead.len() >= acknowledged[&1].len());
        assert_eq!(of_the_dead, (0..of_the_dead.len() as u64).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_epoch_abandons_commands_in_flight() {
    let nodes = three().await;
    let waiting: Vec<_> = (0..2000).map(|n| nodes[1].propose(Command::Tick { elapsed_ms: n })).collect();
    let up = nodes[1].node.proposer().begin_epoch(2, NodeInfo::default());
    let mut known = 0;
    for (n, done) in waiting.into_iter().enumerate() {
        if let Ok(applied) = done.await.expect("is called") {
            assert_eq!(known, n, "in order");
            assert_eq!(applied.at.epoch, 1);
            known += 1;
        }
    }
    tokio::time::timeout(PATIENCE, up).await.expect("in time").expect("is up");
    assert_eq!(nodes[1].tick(7).await.at.epoch, 2);
    assert!(nodes[1].state.of(2).len() > known);
    nodes[1].node.proposer().close();
    let refused = nodes[1].propose(Command::Tick { elapsed_ms: 8 }).await.expect("is called");
    assert_eq!(refused.map(|a| a.at.epoch), Err(Abandoned));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_of_a_later_release_is_abandoned_until_the_level_rises() {
    let node = TestNode::start(1, NodeConfig::default()).await;
    assert!(node.node.initialize(node.member.clone()).await.expect("alone"));
    node.up().await;
    let reseed =
        async || node.propose(Command::Reseed { seed: 1, is_clock_step: false }).await.expect("is told");
    node.node.proposer().set_feature_level(state::release::V0_1_THIRD);
    assert!(reseed().await.is_err());
    node.node.proposer().set_feature_level(state::release::V0_2);
    assert!(reseed().await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_node_has_applied_its_commands_and_accepts_no_more() {
    let node = TestNode::start(1, NodeConfig::default()).await;
    assert!(node.node.initialize(node.member.clone()).await.expect("alone"));
    node.up().await;
    let asked: Vec<_> = (0..100).map(|n| node.propose(Command::Tick { elapsed_ms: n })).collect();
    let rest = node.node.pause_commands().await.expect("in time");
    assert_eq!(node.state.of(1), (0..100).collect::<Vec<_>>());
    for asked in asked {
        asked.await.expect("is told").expect("applied");
    }
    let refused = async || node.propose(Command::Tick { elapsed_ms: 100 }).await.expect("is told").is_err();
    assert!(refused().await);
    let up = node.node.proposer().begin_epoch(2, NodeInfo::default());
    assert!(refused().await, "even if a new epoch begins");
    up.await.expect("begins");
    drop(rest);
    node.node.resume_commands();
    node.tick(101).await;
    assert_eq!(node.state.of(1).last_chunk(), Some(&[99, 101]));
}
