//! This node's part in the Raft group: the interface for the rest of the node.

mod leadership;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use state::{Epoch, LogIndex, NodeId};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{info, warn};
use util::env;

use super::answers::Answers;
use super::attendance::Attendance;
use super::growth::{LogGrowth, SnapshotStats};
use super::heard::Heard;
use super::network::Network;
use super::proposer::{Proposer, Route};
use super::rejoin::{self, Footing, Returned};
use super::scope::scoped;
use super::status::Status;
use super::types::PeerNode;
use super::upkeep::{self, Seen};
use super::{Consensus, Machine, RaftLog, Replica, transfer};
use crate::peer::{Channels, Member};
use crate::store::Identity;

/// Most entries in one append message. The log limits its bytes as well, so it stays far below the largest message.
pub const MAX_APPEND_ENTRIES: u64 = 64;
/// Entries purged from the log at a time.
const PURGE_BATCH: u64 = 256;
/// A leader that is stopped waits this long for its successor.
const STOP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Settings of a node's Raft.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Interval of the leader's heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// A follower that hears no leader waits for the longer time, and then for a random time between the two, before it
    /// stands for election, milliseconds.
    pub election_min_ms: u64,
    pub election_max_ms: u64,
    /// A snapshot is made when the log since the last one is as large as that snapshot and as this, bytes.
    pub snapshot_log_bytes: u64,
    /// A snapshot is made after this many entries in any case.
    pub snapshot_every: u64,
    /// Bytes of log that are kept for lagging followers, although a snapshot covers them.
    pub kept_log_bytes: u64,
    /// Most entries that are kept before the last snapshot.
    pub keep_log: u64,
    /// Learners are promoted while there are fewer voters; 3 or 5.
    pub voters: usize,
    /// A learner takes over the vote of a voter that has been missing for this long, milliseconds.
    pub dead_after_ms: u64,
    /// This node's zone. Votes are spread over zones. Empty: none.
    pub zone: String,
    /// If this node founds a cluster: no node serves clients before this many vote. 0: it does not.
    pub founders: usize,
    /// Folder for snapshots that are being received; `None`: in memory.
    pub incoming_dir: Option<PathBuf>,
    /// Peer addresses (host:port) to ask while no leader is known.
    pub seeds: Vec<String>,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 125,
            election_min_ms: 200,
            election_max_ms: 400,
            snapshot_log_bytes: 64 << 20,
            snapshot_every: 250_000,
            kept_log_bytes: 64 << 20,
            keep_log: 250_000,
            voters: 3,
            dead_after_ms: 10_000,
            zone: String::new(),
            founders: 0,
            incoming_dir: None,
            seeds: Vec::new(),
        }
    }
}

/// Raft could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the settings of Raft do not fit together: {0}")]
    Config(String),
    #[error("Raft cannot start with the data on disk: {0}")]
    Storage(String),
    #[error("the runtime of Raft has stopped")]
    Runtime,
}

/// Why a change of membership or leadership was not made, or may not have been made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("the cluster has no leader at present")]
    NoLeader,
    /// Ask the leader, if one is named.
    #[error("this node does not lead")]
    NotLeader(Option<NodeId>),
    #[error("{0}")]
    Refused(String),
    /// A part of it was made. Asking again continues it.
    #[error("{0}")]
    Unfinished(String),
    #[error("it is not known whether the change was made: {0}")]
    Unknown(String),
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// This node's part in the Raft group. Cheap to clone.
#[derive(Clone)]
pub struct Node(Arc<Inner>);

struct Inner {
    config: NodeConfig,
    me: NodeId,
    raft: Consensus,
    growth: Arc<LogGrowth>,
    heard: Arc<Heard>,
    answers: Arc<Answers>,
    channels: Channels,
    proposer: Proposer,
    route: watch::Receiver<Route>,
    leader: watch::Receiver<Option<NodeId>>,
    applied: watch::Receiver<LogIndex>,
    members: Arc<Seen>,
    /// The members' health while this node leads.
    attendance: Mutex<Attendance>,
    /// The zone of each member, as it says itself.
    zones: Mutex<BTreeMap<NodeId, String>>,
    /// [`NodeConfig::founders`], until those vote.
    founders: AtomicUsize,
    runtime: Handle,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// What is wrong with this node, for operators.
    trouble: Mutex<Option<String>>,
    /// One change of membership at a time.
    changing: tokio::sync::Mutex<()>,
    replica: Arc<dyn Replica>,
    footing: Footing,
    returned: Returned,
    /// The address of another process that runs under this node's identity.
    twin: watch::Sender<Option<String>>,
}

