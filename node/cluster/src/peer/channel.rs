//! The address book and the connections to the other nodes.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use state::NodeId;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status};
use tracing::{error, info, warn};
use util::rate_limit::RateLimit;

use super::auth::{ANYONE, BadAddress, Credentials, Identity, Purpose, REMOVED};
use super::connection::{PeerStream, warn_of_rejection};
use super::introductions::Introductions;
use super::keyring::Keyring;
use super::recent_ips::RecentIps;
use super::tls;

/// Largest message on a peer connection, bytes, in either direction.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// HTTP/2 flow control window of one stream, bytes.
pub(super) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// HTTP/2 flow control window of one connection, bytes.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Without keep-alive, a stream over a silently dropped connection would hang forever.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Requests that may wait for a connection.
const CHANNEL_QUEUE: usize = 4096;
const REFUSED_LOG_INTERVAL_MS: u64 = 10_000;

/// A connection that adds this node's credentials to every call.
pub type PeerChannel = InterceptedService<Channel, Credentials>;

/// Makes connections, each when it is first used.
#[derive(Clone)]
pub struct Connector {
    connect: Connect,
    /// Both sides present certificates.
    certified: bool,
}

type Connect = Arc<dyn Fn(Endpoint, NodeId, RecentIps) -> Channel + Send + Sync>;

impl Connector {
    /// Encrypted connections over the system's network.
    pub fn new(keyring: &Keyring) -> Self {
        let keyring = keyring.clone();
        let connect = move |endpoint: Endpoint, target, recent: RecentIps| {
            let keyring = keyring.clone();
            endpoint.connect_with_connector_lazy(tower::service_fn(move |to| {
                dial(keyring.clone(), recent.clone(), to, target)
            }))
        };
        Self { connect: Arc::new(connect), certified: true }
    }

    /// As [`Self::new`], but counts the attempts.
    #[cfg(test)]
    pub(crate) fn counting(keyring: &Keyring, dials: Arc<std::sync::atomic::AtomicUsize>) -> Self {
        let keyring = keyring.clone();
        let connect = move |endpoint: Endpoint, target, recent: RecentIps| {
            let (keyring, dials) = (keyring.clone(), dials.clone());
            endpoint.connect_with_connector_lazy(tower::service_fn(move |to| {
                dials.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                dial(keyring.clone(), recent.clone(), to, target)
            }))
        };
        Self { connect: Arc::new(connect), certified: true }
    }

    /// Unencrypted connections, for a network without strangers such as a simulated one. Callers authenticate with the
    /// secret alone.
    pub fn plain(connect: impl Fn(Endpoint) -> Channel + Send + Sync + 'static) -> Self {
        Self { connect: Arc::new(move |endpoint, _, _| connect(endpoint)), certified: false }
    }
}

/// Tries once to connect to the node `target`, or with [`ANYONE`] to any member.
async fn dial(
    keyring: Keyring,
    recent: RecentIps,
    to: Uri,
    target: NodeId,
) -> io::Result<TokioIo<PeerStream>> {
    let advertised = dial_advertised(&keyring, to.clone(), target);
    let stream = recent.dial(target, &to, advertised, |at| PeerStream::dial(&keyring, at, target)).await?;
    if target != ANYONE {
        recent.confirm(target, stream.peer_addr()?.ip());
    }
    Ok(TokioIo::new(stream))
}

/// Logs a failure that only an operator can fix.
async fn dial_advertised(keyring: &Keyring, to: Uri, target: NodeId) -> io::Result<PeerStream> {
    let dialled = PeerStream::dial(keyring, to, target).await;
    // If no member is known at the address, a node that is not in a cluster yet may answer there.
    if let Err(error) = &dialled
        && target != ANYONE
        && tls::rejected(error)
        && let Some(suppressed) = keyring.log().permit()
    {
        warn_of_rejection(target, suppressed, error);
    }
    dialled
}

/// The addresses of the other nodes, and up to two connections to each: one for Raft and one for bulk data, so that
/// large transfers never delay a heartbeat. Cheap to clone.
#[derive(Clone)]
pub struct Channels(Arc<Inner>);

struct Inner {
    me: Identity,
    connector: Connector,
    /// Runs the connections' tasks, whichever thread asks for a connection first.
    runtime: Handle,
    peers: RwLock<HashMap<NodeId, Peer>>,
    book: watch::Sender<u64>,
    removed: watch::Sender<Option<String>>,
    introductions: Introductions,
    recent_ips: RecentIps,
    refusals: RateLimit,
}

