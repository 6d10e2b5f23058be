//! The loop that drives all connections of a measurement.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use mio::{Events, Interest, Poll, Token};

use super::frames::{Frame, Stamp, Template, connect_frame, connect_persistent_frame, split};
use super::idle::{connect_all, subscribe_all};
use super::link::Link;
use super::{BULK_PAYLOAD, CpuTimer, Job, Measured, Run, Shape, Subscribed, WARM_UP};

/// Without a delivery for this long, a message was lost and the loop has stalled.
const STALL: Duration = Duration::from_secs(20);
/// Some brokers drain a backlog several times slower than they fill it.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(240);

const READ_BUFFER: usize = 256 * 1024;

/// How often a steady rate is checked, at least.
pub(super) const TICK: Duration = Duration::from_millis(1);
const IDLE: Duration = Duration::from_millis(100);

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
    fn register(poll: &Poll, index: usize, mut link: Link) -> io::Result<Self> {
        poll.registry().register(link.polled()?, Token(index), Interest::READABLE | Interest::WRITABLE)?;
        Ok(Conn { link, partial: Vec::new(), out: Vec::new(), dirty: false })
    }

    /// Whether something waits until the socket is writable.
    fn waits(&self) -> bool {
        !self.out.is_empty() || self.link.waits()
    }
}

struct Publisher {
    conn: usize,
    sent: u64,
    acked: u64,
    delivered: u64,
    /// While subscribers are away: when the unacknowledged messages were sent.
    sent_us: VecDeque<u64>,
}

/// A delivered message.
pub(super) struct Arrival {
    pub sent: Instant,
    pub latency: Duration,
}

/// Connected publishers and subscribers.
pub struct Engine {
    job: Job,
    poll: Poll,
    /// Reused by every turn.
    buffers: Option<(Events, Vec<u8>)>,
    conns: Vec<Conn>,
    publishers: Vec<Publisher>,
    /// One for each topic.
    templates: Vec<Template>,
    /// The client ids of the subscribers.
    subscribers: Run,
    is_publishing: bool,
    /// While sessions are drained: the number of the next message, by subscriber and publisher.
    expected: Option<Vec<Vec<u32>>>,
    /// Connections with data to write.
    dirty: Vec<usize>,
    /// Publishers that may have room in their window.
    ready: Vec<usize>,
    /// Fan-out: outstanding copies of each message in flight, oldest first.
    copies: VecDeque<u64>,
    start: Instant,
    now_us: u64,
    /// At a steady rate, messages that were due so far.
    due: usize,
    sent: usize,
    delivered: u64,
    latency: Histogram<u64>,
    /// Set for bystanders, which record every delivery, check the order of messages, and skip most of the messages that
    /// were due during a delay.
    pub(super) arrivals: Option<Vec<Arrival>>,
}

/// Connects, warms up and measures for `time`. `pids` are the broker's processes.
///
/// # Errors
/// When the broker refuses a client, closes a connection or loses a message.
pub fn run(job: &Job, time: Duration, pids: &[u32]) -> io::Result<Measured> {
    let mut engine = Engine::connect(job.clone())?;
    engine.drive(WARM_UP)?;
    engine.measure(time, pids)
}

impl Engine {
    /// # Errors
    /// When the broker refuses a client or a subscription.
    pub fn connect(job: Job) -> io::Result<Self> {
        let (subscribers, publishers) = (job.shape.subscribers(), job.shape.publishers());
        let frame =
            if job.subscribed == Subscribed::Clean { connect_frame } else { connect_persistent_frame };
        let run = Run::new();
        let mut links = connect_all(&run, &job.subscribe_at, subscribers, frame)?;
        subscribe_all(&mut links, job.qos, |i| format!("{}{}", job.filter_prefix, job.topic(i)))?;
        links.extend(connect_all(&Run::new(), &job.publish_at, publishers, connect_frame)?);
        if matches!(job.shape, Shape::Echo(..)) && job.subscribed != Subscribed::Away {
            subscribe_all(&mut links, 0, |i| job.topic(i))?;
        }
        if job.subscribed == Subscribed::Away {
            for mut link in links.drain(..subscribers) {
                link.send(&mut DISCONNECT.to_vec())?;
                // The broker closes the connection when it has noted that the client is gone.
                link.read_to_end(&mut Vec::new())?;
            }
        }
        let first_publisher = links.len() - publishers;

        let poll = Poll::new()?;
        let conns = links.into_iter().enumerate().map(|(i, link)| Conn::register(&poll, i, link));
        let conns = conns.collect::<io::Result<_>>()?;
        let templates = (0..job.shape.topics()).map(|index| match job.shape {
            Shape::Echo(_, payload) => Template::verbatim(&job.topic(index), job.qos, payload.as_bytes()),
            Shape::Bulk(_) => Template::verbatim(&job.topic(index), job.qos, &[b'.'; BULK_PAYLOAD]),
            _ => Template::new(&job.topic(index), job.qos, job.payload_bytes),
        });
        let publishers = (0..publishers).map(|p| Publisher {
            conn: first_publisher + p,
            sent: 0,
            acked: 0,
            delivered: 0,
            sent_us: VecDeque::new(),
        });
        Ok(Engine {
            publishers: publishers.collect(),
            ready: (0..job.shape.publishers()).collect(),
            templates: templates.collect(),
            subscribers: run,
            is_publishing: true,
            expected: None,
            job,
            poll,
            buffers: None,
            conns,
            dirty: Vec::new(),
            copies: VecDeque::new(),
            start: Instant::now(),
            now_us: 0,
            due: 0,
            sent: 0,
            delivered: 0,
            latency: Histogram::new(2).expect("a valid precision"),
            arrivals: None,
        })
    }

