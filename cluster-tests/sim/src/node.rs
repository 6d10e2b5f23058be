//! A simulated node: the whole broker, as a process on a machine whose disk loses unsynced data in a crash.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use accounting::MemoryAccount;
use axum::Router;
use backlog::{MemoryVolume, MessageStore};
use broker::{BacklogBudget, Broker, Front, LeaseLossRules, Permissions};
use cluster::peer::{self, Authority, Keyring, Secret};
use cluster::raft::{self, Change, NodeConfig, Snapshots};
use cluster::store::{Identity, LogStore, MemoryDisk, MemorySync};
use futures_util::TryStreamExt;
use server::{DowntimePolicy, Member, Parts};
use session::{Context, Limits};
use state::limits::{DelayPolicy, NodeLimits, QueueLimits};
use state::{FEATURE_LEVEL, NodeId, NodeInfo};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::codegen::http::{HeaderValue, Response, header};
use tonic::service::Routes;
use tower::util::MapResponseLayer;
use util::env::simulated::{self, HostClock, HostDisk};

use super::actors::flow;
use super::credentials;
use super::history::History;
use super::http::{self, Call, Reply};
use super::kernel::{Firewall, Kernel, Port};
use super::process::{Exit, Process, Resumed};
use super::scenario::Scenario;
use super::store::StoreView;
use super::world::{FIRST_CLUSTER, World};

const MQTT_PORT: u16 = 1883;
const PEER_PORT: u16 = 17883;
/// How often a leader checks for requested membership changes.
const REQUEST_POLL: Duration = Duration::from_millis(100);

/// Queue limit of persistent sessions: too small for a flood, enough for all that other publishers send in a run. A
/// client can be away for all of it.
pub const QUEUE_MESSAGES: u32 = 1_600;

/// The machines that form the cluster; the others may join it later.
pub const FOUNDERS: usize = 3;
pub const MACHINES: usize = 5;

