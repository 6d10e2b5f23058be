//! A TCP proxy that adds latency in front of a server, without limiting the bandwidth.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, watch};

use super::links::{LinkState, forward};

/// Forwards connections until it is dropped. The TCP handshake is not delayed.
#[derive(Debug)]
pub struct DelayProxy {
    address: SocketAddr,
    server: watch::Sender<SocketAddr>,
    link: watch::Sender<LinkState>,
    _runtime: Runtime,
}

impl DelayProxy {
    /// # Errors
    /// When there is no free port.
    pub fn start(server: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let address = listener.local_addr()?;
        let link = watch::Sender::new(LinkState { delay: round_trip / 2, ..LinkState::default() });
        let state = link.subscribe();
        let (server, current_server) = watch::channel(server);
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = *current_server.borrow();
                // Unbounded: a pipeline of small writes would exhaust any fixed number of chunks within the delay.
                tokio::spawn(forward(client, server, [state.clone(), state.clone()], Semaphore::MAX_PERMITS));
            }
        });
        Ok(DelayProxy { address, server, link, _runtime: runtime })
    }

    /// A cut link carries nothing, and closes no connection.
    pub fn set_cut(&self, is_cut: bool) {
        self.link.send_modify(|link| link.open = !is_cut);
    }

    /// Forwards new connections to another server.
    pub fn redirect(&self, server: SocketAddr) {
        self.server.send_replace(server);
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}
