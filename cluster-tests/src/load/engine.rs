//! The loop that drives all connections of a measurement.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};

use util::histogram::Histogram;

use super::frames::{
    Frame, Stamp, Template, connect_frame, connect_persistent_frame, split, subscribe_frame,
};
use super::idle::open;
use super::link::Link;
use super::{Job, Measured, Shape, Subscribed, WARM_UP, cpu_seconds};

/// Without a delivery for this long, a message was lost and the loop has stalled.
const STALL: Duration = Duration::from_secs(5);

const READ_BUFFER: usize = 256 * 1024;

/// How often a steady rate is checked, at least.
const TICK: Duration = Duration::from_millis(1);
const IDLE: Duration = Duration::from_millis(100);

/// Handshakes in flight at a time.
const BATCH: usize = 64;

const DISCONNECT: [u8; 2] = [0xE0, 0];
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;

struct Conn {
    link: Link,
    /// The beginning of an incomplete frame.
    partial: Vec<u8>,
    out: Vec<u8>,
    dirty: bool,
}

impl Conn {
    /// Whether something waits until the socket is writable.
    fn waits(&self) -> bool {
        !self.out.is_empty() || self.link.waits()
    }
}

struct Publisher {
    conn: usize,
    template: Template,
    sent: u64,
    acked: u64,
    delivered: u64,
    /// While subscribers are away: when the unacknowledged messages were sent.
    sent_us: VecDeque<u64>,
}

struct Engine {
    job: Job,
    poll: Poll,
    conns: Vec<Conn>,
    publishers: Vec<Publisher>,
    /// Connections with data to write.
    dirty: Vec<usize>,
    /// Publishers that may have room in their window.
    ready: Vec<usize>,
    /// Fan-out: outstanding copies of each message in flight, oldest first.
    copies: VecDeque<u64>,
    start: Instant,
    now_us: u64,
    /// At a steady rate, messages sent so far.
    sent: usize,
    delivered: u64,
    latency: Histogram,
}

/// Connects, subscribes and measures.
///
/// # Errors
/// When the broker refuses a client, closes a connection or loses a message.
pub fn run(job: &Job) -> io::Result<Measured> {
    let mut engine = Engine::new(job.clone())?;
    engine.ready = (0..engine.publishers.len()).collect();
    engine.drive(WARM_UP)?;
    engine.latency.clear();
    let cpu = || job.pids.iter().map(|pid| cpu_seconds(*pid)).sum::<io::Result<f64>>();
    let (before, own_before) = (cpu()?, cpu_seconds(std::process::id())?);
    let (delivered, start) = (engine.delivered, Instant::now());
    engine.drive(job.measured)?;
    let seconds = start.elapsed().as_secs_f64();
    let (after, own_after) = (cpu()?, cpu_seconds(std::process::id())?);
    Ok(Measured {
        delivered: engine.delivered - delivered,
        seconds,
        p50_us: engine.latency.quantile(0.5),
        p99_us: engine.latency.quantile(0.99),
        broker_cpu_s: (!job.pids.is_empty()).then_some(after - before),
        own_cpu_s: own_after - own_before,
    })
}

/// Sends a request on each connection, in batches, and checks the answers.
fn handshake(links: &mut [Link], request: impl Fn(usize) -> Vec<u8>, reply: usize) -> io::Result<()> {
    for (batch, links) in links.chunks_mut(BATCH).enumerate() {
        for (i, link) in links.iter_mut().enumerate() {
            link.send(&mut request(batch * BATCH + i))?;
        }
        for link in links {
            let mut answer = vec![0; reply];
            link.read_exact(&mut answer)?;
            match split(&answer) {
                Some((Frame::Answer(code), _)) if code < 0x80 => {}
                other => return Err(io::Error::other(format!("the broker answered {other:?}"))),
            }
        }
    }
    Ok(())
}

