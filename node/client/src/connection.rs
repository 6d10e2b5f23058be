//! A client's connection after its log-in.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::BytesMut;
use mqtt::{
    ConnAck, Connect, Disconnect, Packet, QoS, ReasonCode, SubOptions, SubscribeFilter, UserProperties,
    Version, decode_from_server, encode,
};
use tokio::net::TcpStream;
use tokio::time::timeout_at;
use util::env::{self, Instant};
use zeroize::Zeroizing;

use super::wire::MAX_PACKET;
use super::{Duplex, Error, Kind, Target, Wire};

const REASON_CHARS_MAX: usize = 400;

/// How long the broker may take to close after DISCONNECT.
const CLOSE_GRACE: Duration = Duration::from_secs(2);
/// What brokers before 5.0 answer to a CONNECT of 5.0, in the form of their own version.
const OLD_BROKER: [u8; 4] = [0x20, 2, 0, 1];

/// What a client says when it connects: a CONNECT that can be sent again.
#[derive(Clone)]
pub struct Login {
    version: Version,
    keep_alive_s: u16,
    /// The largest packet that the broker may send, bytes.
    largest: u32,
    packet: Zeroizing<Vec<u8>>,
}

impl Login {
    /// # Errors
    /// A text is too long.
    pub fn new(connect: &Connect<'_>) -> Result<Self, Error> {
        let mut packet = Zeroizing::new(Vec::new());
        encode::connect(&mut packet, connect)?;
        Ok(Self {
            version: connect.version,
            keep_alive_s: connect.keep_alive_s,
            largest: connect.maximum_packet_size.unwrap_or(MAX_PACKET),
            packet,
        })
    }

    /// Connects to a broker and logs in. The caller limits the time.
    ///
    /// # Errors
    /// There is no connection, or the broker refuses it.
    pub async fn open(&self, target: &Target) -> Result<Connection, Error> {
        self.begin(target.dial().await?, target).await
    }

    /// Logs in over a connection to the broker that the caller has opened.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub async fn over(&self, stream: TcpStream, target: &Target) -> Result<Connection, Error> {
        self.begin(target.secure(stream).await?, target).await
    }

    async fn begin(&self, stream: Box<dyn Duplex>, target: &Target) -> Result<Connection, Error> {
        let mut wire = Wire::over(stream, target).await?;
        wire.largest = self.largest;
        wire.send(&self.packet).await?;
        let packet = wire.receive().await?;
        let refused = |reason| Err(Error::refused("the broker refused the connection", reason));
        if self.version == Version::V5 && *packet == OLD_BROKER {
            return refused(ReasonCode::UnsupportedProtocolVersion);
        }
        if packet.starts_with(&TLS_ALERT) {
            return Err(Error::new(Kind::Protocol, "the port expects TLS: use mqtts://"));
        }
        match decode_from_server(&packet, self.version)? {
            Packet::ConnAck(ack) if ack.reason.is_error() => refused(ack.reason),
            Packet::ConnAck(ack) => Ok(Connection {
                wire,
                version: self.version,
                session_present: ack.session_present,
                limits: Limits::of(&ack, self.version),
                connack: packet.clone(),
                ping_after: ping_after(ack.server_keep_alive_s.unwrap_or(self.keep_alive_s)),
                sent_at: env::now(),
                awaits_pong: false,
                last_id: 0,
                early: VecDeque::new(),
            }),
            other => Err(unexpected(&other)),
        }
    }
}

/// The start of the record with which a TLS server answers plaintext.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// Half of the time in which the client must send something. Without such a time it sends something now and then.
fn ping_after(keep_alive_s: u16) -> Duration {
    Duration::from_secs(if keep_alive_s == 0 { u16::MAX } else { keep_alive_s }.into()) / 2
}

/// Messages that may wait for their acknowledgement if the broker does not tell: mosquitto ends the connection at one more.
const RECEIVE_MAXIMUM_V3: u16 = 20;

/// What the broker takes. Before 5.0 it does not tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Messages above QoS 0 that may wait for their acknowledgement.
    pub receive_maximum: u16,
    /// Bytes of a whole packet.
    pub maximum_packet_size: u32,
    pub maximum_qos: QoS,
    pub retain_available: bool,
    pub topic_alias_maximum: u16,
}

impl Limits {
    fn of(ack: &ConnAck<'_>, version: Version) -> Self {
        Self {
            receive_maximum: if version == Version::V5 { ack.receive_maximum } else { RECEIVE_MAXIMUM_V3 },
            maximum_packet_size: ack.maximum_packet_size.unwrap_or(MAX_PACKET),
            maximum_qos: ack.maximum_qos,
            retain_available: ack.retain_available,
            topic_alias_maximum: ack.topic_alias_maximum,
        }
    }
}

/// An open connection.
pub struct Connection {
    pub(super) wire: Wire,
    pub(super) version: Version,
    /// The broker has the session of an earlier connection.
    pub session_present: bool,
    pub limits: Limits,
    connack: BytesMut,
    ping_after: Duration,
    sent_at: Instant,
    awaits_pong: bool,
    /// The last packet id. A connection that goes on with the handshakes of an earlier one goes on with its ids.
    pub last_id: u16,
    /// Packets of a resumed session that arrived before the SUBACK; the broker's send window bounds them.
    early: VecDeque<BytesMut>,
}

