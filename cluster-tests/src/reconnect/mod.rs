//! A node dies, and all its clients reconnect to the remaining nodes at once. Measures how long that takes and what it
//! costs the clients there, and checks that nothing else fails.

pub mod users;
mod watch;

use std::fs;
use std::time::{Duration, Instant};

use crate::args::at_least;
use crate::cluster::Cluster;
use crate::load::{CpuTimer, Devices, Fleet, Steady, low_priority};
use crate::report::{Table, ms, quantile, seconds};
use crate::{http, wait};

/// Time for the fleet to connect initially, which may cost a slow hash per client.
const CONNECTS: Duration = Duration::from_secs(600);
/// Extra time beyond what the accept rate implies: clients must notice the loss, claims must be committed, and clients
/// that were refused before the node was declared down retry after half a second.
const GRACE: Duration = Duration::from_millis(2_500);
/// Connections per second that a node should at least admit with adaptive admission.
const EXPECTED_RATE: u32 = 2_500;
/// The same with TLS and a login: 15,000 clients are back within 15 s.
const EXPECTED_LOGIN_RATE: u32 = 600;
/// Counts the logins whose password a node had to hash.
const HASHES: &str = "rookery_auth_password_cache_misses_total";
/// The highest p99 latency of the other clients during the storm.
pub const P99_MAX: Duration = Duration::from_millis(50);
/// Length of the measurement before the kill, and the shortest one after it.
const QUIET: Duration = Duration::from_secs(5);
const STORM_AT_LEAST: Duration = Duration::from_secs(1);

/// How devices authenticate.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Logins {
    /// Ordinary passwords, stored as Argon2id hashes.
    Passwords,
    /// Credentials from `rookery users generate`.
    Generated,
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Plan {
    /// Clients of the node that is killed.
    #[arg(long, default_value_t = 15_000)]
    pub clients: usize,
    /// Clients on the other nodes that publish all the time.
    #[arg(long, default_value_t = 1_000, value_parser = at_least(2))]
    pub steady: usize,
    /// Their messages per second.
    #[arg(long = "messages", default_value_t = 2_000)]
    pub messages_per_s: u32,
    /// `limits.accept_rate` of the nodes, instead of the default.
    #[arg(long = "rate", value_parser = clap::value_parser!(u32).range(1..))]
    pub accept_rate: Option<u32>,
    /// Kill the leader instead of a follower.
    #[arg(long)]
    pub leader: bool,
    /// Every client uses TLS, a persistent session and a user of its own.
    #[arg(long)]
    pub logins: Option<Logins>,
    /// The share of passwords whose hash has the default cost. Each adds about 40 ms to the setup; the others are cheap.
    #[arg(long, default_value_t = 100, requires = "logins")]
    pub slow_percent: usize,
}

#[derive(Debug)]
pub struct Outcome {
    plan: Plan,
    quiet: Vec<Duration>,
    storm: Vec<Duration>,
    /// When each client of the fleet was connected again.
    back: Vec<Duration>,
    refused: usize,
    lost_again: usize,
    resumed: usize,
    /// Passwords hashed during the initial logins and during the storm; `None` if the nodes do not count them.
    hashes: Option<[f64; 2]>,
    /// CPU seconds during the storm, beyond those of the quiet phase.
    survivors_cpu_s: f64,
    generator_cpu_s: f64,
    watched: watch::Seen,
}

impl Plan {
    /// Configuration of the nodes, as TOML.
    pub fn toml(&self) -> String {
        let limits = self.accept_rate.map(|rate| format!("[limits]\naccept_rate = {rate}\n"));
        limits.unwrap_or_default() + self.logins.map_or("", |_| users::TOML)
    }

    /// The time within which all clients must be connected again.
    pub fn bound(&self) -> Duration {
        let rate = self.accept_rate.unwrap_or(self.logins.map_or(EXPECTED_RATE, |_| EXPECTED_LOGIN_RATE));
        Duration::from_secs_f64(self.clients as f64 / (2.0 * f64::from(rate))) + GRACE
    }
}

