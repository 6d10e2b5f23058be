//! The broker of one node: CONNECT, SUBSCRIBE and PUBLISH of its clients (`connect`, `subscribe`, `publish`),
//! and the effects of committed commands (`apply`). `DESIGN.md` has the decisions.
//!
//! Lock order, outermost first: a publisher's order, the replicated state, the local index or the subscribers
//! of `$SYS`, a connection's outbox. Nothing is awaited under any of them, and nothing is written to a socket
//! under the first three.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod apply;
pub mod audit;
mod backup;
mod batches;
mod broadcast;
mod claim;
mod client_id_conflicts;
mod client_log;
mod clients;
mod clock;
mod connect;
mod consumer;
mod delayed;
mod deliver;
mod devices;
mod drain;
mod epoch;
mod explain;
mod filters;
mod flush;
mod group_cursors;
mod handover;
mod inbox;
mod initial_presence;
mod late_retained;
mod leader_duties;
mod lease_loss;
mod listing;
mod local;
mod notice;
mod operator;
mod permissions;
mod policy;
mod presence;
mod presubscribe;
mod progress;
mod publish;
mod publish_timer;
mod queue;
mod retained;
mod service;
mod shared;
mod spill;
mod subscribe;
mod subscribers;
mod sys_subscribers;
mod tap;
pub mod telemetry;
mod tend;
#[cfg(test)]
mod tests;
pub mod trace;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use auth::SubscriptionTemplate;
use cluster::raft::{Abandoned, Applied};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use util::sharded::{ReadGuard, ShardedRwLock};

pub use apply::Applier;
pub use apply::run_stored;
pub use client_id_conflicts::ClientIdConflict;
pub use client_log::{ClientEvent, ClientLog, Drops, Happened};
pub use clients::Clients;
pub use clock::ClusterClock;
pub use consumer::{ConsumeError, Consumed, Consumer, Ended};
pub use delayed::{DelayPolicy, NotDelayed};
pub use devices::{DevicesPerUser, LogInRules, WhenRivals};
pub use epoch::StartEpoch;
pub use inbox::FromPeers;
pub use lease_loss::{LeaseLossRules, Minority};
pub use mqtt::topic::as_level;
pub use notice::{NoticeTemplate, ReplacedNotice};
pub use operator::Published;
pub use permissions::{NoMatch, Permissions};
pub use policy::ChangeFailed;
pub use service::Front;
pub use state::CONSUMER_PREFIX;
pub use sys_subscribers::{SysInterest, SysSubscribers, SysValues};
pub use tap::Tap;

use cluster::peer::forward::Forwarder;
use cluster::peer::lease::Lease;
use cluster::raft::{Done, Propose, StillNeeded, Stored};
use session::Conn;
use state::shared::Sharing;
use state::{Command, Epoch, NodeId, QueueMemory, State};

use crate::audit::Refusals;
use group_cursors::GroupCursors;
use local::Local;
use spill::Loading;

/// The parts of the node that the broker works with. All exist before the first client connects.
pub struct Wiring {
    pub me: NodeId,
    pub proposer: Arc<dyn Propose>,
    pub forwarder: Arc<Forwarder>,
    pub lease: Arc<Lease>,
    /// What the node does without the lease.
    pub lease_loss: LeaseLossRules,
    /// Whether the disk is so full that only necessary writes should happen.
    pub disk_is_short: Box<dyn Fn() -> bool + Send + Sync>,
    /// A wall clock that does not change when the machine's clock is set, milliseconds.
    pub steady_ms: Box<dyn Fn() -> u64 + Send + Sync>,
    /// For work that must not hold up its caller.
    pub runtime: tokio::runtime::Handle,
    /// How the messages of shared subscriptions are divided.
    pub sharing: Sharing,
    /// What this node's clients may add to the delayed messages.
    pub delayed_limits: DelayPolicy,
    /// Called when this epoch was declared down.
    pub rebirth: StartEpoch,
}