/// How long it may take to apply the accepted commands, and the pause between two checks.
const REST: Duration = Duration::from_secs(5);
const REST_LOOK: Duration = Duration::from_millis(2);

/// How often to check whether Raft has stopped.
const FAILURE_LOOK: Duration = Duration::from_millis(250);

impl Node {
    /// Starts Raft on `runtime`. The observer of `machine` must be `proposer.observer()`.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(
        config: NodeConfig,
        (log, identity): (RaftLog, Arc<Identity>),
        machine: Machine,
        channels: Channels,
        proposer: Proposer,
        runtime: Handle,
    ) -> Result<Self, StartError> {
        let me = channels.identity().node;
        let footing = Footing::new(log.store().clone(), identity);
        let replica = machine.replica();
        let raft_config = Arc::new(consensus_config(&config, footing.is_incomplete())?);
        if let Some(folder) = config.incoming_dir.clone() {
            let cleaned = runtime.spawn(async move { transfer::clean(&folder).await });
            let cleaned = cleaned.await.map_err(|_| StartError::Runtime)?;
            cleaned.map_err(|e| StartError::Storage(e.to_string()))?;
        }
        let heard = Arc::new(Heard::new(env::boot_ms()));
        let answers = Arc::new(Answers::default());
        let network = Network::new(channels.clone(), heard.clone(), answers.clone());
        let (growth, applied) = (machine.growth(), machine.applied_changes());
        let raft = runtime
            .spawn(scoped(async move { Consensus::new(me, raft_config, network, log, machine).await }))
            .await
            .map_err(|_| StartError::Runtime)?
            .map_err(|e| StartError::Storage(e.to_string()))?;
        let members = Arc::new(Seen::default());
        let compaction =
            upkeep::Compaction { least_bytes: config.snapshot_log_bytes, kept_bytes: config.kept_log_bytes };
        let (route_sender, route) = watch::channel(Route::default());
        let (leader_sender, leader) = watch::channel(None);
        let node = Self(Arc::new(Inner {
            attendance: Mutex::default(),
            zones: Mutex::new(BTreeMap::from([(me, config.zone.clone())])),
            founders: AtomicUsize::new(config.founders),
            config,
            me,
            raft: raft.clone(),
            growth: growth.clone(),
            heard,
            answers,
            channels: channels.clone(),
            proposer: proposer.clone(),
            route: route.clone(),
            leader,
            applied,
            members: members.clone(),
            runtime: runtime.clone(),
            tasks: Mutex::default(),
            trouble: Mutex::default(),
            changing: tokio::sync::Mutex::new(()),
            replica,
            footing,
            returned: Returned::default(),
            twin: watch::channel(None).0,
        }));
        // One task: several that wake up together also wake a second thread, which finds nothing to do.
        let regularly = {
            let heartbeat = Duration::from_millis(node.0.config.heartbeat_ms);
            let heartbeats = upkeep::send_heartbeats(raft.clone(), node.0.heard.clone(), heartbeat);
            let compaction = upkeep::compact(raft.clone(), growth, compaction);
            let membership = upkeep::maintain_membership(node.clone_weak());
            async move {
                tokio::join!(heartbeats, compaction, membership);
            }
        };
        let tasks = vec![
            runtime.spawn(scoped(upkeep::follow(
                raft.clone(),
                channels.clone(),
                members,
                route_sender,
                leader_sender,
            ))),
            runtime.spawn(scoped(regularly)),
            runtime.spawn(scoped(proposer.run(raft, channels, route))),
            runtime.spawn(scoped(super::greet::run(node.clone_weak()))),
            runtime.spawn(scoped(rejoin::run(node.clone_weak()))),
        ];
        *node.0.tasks.lock() = tasks;
        Ok(node)
    }

    pub fn id(&self) -> NodeId {
        self.0.me
    }

    pub fn channels(&self) -> &Channels {
        &self.0.channels
    }

    pub fn proposer(&self) -> &Proposer {
        &self.0.proposer
    }

    /// What is wrong with this node, for operators. Other nodes may ask for it.
    pub fn trouble(&self) -> Option<String> {
        self.0.trouble.lock().clone()
    }

    pub fn set_trouble(&self, trouble: Option<String>) {
        *self.0.trouble.lock() = trouble;
    }

    pub fn config(&self) -> &NodeConfig {
        &self.0.config
    }

    /// Founds a cluster with this node as its only member. `false`: the node is already a member of one.
    ///
    /// # Errors
    /// Raft has stopped.
    pub async fn initialize(&self, me: Member) -> Result<bool, ChangeError> {
        let members = BTreeMap::from([(me.node, PeerNode { name: me.name, peer_addr: me.peer_addr })]);
        let raft = self.0.raft.clone();
        match self.on_runtime(async move { raft.initialize(members).await }).await? {
            Ok(()) => Ok(true),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(RaftError::APIError(e)) => Err(ChangeError::Refused(e.to_string())),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// This node's view of the Raft group.
    pub fn status(&self) -> Status {
        let mut status = Status::of(&self.0.raft, &self.0.answers);
        self.0.returned.correct(&mut status);
        status
    }

    /// The address of another process that runs under this node's identity, once that is known. This process must then
    /// stop.
    pub fn twin(&self) -> watch::Receiver<Option<String>> {
        self.0.twin.subscribe()
    }

    pub(super) fn note_twin(&self, at: String) {
        self.0.twin.send_replace(Some(at));
    }

    /// The newest epoch of a node that was applied here; 0: none.
    pub(super) fn epoch_of(&self, node: NodeId) -> Epoch {
        self.0.replica.epoch_of(node)
    }

    pub(super) fn footing(&self) -> &Footing {
        &self.0.footing
    }

    pub(super) fn returned(&self) -> &Returned {
        &self.0.returned
    }

    /// The members, each with its newest known address.
    pub fn members(&self) -> Vec<Member> {
        let me = self.0.channels.identity();
        let address = |m: &Member| {
            if m.node == me.node { Some(me.advertised.clone()) } else { self.0.channels.address(m.node) }
        };
        let newest =
            |m: &Member| Member { peer_addr: address(m).unwrap_or_else(|| m.peer_addr.clone()), ..m.clone() };
        self.status().members().map(newest).collect()
    }

    /// Who leads, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        *self.0.leader.borrow()
    }

    /// [`Self::leader`] and its changes.
    pub fn leader_changes(&self) -> watch::Receiver<Option<NodeId>> {
        self.0.leader.clone()
    }

    /// The current term with its leader, and their changes. This also changes when a leader is deposed and elected
    /// again.
    pub fn route(&self) -> watch::Receiver<Route> {
        self.0.route.clone()
    }

    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.0.me)
    }

    /// Whether this node has applied an entry that it appended as the leader of `term`, and so everything that was
    /// committed before.
    pub fn has_applied_own(&self, term: u64) -> bool {
        let applied = self.0.raft.data_metrics().borrow_watched().last_applied;
        applied.is_some_and(|id| id.leader_id.term == term && id.leader_id.node_id == self.0.me)
    }

    /// The last log index applied on this node.
    pub fn applied_index(&self) -> LogIndex {
        *self.0.applied.borrow()
    }

    /// [`Self::applied_index`] and its changes.
    pub fn applied_changes(&self) -> watch::Receiver<LogIndex> {
        self.0.applied.clone()
    }

    /// The last log index that this node knows to be committed.
    pub fn commit_index(&self) -> LogIndex {
        let metrics = self.0.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics.local_committed.max(metrics.cluster_committed).map_or(0, |id| id.index())
    }

    /// Counts of this node's snapshots.
    pub fn snapshots(&self) -> SnapshotStats {
        self.0.growth.snapshots()
    }

    pub(super) fn heard(&self) -> &Arc<Heard> {
        &self.0.heard
    }

    /// Whether the node was a member and is not any more. Only a node that has seen it as a member, or a leader that a
    /// quorum confirmed lately, can tell; others return false.
    pub fn is_removed(&self, node: NodeId) -> bool {
        // Read `members` first, and then the same metrics that it is filled from. In the other order, or with other
        // metrics, a member that has just been added would look like a removed one, and would forget the cluster.
        let seen = self.0.members.lock().contains(&node);
        let present = {
            let metrics = self.0.raft.server_metrics();
            let now = metrics.borrow_watched();
            now.membership_config.get_node(&node).is_some()
                || now.committed_membership_config.get_node(&node).is_some()
        };
        if present || seen {
            return !present;
        }
        let status = self.status();
        !status.is_member(node)
            && !status.changing
            && status.quorum_ms_ago.is_some_and(|ms| ms < self.0.config.election_min_ms)
    }

    /// Stops Raft on this node. A leader hands over leadership first. Waiters are told that the outcome of their
    /// commands is unknown.
    pub async fn shutdown(&self) {
        let status = self.status();
        if status.is_leader() && status.voters.len() > 1 {
            match self.hand_over(None, STOP_TRANSFER_TIMEOUT).await {
                Ok(to) => info!("leadership was transferred to node {to:016x}"),
                Err(e) => warn!("stopping without handing over leadership: {e}"),
            }
        }
        self.stop().await;
    }

    /// Stops Raft on this node without telling anyone, as a crash would.
    pub async fn stop(&self) {
        self.0.proposer.close();
        for task in std::mem::take(&mut *self.0.tasks.lock()) {
            task.abort();
        }
        if let Err(e) = scoped(self.0.raft.shutdown()).await {
            warn!("Raft shutdown failed: {e}");
        }
    }

    /// Closes the log of a stopped node, even if others still hold it. Blocks.
    pub fn close_log(&self) {
        self.footing().log().close();
    }

    /// Stops accepting this node's commands, and completes when those accepted before are applied here. The state
    /// then has everything that was acknowledged. No node can become a member while the guard is held.
    ///
    /// # Errors
    /// [`ChangeError::Unfinished`]: applying them takes too long.
    pub async fn pause_commands(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, ChangeError> {
        let members = self.lock_membership().await;
        self.0.proposer.set_paused(true);
        let deadline = env::now() + REST;
        while self.0.proposer.waiting() > 0 {
            if env::now() >= deadline {
                return Err(ChangeError::Unfinished(
                    "this node's commands were not applied in time".to_owned(),
                ));
            }
            tokio::time::sleep(REST_LOOK).await;
        }
        Ok(members)
    }

    /// Accepts commands again. Some were refused in this epoch, so the node has to begin a new one.
    pub fn resume_commands(&self) {
        self.0.proposer.set_paused(false);
    }

    /// Completes with the reason when Raft has stopped by itself, which it does when continuing would do harm.
    pub async fn failed(&self) -> String {
        let mut metrics = self.0.raft.metrics();
        // The metrics change with every entry.
        let mut looks = env::ticks(FAILURE_LOOK);
        loop {
            if let Err(fatal) = metrics.borrow_and_update().running_state.clone() {
                return fatal.to_string();
            }
            if metrics.changed().await.is_err() {
                return "Raft has ended".to_owned();
            }
            looks.tick().await;
        }
    }

    pub(super) fn raft(&self) -> &Consensus {
        &self.0.raft
    }

    pub(super) fn attendance(&self) -> &Mutex<Attendance> {
        &self.0.attendance
    }

    pub(super) fn zones(&self) -> &Mutex<BTreeMap<NodeId, String>> {
        &self.0.zones
    }

    pub(super) fn founders(&self) -> &AtomicUsize {
        &self.0.founders
    }

    pub(super) fn clone_weak(&self) -> WeakNode {
        WeakNode(Arc::downgrade(&self.0))
    }

    pub(super) async fn lock_membership(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.changing.lock().await
    }

    pub(super) fn leading(&self) -> Result<Status, ChangeError> {
        let status = self.status();
        if status.is_leader() { Ok(status) } else { Err(ChangeError::NotLeader(status.leader)) }
    }

    /// Runs a call into Raft on Raft's own runtime, so that it completes even if the caller goes away.
    pub(super) async fn on_runtime<F>(&self, future: F) -> Result<F::Output, ChangeError>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.0.runtime.spawn(scoped(future)).await.map_err(|_| ChangeError::Stopped)
    }
}

