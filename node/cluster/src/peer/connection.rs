//! Encrypted connections between nodes, as gRPC uses them, and a registry of all of them.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use state::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Sleep;
use tokio_rustls::TlsStream;
use tonic::transport::Uri;
use tonic::transport::server::Connected;
use tracing::warn;
use util::env;

use super::auth::ANYONE;
use super::authority::{Fingerprint, Proven, Side};
use super::keyring::{Keyring, Ready};
use super::tls::{self, Binding};

/// Pause between closing two connections that have to be renewed, so that the first is back before the next is closed.
const RENEWAL_PAUSE: Duration = Duration::from_millis(50);
/// Longest connection without a certificate. Such a caller can only join.
const UNPROVEN_LIFE: Duration = Duration::from_secs(20);

/// Who made a call. The connection adds this to every request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub from: SocketAddr,
    /// The node and CA of its certificate; `None`: it presented none.
    pub proven: Option<Proven>,
    pub binding: Binding,
}

impl Caller {
    /// The caller of a request; `None`: the connection is not encrypted.
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Option<Self> {
        request.extensions().get::<Option<Self>>().copied().flatten()
    }

    /// The origin of a request, for log lines.
    pub(super) fn shown<T>(request: &tonic::Request<T>) -> String {
        Self::of(request).map_or_else(|| "a peer".to_owned(), |caller| caller.from.to_string())
    }
}

/// The CAs that a connection relies on.
pub(super) struct ConnectionIdentity {
    /// This side's CA.
    own: Fingerprint,
    /// The other side's CA.
    peer: Option<Fingerprint>,
    /// This node dialled.
    outgoing: bool,
    cut: AtomicBool,
    reader: AtomicWaker,
}

impl ConnectionIdentity {
    /// Whether the connection relies on a CA that is no longer used or trusted.
    fn is_stale(&self, ready: &Ready) -> bool {
        let unused = self.outgoing && self.own != ready.standing.current;
        unused || self.peer.is_some_and(|peer| !ready.roots.trusts(peer))
    }

    fn cut(&self) {
        self.cut.store(true, Ordering::Release);
        self.reader.wake();
    }
}

/// All connections of this node.
#[derive(Default)]
pub(super) struct ConnectionRegistry(Mutex<Vec<Weak<ConnectionIdentity>>>);

impl ConnectionRegistry {
    fn add(&self, link: &Arc<ConnectionIdentity>) {
        let mut links = self.0.lock();
        // Clean up only when the list would have to grow anyway.
        if links.len() == links.capacity() {
            links.retain(|link| link.strong_count() > 0);
        }
        links.push(Arc::downgrade(link));
    }

    /// Closes stale connections. Incoming ones are closed together, since the other side has already renewed them if it
    /// can. Outgoing ones are closed one by one.
    pub(super) async fn renew(&self, ready: &Ready) {
        let stale: Vec<_> = {
            let links = self.0.lock();
            links.iter().filter_map(Weak::upgrade).filter(|link| link.is_stale(ready)).collect()
        };
        let (outgoing, incoming): (Vec<_>, Vec<_>) = stale.into_iter().partition(|link| link.outgoing);
        incoming.iter().for_each(|link| link.cut());
        for link in outgoing {
            link.cut();
            drop(link);
            tokio::time::sleep(RENEWAL_PAUSE).await;
        }
    }
}

/// One connection.
pub struct PeerStream {
    io: TlsStream<TcpStream>,
    caller: Option<Caller>,
    /// The node that is called, for log lines.
    target: NodeId,
    link: Arc<ConnectionIdentity>,
    keyring: Keyring,
    unproven: Option<Unproven>,
}

/// The limits of a caller without a certificate.
struct Unproven {
    ends: Pin<Box<Sleep>>,
    _among_few: OwnedSemaphorePermit,
}

