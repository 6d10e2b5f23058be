//! One node: its data on disk and its listeners. It is a [`Member`] of a cluster, or not in one yet.

mod alone;
mod membership;
mod rejoin;
mod start;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(super) use alone::leave_for_configured_cluster;
use auth::Chain;
use broker::Front;
use broker::trace::{Tracer, Traces};
use cluster::peer::ClusterId;
use cluster::store::{DataDir, Identity};
use flows::{FlowStatus, Flows};
use net::{Acceptor, Bound, Kind, ListenerOptions};
use parking_lot::{Mutex, RwLock};
pub(super) use rejoin::discard_membership;
use session::{Context, Counters};
use state::{Epoch, FEATURE_LEVEL, NodeId, NodeInfo};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{error, warn};
use util::env;

use super::configuration::Configuration;
use super::disk::Disk;
use super::error::StartError;
use super::formation::Search;
use super::frontend::Inquiries;
use super::member::Member;
use super::overload::Overload;
use super::process::{Shared, Sockets};
use super::reach::Reach;
use super::survey::Surveys;
use super::sys::Sys;
use super::{descriptors, drain};
use config::Config;

/// How often to check whether all clients have gone.
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a planned stop waits until its farewell is committed.
const FAREWELL: Duration = Duration::from_secs(1);
/// How long Raft may take to hand over leadership and stop.
const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long sending the last spans may take.
const SPAN_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The information on this node that it gives to the other members.
///
/// # Errors
/// A listener has no address.
pub fn describe(
    config: &Config,
    mqtt: &[Bound],
    api: &TcpListener,
    peer: &TcpListener,
) -> Result<NodeInfo, StartError> {
    let shown = |address| config.advertised(address).to_string();
    let mut info = NodeInfo {
        name: config.node_name(),
        api_addr: shown(api.local_addr().map_err(StartError::Runtime)?),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        feature_level: FEATURE_LEVEL,
        limits: (&config.limits).into(),
        sharing: (&config.shared).into(),
        server_reference: config.node.server_reference.clone(),
        connections_max: descriptors::room_for_clients(config.limits.max_connections),
        ..NodeInfo::default()
    };
    info.limits.queue.when_full = config.mqtt.session_queue_full;
    for bound in mqtt.iter().filter(|bound| bound.options().acceptor.is_none()) {
        match bound.options().kind {
            Kind::Tcp => info.mqtt_addr = shown(bound.address()),
            Kind::WebSocket => info.ws_addr = shown(bound.address()),
        }
    }
    let bound = peer.local_addr().map_err(StartError::Runtime)?;
    info.peer_addr = match &config.cluster.advertise {
        Some(address) => address.to_string(),
        None => shown(bound),
    };
    Ok(info)
}

/// The limits for connections.
pub(super) fn session_limits(config: &Config) -> session::Limits {
    let mut limits = session::Limits::from(&config.limits);
    limits.check_payload_format = config.mqtt.check_payload_format;
    limits.connections_max = descriptors::room(config.limits.max_connections);
    limits.surplus_max = descriptors::surplus(limits.connections_max);
    limits
}

/// Why a node has ended, other than by a requested stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It left its cluster, as an operator wanted.
    Left,
    /// Its cluster removed it.
    Forgotten(String),
    /// Another process runs as this node, `at` that address.
    Twin {
        id: NodeId,
        at: String,
        dir: String,
    },
    Failed(String),
    /// The next node of this process continues with the successor of this one's data.
    Replaced,
}