/// The broker of one node.
pub struct Broker {
    state: ShardedRwLock<State>,
    queue_memory: Arc<QueueMemory>,
    loading: Loading,
    local: ShardedRwLock<Local>,
    clients: Clients,
    flushes: flush::Flushes,
    /// The last applied entry that may have published a will.
    last_will_index: AtomicU64,
    client_log: ClientLog,
    publish_timer: publish_timer::PublishTimer,
    /// Sessions that this node reads itself.
    consumers: consumer::Consumers,
    tap: std::sync::OnceLock<Arc<dyn Tap>>,
    /// Counts changes of the nodes and of the settings.
    changes: watch::Sender<u64>,
    sys_subscribers: SysSubscribers,
    progress: progress::Progress,
    broadcasts: broadcast::Broadcasts,
    clock: ClusterClock,
    lease_loss: lease_loss::LeaseLoss,
    /// The epoch of this node that its connections belong to.
    epoch: AtomicU64,
    /// Whether this node has applied the start of its epoch, so that effects are carried out.
    alive: AtomicBool,
    /// Whether the cluster's clock includes the time that the cluster was down before this epoch, if it was.
    knows_the_time: AtomicBool,
    policy: policy::Current,
    /// What every client is subscribed to when it connects.
    subscriptions: ArcSwap<Vec<SubscriptionTemplate>>,
    /// Clients that have just connected and wait for these.
    presubscribing: Mutex<Vec<Arc<Conn>>>,
    draining: drain::Draining,
    refusals: Refusals,
    conflicts: client_id_conflicts::ClientIdConflicts,
    log_in_rules: ArcSwap<LogInRules>,
    /// Notified when an epoch begins.
    begun: tokio::sync::Notify,
    /// A planned stop has begun: no client is accepted, and no further epoch follows.
    stopping: AtomicBool,
    /// Which node, and which member here, got the last message of a shared subscription.
    node_turns: GroupCursors,
    member_turns: GroupCursors,
    handovers: handover::Handovers,
    /// Shared subscriptions whose waiting messages have been requested.
    drawing: Mutex<BTreeSet<Arc<str>>>,
    wiring: std::sync::OnceLock<Wiring>,
}

impl Broker {
    /// `queue_memory` is where this node keeps the messages of persistent sessions.
    pub fn new(queue_memory: Arc<QueueMemory>) -> Arc<Self> {
        Arc::new(Self {
            state: ShardedRwLock::new(State::new(queue_memory.clone())),
            queue_memory,
            loading: Loading::default(),
            local: ShardedRwLock::new(Local::default()),
            clients: Clients::default(),
            flushes: flush::Flushes::default(),
            last_will_index: AtomicU64::new(0),
            client_log: ClientLog::default(),
            publish_timer: publish_timer::PublishTimer::default(),
            consumers: consumer::Consumers::default(),
            tap: std::sync::OnceLock::new(),
            changes: watch::channel(0).0,
            sys_subscribers: SysSubscribers::default(),
            progress: progress::Progress::default(),
            broadcasts: broadcast::Broadcasts::default(),
            clock: ClusterClock::new(),
            lease_loss: lease_loss::LeaseLoss::default(),
            epoch: AtomicU64::new(0),
            alive: AtomicBool::new(false),
            knows_the_time: AtomicBool::new(false),
            policy: policy::Current::default(),
            subscriptions: ArcSwap::default(),
            presubscribing: Mutex::default(),
            draining: drain::Draining::default(),
            refusals: Refusals::default(),
            conflicts: client_id_conflicts::ClientIdConflicts::default(),
            log_in_rules: ArcSwap::default(),
            begun: tokio::sync::Notify::new(),
            stopping: AtomicBool::new(false),
            node_turns: GroupCursors::default(),
            member_turns: GroupCursors::default(),
            handovers: handover::Handovers::default(),
            drawing: Mutex::default(),
            wiring: std::sync::OnceLock::new(),
        })
    }

    /// Connects the broker with the rest of the node, once.
    pub fn wire(&self, wiring: Wiring) {
        let _ = self.wiring.set(wiring);
    }

    fn wiring(&self) -> Option<&Wiring> {
        self.wiring.get()
    }

    /// This node; 0 before it is known.
    fn me(&self) -> NodeId {
        self.wiring().map_or(0, |wiring| wiring.me)
    }

