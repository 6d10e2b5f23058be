//! An MQTT client on the simulated network, with the packets of [`cluster_tests::mqtt`].

use std::io;
use std::ops::Range;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use turmoil::net::TcpStream;

use super::actors::Stage;
use super::history::{ConnId, End, Event, History, MessageId, WillInfo};
use super::node;
use super::world::World;
use super::write_log::WriteLog;
use cluster_tests::mqtt::{self, Ack, AckKind, Options, Packet, Publish, Version};

/// A client gives up a connection after waiting this long for an answer.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// Short, so that the broker notices a silent client within three seconds.
pub const SHORT_KEEP_ALIVE_S: u16 = 2;
/// Time from a PINGRESP to the next PINGREQ; other packets do not reset it.
const PING_AFTER: Duration = Duration::from_secs(1);
/// After DISCONNECT, a client waits this long for the end of the stream. A node that cannot commit the release takes
/// longer to close.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(900);

/// How a client ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parting {
    /// With DISCONNECT.
    Polite,
    /// With a DISCONNECT that asks for the will.
    WithWill,
    /// Without DISCONNECT.
    Abrupt,
}

/// A connection after CONNACK.
pub struct Client {
    conn: ConnId,
    node: usize,
    pub session_present: bool,
    stream: TcpStream,
    buf: Vec<u8>,
    writes: WriteLog,
    /// The offsets in the byte stream at which the last packet began and ended.
    last_packet: Range<usize>,
    history: History,
    world: World,
    /// When the last PINGRESP (or the CONNACK) arrived.
    answered: Instant,
    /// When the last packet arrived.
    heard: Instant,
    /// The cluster's clock when the last answered request was sent. The broker still had the connection then.
    alive_ms: u64,
    /// An unanswered PINGREQ, and the cluster's clock when it was sent.
    asked: Option<(Instant, u64)>,
    /// When the last PINGREQ was sent, in simulated time.
    pinged_ms: u64,
}

impl Client {
    /// Connects to a node by its number; `None` if that fails or takes too long.
    pub async fn connect(
        client: &'static str,
        number: usize,
        options: &Options,
        will: Option<WillInfo>,
        stage: &Stage,
    ) -> Option<Self> {
        Self::log_in(client, number, options, will, stage).await.ok()
    }

    /// As [`Self::connect`].
    ///
    /// # Errors
    /// The reason code of the CONNACK, if there was one.
    pub async fn log_in(
        client: &'static str,
        number: usize,
        options: &Options,
        will: Option<WillInfo>,
        stage: &Stage,
    ) -> Result<Self, Option<u8>> {
        let (clock_ms, message_clock_ms) = (stage.world.clock_ms(), stage.world.message_clock_ms());
        let asked =
            Event::Asked { node: number, clean_start: options.clean_start, will, clock_ms, message_clock_ms };
        let conn = stage.history.asked(client, asked);
        let granted = Self::try_connect(conn, number, options, clock_ms, stage);
        match tokio::time::timeout(ANSWER_TIMEOUT, granted).await {
            Ok(Ok(answer)) => answer.map_err(Some),
            _ => Err(None),
        }
    }

    async fn try_connect(
        conn: ConnId,
        number: usize,
        options: &Options,
        asked_clock_ms: u64,
        stage: &Stage,
    ) -> io::Result<Result<Self, u8>> {
        let asked_ms = super::now_ms();
        let mut stream = TcpStream::connect(node::mqtt_address(number)).await?;
        stream.write_all(&mqtt::connect(options)).await?;
        let mut buf = Vec::new();
        let (packet, length) = read(&mut stream, &mut buf).await?;
        match packet {
            Packet::ConnAck { session_present, code: 0, .. } => {
                let Stage { history, world, .. } = stage.clone();
                let (epoch, clock_ms) = (world.epoch(number), world.clock_ms());
                history.note(
                    conn,
                    Event::Connected { node: number, epoch, session_present, asked_ms, clock_ms },
                );
                let (node, answered, alive_ms) = (number, Instant::now(), asked_clock_ms);
                let writes =
                    WriteLog::take(stream.local_addr()?).expect("the node has accepted this connection");
                Ok(Ok(Self {
                    conn,
                    node,
                    session_present,
                    stream,
                    buf,
                    writes,
                    last_packet: 0..length,
                    history,
                    world,
                    answered,
                    heard: answered,
                    alive_ms,
                    asked: None,
                    pinged_ms: 0,
                }))
            }
            Packet::ConnAck { code, .. } => Ok(Err(code)),
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }

    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await
    }

    /// Publishes at QoS 1 and waits for the PUBACK. The client must have no subscription.
    ///
    /// # Errors
    /// When the message is refused or the connection is lost.
    pub async fn publish(&mut self, message: Publish) -> io::Result<()> {
        self.send(&mqtt::publish(Version::V5, &Publish { qos: 1, id: 1, ..message })).await?;
        match self.packet(2 * ANSWER_TIMEOUT).await? {
            Some(Packet::Ack(Ack { kind: AckKind::PubAck, code, .. })) if code < 0x80 => Ok(()),
            other => Err(io::Error::other(format!("{other:?} instead of a PUBACK"))),
        }
    }

    /// When the node wrote the last packet to its socket.
    pub fn written_ms(&self) -> u64 {
        self.writes.written_ms(self.last_packet.start)
    }

    /// Records a delivered message.
    pub fn note_delivered(&self, message: MessageId, qos: u8, dup: bool, new: bool) {
        let clock_ms = self.world.clock_ms();
        self.note(Event::Delivered { message, qos, dup, new, clock_ms });
    }

