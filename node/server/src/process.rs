//! The life of a process: it binds its listeners, then runs one node after the other.

use std::future::Future;
use std::io::{self, IsTerminal as _, stdin};
use std::os::fd::AsFd as _;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use cluster::store::{DataDir, Identity};
use config::Config;
use net::{Acceptor, Bound, Kind, ListenerOptions, TicketKeys};
use state::NodeInfo;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};
use util::env;

use super::listeners::configured;
use super::node::{self, Bootstrap, Ended, Node};
use super::{Allocator, Configuration, Frontend, StartError, reload, service_manager};

/// How long notifying the remaining clients of a stop may take.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node that was removed is still running.
pub const REMOVED: &str =
    "this node was removed from its cluster; it will rejoin as a new node on restart (cluster.rejoin)";

/// Everything a node listens on, bound before anything is started.
struct Listeners {
    mqtt: Vec<Bound>,
    api: ApiListener,
    peer: TcpListener,
}

/// The TCP port of the HTTP API.
pub struct ApiListener {
    pub tcp: TcpListener,
    /// `None`: the API is not encrypted.
    pub tls: Option<Arc<Acceptor>>,
}

/// The sockets for clients and the one for other nodes.
pub(super) type Sockets = (Vec<Bound>, TcpListener);

/// What the process does after a node has ended without an error.
enum Next {
    Exit,
    /// Start a node on the sealed successor of the data directory.
    Successor(Sockets),
    /// Start a new node: the cluster had removed this one while it was down (`node/rejoin.rs`).
    Rejoin(Sockets),
    /// Stay up until stopped: the cluster has removed the node while it served.
    Idle,
}

/// A process that has its ports and the lock on its data directory, and has not started a node yet.
pub struct Process {
    pub(super) shared: Shared,
    pub(super) identity: Arc<Identity>,
    pub(super) sockets: Sockets,
}

/// What the nodes of a process share. Usually there is one; a node that leaves its own cluster for another is followed
/// by a second one (`node/alone.rs`).
pub(super) struct Shared {
    pub configuration: Arc<Configuration>,
    pub dir: DataDir,
    pub info: NodeInfo,
    pub loops: usize,
    pub archive: Option<archive::Archive>,
    /// The certificates of the listeners and of the API.
    pub acceptors: Vec<Arc<Acceptor>>,
    pub ticket_keys: Arc<TicketKeys>,
    /// SIGHUP reloads the configuration.
    pub handles_sighup: bool,
}

impl Process {
    /// Binds every listener and opens the data directory. The caller serves the HTTP API on the returned listener.
    ///
    /// # Errors
    /// An address is in use, or the data directory cannot be used.
    pub async fn open(configuration: Configuration) -> Result<(Self, ApiListener), StartError> {
        let loops = std::thread::available_parallelism().map_or(1, usize::from);
        util::sharded::expect_loops(loops);
        Self::with_loops(configuration, loops).await
    }

    pub(super) async fn with_loops(
        configuration: Configuration,
        loops: usize,
    ) -> Result<(Self, ApiListener), StartError> {
        let config = configuration.now();
        let archive = crate::archive::open(&config.archive).await?;
        let ticket_keys = Arc::default();
        let Listeners { mqtt, api, peer } = bind(&config, loops, &ticket_keys).await?;
        let dir = DataDir::new(&config.node.data_dir);
        let identity = open_identity(&dir, &config).await?;
        let identity = node::leave_for_configured_cluster(identity, &dir, &config).await?;
        let info = node::describe(&config, &mqtt, &api.tcp, &peer)?;
        let acceptors = mqtt.iter().filter_map(|bound| bound.options().acceptor.clone());
        let acceptors: Vec<_> = acceptors.chain(api.tls.clone()).collect();
        // On a terminal and with nothing to reload, SIGHUP ends the process as usual: the terminal has closed. Under a
        // service manager it never does.
        let handles_sighup =
            configuration.file().is_some() || !acceptors.is_empty() || !stdin().is_terminal();
        let shared = Shared {
            configuration: Arc::new(configuration),
            dir,
            info,
            loops,
            archive,
            acceptors,
            ticket_keys,
            handles_sighup,
        };
        Ok((Self { shared, identity, sockets: (mqtt, peer) }, api))
    }

