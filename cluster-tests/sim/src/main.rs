//! A simulated cluster: whole nodes and their clients in one thread, with a network, disks and clocks that are driven
//! by a seed. The same seed gives the same run.
//!
//! Each seed needs its own process: earlier runs in the process would affect later ones.

#![allow(clippy::disallowed_methods, reason = "simulated sleeps take no time and cannot make a test flaky")]

#[cfg(not(tokio_unstable))]
compile_error!(
    "a seed only replays with `--cfg tokio_unstable`: add it to RUSTFLAGS, or unset that variable"
);

mod actors;
mod client;
mod credentials;
mod faults;
mod history;
mod http;
mod invariants;
mod kernel;
mod node;
mod process;
mod rights;
mod rng;
mod scenario;
mod store;
mod violations;
mod world;
mod write_log;

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use state::FEATURE_LEVEL;
use turmoil::Sim;

use actors::{Cast, Phase, Phases};
use faults::Faults;
use history::{Event, History};
use invariants::{Invariants, budgets, stored};
use node::{FOUNDERS, MACHINES, Machine};
use rng::Rng;
use scenario::Scenario;
use violations::Violations;
use world::World;

/// The step of the simulation. Within it, the timers of each host fire at their own times; what hosts send each other
/// arrives between steps. Shorter steps cost time in proportion.
const TICK_MS: u64 = 2;
/// Time for the cluster to form and the subscribers to subscribe, simulated.
const FORMING_MAX_MS: u64 = 30_000;
/// Time after the last fault for everything outstanding to happen, simulated.
/// After a round that waited for a hung disk, the janitor of a message store pauses for 30 s.
const CALM_MAX_MS: u64 = 35_000;
/// How often the invariants check the nodes, simulated. They process the events of clients at once.
const LOOK_MS: u64 = 10;
/// How often the end of a phase is checked for, simulated.
const END_LOOK_MS: u64 = 100;

struct Trace {
    hash: DefaultHasher,
    print: bool,
    now_ms: u64,
}

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::new(Trace {
        hash: DefaultHasher::new(),
        print: std::env::var_os("ROOKERY_SIM_TRACE").is_some(),
        now_ms: 0,
    });
}

/// Milliseconds since the start of the simulation.
fn now_ms() -> u64 {
    TRACE.with_borrow(|trace| trace.now_ms)
}

/// Adds a line to the trace, which must be equal for two runs of a seed.
fn trace(line: &str) {
    TRACE.with_borrow_mut(|trace| {
        (trace.now_ms, line).hash(&mut trace.hash);
        if trace.print {
            eprintln!("{:>7} {line}", trace.now_ms);
        }
    });
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Report {
    /// A hash of what clients observed and when each node applied what. Equal for two runs of a seed.
    pub trace: u64,
    pub simulated_ms: u64,
    pub acknowledged: usize,
    pub delivered: usize,
    pub connections: usize,
    pub violations: Vec<String>,
}

/// Runs the scenario of `seed`.
fn run(seed: u64) -> Report {
    util::env::seed(seed);
    let scenario = Scenario::draw(seed);
    trace(&format!("{scenario:?}"));
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .epoch(SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000))
        .tick_duration(Duration::from_millis(TICK_MS))
        .simulation_duration(Duration::from_secs(3600))
        .min_message_latency(Duration::from_millis(0))
        .max_message_latency(Duration::from_millis(scenario.latency_ms))
        .tcp_capacity(65_536)
        .enable_random_order();
    Run::new(builder.build(), seed, scenario).run()
}

struct Run {
    sim: Sim<'static>,
    seed: u64,
    scenario: Scenario,
    world: World,
    history: History,
    phases: Phases,
    cast: Cast,
    invariants: Invariants,
    violations: Violations,
    faults: Option<Faults>,
}

/// Why a phase has ended.
enum Over {
    /// The condition was met.
    Done,
    /// The time limit was reached.
    Time,
}

impl Run {
    fn new(mut sim: Sim<'static>, seed: u64, scenario: Scenario) -> Self {
        let (history, phases) = (History::default(), Phases::default());
        let world = World::new((1..=MACHINES).map(|number| Machine::new(number, &scenario)).collect());
        for machine in world.machines() {
            let (machine, world, history) = (machine.clone(), world.clone(), history.clone());
            sim.host(machine.host(), move || machine.clone().boot(world.clone(), history.clone()));
        }
        let cast = Cast::enter(&mut sim, &scenario, seed, &history, &phases, &world);
        let invariants = Invariants::new(&cast, &scenario);
        Self {
            sim,
            seed,
            scenario,
            world,
            history,
            phases,
            cast,
            invariants,
            violations: Violations::default(),
            faults: None,
        }
    }