struct Peer {
    addr: String,
    trust: Trust,
    consensus: Option<PeerChannel>,
    bulk: Option<PeerChannel>,
}

impl Channels {
    /// The connections' tasks run on `runtime`.
    pub fn new(me: Identity, connector: Connector, runtime: Handle) -> Self {
        Self(Arc::new(Inner {
            me,
            connector,
            runtime,
            peers: RwLock::default(),
            book: watch::channel(0).0,
            removed: watch::channel(None).0,
            introductions: Introductions::default(),
            recent_ips: RecentIps::default(),
            refusals: RateLimit::new(REFUSED_LOG_INTERVAL_MS),
        }))
    }

    pub fn identity(&self) -> &Identity {
        &self.0.me
    }

    /// Which process runs as which node.
    pub fn introductions(&self) -> &Introductions {
        &self.0.introductions
    }

    /// Where to find a node whose advertised name resolves to an old address.
    pub fn recent_ips(&self) -> &RecentIps {
        &self.0.recent_ips
    }

    /// The node itself has said that it is at `addr` (host:port). Replaces its known address and its connections.
    pub fn learn(&self, node: NodeId, addr: &str) {
        self.note(node, addr, Trust::Itself);
    }

    /// Another member, or this node's disk, says that the node is at `addr`. This counts unless the node itself has
    /// said otherwise.
    pub fn learn_from_other(&self, node: NodeId, addr: &str) {
        self.note(node, addr, Trust::Another);
    }

    /// The log says that the node was at `addr`. This counts only while nothing better is known.
    pub fn learn_from_log(&self, node: NodeId, addr: &str) {
        if !self.0.peers.read().contains_key(&node) {
            self.note(node, addr, Trust::Membership);
        }
    }

    fn note(&self, node: NodeId, addr: &str, trust: Trust) {
        if node == self.0.me.node || node == ANYONE || addr.is_empty() {
            return;
        }
        let news = |p: &Peer| p.trust < trust || (p.trust == trust && p.addr != addr);
        if self.0.peers.read().get(&node).is_some_and(|p| !news(p)) {
            return;
        }
        let mut peers = self.0.peers.write();
        match peers.get_mut(&node) {
            Some(known) if !news(known) => return,
            Some(known) if known.addr == addr => {
                known.trust = trust;
                return;
            }
            Some(known) => info!("node {node:016x} moved from {} to {addr}", known.addr),
            None => {}
        }
        peers.insert(node, Peer { addr: addr.to_owned(), trust, consensus: None, bulk: None });
        drop(peers);
        self.0.book.send_modify(|n| *n += 1);
    }

    /// The node is not a member any more.
    pub fn forget(&self, node: NodeId) {
        self.0.recent_ips.forget(node);
        if self.0.peers.write().remove(&node).is_some() {
            self.0.book.send_modify(|n| *n += 1);
        }
    }

