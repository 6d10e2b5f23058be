//! Whole brokers that share a simulated log. The test decides when a node's commands are committed, when each
//! node applies them, when a lease lapses, and when forward frames arrive. Nothing of that happens by itself,
//! so every interleaving can be tested step by step.
//!
//! Forward frames use real connections, through a [`Proxy`] in front of each node that can hold or break
//! them. They move only while the test awaits something.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use auth::Access;
use cluster::peer::forward::{ForwardConfig, Forwarder};
use cluster::peer::lease::Lease;
use cluster::peer::testing::{Network, Proxy};
use cluster::peer::{Dial, PeerChannel};
use cluster::raft::{Abandoned, Applied, Done, Load, Propose, Replica};
use parking_lot::Mutex;
use session::{Context, Limits, batch_writes};
use state::limits::{CLOCK_STEP_MAX_MS, DelayPolicy, DelayedLimits};
use state::{At, ClockReport, FEATURE_LEVEL, NodeInfo, NodeStatus, Outcome, Pack, State};
use tokio::sync::watch;

use super::*;
use crate::leader::LeaderDuties;
use crate::{Applier, BrokerConfig, FromPeers, Front, LeaseLossRules, NodeServices, SteadyTime};

/// The term of all entries, unless a test says otherwise.
pub const TERM: u64 = 1;
/// Time for frames to arrive, far more than they need.
pub const SOON: Duration = Duration::from_secs(20);
/// Delayed messages for which there is room.
pub const DELAYED_MAX: u32 = 3;

/// The capacity of a node's proposal queue.
pub const QUEUE_COMMANDS: usize = 65_536;

/// A node's commands on their way to the log, as its proposer keeps them, and whether the log is congested and saturated.
#[derive(Default)]
struct Hand(Mutex<Commands>, AtomicBool, AtomicBool);

#[derive(Default)]
struct Commands {
    ms_each: u32,
    feature_level: u32,
    /// Epoch and next sequence.
    open: Option<(Epoch, u64)>,
    waiting: Vec<(Command, Done)>,
    /// In the log and not applied here.
    sent: VecDeque<(u64, Vec<Done>)>,
}

impl Propose for Hand {
    fn set_feature_level(&self, level: u32) {
        self.0.lock().feature_level = level;
    }

    fn propose(&self, command: Command, done: Done) {
        let mut commands = self.0.lock();
        if commands.feature_level < state::FEATURE_LEVEL {
            command.encode_for(commands.feature_level).expect("every member understands the command");
        }
        if commands.open.is_some() {
            return commands.waiting.push((command, done));
        }
        drop(commands);
        done(Err(Abandoned));
    }

    fn is_congested(&self) -> bool {
        self.1.load(Ordering::Relaxed)
    }

    fn load(&self) -> Load {
        let commands = self.0.lock();
        let waiting = commands.waiting.len();
        Load {
            fill: waiting as f64 / QUEUE_COMMANDS as f64,
            apply_ms: waiting as u32 * commands.ms_each,
            is_backlogged: false,
            commit_latency: Duration::from_millis(commands.ms_each.into()),
        }
    }

    fn is_saturated(&self) -> bool {
        self.2.load(Ordering::Relaxed)
    }
}

/// Knows the address of no node.
struct Nowhere;

impl Dial for Nowhere {
    fn bulk(&self, _: NodeId) -> Option<PeerChannel> {
        None
    }

    fn consensus(&self, _: NodeId) -> Option<PeerChannel> {
        None
    }
}

/// Reads 0, which [`Bench::commit_in`] replaces with [`Bench::wall_ms`].
#[derive(Default)]
pub struct FakeSteadyTime {
    pub is_in_doubt: AtomicBool,
}

impl SteadyTime for FakeSteadyTime {
    fn now_ms(&self) -> Option<u64> {
        (!self.is_in_doubt.load(Ordering::Relaxed)).then_some(0)
    }

    fn settle(&self) -> u64 {
        self.is_in_doubt.store(false, Ordering::Relaxed);
        0
    }
}