    /// Runs the node until `shutdown` completes.
    ///
    /// # Errors
    /// The node could not start, or had to end.
    pub async fn run(
        self,
        frontend: &impl Frontend,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), StartError> {
        self.shared.run(frontend, self.identity, self.sockets, shutdown).await
    }
}

impl Shared {
    /// Runs one node after the other.
    async fn run(
        &self,
        frontend: &impl Frontend,
        mut identity: Arc<Identity>,
        mut sockets: Sockets,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<(), StartError> {
        let mut shutdown = pin!(shutdown);
        let mut before = None;
        loop {
            let may_be_alone = identity.cluster_id().is_none() && !self.configuration.names_a_cluster();
            let may_be_followed =
                may_be_alone || identity.is_alone() || self.configuration.now().cluster.rejoins();
            let spare = may_be_followed.then(|| duplicate(&sockets)).transpose();
            let spare = spare.map_err(StartError::Runtime)?;
            let threads = consensus_threads(self.configuration.now().cluster.raft_threads, self.loops);
            let consensus = Allocator::runtime_builder()
                .worker_threads(threads)
                .thread_name("consensus")
                .build()
                .map_err(StartError::Runtime)?;
            let node =
                Node::new(self, identity.clone(), sockets, consensus.handle().clone(), frontend.inquiries());
            let lived = self.run_node(frontend, &node, before, spare, shutdown.as_mut()).await;
            // No task in it has to finish, and async code must not block on a runtime's shutdown.
            consensus.shutdown_background();
            (sockets, identity) = match lived? {
                Next::Exit => return Ok(()),
                Next::Successor(sockets) => {
                    let dir = self.dir.clone();
                    let opened = env::blocking(move || identity.open_successor(&dir)).await;
                    (sockets, Arc::new(opened.map_err(StartError::Open)?))
                }
                Next::Rejoin(sockets) => (sockets, node::discard_membership(identity, &self.dir).await?),
                Next::Idle => {
                    warn!("{REMOVED}");
                    frontend.detach();
                    drop(node);
                    shutdown.await;
                    return Ok(());
                }
            };
            before = Some(node);
        }
    }

    /// Runs a node from start to end. `spare` is for the node that may follow it.
    async fn run_node(
        &self,
        frontend: &impl Frontend,
        node: &Arc<Node>,
        before: Option<Arc<Node>>,
        spare: Option<Sockets>,
        shutdown: Pin<&mut (impl Future<Output = ()> + Send)>,
    ) -> Result<Next, StartError> {
        info!(
            node = self.info.name,
            id = format!("{:016x}", node.id()),
            epoch = node.epoch(),
            mqtt = self.info.mqtt_addr,
            ws = self.info.ws_addr,
            api = self.info.api_addr,
            peer = self.info.peer_addr,
            raft_threads = node.runtime().metrics().num_workers(),
            "starting"
        );
        if self.handles_sighup {
            let hangups = signal(SignalKind::hangup()).map_err(StartError::Runtime)?;
            env::spawn(reload::run(node.clone(), hangups));
        }
        // Locked before the API can reach the node. Otherwise `resume` could find the membership that an early request
        // has just created, and start a second member on the same data.
        let bootstrap = Bootstrap::lock(node).await?;
        frontend.attach(node.clone());
        if let Some(before) = before {
            before.replace_by(node.clone());
        }
        node::resume(bootstrap).await?;
        service_manager::started();
        let rejoins = node.config().cluster.rejoins();
        let hand_over = async |next: Option<Next>| {
            node.stop(DISCONNECT_TIMEOUT).await;
            node.release().await.map(|()| next.unwrap_or(Next::Exit))
        };
        let next = tokio::select! {
            () = shutdown => Ok(Next::Exit),
            why = node.lifecycle().ended() => match why {
                Ended::Replaced => return hand_over(spare.map(Next::Successor)).await,
                Ended::Forgotten(_) if rejoins && !node.mqtt().has_started() => {
                    return hand_over(spare.map(Next::Rejoin)).await;
                }
                Ended::Left | Ended::Forgotten(_) if rejoins => Ok(Next::Idle),
                Ended::Left => Ok(Next::Exit),
                Ended::Forgotten(why) => Err(StartError::Removed(why)),
                Ended::Twin { id, at, dir } => Err(StartError::Twin { id, at, dir }),
                Ended::Failed(why) => Err(StartError::Change(why)),
            },
        };
        info!("stopping");
        if !matches!(next, Ok(Next::Idle)) {
            service_manager::stopping();
        }
        // From now on, new clients are refused and can try another node.
        drop(spare);
        node.stop(DISCONNECT_TIMEOUT).await;
        next
    }
}

/// Threads of the separate runtime for Raft, gRPC and `apply`. A second one is woken in vain whenever two short tasks
/// are ready: with two cores, that cost a quarter of a log-in and gained nothing.
fn consensus_threads(configured: u32, cores: usize) -> usize {
    match configured {
        0 if cores > 2 => 2,
        0 => 1,
        threads => threads as usize,
    }
}

/// Duplicates the sockets. Clients that connect while no node accepts wait for the next one.
fn duplicate((mqtt, peer): &Sockets) -> io::Result<Sockets> {
    let mqtt = mqtt.iter().map(Bound::try_clone).collect::<io::Result<_>>()?;
    let peer = std::net::TcpListener::from(peer.as_fd().try_clone_to_owned()?);
    Ok((mqtt, TcpListener::from_std(peer)?))
}

/// Binds every address, so that one in use is reported before anything else happens.
async fn bind(config: &Config, loops: usize, ticket_keys: &Arc<TicketKeys>) -> Result<Listeners, StartError> {
    let load = |files, kind| {
        let ticket_keys = ticket_keys.clone();
        env::blocking(move || Acceptor::load(files, kind, ticket_keys))
    };
    let mut mqtt = Vec::new();
    for (address, listener) in config.listeners.enabled() {
        let (section, kind) = (listener.section, listener.kind);
        let acceptor = match listener.tls_files() {
            Some(files) => Some(load(files, kind).await?),
            None => None,
        };
        let options = configured(&listener, &ListenerOptions { acceptor, ..ListenerOptions::new(kind) });
        let bound = Bound::new(address, options, &format!("{section}.bind"), loops)?;
        // The line "starting" has the addresses of these two.
        if !matches!(listener.name(), "tcp" | "ws") {
            info!(address = %bound.address(), "{section}: listening");
        }
        mqtt.push(bound);
    }
    let tcp = async |address, key| {
        TcpListener::bind(address).await.map_err(|source| StartError::Bind { address, key, source })
    };
    let api = tcp(config.api.bind, "api.bind").await?;
    let api_tls = match config.api.tls_files() {
        // The API offers HTTP by ALPN, as WebSocket listeners do.
        Some(files) => Some(load(files, Kind::WebSocket).await?),
        None => None,
    };
    let peer = tcp(config.cluster.bind, "cluster.bind").await?;
    Ok(Listeners { mqtt, api: ApiListener { tcp: api, tls: api_tls }, peer })
}

async fn open_identity(dir: &DataDir, config: &Config) -> Result<Arc<Identity>, StartError> {
    let opening = dir.clone();
    let opened = env::blocking(move || {
        crate::reserve::release_for_start(&opening);
        Identity::open(&opening)
    });
    let identity = Arc::new(opened.await.map_err(StartError::Open)?);
    if !identity.is_forgotten() {
        Ok(identity)
    } else if config.cluster.rejoins() {
        node::discard_membership(identity, dir).await
    } else {
        Err(StartError::Removed(format!(
            "node {:016x} is no longer a member; empty its data directory and join it again with a new token",
            identity.node_id()
        )))
    }
}

#[cfg(test)]
mod tests;