/// Kills a node of a cluster of three, and measures.
///
/// # Panics
/// When the fleet cannot connect, or a client on another node loses its connection or a message.
pub fn run(cluster: &mut Cluster, plan: Plan) -> Outcome {
    let victim = if plan.leader { cluster.leader() } else { cluster.follower(&[]) };
    let others: Vec<usize> = (1..=3).filter(|i| *i != victim).collect();
    let left: Vec<_> = others.iter().map(|i| cluster.mqtt(*i)).collect();
    let fleet = connect_fleet(cluster, victim, plan);
    let steady = Steady::start(&left, plan.steady, plan.messages_per_s).expect("the clients connect");
    let first_hashes = hashes(cluster, &[victim]);
    let refused = fleet.counters().refused;
    let apis: Vec<_> = others.iter().map(|i| cluster.api(*i)).collect();
    let logs: Vec<_> = others.iter().map(|i| cluster.node(*i).log_file()).collect();
    // Watch during the quiet phase too, so that both phases have the same extra load.
    let watch = watch::start(apis, logs);
    let survivors: Vec<u32> = others.iter().map(|i| cluster.pid(*i)).collect();
    let timers = || [CpuTimer::start(&survivors), CpuTimer::start(&[std::process::id()])];
    let quiet_timers = timers();
    let (quiet, ()) = steady.during(|| wait::pass(QUIET));
    let quiet_cores = quiet_timers.map(|timer| timer.cores());
    let hashes_before = hashes(cluster, &others);
    // A machine that dies takes its cores with it. Here the kernel closes the sockets on shared cores, so let that run
    // at low priority.
    threads_of(cluster.pid(victim)).into_iter().for_each(low_priority);
    let encrypted: Vec<_> = others.iter().map(|i| cluster.tls(*i)).collect();
    fleet.aim(if plan.logins.is_some() { &encrypted } else { &left });
    let storm_timers = timers();
    let (killed, before) = (Instant::now(), fleet.counters());
    let connects = before.ready + before.lost;
    let (storm, [survivors_cpu_s, generator_cpu_s]) = steady.during(|| {
        cluster.kill9(victim);
        // Clients that are not back in time are reported by `failures`.
        wait::within(3 * plan.bound(), || {
            let counters = fleet.counters();
            (counters.ready + counters.lost >= connects + plan.clients).then_some(())
        });
        wait::pass(STORM_AT_LEAST.saturating_sub(killed.elapsed()));
        [0, 1].map(|i| storm_timers[i].seconds_above(quiet_cores[i]))
    });
    let back = fleet.ready_since(killed);
    let lost_again = fleet.counters().lost.saturating_sub(plan.clients);
    let watched = watch.stop();
    let (refused, resumed) = (fleet.counters().refused - refused, fleet.counters().resumed - before.resumed);
    let storm_hashes = hashes(cluster, &others).zip(hashes_before).map(|(after, before)| after - before);
    let hashes = first_hashes.zip(storm_hashes).map(<[f64; 2]>::from);
    Outcome {
        plan,
        quiet,
        storm,
        back,
        refused,
        lost_again,
        resumed,
        hashes,
        survivors_cpu_s,
        generator_cpu_s,
        watched,
    }
}

/// Creates the users of the plan, if any, and connects all clients to `node`.
fn connect_fleet(cluster: &Cluster, node: usize, plan: Plan) -> Fleet {
    let began = Instant::now();
    let fleet = match plan.logins {
        None => Fleet::start(plan.clients, &[cluster.mqtt(node)]),
        Some(logins) => {
            // The bystanders are anonymous.
            crate::cluster::cli::allow_everything(cluster.api(node));
            let credentials = match logins {
                Logins::Passwords => users::import(cluster.api(node), plan.clients, plan.slow_percent),
                Logins::Generated => users::generate(cluster.api(node), plan.clients),
            };
            eprintln!("the users exist after {}", seconds(began.elapsed()));
            let devices = Devices { tls: true, credentials };
            Fleet::of_devices(0..plan.clients, &[cluster.tls(node)], Vec::new(), devices)
        }
    };
    wait::eventually("the fleet to be connected", CONNECTS, || {
        (fleet.counters().ready == plan.clients).then_some(())
    });
    eprintln!("the fleet is connected after {}", seconds(began.elapsed()));
    fleet
}