impl Engine {
    fn new(job: Job) -> io::Result<Self> {
        let (subscribers, publishers) = (job.shape.subscribers(), job.shape.publishers());
        let all = (0..subscribers + publishers).map(|i| {
            let node = if i < subscribers { &job.broker } else { &job.entry };
            let stream = open(node.address(), i)?;
            stream.set_nodelay(true)?;
            Link::open(node, stream)
        });
        let mut links = all.collect::<io::Result<Vec<_>>>()?;
        let run = std::process::id();
        let connect = |i| {
            let client_id = format!("load-{run}-{i}");
            let stays = job.subscribed != Subscribed::Clean && i < subscribers;
            if stays { connect_persistent_frame(&client_id) } else { connect_frame(&client_id) }
        };
        handshake(&mut links, connect, 4)?;
        handshake(&mut links[..subscribers], |i| subscribe_frame(&job.shape.topic(i), job.qos), 5)?;
        if job.subscribed == Subscribed::Away {
            for mut link in links.drain(..subscribers) {
                link.send(&mut DISCONNECT.to_vec())?;
                // The broker closes the connection when it has noted that the client is gone.
                link.read_to_end(&mut Vec::new())?;
            }
        }
        let first_publisher = links.len() - publishers;

        let poll = Poll::new()?;
        let mut conns = Vec::with_capacity(links.len());
        for (i, mut link) in links.into_iter().enumerate() {
            let interests = Interest::READABLE | Interest::WRITABLE;
            poll.registry().register(link.polled()?, Token(i), interests)?;
            conns.push(Conn { link, partial: Vec::new(), out: Vec::new(), dirty: false });
        }
        let publishers = (0..publishers).map(|p| Publisher {
            conn: first_publisher + p,
            template: Template::new(&job.shape.topic(p), job.qos),
            sent: 0,
            acked: 0,
            delivered: 0,
            sent_us: VecDeque::new(),
        });
        Ok(Engine {
            publishers: publishers.collect(),
            job,
            poll,
            conns,
            dirty: Vec::new(),
            ready: Vec::new(),
            copies: VecDeque::new(),
            start: Instant::now(),
            now_us: 0,
            sent: 0,
            delivered: 0,
            latency: Histogram::new(),
        })
    }

    fn drive(&mut self, time: Duration) -> io::Result<()> {
        let mut events = Events::with_capacity(1024);
        let mut buffer = vec![0; READ_BUFFER];
        let end = Instant::now() + time;
        let mut progress = (self.delivered, Instant::now());
        loop {
            let now = Instant::now();
            self.now_us = (now - self.start).as_micros() as u64;
            self.send();
            self.flush()?;
            if now >= end {
                return Ok(());
            }
            if progress.0 != self.delivered {
                progress = (self.delivered, now);
            } else if now - progress.1 > STALL {
                return Err(io::Error::other(format!("nothing delivered for {STALL:?}: a message was lost")));
            }
            let pause = if self.job.rate.is_some() { TICK } else { IDLE };
            super::poll(&mut self.poll, &mut events, (end - now).min(pause))?;
            self.now_us = self.start.elapsed().as_micros() as u64;
            for event in &events {
                let conn = event.token().0;
                if event.is_writable() && self.conns[conn].waits() {
                    self.mark(conn);
                }
                if event.is_readable() {
                    self.read(conn, &mut buffer)?;
                }
            }
        }
    }

    /// Sends what is due: at a steady rate in turns, otherwise for all publishers that have room in their window.
    fn send(&mut self) {
        let ready = std::mem::take(&mut self.ready);
        if let Some(rate) = self.job.rate {
            let due = (self.now_us as f64 * rate as f64 / 1e6) as usize;
            for message in self.sent..due {
                self.publish(message % self.publishers.len());
            }
            self.sent = due;
            return;
        }
        let window = self.job.shape.window();
        for p in ready {
            let publisher = &self.publishers[p];
            let acked = if self.job.qos == 0 { u64::MAX } else { publisher.acked };
            for _ in publisher.sent..publisher.delivered.min(acked) + window {
                self.publish(p);
            }
        }
    }

