//! Devices with generated credentials log in after a restart of all nodes, when no login is cached anywhere.

use std::time::{Duration, Instant};

use cluster_tests::attack::Process;
use cluster_tests::cluster::Cluster;
use cluster_tests::load::{Devices, Fleet};
use cluster_tests::reconnect::users;
use cluster_tests::report::{Table, mb, seconds, thousands};
use cluster_tests::wait;

use super::usage::START_TIMEOUT;
use super::{Failures, Output, at_least};

const PROVISIONING_TIME_PER_USER: Duration = Duration::from_micros(600);
/// Devices that are connected at the same time, within this process's descriptors.
const WAVE: usize = 10_000;

#[derive(clap::Args)]
pub struct Args {
    #[arg(long, default_value_t = 100_000, value_parser = at_least(1))]
    users: usize,
    /// Log in over TLS, with full handshakes.
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    output: Output,
}

pub fn run(&Args { users: count, tls, output }: &Args) -> Failures {
    let (mut cluster, mut table) = (Cluster::start(3), Table::default());
    let began = Instant::now();
    let credentials = users::generate(cluster.api(1), count);
    let provisioned = began.elapsed();
    table.report(format!("time to provision {} devices", thousands(count as u64)), seconds(provisioned));

    (1..=3).for_each(|i| cluster.kill9(i));
    let began = Instant::now();
    cluster.start_all();
    table.report("restart of all nodes after SIGKILL: time to ready", seconds(began.elapsed()));
    table.report("memory per node", mb(Process(cluster.pid(1)).memory_kb() * 1024));

    let nodes = Vec::from_iter((1..=3).map(|i| if tls { cluster.tls(i) } else { cluster.mqtt(i) }));
    let cpu_s = || cluster.pids().into_iter().map(|pid| Process(pid).cpu_s()).sum::<f64>();
    let (began, before_s, mut refused) = (Instant::now(), cpu_s(), 0);
    for (first, wave) in (0..).step_by(WAVE).zip(credentials.chunks(WAVE)) {
        let devices = Devices { tls, credentials: wave.to_vec() };
        let fleet = Fleet::of_devices(first..first + wave.len(), &nodes, Vec::new(), devices);
        refused += wait::eventually("the devices to log in", START_TIMEOUT, || {
            Some(fleet.counters()).filter(|now| now.ready == wave.len()).map(|now| now.refused)
        });
    }
    let (took, cpu_us) = (began.elapsed(), (cpu_s() - before_s) * 1e6 / count as f64);
    let rate = thousands((count as f64 / took.as_secs_f64()) as u64);
    let transport = if tls { "TLS" } else { "TCP" };
    table.report(
        format!("time until all have logged in, {transport}"),
        format!("{}, {rate}/s", seconds(took)),
    );
    table.report("CPU of all nodes per login, with a new persistent session", format!("{cpu_us:.0} µs"));
    table.report("CONNECTs refused or reset", refused);

    let bound = (PROVISIONING_TIME_PER_USER * count as u32).max(Duration::from_secs(5));
    let failure = (provisioned > bound).then(|| format!("provisioning took more than {bound:.0?}"));
    output.with_failures("cold start", table, Vec::from_iter(failure))
}