    pub fn note(&self, event: Event) {
        self.history.note(self.conn, event);
    }

    /// Records a packet that a correct broker does not send, and returns the error that ends the connection.
    pub fn unexpected(&self, packet: &Packet) -> io::Error {
        self.note(Event::Unexpected { packet: format!("{packet:?}") });
        io::Error::other("unexpected packet")
    }

    /// The next packet, or `None` after `limit`. Sends pings meanwhile.
    ///
    /// # Errors
    /// When the connection is lost or the node no longer answers.
    pub async fn packet(&mut self, limit: Duration) -> io::Result<Option<Packet>> {
        let deadline = Instant::now() + limit;
        loop {
            let quiet_at = self.asked.map_or(self.answered + PING_AFTER, |(asked, _)| asked + ANSWER_TIMEOUT);
            tokio::select! {
                biased;
                packet = read(&mut self.stream, &mut self.buf) => match self.hear(packet?) {
                    Packet::PingResp => {
                        self.answered = self.heard;
                        self.alive_ms = self.asked.take().map_or(self.alive_ms, |(_, asked_ms)| asked_ms);
                        if self.world.has_lease(self.node) {
                            self.note(Event::Heard { pinged_ms: self.pinged_ms });
                        }
                    }
                    Packet::Disconnect { code, .. } => {
                        return Err(io::Error::other(format!("disconnected with {code:#04x}")));
                    }
                    packet => return Ok(Some(packet)),
                },
                () = tokio::time::sleep_until(deadline.min(quiet_at)) => {
                    if quiet_at <= Instant::now() {
                        if self.asked.replace((Instant::now(), self.world.clock_ms())).is_some() {
                            return Err(io::ErrorKind::TimedOut.into());
                        }
                        self.pinged_ms = super::now_ms();
                        self.send(&[0xc0, 0]).await?;
                    } else {
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// Stays connected for `duration`, and discards what arrives.
    ///
    /// # Errors
    /// When the connection is lost or the node no longer answers.
    pub async fn idle(&mut self, duration: Duration) -> io::Result<()> {
        let until = Instant::now() + duration;
        while self.packet(until.saturating_duration_since(Instant::now())).await?.is_some() {}
        Ok(())
    }

    /// Stays connected for `duration` unless the connection breaks, then ends it.
    pub async fn idle_then_end(mut self, duration: Duration, parting: Parting) {
        let how = self.idle(duration).await;
        self.end(how.map(|()| parting)).await;
    }

    fn hear(&mut self, (packet, length): (Packet, usize)) -> Packet {
        self.last_packet = self.last_packet.end..self.last_packet.end + length;
        self.heard = Instant::now();
        packet
    }

    /// Time since the last packet.
    pub fn silence(&self) -> Duration {
        self.heard.elapsed()
    }

    /// Ends the connection as decided by the client, or records why it broke.
    pub async fn end(self, how: io::Result<Parting>) {
        match how {
            Ok(Parting::Polite) => self.leave().await,
            Ok(Parting::WithWill) => self.leave_with_will().await,
            Ok(Parting::Abrupt) => self.drop(End::Dropped),
            Err(error) => self.drop(End::Broken(error.to_string())),
        }
    }

    /// Sends DISCONNECT and waits until the broker closes the connection.
    async fn leave(mut self) {
        let before_ms = self.world.clock_ms();
        let end = match tokio::time::timeout(LEAVE_TIMEOUT, self.try_leave()).await {
            Ok(Ok(())) => End::Left,
            _ => End::LeftUnheard,
        };
        self.closed(end, before_ms);
    }

    async fn try_leave(&mut self) -> io::Result<()> {
        self.send(&mqtt::disconnect(Version::V5, 0)).await?;
        loop {
            while let Some((packet, length)) =
                mqtt::decode(Version::V5, &self.buf).map_err(io::Error::other)?
            {
                self.buf.drain(..length);
                if let Packet::Disconnect { code, .. } = packet {
                    // The broker closed first: the link was cut for too long.
                    return Err(io::Error::other(format!("disconnected with {code:#04x}")));
                }
            }
            if self.stream.read_buf(&mut self.buf).await? == 0 {
                return Ok(());
            }
        }
    }

    /// Sends a DISCONNECT that asks for the will, and closes the connection.
    async fn leave_with_will(mut self) {
        const WITH_WILL: u8 = 0x04;
        let before_ms = self.world.clock_ms();
        let end = match self.send(&mqtt::disconnect(Version::V5, WITH_WILL)).await {
            Ok(()) => End::LeftWithWill,
            Err(error) => End::Broken(error.to_string()),
        };
        self.closed(end, before_ms);
    }

    /// Drops the connection without DISCONNECT and records `end`.
    fn drop(self, end: End) {
        let before_ms = self.world.clock_ms();
        self.closed(end, before_ms);
    }

    fn closed(self, end: End, before_ms: u64) {
        let clock_ms = (before_ms, self.world.clock_ms());
        self.note(Event::Closed { end, alive_ms: self.alive_ms, clock_ms });
    }
}

/// The next complete packet and its length. Cancel safe: what was read stays in `buf`.
async fn read(stream: &mut TcpStream, buf: &mut Vec<u8>) -> io::Result<(Packet, usize)> {
    loop {
        if let Some((packet, length)) = mqtt::decode(Version::V5, buf).map_err(io::Error::other)? {
            buf.drain(..length);
            return Ok((packet, length));
        }
        if stream.read_buf(buf).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