pub struct Node {
    pub id: NodeId,
    pub broker: Arc<Broker>,
    pub lease: Arc<Lease>,
    pub forwarder: Arc<Forwarder>,
    /// How often a new epoch was requested.
    pub epochs_requested: Arc<AtomicUsize>,
    pub time: Arc<FakeSteadyTime>,
    hand: Arc<Hand>,
    context: Arc<Context>,
    applied: LogIndex,
    /// Takes no part in [`Bench::settle`].
    pub paused: bool,
}

pub struct Bench {
    nodes: Vec<Node>,
    /// Entry `i` has the index `i + 1`.
    log: Vec<(u64, Pack)>,
    network: Network,
    /// What the nodes' wall clocks show.
    pub wall_ms: u64,
    /// The feature level that nodes support from their next epoch on.
    pub supported_level: u32,
    patience_ms: u64,
    _shutdown: watch::Sender<bool>,
}

impl Bench {
    /// Nodes at the current feature level that are up, hold leases, and have applied everything. Requests do not wait
    /// for a lost lease.
    pub async fn start(nodes: u64) -> Self {
        Self::with_patience(nodes, 0).await
    }

    /// As [`Bench::start`], but requests wait this long for a lease. The test calls `Broker::check_lease`.
    pub async fn with_patience(nodes: u64, patience_ms: u64) -> Self {
        Self::with(nodes, patience_ms, ForwardConfig::default()).await
    }

    /// As [`Bench::start`], but a node's queue has room for one frame at QoS 1 or 2 only.
    pub async fn with_short_queues(nodes: u64) -> Self {
        Self::with(nodes, 0, ForwardConfig { queue_bytes: 1, ..ForwardConfig::default() }).await
    }

    /// As [`Bench::start`], but frames wait for ever. It needs no keys, which take valgrind minutes.
    pub async fn without_network(nodes: u64) -> Self {
        Self::of_release(nodes, FEATURE_LEVEL).await
    }

    /// As [`Bench::without_network`], but requests wait this long for a lease.
    pub async fn patient_without_network(nodes: u64, patience_ms: u64) -> Self {
        let forward = ForwardConfig { grace_ms: u64::MAX, ..ForwardConfig::default() };
        Self::on(Network::of(0).await, nodes, patience_ms, forward, FEATURE_LEVEL).await
    }

    /// As [`Bench::without_network`], but the nodes support only this feature level.
    pub async fn of_release(nodes: u64, level: u32) -> Self {
        let forward = ForwardConfig { grace_ms: u64::MAX, ..ForwardConfig::default() };
        Self::on(Network::of(0).await, nodes, 0, forward, level).await
    }

    async fn with(nodes: u64, patience_ms: u64, forward: ForwardConfig) -> Self {
        Self::on(Network::of(nodes).await, nodes, patience_ms, forward, FEATURE_LEVEL).await
    }

    async fn on(network: Network, nodes: u64, patience_ms: u64, forward: ForwardConfig, level: u32) -> Self {
        let (shutdown, stop) = watch::channel(false);
        let mut bench = Self {
            nodes: Vec::new(),
            log: Vec::new(),
            network,
            wall_ms: 1_000_000,
            supported_level: level,
            patience_ms,
            _shutdown: shutdown,
        };
        for id in 1..=nodes {
            let Some(channels) = bench.network.channels.get(id as usize - 1).cloned() else {
                bench.add(id, Forwarder::start(forward, id, Arc::new(Nowhere), stop.clone()));
                continue;
            };
            bench.add(id, Forwarder::start(forward, id, Arc::new(channels), stop.clone()));
            let node = &bench.nodes[id as usize - 1];
            let sink = Arc::new(FromPeers(node.broker.clone()));
            let service = node.forwarder.service(sink, node.lease.applied_watch()).into_server();
            bench.network.serve(id, Network::server().add_service(bench.network.guard(id, service)));
        }
        for id in 1..=nodes {
            bench.begin_epoch(id);
        }
        bench.settle().await;
        bench.outcome(A, Command::Raise { level }).await;
        bench
    }

