//! Measures the load of this node, and applies the overload level to its connections.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use accounting::Category;
use cluster::raft::Propose as _;
use session::overload::{Controller, Inputs, Level};
use session::{Context, Metric};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};
use util::durations::Durations;
use util::env::{self, Instant};

use super::configuration::Configuration;
use super::member::Member;
use super::memory::{memory_limit_bytes, resident_and_anonymous_bytes, resident_bytes};

/// Time between two samples while the node has no clients to protect, and little else to do.
const IDLE_PERIOD: Duration = Duration::from_millis(5 * Controller::PERIOD_MS);

/// How long a refusal for memory is reported after it has ended, in samples, so that the level does not flap.
const REFUSAL_HOLD_SAMPLES: u32 = 10;

/// The measured load, for metrics.
#[derive(Debug, Default)]
pub struct Overload {
    level: AtomicU8,
    changes: [AtomicU64; 4],
    resident_bytes: AtomicU64,
    memory_limit_bytes: AtomicU64,
    loop_lag_us: AtomicU64,
    consensus_lag_us: AtomicU64,
    loop_lags: Durations,
    consensus_lags: Durations,
}

impl Overload {
    pub fn level(&self) -> Level {
        Level::ALL[usize::from(self.level.load(Ordering::Relaxed))]
    }

    /// How often a level was reached from a lower one.
    pub fn reached(&self, level: Level) -> u64 {
        self.changes[level as usize].load(Ordering::Relaxed)
    }

    /// Resident memory and its limit at the last sample, bytes; 0: unknown.
    pub fn memory_bytes(&self) -> (u64, u64) {
        (self.resident_bytes.load(Ordering::Relaxed), self.memory_limit_bytes.load(Ordering::Relaxed))
    }

    /// Delays in the last sample: of the event loops and of the Raft runtime.
    pub fn lag(&self) -> (Duration, Duration) {
        let read = |lag_us: &AtomicU64| Duration::from_micros(lag_us.load(Ordering::Relaxed));
        (read(&self.loop_lag_us), read(&self.consensus_lag_us))
    }

    /// Delays in all samples: whoever reads only the last one misses most of them.
    pub fn lags(&self) -> (&Durations, &Durations) {
        (&self.loop_lags, &self.consensus_lags)
    }
}

/// What is measured, and where the results go.
pub(super) struct Watched {
    pub overload: Arc<Overload>,
    pub context: Arc<Context>,
    /// Gone when the node has stopped.
    pub server: Weak<net::Server>,
    pub member: Arc<Member>,
    /// Has `limits.max_memory_bytes`.
    pub configuration: Arc<Configuration>,
}

/// Measures until `stop`, on a thread of its own: it must notice when the other threads are blocked.
///
/// # Errors
/// The system cannot start a thread.
pub(super) fn watch(watched: Watched, runtime: &Handle, stop: watch::Receiver<bool>) -> std::io::Result<()> {
    // Metrics may be read before the first sample.
    watched.overload.resident_bytes.store(resident_bytes().unwrap_or(0), Ordering::Relaxed);
    let pulse = Arc::new(Pulse::new());
    env::spawn_on(runtime, pulse.clone().beat(stop.clone()));
    let run = move || watched.run(&pulse, &stop);
    std::thread::Builder::new().name("overload".to_owned()).spawn(run).map(drop)
}

impl Watched {
    fn run(self, pulse: &Pulse, stop: &watch::Receiver<bool>) {
        let mut configured = None;
        let mut limit_bytes = 0;
        let mut controller = Controller::default();
        let mut refusal_samples = 0_u32;
        let mut level = Level::Normal;
        let mut said = None;
        // Nothing wakes this thread: it polls.
        while !*stop.borrow() && stop.has_changed().is_ok() {
            let is_idle = level == Level::Normal && self.context.counters.get(Metric::Sockets) == 0;
            let period = if is_idle { IDLE_PERIOD } else { Duration::from_millis(Controller::PERIOD_MS) };
            std::thread::park_timeout(period);
            let Some(server) = self.server.upgrade() else { return };
            let max_bytes = self.configuration.now().limits.max_memory_bytes;
            if configured.replace(max_bytes) != Some(max_bytes) {
                limit_bytes = memory_limit_bytes(max_bytes).unwrap_or(0);
                self.overload.memory_limit_bytes.store(limit_bytes, Ordering::Relaxed);
                self.context.memory.set_limit(limit_bytes);
                auth::limit_hash_memory(limit_bytes);
            }
            let inputs = self.measure(&server, pulse, limit_bytes);
            let next = controller.sample(&inputs);
            self.context.pressure.set_level(next);
            // At its limit the memory account refuses clients by itself. Operators see that as the same level.
            refusal_samples =
                if inputs.memory >= 1.0 { REFUSAL_HOLD_SAMPLES } else { refusal_samples.saturating_sub(1) };
            let next = if refusal_samples > 0 { Level::Refuse } else { next };
            self.overload.level.store(next as u8, Ordering::Relaxed);
            if next != level {
                self.tell(level, next, &inputs);
                level = next;
            }
            let broker = &self.member.broker;
            self.context.pressure.set_elsewhere(broker.state().cluster().redirect_target(self.member.id()));
            // Each epoch starts with the limit that the process started with, so announce the present one again.
            let room = (broker.node.epoch(), self.context.limits().connections_max);
            if said != Some(room) && broker.node.announce_room(room.1) {
                said = Some(room);
            }
        }
    }

