//! Runs the clients of one crowd on one thread. They reconnect whenever they are refused or closed, as libraries do.

use std::io::{self, ErrorKind, Read as _};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use cluster_tests::load::frames::lengths;
use cluster_tests::load::{Link, low_priority, own_thread};
use cluster_tests::mqtt::{self, AckKind, Transport, Version};
use mio::{Events, Interest, Poll, Token};
use socket2::SockRef;

use super::packets::{Packets, user_of};
use super::site::{Site, SocketKind, open_socket};
use super::tally::Tally;
use super::workload::Crowd;

const TICK: Duration = Duration::from_millis(10);
/// Connections that may wait for their CONNACK.
const CONNECTING_MAX: usize = 256;
const RECONNECT_BACKOFF: Duration = Duration::from_millis(500);
/// The interval of churn, of steady publishing, and of a slow reader's reads.
const INTERVAL: Duration = Duration::from_millis(300);
const SLOW_READ_BYTES: usize = 1_200;
/// The most that a client reads or queues in one turn.
const TURN_BYTES: usize = 64 << 10;
/// The unsent data that all sockets of a crowd may leave with the kernel. A real device keeps it on its own host; here it
/// would count against the nodes' `net.ipv4.tcp_mem`, at up to 4 MiB per socket.
const UNSENT_BYTES: usize = 64 << 20;

/// When a crowd starts, leaves if it does, and stops.
#[derive(Clone, Copy)]
pub struct Schedule {
    pub begin: Instant,
    pub length: Duration,
}

impl Schedule {
    pub fn at(self, part: f64) -> Instant {
        self.begin + self.length.mul_f64(part)
    }
}

struct Connection {
    link: Link,
    out: Vec<u8>,
    input: Vec<u8>,
    /// The rest of a payload, which is not kept, and the answer that follows it.
    skip: usize,
    answer: Vec<u8>,
    is_readable: bool,
    is_writable: bool,
    is_accepted: bool,
    /// SUBSCRIBEs and UNSUBSCRIBEs without an answer.
    requests: usize,
    in_flight: usize,
    next_tick: Instant,
}

struct Client {
    connection: Option<Connection>,
    /// `None`: it has left.
    connects_at: Option<Instant>,
    sent: usize,
}

/// The choices that are consulted in every turn.
struct Habits {
    reading: &'static str,
    pace: &'static str,
    churn: &'static str,
    /// 0: it does not publish.
    window: usize,
}

struct Driver<'a> {
    crowd: &'a Crowd,
    index: usize,
    target: Transport,
    habits: Habits,
    packets: Packets<'a>,
    poll: Poll,
    buffer: Vec<u8>,
    tally: Tally,
}

/// `index`: its place in the workload.
pub fn run(site: Site<'_>, crowd: &Crowd, index: usize, schedule: Schedule) -> io::Result<Tally> {
    low_priority(own_thread());
    let habits = Habits {
        reading: crowd.choice("reading"),
        pace: crowd.choice("pace"),
        churn: crowd.choice("churn"),
        window: if crowd.choice("publish") == "none" { 0 } else { crowd.number("window") },
    };
    let mut driver = Driver {
        crowd,
        index,
        target: site.target(crowd),
        habits,
        packets: Packets::new(site, crowd, index),
        poll: Poll::new()?,
        buffer: vec![0; TURN_BYTES],
        tally: Tally::default(),
    };
    driver.run(schedule).map(|()| driver.tally)
}

