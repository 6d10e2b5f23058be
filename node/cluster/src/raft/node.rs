//! This node's part in the Raft group: the interface for the rest of the node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use state::{LogIndex, NodeId};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{info, warn};
use util::env;

use super::answers::Answers;
use super::candidacy::Candidacy;
use super::compaction::{Compactor, DEFAULT_LOG_BYTES};
use super::discovery::{self, Discovery};
use super::erasure::Eraser;
use super::group::{Group, RevertedLogs};
use super::growth::SnapshotStats;
use super::heard::Heard;
use super::install_progress::InstallProgress;
use super::membership::{Membership, SeenMembers, maintenance};
use super::network::{AnnouncedCommit, Network};
use super::probe::{self, MemberReport};
use super::proposer::{Proposer, Route};
use super::rejoin::{self, Rejoin};
use super::types::PeerNode;
use super::{
    CommittedLog, Completeness, Consensus, Leadership, Machine, RaftLog, Status, VoterTracker, Watchdog,
    scoped, tasks, transfer,
};
use crate::peer::{Channels, Member};
use crate::store::{Identity, LogStore};

/// Most entries in one append message. The log limits its bytes as well, so it stays far below the largest message.
pub const MAX_APPEND_ENTRIES: u64 = 64;
/// Commits that may wait for the state machine. At this many, openraft stops serving appends and heartbeats, so its
/// default of 1,024 would turn one slow flush of the message store into an election.
const APPLY_QUEUE_LEN: u64 = 1 << 17;
/// A leader that is stopped waits this long for its successor.
const STOP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// An optimistic rate, by which a stop rules out a snapshot.
const SNAPSHOT_BYTES_PER_SECOND_MAX: u64 = 128 << 20;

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
    /// A snapshot is made after this many entries in any case; more for a large state.
    pub snapshot_every: u64,
    /// Bytes of log that are kept for lagging followers, although a snapshot covers them. The default grows with the
    /// state.
    pub kept_log_bytes: u64,
    /// The whole log is retained until the first [`CommittedLog::retain_from`].
    pub has_log_reader: bool,
    /// Most entries that are kept before the last snapshot; more for a large state.
    pub keep_log: u64,
    /// How long a stalled append stream may hold up an erasure, milliseconds. The follower then gets a snapshot.
    pub erasure_lag_ms: u64,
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
            snapshot_log_bytes: DEFAULT_LOG_BYTES,
            snapshot_every: 250_000,
            kept_log_bytes: DEFAULT_LOG_BYTES,
            has_log_reader: false,
            keep_log: 250_000,
            erasure_lag_ms: 15_000,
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
    #[error("inconsistent Raft settings: {0}")]
    Config(String),
    #[error("Raft cannot start with the data on disk: {0}")]
    Storage(String),
    #[error("the Raft runtime has stopped")]
    Runtime,
}

/// Why a change of membership or leadership was not made, or may not have been made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("the cluster has no leader")]
    NoLeader,
    /// Ask the leader, if one is named.
    #[error("this node is not the leader")]
    NotLeader(Option<NodeId>),
    #[error("{0}")]
    Refused(String),
    /// A part of it was made. Asking again continues it.
    #[error("{0}")]
    Unfinished(String),
    #[error("the outcome of the change is unknown: {0}")]
    Unknown(String),
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// This node's part in the Raft group. Cheap to clone.
#[derive(Clone)]
pub struct Node(Arc<Inner>);

struct Inner {
    group: Arc<Group>,
    leadership: Leadership,
    membership: Arc<Membership>,
    voters: Arc<VoterTracker>,
    rejoin: Arc<Rejoin>,
    discovery: Arc<Discovery>,
    watchdog: Arc<Watchdog>,
    proposer: Proposer,
    log: LogStore,
    compactor: Arc<Compactor>,
    apply_cpu_time: Arc<Mutex<Duration>>,
    install_progress: Arc<InstallProgress>,
    eraser: Arc<Eraser>,
    route: watch::Receiver<Route>,
    applied: watch::Receiver<LogIndex>,
    announced: Arc<AnnouncedCommit>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// What is wrong with this node, for operators.
    trouble: Mutex<Option<String>>,
}

