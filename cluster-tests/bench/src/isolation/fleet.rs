//! A fleet of offline devices that fills the state budget, and the capacity that the sizing guide promises for it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use cluster_tests::cluster::{Cluster, Setup};
use cluster_tests::faults::ContainerLimits;
use cluster_tests::load::Sessions;
use cluster_tests::mqtt::{self, Client, Error, Transport};
use cluster_tests::report::thousands;
use cluster_tests::wait;

use super::greedy;
use super::monitor::anonymous_bytes;
use super::rig::LIMITS;
use super::site::{QUOTA_EXCEEDED, Site, SocketKind, connect, login};
use super::tally::Tally;
use super::workload::Workload;
use crate::Failures;

/// Many filters per session reach the budget with few connections.
const FILTERS: usize = 30;
/// A single owner would get only its share of the budget.
const DEVICES_PER_USER: usize = 400;
const CONCURRENCY: usize = 64;
/// An overloaded node refuses with the same code as a full one, but not for this long.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The sessions that fit into a container, by the formula in docs/how-to/sizing.md.
fn documented_sessions(container_bytes: u64, filters: usize, users: usize) -> usize {
    let overhead = if container_bytes < 1 << 30 { 2.6 } else { 1.75 };
    ((container_bytes as f64 / overhead) as usize - 450 * users) / (250 + 200 * filters)
}

/// Checks that a node in a 1 GiB container admits the documented number of sessions, with two filters each.
pub fn check_capacity(scale: f64) -> Failures {
    let limits = ContainerLimits { memory_bytes: 1 << 30, volume_bytes: 4 << 30 };
    let setup = Setup { container: Some(limits), ..Setup::default() };
    let cluster = Cluster::set_up(1, setup).map_err(io::Error::other)?;
    let count = (documented_sessions(limits.memory_bytes, 2, 0) as f64 * scale) as usize;
    let sessions = Sessions::of_devices(cluster.mqtt_all(), 500);
    let filters = |number| {
        let id = sessions.client_id(number);
        vec![format!("devices/{id}/cmd"), format!("devices/{id}/config/#")]
    };
    let result = sessions.make_subscribed(0..count, filters);
    let (count, used_mib) = (thousands(count as u64), anonymous_bytes(cluster.pid(1)) >> 20);
    if let Err(error) = result {
        return Ok(vec![format!("1 GiB does not admit {count} sessions; at {used_mib} MiB, {error}")]);
    }
    println!("A 1 GiB container admits {count} sessions, which take {used_mib} MiB.");
    Ok(Vec::new())
}

#[derive(Clone, Copy)]
pub struct Fleet {
    /// The devices that got their session and all subscriptions.
    pub admitted: usize,
    pub documented: usize,
}

fn user_of(device: usize) -> String {
    format!("site-{}", device / DEVICES_PER_USER)
}

/// Runs [`CONCURRENCY`] copies of `work`.
fn concurrently<T: Send>(work: impl Fn() -> T + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let threads: Vec<_> = (0..CONCURRENCY).map(|_| scope.spawn(&work)).collect();
        threads.into_iter().map(|thread| thread.join().expect("a device does not panic")).collect()
    })
}

fn connect_device(target: Transport, device: usize) -> mqtt::Result<Client> {
    connect(target, SocketKind::Default, &login(&user_of(device), format_args!("{device:06}")).persistent())
}

fn create_session(target: Transport, device: usize) -> mqtt::Result<()> {
    let user = user_of(device);
    let filters: Vec<_> = (0..FILTERS).map(|n| format!("fleet/{user}/device/{device:06}/cmd/{n}")).collect();
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), 1)).collect();
    let codes = connect_device(target, device)?.subscribe(&filters)?;
    codes.into_iter().find(|code| *code >= 0x80).map_or(Ok(()), |code| Err(Error::Refused(code)))
}

impl Fleet {
    /// The workload's users take part of the budget.
    pub fn new(site: Site<'_>, workload: &Workload) -> Self {
        let users = greedy::users(site, workload).len();
        let documented = site.scaled(documented_sessions(LIMITS.memory_bytes, FILTERS, users));
        Fleet { admitted: 0, documented }
    }

    /// More than the budget holds, unless the trial is scaled down.
    fn devices_max(self) -> usize {
        2 * self.documented
    }

    pub fn users(self) -> Vec<String> {
        (0..self.devices_max()).step_by(DEVICES_PER_USER).map(user_of).collect()
    }

    /// Creates sessions until the node refuses them.
    pub fn fill(&mut self, site: Site<'_>) -> io::Result<()> {
        let (next, devices_max) = (AtomicUsize::new(0), self.devices_max());
        let counts = concurrently(|| {
            let mut admitted = 0;
            loop {
                let device = next.fetch_add(1, Ordering::Relaxed);
                if device >= devices_max {
                    return Ok(admitted);
                }
                let create = || create_session(site.mqtt.into(), device);
                match wait::within(REFUSAL_TIMEOUT, || create().ok()).map_or_else(create, Ok) {
                    Ok(()) => admitted += 1,
                    Err(Error::Refused(QUOTA_EXCEEDED)) => return Ok(admitted),
                    Err(error) => return Err(io::Error::other(format!("device {device}: {error}"))),
                }
            }
        });
        self.admitted = counts.into_iter().sum::<io::Result<usize>>()?;
        Ok(())
    }

    /// Reconnects each device once, as after a network outage. The order is scattered, so that the copies which a
    /// backup or snapshot retains are spread over the heap.
    pub fn reconnect(self, site: Site<'_>, deadline: Instant) -> Tally {
        const STRIDE_PRIME: usize = 1_000_003;
        let next = AtomicUsize::new(0);
        let tallies = concurrently(|| {
            let mut tally = Tally::default();
            loop {
                let turn = next.fetch_add(1, Ordering::Relaxed);
                if turn >= self.admitted || Instant::now() >= deadline {
                    return tally;
                }
                match connect_device(site.mqtt.into(), turn * STRIDE_PRIME % self.admitted) {
                    Ok(_) => tally.accepted += 1,
                    Err(error) => tally.refuse(error),
                }
            }
        });
        tallies.into_iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_formula_is_that_of_the_sizing_guide() {
        let guide = include_str!("../../../../docs/how-to/sizing.md");
        assert!(guide.contains("sessions × (250 B + 200 B × own filters"));
        assert!(guide.contains("users × 450 B"));
        assert!(guide.contains("1.75 *M* from 1 GiB on, and up to 2.6 *M* below"));
        let millions = documented_sessions(2 << 30, 2, 0) as f64 / 1e6;
        assert!(guide.contains(&format!("2 GiB container admits about {millions:.1} million sessions")));
    }
}
