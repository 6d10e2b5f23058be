//! A firmware rollout: a QoS 1 broadcast to clean sessions on slow links. It runs before the crowds start, so the node
//! certainly has room for one shared copy of the image, and may not drop any of it.

use std::fmt::{self, Display};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use cluster_tests::load::{low_priority, own_thread};
use cluster_tests::mqtt::{self, Client, Publish, Version};
use cluster_tests::wait;

use super::bystander::{ANSWER_TIMEOUT, subscribe};
use super::greedy;
use super::site::{Site, SocketKind, connect, login};
use super::workload::Crowd;

const TOPIC: &str = "firmware";
const DEVICES: usize = 400;
const CHUNKS: usize = 32;
const CHUNK_BYTES: usize = 32 << 10;
const CHUNKS_IN_FLIGHT: usize = 8;
/// The devices read at this pace until the upload ends, so that they fall behind however slow the machine is.
const CHUNK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Report {
    acknowledged: usize,
    /// The chunks that each device received.
    received: Vec<usize>,
}

impl Report {
    pub fn lost(&self) -> usize {
        self.received.iter().map(|received| self.acknowledged.saturating_sub(*received)).sum()
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let complete = self.received.iter().filter(|received| **received >= self.acknowledged).count();
        let (chunks, devices, lost) = (self.acknowledged, self.received.len(), self.lost());
        write!(f, "{chunks} chunks acknowledged; {complete} of {devices} devices got all; {lost} lost")
    }
}

/// The devices use the node, transport and protocol of `crowd`.
pub fn run(site: Site<'_>, crowd: &Crowd) -> io::Result<Report> {
    let at_idle_priority = || {
        // The devices' threads inherit it. Otherwise hundreds of them would starve the nodes of CPU.
        low_priority(own_thread());
        roll_out(site, crowd)
    };
    let result =
        thread::scope(|scope| scope.spawn(at_idle_priority).join().expect("a rollout does not panic"));
    result.map_err(|error| io::Error::other(format!("the rollout failed: {error}")))
}

fn roll_out(site: Site<'_>, crowd: &Crowd) -> mqtt::Result<Report> {
    let chunks = site.scaled(CHUNKS);
    let mut devices = Vec::new();
    for number in 0..site.scaled(DEVICES) {
        let mut options = login(greedy::USER, format_args!("device-{number}"));
        options.version = if crowd.choice("protocol") == "v5" { Version::V5 } else { Version::V311 };
        let mut device = connect(site.target(crowd), SocketKind::Narrow, &options)?;
        subscribe(&mut device, &[TOPIC])?;
        devices.push(device);
    }
    let backend = Client::connect(site.mqtt, &login(greedy::USER, "backend"))?;
    let is_uploaded = &AtomicBool::new(false);
    thread::scope(|scope| {
        let threads: Vec<_> = devices
            .into_iter()
            .map(|device| scope.spawn(move || download(device, chunks, is_uploaded)))
            .collect();
        let acknowledged = upload(backend, chunks);
        is_uploaded.store(true, Ordering::Relaxed);
        let received = threads.into_iter().map(|thread| thread.join().expect("a device does not panic"));
        Ok(Report { acknowledged: acknowledged?, received: received.collect() })
    })
}

/// Returns the number of acknowledged chunks.
fn upload(mut backend: Client, chunks: usize) -> mqtt::Result<usize> {
    let mut chunk =
        Publish { topic: TOPIC.into(), payload: vec![0; CHUNK_BYTES], qos: 1, ..Publish::default() };
    let mut acknowledged = 0;
    for first in (0..chunks).step_by(CHUNKS_IN_FLIGHT) {
        let count = CHUNKS_IN_FLIGHT.min(chunks - first);
        for _ in 0..count {
            chunk.id = backend.take_id();
            backend.send_publish(&chunk)?;
        }
        for _ in 0..count {
            acknowledged += usize::from(backend.next_puback(ANSWER_TIMEOUT)?.code < 0x80);
        }
    }
    Ok(acknowledged)
}

/// Returns the number of received chunks.
fn download(mut device: Client, chunks: usize, is_uploaded: &AtomicBool) -> usize {
    let mut received = 0;
    while received < chunks && device.recv(ANSWER_TIMEOUT).is_ok() {
        received += 1;
        if !is_uploaded.load(Ordering::Relaxed) {
            wait::pass(CHUNK_INTERVAL);
        }
    }
    received
}
