//! Measures what a sick leader costs the clients of the other two nodes. Its process keeps running, so no connection
//! is reset, and the others have to detect the fault on their own.

mod outcome;
mod requests;
mod watch;

use std::time::{Duration, Instant};
use std::{fmt, io};

use serde::{Deserialize, Serialize};

pub use outcome::{Outcome, WAIT_MAX, tables};

use super::{finish_load, start_load};
use crate::cluster::{Cluster, Setup, binary};
use crate::faults::{HungDisk, Namespaces};
use crate::wait;
use outcome::Deliveries;
use requests::Probes;
use watch::{ReadinessWatch, wait_for_apply_stall};

const NODES: usize = 3;

/// Time for the cluster to recover after the fault, before the checked load looks for missing messages.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15);

/// How the leader fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Fault {
    /// The leader's syncs block while a stream records, until its `apply` stalls. Needs `cc`.
    HungDisk,
    /// The leader is stopped with SIGSTOP.
    PausedLeader,
    /// A firewall drops all packets to the leader's peer port. Needs root, `ip` and `nft`.
    BlockedPort,
}

impl Fault {
    pub const ALL: [Fault; 3] = [Fault::HungDisk, Fault::PausedLeader, Fault::BlockedPort];
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fault::HungDisk => "hung disk",
            Fault::PausedLeader => "paused leader",
            Fault::BlockedPort => "blocked port",
        })
    }
}

/// Starts a cluster and injects `fault` into its leader for `duration`.
///
/// # Errors
/// When this host cannot inject the fault, or the cluster is unstable without it.
pub fn measure(fault: Fault, duration: Duration) -> io::Result<Outcome> {
    match fault {
        Fault::HungDisk => {
            let disk = HungDisk::wrap(&binary())?;
            let setup = Setup { binary: Some(disk.launcher().into()), ..Setup::default() };
            let cluster = Cluster::set_up(NODES, setup).map_err(io::Error::other)?;
            observe(cluster, fault, duration, |cluster, node, phase| {
                match phase {
                    Phase::Inject => disk.hang(cluster.pid(node)),
                    Phase::Heal => disk.resume(cluster.pid(node)),
                }
                Ok(())
            })
        }
        Fault::PausedLeader => observe(Cluster::start(NODES), fault, duration, |cluster, node, phase| {
            match phase {
                Phase::Inject => cluster.freeze(node),
                Phase::Heal => cluster.thaw(node),
            }
            Ok(())
        }),
        Fault::BlockedPort => {
            // All nodes and clients share the loopback interface of one namespace, which confines the firewall rule.
            let namespaces = Namespaces::create(1).map_err(io::Error::other)?;
            namespaces.enter(1, || {
                observe(Cluster::start(NODES), fault, duration, |cluster, node, phase| match phase {
                    Phase::Inject => namespaces.block_port(1, cluster.node(node).peer().port()),
                    Phase::Heal => namespaces.unblock_ports(1),
                })
            })
        }
    }
}

enum Phase {
    Inject,
    Heal,
}

fn observe(
    mut cluster: Cluster,
    fault: Fault,
    duration: Duration,
    switch: impl Fn(&mut Cluster, usize, Phase) -> Result<(), String>,
) -> io::Result<Outcome> {
    let sick = cluster.leader();
    let healthy = [sick % NODES + 1, (sick + 1) % NODES + 1];
    let load = start_load(&cluster);
    let mut probes = Probes::start(&cluster, sick, healthy)?;
    if fault == Fault::HungDisk {
        probes.record_stream(&cluster, healthy[0])?;
    }
    if cluster.leader() != sick {
        return Err(io::Error::other("the leader changed before the fault; repeat on an idle machine"));
    }

    let began = Instant::now();
    switch(&mut cluster, sick, Phase::Inject).map_err(io::Error::other)?;
    let readiness = ReadinessWatch::start(cluster.api(sick), began);
    let apply_stalled = match fault {
        Fault::HungDisk => wait_for_apply_stall(cluster.api(sick)).map(|at| at - began),
        Fault::PausedLeader | Fault::BlockedPort => None,
    };
    wait::pass(duration);
    let unready = readiness.stop();
    let is_replaced = healthy.iter().any(|node| watch::is_leader(cluster.api(*node)));
    let ended = Instant::now();

    // Healing tells a lost message from one that is only stuck behind the sick leader.
    switch(&mut cluster, sick, Phase::Heal).map_err(io::Error::other)?;
    let (waits, retries) = probes.stop(began..ended);
    let has_recovered = wait::within(RECOVERY_TIMEOUT, || cluster.is_ready().then_some(())).is_some();
    let deliveries = Deliveries::from_report(&finish_load(load));
    eprintln!("{fault}: n{sick}");
    Ok(Outcome {
        fault,
        duration: ended - began,
        waits,
        retries,
        apply_stalled,
        unready,
        is_replaced,
        has_recovered,
        deliveries,
    })
}
