//! Serves the API over TCP and over the node's Unix socket.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use broker::audit::Refusals;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use net::{Acceptor, Metric};
use parking_lot::Mutex;
use server::Node;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;
use tracing::warn;
use util::env;

use super::caller::Via;
use super::socket::AdminSocket;
use super::visitors::{AddressLimits, LimitedConnection};

/// Most TCP connections at a time; further ones wait. The Unix socket has no limit.
pub(super) const CONNECTIONS_MAX: usize = 1_000;
/// Maximum size of a request's head: 64 KiB of header fields, as on a WebSocket listener, and a URL as long.
const HEAD_MAX_BYTES: usize = 128 << 10;
/// Maximum number of header fields, as on a WebSocket listener.
const HEADERS_MAX: usize = 124;
/// How long to wait for the headers of the next request.
const REQUEST_WITHIN: Duration = Duration::from_secs(30);
/// How long a TLS handshake may take.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// A client that reads nothing of a response for this long is disconnected.
const READ_STALL_MAX: Duration = Duration::from_secs(30);
/// How long running requests may take once the node stops.
const DRAIN: Duration = Duration::from_secs(2);
/// Pause after `accept` has failed, for example for want of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Counts a TCP connection against the limits. Every request has it as an extension; what outlives the
/// HTTP of a connection keeps it.
#[derive(Clone)]
pub(super) struct ConnectionPermit(
    #[expect(dead_code, reason = "it counts until it is dropped")]
    Arc<(LimitedConnection, OwnedSemaphorePermit)>,
);

/// The listening sockets of the API.
pub struct ApiSockets {
    pub tcp: TcpListener,
    /// `None`: the API is not encrypted.
    pub tls: Option<Arc<Acceptor>>,
    pub socket: AdminSocket,
}

/// The router that answers requests. It can be replaced while connections stay open. Requests wait until there is one.
#[derive(Clone, Default)]
pub struct SharedRouter {
    router: Arc<watch::Sender<Option<Router>>>,
    pub(super) refusals: Arc<ConnectionRefusals>,
}

/// Logs and counts the clients that are refused before their request reaches the router.
#[derive(Default)]
pub(super) struct ConnectionRefusals {
    node: Mutex<Weak<Node>>,
    log: Refusals,
}

impl ConnectionRefusals {
    pub fn count_on(&self, node: &Arc<Node>) {
        *self.node.lock() = Arc::downgrade(node);
    }

    fn note(&self, address: IpAddr, metric: Metric, reason: &str) {
        let node = self.node.lock().upgrade();
        // Before the node exists, only the log line is kept.
        let events = node.as_ref().map(|node| node.events().clone()).unwrap_or_default();
        self.log.note_request(&events, address, None, "", reason);
        if let Some(context) = node.as_ref().and_then(|node| node.mqtt().context()) {
            context.counters.increment(metric);
        }
    }
}

impl SharedRouter {
    pub fn put(&self, router: Router) {
        self.router.send_replace(Some(router));
    }

    async fn answer(self, request: Request<Body>) -> Result<Response, Infallible> {
        let mut routers = self.router.subscribe();
        let router = routers.wait_for(Option::is_some).await.ok().and_then(|router| router.clone());
        router.unwrap_or_default().oneshot(request).await
    }
}

/// Serves until `shutdown` completes, then gives running requests a moment to finish.
pub async fn serve(sockets: ApiSockets, answering: SharedRouter, shutdown: impl Future<Output = ()>) {
    let visits = Connections { answering, stop: watch::channel(false).0 };
    tokio::select! {
        () = shutdown => {}
        () = over_tcp(&sockets.tcp, sockets.tls.as_ref(), &visits) => {}
        () = over_socket(&sockets.socket, &visits) => {}
    }
    drop(sockets);
    visits.stop.send_replace(true);
    // Connections that are still open end with the process.
    let _ = tokio::time::timeout(DRAIN, visits.stop.closed()).await;
}

