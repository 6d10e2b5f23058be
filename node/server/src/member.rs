//! A member of a cluster: wires Raft, broker, forward streams and lease together. Nothing here uses sockets or files,
//! so that the simulation runs the same code.

use std::sync::{Arc, Weak};
use std::time::Duration;

use accounting::MemoryAccount;
use backlog::MessageStore;
use broker::{Applier, BacklogBudget, Broker, BrokerConfig, LeaseLossRules, NodeServices, Permissions};
use cluster::peer::forward::{ForwardConfig, Forwarder};
use cluster::peer::lease::{Lease, LeaseService, LeaseTimes};
use cluster::peer::{self, Channels, Connector, JoinToken, Keyring, NoRandomness, Verifier};
use cluster::raft::{self, Machine, NodeConfig, Proposer, RaftLog, Snapshots};
use cluster::store::{Identity, LogStore};
use state::limits::DelayPolicy;
use state::{Epoch, NodeId, NodeInfo};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify, watch};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tracing::{error, info};
use util::durations::Durations;
use util::env::{self, PauseWitnesses};

use super::disk::Disk;
use super::drain;
use super::error::StartError;
use super::host::Host;
use super::steady_clock::{Doubt, DowntimePolicy, SteadyClock};
use super::system_memory::{self, SystemMemory};

/// Pause between attempts to store a new epoch on disk.
const EPOCH_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The parts that a member is built from.
pub struct Parts {
    pub identity: Arc<Identity>,
    pub keyring: Keyring,
    /// What the other members know of this node.
    pub info: NodeInfo,
    pub consensus: NodeConfig,
    pub log: LogStore,
    pub snapshots: Snapshots,
    pub messages: Arc<MessageStore>,
    pub memory: Arc<MemoryAccount>,
    pub backlog_budget: BacklogBudget,
    pub connector: Connector,
    /// The last known addresses of the other members.
    pub known: Vec<(NodeId, String)>,
    /// What the broker does without a lease.
    pub lease_loss: LeaseLossRules,
    /// What clients may do if no rule matches.
    pub permissions: Permissions,
    /// What clients may add to the delayed messages.
    pub delayed_limits: DelayPolicy,
    pub downtime: DowntimePolicy,
    pub disk: Arc<Disk>,
    pub events: Arc<broker::events::EventLog>,
    /// The runtime of Raft, gRPC and `apply`.
    pub runtime: Handle,
}

/// A running member.
pub struct Member {
    pub broker: Arc<Broker>,
    pub raft: raft::Node,
    pub channels: Channels,
    pub forwarder: Arc<Forwarder>,
    pub lease: Arc<Lease>,
    /// How long writes of the log take.
    pub log_writes: Durations,
    lease_service: LeaseService,
    info: NodeInfo,
    identity: Arc<Identity>,
    clock: Arc<SteadyClock>,
    runtime: Handle,
    verifier: Verifier,
    stop: watch::Sender<bool>,
    /// Held while an epoch is drawn and proposed.
    epoch_lock: Mutex<()>,
}

impl Member {
    /// Why this node does not tell the cluster how long it was down.
    pub fn clock_doubt(&self) -> Option<Doubt> {
        self.clock.doubt()
    }

    /// Starts Raft and everything that depends on it. Clients are accepted only once an epoch has started.
    ///
    /// # Errors
    /// The data on disk cannot be used.
    pub async fn start(parts: Parts) -> Result<Arc<Self>, StartError> {
        let runtime = parts.runtime.clone();
        let started = env::spawn_on(&runtime, raft::scoped(Self::start_here(parts)));
        started.await.map_err(|e| StartError::Runtime(std::io::Error::other(e)))?
    }

