use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use util::env::{self, PauseWitnesses};

use super::*;
use crate::peer::testing::{Network, Proxy};

/// Shorter than the default.
const TIMES: LeaseTimes = LeaseTimes { lease_ms: 1200, fence_ms: 900, renew_ms: 100, settle_ms: 600 };

/// A cluster state that the test controls, in place of Raft.
struct World {
    state: Mutex<State>,
    downs: watch::Sender<Vec<Down>>,
    leases: Vec<OnceLock<Arc<Lease>>>,
}

struct State {
    term: u64,
    /// When the term began.
    since_ms: u64,
    leader: NodeId,
    has_quorum: bool,
    term_applied: bool,
    committed: LogIndex,
    live: Vec<Live>,
    /// The current epoch of each node.
    epochs: Vec<Epoch>,
    rounds: u64,
    /// The last bounds of the leader's clock that node 3 has learned.
    clock_bounds_ms: Option<RangeInclusive<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Down {
    node: NodeId,
    epoch: Epoch,
    term: u64,
    /// The node could still acknowledge when it was declared down.
    was_valid: bool,
}

struct Host {
    world: Arc<World>,
    id: NodeId,
}

impl LeaseHost for Host {
    fn me(&self) -> (NodeId, Epoch) {
        (self.id, self.world.state.lock().epochs[self.id as usize - 1])
    }

    fn leader(&self) -> Option<NodeId> {
        Some(self.world.state.lock().leader)
    }

    fn leading(&self) -> Option<u64> {
        let state = self.world.state.lock();
        (state.leader == self.id).then_some(state.term)
    }

    fn heard_leaders(&self, _: u64) -> Option<u64> {
        Some(self.world.state.lock().since_ms)
    }

    fn term_applied(&self) -> bool {
        self.world.state.lock().term_applied
    }

    fn committed(&self) -> LogIndex {
        self.world.state.lock().committed
    }

    fn live(&self) -> Vec<Live> {
        self.world.state.lock().live.clone()
    }

    fn quorum_round(&self) -> BoxFuture<'static, bool> {
        let mut state = self.world.state.lock();
        state.rounds += 1;
        let leads = state.leader == self.id && state.has_quorum;
        async move {
            tokio::task::yield_now().await;
            leads
        }
        .boxed()
    }

    fn clock_ms(&self) -> Option<u64> {
        Some(self.id * 1_000_000)
    }

    fn leader_clock(&self, bounds_ms: RangeInclusive<u64>) {
        if self.id == 3 {
            self.world.state.lock().clock_bounds_ms = Some(bounds_ms);
        }
    }

    fn propose_down(&self, node: NodeId, epoch: Epoch, term: u64) {
        let was_valid = self.world.lease(node).is_valid();
        self.world.downs.send_modify(|downs| downs.push(Down { node, epoch, term, was_valid }));
    }
}

impl World {
    fn lease(&self, node: NodeId) -> &Arc<Lease> {
        self.leases[node as usize - 1].get().unwrap()
    }

    /// Commits one entry, which nobody has applied yet.
    fn commit(&self) -> LogIndex {
        let mut state = self.state.lock();
        state.committed += 1;
        state.committed
    }

    fn lead(&self, node: NodeId) {
        let mut state = self.state.lock();
        state.leader = node;
        state.term += 1;
        state.since_ms = env::boot_ms();
    }

    async fn downs(&self, n: usize) -> Vec<Down> {
        soon(self.downs.subscribe().wait_for(|downs| downs.len() >= n)).await.unwrap().clone()
    }
}

struct Cluster {
    world: Arc<World>,
    /// How long node 3's machine was paused, which its clock does not show.
    paused_ms: Arc<AtomicU64>,
    /// Between each node and node 1.
    to_leader: Vec<Arc<Proxy>>,
    stop: Vec<watch::Sender<bool>>,
    network: Network,
}

