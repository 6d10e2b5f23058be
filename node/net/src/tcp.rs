//! The transport of a connection whose socket an event loop owns.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::Token;
use mqtt::Tenant;
use session::{Context, Durability, Limits, Transport};

use super::listener::ListenerOptions;
use super::listener_limits::ListenerLimits;
use super::mailbox::{Mailbox, ToLoop};
use super::quick_ack::AckState;
use super::sockets::TcpStream;
use super::tls::{Acceptor, TenantDomain};

/// What all connections of a loop have in common that came through one listener, unless it or the limits were
/// reconfigured between them.
pub(super) struct Entrance {
    pub(super) mailbox: Arc<Mailbox>,
    context: Arc<Context>,
    limits: Arc<Limits>,
    share: Arc<ListenerLimits>,
    durability: Durability,
    listener: Option<&'static str>,
    tenant: Option<Tenant>,
    pub(super) tenant_domain: Option<TenantDomain>,
    pub(super) acceptor: Option<Arc<Acceptor>>,
}

/// The entrances of a loop that are in use.
#[derive(Default)]
pub(super) struct Entrances(Vec<Arc<Entrance>>);

impl Entrances {
    pub fn of(&mut self, mailbox: &Arc<Mailbox>, options: &ListenerOptions) -> Arc<Entrance> {
        let limits = mailbox.context.limits();
        let same = self.0.iter().find(|entrance| {
            Arc::ptr_eq(&entrance.limits, &limits)
                && Arc::ptr_eq(&entrance.share, &options.share)
                && entrance.durability == options.durability
                && entrance.tenant == options.tenant
                && entrance.tenant_domain == options.tenant_domain
        });
        if let Some(same) = same {
            return same.clone();
        }
        let new = Arc::new(Entrance {
            mailbox: mailbox.clone(),
            context: mailbox.context.clone(),
            limits: Arc::clone(&limits),
            share: options.share.clone(),
            durability: options.durability,
            listener: options.name,
            tenant: options.tenant.clone(),
            acceptor: options.acceptor.clone(),
            tenant_domain: options.tenant_domain.clone(),
        });
        self.0.retain(|entrance| Arc::strong_count(entrance) > 1);
        self.0.push(new.clone());
        new
    }
}

/// Any thread may write. The last holder closes the descriptor, so that a late writer cannot reach another
/// connection with the same number.
pub(super) struct TcpTransport {
    stream: TcpStream,
    pub(super) token: Token,
    pub(super) entrance: Arc<Entrance>,
    /// The client's address. One of IPv6 is longer; the system is asked for it.
    address: Option<SocketAddrV4>,
    /// Whether it counts as a client of its listener.
    is_client: AtomicBool,
    pub(super) ack: AckState,
}

impl TcpTransport {
    pub fn new(stream: TcpStream, address: SocketAddr, token: Token, entrance: Arc<Entrance>) -> Arc<Self> {
        let address = match address {
            SocketAddr::V4(address) => Some(address),
            SocketAddr::V6(_) => None,
        };
        Arc::new(Self {
            stream,
            token,
            entrance,
            address,
            is_client: AtomicBool::new(false),
            ack: AckState::default(),
        })
    }

    /// The client was accepted, and counts for its listener.
    pub fn joins(&self) {
        if !self.is_client.swap(true, Ordering::Relaxed) {
            self.entrance.share.client_came();
        }
    }

    /// The connection is over.
    pub fn leaves(&self) {
        if self.is_client.swap(false, Ordering::Relaxed) {
            self.entrance.share.client_left();
        }
    }

    pub fn read(&self, buf: &mut [u8]) -> io::Result<usize> {
        (&self.stream).read(buf).inspect(|_| self.ack.note_read())
    }

    /// Has the kernel send a pending ACK now. A failure only delays it.
    pub fn acknowledge(&self) {
        #[cfg(all(target_os = "linux", not(feature = "in-memory")))]
        let _ = socket2::SockRef::from(&self.stream).set_tcp_quickack(true);
    }

    /// Has the kernel acknowledge only every other segment, until [`Self::acknowledge`]. A failure only costs ACKs.
    pub fn delay_acks(&self) {
        #[cfg(all(target_os = "linux", not(feature = "in-memory")))]
        let _ = socket2::SockRef::from(&self.stream).set_tcp_quickack(false);
    }

    /// Whether the client has closed its side and there is nothing left to read.
    pub fn is_at_end(&self) -> bool {
        self.stream.peek(&mut [0]).is_ok_and(|read| read == 0)
    }

    /// Ends both directions, even if others still hold the descriptor.
    pub fn shut(&self) {
        if self.stream.shutdown(Shutdown::Both).is_err() {
            // The client has closed the connection before.
        }
    }
}

/// The form in which addresses are shown and compared. An IPv4 client has an IPv4 address, also on an IPv6
/// socket.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl Transport for TcpTransport {
    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.ack.note_write();
        (&self.stream).write(bytes)
    }

    fn finish(&self) {
        if self.stream.shutdown(Shutdown::Write).is_err() {
            // The client has closed; its owner finds out by reading.
        }
    }

    fn wake(&self) {
        self.entrance.mailbox.request_attention(self.token);
    }

    fn request_lookahead(&self) {
        self.entrance.mailbox.post(ToLoop::LookAhead(self.token));
    }

    fn request_write(&self) -> bool {
        self.entrance.mailbox.request_write(self.token)
    }

    fn context(&self) -> &Context {
        &self.entrance.context
    }

    fn limits(&self) -> &Limits {
        &self.entrance.limits
    }

    fn durability(&self) -> Durability {
        self.entrance.durability
    }

    fn listener(&self) -> Option<&'static str> {
        self.entrance.listener
    }

    fn tenant(&self) -> Option<&Tenant> {
        self.entrance.tenant.as_ref()
    }

    fn is_full(&self) -> bool {
        self.entrance.share.is_full()
    }

    fn address(&self) -> Option<SocketAddr> {
        self.address.map(Into::into).or_else(|| self.stream.peer_addr().ok().map(canonical))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transport_is_small() {
        // mio's streams are larger with debug assertions.
        let most = if cfg!(debug_assertions) { 48 } else { 32 };
        assert!(size_of::<TcpTransport>() <= most, "{}", size_of::<TcpTransport>());
    }
}