impl Connection {
    /// The user properties of the CONNACK.
    pub fn user_properties(&self) -> UserProperties<'_> {
        match decode_from_server(&self.connack, self.version) {
            Ok(Packet::ConnAck(ack)) => ack.user_properties,
            _ => UserProperties::NONE,
        }
    }

    /// # Errors
    /// The connection breaks.
    pub async fn send(&mut self, packets: &[u8]) -> Result<(), Error> {
        self.wire.send(packets).await?;
        self.sent_at = env::now();
        Ok(())
    }

    /// The next packet. Dropping the future loses nothing.
    ///
    /// # Errors
    /// The connection breaks, or the broker sends no MQTT.
    pub async fn receive(&mut self) -> Result<BytesMut, Error> {
        match self.early.pop_front() {
            Some(packet) => Ok(packet),
            None => self.wire.receive().await,
        }
    }

    /// Bytes that were read and not yet returned. They grow while a large packet arrives.
    pub fn buffered(&self) -> usize {
        self.wire.received.len()
    }

    /// The longest time that the client may go without sending, for callers that send their own pings.
    pub fn ping_interval(&self) -> Duration {
        self.ping_after
    }

    /// The next packet. Sends pings meanwhile, and takes the answers to them.
    ///
    /// # Errors
    /// The connection breaks, or the broker does not answer.
    pub async fn next(&mut self) -> Result<BytesMut, Error> {
        loop {
            let packet = self.receive_or_ping().await?;
            if let Some(packet) = self.tend(packet).await? {
                return Ok(packet);
            }
        }
    }

    /// The next packet; `None`: it is time for a ping. Dropping the future loses nothing.
    async fn receive_or_ping(&mut self) -> Result<Option<BytesMut>, Error> {
        let ping_at = self.sent_at + self.ping_after;
        timeout_at(ping_at, self.receive()).await.ok().transpose()
    }

    /// Sends pings and takes the answers to them. Returns other packets.
    async fn tend(&mut self, packet: Option<BytesMut>) -> Result<Option<BytesMut>, Error> {
        let Some(packet) = packet else {
            if self.awaits_pong {
                return Err(silent());
            }
            let mut out = Vec::new();
            encode::pingreq(&mut out);
            self.awaits_pong = true;
            self.send(&out).await?;
            return Ok(None);
        };
        self.awaits_pong = false;
        let is_pong = matches!(decode_from_server(&packet, self.version)?, Packet::PingResp);
        Ok((!is_pong).then_some(packet))
    }

    pub(super) fn packet_id(&mut self) -> u16 {
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        self.last_id
    }

    /// Returns when the broker has granted all `filters`. The caller limits the time.
    ///
    /// # Errors
    /// The broker refuses one of them, or the connection ends.
    pub async fn subscribe(&mut self, filters: &[impl AsRef<str>], options: SubOptions) -> Result<(), Error> {
        let id = self.packet_id();
        let items: Vec<_> =
            filters.iter().map(|filter| SubscribeFilter { filter: filter.as_ref(), options }).collect();
        let mut out = Vec::new();
        encode::subscribe(&mut out, self.version, id, 0, &items)?;
        self.send(&out).await?;
        loop {
            let packet = self.wire.receive().await?;
            match decode_from_server(&packet, self.version)? {
                Packet::SubAck(ack) if ack.packet_id == id => {
                    let failed = ack.codes.iter().zip(filters).find(|(code, _)| code.is_error());
                    return match failed {
                        Some((code, filter)) => {
                            let why = ack.reason_string.map(|why| format!(" ({})", printable(why)));
                            let what =
                                format!("the broker refused {}{}", filter.as_ref(), why.unwrap_or_default());
                            Err(Error::refused(what, code))
                        }
                        None => Ok(()),
                    };
                }
                Packet::Publish(_) | Packet::PubRel(_) => {}
                other => return Err(unexpected(&other)),
            }
            self.early.push_back(packet);
        }
    }

    /// Sends DISCONNECT and closes the connection.
    ///
    /// # Errors
    /// The connection was broken.
    pub async fn disconnect(mut self) -> Result<(), Error> {
        let mut out = Vec::new();
        if self.version == Version::V5 {
            // Without strings it always fits.
            let _ = encode::disconnect(&mut out, &Disconnect::default(), u32::MAX);
        } else {
            encode::disconnect_v3(&mut out);
        }
        self.wire.send(&out).await?;
        self.wire.close(CLOSE_GRACE).await;
        Ok(())
    }
}

pub(super) fn silent() -> Error {
    Error::new(Kind::TimedOut, "the broker stopped responding")
}

/// The error for a packet that must not come now: the broker ends the connection, or breaks the protocol.
pub fn unexpected(packet: &Packet<'_>) -> Error {
    match packet {
        Packet::Disconnect(packet) => Error::refused("the broker closed the connection", packet.reason),
        other => Error::new(Kind::Protocol, format!("the broker sent an unexpected {}", other.name())),
    }
}

/// A Reason String for a terminal or a log line.
fn printable(text: &str) -> String {
    text.chars().take(REASON_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
