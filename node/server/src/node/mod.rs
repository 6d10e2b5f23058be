//! One node: its data on disk and its listeners. It is a [`Member`] of a cluster, or not in one yet.

mod address_book;
mod alone;
mod bootstrap;
mod endpoint;
mod lifecycle;
mod rejoin;
#[cfg(feature = "testing")]
mod simulated;
mod start;
mod startup;

use std::sync::Arc;
use std::time::Duration;

pub(super) use alone::leave_for_configured_cluster;
pub use bootstrap::Bootstrap;
pub(super) use bootstrap::resume;
use broker::events::EventLog;
use broker::trace::{Tracer, Traces};
use cluster::peer::{self, ClusterId};
use cluster::store::{DataDir, Identity};
pub use endpoint::MqttEndpoint;
pub use lifecycle::{Ended, Lifecycle};
use net::{Acceptor, Bound, Kind, TicketKeys};
use parking_lot::{Mutex, RwLock};
pub(super) use rejoin::discard_membership;
use state::{Epoch, FEATURE_LEVEL, NodeId, NodeInfo};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{error, warn};
use util::env;

use super::archive::{RETIRED, Standby};
use super::clock_skew::ClockSkew;
use super::configuration::Configuration;
use super::disk::Disk;
use super::error::StartError;
use super::flows::FlowRunner;
use super::formation::Formation;
use super::frontend::Inquiries;
use super::member::Member;
use super::memory::memory_budget;
use super::overload::Overload;
use super::process::{Shared, Sockets};
use super::reach::Reach;
use super::survey::Surveys;
use super::sys::Sys;
use super::{descriptors, drain};
use crate::Trends;
use crate::client_certificates::ClientCertificates;
use config::Config;

/// How often to check whether all clients have gone.
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a planned stop waits for the last publishes of its clients to be applied.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a planned stop waits until its farewell is committed.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long Raft may take to hand over leadership and stop.
const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long sending the last spans may take.
const SPAN_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping node waits for its disk to take the known client certificates.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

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
        version: util::version::full().to_owned(),
        feature_level: FEATURE_LEVEL,
        limits: memory_budget(&config.limits).node,
        sharing: (&config.shared).into(),
        server_reference: config.node.server_reference.clone(),
        connections_max: descriptors::room_for_clients(config),
        ..NodeInfo::default()
    };
    info.limits.queue.when_full = config.mqtt.session_queue_full;
    // In reverse, so that the first listener of each kind wins: the default one, unless it is disabled.
    for bound in mqtt.iter().rev().filter(|bound| bound.options().acceptor.is_none()) {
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
    limits.connections_max = descriptors::room(config);
    limits.surplus_max = descriptors::surplus(limits.connections_max);
    limits
}

/// One node.
pub struct Node {
    configuration: Arc<Configuration>,
    dir: DataDir,
    identity: Arc<Identity>,
    /// The node was a member when it was created, so it loads its data from disk at once.
    is_resuming: bool,
    info: NodeInfo,
    runtime: Handle,
    pub(super) inquiries: Arc<dyn Inquiries>,
    member: RwLock<Option<Arc<Member>>>,
    /// Taken when the node becomes a member.
    listeners: Mutex<Option<Sockets>>,
    acceptors: Vec<Arc<Acceptor>>,
    ticket_keys: Arc<TicketKeys>,
    lifecycle: Lifecycle,
    pub(super) formation: Formation,
    mqtt: MqttEndpoint,
    flows: FlowRunner,
    standby: Option<Arc<Standby>>,
    monitors: Monitors,
    /// Held while a backup is made.
    backing_up: Arc<tokio::sync::Mutex<()>>,
    /// The node that has replaced this one in the process.
    next: watch::Sender<Option<Arc<Node>>>,
}

/// What observes the node, its peers and its clients.
struct Monitors {
    client_certificates: Arc<ClientCertificates>,
    clock_skew: Arc<ClockSkew>,
    disk: Arc<Disk>,
    overload: Arc<Overload>,
    reach: Arc<Reach>,
    sys: Sys,
    surveys: Surveys,
    trends: Trends,
    events: Arc<EventLog>,
    tracer: Arc<Tracer>,
    traces: Arc<Traces>,
}

