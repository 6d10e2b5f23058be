//! The front end for any stream: a task that drives the same core as the event loops. For simulation,
//! in-memory pipes, and streams that a loop cannot poll.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use session::{Conn, Context, Flow, Inbound, Limits, Metric, Transport, batch_writes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use util::env;

use super::faults::Faults;
use super::tcp::canonical;
use super::websocket::WebSocket;

/// Bytes that may be handed over before they are written.
const PIPE_MAX_BYTES: usize = 64 << 10;
const READ_BYTES: usize = 16 << 10;

/// Where the client of a stream comes from.
#[derive(Clone, Copy, Debug)]
pub struct Piped {
    pub address: SocketAddr,
    /// The name of the listener that accepted it.
    pub listener: &'static str,
    pub is_encrypted: bool,
    /// See [`Transport::is_observer`].
    pub is_observer: bool,
    /// See [`Transport::is_watch`].
    pub is_watch: bool,
}

struct PipeTransport {
    context: Arc<Context>,
    limits: Arc<Limits>,
    peer: String,
    from: Option<Piped>,
    bytes: Mutex<Vec<u8>>,
    finished: AtomicBool,
    /// There is something to write, to attend to, or to end.
    changed: Notify,
}

impl Transport for PipeTransport {
    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut waiting = self.bytes.lock();
        let room = PIPE_MAX_BYTES - waiting.len();
        if room == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let taken = room.min(bytes.len());
        waiting.extend_from_slice(&bytes[..taken]);
        self.changed.notify_one();
        Ok(taken)
    }

    fn finish(&self) {
        self.finished.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    fn wake(&self) {
        self.changed.notify_one();
    }

    fn context(&self) -> &Context {
        &self.context
    }

    fn limits(&self) -> &Limits {
        &self.limits
    }

    fn peer(&self) -> String {
        self.peer.clone()
    }

    fn address(&self) -> Option<SocketAddr> {
        self.from.map(|from| canonical(from.address))
    }

    fn is_encrypted(&self) -> bool {
        self.from.is_some_and(|from| from.is_encrypted)
    }

    fn is_watch(&self) -> bool {
        self.from.is_some_and(|from| from.is_watch)
    }

    fn is_observer(&self) -> bool {
        self.from.is_some_and(|from| from.is_observer)
    }

    fn listener(&self) -> Option<&'static str> {
        self.from.map(|from| from.listener)
    }
}

/// Serves one client on `stream` until either side is done. `peer` names it in logs.
pub async fn serve<S>(stream: S, peer: String, context: Arc<Context>)
where
    S: AsyncRead + AsyncWrite + Send,
{
    run(stream, peer, None, context).await;
}

/// Serves the client of a WebSocket whose opening request has been answered, until either side is done.
pub async fn serve_websocket<S>(stream: S, from: Piped, context: Arc<Context>)
where
    S: AsyncRead + AsyncWrite + Send,
{
    run(stream, canonical(from.address).to_string(), Some(from), context).await;
}

/// `from`: the stream is a WebSocket.
async fn run<S>(stream: S, peer: String, from: Option<Piped>, context: Arc<Context>)
where
    S: AsyncRead + AsyncWrite + Send,
{
    let transport = Arc::new(PipeTransport {
        limits: Arc::clone(&context.limits()),
        context: context.clone(),
        peer,
        from,
        bytes: Mutex::default(),
        finished: AtomicBool::new(false),
        changed: Notify::new(),
    });
    context.counters.increment(Metric::SocketsAccepted);
    context.counters.increment(Metric::Sockets);
    let conn = Conn::new(transport.clone());
    let websocket = from.map(|_| {
        conn.websocket().upgraded();
        WebSocket::opened(conn.limits())
    });
    // Ends the connection also when this task is cancelled.
    let mut owner = Owner { inbound: Inbound::new(0), websocket, conn, context };
    drive(stream, &transport, &mut owner).await;
}

struct Owner {
    inbound: Inbound,
    websocket: Option<WebSocket>,
    conn: Arc<Conn>,
    context: Arc<Context>,
}

