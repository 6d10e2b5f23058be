//! A TCP proxy that counts, throttles and cuts connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};

/// Bytes that may still pass; `None`: any number.
type Budget = Mutex<Option<usize>>;

pub struct Proxy {
    pub address: SocketAddr,
    connections: Arc<AtomicUsize>,
    budget: Arc<Budget>,
}

impl Proxy {
    /// `rate`: bytes per second in each direction.
    pub async fn start(server: SocketAddr, rate: Option<u32>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let proxy = Self { address, connections: Arc::default(), budget: Arc::default() };
        let (connections, budget) = (proxy.connections.clone(), proxy.budget.clone());
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::Relaxed);
                let budget = budget.clone();
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(server).await?;
                    let ((from_client, to_client), (from_server, to_server)) =
                        (client.split(), server.split());
                    let unlimited = Budget::default();
                    tokio::select! {
                        ended = copy(from_client, to_server, rate, &unlimited) => ended,
                        ended = copy(from_server, to_client, rate, &budget) => ended,
                    }
                });
            }
        });
        proxy
    }

    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Closes the connection, once, when the server sends more than this.
    pub fn cut_after(&self, bytes: usize) {
        *self.budget.lock() = Some(bytes);
    }
}

async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    rate: Option<u32>,
    budget: &Budget,
) -> io::Result<()> {
    let mut buffer = [0; 4_096];
    loop {
        let read = from.read(&mut buffer).await?;
        let allowed = {
            let mut budget = budget.lock();
            let allowed = budget.map_or(read, |left| left.min(read));
            *budget = budget.and_then(|left| left.checked_sub(read));
            allowed
        };
        if let Some(rate) = rate {
            tokio::time::sleep(Duration::from_secs(read as u64) / rate).await;
        }
        to.write_all(&buffer[..allowed]).await?;
        if read == 0 || allowed < read {
            return Ok(());
        }
    }
}
