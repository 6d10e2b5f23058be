//! A cluster whose first node is attacked, and what must hold during and after the attack.

use std::time::{Duration, Instant};

use super::bystanders::NOISE;
use super::{Bystanders, LONG_VARIABLE, Plan, Process, SEED_VARIABLE, seed_and_length};
use crate::cluster::{Cluster, PATIENT};
use crate::report::quantile;
use crate::wait::{eventually, within};

/// Measurements of each kind in the quiet phase, and at least during the attack.
const QUIET_ROUNDS: usize = 60;
const ATTACKED_ROUNDS: usize = 20;
const ROUNDS_TIMEOUT: Duration = Duration::from_secs(60);

/// How much slower the 99th percentile may be than in the quiet phase of the same run.
const P99_FACTOR: u32 = 3;
/// A latency that is never too slow: a machine with few cores runs the attackers and all nodes, as unoptimised builds.
const P99_FLOOR: Duration = Duration::from_millis(500);
/// The delay of the machine itself is added to the bound, multiplied by this: an answer takes this many steps through
/// threads and processes, where [`NOISE`] takes two.
const STEPS: u32 = 10;
/// With fewer samples, the 99th percentile would be the maximum.
const FEW: usize = 200;
/// The maximum latency: well below any keep-alive and below usual client time-outs.
const MAX_FLOOR: Duration = Duration::from_secs(3);

/// After an attack, the node may use this fraction more memory than before, or this many kB more. The log caches up to
/// 8 MiB of its latest entries, which an attack may be the first to fill, and the allocator keeps free pages for the
/// threads involved.
const MEMORY_PART: u64 = 10;
const MEMORY_KB: u64 = 24 << 10;
/// In addition, each event loop keeps its pool of write buffers. A node has a loop per core.
const POOL_KB: u64 = 4 << 10;
/// Time to clean up after the attackers: longer than all time-outs of the configuration used here.
const RECOVERS: Duration = Duration::from_secs(60);

/// How many bytes an attack may add to a node's log.
const LOG_MAX_BYTES: u64 = 512 << 10;

/// The cluster, its well-behaved clients, and their latency without an attack.
#[derive(Debug)]
pub struct Arena {
    cluster: Cluster,
    bystanders: Bystanders,
    quiet: Vec<(String, Duration)>,
    plan: Plan,
}

impl Arena {
    /// Starts `nodes` with this configuration and measures the quiet phase.
    pub fn open(nodes: usize, toml: &str) -> Self {
        let (seed, long) = seed_and_length();
        println!(
            "{SEED_VARIABLE}={seed}{}",
            if long { format!(" {LONG_VARIABLE}=1") } else { String::new() }
        );
        let mut cluster = Cluster::start_with(nodes, &format!("{PATIENT}\n{toml}"));
        let ports = cluster.node(1).ports;
        let process = Process(cluster.node(1).pid());
        let (mqtt, ws) = (ports.mqtt, ports.ws);
        let listeners = [mqtt, ws, ports.tls, ports.wss];
        let plan = Plan { process, mqtt, ws, listeners, api: ports.api, peer: ports.peer, seed, long };
        let bystanders = Bystanders::start(&cluster.mqtt_all(), ws);
        let mut arena = Arena { cluster, bystanders, quiet: Vec::new(), plan };
        // The first rounds only warm up.
        arena.rounds(10);
        arena.bystanders.take();
        arena.rounds(QUIET_ROUNDS);
        let quiet = arena.bystanders.take();
        show("quiet", &quiet);
        arena.quiet = quiet.into_iter().map(|(name, samples)| (name, quantile(&samples, 0.99))).collect();
        arena
    }

    /// Runs an attack. Checks the latency, connections and messages of the bystanders, and afterwards the node's
    /// memory.
    #[track_caller]
    pub fn run_attack<T>(&mut self, what: &str, attack: impl FnOnce(&Plan) -> T) -> T {
        let before_kb = self.plan.process.memory_kb();
        self.bystanders.take();
        let began = Instant::now();
        let result = attack(&self.plan);
        self.rounds(ATTACKED_ROUNDS);
        let took = began.elapsed();
        let measured = self.bystanders.take();
        let peak_kb = self.plan.process.memory_kb();
        show(&format!("{what}, {took:.1?}"), &measured);
        self.bystanders.check();
        let (_, noise) = measured.iter().find(|(name, _)| name == NOISE).expect("a row");
        let (late, latest) = (quantile(noise, 0.99) * STEPS, quantile(noise, 1.0) * STEPS);
        let mut slow = Vec::new();
        for ((name, quiet), (_, samples)) in self.quiet.iter().zip(measured) {
            let (bound, max_bound) = ((*quiet * P99_FACTOR).max(P99_FLOOR) + late, MAX_FLOOR + latest);
            // With few samples, use the 90th percentile.
            let share = if samples.len() < FEW { 0.9 } else { 0.99 };
            let (p99, max) = (quantile(&samples, share), quantile(&samples, 1.0));
            if name != NOISE && (p99 > bound || max > max_bound) {
                slow.push(format!("{name}: p99 {p99:.1?} of {bound:.1?}, max {max:.1?} of {max_bound:.1?}"));
            }
        }
        assert!(slow.is_empty(), "{what}: the bystanders were too slow\n{}", slow.join("\n"));
        self.recovers(what, before_kb, peak_kb);
        let log = std::fs::metadata(self.cluster.node(1).log_file()).expect("a log").len();
        assert!(log < LOG_MAX_BYTES, "{what}: the node's log has grown to {log} bytes");
        result
    }

    #[track_caller]
    fn recovers(&self, what: &str, before_kb: u64, peak_kb: u64) {
        let loops = std::thread::available_parallelism().expect("a core count").get() as u64;
        let bound_kb = before_kb + (before_kb / MEMORY_PART).max(MEMORY_KB + loops * POOL_KB);
        let settled =
            within(RECOVERS, || Some(self.plan.process.memory_kb()).filter(|now_kb| *now_kb <= bound_kb));
        let now_kb = self.plan.process.memory_kb();
        println!("    memory: {before_kb} kB before, {peak_kb} kB at the end, {now_kb} kB after");
        assert!(settled.is_some(), "{what}: {now_kb} kB of memory after it, {before_kb} kB before");
        eventually("no handshake is left over", RECOVERS, || {
            (self.plan.metric("rookery_handshakes") <= 2.0).then_some(())
        });
    }

    /// Waits until there are `count` measurements of each kind.
    #[track_caller]
    fn rounds(&self, count: usize) {
        eventually("the bystanders' rounds", ROUNDS_TIMEOUT, || {
            self.bystanders.check();
            self.bystanders.have(count).then_some(())
        });
    }

    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Disconnects the bystanders and checks that none of them failed.
    pub fn close(self) {
        self.bystanders.stop();
        drop(self.cluster);
    }
}

fn show(what: &str, measured: &[(String, Vec<Duration>)]) {
    println!("{what}");
    for (name, samples) in measured {
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| quantile(samples, share));
        println!("    {name:<44} {:>5}  p50 {p50:>9.1?}  p99 {p99:>9.1?}  max {max:>9.1?}", samples.len());
    }
}
