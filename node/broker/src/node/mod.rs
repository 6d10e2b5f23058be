//! This node as a member of the cluster: its replica of the state, its epoch, its clock and its links to the others.
//! Every other component builds on it.

mod client_index;
pub mod clients;
pub mod clock;
mod epoch;
mod feature_level;
mod fence;
mod reseed;
pub mod signal;
pub mod tasks;
pub mod views;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use accounting::{MemoryAccount, Owner, Requester, Waits};
use backlog::MessageStore;
use cluster::peer::Dial;
use cluster::peer::forward::Forwarder;
use cluster::peer::lease::Lease;
use cluster::raft::Propose;
use state::shared::{key_of, key_of_node};
use state::{Change, Command, Epoch, NodeId, QueueMemory, State};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use util::env;
use util::sharded::{ReadGuard, ShardedRwLock, WriteGuard};

use self::clients::Clients;
use self::clock::{ClusterClock, SteadyTime};
use crate::index::IndexLock;
use crate::log::{ChangeFailed, Log};
use crate::observe::drops::Drops;

/// Starts a new epoch of this node: draws its number and proposes the NodeUp.
pub type StartEpoch = Box<dyn Fn() + Send + Sync>;

/// The services that the rest of the node provides to the broker.
pub struct NodeServices {
    pub me: NodeId,
    pub proposer: Arc<dyn Propose>,
    pub forwarder: Arc<Forwarder>,
    pub lease: Arc<Lease>,
    /// The connections to the other nodes.
    pub peers: Arc<dyn Dial>,
    pub messages: Arc<MessageStore>,
    pub memory: Arc<MemoryAccount>,
    /// Whether the disk is so full that only necessary writes should happen.
    pub disk_is_short: Box<dyn Fn() -> bool + Send + Sync>,
    pub steady_time: Arc<dyn SteadyTime>,
    /// For work that must not block its caller.
    pub runtime: Handle,
    /// Called when the current epoch was declared down.
    pub start_epoch: StartEpoch,
}

/// This node's view of the cluster.
pub struct LocalNode {
    pub log: Log,
    pub memory: Arc<MemoryAccount>,
    /// Who is waiting in the node's fair queues.
    pub waits: Arc<Waits>,
    pub queue_memory: Arc<QueueMemory>,
    /// Accounts for every message that is discarded.
    pub drops: Drops,
    pub(crate) me: NodeId,
    pub(crate) clients: Clients,
    pub(crate) clock: ClusterClock,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) runtime: Handle,
    messages: Arc<MessageStore>,
    state: Arc<ShardedRwLock<State>>,
    views: views::Views,
    /// Counts changes of the nodes and of the settings.
    changes: watch::Sender<u64>,
    /// The epoch of this node that its connections belong to.
    epoch: AtomicU64,
    /// Whether this node has applied the start of its epoch, so that effects are carried out.
    alive: AtomicBool,
    /// Notified when an epoch begins.
    begun: Notify,
    /// Whether the cluster's clock includes the time that the cluster was down before this epoch, if it was.
    clock_known: AtomicBool,
    serving: feature_level::ServingLatch,
    /// See [`Self::take_held_back`].
    has_held_back: AtomicBool,
    /// The wall clock of the last `Command::Date`.
    dated_ms: AtomicU64,
    last_seed: reseed::LastSeed,
    /// A planned stop has begun: no client is accepted, and no further epoch follows.
    stopping: AtomicBool,
    disk_is_short: Box<dyn Fn() -> bool + Send + Sync>,
    steady_time: Arc<dyn SteadyTime>,
    start_epoch: StartEpoch,
}