    fn add(&mut self, id: NodeId, forwarder: Arc<Forwarder>) {
        let (lease, hand) = (Lease::in_hand(), Arc::new(Hand::default()));
        let epochs_requested = Arc::new(AtomicUsize::new(0));
        let count = epochs_requested.clone();
        let time = Arc::<FakeSteadyTime>::default();
        let services = NodeServices {
            me: id,
            proposer: hand.clone(),
            forwarder: forwarder.clone(),
            lease: lease.clone(),
            peers: Arc::new(Nowhere),
            messages: Arc::default(),
            memory: Arc::default(),
            disk_is_short: Box::new(|| false),
            steady_time: time.clone(),
            runtime: tokio::runtime::Handle::current(),
            start_epoch: Box::new(move || {
                count.fetch_add(1, Ordering::Relaxed);
            }),
        };
        let limits = DelayedLimits { messages: DELAYED_MAX, ..DelayedLimits::default() };
        let config = BrokerConfig {
            // The test decides when there is a lease.
            lease_loss: LeaseLossRules {
                patience_ms: self.patience_ms,
                under_way_ms: 0,
                ..LeaseLossRules::default()
            },
            delayed: DelayPolicy { limits, ..DelayPolicy::default() },
            ..BrokerConfig::default()
        };
        let broker = Broker::new(services, config);
        broker.finish_recovery();
        let front = Front::new(broker.clone(), Access::new(false));
        let context = Context::new(Limits::default(), Arc::new(front));
        let node = Node {
            id,
            broker,
            lease,
            forwarder,
            epochs_requested,
            time,
            hand,
            context,
            applied: 0,
            paused: false,
        };
        self.nodes.push(node);
    }