impl Node {
    pub(super) fn new(
        shared: &Shared,
        identity: Arc<Identity>,
        sockets: impl Into<Option<Sockets>>,
        runtime: Handle,
        inquiries: Arc<dyn Inquiries>,
    ) -> Arc<Self> {
        let (dir, info) = (shared.dir.clone(), shared.info.clone());
        let (disk, tracer) = (Arc::<Disk>::default(), Tracer::new(&info.name));
        let watched = disk.clone();
        let traces = Traces::start(dir.traces(), tracer.clone(), move || watched.is_short(), &runtime);
        Arc::new(Self {
            configuration: shared.configuration.clone(),
            mqtt: MqttEndpoint::new(shared.loops, info.connections_max),
            standby: shared.archive.clone().map(|archive| Standby::new(archive, dir.standby())),
            dir,
            is_resuming: identity.cluster_id().is_some(),
            identity,
            info,
            runtime,
            inquiries,
            member: RwLock::new(None),
            listeners: Mutex::new(sockets.into()),
            acceptors: shared.acceptors.clone(),
            ticket_keys: shared.ticket_keys.clone(),
            lifecycle: Lifecycle::new(),
            formation: Formation::default(),
            flows: FlowRunner::default(),
            monitors: Monitors {
                client_certificates: ClientCertificates::new(
                    shared.dir.client_certificates(),
                    shared.acceptors.clone(),
                ),
                clock_skew: Arc::default(),
                disk,
                overload: Arc::default(),
                reach: Arc::default(),
                sys: Sys::default(),
                surveys: Surveys::default(),
                trends: Trends::default(),
                events: Arc::default(),
                tracer,
                traces,
            },
            backing_up: Arc::default(),
            next: watch::channel(None).0,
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

    pub fn trends(&self) -> &Trends {
        &self.monitors.trends
    }

    pub fn events(&self) -> &Arc<EventLog> {
        &self.monitors.events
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

    pub fn as_peer(&self) -> peer::Member {
        peer::Member { node: self.id(), name: self.info.name.clone(), peer_addr: self.info.peer_addr.clone() }
    }

    /// Whether this node formed a cluster of its own that no operator has confirmed and no other node has joined.
    pub fn is_alone(&self) -> bool {
        self.identity.is_alone() && self.member().is_none_or(|member| alone::others(&member) == 0)
    }

    /// The node that has replaced this one in the process, or this one.
    pub fn current(self: &Arc<Self>) -> Arc<Self> {
        self.next.borrow().clone().unwrap_or_else(|| self.clone())
    }

    pub(crate) fn replace_by(&self, next: Arc<Self>) {
        self.next.send_replace(Some(next));
    }

    pub fn lifecycle(&self) -> &Lifecycle {
        &self.lifecycle
    }

    pub fn mqtt(&self) -> &MqttEndpoint {
        &self.mqtt
    }

    pub fn flows(&self) -> &FlowRunner {
        &self.flows
    }

    /// `None`: no archive is configured.
    pub fn standby(&self) -> Option<&Arc<Standby>> {
        self.standby.as_ref()
    }

    /// Whether it follows an archive instead of being in a cluster.
    pub fn is_standby(&self) -> bool {
        self.config().archive.standby && self.cluster_id().is_none()
    }

    /// Which other nodes answer this one, and how fast.
    pub fn reach(&self) -> &Reach {
        &self.monitors.reach
    }

    pub fn clock_skew(&self) -> &ClockSkew {
        &self.monitors.clock_skew
    }

    /// The samples for `$SYS`.
    pub fn sys(&self) -> &Sys {
        &self.monitors.sys
    }

    /// The clients that cannot keep up.
    pub fn surveys(&self) -> &Surveys {
        &self.monitors.surveys
    }

    pub(super) fn data_dir(&self) -> &DataDir {
        &self.dir
    }

    /// The certificates of the listeners and of the API.
    pub fn acceptors(&self) -> &[Arc<Acceptor>] {
        &self.acceptors
    }

    pub fn client_certificates(&self) -> &Arc<ClientCertificates> {
        &self.monitors.client_certificates
    }

    pub fn disk(&self) -> &Disk {
        &self.monitors.disk
    }

    pub fn overload(&self) -> &Overload {
        &self.monitors.overload
    }

    /// The traces on this node.
    pub fn traces(&self) -> &Traces {
        &self.monitors.traces
    }

    /// Held while a backup is made; `None`: another one is being made.
    pub fn backup_turn(&self) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        self.backing_up.clone().try_lock_owned().ok()
    }

    /// The problem that this node reports to other members. A node counts as up as soon as its epoch has started, which
    /// is a moment before clients can connect.
    pub(super) fn trouble(&self) -> Option<String> {
        let starting = !self.mqtt.is_listening() && !self.lifecycle.is_stopping();
        let incomplete =
            || self.member()?.raft.rejoin().incomplete().map(|incomplete| incomplete.to_string());
        self.monitors
            .disk
            .trouble()
            .or_else(|| self.member()?.is_retired().then(|| RETIRED.to_owned()))
            .or_else(incomplete)
            .or_else(|| self.member()?.broker.backlogs.store().fault().map(|fault| fault.to_string()))
            .or_else(|| self.member()?.floor_blockers())
            .or_else(|| starting.then(|| "not listening for clients yet".to_owned()))
    }

    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Why this node is not a member yet.
    pub fn why_not_member(&self) -> String {
        if self.cluster_id().is_some() {
            return "loading its data".to_owned();
        }
        let why = if self.is_standby() {
            "a standby, until `rookery archive promote`"
        } else {
            "not in a cluster yet"
        };
        self.formation.waits_for().unwrap_or_else(|| why.to_owned())
    }

    /// # Errors
    /// Those of `use_it`; this node is a member already, or is stopping.
    pub(super) fn with_peer_listener<T>(
        &self,
        use_it: impl FnOnce(&TcpListener) -> std::io::Result<T>,
    ) -> std::io::Result<T> {
        let listeners = self.listeners.lock();
        let taken = || std::io::Error::other("the peer port is already in use");
        listeners.as_ref().ok_or_else(taken).and_then(|(_, peer)| use_it(peer))
    }

    /// Ends this node because it is no longer a member. It must never start with this data again.
    pub async fn end_membership(&self, why: Ended) {
        let identity = self.identity.clone();
        if let Err(error) = env::blocking(move || identity.set_forgotten()).await {
            error!(%error, "cannot record on disk that this node is no longer a member");
        }
        self.lifecycle.end(why);
    }

    /// A planned stop. Disconnects clients at the pace of a drain, notifies those that remain within `disconnect_timeout`, ends
    /// the node's epoch in the log, and hands over leadership.
    pub async fn stop(&self, disconnect_timeout: Duration) {
        let deadline = env::now() + Duration::from_millis(self.config().drain.stop_within_ms.into());
        let is_replaced = self.lifecycle.end_reason() == Some(Ended::Replaced);
        if let Some(member) = self.member() {
            member.broker.node.stop();
            // The clients of a replaced node can reconnect at once.
            if !is_replaced {
                self.disconnect_clients(&member).await;
            }
        }
        let _ =
            tokio::task::block_in_place(|| self.mqtt.server().map(|server| server.drain(disconnect_timeout)));
        self.mqtt.listening.send_replace(false);
        // A publish in flight reaches `node` flows only when this node applies it. Its retransmission to another node can
        // be acknowledged as a duplicate, without reaching them there.
        if let Some(member) = self.member()
            && member.broker.node.may_acknowledge()
            && !self.flows.statuses().is_empty()
        {
            member.broker.finish_paced().await;
            let _ = tokio::time::timeout(IN_FLIGHT_TIMEOUT, member.broker.node.log.barrier()).await;
        }
        self.flows.stop().await;
        if let Some(member) = self.member() {
            member.broker.finish_paced().await;
            // Without a farewell, the others wait for this node's lease to expire.
            let said = tokio::time::timeout(FAREWELL_TIMEOUT, member.broker.node.farewell()).await;
            if said.is_err() {
                warn!("timed out committing the shutdown notice; stopping anyway");
            }
            if self.lifecycle.end_reason().is_none() {
                member.raft.prepare_restart(deadline.saturating_duration_since(env::now())).await;
            }
            // The log may be waiting for disk space.
            if tokio::time::timeout(RAFT_STOP_TIMEOUT, member.stop()).await.is_err() {
                warn!("Raft shutdown timed out; forcing an unclean stop");
            }
        }
        let known = self.monitors.client_certificates.clone();
        let field = self.config().auth.certificate_name;
        let saved = env::blocking(move || {
            known.refresh(field);
            known.save()
        });
        if let Ok(Err(error)) = tokio::time::timeout(SAVE_TIMEOUT, saved).await {
            warn!(%error, "cannot save the known client certificates");
        }
        // Write the trace lines recorded so far.
        self.monitors.traces.exchange(Vec::new()).await;
        let tracer = self.monitors.tracer.clone();
        env::blocking(move || tracer.finish(SPAN_FLUSH_TIMEOUT)).await;
        self.lifecycle.set_stopping();
    }

    /// Closes the log of a stopped node, so that it writes no more to the data directory.
    ///
    /// # Errors
    /// The log does not close in time.
    pub(super) async fn release(&self) -> Result<(), StartError> {
        let Some(member) = self.member() else { return Ok(()) };
        let closed = env::blocking(move || member.raft.close_log());
        let unclosed = |_| StartError::Change("timed out closing the Raft log: restart this node".to_owned());
        tokio::time::timeout(RAFT_STOP_TIMEOUT, closed).await.map_err(unclosed)
    }

    /// Disconnects clients at the configured pace, or faster if `drain.stop_within_ms` requires it.
    async fn disconnect_clients(&self, member: &Member) {
        let within = Duration::from_millis(self.config().drain.stop_within_ms.into());
        let clients = member.broker.clients().len();
        if clients == 0 || within.is_zero() {
            return;
        }
        member.broker.drain.drain_to_stop(drain::rate_to_end_within(
            clients,
            self.config().drain.rate,
            within,
        ));
        let deadline = env::now() + within;
        while !member.broker.clients().is_empty() && env::now() < deadline {
            tokio::time::sleep(DISCONNECT_POLL_INTERVAL).await;
        }
    }
}
