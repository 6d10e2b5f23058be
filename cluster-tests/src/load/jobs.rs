//! Fills a work queue with numbered jobs, and drains it with workers that complete each job at once. A worker answers
//! all jobs of one read with one write.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::time::Instant;

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::frames::{Template, connect_frame, packet_length, subscribe_frame};
use super::sequence::{PUBACK, publish_numbered, unexpected};
use super::{ANSWER_TIMEOUT, Run};

const PUBLISH: u8 = 0x30;
const SUBACK: u8 = 0x90;
const READ_BYTES: usize = 256 << 10;
const DONE: &[u8] = b"/done";

/// How a worker subscribes and completes its jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerForm {
    /// `$queue/NAME` at QoS 1, with a PUBACK.
    Queue,
    /// `$worker/NAME/#` at QoS 0, with `done` at QoS 0.
    Worker,
}

/// The contents of a work queue. Job `n` has the topic `QUEUE/KEY`, where KEY is `n % keys`. Each payload ends with its
/// number, so it has at least 8 bytes.
pub struct Jobs<'a> {
    /// Short enough for a job's topic and its verb to fit in 125 bytes.
    pub queue: &'a str,
    pub count: usize,
    pub keys: usize,
    /// Whether the queue is ordered by topic.
    pub is_ordered: bool,
    pub payload_bytes: usize,
}

impl Jobs<'_> {
    /// Publishes all jobs on one connection and waits for their acknowledgements.
    ///
    /// # Errors
    /// When the broker closes the connection or stalls.
    pub fn publish(&self, at: SocketAddr) -> io::Result<()> {
        let payload = vec![b'.'; self.payload_bytes];
        let template = |key| Template::verbatim(&format!("{}/{key}", self.queue), 1, &payload);
        publish_numbered(at, &Vec::from_iter((0..self.keys).map(template)), self.count)
    }
}

/// Connected workers, spread evenly over the nodes.
pub struct Workers {
    poll: Poll,
    workers: Vec<Worker>,
}

struct Worker {
    tcp: TcpStream,
    /// The start of an incomplete packet.
    partial: Vec<u8>,
    out: Vec<u8>,
}

impl Workers {
    /// # Errors
    /// When a connection is refused.
    pub fn connect(nodes: &[SocketAddr], count: usize) -> io::Result<Self> {
        let (run, poll, mut workers) = (Run::new(), Poll::new()?, Vec::new());
        for number in 0..count {
            let (mut tcp, mut connack) = (run.connect(number, nodes[number % nodes.len()])?, [0; 4]);
            tcp.write_all(&connect_frame(&run.client_id(number)))?;
            tcp.read_exact(&mut connack)?;
            if connack != [0x20, 2, 0, 0] {
                return Err(unexpected(&connack));
            }
            tcp.set_nonblocking(true)?;
            let mut tcp = TcpStream::from_std(tcp);
            poll.registry().register(&mut tcp, Token(number), Interest::READABLE | Interest::WRITABLE)?;
            workers.push(Worker { tcp, partial: Vec::new(), out: Vec::new() });
        }
        Ok(Self { poll, workers })
    }

    /// Subscribes, and returns once the answers to all jobs have been written.
    ///
    /// # Errors
    /// When a job is missing, repeated, or delivered before its predecessor in an ordered queue has been answered.
    pub fn drain(&mut self, jobs: &Jobs, form: WorkerForm) -> io::Result<()> {
        let subscribe = match form {
            WorkerForm::Queue => subscribe_frame(&format!("$queue/{}", jobs.queue), 1),
            WorkerForm::Worker => subscribe_frame(&format!("$worker/{}/#", jobs.queue), 0),
        };
        for worker in &mut self.workers {
            worker.out.extend_from_slice(&subscribe);
            super::flush(&mut worker.tcp, &mut worker.out)?;
        }
        let (mut tally, mut buffer) = (Tally::new(jobs), vec![0; READ_BYTES]);
        let (mut events, mut last_event) = (Events::with_capacity(1024), Instant::now());
        while tally.missing > 0 || self.workers.iter().any(|worker| !worker.out.is_empty()) {
            super::poll(&mut self.poll, &mut events, ANSWER_TIMEOUT)?;
            if !events.is_empty() {
                last_event = Instant::now();
            } else if last_event.elapsed() >= ANSWER_TIMEOUT {
                return Err(io::Error::other(format!("{} jobs were never delivered", tally.missing)));
            }
            for event in &events {
                let worker = &mut self.workers[event.token().0];
                worker.receive(&mut buffer, form, &mut tally)?;
                super::flush(&mut worker.tcp, &mut worker.out)?;
                tally.writes += 1;
            }
        }
        Ok(())
    }
}