    /// Messages published so far.
    pub fn sent(&self) -> usize {
        self.sent
    }

    /// Publishes and receives for some time.
    ///
    /// # Errors
    /// When the broker closes a connection or loses a message.
    pub fn drive(&mut self, time: Duration) -> io::Result<()> {
        self.drive_until(time, |_| false)
    }

    /// Measures for `time`. `pids` are the broker's processes.
    ///
    /// # Errors
    /// As [`Self::drive`].
    pub fn measure(&mut self, time: Duration, pids: &[u32]) -> io::Result<Measured> {
        self.timed(pids, |engine| engine.drive(time))
    }

    /// Stops publishing, and waits for the messages in flight.
    ///
    /// # Errors
    /// When one of them does not arrive.
    pub fn finish(&mut self) -> io::Result<()> {
        self.is_publishing = false;
        self.complete(|engine| engine.publishers.iter().all(|it| it.delivered >= it.sent))
    }

    /// End-to-end latency since the last measurement began, which includes the stragglers after [`Self::finish`].
    pub fn latency(&self, share: f64) -> Duration {
        Duration::from_micros(self.latency.value_at_quantile(share))
    }

    /// Reconnects all subscribers that are [`Subscribed::Away`] at once, and measures until they have every message.
    /// The messages must have stamps, and one subscriber each.
    ///
    /// # Errors
    /// When a message is missing or out of order.
    pub fn drain(mut self, pids: &[u32]) -> io::Result<Measured> {
        self.finish()?;
        let shape = self.job.shape;
        let first = |subscriber, publisher| {
            let number =
                (0..shape.stride() as u32).find(|n| shape.topic_index(publisher, (*n).into()) == subscriber);
            number.unwrap_or(u32::MAX)
        };
        let firsts =
            |subscriber| (0..shape.publishers()).map(|publisher| first(subscriber, publisher)).collect();
        self.expected = Some((0..shape.subscribers()).map(firsts).collect());
        self.conns.clear();
        self.dirty.clear();
        self.delivered = 0;
        self.timed(pids, |engine| {
            for i in 0..shape.subscribers() {
                let target = engine.job.subscribe_at[i % engine.job.subscribe_at.len()];
                let mut link = Link::open(target, engine.subscribers.connect(i, target.address())?)?;
                link.send(&mut connect_persistent_frame(&engine.subscribers.client_id(i)))?;
                engine.conns.push(Conn::register(&engine.poll, i, link)?);
            }
            engine.complete(|engine| engine.delivered == engine.sent as u64)
        })
    }

