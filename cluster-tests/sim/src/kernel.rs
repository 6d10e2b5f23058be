//! The kernel of a simulated machine. It holds the sockets of the machine's process on the simulated network. Data that
//! arrives waits there, whether the process runs or not.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cluster::peer::Connector;
use futures_util::{Stream, stream};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::time::Sleep;
use tonic::transport::Uri;
use tonic::transport::server::Connected;
use turmoil::net::{TcpListener, TcpStream};
use util::env;

use super::process::Resumed;
use super::write_log::WriteLog;

/// Buffer of a connection per direction, bytes.
const SOCKET_BYTES: usize = 256 << 10;
/// In the simulation, a connection across a partition fails at once, and each attempt uses up a port. On a real network
/// it would take long.
const FAILED_DIAL_PAUSE: Duration = Duration::from_millis(100);
/// A resumed process has read all its sockets after this many milliseconds. It acts on the first ones before it knows
/// what waits in the others.
const READS_ALL_MS: u64 = 10;

/// What a firewall does to the traffic of a port. It does not affect the connections that the machine opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firewall {
    Open,
    /// Connections are closed.
    Reject,
    /// Connections stall, and continue if their peers are still waiting when it opens.
    Drop,
}

pub enum Port {
    /// Its connections have a [`WriteLog`].
    Clients,
    Peers(watch::Receiver<Firewall>),
}

/// The process's access to the kernel. The kernel's tasks run on the machine's host in the simulated network.
#[derive(Clone)]
pub struct Kernel {
    runtime: Handle,
    resumed: Resumed,
}

impl Kernel {
    /// The kernel of the caller's host.
    pub fn here(resumed: Resumed) -> Self {
        Self { runtime: Handle::current(), resumed }
    }

    /// Incoming connections at `port`.
    pub fn listen(&self, port: u16, kind: Port) -> impl Stream<Item = io::Result<Socket>> + use<> {
        let (sockets, mut accepted) = unbounded_channel();
        let resumed = self.resumed.clone();
        self.runtime.spawn(async move {
            if let Err(error) = accept(port, kind, &sockets, &resumed).await {
                drop(sockets.send(Err(error)));
            }
        });
        stream::poll_fn(move |cx| accepted.poll_recv(cx))
    }

    /// Connects over the simulated network.
    pub fn connector(&self) -> Connector {
        let kernel = self.clone();
        Connector::plain(move |endpoint| {
            // By default, h2 forgets a reset stream after a second of the real clock.
            let endpoint = endpoint.http2_reset_stream_duration(Duration::MAX);
            let kernel = kernel.clone();
            endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| {
                let connected = kernel.runtime.spawn(connect(uri, kernel.resumed.clone()));
                async move { connected.await?.map(TokioIo::new) }
            }))
        })
    }
}

async fn accept(
    port: u16,
    mut kind: Port,
    sockets: &UnboundedSender<io::Result<Socket>>,
    resumed: &Resumed,
) -> io::Result<()> {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    loop {
        let (stream, address) = listener.accept().await?;
        let socket = match &mut kind {
            Port::Clients => {
                Socket { writes: Some(WriteLog::open(address)), ..Socket::of(stream, resumed.clone(), None) }
            }
            Port::Peers(firewall) => {
                if !lets_pass(firewall).await {
                    continue;
                }
                Socket::of(stream, resumed.clone(), Some(firewall.clone()))
            }
        };
        drop(sockets.send(Ok(socket)));
    }
}

/// Waits while the firewall drops packets.
async fn lets_pass(firewall: &mut watch::Receiver<Firewall>) -> bool {
    firewall.wait_for(|rule| *rule != Firewall::Drop).await.is_ok_and(|rule| *rule == Firewall::Open)
}

/// Moves data between the network and the process.
async fn relay(mut stream: TcpStream, mut ours: DuplexStream, firewall: Option<watch::Receiver<Firewall>>) {
    let mut copy = pin!(tokio::io::copy_bidirectional(&mut stream, &mut ours));
    let Some(mut firewall) = firewall else { return drop(copy.await) };
    while lets_pass(&mut firewall).await {
        tokio::select! {
            biased;
            _ = firewall.changed() => {}
            _ = &mut copy => return,
        }
    }
}

async fn connect(uri: Uri, resumed: Resumed) -> io::Result<Socket> {
    let host = uri.host().unwrap_or_default().to_owned();
    match TcpStream::connect((host, uri.port_u16().unwrap_or_default())).await {
        Ok(stream) => Ok(Socket::of(stream, resumed, None)),
        Err(error) => {
            tokio::time::sleep(FAILED_DIAL_PAUSE).await;
            Err(error)
        }
    }
}

/// The process's end of a connection.
pub struct Socket {
    stream: DuplexStream,
    resumed: Resumed,
    /// The value of `resumed` at the last read.
    read_since: u64,
    /// Until when the process is busy with other sockets.
    waits: Option<Pin<Box<Sleep>>>,
    writes: Option<WriteLog>,
}

impl Socket {
    fn of(stream: TcpStream, resumed: Resumed, firewall: Option<watch::Receiver<Firewall>>) -> Self {
        let (ours, theirs) = tokio::io::duplex(SOCKET_BYTES);
        tokio::spawn(relay(stream, ours, firewall));
        Self { stream: theirs, read_since: resumed.times(), resumed, waits: None, writes: None }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let resumed = self.resumed.times();
        if self.read_since != resumed {
            self.read_since = resumed;
            // Half of the sockets are read before any timer fires, so answers that waited there still count as in time.
            let busy_ms = (env::random_u64() % (2 * READS_ALL_MS)).saturating_sub(READS_ALL_MS);
            self.waits = (busy_ms > 0).then(|| Box::pin(tokio::time::sleep(Duration::from_millis(busy_ms))));
        }
        if let Some(waits) = &mut self.waits {
            ready!(waits.as_mut().poll(cx));
            self.waits = None;
        }
        Pin::new(&mut self.stream).poll_read(cx, into)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, from))?;
        if let Some(writes) = &self.writes {
            writes.record(written);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Connected for Socket {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}