/// A node's machine: everything that survives its crashes.
pub struct Machine {
    pub number: usize,
    pub id: NodeId,
    pub clock: Arc<HostClock>,
    pub disk: MemoryDisk,
    /// Hangs the log and the message store alike.
    io: Arc<HostDisk>,
    /// Guards the peer port.
    pub firewall: watch::Sender<Firewall>,
    /// Holds the message store.
    volume: Mutex<MemoryVolume>,
    /// A fault has hit the volume, and the node may not know yet.
    damaged: AtomicBool,
    pub file_bytes: u64,
    backlog_budget: BacklogBudget,
    memory_limit_bytes: u64,
    sync: MemorySync,
    consensus: NodeConfig,
    runs_flow: bool,
    pub is_archived: bool,
    has_users: bool,
    serves_api: bool,
    /// It may be a member.
    admitted: AtomicBool,
    /// It has left the cluster for good.
    gone: AtomicBool,
    /// `None` while it is off.
    process: Mutex<Option<Process>>,
    /// The running node; `None` while it is down.
    member: Mutex<Option<Arc<Member>>>,
    /// `None` until the node serves clients.
    router: Mutex<Option<Router>>,
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Machine {
    /// `number` starts from 1.
    pub fn new(number: usize, scenario: &Scenario) -> Arc<Self> {
        let disk = MemoryDisk::default();
        let Scenario { snapshot_every, keep_log, sync_ms, .. } = *scenario;
        Arc::new(Self {
            number,
            id: Identity::in_memory(&disk).node_id(),
            clock: Arc::default(),
            disk,
            io: Arc::default(),
            firewall: watch::Sender::new(Firewall::Open),
            volume: Mutex::default(),
            damaged: AtomicBool::new(false),
            file_bytes: scenario.file_bytes,
            backlog_budget: BacklogBudget {
                memory_bytes: scenario.queue_memory_bytes,
                disk_bytes: scenario.greedy.map_or(u64::MAX, |budgets| budgets.disk_bytes),
            },
            memory_limit_bytes: scenario.greedy.map_or(0, |budgets| budgets.memory_bytes),
            sync: MemorySync::After(Duration::from_millis(sync_ms)),
            consensus: NodeConfig { snapshot_every, keep_log, ..NodeConfig::default() },
            runs_flow: scenario.flow,
            is_archived: scenario.archive,
            has_users: scenario.access,
            serves_api: scenario.users || scenario.api_keys || scenario.impairments,
            admitted: AtomicBool::new(number <= FOUNDERS),
            gone: AtomicBool::new(false),
            process: Mutex::default(),
            member: Mutex::default(),
            router: Mutex::default(),
        })
    }

    pub fn host(&self) -> String {
        host(self.number)
    }

    pub fn member(&self) -> Option<Arc<Member>> {
        lock(&self.member).clone()
    }

    pub fn volume(&self) -> MemoryVolume {
        lock(&self.volume).clone()
    }

    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    pub fn set_damaged(&self, is_damaged: bool) {
        self.damaged.store(is_damaged, Ordering::Relaxed);
    }

    pub fn is_disk_hung(&self) -> bool {
        self.io.is_hung()
    }

    pub fn set_disk_hung(&self, is_hung: bool) {
        self.io.set_hung(is_hung);
        if let Some(member) = self.member() {
            member.broker.backlogs.store().set_buffer_limit(0);
        }
    }

    /// Stands in for the megabytes of traffic that fill the write buffer of a hung store, after which `apply` waits.
    pub fn fill_write_buffer(&self) {
        if let Some(member) = self.member()
            && self.is_disk_hung()
        {
            member.broker.backlogs.store().set_buffer_limit(1);
        }
    }

    /// Erases the log and the snapshots of a machine that is off, and replaces its message store.
    pub fn wipe(&self, volume: MemoryVolume) {
        self.disk.erase_raft();
        *lock(&self.volume) = volume;
    }

    /// `None` outside of an epoch: until one begins, the node's state may be older than its files.
    pub fn store(&self) -> Option<StoreView> {
        self.member()
            .filter(|member| member.broker.node.is_alive())
            .map(|member| StoreView::of(&member.broker))
    }

    pub fn has_lease(&self) -> bool {
        let member = self.member();
        member
            .is_some_and(|member| simulated::with_clock(&self.clock, || member.broker.node.may_acknowledge()))
    }

    /// Switches the machine on. Runs on its host in the simulated network.
    pub async fn boot(self: Arc<Self>, world: World, history: History) -> turmoil::Result {
        let resumed = Resumed::default();
        let software = raft::scoped(self.clone().run(world, history, Kernel::here(resumed.clone())));
        *lock(&self.process) = Some(Process::start(util::env::random_u64(), resumed, software));
        // The process runs by `tick`, the kernel's tasks run here.
        std::future::pending().await
    }

    /// Runs the process for a tick.
    ///
    /// # Errors
    /// When the node's software has exited.
    pub fn tick(&self) -> Result<(), String> {
        let ticked = lock(&self.process).as_mut().map_or(Ok(()), Process::tick);
        ticked.map_err(|error| format!("{}: {error}", self.host()))
    }

    /// Stops or continues the process.
    pub fn set_stopped(&self, is_stopped: bool) {
        if let Some(process) = lock(&self.process).as_mut() {
            process.set_stopped(is_stopped);
        }
    }

    /// Holds back the node's proposals, or sends them again. A restart ends the stall.
    pub fn set_stalled(&self, is_stalled: bool) {
        if let Some(member) = self.member() {
            member.raft.proposer().set_stalled(is_stalled);
        }
    }

    /// Runs an operator's request in the node's process, as a handler of the HTTP API does. `None`: the node does not
    /// serve.
    pub fn call<F>(&self, request: impl FnOnce(Arc<Broker>) -> F) -> Option<JoinHandle<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let broker = self.member().filter(|_| self.has_lease())?.broker.clone();
        Some(lock(&self.process).as_ref()?.spawn(request(broker)))
    }

    /// Sends a request to the node's HTTP API. It waits while the process is stopped. `None`: the node is not listening.
    pub fn request(&self, call: Call) -> Option<JoinHandle<Reply>> {
        let router = lock(&self.router).clone()?;
        Some(lock(&self.process).as_ref()?.spawn(call.send(router)))
    }

