//! Links between the nodes' peer ports. Each node advertises a proxy address of this module, so all traffic between
//! nodes passes through here, and each direction can be controlled separately.
//!
//! A cut is silent, like a broken network: nothing arrives, nobody is notified, and new connections can be opened but
//! lead nowhere. Bytes sent before or during a cut arrive after it, as if TCP had sent them again.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::caller::Callers;

/// Bytes that are read at once.
const CHUNK_BYTES: usize = 16 << 10;
/// Chunks in transit per direction of a connection. Beyond this the sender has to wait.
const CHUNKS_IN_TRANSIT: usize = 256;

/// The state of a link in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkState {
    pub open: bool,
    pub delay: Duration,
    /// Bytes per second on each connection.
    pub rate: Option<u32>,
}

impl Default for LinkState {
    fn default() -> Self {
        LinkState { open: true, delay: Duration::ZERO, rate: None }
    }
}

/// All links between the nodes of one cluster, which are numbered from 1.
#[derive(Debug)]
pub struct Links {
    fronts: Vec<SocketAddr>,
    ways: Arc<LinkStates>,
    /// Runs the proxies; dropped with the links.
    runtime: Option<Runtime>,
}

#[derive(Debug)]
struct LinkStates {
    /// By the node that dials, then by the node that accepts: the direction of the call, and the way back.
    ways: Vec<Vec<[watch::Sender<LinkState>; 2]>>,
}

impl LinkStates {
    fn follow(&self, from: usize, to: usize) -> [watch::Receiver<LinkState>; 2] {
        self.ways[from - 1][to - 1].each_ref().map(watch::Sender::subscribe)
    }
}

impl Links {
    /// Starts a proxy for each of `peers`, given as (proxy address, peer address). All links are open.
    ///
    /// # Panics
    /// When an address is in use.
    pub fn start(dir: &Path, peers: &[(SocketAddr, SocketAddr)]) -> Self {
        let open = || watch::Sender::new(LinkState::default());
        let to_all = || peers.iter().map(|_| [open(), open()]).collect();
        let ways = Arc::new(LinkStates { ways: peers.iter().map(|_| to_all()).collect() });
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime for the links");
        for (at, (front, peer)) in peers.iter().enumerate() {
            let listener = runtime.block_on(TcpListener::bind(front)).expect("a free port of this test");
            let callers = Callers::new(dir).expect("socket diagnostics of the kernel (CONFIG_INET_DIAG)");
            runtime.spawn(serve(listener, at + 1, *peer, callers, ways.clone()));
        }
        let fronts = peers.iter().map(|(front, _)| *front).collect();
        Links { fronts, ways, runtime: Some(runtime) }
    }

    /// The address that node `i` must advertise.
    pub fn front(&self, i: usize) -> SocketAddr {
        self.fronts[i - 1]
    }

    fn nodes(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.fronts.len()
    }

    pub fn set(&self, from: usize, to: usize, way: LinkState) {
        self.ways.ways[from - 1][to - 1][0].send_replace(way);
        self.ways.ways[to - 1][from - 1][1].send_replace(way);
    }

    /// Drops all traffic on connections that `from` dials to `to`, as a firewall does. Those that `to` dials still work.
    pub fn block_dials(&self, from: usize, to: usize) {
        for way in &self.ways.ways[from - 1][to - 1] {
            way.send_replace(LinkState { open: false, ..LinkState::default() });
        }
    }

    /// Drops all traffic from `from` to `to`.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.set(from, to, LinkState { open: false, ..LinkState::default() });
    }

    /// Drops all traffic between two nodes.
    pub fn cut(&self, a: usize, b: usize) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Drops all traffic between node `i` and the others.
    pub fn isolate(&self, i: usize) {
        self.nodes().filter(|other| *other != i).for_each(|other| self.cut(i, other));
    }

    pub fn set_all(&self, way: LinkState) {
        for from in self.nodes() {
            self.nodes().for_each(|to| self.set(from, to, way));
        }
    }

    /// Opens every link at full speed.
    pub fn heal(&self) {
        self.set_all(LinkState::default());
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn serve(
    listener: TcpListener,
    to: usize,
    peer: SocketAddr,
    mut callers: Callers,
    ways: Arc<LinkStates>,
) {
    let front = listener.local_addr().expect("a bound listener");
    loop {
        let (called, from_address) = listener.accept().await.expect("a connection is accepted");
        // Nothing may pass before the caller is known. If it is gone already, there is nothing to forward.
        let Some(from) = callers.node_of(from_address, front) else { continue };
        let directions = ways.follow(from, to);
        tokio::spawn(forward(called, peer, directions, CHUNKS_IN_TRANSIT));
    }
}

/// Connects `client` to `server`, with at most `max_chunks` in transit in each direction.
pub(super) async fn forward(
    client: TcpStream,
    server: SocketAddr,
    [there, back]: [watch::Receiver<LinkState>; 2],
    max_chunks: usize,
) {
    // If the server is down, the client's connection is closed.
    let Ok(server) = TcpStream::connect(server).await else { return };
    // Avoid the delay of Nagle's algorithm. If this fails, the link is only slower.
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
    tokio::join!(
        carry(from_client, to_server, there, max_chunks),
        carry(from_server, to_client, back, max_chunks)
    );
}

/// Forwards one direction of a connection until it ends.
async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut way: watch::Receiver<LinkState>,
    max_chunks: usize,
) {
    let (sent, mut under_way) = mpsc::channel::<(Instant, Vec<u8>)>(max_chunks);
    let read = async move {
        let mut chunk = vec![0; CHUNK_BYTES];
        // An error ends the connection too.
        while let Ok(count @ 1..) = from.read(&mut chunk).await {
            if sent.send((Instant::now(), chunk[..count].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((at, bytes)) = under_way.recv().await {
            let Some(LinkState { delay, rate, .. }) = opened(&mut way).await else { return };
            sleep_until(at + delay).await;
            if let Some(rate) = rate {
                sleep_until(Instant::now() + Duration::from_secs(1) * bytes.len() as u32 / rate).await;
            }
            // The link may have been cut meanwhile.
            if opened(&mut way).await.is_none() || to.write_all(&bytes).await.is_err() {
                return;
            }
        }
        // The end of the stream is delayed like its bytes.
        if opened(&mut way).await.is_some() {
            let _ = to.shutdown().await;
        }
    };
    tokio::join!(read, write);
}

/// Waits until the link is open and returns its state; `None` when the test is over.
async fn opened(way: &mut watch::Receiver<LinkState>) -> Option<LinkState> {
    way.wait_for(|way| way.open).await.ok().map(|way| *way)
}