impl PeerStream {
    /// Connects to the node `target`, or with [`ANYONE`] to any member.
    ///
    /// # Errors
    /// Network errors; another node or a stranger answers.
    pub(super) async fn dial(keyring: &Keyring, to: Uri, target: NodeId) -> io::Result<Self> {
        let ready = keyring.ready();
        let io = tls::connect(to, ready.client.clone()).await?;
        let proven = proven(io.get_ref().1.peer_certificates(), &ready, Side::Server)
            .ok_or_else(|| io::Error::other("no cluster certificate"))?;
        if target != ANYONE && proven.node != target {
            let message = format!("reached node {:016x}, but expected {target:016x}", proven.node);
            return Err(io::Error::other(message));
        }
        if ready.standing.next == Some(proven.authority) {
            // A rotation continued while this node was away. An authority is used only after all were told to trust it,
            // and the one that signed this node's certificate may already be forgotten.
            let (keyring, authority) = (keyring.clone(), proven.authority);
            env::blocking(move || keyring.follow(authority)).await.map_err(io::Error::other)?;
            return Err(io::Error::other("the cluster's CA was rotated; this node now uses the new one"));
        }
        Self::linked(TlsStream::Client(io), None, target, Some(proven), &ready, keyring, None)
    }

    /// Accepts a connection after its handshake. `permit` is called if the caller has no certificate.
    ///
    /// # Errors
    /// The caller has no certificate, and there are too many such connections.
    pub(super) fn accepted(
        keyring: &Keyring,
        ready: &Ready,
        io: tokio_rustls::server::TlsStream<TcpStream>,
        from: SocketAddr,
        permit: impl FnOnce() -> Option<OwnedSemaphorePermit>,
    ) -> io::Result<Self> {
        let proven = proven(io.get_ref().1.peer_certificates(), ready, Side::Client);
        let unproven = match proven {
            Some(_) => None,
            None => {
                let permit =
                    permit().ok_or_else(|| io::Error::other("too many unauthenticated connections"))?;
                let ends = Box::pin(tokio::time::sleep(UNPROVEN_LIFE));
                Some(Unproven { ends, _among_few: permit })
            }
        };
        let binding = Binding::of(io.get_ref().1)?;
        let caller = Some(Caller { from, proven, binding });
        Self::linked(TlsStream::Server(io), caller, ANYONE, proven, ready, keyring, unproven)
    }

    fn linked(
        io: TlsStream<TcpStream>,
        caller: Option<Caller>,
        target: NodeId,
        proven: Option<Proven>,
        ready: &Ready,
        keyring: &Keyring,
        unproven: Option<Unproven>,
    ) -> io::Result<Self> {
        let link = Arc::new(ConnectionIdentity {
            own: ready.standing.current,
            peer: proven.map(|proven| proven.authority),
            outgoing: caller.is_none(),
            cut: AtomicBool::new(false),
            reader: AtomicWaker::new(),
        });
        keyring.links().add(&link);
        // The keys may have been replaced during the handshake, and the connections renewed before this one was added.
        if link.is_stale(&keyring.ready()) {
            return Err(io::Error::other("the keys were rotated during the handshake"));
        }
        Ok(Self { io, caller, target, link, keyring: keyring.clone(), unproven })
    }

    pub(super) fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().0.peer_addr()
    }

    /// Logs that a peer has refused this node's certificate. The operator of a node that a rotation left behind
    /// learns of it only this way.
    fn note(&self, error: &io::Error) {
        if self.caller.is_none()
            && tls::rejected(error)
            && let Some(suppressed) = self.keyring.log().permit()
        {
            warn_of_rejection(self.target, suppressed, error);
        }
    }
}

/// Tells the operator what happened, and what to do.
pub(super) fn warn_of_rejection(target: NodeId, suppressed: u64, error: &io::Error) {
    warn!(
        suppressed,
        "node {target:016x} and this node do not accept each other's certificates ({error}). If the \
         cluster's CA was rotated while this node was offline, run `rookery cluster token` on a member and \
         `rookery cluster join` on this node. If the other node has lost its disk, it must rejoin"
    );
}

fn proven(
    shown: Option<&[rustls::pki_types::CertificateDer<'_>]>,
    ready: &Ready,
    side: Side,
) -> Option<Proven> {
    ready.roots.verify(shown?.first()?, side, UnixTime::now())
}

impl Connected for PeerStream {
    type ConnectInfo = Option<Caller>;

    fn connect_info(&self) -> Option<Caller> {
        self.caller
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.link.reader.register(cx.waker());
        if self.link.cut.load(Ordering::Acquire) {
            return Poll::Ready(Ok(()));
        }
        if let Some(unproven) = &mut self.unproven
            && unproven.ends.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Ok(()));
        }
        let read = Pin::new(&mut self.io).poll_read(cx, buf);
        if let Poll::Ready(Err(error)) = &read {
            self.note(error);
        }
        read
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
