//! Makes persistent sessions by the hundred thousand: clients connect, subscribe once and disconnect.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::mqtt::{Options, Packet, Prop, Props, Version, connect, decode, disconnect, prop, subscribe};

/// If no client finishes for this long, the broker has stalled.
const STALL: Duration = Duration::from_secs(30);

/// A range of sessions: number i is the client `<prefix>-<i>`, subscribed to `<prefix>/<i>` at QoS 1.
#[derive(Clone, Debug)]
pub struct Sessions {
    /// Client i connects to broker i, modulo their count.
    pub brokers: Vec<SocketAddr>,
    pub prefix: String,
    /// Session Expiry Interval in seconds; `u32::MAX` for never.
    pub expiry_s: u32,
    /// Clients that work at the same time.
    pub parallel: usize,
}

impl Sessions {
    pub fn client_id(&self, number: usize) -> String {
        format!("{}-{number}", self.prefix)
    }

    pub fn topic(&self, number: usize) -> String {
        format!("{}/{number}", self.prefix)
    }

    pub fn options(&self, number: usize) -> Options {
        let expiry = Props::default().with(prop::SESSION_EXPIRY_S, Prop::U32(self.expiry_s));
        let mut options = Options::v5(&self.client_id(number)).keep_alive_s(0);
        options.clean_start = false;
        options.props = expiry;
        options
    }

    /// Makes the sessions of `numbers`. When it returns, all are subscribed and their clients have disconnected.
    ///
    /// # Errors
    /// When a client is refused, loses its connection too early or gets no answer.
    pub fn make(&self, numbers: Range<usize>) -> io::Result<()> {
        self.make_subscribed(numbers, |number| self.topic(number))
    }

    /// Like [`make`](Self::make), with another filter for each number.
    ///
    /// # Errors
    /// As [`make`](Self::make).
    pub fn make_subscribed(&self, numbers: Range<usize>, filter: impl Fn(usize) -> String) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let filter = &filter;
        let create = |number| async move {
            let created = self.create(number, &filter(number)).await;
            created.map_err(|error| io::Error::other(format!("client {number}: {error}")))
        };
        runtime.block_on(async {
            let mut clients = stream::iter(numbers).map(create).buffer_unordered(self.parallel);
            let stalled = |_| io::Error::other(format!("no client finished in {STALL:?}"));
            while timeout(STALL, clients.try_next()).await.map_err(stalled)??.is_some() {}
            Ok(())
        })
    }

    /// Pipelines CONNECT and SUBSCRIBE, disconnects after SUBACK, and waits until the broker closes the connection.
    async fn create(&self, number: usize, filter: &str) -> io::Result<()> {
        let mut tcp = TcpStream::connect(self.brokers[number % self.brokers.len()]).await?;
        // Close with RST: without TIME_WAIT, the ports suffice for all clients.
        SockRef::from(&tcp).set_linger(Some(Duration::ZERO))?;
        let subscribe = subscribe(Version::V5, 1, &[(filter, 1)], &Props::default());
        tcp.write_all(&[connect(&self.options(number)), subscribe].concat()).await?;
        let (mut received, mut is_subscribed) = (Vec::with_capacity(1024), false);
        while tcp.read_buf(&mut received).await? > 0 {
            while let Some((packet, length)) = decode(Version::V5, &received).map_err(io::Error::other)? {
                received.drain(..length);
                match packet {
                    Packet::ConnAck { code: 0, .. } => {}
                    Packet::SubAck { codes, .. } if codes == [1] => {
                        tcp.write_all(&disconnect(Version::V5, 0)).await?;
                        is_subscribed = true;
                    }
                    other => return Err(io::Error::other(format!("the broker sent {other:?}"))),
                }
            }
        }
        if is_subscribed { Ok(()) } else { Err(io::Error::other("the broker closed the connection")) }
    }
}