/// Does not keep the node alive.
pub(super) struct WeakNode(std::sync::Weak<Inner>);

impl WeakNode {
    pub(super) fn get(&self) -> Option<Node> {
        self.0.upgrade().map(Node)
    }
}

fn consensus_config(config: &NodeConfig, is_incomplete: bool) -> Result<Config, StartError> {
    let timer_ms = config.heartbeat_ms.min(config.election_min_ms / 3);
    let config = Config {
        cluster_name: "rookery".to_owned(),
        // `upkeep` sends the heartbeats. This is for the timer that runs while no leader is heard.
        heartbeat_interval: timer_ms,
        heartbeat_min_interval: Some(timer_ms / 2),
        election_timeout_min: config.election_min_ms,
        election_timeout_max: config.election_max_ms,
        enable_pre_vote: Some(true),
        enable_elect: !is_incomplete,
        // A leader sends entries while it still writes them. If it lost them in a power failure and continued to lead
        // in the same term, it would give their log ids to other entries.
        enable_leader_restore: Some(false),
        max_payload_entries: MAX_APPEND_ENTRIES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        max_in_snapshot_log_to_keep: config.keep_log,
        purge_batch_size: PURGE_BATCH.min(config.keep_log.max(1)),
        backoff: "20ms 50ms 100ms ..200ms".to_owned(),
        ..Config::default()
    };
    config.validate().map_err(|e| StartError::Config(e.to_string()))
}
