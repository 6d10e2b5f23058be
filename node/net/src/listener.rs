//! Listening sockets. They are bound first, so that errors show early, and opened when the node may serve.

use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use mqtt::Tenant;
use session::{Durability, listener_name};
use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};

use super::listener_limits::ListenerLimits;
use super::proxy::{ForwardedPolicy, ProxySources};
use super::sockets::{TcpListener, TcpStream};
use super::tcp::canonical;
use super::tls::{Acceptor, TenantDomain};
use super::websocket::OriginPolicy;

/// Connections that the system may complete before they are accepted.
const BACKLOG: i32 = 4096;
/// When the system probes a silent connection. A client with a Keep Alive of its own is rarely silent for
/// that long.
const PROBE_AFTER: Duration = Duration::from_secs(300);
const PROBE_EVERY: Duration = Duration::from_secs(30);
const PROBES: u32 = 5;

/// The protocol on a socket, encrypted or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// MQTT on the bare stream.
    Tcp,
    /// MQTT in WebSocket, at any path.
    WebSocket,
}

/// An address could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} (`{key}`): {source}")]
pub struct BindError {
    pub address: SocketAddr,
    /// The configuration key that names the address.
    pub key: String,
    pub source: io::Error,
}

/// How the clients of a listener are served.
#[derive(Clone, Debug)]
pub struct ListenerOptions {
    /// `None`: it is named after its kind.
    pub name: Option<&'static str>,
    pub kind: Kind,
    /// TLS for all its connections; `None`: none.
    pub acceptor: Option<Arc<Acceptor>>,
    /// How safe its clients' publishes are when they are acknowledged.
    pub durability: Durability,
    /// The tenant of all its clients. `None`: their authentication decides.
    pub tenant: Option<Tenant>,
    /// Lets the TLS server name select a tenant, unless there is a fixed one.
    pub tenant_domain: Option<TenantDomain>,
    /// The proxies that may connect, which must send a PROXY protocol header. `None`: anybody may, without
    /// one.
    pub proxies: Option<ProxySources>,
    /// The HTTP proxies that report the addresses of WebSocket clients. `None`: there are none.
    pub forwarded: Option<Arc<ForwardedPolicy>>,
    /// The web pages that may open a WebSocket.
    pub origins: Arc<OriginPolicy>,
    /// The connection limit and the accept rate.
    pub share: Arc<ListenerLimits>,
}

impl ListenerOptions {
    /// The section of `[listeners]` where it is configured.
    pub fn name(&self) -> &'static str {
        self.name.unwrap_or_else(|| listener_name(self.kind == Kind::WebSocket, self.acceptor.is_some()))
    }

    /// Not encrypted, and otherwise with the defaults.
    pub fn new(kind: Kind) -> Self {
        Self {
            name: None,
            kind,
            acceptor: None,
            durability: Durability::default(),
            tenant: None,
            tenant_domain: None,
            proxies: None,
            forwarded: None,
            origins: Arc::default(),
            share: Arc::default(),
        }
    }
}

/// The options of a listener, which may change for new connections.
pub(super) type Offered = Arc<ArcSwap<ListenerOptions>>;

/// One address, bound once per event loop. Connections are refused until it is opened.
#[derive(Debug)]
pub struct Bound {
    pub(super) sockets: Vec<StdListener>,
    pub(super) options: Offered,
    address: SocketAddr,
}

impl Bound {
    /// Binds `address` for `loops` event loops; the system spreads connections over them. Errors name `key`,
    /// for example `listeners.tcp.bind`.
    ///
    /// # Errors
    /// The address is taken, does not belong to this machine, or may not be bound.
    pub fn new(
        address: SocketAddr,
        options: ListenerOptions,
        key: &str,
        loops: usize,
    ) -> Result<Self, BindError> {
        let fail = |source| BindError { address, key: key.to_owned(), source };
        // Sockets that share a port also share it with those of other processes. So bind it alone first: that
        // fails if another process has the port.
        let probe = socket(address, false).map_err(fail)?;
        probe.listen(1).map_err(fail)?;
        let actual = probe.local_addr().map_err(fail)?.as_socket().unwrap_or(address);
        drop(probe);
        let mut sockets = Vec::with_capacity(loops);
        for _ in 0..loops.max(1) {
            sockets.push(socket(actual, true).map_err(fail)?.into());
        }
        Ok(Self { sockets, options: Arc::new(ArcSwap::from_pointee(options)), address: actual })
    }

