//! Clients that send prebuilt packets as fast as a node takes them. Unlike those in `load`, they log in, count refusals
//! instead of failing, and give up at a deadline.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::load::frames::packet_length;
use crate::mqtt::{self, Options, Packet, Props, Publish, Version};
use crate::report::thousands;
use crate::wait;

/// How often a blocked client checks its deadline, and how long a refused one waits.
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Accepted messages or filters, and refusals by reason.
#[derive(Default)]
pub struct Tally {
    pub accepted: u64,
    refusals: BTreeMap<String, u64>,
}

impl Tally {
    pub fn refuse(&mut self, reason: impl Display) {
        *self.refusals.entry(reason.to_string()).or_default() += 1;
    }

    pub fn count(&mut self, packet: &str, code: u8) {
        match code {
            ..0x80 => self.accepted += 1,
            _ => self.refuse(format_args!("{packet} {code:#04x}")),
        }
    }

    /// Counts a failed connection. Reaching the deadline is not a refusal.
    pub fn fail(&mut self, error: &io::Error) {
        if error.kind() != ErrorKind::TimedOut {
            self.refuse(error);
        }
    }

    pub fn refused(&self) -> u64 {
        self.refusals.values().sum()
    }

    /// For the preparation of a workload, which must be accepted in full.
    pub fn require(&self, what: &str, expected: usize) -> io::Result<()> {
        if self.accepted == expected as u64 {
            return Ok(());
        }
        Err(io::Error::other(format!("of {expected} {what}: {self}")))
    }
}

impl Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} accepted", thousands(self.accepted))?;
        if self.refusals.is_empty() {
            return f.write_str(", none refused");
        }
        self.refusals.iter().try_for_each(|(reason, count)| write!(f, ", {} × {reason}", thousands(*count)))
    }
}

/// Packets that are sent together, each of which is answered.
pub struct Batch {
    bytes: Vec<u8>,
    packets: usize,
}

impl Batch {
    /// QoS 1 publishes; at most the node's Receive Maximum.
    pub fn publish(messages: impl IntoIterator<Item = Publish>) -> Self {
        let mut batch = Batch { bytes: Vec::new(), packets: 0 };
        for (id, message) in (1..).zip(messages) {
            batch.bytes.extend_from_slice(&mqtt::publish(Version::V5, &Publish { id, qos: 1, ..message }));
            batch.packets += 1;
        }
        batch
    }

    /// One SUBSCRIBE at QoS 1.
    pub fn subscribe(filters: &[String]) -> Self {
        let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), 1)).collect();
        Batch { bytes: mqtt::subscribe(Version::V5, 1, &filters, &Props::default()), packets: 1 }
    }
}

pub fn message(topic: impl Into<String>, payload_bytes: usize) -> Publish {
    Publish { topic: topic.into(), payload: vec![b'.'; payload_bytes], ..Publish::default() }
}

pub struct Connection {
    pub tcp: TcpStream,
    input: Vec<u8>,
}

