//! Nodes in one process that talk over unencrypted loopback connections, through proxies that a test can cut.

#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use state::NodeId;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::{Router, Server};
use util::env;

use super::{Authority, Channels, ClusterId, Connector, Identity, Keyring, Verifier, server};

/// The cluster of all tests that need only one.
pub const CLUSTER: ClusterId = ClusterId([7; 16]);

/// Its authority.
pub fn authority() -> Authority {
    static AUTHORITY: OnceLock<Authority> = OnceLock::new();
    AUTHORITY.get_or_init(|| Authority::generate(CLUSTER).unwrap()).clone()
}

/// One of its members.
pub fn identity(node: NodeId, advertised: &str) -> Identity {
    identity_by(authority(), node, advertised)
}

/// A node with a certificate of `authority`.
pub fn identity_by(authority: Authority, node: NodeId, advertised: &str) -> Identity {
    let keyring = Keyring::in_memory(CLUSTER, node, authority).unwrap();
    Identity { cluster: CLUSTER, node, advertised: advertised.to_owned(), keyring }
}

/// Forwards connections until told otherwise.
pub struct Proxy {
    pub addr: SocketAddr,
    mode: watch::Sender<Mode>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Mode {
    /// Connections of an older generation are cut.
    generation: u64,
    open: bool,
    /// Connections made before this last changed stay open, but carry nothing any more.
    freezes: u64,
    /// Data waits here, and nothing is lost.
    held: bool,
}

impl Proxy {
    pub async fn to(target: SocketAddr) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let (mode, modes) = watch::channel(Mode { generation: 0, open: true, freezes: 0, held: false });
        env::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (client, _) = listener.accept().await.unwrap();
                let mut modes = modes.clone();
                let Mode { generation, open, freezes, .. } = *modes.borrow();
                if !open {
                    continue;
                }
                connections.spawn(async move {
                    let mut client = client;
                    let Ok(mut server) = TcpStream::connect(target).await else { return };
                    let mut frozen = modes.clone();
                    let (there, back) = (modes.clone(), modes.clone());
                    let carry = async {
                        let (from_client, to_client) = client.split();
                        let (from_server, to_server) = server.split();
                        let both = async {
                            tokio::try_join!(
                                carry(from_client, to_server, there),
                                carry(from_server, to_client, back)
                            )
                        };
                        tokio::select! {
                            _ = both => return,
                            _ = frozen.wait_for(|m| m.freezes != freezes) => {}
                        }
                        std::future::pending::<()>().await;
                    };
                    tokio::select! {
                        () = carry => {}
                        _ = modes.wait_for(|m| m.generation != generation) => {}
                    }
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Arc::new(Self { addr, mode })
    }

    /// Ends all connections; new ones are accepted.
    pub fn cut(&self) {
        self.mode.send_modify(|m| m.generation += 1);
    }

    /// Ends all connections and accepts no new ones.
    pub fn block(&self) {
        self.mode.send_modify(|m| {
            m.generation += 1;
            m.open = false;
        });
    }

    pub fn unblock(&self) {
        self.mode.send_modify(|m| m.open = true);
    }

    /// Holds back all data in both directions until [`Self::release`], which must follow before keep-alive ends.
    pub fn hold(&self) {
        self.mode.send_modify(|m| m.held = true);
    }

    pub fn release(&self) {
        self.mode.send_modify(|m| m.held = false);
    }

    /// Existing connections go silent without being closed, as when a cable is pulled. New ones work.
    pub fn freeze(&self) {
        self.mode.send_modify(|m| m.freezes += 1);
    }
}

/// Copies one direction of a connection until its end.
async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut modes: watch::Receiver<Mode>,
) -> io::Result<()> {
    let mut bytes = vec![0; 16 << 10];
    loop {
        let len = from.read(&mut bytes).await?;
        if len == 0 {
            return to.shutdown().await;
        }
        // If the proxy is gone, nobody holds the data back.
        let _ = modes.wait_for(|m| !m.held).await;
        to.write_all(&bytes[..len]).await?;
    }
}

/// The identities, addresses and listeners of nodes `1..=n`.
pub struct Network {
    pub channels: Vec<Channels>,
    /// In front of each node.
    pub proxies: Vec<Arc<Proxy>>,
    listeners: Mutex<Vec<Option<TcpListener>>>,
    removed: Arc<Mutex<Vec<NodeId>>>,
}

impl Network {
    pub async fn of(nodes: u64) -> Self {
        let (mut channels, mut proxies, mut listeners) = (Vec::new(), Vec::new(), Vec::new());
        for node in 1..=nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let proxy = Proxy::to(listener.local_addr().unwrap()).await;
            let advertised = proxy.addr.to_string();
            let connector = Connector::plain(|endpoint| endpoint.connect_lazy());
            channels.push(Channels::new(identity(node, &advertised), connector, Handle::current()));
            proxies.push(proxy);
            listeners.push(Some(listener));
        }
        for from in &channels {
            for (to, proxy) in (1..).zip(&proxies) {
                from.learn(to, &proxy.addr.to_string());
            }
        }
        Self { channels, proxies, listeners: Mutex::new(listeners), removed: Arc::default() }
    }

    /// Has the callers of `node` verified.
    pub fn guard<S>(&self, node: NodeId, service: S) -> InterceptedService<S, Verifier> {
        let (verifier, removed) =
            (Verifier::new(self.channels[node as usize - 1].clone()), self.removed.clone());
        verifier.refuse_removed(Arc::new(move |caller| removed.lock().contains(&caller)));
        InterceptedService::new(service, verifier)
    }

    /// Makes all nodes refuse new calls of this one.
    pub fn remove(&self, node: NodeId) {
        self.removed.lock().push(node);
    }

    /// Serves on the node's listener.
    pub fn serve(&self, node: NodeId, router: Router) {
        let listener = self.listeners.lock()[node as usize - 1].take().unwrap();
        env::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    }

    pub fn server() -> Server {
        server::builder()
    }
}

/// Admits a joining node whatever its capacity.
pub fn any_capacity() -> super::CheckCapacity {
    std::sync::Arc::new(|_| Box::pin(async { Ok(()) }))
}