    /// The replicated state, for reading.
    pub fn state(&self) -> ReadGuard<'_, State> {
        self.state.read()
    }

    pub fn clients(&self) -> &Clients {
        &self.clients
    }

    /// What has happened to this node's clients lately.
    pub fn client_log(&self) -> &ClientLog {
        &self.client_log
    }

    /// How long clients of this node wait for the acknowledgement of a publish: a sample.
    pub fn publish_times(&self) -> &util::durations::Durations {
        self.publish_timer.took()
    }

    /// Changes whenever nodes come, go or drain, and when settings change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Completes once the cluster has declared this node down, or if it is none of its nodes.
    pub async fn gone(&self, node: NodeId) {
        let is_up = || self.state().cluster().node(node).is_some_and(|known| known.up);
        let mut changes = self.changes();
        while is_up() && changes.changed().await.is_ok() {}
    }

    /// The subscribers of `$SYS` on this node.
    pub fn sys_subscribers(&self) -> &SysSubscribers {
        &self.sys_subscribers
    }

    pub fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// Whether this node may acknowledge what the cluster must not contradict.
    pub fn may_acknowledge(&self) -> bool {
        self.is_alive() && self.is_clock_known() && self.wiring().is_some_and(|w| w.lease.is_valid())
    }

    /// Whether the cluster's clock can be relied on. After this node has started, it cannot until it is known
    /// how long all nodes were down.
    pub fn is_clock_known(&self) -> bool {
        self.knows_the_time.load(Ordering::Acquire)
    }

    /// Whether clients are refused what would have to be written to disk.
    fn refuses_writes(&self) -> bool {
        self.wiring().is_some_and(|w| (w.disk_is_short)())
    }

    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch.load(Ordering::Acquire)
    }

    /// Bytes of persistent sessions' messages that are in memory.
    pub fn queue_memory_bytes(&self) -> u64 {
        self.queue_memory.held_bytes()
    }

    /// Messages that wait for persistent sessions, in memory or on disk. One in several queues counts once.
    pub fn queued_messages(&self) -> u64 {
        self.queue_memory.messages()
    }

    /// Deliveries to persistent sessions that were dropped because the queue was full.
    pub fn session_messages_dropped(&self) -> u64 {
        self.queue_memory.dropped()
    }

    /// How many filters have clean subscribers here.
    pub fn local_filters(&self) -> usize {
        self.local.read().len()
    }

    /// How many subscriptions clean sessions have here.
    pub fn local_subscriptions(&self) -> usize {
        self.local.read().subscriptions()
    }

    fn propose(&self, command: Command, done: Done) {
        match self.wiring() {
            Some(wiring) => wiring.proposer.propose(command, done),
            None => done(Err(Abandoned)),
        }
    }

    /// As [`Self::propose`]. The command is dropped once it is not `wanted` any more, unless it is in a log
    /// by then.
    fn propose_while(&self, command: Command, wanted: StillNeeded, done: Done) {
        match self.wiring() {
            Some(wiring) => wiring.proposer.propose_while(command, wanted, done),
            None => done(Err(Abandoned)),
        }
    }

    /// As [`Self::propose`]; `stored` is called when the command is on this node's disk.
    fn propose_stored(&self, command: Command, stored: Stored, done: Done) {
        match self.wiring() {
            Some(wiring) => wiring.proposer.propose_stored(command, stored, done),
            None => done(Err(Abandoned)),
        }
    }

    /// Runs `work` soon, as a task of its own; never, once the node is stopped.
    fn later(&self, work: impl FnOnce() + Send + 'static) {
        if let Some(wiring) = self.wiring() {
            wiring.runtime.spawn(async move { session::batch_writes(work) });
        }
    }

    /// Proposes a command whose outcome nobody waits for.
    fn propose_quietly(&self, command: Command) {
        self.propose(command, Box::new(|_| {}));
    }

    /// Proposes a command that nobody waits for. It goes with the next command, or alone when
    /// [`Self::tend`] looks.
    fn propose_deferred(&self, command: Command) {
        if let Some(wiring) = self.wiring() {
            wiring.proposer.propose_deferred(command, Box::new(|_| {}));
        }
    }

    /// Proposes a command, and waits until it is applied here.
    async fn propose_and_wait(&self, command: Command) -> Result<Applied, Abandoned> {
        let (done, applied) = oneshot::channel();
        self.propose(
            command,
            Box::new(move |result| {
                // The caller may have stopped waiting.
                let _ = done.send(result);
            }),
        );
        applied.await.unwrap_or(Err(Abandoned))
    }
}