impl LocalNode {
    pub(crate) fn new(services: NodeServices, index: &Arc<IndexLock>) -> Arc<Self> {
        let queue_memory = Arc::<QueueMemory>::default();
        let state = Arc::new(ShardedRwLock::new(State::new(queue_memory.clone())));
        let waits = Arc::default();
        Arc::new(Self {
            log: Log::new(
                services.me,
                services.proposer,
                &services.lease,
                &state,
                index,
                &waits,
                &services.runtime,
            ),
            state,
            views: views::Views::default(),
            memory: services.memory,
            waits,
            queue_memory,
            messages: services.messages,
            drops: Drops::default(),
            me: services.me,
            clients: Clients::default(),
            clock: ClusterClock::new(),
            forwarder: services.forwarder,
            lease: services.lease,
            runtime: services.runtime,
            changes: watch::channel(0).0,
            epoch: AtomicU64::new(0),
            alive: AtomicBool::new(false),
            begun: Notify::new(),
            clock_known: AtomicBool::new(false),
            serving: feature_level::ServingLatch::default(),
            has_held_back: AtomicBool::new(false),
            dated_ms: AtomicU64::new(0),
            last_seed: reseed::LastSeed::default(),
            stopping: AtomicBool::new(false),
            disk_is_short: services.disk_is_short,
            steady_time: services.steady_time,
            start_epoch: services.start_epoch,
        })
    }

    /// The replicated state, for reading. Between two epochs it may be a placeholder: see [`Self::loaded_state`].
    pub fn state(&self) -> ReadGuard<'_, State> {
        self.state.read()
    }

    /// Only `apply` changes the state.
    pub(crate) fn state_mut(&self) -> WriteGuard<'_, State> {
        self.state.write()
    }

    /// Changes a setting. When it returns, the change is in force on every live node.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn change_settings(&self, change: Change) -> Result<(), ChangeFailed> {
        self.log.change(Command::Settings(change)).await.map(drop)
    }

    pub fn id(&self) -> NodeId {
        self.me
    }

    /// Changes whenever nodes come, go or drain, and when settings change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub(crate) fn notify_changed(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// Completes once the cluster has declared this node down, or if it is none of its nodes.
    pub async fn gone(&self, node: NodeId) {
        let is_up = || self.state().cluster().node(node).is_some_and(|known| known.up);
        let mut changes = self.changes();
        while is_up() && changes.changed().await.is_ok() {}
    }

    /// The other nodes that are up, with their epochs.
    pub(crate) fn live_peers(&self) -> Vec<(NodeId, Epoch)> {
        let state = self.state();
        state
            .cluster()
            .live_nodes()
            .map(|(node, epoch, _)| (node, epoch))
            .filter(|(node, _)| *node != self.me)
            .collect()
    }

    /// Whether this node is the one that reads this session: each live node finds the same one, and a node that comes
    /// or goes moves only its own share.
    pub fn is_chosen_for(&self, client: &str) -> bool {
        let state = self.state();
        let key = key_of(client);
        let live = state.cluster().live_nodes().map(|(node, ..)| node);
        // While all nodes drain, one of them has to do it.
        let chosen = live.max_by_key(|node| {
            let stays = state.cluster().draining(*node).is_none();
            (stays, key_of_node(*node ^ key), *node)
        });
        chosen == Some(self.me)
    }

    /// The place in a fair queue of a client that may have no connection here. The state must not be locked.
    pub(crate) fn requester_of(&self, client: &Arc<str>) -> Requester {
        let user = self.state().sessions().user(client).map(Arc::<str>::from);
        Requester::client(Owner::of_client(user.as_ref(), client), client.clone())
    }

    /// Whether the log or the message store falls behind, so that publishers should be slowed down.
    pub(crate) fn is_congested(&self) -> bool {
        self.log.is_congested() || self.messages.is_congested()
    }

    /// Whether one of them is so far behind that a publish of this size should be refused. Small ones are not what
    /// overruns a working store, and backpressure suffices for them.
    pub(crate) fn is_overrun(&self, bytes: usize) -> bool {
        const SMALL_BYTES: usize = 4 << 10;
        self.log.is_congested()
            || (self.messages.is_overrun() && (bytes > SMALL_BYTES || self.messages.fault().is_some()))
    }

    /// Whether clients are refused what would have to be written to disk.
    pub(crate) fn refuses_writes(&self) -> bool {
        (self.disk_is_short)()
    }

    /// Runs `work` as a task of its own; never, once the node is stopped.
    pub(crate) fn spawn(&self, work: impl FnOnce() + Send + 'static) {
        env::spawn_on(&self.runtime, async move { session::batch_writes(work) });
    }
}