impl Owner {
    /// Processes what the client has sent; with nothing new, what was kept.
    fn feed(&mut self, bytes: &mut [u8], now_ms: u64) -> Flow {
        self.inbound.begin_turn();
        match &mut self.websocket {
            Some(websocket) if !bytes.is_empty() => {
                websocket.feed(&self.conn, &mut self.inbound, bytes, now_ms)
            }
            _ => {
                let flow = self.inbound.feed(&self.conn, bytes, now_ms);
                self.attended(flow, now_ms)
            }
        }
    }

    fn attend(&mut self, now_ms: u64) -> Flow {
        let flow = self.inbound.attend(&self.conn, now_ms);
        self.attended(flow, now_ms)
    }

    /// Lets the WebSocket react to what was processed.
    fn attended(&mut self, flow: Flow, now_ms: u64) -> Flow {
        match &mut self.websocket {
            Some(websocket) => websocket.attended(&self.conn, &mut self.inbound, flow, now_ms),
            None => flow,
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.inbound.end(&self.conn);
        self.conn.writer().abort();
        self.context.counters.decrement(Metric::Sockets);
    }
}

async fn drive<S>(stream: S, transport: &PipeTransport, owner: &mut Owner)
where
    S: AsyncRead + AsyncWrite + Send,
{
    let (mut reader, mut writer) = tokio::io::split(stream);
    let conn = owner.conn.clone();
    let began = env::now();
    let now_ms = || u64::try_from(env::now().duration_since(began).as_millis()).unwrap_or(u64::MAX);
    let mut buf = vec![0; READ_BYTES];
    let mut writing = Vec::new();
    let mut written = 0;
    let mut flow = Flow::Open;
    loop {
        while flow == Flow::Yield {
            tokio::task::yield_now().await;
            flow = batch_writes(|| owner.feed(&mut [], now_ms()));
        }
        if matches!(flow, Flow::Over | Flow::Broken(_)) {
            if let Flow::Broken(fault) = flow {
                Faults::default().log(&conn, &fault, 0);
            }
            owner.inbound.end(&conn);
            conn.writer().flush();
            let linger = Duration::from_millis(u64::from(transport.context.limits().linger_ms));
            let last = write_last(&mut writer, &writing[written..], transport, &conn);
            if tokio::time::timeout(linger, last).await.is_err() {
                tracing::debug!(peer = transport.peer, "the client did not read the last bytes");
            }
            return;
        }
        let Some(check_ms) = batch_writes(|| owner.inbound.check(&conn, now_ms())) else {
            flow = Flow::Over;
            continue;
        };
        if written == writing.len() {
            writing = std::mem::take(&mut *transport.bytes.lock());
            written = 0;
            if !writing.is_empty() {
                batch_writes(|| conn.writer().writable());
            }
        }
        let check_at = began + Duration::from_millis(check_ms);
        tokio::select! {
            read = reader.read(&mut buf), if flow == Flow::Open => match read {
                Ok(0) | Err(_) => {
                    flow = Flow::Over;
                }
                Ok(read) => flow = batch_writes(|| owner.feed(&mut buf[..read], now_ms())),
            },
            wrote = writer.write(&writing[written..]), if written < writing.len() => match wrote {
                Ok(0) | Err(_) => flow = Flow::Over,
                Ok(wrote) => written += wrote,
            },
            () = transport.changed.notified() => flow = batch_writes(|| owner.attend(now_ms())),
            () = tokio::time::sleep_until(check_at) => {}
        }
    }
}

/// Writes the rest of a connection that is over, until its end.
async fn write_last<W>(writer: &mut W, rest: &[u8], transport: &PipeTransport, conn: &Conn) -> io::Result<()>
where
    W: AsyncWrite + Unpin,
{
    writer.write_all(rest).await?;
    loop {
        let more = std::mem::take(&mut *transport.bytes.lock());
        if !more.is_empty() {
            writer.write_all(&more).await?;
            conn.writer().writable();
        } else if transport.finished.load(Ordering::Acquire) {
            return writer.shutdown().await;
        } else {
            transport.changed.notified().await;
        }
    }
}