fn hashes(cluster: &Cluster, nodes: &[usize]) -> Option<f64> {
    nodes.iter().map(|i| http::metric(&http::get(cluster.api(*i), "/metrics").ok()?.1, HASHES)).sum()
}

fn threads_of(pid: u32) -> Vec<i32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("a running process");
    threads.flatten().filter_map(|thread| thread.file_name().to_str()?.parse().ok()).collect()
}

impl Outcome {
    /// The limits that were exceeded.
    pub fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        let Plan { clients, leader, .. } = self.plan;
        let mut must = |holds: bool, what: String| {
            if !holds {
                failures.push(what);
            }
        };
        let (last, bound) = (quantile(&self.back, 1.0), self.plan.bound());
        must(self.back.len() >= clients, format!("{} of {clients} reconnected", self.back.len()));
        must(
            last <= bound,
            format!("the last client reconnected after {last:.1?}, the bound is {bound:.1?}"),
        );
        must(self.lost_again == 0, format!("{} clients lost their connection again", self.lost_again));
        let watch::Seen { downs, lapses, leaders, .. } = &self.watched;
        must(*downs == 0, format!("other nodes were declared down {downs} times"));
        // Leases depend on the leader, and that one was killed.
        must(*lapses == 0 || leader, format!("other nodes lost their lease {lapses} times"));
        must(*leaders <= usize::from(leader), format!("leadership changed {leaders} times"));
        failures
    }

    /// The p99 latency of the other clients during the storm.
    pub fn p99(&self) -> Duration {
        quantile(&self.storm, 0.99)
    }

    /// Formats the figures as a Markdown table.
    pub fn table(&self) -> Table {
        let Plan { clients, steady, messages_per_s, accept_rate, leader, logins, slow_percent } = self.plan;
        let three = |times: &[Duration]| [0.5, 0.99, 1.0].map(|share| ms(quantile(times, share))).join(" / ");
        let watch::Seen { downs, lapses, leaders, level, loop_lag, consensus_lag, refused, redirected } =
            &self.watched;
        let rows = [
            ("clients on the killed node", format!("{clients}")),
            ("killed node", if leader { "the leader" } else { "a follower" }.to_owned()),
            ("`limits.accept_rate`", accept_rate.map_or("auto".into(), |rate| rate.to_string())),
            ("reconnect time: p50 / p99 / max", three(&self.back)),
            ("CONNECTs refused or reset", format!("{}", self.refused)),
            ("refused for overload: 0x97 or 3 / 0x9C", format!("{refused} / {redirected}")),
            ("connections lost a second time", format!("{}", self.lost_again)),
            ("nodes declared down / leases lost / leader changes", format!("{downs} / {lapses} / {leaders}")),
            ("highest overload level", format!("{level}")),
            ("max event loop lag / max Raft lag", format!("{} / {}", ms(*loop_lag), ms(*consensus_lag))),
            ("other clients / their messages per second", format!("{steady} / {messages_per_s}")),
            ("their latency before: p50 / p99 / max", three(&self.quiet)),
            ("their latency during: p50 / p99 / max", three(&self.storm)),
        ];
        let mut table = Table::default();
        rows.into_iter().for_each(|(what, value)| table.add(what, value));
        let each = [self.survivors_cpu_s, self.generator_cpu_s]
            .map(|s| format!("{:.0} µs", s * 1e6 / clients as f64));
        table.add("CPU per client: surviving nodes / load generator", each.join(" / "));
        if let Some(logins) = logins {
            let kind = match logins {
                Logins::Passwords => format!("passwords, {slow_percent} % at the default cost"),
                Logins::Generated => "generated credentials".to_owned(),
            };
            table.add("logins, over TLS", kind);
            table.add(
                "resumed TLS sessions",
                format!("{:.1} %", self.resumed as f64 * 100.0 / clients as f64),
            );
            let hashes =
                self.hashes.map_or("not counted".into(), |[first, storm]| format!("{first} / {storm}"));
            table.add("passwords hashed: initial logins / storm", hashes);
        }
        table
    }
}