async fn over_tcp(listener: &TcpListener, tls: Option<&Arc<Acceptor>>, visits: &Connections) {
    let (room, visitors) = (Arc::new(Semaphore::new(CONNECTIONS_MAX)), AddressLimits::default());
    loop {
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        let Some((tcp, from)) = accepted(listener.accept().await).await else { continue };
        let Some(visitor) = visitors.enter(from.ip()) else {
            let reason = "too many connections from this address";
            visits.answering.refusals.note(from.ip(), Metric::SocketsRefused, reason);
            continue;
        };
        // If the system does not support this, a stalled connection stays until the client closes it.
        let _ = SockRef::from(&tcp).set_tcp_user_timeout(Some(READ_STALL_MAX));
        let handshake_after = tls.map(|_| visitor.handshake_after());
        let visit = visits.begin(Via::Tcp(from), Some(ConnectionPermit(Arc::new((visitor, permit)))));
        let acceptor = tls.map(|tls| TlsAcceptor::from(tls.config()));
        env::spawn(async move {
            match acceptor {
                None => visit.serve(tcp).await,
                Some(acceptor) => {
                    tokio::time::sleep(handshake_after.unwrap_or_default()).await;
                    let handshake = tokio::time::timeout(HANDSHAKE_WITHIN, acceptor.accept(tcp));
                    if let Ok(Ok(stream)) = handshake.await {
                        visit.serve(stream).await;
                    }
                }
            }
        });
    }
}

async fn over_socket(socket: &AdminSocket, visits: &Connections) {
    loop {
        let Some((stream, _)) = accepted(socket.listener.accept().await).await else { continue };
        let Ok(peer) = stream.peer_cred() else { continue };
        env::spawn(visits.begin(Via::Socket { uid: peer.uid() }, None).serve(stream));
    }
}

async fn accepted<T>(connection: io::Result<T>) -> Option<T> {
    match connection {
        Ok(connection) => Some(connection),
        Err(error) => {
            let is_theirs =
                matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset);
            if !is_theirs {
                warn!(%error, "cannot accept a connection to the HTTP API");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            None
        }
    }
}

struct Connections {
    answering: SharedRouter,
    /// Each connection holds a receiver: `closed` completes when all connections have ended.
    stop: watch::Sender<bool>,
}

/// One connection.
struct Connection {
    answering: SharedRouter,
    via: Via,
    place: Option<ConnectionPermit>,
    stop: watch::Receiver<bool>,
}

impl Connections {
    fn begin(&self, via: Via, place: Option<ConnectionPermit>) -> Connection {
        Connection { answering: self.answering.clone(), via, place, stop: self.stop.subscribe() }
    }
}

impl Connection {
    async fn serve(mut self, io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let (via, place, answering) = (self.via, self.place, self.answering);
        let refusals = answering.refusals.clone();
        let service = tower::service_fn(move |request: Request<Incoming>| {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(via);
            if let Some(place) = &place {
                request.extensions_mut().insert(place.clone());
            }
            answering.clone().answer(request)
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(REQUEST_WITHIN);
        http.max_buf_size(HEAD_MAX_BYTES).max_headers(HEADERS_MAX);
        let connection = http.serve_connection(TokioIo::new(io), TowerToHyperService::new(service));
        // One that becomes a WebSocket ends here, and lives on in `mqtt.rs`.
        let mut connection = pin!(connection.with_upgrades());
        tokio::select! {
            ended = connection.as_mut() => {
                // A client that disconnected is not an error.
                if let (Err(error), Via::Tcp(from)) = (ended, via) && error.is_parse() {
                    refusals.note(from.ip(), Metric::RequestsRefused, &error.to_string());
                }
                return;
            }
            _ = self.stop.wait_for(|stop| *stop) => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn serving_ends_on_request() {
        let dir = tempfile::tempdir().expect("a directory");
        let tcp = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let socket = AdminSocket::bind(&dir.path().join("api.sock")).expect("bound");
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let serving = serve(ApiSockets { tcp, tls: None, socket }, SharedRouter::default(), async {
            let _ = stopped.await;
        });
        let serving = env::spawn(serving);
        drop(stop);
        serving.await.expect("no panic");
    }
}
