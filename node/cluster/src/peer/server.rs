//! The peer listener.

use std::future::Future;
use std::io;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tracing::{debug, warn};
use util::rate_limit::RateLimit;

use super::channel::{CONNECTION_WINDOW_BYTES, KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES};
use super::connection::PeerStream;
use super::handshakes::PendingHandshakes;
use super::keyring::Keyring;

/// Streams that may be open on one peer connection.
const MAX_STREAMS: u32 = 1024;
/// After how much silence a connection is checked from this side. The node that has opened it notices much earlier that
/// it is dead, and replaces it.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after a connection could not be accepted, as when descriptors have run out.
const ACCEPT_PAUSE_MS: u64 = 20;
const ACCEPT_LOG_INTERVAL_MS: u64 = 10_000;

/// Serves `routes` to the connections of `incoming` until `stop` resolves.
///
/// # Errors
/// `incoming` failed.
pub async fn serve<I, IO, E>(
    routes: Routes,
    incoming: I,
    stop: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error>
where
    I: Stream<Item = Result<IO, E>>,
    IO: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    builder().add_routes(routes).serve_with_incoming_shutdown(incoming, stop).await
}

/// A server with the settings of peer connections.
pub(super) fn builder() -> Server {
    Server::builder()
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(MAX_STREAMS)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}

/// The encrypted connections that arrive at `listener`. Failures to accept one are logged, and do not end the stream.
/// Connections that do not complete the handshake are closed.
pub fn incoming(
    listener: TcpListener,
    keyring: Keyring,
) -> impl Stream<Item = io::Result<PeerStream>> + Send {
    let log = RateLimit::new(ACCEPT_LOG_INTERVAL_MS);
    // The list of handshakes has a timer, so it is created when the stream is polled.
    let begun = (listener, log, None);
    stream::unfold(begun, move |(listener, log, greeting)| {
        let mut greeting = greeting.unwrap_or_else(|| PendingHandshakes::new(keyring.clone()));
        async move {
            loop {
                let accepted = tokio::select! {
                    accepted = listener.accept() => accepted,
                    connection = greeting.next() => return Some((Ok(connection), (listener, log, Some(greeting)))),
                };
                match accepted {
                    Ok((connection, from)) => match connection.set_nodelay(true) {
                        Ok(()) => greeting.push(connection, from),
                        Err(e) => debug!("connection from {from} ended immediately: {e}"),
                    },
                    Err(e) => {
                        if let Some(suppressed) = log.permit() {
                            warn!(suppressed, "cannot accept a peer connection: {e}");
                        }
                        tokio::time::sleep(Duration::from_millis(ACCEPT_PAUSE_MS)).await;
                    }
                }
            }
        }
    })
}

/// Accepts nothing from `incoming` while `paused` is true. New connections wait.
pub fn pausable<S: Stream + Send>(
    incoming: S,
    paused: watch::Receiver<bool>,
) -> impl Stream<Item = S::Item> + Send
where
    S::Item: Send,
{
    async fn until(paused: &mut watch::Receiver<bool>, wanted: bool) {
        if paused.wait_for(|paused| *paused == wanted).await.is_err() {
            // Nobody can change it any more.
            std::future::pending().await
        }
    }
    stream::unfold((Box::pin(incoming), paused), |(mut incoming, mut paused)| async move {
        loop {
            until(&mut paused, false).await;
            tokio::select! {
                next = incoming.next() => return next.map(|next| (next, (incoming, paused))),
                () = until(&mut paused, true) => {}
            }
        }
    })
}

/// Binds the peer listener. A name is resolved, and the first address that works is used.
///
/// # Errors
/// No address could be bound.
pub async fn listen(addr: &str) -> io::Result<TcpListener> {
    TcpListener::bind(addr).await
}