    fn measure(&self, server: &net::Server, pulse: &Pulse, limit_bytes: u64) -> Inputs {
        let overload = &*self.overload;
        let (resident, anonymous) = resident_and_anonymous_bytes().unwrap_or_default();
        let (loops, consensus) = (server.longest_turn(), pulse.take());
        overload.resident_bytes.store(resident, Ordering::Relaxed);
        let memory = &self.context.memory;
        memory.set(
            Category::Connections,
            self.context.counters.get(Metric::SocketBytes) + session::overhead::bytes(),
        );
        self.member.broker.node.report_resident(anonymous);
        let used = memory.usage().total();
        overload.loop_lag_us.store(loops.as_micros() as u64, Ordering::Relaxed);
        overload.consensus_lag_us.store(consensus.as_micros() as u64, Ordering::Relaxed);
        overload.loop_lags.observe(loops);
        overload.consensus_lags.observe(consensus);
        Inputs {
            memory: if limit_bytes == 0 { 0.0 } else { used as f64 / limit_bytes as f64 },
            loop_lag_ms: loops.as_secs_f64() * 1_000.0,
            consensus_lag_ms: consensus.as_secs_f64() * 1_000.0,
            proposals: self.member.raft.proposer().load().fill,
            forwards: self.member.forwarder.congestion(),
        }
    }

    fn tell(&self, before: Level, now: Level, inputs: &Inputs) {
        let mut measured = String::new();
        let Inputs { memory, loop_lag_ms, consensus_lag_ms, proposals, forwards } = inputs;
        // Writing to a String does not fail.
        let _ = write!(
            measured,
            "memory {:.0} %, event loops {loop_lag_ms:.0} ms, consensus {consensus_lag_ms:.0} ms, \
             log {:.0} %, forwards {:.0} %",
            memory * 100.0,
            proposals * 100.0,
            forwards * 100.0
        );
        if now > before {
            self.overload.changes[now as usize].fetch_add(1, Ordering::Relaxed);
            warn!(level = now.name(), cause = inputs.cause(), measured, "this node is overloaded");
        } else if now == Level::Normal {
            info!(measured, "this node is no longer overloaded");
        } else {
            info!(level = now.name(), measured, "overload level decreased");
        }
    }
}

/// Measures how late tasks of a runtime run.
struct Pulse {
    base: Instant,
    /// When a beat was asked for, in microseconds since `base`; 0: none is due.
    asked_us: AtomicU64,
    late_us: AtomicU64,
    ask: Notify,
}

impl Pulse {
    fn new() -> Self {
        Self { base: env::now(), asked_us: AtomicU64::new(0), late_us: AtomicU64::new(0), ask: Notify::new() }
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.base.elapsed().as_micros()).unwrap_or(u64::MAX).max(1)
    }

    async fn beat(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                () = self.ask.notified() => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            let asked_us = self.asked_us.load(Ordering::Acquire);
            self.late_us.store(self.now_us().saturating_sub(asked_us), Ordering::Relaxed);
            self.asked_us.store(0, Ordering::Release);
        }
    }

    /// How late the last beat was, or how long the next one is overdue. Asks for another one.
    fn take(&self) -> Duration {
        let (now_us, asked_us) = (self.now_us(), self.asked_us.load(Ordering::Acquire));
        if asked_us > 0 {
            return Duration::from_micros(now_us.saturating_sub(asked_us));
        }
        let late_us = self.late_us.load(Ordering::Relaxed);
        self.asked_us.store(now_us, Ordering::Release);
        self.ask.notify_one();
        Duration::from_micros(late_us)
    }
}