impl Cluster {
    /// Three nodes, led by node 1, all live in epoch 1 since index 1.
    async fn start(times: LeaseTimes) -> Self {
        let network = Network::of(3).await;
        let state = State {
            term: 1,
            since_ms: env::boot_ms(),
            leader: 1,
            has_quorum: true,
            term_applied: true,
            committed: 1,
            live: (1..=3).map(|node| Live { node, epoch: 1, up_at: 1 }).collect(),
            epochs: vec![1; 3],
            rounds: 0,
            clock_bounds_ms: None,
        };
        let world = Arc::new(World {
            state: Mutex::new(state),
            downs: watch::channel(Vec::new()).0,
            leases: (0..3).map(|_| OnceLock::new()).collect(),
        });
        let paused_ms = Arc::<AtomicU64>::default();
        let (mut to_leader, mut stop) = (Vec::new(), Vec::new());
        for (id, channels) in (1..).zip(&network.channels) {
            let proxy = Proxy::to(network.proxies[0].addr).await;
            channels.learn(1, &proxy.addr.to_string());
            to_leader.push(proxy);
            let (stop_sender, stopped) = watch::channel(false);
            let host = Arc::new(Host { world: world.clone(), id });
            let mut witnesses = PauseWitnesses::default();
            if id == 3 {
                let paused_ms = paused_ms.clone();
                witnesses.counter =
                    Some(Box::new(move || (env::boot_ms() + paused_ms.load(Ordering::Relaxed)) * 1_000));
            }
            let lease = Lease::new(witnesses);
            let service = lease.start(host, Arc::new(channels.clone()), times, stopped).into_server();
            lease.applied(1, false);
            network.serve(id, Network::server().add_service(network.guard(id, service)));
            assert!(world.leases[id as usize - 1].set(lease).is_ok());
            stop.push(stop_sender);
        }
        Self { world, paused_ms, to_leader, stop, network }
    }

    fn lease(&self, node: NodeId) -> &Arc<Lease> {
        self.world.lease(node)
    }

    async fn all_valid(&self) {
        eventually(|| (1..=3).all(|node| self.lease(node).is_valid())).await;
    }

    /// Lets these nodes apply the log, with an entry that somebody waits for.
    fn apply(&self, index: LogIndex, nodes: &[NodeId]) {
        nodes.iter().for_each(|node| self.lease(*node).applied(index, true));
    }

    fn wait_for(&self, node: NodeId, index: LogIndex) -> oneshot::Receiver<bool> {
        let (done, told) = oneshot::channel();
        self.lease(node).when_applied_everywhere(
            index,
            Box::new(move |everywhere| {
                let _ = done.send(everywhere);
            }),
        );
        told
    }
}

async fn soon<F: Future>(what: F) -> F::Output {
    tokio::time::timeout(Duration::from_secs(20), what).await.expect("in time")
}