    /// Calls `read` with the clock of the node's process. `None`: the machine is off.
    pub fn inspect<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        Some(lock(&self.process).as_ref()?.inspect(read))
    }

    /// Simulates a power loss. Call it before the host is stopped.
    pub fn lose_power(&self) {
        self.disk.crash();
        *lock(&self.router) = None;
        *lock(&self.member) = None;
        *lock(&self.process) = None;
    }

    /// Lets the node start and ask to join.
    pub fn admit(&self) {
        self.admitted.store(true, Ordering::Relaxed);
    }

    pub fn is_admitted(&self) -> bool {
        self.admitted.load(Ordering::Relaxed)
    }

    /// Marks the machine as gone for good.
    pub fn retire(&self) {
        self.gone.store(true, Ordering::Relaxed);
    }

    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Relaxed)
    }

    fn info(&self) -> NodeInfo {
        NodeInfo {
            name: self.host(),
            peer_addr: format!("{}:{PEER_PORT}", self.host()),
            mqtt_addr: format!("{}:{MQTT_PORT}", self.host()),
            limits: NodeLimits {
                queue: QueueLimits { messages: QUEUE_MESSAGES, ..QueueLimits::default() },
                ..NodeLimits::default()
            },
            feature_level: FEATURE_LEVEL,
            ..NodeInfo::default()
        }
    }

    pub fn as_peer(&self) -> peer::Member {
        peer::Member { node: self.id, name: self.host(), peer_addr: self.info().peer_addr }
    }

    /// Runs the node until it crashes. The founder forms the cluster if it has not yet.
    async fn run(self: Arc<Self>, world: World, history: History, kernel: Kernel) -> Exit {
        simulated::use_clock(self.clock.clone());
        simulated::use_disk(self.io.clone());
        while !self.is_admitted() {
            tokio::time::sleep(REQUEST_POLL).await;
        }
        let others = world.machines().iter().filter(|m| m.id != self.id);
        let identity = Arc::new(Identity::in_memory(&self.disk));
        let member = Member::start(Parts {
            events: Arc::default(),
            identity: identity.clone(),
            keyring: Keyring::in_memory(world.cluster_id(), self.id, authority())?,
            info: self.info(),
            consensus: self.consensus.clone(),
            log: LogStore::in_memory(&self.disk, self.sync),
            snapshots: Snapshots::in_memory(&self.disk),
            messages: Arc::new(MessageStore::in_memory(&self.volume(), self.file_bytes)?),
            memory: MemoryAccount::new(self.memory_limit_bytes),
            backlog_budget: self.backlog_budget,
            connector: kernel.connector(),
            known: others.map(|m| (m.id, m.info().peer_addr)).collect(),
            lease_loss: LeaseLossRules::default(),
            permissions: Permissions::default(),
            delayed_limits: DelayPolicy::default(),
            downtime: DowntimePolicy::default(),
            disk: Arc::default(),
            runtime: Handle::current(),
        })
        .await?;
        *lock(&self.member) = Some(member.clone());
        let peers = kernel.listen(PEER_PORT, Port::Peers(self.firewall.subscribe()));
        tokio::spawn(peer::serve(undated(member.routes()), peers, std::future::pending()));
        tokio::spawn(trace_applied(self.number, member.raft.clone()));
        tokio::spawn(raft::scoped(operate(member.raft.clone(), world.clone())));
        if self.number == world.founder() && member.raft.initialize(self.as_peer()).await? {
            for founder in &world.machines()[1..FOUNDERS] {
                world.request_change(Change::Add(founder.as_peer()), usize::MAX);
            }
        }
        member.start_epoch();
        if self.is_archived {
            // Short enough for several bases and their expiry in one run.
            let config =
                config::ArchiveConfig { retention_s: 10, verify_interval_s: 3, ..Default::default() };
            tokio::spawn(raft::scoped(server::archive::run(member.clone(), world.archive(), config)));
        }
        member.broker.node.epoch_begun().await;
        member.broker.backlogs.repair.settled(drop).await;
        member.feature_level_agreed(|_| {}).await;
        if self.runs_flow {
            tokio::spawn(flow::run(member.broker.clone(), history));
        }
        if self.serves_api {
            *lock(&self.router) = Some(http::router(member.clone(), identity)?);
        }
        let front = Front::new(member.broker.clone(), credentials::access(&member.broker, self.has_users)?);
        let context = Context::new(Limits::default(), Arc::new(front));
        let mut clients = kernel.listen(MQTT_PORT, Port::Clients);
        while let Some(stream) = clients.try_next().await? {
            tokio::spawn(net::serve(stream, "a client".to_owned(), context.clone()));
        }
        Ok(())
    }
}

/// Carries out requested membership changes while this node is the leader.
async fn operate(raft: raft::Node, world: World) {
    loop {
        tokio::time::sleep(REQUEST_POLL).await;
        if let Some(change) = world.next_request().filter(|_| raft.is_leader()) {
            let outcome = raft.change(change.clone()).await;
            super::trace(&format!("{change:?}: {outcome:?}"));
            world.tried(&change, outcome.is_ok());
        }
    }
}

/// Sets a constant Date header: the real time would have another encoded length in each run.
fn undated(routes: Routes) -> Routes {
    const DATE: HeaderValue = HeaderValue::from_static("Thu, 01 Jan 1970 00:00:00 GMT");
    let dated = MapResponseLayer::new(|mut response: Response<_>| {
        response.headers_mut().insert(header::DATE, DATE);
        response
    });
    Routes::from(routes.into_axum_router().layer(dated))
}

/// An authority with the same secret in all runs. Nothing else of it is used, since the simulated network is not
/// encrypted.
fn authority() -> Authority {
    static AUTHORITY: OnceLock<Authority> = OnceLock::new();
    let made = || Authority::new(FIRST_CLUSTER, &Secret::new([8; 32])).expect("randomness");
    AUTHORITY.get_or_init(made).clone()
}

pub fn host(number: usize) -> String {
    format!("n{number}")
}

/// The address for clients.
pub fn mqtt_address(number: usize) -> (String, u16) {
    (host(number), MQTT_PORT)
}

async fn trace_applied(number: usize, raft: raft::Node) {
    let mut applied = raft.applied_changes();
    loop {
        let index = *applied.borrow_and_update();
        super::trace(&format!("n{number} applied {index}"));
        if applied.changed().await.is_err() {
            return;
        }
    }
}