    async fn start_here(parts: Parts) -> Result<Arc<Self>, StartError> {
        let me = parts.identity.node_id();
        let (stop, stopped) = watch::channel(false);
        let identity = peer::Identity {
            cluster: parts.keyring.cluster(),
            node: me,
            advertised: parts.info.peer_addr.clone(),
            keyring: parts.keyring,
        };
        let channels = Channels::new(identity, parts.connector, parts.runtime.clone());
        let last_ips = parts.identity.peer_ips();
        for (node, addr) in &parts.known {
            channels.learn_from_other(*node, addr);
            if let Some(ip) = last_ips.get(node) {
                channels.recent_ips().add(*node, *ip);
            }
        }
        let dial = Arc::new(channels.clone());
        let proposer = Proposer::new(me, broker::run_persisted);
        proposer.set_max_bytes(system_memory::queue_bytes(&parts.memory, raft::MAX_WAITING_BYTES));
        let queue_bytes = system_memory::queue_bytes(&parts.memory, ForwardConfig::default().queue_bytes);
        let forwarding =
            ForwardConfig { queue_bytes, queue_qos0_bytes: queue_bytes / 2, ..ForwardConfig::default() };
        let forwarder = Forwarder::start(forwarding, me, dial.clone(), stopped.clone());
        let clock = SteadyClock::resume(parts.identity.clone(), parts.downtime).await;
        let lease = Lease::new(env::blocking(PauseWitnesses::of_this_machine).await);
        let epoch_ended = Arc::new(Notify::new());
        let services = NodeServices {
            me,
            proposer: Arc::new(proposer.clone()),
            forwarder: forwarder.clone(),
            lease: lease.clone(),
            peers: dial.clone(),
            messages: parts.messages,
            memory: parts.memory,
            disk_is_short: Box::new(move || parts.disk.is_short()),
            steady_time: clock.clone(),
            runtime: parts.runtime.clone(),
            start_epoch: Box::new({
                let epoch_ended = epoch_ended.clone();
                move || epoch_ended.notify_one()
            }),
        };
        let config = BrokerConfig {
            lease_loss: parts.lease_loss,
            permissions: parts.permissions,
            sharing: parts.info.sharing.clone(),
            delayed: parts.delayed_limits,
            backlog: parts.backlog_budget,
            events: parts.events,
            cluster_secret: channels.identity().keyring.seed().to_vec(),
        };
        let broker = Broker::new(services, config);
        broker.backlogs.spawn_tasks(&stopped);
        let log_writes = parts.log.stats().writes.clone();
        let log = RaftLog::new(parts.log).with_proposer(proposer.clone());
        let system_memory = SystemMemory {
            broker: broker.clone(),
            log: log.clone(),
            proposer: proposer.clone(),
            forwarder: forwarder.clone(),
        };
        env::spawn(system_memory.report(stopped.clone()));
        let purged = log.purged().map_err(StartError::Runtime)?;
        let complete = proposer.observer();
        let observer: raft::Observer = Box::new(move |at, seq, outcomes, took| {
            session::delegate_writes(|| complete(at, seq, outcomes, took));
        });
        let machine =
            Machine::open(Arc::new(Applier(broker.clone())), parts.snapshots, purged, Some(observer))
                .map_err(StartError::Open)?;
        let raft = raft::Node::start(
            parts.consensus,
            (log, parts.identity.clone()),
            machine,
            channels.clone(),
            proposer,
            parts.runtime.clone(),
        )
        .await?;
        broker.finish_recovery();
        let host = Arc::new(Host { broker: broker.clone(), raft: raft.clone() });
        let lease_service = lease.start(host, dial, LeaseTimes::default(), stopped.clone());
        let member = Arc::new(Self {
            broker: broker.clone(),
            raft: raft.clone(),
            verifier: Verifier::new(channels.clone()),
            channels,
            forwarder,
            lease: lease.clone(),
            lease_service,
            log_writes,
            info: parts.info,
            identity: parts.identity,
            clock: clock.clone(),
            runtime: parts.runtime,
            stop,
            epoch_lock: Mutex::default(),
        });
        let members_if_leader = {
            let raft = raft.clone();
            move || raft.is_leader().then(|| raft.members().iter().map(|member| member.node).collect())
        };
        broker.spawn_tasks(members_if_leader, &stopped);
        env::spawn(raft::scoped(Self::restart_epochs(Arc::downgrade(&member), epoch_ended, stopped.clone())));
        env::spawn(clock.watch(stopped.clone()));
        env::spawn({
            let mut leader = raft.leader_changes();
            async move {
                while leader.changed().await.is_ok() {
                    lease.poke();
                }
            }
        });
        env::spawn(raft::scoped(drain::run(broker, raft, stopped)));
        Ok(member)
    }

