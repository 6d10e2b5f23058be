//! A TCP proxy that models a metered, slow link. Unlike with [`Links`](super::Links), all connections share its bandwidth.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// The IPv4 and TCP headers of a segment, with the timestamp option.
pub const HEADER_BYTES: usize = 52;
const SEGMENT_BYTES: usize = 1_500 - HEADER_BYTES;

/// One direction of the link: a FIFO queue that holds one round trip of data, followed by a fixed delay.
#[derive(Debug)]
struct Bottleneck {
    bits_per_s: u32,
    round_trip: Duration,
    /// When the last queued segment will have left.
    idle_at: Mutex<Instant>,
    payload_bytes: AtomicU64,
}

impl Bottleneck {
    /// Queues a segment, and returns when it leaves.
    async fn enqueue(&self, bytes: usize) -> Instant {
        self.payload_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let transmission = Duration::from_secs(8 * (bytes + HEADER_BYTES) as u64) / self.bits_per_s;
        let mut idle_at = self.idle_at.lock().await;
        *idle_at = idle_at.max(Instant::now()) + transmission;
        *idle_at
    }

    async fn carry(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) {
        let (sent, mut in_transit) = mpsc::unbounded_channel();
        let read = async move {
            let mut segment = [0; SEGMENT_BYTES];
            while let Ok(count @ 1..) = from.read(&mut segment).await {
                let departure = self.enqueue(count).await;
                if sent.send((departure + self.round_trip / 2, segment[..count].to_vec())).is_err() {
                    return;
                }
                sleep_until(departure - self.round_trip).await;
            }
        };
        let write = async move {
            while let Some((arrival, segment)) = in_transit.recv().await {
                sleep_until(arrival).await;
                to.write_all(&segment).await?;
            }
            to.shutdown().await
        };
        // After a write error, the opposite direction reads the end of that socket.
        let _ = tokio::join!(read, write);
    }
}

#[derive(Debug)]
struct Shared {
    directions: [Bottleneck; 2],
    is_up: watch::Sender<bool>,
    accepted: AtomicUsize,
}

impl Shared {
    async fn forward(self: Arc<Self>, mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let mut is_up = self.is_up.subscribe();
        is_up.wait_for(|is_up| *is_up).await.map_err(io::Error::other)?;
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let [up, down] = &self.directions;
        let both =
            async { tokio::join!(up.carry(from_client, to_server), down.carry(from_server, to_client)) };
        tokio::select! {
            _ = both => {}
            _ = is_up.changed() => {}
        }
        Ok(())
    }
}

/// Forwards connections until it is dropped. It models neither loss, nor TCP's handshake and slow start.
#[derive(Debug)]
pub struct CellularLink {
    address: SocketAddr,
    shared: Arc<Shared>,
    _runtime: Runtime,
}

impl CellularLink {
    /// # Errors
    /// When there is no free port.
    pub fn start(server: SocketAddr, bits_per_s: u32, round_trip: Duration) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let address = listener.local_addr()?;
        let directions = [(); 2].map(|()| Bottleneck {
            bits_per_s,
            round_trip,
            idle_at: Mutex::new(Instant::now()),
            payload_bytes: AtomicU64::new(0),
        });
        let shared =
            Arc::new(Shared { directions, is_up: watch::Sender::new(true), accepted: AtomicUsize::new(0) });
        let link = shared.clone();
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                link.accepted.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(link.clone().forward(client, server));
            }
        });
        Ok(CellularLink { address, shared, _runtime: runtime })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes all connections, and holds new ones until [`resume`](Self::resume).
    pub fn interrupt(&self) {
        self.shared.is_up.send_replace(false);
    }

    pub fn resume(&self) {
        self.shared.is_up.send_replace(true);
    }

    /// The number of connections so far.
    pub fn accepted(&self) -> usize {
        self.shared.accepted.load(Ordering::Relaxed)
    }

    /// The TCP payload so far, to the server and from it.
    pub fn payload_bytes(&self) -> [u64; 2] {
        self.shared.directions.each_ref().map(|direction| direction.payload_bytes.load(Ordering::Relaxed))
    }
}