/// How long it may take to apply the accepted commands when the node pauses.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How often to check whether Raft has stopped.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(250);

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
        let (store, incomplete) = (log.store().clone(), identity.incomplete());
        let (replica, machine) = (machine.replica(), machine.with_log(log.clone()));
        let raft_config = Arc::new(consensus_config(&config, incomplete.is_some())?);
        if let Some(folder) = config.incoming_dir.clone() {
            let cleaned = env::spawn_on(&runtime, async move { transfer::clean(&folder).await });
            let cleaned = cleaned.await.map_err(|_| StartError::Runtime)?;
            cleaned.map_err(|e| StartError::Storage(e.to_string()))?;
        }
        let heard = Arc::new(Heard::new(env::boot_ms()));
        let answers = Arc::new(Answers::default());
        let network = Network::new(channels.clone(), heard.clone(), answers.clone());
        let (announced, resets, snapshots) = (network.announced(), network.resets(), machine.snapshots());
        let apply_cpu_time = machine.cpu_time();
        let install_progress = machine.install_progress();
        let (growth, applied, catch_ups) = (machine.growth(), machine.applied_changes(), network.catch_ups());
        let log_writes = log.writes.clone();
        let raft = env::spawn_on(
            &runtime,
            scoped(async move { Consensus::new(me, raft_config, network, log, machine).await }),
        )
        .await
        .map_err(|_| StartError::Runtime)?
        .map_err(|e| StartError::Storage(e.to_string()))?;
        let seen = Arc::new(SeenMembers::default());
        let heartbeat = Duration::from_millis(config.heartbeat_ms);
        let (route_sender, route) = watch::channel(Route::default());
        let (leader_sender, leader) = watch::channel(None);
        let group = Arc::new(Group {
            me,
            config,
            raft: raft.clone(),
            replica: replica.clone(),
            channels: channels.clone(),
            answers,
            candidacy: Candidacy::new(raft.clone(), incomplete.is_some()),
            reverted: RevertedLogs::default(),
            leader,
            runtime: runtime.clone(),
        });
        let leadership = Leadership { group: group.clone(), heard };
        let voters = Arc::new(VoterTracker::new(group.clone()));
        let membership =
            Arc::new(Membership::new(group.clone(), leadership.clone(), voters.clone(), seen.clone()));
        let rejoin =
            Arc::new(Rejoin::new(group.clone(), leadership.clone(), store.clone(), identity, incomplete));
        let discovery = Arc::new(Discovery {
            group: group.clone(),
            replica,
            rejoin: rejoin.clone(),
            voters: voters.clone(),
            twin: watch::channel(None).0,
        });
        let committed = CommittedLog::new(store.clone(), group.config.has_log_reader);
        let eraser = Arc::new(Eraser {
            committed: committed.clone(),
            group: group.clone(),
            log: store.clone(),
            snapshots,
            resets: resets.clone(),
            catch_ups: catch_ups.clone(),
            erased: Mutex::default(),
        });
        let spare_bytes = AtomicU64::new(u64::MAX);
        let compactor =
            Arc::new(Compactor { group: group.clone(), growth, catch_ups, committed, resets, spare_bytes });
        let watchdog = Arc::new(Watchdog::new(group.clone(), applied.clone(), log_writes));
        // One task: several that wake up together also wake a second thread, which finds nothing to do. And heartbeats
        // must not continue while the watchdog is blocked.
        let periodic = {
            let heartbeats = tasks::send_heartbeats(raft.clone(), heartbeat);
            let compaction = compactor.clone().run();
            let maintenance = maintenance::run(Arc::downgrade(&membership));
            let erasure = eraser.clone().run();
            let watching = watchdog.clone().run();
            async move {
                tokio::join!(heartbeats, compaction, maintenance, erasure, watching);
            }
        };
        let changes =
            tasks::publish_changes(raft.clone(), channels.clone(), seen, route_sender, leader_sender);
        let tasks = Mutex::new(vec![
            env::spawn_on(&runtime, scoped(changes)),
            env::spawn_on(&runtime, scoped(periodic)),
            env::spawn_on(&runtime, scoped(proposer.clone().run(raft, channels, route.clone()))),
            env::spawn_on(&runtime, scoped(discovery::run(Arc::downgrade(&discovery)))),
            env::spawn_on(&runtime, scoped(rejoin::run(Arc::downgrade(&rejoin)))),
        ]);
        Ok(Self(Arc::new(Inner {
            group,
            leadership,
            membership,
            voters,
            rejoin,
            discovery,
            watchdog,
            proposer,
            log: store,
            compactor,
            apply_cpu_time,
            install_progress,
            eraser,
            route,
            applied,
            announced,
            tasks,
            trouble: Mutex::default(),
        })))
    }

    pub fn leadership(&self) -> &Leadership {
        &self.0.leadership
    }

    pub fn voters(&self) -> &VoterTracker {
        &self.0.voters
    }

    pub fn rejoin(&self) -> &Rejoin {
        &self.0.rejoin
    }

    pub fn discovery(&self) -> &Discovery {
        &self.0.discovery
    }

    pub fn committed_log(&self) -> &CommittedLog {
        &self.0.compactor.committed
    }

    pub fn watchdog(&self) -> &Arc<Watchdog> {
        &self.0.watchdog
    }

    pub fn id(&self) -> NodeId {
        self.0.group.me
    }

    pub fn channels(&self) -> &Channels {
        &self.0.group.channels
    }

    pub fn proposer(&self) -> &Proposer {
        &self.0.proposer
    }

    /// What is wrong with this node, for operators. Other nodes may ask for it.
    pub fn trouble(&self) -> Option<String> {
        let noted = self.0.trouble.lock().clone();
        let noted = match (noted, self.0.watchdog.stall()) {
            (Some(noted), Some(stall)) => Some(format!("{noted}; {stall}")),
            (noted, stall) => noted.or_else(|| stall.map(|stall| stall.to_string())),
        };
        match (noted, self.completeness()) {
            (noted, Completeness::Complete) => noted,
            (None, incomplete) => Some(incomplete.to_string()),
            (Some(noted), Completeness::Unverified) => Some(noted),
            (Some(noted), incomplete) => Some(format!("{noted}, and {incomplete}")),
        }
    }

    pub fn completeness(&self) -> Completeness {
        self.0.group.replica.completeness()
    }

    pub fn set_trouble(&self, trouble: Option<String>) {
        *self.0.trouble.lock() = trouble;
    }

    pub fn config(&self) -> &NodeConfig {
        &self.0.group.config
    }

    /// Founds a cluster with this node as its only member. `false`: the node is already a member of one.
    ///
    /// # Errors
    /// Raft has stopped.
    pub async fn initialize(&self, me: Member) -> Result<bool, ChangeError> {
        let members = BTreeMap::from([(me.node, PeerNode { name: me.name, peer_addr: me.peer_addr })]);
        let raft = self.0.group.raft.clone();
        match self.0.group.on_runtime(async move { raft.initialize(members).await }).await? {
            Ok(()) => Ok(true),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(false),
            Err(RaftError::APIError(e)) => Err(ChangeError::Refused(e.to_string())),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// This node's view of the Raft group.
    pub fn status(&self) -> Status {
        self.0.group.status()
    }

    /// The members, each with its newest known address.
    pub fn members(&self) -> Vec<Member> {
        let me = self.0.group.channels.identity();
        let address = |m: &Member| {
            if m.node == me.node {
                Some(me.advertised.clone())
            } else {
                self.0.group.channels.address(m.node)
            }
        };
        let newest =
            |m: &Member| Member { peer_addr: address(m).unwrap_or_else(|| m.peer_addr.clone()), ..m.clone() };
        self.status().members().map(newest).collect()
    }

    /// The reports of this node and of all members that `asked` selects and that answer in time.
    pub async fn member_reports(&self, asked: impl Fn(NodeId) -> bool) -> BTreeMap<NodeId, MemberReport> {
        let answers = probe::ask_all(self.channels(), asked).await.into_iter().map(|(member, answer)| {
            let trouble = Some(answer.trouble).filter(|trouble| !trouble.is_empty());
            (member, MemberReport { trouble, applied: answer.applied })
        });
        let own = MemberReport { trouble: self.trouble(), applied: Some(self.applied_index()) };
        answers.chain([(self.id(), own)]).collect()
    }

    /// Who leads, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.group.leader()
    }

    /// [`Self::leader`] and its changes.
    pub fn leader_changes(&self) -> watch::Receiver<Option<NodeId>> {
        self.0.group.leader.clone()
    }

    /// The current term with its leader, and their changes. This also changes when a leader is deposed and elected
    /// again.
    pub fn route(&self) -> watch::Receiver<Route> {
        self.0.route.clone()
    }

    pub fn is_leader(&self) -> bool {
        self.0.group.is_leader()
    }

    /// Whether this node has applied an entry that it appended as the leader of `term`, and so everything that was
    /// committed before.
    pub fn has_applied_own(&self, term: u64) -> bool {
        let applied = self.0.group.raft.data_metrics().borrow_watched().last_applied;
        applied.is_some_and(|id| id.leader_id.term == term && id.leader_id.node_id == self.0.group.me)
    }

    /// The last log index applied on this node.
    pub fn applied_index(&self) -> LogIndex {
        *self.0.applied.borrow()
    }

    /// [`Self::applied_index`] and its changes.
    pub fn applied_changes(&self) -> watch::Receiver<LogIndex> {
        self.0.applied.clone()
    }

    /// The last log index that this node knows to be committed. It covers everything that this node has applied, or has
    /// let a follower apply.
    pub fn commit_index(&self) -> LogIndex {
        let reported = {
            let metrics = self.0.group.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            metrics.local_committed.max(metrics.cluster_committed).map_or(0, |id| id.index())
        };
        // openraft updates its metrics after it has passed a commit on to replication and to the state machine.
        reported.max(self.0.announced.index()).max(self.applied_index())
    }

    /// The CPU time that this node has spent applying entries.
    pub fn apply_cpu_time(&self) -> Duration {
        *self.0.apply_cpu_time.lock()
    }

    /// Counts of this node's snapshots.
    pub fn snapshots(&self) -> SnapshotStats {
        self.0.compactor.growth.snapshots()
    }

    pub fn install_progress(&self) -> &InstallProgress {
        &self.0.install_progress
    }

    /// Sets the free disk space that the log may use for lagging followers, beyond `kept_log_bytes`.
    pub fn set_spare_disk_bytes(&self, bytes: u64) {
        self.0.compactor.spare_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether this node may be retaining log for a follower that catches up from a snapshot.
    pub fn has_catch_ups(&self) -> bool {
        !self.0.compactor.catch_ups.is_empty()
    }

    /// Erasures that this node has applied, and whose messages may still be on its disk.
    pub fn pending_erasures(&self) -> u64 {
        self.0.eraser.pending()
    }

    /// Stops Raft on this node. A leader hands over leadership first. Waiters are told that the outcome of their
    /// commands is unknown.
    pub async fn shutdown(&self) {
        self.hand_over().await;
        self.stop().await;
    }

    async fn hand_over(&self) {
        let status = self.status();
        if status.is_leader() && status.voters.len() > 1 {
            match self.0.leadership.transfer_within(None, STOP_TRANSFER_TIMEOUT).await {
                Ok(to) => info!("leadership was transferred to node {to:016x}"),
                Err(e) => warn!("stopping without transferring leadership: {e}"),
            }
        }
    }

    /// Before a stop: writes a snapshot if that shortens the next start and can be done in this `time`.
    pub async fn prepare_restart(&self, time: Duration) {
        let (compactor, snapshots) = (&self.0.compactor, self.snapshots());
        let is_useful = compactor.is_replay_slow() || (snapshots.writing && self.0.group.replica.is_large());
        if !is_useful || snapshots.bytes / SNAPSHOT_BYTES_PER_SECOND_MAX >= time.as_secs() {
            return;
        }
        let deadline = env::now() + time;
        self.hand_over().await;
        info!("writing a snapshot to shorten the next start");
        if tokio::time::timeout_at(deadline, scoped(compactor.snapshot_now())).await.is_err() {
            info!(
                "the snapshot did not finish within drain.stop_within_ms; the next start replays the Raft log"
            );
        }
    }

    /// Stops Raft on this node without telling anyone, as a crash would.
    pub async fn stop(&self) {
        self.0.proposer.close();
        for task in std::mem::take(&mut *self.0.tasks.lock()) {
            task.abort();
        }
        if let Err(e) = scoped(self.0.group.raft.shutdown()).await {
            warn!("Raft shutdown failed: {e}");
        }
    }

    /// Closes the log of a stopped node, even if others still hold it. Blocks.
    pub fn close_log(&self) {
        self.0.log.close();
    }

    /// Stops accepting this node's commands, and completes when those accepted before are applied here. The state
    /// then has everything that was acknowledged. No node can become a member while the guard is held.
    ///
    /// # Errors
    /// [`ChangeError::Unfinished`]: applying them takes too long.
    pub async fn pause_commands(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, ChangeError> {
        let members = self.0.membership.lock().await;
        self.0.proposer.set_paused(true);
        let deadline = env::now() + PAUSE_TIMEOUT;
        while self.0.proposer.waiting() > 0 {
            if env::now() >= deadline {
                return Err(ChangeError::Unfinished("timed out applying this node's commands".to_owned()));
            }
            tokio::time::sleep(PAUSE_POLL_INTERVAL).await;
        }
        Ok(members)
    }

    /// Accepts commands again. Some were refused in this epoch, so the node has to begin a new one.
    pub fn resume_commands(&self) {
        self.0.proposer.set_paused(false);
    }

    /// Completes with the reason when Raft has stopped by itself, which it does when continuing would do harm.
    pub async fn failed(&self) -> String {
        let mut metrics = self.0.group.raft.metrics();
        // The metrics change with every entry.
        let mut ticks = env::ticks(FAILURE_POLL_INTERVAL);
        loop {
            if let Err(fatal) = metrics.borrow_and_update().running_state.clone() {
                return fatal.to_string();
            }
            if metrics.changed().await.is_err() {
                return "Raft has stopped".to_owned();
            }
            ticks.tick().await;
        }
    }

    pub(super) fn raft(&self) -> &Consensus {
        &self.0.group.raft
    }

    pub(super) fn group(&self) -> &Group {
        &self.0.group
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.0.membership
    }

    pub(super) fn log(&self) -> &LogStore {
        &self.0.log
    }

    pub(super) fn clone_weak(&self) -> WeakNode {
        WeakNode(Arc::downgrade(&self.0))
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
    let deadline_ms = config.heartbeat_ms.min(config.election_min_ms / 3);
    let config = Config {
        cluster_name: "rookery".to_owned(),
        // `tasks` sends the heartbeats, so the interval is only openraft's deadline for a response.
        enable_tick: false,
        heartbeat_interval: deadline_ms,
        heartbeat_min_interval: Some(deadline_ms / 2),
        election_timeout_min: config.election_min_ms,
        election_timeout_max: config.election_max_ms,
        enable_pre_vote: Some(true),
        enable_elect: !is_incomplete,
        // A leader sends entries while it still writes them. If it lost them in a power failure and continued to lead
        // in the same term, it would give their log ids to other entries.
        enable_leader_restore: Some(false),
        max_payload_entries: MAX_APPEND_ENTRIES,
        // openraft's bounds are fixed at its start, so `compaction` triggers both snapshots and purges.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        state_machine_channel_size: Some(APPLY_QUEUE_LEN),
        backoff: Some("20ms 50ms 100ms ..200ms".to_owned()),
        ..Config::default()
    };
    config.validate().map_err(|e| StartError::Config(e.to_string()))
}