    /// The services of the peer listener.
    pub fn routes(&self) -> Routes {
        let sink = Arc::new(broker::FromPeers(self.broker.clone()));
        let forward = self.forwarder.service(sink, self.lease.applied_watch()).into_server();
        let lease = self.lease_service.clone().into_server();
        raft::routes(&self.raft, &self.verifier, crate::capacity::checker(&self.broker, self.id()))
            .add_service(self.for_members(forward))
            .add_service(self.for_members(lease))
            .add_service(self.for_members(peer::repair_server(self.broker.backlogs.store().clone())))
    }

    /// A service of the peer listener that only members may reach.
    pub fn for_members<S>(&self, service: S) -> InterceptedService<S, Verifier> {
        InterceptedService::new(service, self.verifier.clone())
    }

    /// A token with which another node may join within `ttl_s` seconds.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn join_token(&self, ttl_s: u64) -> Result<JoinToken, NoRandomness> {
        let me = self.channels.identity();
        let mut seeds = vec![me.advertised.clone()];
        seeds.extend(self.channels.known().into_iter().map(|(_, addr)| addr));
        JoinToken::issue(me, env::wall_ms() / 1000 + ttl_s, seeds)
    }

    /// Starts this node's epoch as soon as it takes part in Raft. Clients can be accepted once that start is applied
    /// here.
    pub fn start_epoch(self: &Arc<Self>) {
        let member = self.clone();
        env::spawn_on(
            &self.runtime,
            raft::scoped(async move {
                let mut stop = member.stop.subscribe();
                tokio::select! {
                    () = member.raft.rejoin().takes_part() => {}
                    _ = stop.wait_for(|stop| *stop) => return,
                }
                member.propose_epoch(Identity::take_epoch).await;
            }),
        );
    }

    /// Starts another epoch whenever the cluster has ended the present one, until this member stops.
    async fn restart_epochs(member: Weak<Self>, epoch_ended: Arc<Notify>, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                () = epoch_ended.notified() => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            let Some(member) = member.upgrade() else { return };
            member.propose_epoch(Identity::advance_epoch).await;
        }
    }

    /// Takes an epoch from `draw` and proposes its start.
    async fn propose_epoch(&self, draw: fn(&Identity) -> std::io::Result<Epoch>) {
        if self.is_retired() {
            return;
        }
        // Lock before drawing the epoch: two starts must not get the same one, nor be proposed in the wrong order.
        let _one_at_a_time = self.epoch_lock.lock().await;
        let _pending = self.raft.watchdog().time_epoch_write();
        let mut stop = self.stop.subscribe();
        loop {
            let identity = self.identity.clone();
            match env::blocking(move || draw(&identity)).await {
                Ok(epoch) => {
                    info!(epoch, "starting an epoch");
                    self.broker.node.expect_epoch(epoch);
                    drop(self.raft.proposer().begin_epoch(epoch, self.info.clone()));
                    return self.lease.poke();
                }
                Err(error) => error!(%error, "cannot persist a new epoch"),
            }
            tokio::select! {
                () = tokio::time::sleep(EPOCH_RETRY_PAUSE) => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
        }
    }

    /// See [`state::ArchiveState::is_retired`].
    pub fn is_retired(&self) -> bool {
        self.broker.state().cluster().archive().is_retired
    }

    pub fn role(&self) -> state::ClusterRole {
        self.broker.state().cluster().role()
    }

    /// The ID by which other brokers know the cluster. Unlike the Raft cluster ID, it survives restores and recoveries.
    pub fn lasting_id(&self) -> String {
        let inherited = self.broker.state().cluster().identity().inherited_id.clone();
        inherited.map_or_else(|| self.channels.identity().cluster.to_string(), |id| id.to_string())
    }

    pub fn id(&self) -> NodeId {
        self.raft.id()
    }

    /// The other members, each with its newest known address.
    pub fn others(&self) -> Vec<peer::Member> {
        self.raft.members().into_iter().filter(|other| other.node != self.id()).collect()
    }

    pub fn info(&self) -> &NodeInfo {
        &self.info
    }

    /// Stops the member. A leader hands over first.
    pub async fn stop(&self) {
        self.raft.shutdown().await;
        self.clock.store().await;
        // This fails only if there is no receiver left.
        let _ = self.stop.send(true);
        let messages = self.broker.backlogs.store().clone();
        env::blocking(move || messages.close()).await;
    }

    /// Stops the member as a crash would, without notifying anyone.
    pub async fn crash(&self) {
        let _ = self.stop.send(true);
        self.raft.stop().await;
    }
}