    fn publish(&mut self, p: usize) {
        let publisher = &mut self.publishers[p];
        let stamp = Stamp { sent_us: self.now_us, publisher: p as u32, number: publisher.sent as u32 };
        let packet_id = 1 + (publisher.sent % 65_535) as u16;
        let conn = publisher.conn;
        publisher.template.write(&mut self.conns[conn].out, packet_id, stamp);
        publisher.sent += 1;
        if self.job.subscribed == Subscribed::Away {
            publisher.sent_us.push_back(self.now_us);
        }
        if let Shape::FanOut(_) = self.job.shape {
            self.copies.push_back(self.job.shape.copies());
        }
        self.mark(conn);
    }

    fn mark(&mut self, conn: usize) {
        if !std::mem::replace(&mut self.conns[conn].dirty, true) {
            self.dirty.push(conn);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        for i in std::mem::take(&mut self.dirty) {
            let conn = &mut self.conns[i];
            conn.dirty = false;
            conn.link.send(&mut conn.out)?;
        }
        Ok(())
    }

    fn read(&mut self, i: usize, buffer: &mut [u8]) -> io::Result<()> {
        loop {
            let kept = self.conns[i].partial.len();
            buffer[..kept].copy_from_slice(&self.conns[i].partial);
            self.conns[i].partial.clear();
            let read = match self.conns[i].link.read(&mut buffer[kept..]) {
                Ok(0) => return Err(io::Error::other(format!("the broker closed connection {i}"))),
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.conns[i].partial.extend_from_slice(&buffer[..kept]);
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            let filled = kept + read;
            let mut at = 0;
            while let Some((frame, length)) = split(&buffer[at..filled]) {
                at += length;
                self.take(i, frame)?;
            }
            self.conns[i].partial.extend_from_slice(&buffer[at..filled]);
            if self.conns[i].link.is_drained {
                return Ok(());
            }
        }
    }

    fn take(&mut self, i: usize, frame: Frame) -> io::Result<()> {
        match frame {
            Frame::Publish { packet_id, stamp } => {
                if packet_id > 0 {
                    let answer = if self.job.qos == 2 { PUBREC } else { PUBACK };
                    self.answer(i, answer, packet_id.to_be_bytes());
                }
                self.deliver(stamp);
            }
            Frame::PubRec(id) => self.answer(i, PUBREL, id),
            Frame::PubRel(id) => self.answer(i, PUBCOMP, id),
            Frame::PubAck | Frame::PubComp => {
                // Publishers have the last connections.
                let p = i + self.publishers.len() - self.conns.len();
                let publisher = &mut self.publishers[p];
                publisher.acked += 1;
                if let Some(sent_us) = publisher.sent_us.pop_front() {
                    publisher.delivered += 1;
                    self.delivered += 1;
                    self.latency.record(self.now_us.saturating_sub(sent_us));
                }
                self.ready.push(p);
            }
            other @ (Frame::Answer(_) | Frame::Other(_)) => {
                return Err(io::Error::other(format!("the broker sent {other:?}")));
            }
        }
        Ok(())
    }

    fn answer(&mut self, i: usize, first: u8, [high, low]: [u8; 2]) {
        self.conns[i].out.extend_from_slice(&[first, 2, high, low]);
        self.mark(i);
    }

    fn deliver(&mut self, stamp: Stamp) {
        self.delivered += 1;
        self.latency.record(self.now_us.saturating_sub(stamp.sent_us));
        let p = stamp.publisher as usize;
        if let Shape::FanOut(_) = self.job.shape {
            // Numbers are relative to the oldest message in flight.
            let oldest = self.publishers[p].delivered as u32;
            let Some(left) = self.copies.get_mut(stamp.number.wrapping_sub(oldest) as usize) else { return };
            *left -= 1;
            while self.copies.front() == Some(&0) {
                self.copies.pop_front();
                self.publishers[p].delivered += 1;
                self.ready.push(p);
            }
        } else {
            self.publishers[p].delivered += 1;
            self.ready.push(p);
        }
    }
}
