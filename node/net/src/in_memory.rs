//! Clients in the process of the node, for measurements with more of them than a process may have descriptors. In a build
//! with the feature `in-memory`, these types take the place of mio's: the event loops read and write buffers, and run
//! otherwise as always. A client that connects over TCP, such as a latency probe, is bridged by a thread of its own.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;

use mio::event::Source;
use mio::{Interest, Registry, Token};
use parking_lot::Mutex;

use super::mailbox::Mailbox;

/// The bits of a client's number that select its IP address. The others can tell its connections apart.
pub const ADDRESS_MASK: u32 = 0x00ff_ffff;

/// The open listeners, one for each event loop.
static LISTENERS: LazyLock<Mutex<HashMap<SocketAddr, Vec<Arc<AcceptQueue>>>>> = LazyLock::new(Mutex::default);

thread_local!(static MAILBOX: RefCell<Option<Arc<Mailbox>>> = const { RefCell::new(None) });

/// Tells the sockets that the calling thread registers from now on which loop to notify.
pub(super) fn notify(mailbox: &Arc<Mailbox>) {
    MAILBOX.set(Some(mailbox.clone()));
}

/// Runs `work`, and wakes each event loop only once for all that the clients do in it.
pub fn batch(work: impl FnOnce()) {
    util::batch::batch_writes(work);
}

/// The event loop that has registered a socket.
struct Owner {
    /// `None`: the thread has none.
    mailbox: Option<Arc<Mailbox>>,
    token: Token,
}

impl Owner {
    /// The loop of the calling thread.
    fn here(token: Token) -> Self {
        Self { mailbox: MAILBOX.with_borrow(Clone::clone), token }
    }

    fn notify(&self) {
        if let Some(mailbox) = &self.mailbox {
            mailbox.report_ready(self.token);
        }
    }
}

/// What the clients do with the bytes that the node sends. Called on the node's threads, so it must not block.
pub trait Clients: Send + Sync + 'static {
    /// Everything is taken at once, so `bytes` are whole packets.
    fn receive(&self, client: u32, bytes: &[u8]);

    /// The node sends nothing more. May be called more than once.
    fn ended(&self, client: u32);
}

/// The client's end of a connection.
#[derive(Clone)]
pub struct Connection(Arc<Stream>);

/// The node's end of a connection: one pointer, so that it takes as much of the node's memory as a kernel socket.
pub(super) struct TcpStream(Arc<Stream>);

struct Stream {
    client: u32,
    clients: Option<Arc<dyn Clients>>,
    inbox: Mutex<Inbox>,
    owner: OnceLock<Owner>,
}

#[derive(Default)]
struct Inbox {
    /// What the client has sent and the node has not read.
    bytes: Vec<u8>,
    has_ended: bool,
}

impl Connection {
    /// The connection of a client, by its number. The node does not know of it yet.
    pub fn new(client: u32, clients: Arc<dyn Clients>) -> Self {
        let (inbox, owner) = (Mutex::default(), OnceLock::new());
        Self(Arc::new(Stream { client, clients: Some(clients), inbox, owner }))
    }

    /// Whether an event loop has accepted it.
    pub fn is_accepted(&self) -> bool {
        self.0.owner.get().is_some()
    }

    /// Connects to a listener of this process.
    ///
    /// # Errors
    /// Nobody listens there.
    pub fn connect(&self, address: SocketAddr) -> io::Result<()> {
        let listeners = LISTENERS.lock();
        let loops = listeners.get(&address).ok_or(io::ErrorKind::ConnectionRefused)?;
        let accept_queue = loops[self.0.client as usize % loops.len()].clone();
        drop(listeners);
        accept_queue.waiting.lock().push_back(TcpStream(self.0.clone()));
        accept_queue.owner.get().into_iter().for_each(Owner::notify);
        Ok(())
    }

    /// Sends bytes to the node.
    pub fn send(&self, bytes: &[u8]) {
        self.0.inbox.lock().bytes.extend_from_slice(bytes);
        self.0.owner.get().into_iter().for_each(Owner::notify);
    }

    /// Ends the connection. Returns whether it was open.
    pub fn close(&self) -> bool {
        let had_ended = std::mem::replace(&mut self.0.inbox.lock().has_ended, true);
        self.0.owner.get().into_iter().for_each(Owner::notify);
        !had_ended
    }
}

impl TcpStream {
    /// A socket that another part of the node hands over is turned away: its connection has ended.
    pub(super) fn from_std(_: std::net::TcpStream) -> Self {
        let inbox = Mutex::new(Inbox { has_ended: true, ..Inbox::default() });
        Self(Arc::new(Stream { client: 0, clients: None, inbox, owner: OnceLock::new() }))
    }