/// Whether a read or write only has to be tried again.
pub fn is_pending(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

fn check(deadline: Instant) -> io::Result<()> {
    if Instant::now() < deadline { Ok(()) } else { Err(ErrorKind::TimedOut.into()) }
}

impl Connection {
    /// Sends CONNECT without waiting for the answer.
    pub fn dial(at: SocketAddr, options: &Options) -> io::Result<Self> {
        Self::dial_with(Socket::new(Domain::IPV4, Type::STREAM, None)?, at, options)
    }

    pub fn dial_with(socket: Socket, at: SocketAddr, options: &Options) -> io::Result<Self> {
        // Close with RST: without TIME_WAIT, the ports suffice for all clients.
        socket.set_linger(Some(Duration::ZERO))?;
        socket.set_tcp_nodelay(true)?;
        socket.connect_timeout(&at.into(), CONNECT_TIMEOUT)?;
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        socket.set_write_timeout(Some(POLL_INTERVAL))?;
        let mut tcp = TcpStream::from(socket);
        tcp.write_all(&mqtt::connect(options))?;
        Ok(Connection { tcp, input: Vec::new() })
    }

    pub fn send(&mut self, batch: &Batch, deadline: Instant) -> io::Result<()> {
        let mut rest = &batch.bytes[..];
        while !rest.is_empty() {
            check(deadline)?;
            match self.tcp.write(rest) {
                Ok(written) => rest = &rest[written..],
                Err(error) if is_pending(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads once, tallies the answers, and returns the number of packets. A delivery counts as accepted.
    pub fn read(&mut self, tally: &mut Tally) -> io::Result<usize> {
        let mut chunk = [0; 16 << 10];
        match self.tcp.read(&mut chunk) {
            Ok(0) => return Err(io::Error::other("connection closed")),
            Ok(length) => self.input.extend_from_slice(&chunk[..length]),
            Err(error) if is_pending(&error) => return Ok(0),
            Err(error) => return Err(error),
        }
        let (mut rest, mut packets) = (&self.input[..], 0);
        while let Some((packet, after)) = packet_length(rest).and_then(|length| rest.split_at_checked(length))
        {
            (rest, packets) = (after, packets + 1);
            // The frequent packets are not decoded: a PUBACK without a reason code, and a PUBLISH.
            if matches!(packet, [0x40, 2, ..] | [0x30..0x40, ..]) {
                tally.accepted += 1;
                continue;
            }
            match mqtt::decode(Version::V5, packet).map_err(io::Error::other)?.map(|(packet, _)| packet) {
                Some(Packet::ConnAck { code: 0, .. }) => {}
                Some(Packet::Ack(ack)) => tally.count("PUBACK", ack.code),
                Some(Packet::SubAck { codes, .. }) => {
                    codes.iter().for_each(|code| tally.count("SUBACK", *code))
                }
                Some(Packet::ConnAck { code, .. }) => {
                    return Err(io::Error::other(format!("CONNACK {code:#04x}")));
                }
                Some(Packet::Disconnect { code, .. }) => {
                    return Err(io::Error::other(format!("DISCONNECT {code:#04x}")));
                }
                other => return Err(io::Error::other(format!("unexpected {other:?}"))),
            }
        }
        let consumed = self.input.len() - rest.len();
        self.input.drain(..consumed);
        Ok(packets)
    }

    fn await_packets(&mut self, mut count: usize, deadline: Instant, tally: &mut Tally) -> io::Result<()> {
        while count > 0 {
            check(deadline)?;
            count = count.saturating_sub(self.read(tally)?);
        }
        Ok(())
    }
}

/// Connects clients, a hundred at a time, each with an optional request. Returns the connections that were answered.
pub fn connect_all(
    at: SocketAddr,
    clients: impl Iterator<Item = (Options, Option<Batch>)>,
    deadline: Instant,
    tally: &mut Tally,
) -> Vec<Connection> {
    const PARALLEL: usize = 100;
    let (mut clients, mut connected) = (clients.peekable(), Vec::new());
    while clients.peek().is_some() && Instant::now() < deadline {
        let dial = |(options, request): (Options, Option<Batch>)| {
            let mut connection = Connection::dial(at, &options)?;
            request.iter().try_for_each(|request| connection.send(request, deadline))?;
            Ok((connection, 1 + request.map_or(0, |request| request.packets)))
        };
        let dialed: Vec<io::Result<_>> = clients.by_ref().take(PARALLEL).map(dial).collect();
        for result in dialed {
            let answered = result.and_then(|(mut connection, packets)| {
                connection.await_packets(packets, deadline, tally).map(|()| connection)
            });
            match answered {
                Ok(connection) => connected.push(connection),
                Err(error) => tally.fail(&error),
            }
        }
    }
    connected
}

/// One client that reconnects when it has to, and backs off only briefly when it is refused.
pub struct Sender {
    at: SocketAddr,
    options: Options,
    connection: Option<Connection>,
    pub tally: Tally,
}

impl Sender {
    pub fn new(at: SocketAddr, options: Options) -> Self {
        Sender { at, options, connection: None, tally: Tally::default() }
    }

    /// Sends a batch and waits for its answers.
    pub fn send(&mut self, batch: &Batch, deadline: Instant) {
        let before = self.tally.accepted;
        if let Err(error) = self.try_send(batch, deadline) {
            self.tally.fail(&error);
        }
        if self.tally.accepted == before && Instant::now() < deadline {
            wait::pass(POLL_INTERVAL);
        }
    }

    fn try_send(&mut self, batch: &Batch, deadline: Instant) -> io::Result<()> {
        check(deadline)?;
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let mut connection = Connection::dial(self.at, &self.options)?;
                connection.await_packets(1, deadline, &mut self.tally)?;
                connection
            }
        };
        connection.send(batch, deadline)?;
        connection.await_packets(batch.packets, deadline, &mut self.tally)?;
        self.connection = Some(connection);
        Ok(())
    }

    /// Sends the batches in turn until the deadline, each at least `interval` after the previous one.
    pub fn repeat(mut self, batches: &[Batch], interval: Duration, deadline: Instant) -> Tally {
        for batch in batches.iter().cycle().take_while(|_| Instant::now() < deadline) {
            let start = Instant::now();
            self.send(batch, deadline);
            wait::pass(interval.saturating_sub(start.elapsed()));
        }
        self.tally
    }
}