async fn eventually(what: impl Fn() -> bool) {
    soon(async {
        while !what() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

/// Asserts that a condition holds for a while.
async fn throughout(ms: u64, mut what: impl FnMut() -> bool) {
    let until_ms = env::boot_ms() + ms;
    while env::boot_ms() < until_ms {
        assert!(what());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[test]
fn the_default_times_keep_the_promise_with_the_default_election() {
    let times = LeaseTimes::default();
    // An election takes at most 800 ms: a follower waits 400 ms, and then a random time of up to 400 ms.
    assert!(times.are_consistent());
    assert_eq!(times.worst_ms(800), 2000);
    assert_eq!(times.worst_ms(1000), 2100);
    assert!(!LeaseTimes { fence_ms: 1600, ..times }.are_consistent());
    assert!(!LeaseTimes { renew_ms: 800, ..times }.are_consistent());
}

#[tokio::test]
async fn leases_are_granted_and_kept() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    throughout(1500, || (1..=3).all(|node| cluster.lease(node).is_valid())).await;
    assert!(cluster.world.downs.borrow().is_empty());
    // 3 nodes renew 10 times a second; a round serves all that came before it.
    assert!(cluster.world.state.lock().rounds < 100);
}

#[tokio::test]
async fn a_node_learns_of_its_removal_from_a_refused_renewal() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    cluster.network.remove(3);
    cluster.to_leader[2].cut();
    let mut removed = cluster.network.channels[2].removed();
    soon(removed.wait_for(Option::is_some)).await.unwrap();
    assert!(cluster.network.channels[1].removed().borrow().is_none());
}

#[tokio::test]
async fn a_node_with_a_lease_knows_the_clock_of_the_leader() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    let knows =
        |clock_ms| cluster.world.state.lock().clock_bounds_ms.as_ref().is_some_and(|b| b.contains(&clock_ms));
    assert!(knows(1_000_000));
    cluster.world.lead(2);
    eventually(|| knows(2_000_000)).await;
}

#[tokio::test]
async fn a_silent_node_is_fenced_and_declared_down_until_that_takes_effect() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    cluster.to_leader[2].block();
    let downs = cluster.world.downs(1).await;
    assert_eq!(downs, [Down { node: 3, epoch: 1, term: 1, was_valid: false }]);
    // It returns before its end is committed, but too late.
    cluster.to_leader[2].unblock();
    throughout(1500, || !cluster.lease(3).is_valid()).await;
    assert_eq!(cluster.world.downs(2).await[1], downs[0], "the first proposal may have been discarded");
    assert!(cluster.lease(1).is_valid() && cluster.lease(2).is_valid());

    // Its end and its next epoch are applied everywhere.
    cluster.lease(3).end_epoch(1);
    {
        let mut state = cluster.world.state.lock();
        state.committed = 10;
        state.live[2] = Live { node: 3, epoch: 2, up_at: 10 };
        state.epochs[2] = 2;
    }
    cluster.apply(10, &[1, 2, 3]);
    cluster.lease(3).poke();
    cluster.all_valid().await;
}

/// A virtual machine is paused, and its clock stops. Fails if the lease depends on that clock alone.
#[tokio::test]
async fn a_machine_that_was_paused_has_no_lease_until_it_is_renewed() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    // Long enough to learn the counter's rate.
    throughout(500, || cluster.lease(3).is_valid()).await;
    cluster.paused_ms.store(60_000, Ordering::Relaxed);
    assert!(!cluster.lease(3).is_valid(), "before anything else is done");
    cluster.all_valid().await;
    assert!(cluster.world.downs.borrow().is_empty());
}

/// As before, but nothing on the machine shows the pause. By its clock, the lease would last for a minute. Fails if a
/// refusal does not end the lease.
#[tokio::test]
async fn a_node_that_was_declared_down_learns_it_from_the_leader() {
    let cluster = Cluster::start(LeaseTimes { lease_ms: 90_000, fence_ms: 60_000, ..TIMES }).await;
    cluster.all_valid().await;
    cluster.world.state.lock().live.pop();
    eventually(|| !cluster.lease(3).is_valid()).await;
    assert!(cluster.lease(1).is_valid() && cluster.lease(2).is_valid());
}

#[tokio::test]
async fn without_a_quorum_all_nodes_are_fenced_and_none_is_declared_down() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    cluster.world.state.lock().has_quorum = false;
    eventually(|| (1..=3).all(|node| !cluster.lease(node).is_valid())).await;
    throughout(1200, || (1..=3).all(|node| !cluster.lease(node).is_valid())).await;
    assert!(cluster.world.downs.borrow().is_empty());
    cluster.world.state.lock().has_quorum = true;
    cluster.all_valid().await;
    assert!(cluster.world.downs.borrow().is_empty());
}

#[tokio::test]
async fn a_new_leader_takes_over_without_a_gap() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    for leader in [2, 3, 1] {
        cluster.world.lead(leader);
        throughout(1000, || (1..=3).all(|node| cluster.lease(node).is_valid())).await;
    }
    assert!(cluster.world.downs.borrow().is_empty());
}

#[tokio::test]
async fn a_leader_grants_nothing_before_it_has_applied_its_own_term() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    cluster.world.state.lock().term_applied = false;
    cluster.world.lead(2);
    eventually(|| (1..=3).all(|node| !cluster.lease(node).is_valid())).await;
    cluster.world.state.lock().term_applied = true;
    cluster.all_valid().await;
    assert!(cluster.world.downs.borrow().is_empty());
}

