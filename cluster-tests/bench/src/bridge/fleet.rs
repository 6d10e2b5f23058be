//! The CPU and memory of a center with many sites.

use std::time::Instant;
use std::{io, thread};

use cluster_tests::attack::Process;
use cluster_tests::mqtt::Transport;

use super::clients::{Backend, Sensor};
use super::contender::Contender;
use super::{Args, READING_INTERVAL, pass_until};

/// The site brokers, among which the bridges are divided.
pub const HOSTS: usize = 4;
const WARM_UP_ROUNDS: usize = 3;

pub struct Usage {
    pub cores: f64,
    pub empty_bytes: u64,
    pub loaded_bytes: u64,
}

pub fn measure(contender: &Contender, args: &Args) -> io::Result<Usage> {
    let center = contender.start_center()?;
    let process = Process(center.pid);
    let mut backend = Backend::subscribe(&center)?;
    let empty_bytes = process.memory_kb() * 1024;
    let listener = Transport::Tls(center.tls);
    let mut hosts = Vec::new();
    let mut sensors = Vec::new();
    for first in 0..HOSTS {
        let sites: Vec<usize> = (first..args.sites).step_by(HOSTS).collect();
        let host = contender.start_sites(&sites, listener)?;
        sensors.push(Sensor::connect(host.as_ref(), listener)?);
        hosts.push(host);
    }
    send_rounds(&mut sensors, &mut backend, args.sites, WARM_UP_ROUNDS)?;

    let began = Instant::now();
    let cpu_before_s = process.cpu_s();
    send_rounds(&mut sensors, &mut backend, args.sites, args.load_seconds)?;
    let cores = (process.cpu_s() - cpu_before_s) / began.elapsed().as_secs_f64();
    Ok(Usage { cores, empty_bytes, loaded_bytes: process.memory_kb() * 1024 })
}

/// Sends a reading per site and round, spread over the round, and waits until the center has them all.
fn send_rounds(sensors: &mut [Sensor], backend: &mut Backend, sites: usize, rounds: usize) -> io::Result<()> {
    thread::scope(|scope| {
        let receiver = scope.spawn(|| backend.receive(sites * rounds));
        let mut due = Instant::now();
        for site in (0..sites).cycle().take(sites * rounds) {
            due += READING_INTERVAL / sites as u32;
            pass_until(due);
            sensors[site % HOSTS].send_reading(site)?;
        }
        receiver.join().expect("the backend does not panic")
    })
}