    fn run(mut self) -> Report {
        let unfinished = self.phases().unwrap_or_else(|error| vec![format!("exit: {error}")]);
        self.violations.extend(unfinished);
        let log = self.history.lock();
        let count = |of: fn(&Event) -> bool| log.entries.iter().filter(|entry| of(&entry.event)).count();
        Report {
            trace: TRACE.with_borrow(|trace| trace.hash.finish()),
            simulated_ms: now_ms(),
            acknowledged: count(|event| matches!(event, Event::Acknowledged { .. })),
            delivered: count(|event| {
                matches!(event, Event::Delivered { .. } | Event::Streamed { .. } | Event::Job { .. })
            }),
            connections: log.attempts(),
            violations: self.violations.into_lines(),
        }
    }

    /// Runs all phases and returns what has not happened in time.
    ///
    /// # Errors
    /// When a node's software exits.
    fn phases(&mut self) -> Result<Vec<String>, String> {
        match self.until(FORMING_MAX_MS, Self::has_formed)? {
            Over::Done => {}
            Over::Time => {
                return Ok(vec!["the cluster did not form, or its subscribers could not subscribe".into()]);
            }
        }
        self.phases.begin(Phase::Faults, &self.history);
        let clients = self.cast.hosts().map(str::to_owned).collect();
        let (rng, world, history) = (Rng::new(self.seed, 0), self.world.clone(), self.history.clone());
        self.faults = Some(Faults::new(rng, &self.scenario, world, history, clients, now_ms()));
        self.until(self.scenario.faults_ms, |_| false)?;
        if let Some(faults) = &mut self.faults {
            faults.end(&mut self.sim);
        }
        self.phases.begin(Phase::Calm, &self.history);
        // The stores are compared while the absentee's backlog is still in them.
        let has_settled = |this: &Self| {
            stored::owed(&this.world).is_empty()
                && this.scenario.greedy.is_none_or(|limits| budgets::stores_fit(&this.world, limits))
        };
        match self.until(CALM_MAX_MS, has_settled)? {
            Over::Done => self.phases.recall_absentee(),
            Over::Time => return Ok(stored::owed(&self.world)),
        }
        match self.until(CALM_MAX_MS, |this| this.owed().is_empty())? {
            Over::Done => Ok(Vec::new()),
            Over::Time => Ok(self.owed()),
        }
    }

    fn has_formed(&self) -> bool {
        let is_ready = |machine: &Arc<Machine>| {
            machine.member().is_some_and(|member| {
                member.raft.status().voters.len() == FOUNDERS
                    && member.broker.state().cluster().feature_level() == FEATURE_LEVEL
            })
        };
        let log = self.history.lock();
        let subscribed = |client: &str, filter: &str| {
            log.entries.iter().any(|entry| {
                entry.client == client
                    && matches!(entry.event, Event::Subscribed { filter: of } if of == filter)
            })
        };
        self.world.members().all(is_ready)
            && self.cast.first_subscriptions().into_iter().all(|(client, filter)| subscribed(client, filter))
    }

    /// What must happen after the faults have ended, but has not yet.
    fn owed(&self) -> Vec<String> {
        let mut owed = self.invariants.owed(&self.world);
        if self.cast.busy() > 0 {
            owed.push(format!("{} clients wait for an answer", self.cast.busy()));
        }
        owed
    }

    /// Runs until `done` (checked at intervals) returns true, or `limit_ms` have passed.
    fn until(&mut self, limit_ms: u64, done: impl Fn(&Self) -> bool) -> Result<Over, String> {
        let end_ms = now_ms() + limit_ms;
        while now_ms() < end_ms {
            if now_ms().is_multiple_of(END_LOOK_MS) && done(self) {
                return Ok(Over::Done);
            }
            if let Some(faults) = &mut self.faults {
                faults.step(&mut self.sim, now_ms());
            }
            self.sim.step().map_err(|error| format!("at {} ms: {error}", now_ms()))?;
            for machine in self.world.machines() {
                machine.tick().map_err(|error| format!("at {} ms: {error}", now_ms()))?;
            }
            TRACE.with_borrow_mut(|trace| trace.now_ms += TICK_MS);
            util::env::simulated::set_now_ms(now_ms());
            self.world.look(&self.history);
            self.violations.extend(self.invariants.see(&self.history));
            if now_ms().is_multiple_of(LOOK_MS) {
                self.violations.extend(self.invariants.look(&self.world));
            }
        }
        Ok(Over::Time)
    }
}

fn main() -> ExitCode {
    let Some(seed) = std::env::args().nth(1).and_then(|text| text.parse().ok()) else {
        eprintln!("usage: simulate SEED");
        return ExitCode::from(2);
    };
    if std::env::var_os("RUST_LOG").is_some() {
        server::logging::init(&config::Config::default().log);
    }
    let report = run(seed);
    println!(
        "seed {seed}: trace {:016x}, {} ms simulated, {} connections, {} acknowledged, {} delivered",
        report.trace, report.simulated_ms, report.connections, report.acknowledged, report.delivered
    );
    for violation in &report.violations {
        println!("seed {seed}: VIOLATION {violation}");
    }
    if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