/// One node.
pub struct Node {
    configuration: Arc<Configuration>,
    dir: DataDir,
    identity: Arc<Identity>,
    info: NodeInfo,
    runtime: Handle,
    loops: usize,
    pub(super) inquiries: Arc<dyn Inquiries>,
    member: RwLock<Option<Arc<Member>>>,
    /// Held while the node forms or joins a cluster.
    forming: tokio::sync::Mutex<()>,
    /// While this is true, connections from other nodes wait.
    peers_wait: watch::Sender<bool>,
    /// The search for a cluster, with `cluster.expect`.
    pub(super) search: Search,
    listeners: Mutex<Option<Sockets>>,
    mqtt: OnceLock<Arc<net::Server>>,
    context: OnceLock<Arc<Context>>,
    front: OnceLock<Arc<Front>>,
    disk: Arc<Disk>,
    overload: Arc<Overload>,
    tracer: Arc<Tracer>,
    traces: Arc<Traces>,
    /// Held while a backup is made.
    backing_up: Arc<tokio::sync::Mutex<()>>,
    listening: watch::Sender<bool>,
    /// Why the node does not listen yet, although its epoch has started.
    waits_for: Mutex<Option<String>>,
    stopping: watch::Sender<bool>,
    ended: watch::Sender<Option<Ended>>,
    /// The node that has replaced this one in the process.
    next: watch::Sender<Option<Arc<Node>>>,
    reach: Arc<Reach>,
    sys: Sys,
    surveys: Surveys,
    flows: OnceLock<Arc<Flows>>,
    /// The revision of the flows that run here.
    pub(super) flows_revision: watch::Sender<u64>,
    acceptors: Vec<Arc<Acceptor>>,
    /// Unix time in seconds.
    started_at_s: u64,
}

impl Node {
    pub(super) fn new(
        shared: &Shared,
        identity: Arc<Identity>,
        sockets: Sockets,
        runtime: Handle,
        inquiries: Arc<dyn Inquiries>,
    ) -> Arc<Self> {
        let (dir, info) = (shared.dir.clone(), shared.info.clone());
        let (disk, tracer) = (Arc::<Disk>::default(), Tracer::new(&info.name));
        let watched = disk.clone();
        let traces = Traces::start(dir.traces(), tracer.clone(), move || watched.is_short(), &runtime);
        Arc::new(Self {
            configuration: shared.configuration.clone(),
            dir,
            identity,
            info,
            runtime,
            loops: shared.loops,
            inquiries,
            member: RwLock::new(None),
            forming: tokio::sync::Mutex::new(()),
            peers_wait: watch::channel(false).0,
            search: Search::default(),
            listeners: Mutex::new(Some(sockets)),
            mqtt: OnceLock::new(),
            context: OnceLock::new(),
            front: OnceLock::new(),
            disk,
            overload: Arc::default(),
            tracer,
            traces,
            backing_up: Arc::default(),
            listening: watch::channel(false).0,
            waits_for: Mutex::default(),
            stopping: watch::channel(false).0,
            ended: watch::channel(None).0,
            next: watch::channel(None).0,
            reach: Arc::default(),
            sys: Sys::default(),
            surveys: Surveys::default(),
            flows: OnceLock::new(),
            flows_revision: watch::channel(0).0,
            acceptors: shared.acceptors.clone(),
            started_at_s: env::wall_ms() / 1_000,
        })
    }

    /// The configuration in force.
    pub fn config(&self) -> Arc<Config> {
        self.configuration.now()
    }

    pub fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    pub fn info(&self) -> &NodeInfo {
        &self.info
    }