    /// Replaces how a node authenticates clients that connect from now on.
    pub fn set_access(&mut self, id: NodeId, access: Access) {
        let front = Front::new(self.broker(id).clone(), access);
        self.node_mut(id).context = Context::new(Limits::default(), Arc::new(front));
    }

    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize - 1]
    }

    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    pub fn broker(&self, id: NodeId) -> &Arc<Broker> {
        &self.node(id).broker
    }

    pub fn leader_duties(&self, id: NodeId) -> LeaderDuties {
        let Broker { node, delayed, .. } = &**self.broker(id);
        LeaderDuties { node: node.clone(), delayed: delayed.clone(), index: self.broker(id).index.clone() }
    }

    /// The proxy in front of the node.
    pub fn proxy(&self, id: NodeId) -> &Proxy {
        &self.network.proxies[id as usize - 1]
    }

    /// Starts a new epoch: abandons the commands of the last one, and proposes NodeUp. The epoch begins when
    /// the node applies that. The lease is granted, as to any live node.
    pub fn begin_epoch(&mut self, id: NodeId) {
        let node = self.node(id);
        let epoch = node.broker.node.epoch() + 1;
        node.broker.node.expect_epoch(epoch);
        let abandoned = {
            let mut commands = node.hand.0.lock();
            commands.open = Some((epoch, 0));
            let waiting = std::mem::take(&mut commands.waiting);
            let sent = std::mem::take(&mut commands.sent);
            sent.into_iter()
                .flat_map(|(_, dones)| dones)
                .chain(waiting.into_iter().map(|(_, done)| done))
                .collect::<Vec<_>>()
        };
        abandoned.into_iter().for_each(|done| done(Err(Abandoned)));
        let info =
            NodeInfo { name: format!("n{id}"), feature_level: self.supported_level, ..NodeInfo::default() };
        self.propose(id, Command::NodeUp { info });
        self.node(id).lease.grant();
    }

    /// Restarts the process with nothing on disk but the log. Its epoch has not begun, and no frames reach
    /// it.
    pub fn restart(&mut self, id: NodeId) {
        let epoch = self.broker(id).node.epoch();
        let old = self.nodes.remove(id as usize - 1);
        self.add(id, old.forwarder);
        let new = self.nodes.pop().expect("just added");
        new.broker.node.expect_epoch(epoch);
        self.nodes.insert(id as usize - 1, new);
        self.apply(id, old.applied);
    }

    pub fn propose(&self, id: NodeId, command: Command) {
        self.node(id).hand.propose(command, Box::new(|_| {}));
    }

    /// Commands that the node has proposed and that are not committed.
    pub fn waiting(&self, id: NodeId) -> Vec<Command> {
        self.node(id).hand.0.lock().waiting.iter().map(|(command, _)| command.clone()).collect()
    }

    /// From now on the node's log is congested.
    pub fn congest(&self, id: NodeId) {
        self.node(id).hand.1.store(true, Ordering::Relaxed);
    }

    /// From now on the node's log is saturated.
    pub fn saturate(&self, id: NodeId) {
        self.node(id).hand.2.store(true, Ordering::Relaxed);
    }

    /// Sets what the node has measured for one command in `apply`.
    pub fn set_apply_ms(&self, id: NodeId, ms: u32) {
        self.node(id).hand.0.lock().ms_each = ms;
    }

    /// Commits all that the node has proposed, as one entry. Returns the index of the last entry of the log.
    pub fn commit(&mut self, id: NodeId) -> LogIndex {
        self.commit_in(id, TERM)
    }

    pub fn commit_in(&mut self, id: NodeId, term: u64) -> LogIndex {
        let pack = {
            let mut commands = self.node(id).hand.0.lock();
            let Some((epoch, seq)) = commands.open else { return self.last() };
            let waiting = std::mem::take(&mut commands.waiting);
            if waiting.is_empty() {
                return self.last();
            }
            commands.open = Some((epoch, seq + 1));
            let (mut pack, dones): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
            commands.sent.push_back((seq, dones));
            for command in &mut pack {
                if let Command::WallClock { wall_ms } | Command::ClockReport(ClockReport { wall_ms, .. }) =
                    command
                {
                    *wall_ms = self.wall_ms;
                }
            }
            Pack { origin: id, epoch, seq, commands: pack }
        };
        self.log.push((term, pack));
        self.last()
    }

    /// Index of the last entry.
    pub fn last(&self) -> LogIndex {
        self.log.len() as LogIndex
    }

    /// All commands that were ever committed.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.log.iter().flat_map(|(_, pack)| &pack.commands)
    }

    /// Lets the node apply the log up to `upto`.
    pub fn apply(&mut self, id: NodeId, upto: LogIndex) {
        while self.node(id).applied < upto {
            let node = self.node_mut(id);
            node.applied += 1;
            let index = node.applied;
            let (term, pack) = self.log[index as usize - 1].clone();
            let node = self.node(id);
            let pack = Pack::decode(&pack.encode()).expect("what was encoded");
            let (origin, epoch, seq) = (pack.origin, pack.epoch, pack.seq);
            batch_writes(|| {
                let applier = Applier(node.broker.clone());
                let outcomes = applier.apply(index, term, pack).expect("known commands");
                let dones = {
                    let mut commands = node.hand.0.lock();
                    let mine = origin == id && commands.open.is_some_and(|(mine, _)| mine == epoch);
                    let is_next = mine && commands.sent.front().is_some_and(|(next, _)| *next == seq);
                    if is_next && outcomes.is_some() { commands.sent.pop_front() } else { None }
                };
                let dones = dones.into_iter().flat_map(|(_, dones)| dones);
                for (done, outcome) in dones.zip(outcomes.into_iter().flatten()) {
                    done(Ok(Applied { at: At { index, origin, epoch }, outcome }));
                }
            });
        }
    }

    /// Tells every node what all live ones have applied, as the leader does.
    pub fn report(&self) {
        let newest = self.nodes.iter().max_by_key(|node| node.applied).expect("a node");
        let live: Vec<NodeId> = newest.broker.state().cluster().live_nodes().map(|(node, ..)| node).collect();
        let min = live.iter().map(|id| self.node(*id).applied).min().unwrap_or(0);
        self.nodes.iter().for_each(|node| node.lease.learn(min));
    }

    /// Commits and applies everything on all nodes but the paused ones, until nothing is left.
    pub async fn settle(&mut self) {
        loop {
            let active: Vec<NodeId> = self.nodes.iter().filter(|n| !n.paused).map(|n| n.id).collect();
            for id in &active {
                self.commit(*id);
            }
            for id in &active {
                self.apply(*id, self.last());
            }
            self.report();
            for _ in 0..4 {
                tokio::task::yield_now().await;
            }
            if active.iter().all(|id| self.waiting(*id).is_empty()) {
                return;
            }
        }
    }

    /// Proposes the ticks that advance the node's replicated clock, in steps too short to count as an outage.
    pub fn tick(&self, id: NodeId, elapsed_ms: u64) {
        let mut now_ms = self.broker(id).state().cluster().clock_ms();
        let end_ms = now_ms + elapsed_ms;
        while now_ms < end_ms {
            now_ms = end_ms.min(now_ms + CLOCK_STEP_MAX_MS);
            self.propose(id, Command::Clock { now_ms });
        }
    }

    /// Proposes one sweep of what is due, as the leader does. Returns how many clients it has.
    pub fn sweep(&self, id: NodeId) -> usize {
        let due = {
            let state = self.broker(id).state();
            state.due(state.cluster().clock_ms(), &mut SweepCursor::default(), SWEEP_MAX)
        };
        let count = due.clients.len();
        self.propose(id, Command::Sweep { clients: due.clients, routes: due.routes });
        count
    }

    pub fn declare_down(&self, by: NodeId, node: NodeId, epoch: Epoch) {
        self.broker(by).node.declare_down(node, epoch, TERM);
    }

    /// Proposes one command, lets all nodes apply it, and returns its outcome.
    pub async fn outcome(&mut self, id: NodeId, command: Command) -> Outcome {
        let got = Arc::new(Mutex::new(None));
        let slot = got.clone();
        let done: Done = Box::new(move |result| *slot.lock() = Some(result));
        self.node(id).hand.propose(command, done);
        self.settle().await;
        let result = got.lock().take().expect("applied");
        result.expect("not abandoned").outcome
    }

    pub fn status(&self, on: NodeId, node: NodeId) -> NodeStatus {
        self.broker(on).state().cluster().node(node).expect("a known node")
    }

    pub fn snapshot(&self, of: NodeId) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.broker(of).state().freeze().write(&mut bytes).expect("memory takes it");
        bytes
    }

    /// Installs a snapshot of `of` on the node, in place of the entries that it has not applied.
    pub fn install(&mut self, id: NodeId, of: NodeId) {
        let (bytes, index) = (self.snapshot(of), self.node(of).applied);
        let node = self.node_mut(id);
        node.applied = index;
        batch_writes(|| Applier(node.broker.clone()).install(index, &mut bytes.as_slice()))
            .expect("a snapshot");
    }

    /// A client that has sent its CONNECT.
    pub fn dial(&self, id: NodeId, connect: &Connect<'_>) -> Client {
        Client::dial(self.node(id).context.clone(), connect)
    }

    /// A connected 5.0 client. Its session, if it keeps one, is new.
    pub async fn client(&mut self, id: NodeId, name: &str, expiry_s: u32) -> Client {
        let connect = Connect {
            client_id: name,
            clean_start: false,
            session_expiry_s: expiry_s,
            ..Connect::new(Version::V5)
        };
        self.connected(id, &connect).await
    }

    pub async fn connected(&mut self, id: NodeId, connect: &Connect<'_>) -> Client {
        let mut client = self.dial(id, connect);
        self.settle().await;
        assert_eq!(client.take_first(), "CONNACK 00", "{}", connect.client_id);
        client
    }

    /// A connected client with one subscription, which all nodes have applied.
    pub async fn subscriber(
        &mut self,
        id: NodeId,
        name: &str,
        expiry_s: u32,
        filter: &str,
        qos: QoS,
    ) -> Client {
        let mut client = self.client(id, name, expiry_s).await;
        let packet_id = client.subscribe(filter, qos);
        self.settle().await;
        assert_eq!(client.take(), [format!("SUBACK {packet_id}")], "{name}");
        client
    }
}

/// Waits for a condition that only arriving frames can bring about.
pub async fn eventually(mut what: impl FnMut() -> bool) {
    let arrived = async {
        while !what() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(SOON, arrived).await.expect("in time");
}

/// Reads the state from a snapshot.
pub fn state_of(bytes: &[u8]) -> State {
    State::read(&mut &bytes[..], Arc::default()).expect("a snapshot")
}