    fn timed(
        &mut self,
        pids: &[u32],
        work: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<Measured> {
        self.latency.reset();
        let (cpu, delivered, start) = (CpuTimer::start(pids), self.delivered, Instant::now());
        work(self)?;
        Ok(Measured {
            delivered: self.delivered - delivered,
            seconds: start.elapsed().as_secs_f64(),
            p50_us: self.latency.value_at_quantile(0.5),
            p99_us: self.latency.value_at_quantile(0.99),
            broker_cpu_s: cpu.seconds(),
        })
    }

    /// Runs until `is_done`, and sends the last acknowledgements.
    fn complete(&mut self, is_done: impl Fn(&Self) -> bool) -> io::Result<()> {
        self.drive_until(COMPLETION_TIMEOUT, &is_done)?;
        if !is_done(self) {
            return Err(io::Error::other(format!("messages are missing after {COMPLETION_TIMEOUT:?}")));
        }
        self.flush()
    }

    fn drive_until(&mut self, time: Duration, is_done: impl Fn(&Self) -> bool) -> io::Result<()> {
        let pause = if self.job.rate.is_some() { TICK } else { IDLE };
        let mut now = Instant::now();
        let (end, mut progress) = (now + time, (self.delivered, now));
        while now < end && !is_done(self) {
            self.turn((end - now).min(pause))?;
            now = Instant::now();
            if progress.0 != self.delivered {
                progress = (self.delivered, now);
            } else if now - progress.1 > STALL {
                return Err(io::Error::other(format!("nothing was delivered for {STALL:?}")));
            }
        }
        Ok(())
    }

    /// Sends what is due, and handles the events of one poll.
    pub(super) fn turn(&mut self, timeout: Duration) -> io::Result<()> {
        let (mut events, mut buffer) =
            self.buffers.take().unwrap_or_else(|| (Events::with_capacity(1024), vec![0; READ_BUFFER]));
        self.now_us = self.start.elapsed().as_micros() as u64;
        self.send();
        self.flush()?;
        super::poll(&mut self.poll, &mut events, timeout)?;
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
        self.buffers = Some((events, buffer));
        Ok(())
    }

    /// Sends what is due: at a steady rate in turns, otherwise for all publishers that have room in their window.
    fn send(&mut self) {
        let ready = std::mem::take(&mut self.ready);
        if !self.is_publishing {
            return;
        }
        if let Some(rate) = self.job.rate {
            let due = (self.now_us as f64 * rate as f64 / 1e6) as usize;
            let burst = if self.arrivals.is_some() { (rate / 100).max(1) } else { usize::MAX };
            for _ in 0..(due - self.due).min(burst) {
                self.publish(self.sent % self.publishers.len());
            }
            self.due = due;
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
        let template = &self.templates[self.job.shape.topic_index(p, publisher.sent)];
        template.write(&mut self.conns[conn].out, packet_id, stamp);
        publisher.sent += 1;
        self.sent += 1;
        if self.job.subscribed == Subscribed::Away {
            publisher.sent_us.push_back(self.now_us);
        }
        if let Shape::FanOut(subscribers) = self.job.shape {
            self.copies.push_back(subscribers as u64);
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
            Frame::Publish { .. } if matches!(self.job.shape, Shape::Echo(..)) => {
                self.deliver(Stamp { sent_us: self.now_us, publisher: i as u32, number: 0 });
            }
            Frame::Publish { packet_id, stamp } => {
                if let Some(arrivals) = &mut self.arrivals {
                    let expected = self.publishers[i].delivered as u32;
                    if (stamp.publisher as usize, stamp.number) != (i, expected) {
                        return Err(io::Error::other(format!("{stamp:?} came instead of {expected} of {i}")));
                    }
                    let sent = self.start + Duration::from_micros(stamp.sent_us);
                    arrivals.push(Arrival { sent, latency: sent.elapsed() });
                }
                if packet_id > 0 {
                    let answer = if self.job.qos == 2 { PUBREC } else { PUBACK };
                    self.answer(i, answer, packet_id.to_be_bytes());
                }
                if self.is_next(i, stamp)? {
                    self.deliver(stamp);
                }
            }
            Frame::Answer(0) if self.expected.is_some() => {}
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
                    self.latency += self.now_us.saturating_sub(sent_us);
                }
                self.ready.push(p);
            }
            other @ (Frame::Answer(_) | Frame::Other(_)) => {
                return Err(io::Error::other(format!("the broker sent {other:?}")));
            }
        }
        Ok(())
    }

    /// While sessions are drained, fails on a gap and returns false for a redelivery.
    fn is_next(&mut self, subscriber: usize, stamp: Stamp) -> io::Result<bool> {
        let Some(expected) = &mut self.expected else { return Ok(true) };
        match expected[subscriber].get_mut(stamp.publisher as usize) {
            Some(next) if stamp.number == *next => {
                *next += self.job.shape.stride() as u32;
                Ok(true)
            }
            Some(next) if stamp.number < *next => Ok(false),
            next => Err(io::Error::other(format!("session {subscriber} got {stamp:?} instead of {next:?}"))),
        }
    }

    fn answer(&mut self, i: usize, first: u8, [high, low]: [u8; 2]) {
        self.conns[i].out.extend_from_slice(&[first, 2, high, low]);
        self.mark(i);
    }

    fn deliver(&mut self, stamp: Stamp) {
        self.delivered += 1;
        self.latency += self.now_us.saturating_sub(stamp.sent_us);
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