#[tokio::test]
async fn a_node_that_does_not_apply_is_fenced_and_declared_down() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    let index = cluster.world.commit();
    cluster.apply(index, &[1, 2]);
    let told = cluster.wait_for(2, index);
    let downs = cluster.world.downs(1).await;
    assert_eq!(downs, [Down { node: 3, epoch: 1, term: 1, was_valid: false }]);
    // Once that is applied, the node delays nobody any more.
    cluster.world.state.lock().live.pop();
    assert!(soon(told).await.unwrap());
    assert!(cluster.lease(1).is_valid() && cluster.lease(2).is_valid());
}

#[tokio::test]
async fn an_entry_is_applied_everywhere_when_the_last_live_node_has_applied_it() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    let index = cluster.world.commit();
    cluster.apply(index, &[1, 2]);
    let mut told: Vec<_> = (1..=2).map(|node| cluster.wait_for(node, index)).collect();
    throughout(300, || cluster.lease(1).min_applied() < index).await;
    assert!(told.iter_mut().all(|t| t.try_recv().is_err()));
    cluster.apply(index, &[3]);
    for told in told {
        assert!(soon(told).await.unwrap());
    }
    let known = cluster.wait_for(2, index).try_recv();
    assert_eq!(known, Ok(true), "what is known is reported immediately");
    let waits = cluster.lease(2).waits().histogram();
    assert_eq!(waits.get_sample_count(), 2);
    assert!(waits.get_sample_sum() > 0.2, "{}", waits.get_sample_sum());
}

#[tokio::test]
async fn a_new_epoch_counts_from_its_beginning_on() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    cluster.stop[2].send_replace(true);
    {
        let mut state = cluster.world.state.lock();
        state.committed = 20;
        state.live[2] = Live { node: 3, epoch: 2, up_at: 15 };
    }
    cluster.apply(20, &[1, 2]);
    assert!(soon(cluster.wait_for(2, 14)).await.unwrap());
    let mut later = cluster.wait_for(2, 15);
    throughout(300, || later.try_recv().is_err()).await;
}

#[tokio::test]
async fn the_end_of_an_epoch_notifies_waiters() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    let index = cluster.world.commit();
    let told = cluster.wait_for(2, index);
    cluster.lease(2).end_epoch(1);
    assert!(!cluster.lease(2).is_valid());
    assert!(!soon(told).await.unwrap());
    throughout(300, || !cluster.lease(2).is_valid()).await;

    let told = cluster.wait_for(3, index);
    cluster.stop[2].send_replace(true);
    assert!(!soon(told).await.unwrap());
}

#[tokio::test]
async fn a_broken_connection_to_the_leader_costs_no_lease() {
    let cluster = Cluster::start(LeaseTimes::default()).await;
    cluster.all_valid().await;
    let index = cluster.world.commit();
    cluster.apply(index, &[1, 2, 3]);
    cluster.to_leader[1].cut();
    assert!(soon(cluster.wait_for(2, index)).await.unwrap());
    throughout(500, || cluster.lease(2).is_valid()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_for_everybody_needs_no_renewal() {
    // The next renewal is due long after `soon` has given up.
    let times = LeaseTimes { lease_ms: 900_000, fence_ms: 800_000, renew_ms: 300_000, settle_ms: 600_000 };
    let cluster = Cluster::start(times).await;
    cluster.all_valid().await;
    for asker in [1, 2] {
        for _ in 0..300 {
            let index = cluster.world.commit();
            cluster.apply(index, &[1, 2, 3]);
            assert!(soon(cluster.wait_for(asker, index)).await.unwrap());
        }
    }
}

/// Fails if a reader goes ahead on a follower that has not applied what the leader has committed.
#[tokio::test]
async fn a_reader_waits_for_the_commit_index_of_the_leader() {
    let cluster = Cluster::start(TIMES).await;
    cluster.all_valid().await;
    let index = cluster.world.commit();
    cluster.apply(index, &[1, 3]);
    let lagging = cluster.lease(2);
    let mut reader = Box::pin(lagging.catch_up());
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut reader).await.is_err());
    assert!(soon(cluster.lease(3).catch_up()).await);
    cluster.apply(index, &[2]);
    assert!(soon(reader).await);
}
