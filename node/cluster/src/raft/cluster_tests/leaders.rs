//! Who leads, and how leadership moves.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_knows_when_the_old_one_was_last_heard() {
    let mut nodes = three().await;
    let first = leader(&nodes).expect("somebody leads");
    let killed_ms = env::boot_ms();
    nodes[first].kill();
    let survivors: Vec<_> = (0..3).filter(|n| *n != first).collect();
    let lead = |nodes: &[TestNode]| survivors.iter().copied().find(|n| nodes[*n].node.is_leader());
    until("another leads", || lead(&nodes).is_some()).await;
    let elected_ms = env::boot_ms();
    let node = &nodes[lead(&nodes).expect("somebody leads")].node;
    let term = node.route().borrow().term;
    let heard_ms = node.leadership().heard_leaders(term).expect("the others voted");
    // The leader was heard every 50 ms until it died. A follower waits at least 200 ms before it stands for election.
    assert!(heard_ms + 150 >= killed_ms, "the leader died at {killed_ms} and was heard at {heard_ms}");
    assert!(heard_ms + 150 <= elected_ms, "last heard at {heard_ms}, and another led at {elected_ms}");
    assert_eq!(node.leadership().heard_leaders(term + 1), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_without_an_election() {
    transfer_leadership_under_load().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "microbenchmarks: bounds a latency"]
async fn commands_do_not_stall_while_leadership_moves() {
    let longest = transfer_leadership_under_load().await;
    println!("longest wait of a command: {longest:?}");
    assert!(longest < Duration::from_millis(1200), "{longest:?}: a refused command was not noticed");
}

/// Returns the longest time that a command waited for its outcome.
async fn transfer_leadership_under_load() -> Duration {
    let nodes = three().await;
    let term = nodes[0].node.status().term;
    let (stop, stopped) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Vec::new())));
    let load = {
        let (stop, stopped, proposer) = (stop.clone(), stopped.clone(), nodes[1].node.proposer().clone());
        tokio::spawn(async move {
            while stop.load(Ordering::Relaxed) == 0 {
                let (tx, rx) = oneshot::channel();
                let start = Instant::now();
                proposer.propose(Command::Tick { elapsed_ms: 1 }, Box::new(move |r| drop(tx.send(r))));
                assert!(matches!(rx.await, Ok(Ok(_))));
                stopped.lock().push(start.elapsed());
            }
        })
    };
    let start = Instant::now();
    let to = nodes[0].node.leadership().transfer(Some(3)).await.expect("transferred");
    println!("leadership moved in {:?}", start.elapsed());
    assert_eq!(to, 3);
    until("node 3 leads", || nodes[2].node.is_leader()).await;
    assert!(matches!(nodes[0].node.leadership().transfer(None).await, Err(ChangeError::NotLeader(_))));
    nodes[1].node.change(Change::TransferLeader(Some(2))).await.expect("asked the leader for it");
    until("node 2 leads", || nodes[1].node.is_leader()).await;
    nodes[0].tick(5).await;
    stop.store(1, Ordering::Relaxed);
    load.await.expect("no command failed");
    let longest = stopped.lock().iter().max().copied().unwrap_or_default();
    assert!(nodes[1].node.status().term <= term + 2);
    nodes[1].node.shutdown().await;
    until("another leads", || leader(&nodes).is_some_and(|l| l != 1)).await;
    longest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_leaves_by_handing_over_first() {
    let nodes = three().await;
    let deadline = Instant::now() + PATIENCE;
    // On a busy machine a follower may not answer in time. The change is then refused.
    while let Err(error) = nodes[0].node.leave().await {
        assert!(matches!(error, ChangeError::Refused(_)) && Instant::now() < deadline, "{error}");
    }
    until("two members", || nodes[1].node.status().members().count() == 2).await;
    let now = leader(&nodes[1..]).map(|l| &nodes[l + 1]).expect("a leader");
    assert!(!now.node.status().is_member(1));
    now.tick(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_confirms_the_leader_and_nobody_else() {
    let mut nodes = three().await;
    let index = nodes[0].tick(1).await.at.index;
    assert!(nodes[0].node.leadership().quorum_round().await.expect("leads") >= index);
    assert!(matches!(nodes[1].node.leadership().quorum_round().await, Err(ChangeError::NotLeader(Some(1)))));
    nodes[1].kill();
    nodes[2].kill();
    let round =
        tokio::time::timeout(Duration::from_millis(700), nodes[0].node.leadership().quorum_round()).await;
    assert!(!matches!(round, Ok(Ok(_))), "{round:?}");
}

/// Blocks openraft's core before it reports `index` as committed, until the sender of `resume` is dropped.
#[derive(Debug)]
struct StalledMetrics {
    index: LogIndex,
    resume: Mutex<std::sync::mpsc::Receiver<()>>,
}

impl openraft::metrics::MetricsRecorder for StalledMetrics {
    fn set_committed_index(&self, index: u64) {
        if index >= self.index {
            let _ = tokio::task::block_in_place(|| self.resume.lock().recv());
        }
    }

    fn record_apply_batch(&self, _: u64) {}
    fn record_append_batch(&self, _: u64) {}
    fn record_write_batch(&self, _: u64) {}
    fn set_current_term(&self, _: u64) {}
    fn set_last_log_index(&self, _: u64) {}
    fn set_applied_index(&self, _: u64) {}
    fn set_snapshot_index(&self, _: u64) {}
    fn set_purged_index(&self, _: u64) {}
    fn set_server_state(&self, _: u8) {}
    fn increment_vote(&self) {}
    fn increment_heartbeat(&self) {}
    fn increment_append(&self) {}
}

/// A client that a follower has answered may ask any other node next, which then waits for this index.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commit_index_covers_what_a_follower_has_applied() {
    let nodes = three().await;
    let leader = &nodes[0].node;
    let index = nodes[0].tick(0).await.at.index + 1;
    let (_stall, resume) = std::sync::mpsc::channel();
    let stalled = StalledMetrics { index, resume: Mutex::new(resume) };
    leader.raft().set_metrics_recorder(Some(Arc::new(stalled))).await.expect("runs");
    drop(nodes[0].propose(Command::Tick { elapsed_ms: 1 }));
    until("a follower applies it", || nodes[1..].iter().any(|n| n.node.applied_index() >= index)).await;
    assert!(leader.status().committed < Some(index), "the metrics lag");
    assert!(leader.commit_index() >= index);
}