    pub fn id(&self) -> NodeId {
        self.identity.node_id()
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.identity.epoch()
    }

    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.identity.cluster_id().map(ClusterId)
    }

    pub fn member(&self) -> Option<Arc<Member>> {
        self.member.read().clone()
    }

    pub fn counters(&self) -> Option<&Counters> {
        self.context.get().map(|context| &context.counters)
    }

    /// What all connections of clients share, once clients are accepted.
    pub fn context(&self) -> Option<&Arc<Context>> {
        self.context.get()
    }

    /// The listeners for clients, once they are open.
    pub fn listeners(&self) -> Vec<(SocketAddr, Arc<ListenerOptions>)> {
        self.mqtt.get().map(|server| server.listeners()).unwrap_or_default()
    }

    /// The authenticators, once clients are accepted.
    pub fn chain(&self) -> Option<Chain> {
        self.front.get().map(|front| front.access().chain().clone())
    }

    /// Handles log-ins, once clients are accepted.
    pub(super) fn front(&self) -> Option<Arc<Front>> {
        self.front.get().cloned()
    }

    /// The event loops, once they run.
    pub(super) fn mqtt(&self) -> Option<&net::Server> {
        self.mqtt.get().map(|server| &**server)
    }

    /// How many clients may be connected.
    pub fn connections_max(&self) -> u32 {
        self.context.get().map_or(self.info.connections_max, |context| context.limits().connections_max)
    }

    /// Which other nodes answer this one, and how fast.
    pub fn reach(&self) -> &Reach {
        &self.reach
    }

    /// The samples for `$SYS`.
    pub fn sys(&self) -> &Sys {
        &self.sys
    }

    /// The clients that cannot keep up.
    pub fn surveys(&self) -> &Surveys {
        &self.surveys
    }

    /// The flows of this node, once it serves clients. Only the first call counts.
    pub(super) fn set_flows(&self, flows: Arc<Flows>) {
        let _ = self.flows.set(flows);
    }

    /// What a flow does on this node; `None`: it does not run here.
    pub fn flow_status(&self, flow: &str) -> Option<FlowStatus> {
        self.flows.get()?.status(flow)
    }

    /// What the flows do on this node, in no particular order.
    pub fn flow_statuses(&self) -> Vec<(Arc<str>, FlowStatus)> {
        self.flows.get().map(|flows| flows.statuses()).unwrap_or_default()
    }

    pub(super) fn data_dir(&self) -> &DataDir {
        &self.dir
    }

    /// The certificates of the listeners and of the API.
    pub fn acceptors(&self) -> &[Arc<Acceptor>] {
        &self.acceptors
    }

    /// Unix time in seconds.
    pub fn started_at_s(&self) -> u64 {
        self.started_at_s
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    pub fn overload(&self) -> &Overload {
        &self.overload
    }

    /// The traces on this node.
    pub fn traced(&self) -> &Traces {
        &self.traces
    }

    /// Held while a backup is made; `None`: another one is being made.
    pub fn backup_turn(&self) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        self.backing_up.clone().try_lock_owned().ok()
    }

    /// Whether this node has ever accepted clients.
    pub fn has_started(&self) -> bool {
        self.mqtt.get().is_some()
    }

    pub fn is_listening(&self) -> bool {
        *self.listening.borrow()
    }

    /// Why a member does not listen for clients although its epoch has started.
    pub fn why_not_listening(&self) -> String {
        self.waits_for.lock().clone().unwrap_or_else(|| "not listening yet".to_owned())
    }

    fn set_waits_for(&self, why: Option<String>) {
        *self.waits_for.lock() = why;
    }

    /// The problem that this node reports to other members. A node counts as up as soon as its epoch has started, which
    /// is a moment before clients can connect.
    pub(super) fn trouble(&self) -> Option<String> {
        let starting = !self.is_listening() && !self.is_stopping();
        let incomplete =
            || self.member()?.raft.rejoin().incomplete().map(|incomplete| incomplete.to_string());
        self.disk
            .trouble()
            .or_else(incomplete)
            .or_else(|| starting.then(|| "does not listen for clients yet".to_owned()))
    }

    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    pub(super) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Whether the node is forming or joining a cluster.
    pub(super) fn is_forming(&self) -> bool {
        self.forming.try_lock().is_err()
    }

    /// Runs `work` unless the node is in a cluster, or is forming or joining one.
    pub(super) fn while_outside<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let _not_forming = self.forming.try_lock().ok()?;
        self.cluster_id().is_none().then(work)
    }

    /// Why this node is not a member yet.
    pub fn why_not_member(&self) -> String {
        if self.cluster_id().is_some() {
            return "opening its data".to_owned();
        }
        self.search.waits_for().unwrap_or_else(|| "not in a cluster yet".to_owned())
    }

    /// # Errors
    /// Those of `use_it`; this node is a member already, or is stopping.
    pub(super) fn with_peer_listener<T>(
        &self,
        use_it: impl FnOnce(&TcpListener) -> std::io::Result<T>,
    ) -> std::io::Result<T> {
        let listeners = self.listeners.lock();
        let taken = || std::io::Error::other("the peer port is in use already");
        listeners.as_ref().ok_or_else(taken).and_then(|(_, peer)| use_it(peer))
    }

    /// Ends this node because it is no longer a member. It must never start with this data again.
    pub async fn end_membership(&self, why: Ended) {
        let identity = self.identity.clone();
        if let Err(error) = env::blocking(move || identity.set_forgotten()).await {
            error!(%error, "cannot record on disk that this node is no longer a member");
        }
        self.end(why);
    }

    /// Ends the node. Only the first reason is kept.
    pub(super) fn end(&self, why: Ended) {
        self.ended.send_if_modified(|ended| {
            let first = ended.is_none();
            ended.get_or_insert(why);
            first
        });
    }

    /// Completes when this node cannot or must not continue.
    pub async fn ended(&self) -> Ended {
        let mut ended = self.ended.subscribe();
        match ended.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or(Ended::Left),
            Err(_) => Ended::Left,
        }
    }

    /// A planned stop. Disconnects clients at the pace of a drain, notifies those that remain within `disconnect_timeout`, ends
    /// the node's epoch in the log, and hands over leadership.
    pub async fn stop(&self, disconnect_timeout: Duration) {
        let is_replaced = *self.ended.borrow() == Some(Ended::Replaced);
        if let Some(member) = self.member() {
            member.broker.stop();
            // The clients of a replaced node can reconnect at once.
            if !is_replaced {
                self.disconnect_clients(&member).await;
            }
        }
        let _ =
            tokio::task::block_in_place(|| self.mqtt.get().map(|server| server.drain(disconnect_timeout)));
        self.listening.send_replace(false);
        if let Some(flows) = self.flows.get() {
            flows.stop().await;
        }
        if let Some(member) = self.member() {
            // Without a farewell, the others wait for this node's lease to expire.
            let said = tokio::time::timeout(FAREWELL, member.broker.farewell()).await;
            if said.is_err() {
                warn!("the farewell was not committed in time; stopping without it");
            }
            // The log may be waiting for disk space.
            if tokio::time::timeout(RAFT_STOP_TIMEOUT, member.stop()).await.is_err() {
                warn!("Raft shutdown timed out; stopping as after a crash");
            }
        }
        // Write the trace lines recorded so far.
        self.traces.exchange(Vec::new()).await;
        let tracer = self.tracer.clone();
        env::blocking(move || tracer.finish(SPAN_FLUSH_TIMEOUT)).await;
        self.stopping.send_replace(true);
    }

    /// Closes the log of a stopped node, so that it writes no more to the data directory.
    ///
    /// # Errors
    /// The log does not close in time.
    pub(super) async fn release(&self) -> Result<(), StartError> {
        let Some(member) = self.member() else { return Ok(()) };
        let closed = env::blocking(move || member.raft.close_log());
        let unclosed =
            |_| StartError::Change("the log did not close in time: start this node again".to_owned());
        tokio::time::timeout(RAFT_STOP_TIMEOUT, closed).await.map_err(unclosed)
    }

    /// Disconnects clients at the configured pace, or faster if `drain.stop_within_ms` requires it.
    async fn disconnect_clients(&self, member: &Member) {
        let within = Duration::from_millis(self.config().drain.stop_within_ms.into());
        let clients = member.broker.clients().len();
        if clients == 0 || within.is_zero() {
            return;
        }
        member.broker.drain_to_stop(drain::rate_to_end_within(clients, self.config().drain.rate, within));
        let deadline = env::now() + within;
        while !member.broker.clients().is_empty() && env::now() < deadline {
            tokio::time::sleep(DISCONNECT_POLL_INTERVAL).await;
        }
    }
}