    /// Duplicates the sockets. When one copy is closed, new connections wait for the other.
    ///
    /// # Errors
    /// The system has no descriptors left.
    pub fn try_clone(&self) -> io::Result<Self> {
        let sockets = self.sockets.iter().map(StdListener::try_clone).collect::<io::Result<_>>()?;
        Ok(Self { sockets, options: self.options.clone(), address: self.address })
    }

    pub fn options(&self) -> Arc<ListenerOptions> {
        self.options.load_full()
    }

    /// Changes the options for new connections.
    pub fn change(&self, change: impl Fn(&ListenerOptions) -> ListenerOptions) {
        self.options.store(Arc::new(change(&self.options.load())));
    }

    /// The address, with the port that was chosen if 0 was asked for.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn socket(address: SocketAddr, shared: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if shared {
        socket.set_reuse_port(true)?;
    }
    socket.set_nonblocking(true)?;
    // Accepted sockets inherit these options, which saves system calls for each. There is one write per turn, so it
    // gains nothing if the system waits for more.
    socket.set_tcp_nodelay(true)?;
    let probes = TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(PROBE_EVERY).with_retries(PROBES);
    socket.set_tcp_keepalive(&probes)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// A listening socket of one event loop.
pub(super) struct Listener {
    pub socket: TcpListener,
    pub options: Offered,
    /// Connections may be waiting.
    pub ready: bool,
    /// Until this time of the loop's clock, connections wait.
    pub admits_at_ms: u64,
    /// Connections may be waiting for which there was no descriptor. No event will report them again.
    pub starved: bool,
    spare: Option<File>,
}

/// The result of an attempt to accept.
pub(super) enum Accepted {
    Client(TcpStream, SocketAddr),
    /// A connection was closed because there were no descriptors left.
    TurnedAway,
    Nobody,
}

impl Listener {
    /// # Errors
    /// The socket cannot listen.
    pub fn open(socket: StdListener, options: Offered) -> io::Result<Self> {
        let socket = Socket::from(socket);
        socket.listen(BACKLOG)?;
        let socket = TcpListener::from_std(socket.into());
        Ok(Self { socket, options, ready: true, admits_at_ms: 0, starved: false, spare: spare() })
    }

    pub fn accept(&mut self) -> Accepted {
        match self.socket.accept() {
            Ok((stream, address)) => Accepted::Client(stream, canonical(address)),
            Err(e) if is_out_of_descriptors(&e) => {
                // Without this the client would wait, and the loop would spin.
                self.spare = None;
                let turned_away = self.socket.accept();
                self.ready = turned_away.is_ok();
                // Another thread may have taken the spare descriptor.
                self.starved = turned_away.as_ref().is_err_and(is_out_of_descriptors);
                drop(turned_away);
                self.spare = spare();
                if self.ready { Accepted::TurnedAway } else { Accepted::Nobody }
            }
            // The client gave up before it was accepted. Others may be waiting.
            Err(e) if matches!(e.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted) => {
                Accepted::Nobody
            }
            // Nobody is waiting, or nothing can be done for now: the next connection raises an event.
            Err(_) => {
                self.ready = false;
                Accepted::Nobody
            }
        }
    }
}

fn spare() -> Option<File> {
    File::open("/dev/null").ok()
}

fn is_out_of_descriptors(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepted_sockets_inherit_the_options_of_their_listener() {
        let listener = socket("127.0.0.1:0".parse().expect("an address"), true).expect("a free port");
        listener.set_nonblocking(false).expect("an option");
        listener.listen(1).expect("bound");
        let address = listener.local_addr().expect("bound").as_socket().expect("IPv4");
        let _client = std::net::TcpStream::connect(address).expect("listens");
        let (accepted, _) = listener.accept().expect("a client");
        assert!(accepted.tcp_nodelay().expect("an option"));
        assert!(accepted.keepalive().expect("an option"));
    }
}