impl Worker {
    /// Reads until the socket is empty, and appends the answers to `out`.
    fn receive(&mut self, buffer: &mut [u8], form: WorkerForm, tally: &mut Tally) -> io::Result<()> {
        loop {
            let kept = self.partial.len();
            let end = match self.tcp.read(&mut buffer[kept..]) {
                Ok(0) => return Err(io::Error::other("the broker closed a worker's connection")),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                read => kept + read?,
            };
            buffer[..kept].copy_from_slice(&self.partial);
            let mut rest = &buffer[..end];
            while let Some((packet, next)) = packet_length(rest).and_then(|at| rest.split_at_checked(at)) {
                if !matches!(packet, [SUBACK, 3, _, _, 0 | 1]) {
                    tally.record(answer(packet, form, &mut self.out).ok_or_else(|| unexpected(packet))?)?;
                }
                rest = next;
            }
            self.partial.clear();
            self.partial.extend_from_slice(rest);
            if end < buffer.len() {
                return Ok(());
            }
        }
    }
}

/// Appends the packet that completes a job, and returns the job's number. `None`: the packet is not a job.
fn answer(packet: &[u8], form: WorkerForm, out: &mut Vec<u8>) -> Option<usize> {
    let header = 2 + packet[1..].iter().position(|byte| byte & 0x80 == 0)?;
    let (length, rest) = packet[header..].split_first_chunk()?;
    let (topic, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    match (form, packet[0], rest) {
        (WorkerForm::Queue, first, [high, low, ..]) if first == PUBLISH | 2 => {
            out.extend([PUBACK, 2, *high, *low]);
        }
        (WorkerForm::Worker, PUBLISH, _) => {
            let length = u8::try_from(topic.len() + DONE.len()).ok().filter(|length| *length <= 125)?;
            out.extend([PUBLISH, 2 + length, 0, length]);
            out.extend_from_slice(topic);
            out.extend_from_slice(DONE);
        }
        _ => return None,
    }
    usize::try_from(u64::from_be_bytes(*rest.last_chunk()?)).ok()
}

/// Checks the deliveries of a queue.
struct Tally {
    /// By job: the number of the write that carries its answer.
    answered_in: Vec<Option<u32>>,
    missing: usize,
    /// Writes so far, of all workers.
    writes: u32,
    /// In an ordered queue: the distance between two jobs of a key.
    stride: Option<usize>,
}

impl Tally {
    fn new(jobs: &Jobs) -> Self {
        let stride = jobs.is_ordered.then_some(jobs.keys);
        Self { answered_in: vec![None; jobs.count], missing: jobs.count, writes: 0, stride }
    }

    fn record(&mut self, job: usize) -> io::Result<()> {
        if self.answered_in.get(job) != Some(&None) {
            return Err(io::Error::other(format!("job {job} was delivered twice, or never published")));
        }
        if let Some(predecessor) = self.stride.and_then(|stride| job.checked_sub(stride))
            && self.answered_in[predecessor].is_none_or(|write| write == self.writes)
        {
            return Err(io::Error::other(format!(
                "job {job} was delivered before job {predecessor} was done"
            )));
        }
        self.answered_in[job] = Some(self.writes);
        self.missing -= 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_or_premature_job_is_an_error() {
        let mut tally =
            Tally::new(&Jobs { queue: "q", count: 6, keys: 2, is_ordered: true, payload_bytes: 8 });
        tally.record(0).expect("the first job of its key");
        tally.record(2).expect_err("the answer to job 0 has not been written");
        tally.writes += 1;
        tally.record(0).expect_err("repeated");
        tally.record(3).expect_err("job 1 is missing");
        tally.record(2).expect("job 0 is done");
        assert_eq!(tally.missing, 4);
    }
}
