//! Adds a fourth node to a cluster behind HAProxy, and rebalances while its devices receive messages.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::load::frames::{Stamp, Template};
use cluster_tests::load::{Devices, Fleet, PAYLOAD, Publisher};
use cluster_tests::report::{Table, seconds};
use cluster_tests::servers::HaProxy;
use cluster_tests::wait;
use cluster_tests::worker::{Stop, Worker};

use super::usage::metric;
use super::{Failures, Output, at_least};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// A message that has not arrived this long after the traffic has ended is lost.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Traffic before and after the rebalance.
const QUIET: Duration = Duration::from_secs(2);
const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);
/// How far a node may end from an even share.
const TOLERANCE: f64 = 0.1;

#[derive(clap::Args)]
pub struct Args {
    /// HAProxy needs two descriptors for each.
    #[arg(long, default_value_t = 9_000, value_parser = at_least(100))]
    clients: usize,
    /// Connections to move per second.
    #[arg(long, default_value_t = 200, value_parser = at_least(1))]
    rate: usize,
    /// Messages per second, to each device in turn.
    #[arg(long, default_value_t = 2_000, value_parser = at_least(50))]
    messages: usize,
    #[command(flatten)]
    output: Output,
}

pub fn run(&Args { clients, rate, messages, output }: &Args) -> Failures {
    let (mut cluster, mut table) = (Cluster::start(3), Table::default());
    // It admits no clients until it has joined.
    let added = cluster.spawn_another();
    let haproxy = HaProxy::start(&cluster.mqtt_all()).ok_or_else(|| io::Error::other("no HAProxy"))?;
    let front = haproxy.address();
    let fleet = Fleet::of_devices(0..clients, &[front], vec!["devices/%c/cmd".into()], Devices::default());
    let all_connected = || {
        wait::eventually("all devices to be connected", CONNECT_TIMEOUT, || {
            Some(fleet.counters()).filter(|now| now.ready == clients)
        })
    };
    all_connected();
    let traffic = Worker::spawn(move |stop| publish(front, clients, messages, stop));
    let (seed, token) = (cluster.node(1).peer(), cli::token(cluster.api(1)));
    cli::join(cluster.api(added), seed, &token);
    wait::pass(QUIET);

    let connections = || [1, 2, 3, added].map(|i| metric(&cluster, i, "rookery_connections"));
    let listed = |counts: [f64; 4]| counts.map(|count| count.to_string()).join(" / ");
    table.report("connections per node before", listed(connections()));
    let (before, began) = (all_connected(), Instant::now());
    let said = cli::cluster(cluster.api(1), &["rebalance", "--rate", &rate.to_string()]);
    table.report(format!("`cluster rebalance --rate {rate}`"), seconds(began.elapsed()));
    wait::pass(QUIET);
    let (after, counts) = (all_connected(), connections());
    table.report("connections per node after", listed(counts));
    table.report("devices disconnected / needed for an even share", {
        format!("{} / {}", after.lost - before.lost, clients / 4)
    });
    table.report("CONNECTs refused or reset", after.refused - before.refused);

    let (acknowledged, resent) = traffic.stop()?;
    wait::within(DELIVERY_TIMEOUT, || (fleet.counters().delivered() >= acknowledged).then_some(()));
    let last = fleet.counters();
    let lost = acknowledged.saturating_sub(last.delivered());
    table.report(format!("QoS 1 messages acknowledged, at {messages}/s"), acknowledged);
    table.report("lost or out of order", lost);
    table.report("delivered twice / resent by the publisher", format!("{} / {resent}", last.duplicates));

    let share = clients as f64 / 4.0;
    let is_uneven = counts.iter().any(|count| (count - share).abs() > share * TOLERANCE);
    let failures = [
        (said.code != Some(0)).then(|| format!("the command failed: {}", said.stderr.trim())),
        is_uneven.then(|| "a node is far from its share".to_owned()),
        (lost > 0).then(|| format!("{lost} messages were lost")),
    ];
    output.with_failures("rebalance", table, failures.into_iter().flatten().collect())
}

/// Publishes numbered messages to each device in turn. Returns how many were acknowledged, and how many were resent.
fn publish(front: SocketAddr, clients: usize, per_s: usize, stop: &Stop) -> io::Result<(usize, usize)> {
    let template = |n| Template::new(&format!("devices/{}/cmd", Devices::client_id(n)), 1, PAYLOAD);
    let templates = Vec::from_iter((0..clients).map(template));
    let (mut publisher, began, mut sent) = (Publisher::new(&[front]), Instant::now(), 0);
    while !stop.is_requested() {
        wait::pass(PUBLISH_INTERVAL);
        let due = (began.elapsed().as_secs_f64() * per_s as f64) as usize;
        publisher.publish(sent..due, |out, k, id| {
            templates[k % clients].write(out, id, Stamp { number: (k / clients) as u32, ..Stamp::default() });
        })?;
        sent = due;
    }
    Ok((sent, publisher.resent_count()))
}