    pub(super) fn peek(&self, _: &mut [u8]) -> io::Result<usize> {
        let inbox = self.0.inbox.lock();
        match inbox.bytes.len() {
            0 if !inbox.has_ended => Err(io::ErrorKind::WouldBlock.into()),
            waiting => Ok(waiting.min(1)),
        }
    }

    pub(super) fn shutdown(&self, _: Shutdown) -> io::Result<()> {
        self.end();
        Ok(())
    }

    fn end(&self) {
        if let Some(clients) = &self.0.clients {
            clients.ended(self.0.client);
        }
    }

    /// Each client has an address of its own.
    pub(super) fn peer_addr(&self) -> io::Result<SocketAddr> {
        const FIRST: u32 = 0x0a00_0000;
        Ok((Ipv4Addr::from_bits(FIRST + (self.0.client & ADDRESS_MASK)), 1024).into())
    }
}

/// The node closes a connection that it refuses by dropping it.
impl Drop for TcpStream {
    fn drop(&mut self) {
        self.end();
    }
}

impl Read for &TcpStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut inbox = self.0.inbox.lock();
        if inbox.bytes.is_empty() && !inbox.has_ended {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let read = inbox.bytes.len().min(buffer.len());
        buffer[..read].copy_from_slice(&inbox.bytes[..read]);
        // An idle client keeps no buffer.
        inbox.bytes = inbox.bytes.split_off(read);
        let is_end_unread = read > 0 && inbox.has_ended;
        drop(inbox);
        // A loop stops at a short read, and the notification of the end may have been used up by this one.
        if is_end_unread {
            self.0.owner.get().into_iter().for_each(Owner::notify);
        }
        Ok(read)
    }
}

impl Write for &TcpStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let clients = self.0.clients.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
        clients.receive(self.0.client, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Source for TcpStream {
    fn register(&mut self, _: &Registry, token: Token, _: Interest) -> io::Result<()> {
        // The client may have sent something already.
        self.0.owner.get_or_init(|| Owner::here(token)).notify();
        Ok(())
    }

    fn reregister(&mut self, _: &Registry, _: Token, _: Interest) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn deregister(&mut self, _: &Registry) -> io::Result<()> {
        Ok(())
    }
}

/// Connections that one event loop has not accepted yet.
#[derive(Default)]
struct AcceptQueue {
    waiting: Mutex<VecDeque<TcpStream>>,
    owner: OnceLock<Owner>,
}

/// A listener of one event loop.
pub(super) struct TcpListener {
    accept_queue: Arc<AcceptQueue>,
}

impl TcpListener {
    pub fn from_std(socket: std::net::TcpListener) -> Self {
        let accept_queue = Arc::<AcceptQueue>::default();
        if let Ok(address) = socket.local_addr() {
            LISTENERS.lock().entry(address).or_default().push(accept_queue.clone());
            thread::spawn(move || bridge_all(&socket, address));
        }
        Self { accept_queue }
    }

    pub fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            let stream = self.accept_queue.waiting.lock().pop_front().ok_or(io::ErrorKind::WouldBlock)?;
            // With a kernel socket, the loop learns from its first event that the client has given up.
            if !stream.0.inbox.lock().has_ended {
                let address = stream.peer_addr()?;
                return Ok((stream, address));
            }
        }
    }
}

impl Source for TcpListener {
    fn register(&mut self, _: &Registry, token: Token, _: Interest) -> io::Result<()> {
        self.accept_queue.owner.get_or_init(|| Owner::here(token)).notify();
        Ok(())
    }

    fn reregister(&mut self, _: &Registry, _: Token, _: Interest) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn deregister(&mut self, _: &Registry) -> io::Result<()> {
        Ok(())
    }
}

/// Accepts the TCP clients of a listener until the process ends.
fn bridge_all(listener: &std::net::TcpListener, address: SocketAddr) -> io::Result<()> {
    listener.set_nonblocking(false)?;
    loop {
        let (socket, peer) = listener.accept()?;
        let client = ADDRESS_MASK - u32::from(peer.port());
        thread::spawn(move || bridge(socket, client, address));
    }
}

/// Forwards what a TCP client sends, until it closes its connection.
fn bridge(mut socket: std::net::TcpStream, client: u32, address: SocketAddr) -> io::Result<()> {
    let connection = Connection::new(client, Arc::new(Bridged(socket.try_clone()?)));
    connection.connect(address)?;
    let mut buffer = [0; 4096];
    while let Ok(read @ 1..) = socket.read(&mut buffer) {
        connection.send(&buffer[..read]);
    }
    connection.close();
    Ok(())
}

/// A TCP client. Writes block, so it must keep reading. If the socket fails, [`bridge`] closes the connection.
struct Bridged(std::net::TcpStream);

impl Clients for Bridged {
    fn receive(&self, _: u32, bytes: &[u8]) {
        let _ = (&self.0).write_all(bytes);
    }

    fn ended(&self, _: u32) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}