    /// The node's address, if known.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.0.peers.read().get(&node).map(|p| p.addr.clone())
    }

    /// The node's address, if the node itself has told it since this process started.
    pub fn self_reported_address(&self, node: NodeId) -> Option<String> {
        let peers = self.0.peers.read();
        peers.get(&node).filter(|p| p.trust == Trust::Itself).map(|p| p.addr.clone())
    }

    /// Every other node with a known address, by id.
    pub fn known(&self) -> Vec<(NodeId, String)> {
        let mut all: Vec<_> = self.0.peers.read().iter().map(|(n, p)| (*n, p.addr.clone())).collect();
        all.sort_unstable();
        all
    }

    /// Changes whenever the address book does.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.book.subscribe()
    }

    /// The connection for Raft and leases; `None` while the node's address is unknown.
    pub fn consensus(&self, node: NodeId) -> Option<PeerChannel> {
        self.get(node, Purpose::Consensus)
    }

    /// The connection for everything large or frequent; `None` while the address is unknown.
    pub fn bulk(&self, node: NodeId) -> Option<PeerChannel> {
        self.get(node, Purpose::Bulk)
    }

    /// A separate connection to an address whose node is not known.
    ///
    /// # Errors
    /// Not an address.
    pub fn dial(&self, addr: &str) -> Result<PeerChannel, BadAddress> {
        self.connect(addr, ANYONE, Purpose::Consensus)
    }

    /// Whether callers have to present a certificate.
    pub(super) fn certified(&self) -> bool {
        self.0.connector.certified
    }

    /// The message with which another node refused this one as removed; `None` until then.
    pub fn removed(&self) -> watch::Receiver<Option<String>> {
        self.0.removed.subscribe()
    }

    /// Handles a peer's refusal: publishes a removal, logs a failed authentication, and greets the peer if it asks
    /// for that.
    pub fn note_refusal(&self, peer: NodeId, status: &Status) {
        self.0.introductions.note(peer, status);
        match status.code() {
            Code::FailedPrecondition if status.metadata().contains_key(REMOVED) => {
                self.0.removed.send_if_modified(|removed| {
                    if removed.is_some() {
                        return false;
                    }
                    error!("{}", status.message());
                    *removed = Some(status.message().to_owned());
                    true
                });
            }
            Code::Unauthenticated => {
                if let Some(suppressed) = self.0.refusals.permit() {
                    warn!(suppressed, "node {peer:016x} rejected this node: {}", status.message());
                }
            }
            _ => {}
        }
    }

    fn get(&self, node: NodeId, purpose: Purpose) -> Option<PeerChannel> {
        if let Some(channel) = self.0.peers.read().get(&node)?.cached(purpose) {
            return Some(channel.clone());
        }
        let mut peers = self.0.peers.write();
        let peer = peers.get_mut(&node)?;
        if let Some(channel) = peer.cached(purpose) {
            return Some(channel.clone());
        }
        match self.connect(&peer.addr, node, purpose) {
            Ok(channel) => {
                *peer.slot(purpose) = Some(channel.clone());
                Some(channel)
            }
            Err(e) => {
                if let Some(suppressed) = self.0.refusals.permit() {
                    warn!(suppressed, "cannot reach node {node:016x}: {e}");
                }
                None
            }
        }
    }

    fn connect(&self, addr: &str, target: NodeId, purpose: Purpose) -> Result<PeerChannel, BadAddress> {
        let credentials = Credentials::new(self.0.me.clone(), target, purpose, self.0.introductions.run())?;
        let endpoint = endpoint(addr)?;
        let _in_runtime = self.0.runtime.enter();
        let channel = (self.0.connector.connect)(endpoint, target, self.0.recent_ips.clone());
        Ok(InterceptedService::new(channel, credentials))
    }
}

/// The source of an address, in ascending order of trust.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Trust {
    Membership,
    Another,
    Itself,
}

impl Peer {
    fn cached(&self, purpose: Purpose) -> Option<&PeerChannel> {
        match purpose {
            Purpose::Consensus => self.consensus.as_ref(),
            Purpose::Bulk => self.bulk.as_ref(),
        }
    }

    fn slot(&mut self, purpose: Purpose) -> &mut Option<PeerChannel> {
        match purpose {
            Purpose::Consensus => &mut self.consensus,
            Purpose::Bulk => &mut self.bulk,
        }
    }
}

pub(super) fn endpoint(addr: &str) -> Result<Endpoint, BadAddress> {
    Ok(Endpoint::from_shared(format!("http://{addr}"))
        .map_err(|_| BadAddress(addr.to_owned()))?
        .tcp_nodelay(true)
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .buffer_size(CHANNEL_QUEUE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::testing::identity;

    #[tokio::test]
    async fn a_nodes_own_statement_of_its_address_wins() {
        let me = identity(1, "a:1");
        let connector = Connector::new(&me.keyring);
        let channels = Channels::new(me, connector, Handle::current());
        let at = |addr: &str| Some(addr.to_owned());
        assert!(channels.consensus(2).is_none());
        channels.learn_from_log(2, "b:1");
        assert_eq!(channels.address(2), at("b:1"));
        channels.learn_from_log(2, "b:0");
        channels.learn_from_other(2, "b:2");
        assert_eq!((channels.address(2), channels.self_reported_address(2)), (at("b:2"), None));
        assert!(channels.consensus(2).is_some() && channels.bulk(2).is_some());
        channels.learn(2, "b:3");
        channels.learn_from_other(2, "b:2");
        channels.learn_from_log(2, "b:1");
        assert_eq!(channels.known(), [(2, "b:3".to_owned())]);
        assert_eq!(channels.self_reported_address(2), at("b:3"));
        channels.learn(1, "me:1");
        assert_eq!(channels.address(1), None);
        channels.forget(2);
        assert_eq!(channels.address(2), None);
        channels.learn(3, "not an address");
        assert!(channels.consensus(3).is_none());
    }
}