impl Driver<'_> {
    fn run(&mut self, schedule: Schedule) -> io::Result<()> {
        let connects_at = Some(schedule.at(if self.crowd.choice("start") == "late" { 0.35 } else { 0.0 }));
        let mut clients: Vec<_> =
            (0..self.packets.clients).map(|_| Client { connection: None, connects_at, sent: 0 }).collect();
        let (mut events, mut is_busy) = (Events::with_capacity(4_096), false);
        let mut leaves_at = (self.crowd.choice("leave") != "never").then(|| schedule.at(0.7));
        while Instant::now() < schedule.at(1.0) {
            match self.poll.poll(&mut events, Some(if is_busy { Duration::ZERO } else { TICK })) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            for event in &events {
                if let Some(connection) = &mut clients[event.token().0].connection {
                    connection.is_readable |= event.is_readable() || event.is_error();
                    connection.is_writable |= event.is_writable();
                }
            }
            let now = Instant::now();
            if leaves_at.take_if(|at| *at <= now).is_some() {
                self.leave(&mut clients);
            }
            let connections = clients.iter().filter_map(|client| client.connection.as_ref());
            let mut connecting = connections.filter(|connection| !connection.is_accepted).count();
            is_busy = false;
            for (number, client) in clients.iter_mut().enumerate() {
                let is_due = client.connection.is_none() && client.connects_at.is_some_and(|at| at <= now);
                let result = if is_due && connecting < CONNECTING_MAX && Instant::now() < now + INTERVAL {
                    connecting += 1;
                    self.connect(number, now)
                        .map(|connection| client.connection.replace(connection).is_none())
                } else {
                    self.turn(number, client, now)
                };
                match result {
                    Ok(has_more) => is_busy |= has_more,
                    Err(error) => {
                        self.tally.refuse(error);
                        client.connection = None;
                        client.connects_at = client.connects_at.map(|_| now + RECONNECT_BACKOFF);
                    }
                }
            }
        }
        Ok(())
    }

    fn connect(&mut self, number: usize, now: Instant) -> io::Result<Connection> {
        let kind =
            if self.crowd.choice("socket") == "narrow" { SocketKind::Narrow } else { SocketKind::Default };
        let socket = open_socket(self.target, kind)?;
        SockRef::from(&socket).set_tcp_notsent_lowat((UNSENT_BYTES / self.packets.clients) as u32)?;
        let mut link = Link::open(self.target, socket)?;
        self.poll.registry().register(
            link.polled()?,
            Token(number),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        Ok(Connection {
            link,
            out: self.packets.connect(&user_of(self.crowd, self.index, number), number),
            input: Vec::new(),
            skip: 0,
            answer: Vec::new(),
            is_readable: false,
            is_writable: true,
            is_accepted: false,
            requests: 0,
            in_flight: 0,
            next_tick: now + INTERVAL,
        })
    }

    fn leave(&mut self, clients: &mut [Client]) {
        let how = self.crowd.choice("leave");
        for client in clients.iter_mut().step_by(if how == "half" { 2 } else { 1 }) {
            client.connects_at = None;
            let Some(connection) = &mut client.connection else { continue };
            match how {
                "disconnect" => connection.out.extend(mqtt::disconnect(self.packets.version, 0)),
                "will" => connection.out.extend(mqtt::disconnect(self.packets.version, 0x04)),
                "shutdown" => drop(connection.link.tcp().shutdown(Shutdown::Write)),
                _ => client.connection = None,
            }
        }
    }

    /// Returns whether the client could go on at once.
    fn turn(&mut self, number: usize, client: &mut Client, now: Instant) -> io::Result<bool> {
        let Some(connection) = &mut client.connection else { return Ok(false) };
        let is_tick = now >= connection.next_tick;
        if is_tick {
            connection.next_tick = now + INTERVAL;
        }
        let is_settled = connection.is_accepted && connection.requests == 0;
        let read_bytes = match self.habits.reading {
            "stalled" if is_settled => 0,
            "slow" if is_settled => usize::from(is_tick) * SLOW_READ_BYTES,
            _ => TURN_BYTES,
        };
        let mut has_more =
            connection.is_readable && read_bytes > 0 && self.read(number, connection, read_bytes)?;
        let is_active = is_settled && client.connects_at.is_some();
        if is_active && connection.out.is_empty() && !connection.link.waits() {
            match if is_tick { self.habits.churn } else { "none" } {
                "ping" => connection.out.extend([0xc0, 0].repeat(100)),
                how @ ("resubscribe" | "unsubscribe") => {
                    connection.requests +=
                        self.packets.subscribe(number, how == "unsubscribe", &mut connection.out);
                }
                "reconnect" => {
                    client.connection = None;
                    return Ok(true);
                }
                "takeover" => {
                    let mut next = self.connect(number, now)?;
                    next.link.send(&mut next.out)?;
                    *connection = next;
                    return Ok(true);
                }
                _ => {}
            }
            has_more |= self.publish(number, connection, &mut client.sent, is_tick);
        }
        if connection.is_writable && (!connection.out.is_empty() || connection.link.waits()) {
            connection.link.send(&mut connection.out)?;
            connection.is_writable = connection.out.is_empty() && !connection.link.waits();
        }
        Ok(has_more)
    }

    fn publish(
        &mut self,
        number: usize,
        connection: &mut Connection,
        sent: &mut usize,
        is_tick: bool,
    ) -> bool {
        let Habits { pace, window, .. } = self.habits;
        let room = if pace == "steady" && !is_tick { 0 } else { window.saturating_sub(connection.in_flight) };
        for _ in 0..room {
            if connection.out.len() >= TURN_BYTES
                || (pace == "once" && self.packets.has_covered_topics(*sent))
            {
                break;
            }
            self.packets.publish(number, *sent, &mut connection.out);
            connection.in_flight += usize::from(self.packets.qos > 0);
            *sent += 1;
        }
        !connection.out.is_empty()
    }

    /// Returns whether there may be more to read.
    fn read(&mut self, number: usize, connection: &mut Connection, max_bytes: usize) -> io::Result<bool> {
        match connection.link.read(&mut self.buffer[..max_bytes]) {
            Ok(0) => return Err(io::Error::other("connection closed")),
            Ok(length) => connection.input.extend_from_slice(&self.buffer[..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => connection.is_readable = false,
            Err(error) => return Err(error),
        }
        let input = std::mem::take(&mut connection.input);
        let mut rest = &input[..];
        loop {
            let skipped = connection.skip.min(rest.len());
            (rest, connection.skip) = (&rest[skipped..], connection.skip - skipped);
            if connection.skip > 0 {
                break;
            }
            connection.out.append(&mut connection.answer);
            let Some((header, length)) = lengths(rest) else { break };
            if !self.handle(
                number,
                connection,
                rest[0],
                &rest[header..length.min(rest.len())],
                length - header,
            )? {
                break;
            }
            connection.skip = length;
        }
        connection.input = rest.to_vec();
        Ok(connection.is_readable)
    }

    /// `body`: what has arrived of `length` bytes. Returns false if that is too little.
    fn handle(
        &mut self,
        number: usize,
        connection: &mut Connection,
        first: u8,
        body: &[u8],
        length: usize,
    ) -> io::Result<bool> {
        let number_at = |at: usize| Some(u16::from_be_bytes(*body.get(at..)?.first_chunk()?));
        let (kind, id, code) = (first >> 4, number_at(0).unwrap_or(0), body.get(2).copied().unwrap_or(0));
        match kind {
            3 if first & 0x06 == 0 || self.habits.reading == "unacknowledged" => self.tally.received += 1,
            3 => {
                let Some(id) = number_at(0).and_then(|topic| number_at(2 + usize::from(topic))) else {
                    return Ok(false);
                };
                connection.answer =
                    mqtt::ack(if first & 0x02 == 0 { AckKind::PubRec } else { AckKind::PubAck }, id);
                self.tally.received += 1;
            }
            _ if body.len() < length => return Ok(false),
            2 if body[1] != 0 => return Err(io::Error::other(format!("CONNACK {:#04x}", body[1]))),
            2 => {
                connection.is_accepted = true;
                connection.requests += self.packets.subscribe(number, false, &mut connection.out);
                self.tally.accepted += 1;
            }
            5 if code < 0x80 => connection.answer = mqtt::ack(AckKind::PubRel, id),
            4 | 5 | 7 => {
                connection.in_flight = connection.in_flight.saturating_sub(1);
                self.tally.count("PUBACK", code);
            }
            6 => connection.answer = mqtt::ack(AckKind::PubComp, id),
            9 | 11 => {
                connection.requests = connection.requests.saturating_sub(1);
                let has_codes = kind == 9 || self.packets.version == Version::V5;
                self.tally.count("SUBACK", body.last().copied().filter(|_| has_codes).unwrap_or(0));
            }
            14 => return Err(io::Error::other(format!("DISCONNECT {:#04x}", body.first().unwrap_or(&0)))),
            _ => {}
        }
        Ok(true)
    }
}
