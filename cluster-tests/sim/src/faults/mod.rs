//! Faults of the nodes while clients work, drawn from the seed.

mod actions;
mod impair;
mod refound;
mod store;

use std::sync::Arc;

use cluster::raft::Change;
use turmoil::Sim;

use self::store::StoreFaults;
use super::actors::cast::ORDERS_WINDOW_MS;
use super::history::{Event, History};
use super::node::{FOUNDERS, MACHINES, Machine};
use super::rng::Rng;
use super::scenario::Scenario;
use super::world::World;

pub use self::refound::Refounding;
pub use self::store::StoreFault;

/// Durations of a fault, milliseconds: shorter and longer than leases and elections take.
const SHORT_MS: (u64, u64) = (30, 1500);
const LONG_MS: (u64, u64) = (1500, 7000);
/// Long enough for the others to replace a leader and declare it down, but short enough for its connections to survive.
const REPLACED_MS: (u64, u64) = (1700, 3500);
/// Durations of the stalls in a scenario with devices, and of the gaps between them, milliseconds.
const STALL_MS: (u64, u64) = (800, 3500);
const STALL_GAP_MS: (u64, u64) = (100, 1500);
/// Additional time for a sync on a slow disk, milliseconds.
const SLOW_SYNC_MS: [u64; 3] = [30, 100, 400];
/// How often a change of the membership is tried.
const CHANGE_TRIES: usize = 20;
/// When a cluster is replaced, after the first faults, and how often a fault's precondition is checked, milliseconds.
const REFOUND_MS: (u64, u64) = (3_000, 9_000);
const POLL_MS: u64 = 100;
/// The time between two interruptions of nodes that fetch stored messages, milliseconds.
const INTERRUPT_GAP_MS: (u64, u64) = (0, 2_000);
/// When the skew, the outage or the first impairment begins, milliseconds.
const ONSET_MS: (u64, u64) = (500, 2_500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One machine loses power.
    Crash,
    /// Two machines lose power at the same time.
    CrashTwo,
    /// All machines lose power.
    CrashAll,
    /// A node is cut off from the other nodes, from the clients, or from both.
    Cut,
    /// The same in one direction only.
    CutOneWay,
    /// Every link between nodes is cut.
    CutAll,
    /// Links that are cut and repaired again and again.
    Flap,
    /// A node's process is stopped and continues later. Or the network holds back everything to and from the node while
    /// its timers run.
    Pause,
    /// Messages of a node are delayed.
    Slow,
    /// Some messages of a node are lost.
    Loss,
    /// A node's proposals are backed up for seconds, as behind bulk publishers. It keeps its lease, and applies the log.
    Stall,
    /// The disk of one node, or of all, syncs slowly.
    SlowDisk,
    /// A node's clock runs fast or slow, within what leases tolerate.
    Drift,
    /// A node's clock jumps ahead.
    Jump,
    /// Leadership is transferred.
    Transfer,
    /// A node joins, or leaves for good.
    Membership,
    /// A node's disk completes no I/O, and reports no error.
    HungDisk,
    /// A node's peer port accepts no traffic, while the connections that the node opens work.
    BlockedPort,
}

impl Kind {
    /// Faults after which a node still takes part in Raft. They are drawn separately from the others.
    pub const PARTIAL: [Self; 2] = [Self::HungDisk, Self::BlockedPort];
    pub const GENERAL: [Self; 16] = [
        Self::Crash,
        Self::CrashTwo,
        Self::CrashAll,
        Self::Cut,
        Self::CutOneWay,
        Self::CutAll,
        Self::Flap,
        Self::Pause,
        Self::Slow,
        Self::Loss,
        Self::Stall,
        Self::SlowDisk,
        Self::Drift,
        Self::Jump,
        Self::Transfer,
        Self::Membership,
    ];
}

/// An action that is due later.
#[derive(Clone, Debug)]
enum Action {
    Start(usize),
    Stop(usize),
    Cut(String, String),
    Mend(String, String),
    Release(String, String),
    Continue(usize),
    Speed(String, String),
    Lossless(String, String),
    Unstall(usize),
    FastDisk(usize),
    RightClock(usize),
    Unskew(usize),
    FillWriteBuffer(usize),
    Unhang(usize),
    OpenPort(usize),
    EndImpairment,
}

/// The faults of one run.
pub struct Faults {
    rng: Rng,
    scenario: Scenario,
    world: World,
    history: History,
    /// The hosts of the clients.
    clients: Vec<String>,
    next_ms: u64,
    next_stall_ms: u64,
    next_interrupt_ms: u64,
    next_impairment_ms: Option<u64>,
    /// When these are due, until they have happened.
    skew_ms: Option<u64>,
    outage_ms: Option<u64>,
    refounding: Option<(u64, Refounding)>,
    store: StoreFaults,
    later: Vec<(u64, Action)>,
    active: usize,
    ended: bool,
}

impl Faults {
    pub fn new(
        rng: Rng,
        scenario: &Scenario,
        world: World,
        history: History,
        clients: Vec<String>,
        now_ms: u64,
    ) -> Self {
        let mut rng = rng;
        let next_ms = now_ms + rng.between(scenario.pause_ms.0, scenario.pause_ms.1);
        let store = StoreFaults::new(Rng::new(rng.between(0, u64::MAX), 0), scenario.store_faults.clone());
        let refounding =
            scenario.refounding.map(|how| (now_ms + rng.between(REFOUND_MS.0, REFOUND_MS.1), how));
        let mut onset_ms = |happens: bool| happens.then(|| now_ms + rng.between(ONSET_MS.0, ONSET_MS.1));
        let next_impairment_ms = onset_ms(scenario.impairments);
        let skew_ms = onset_ms(scenario.skew);
        let outage_ms = onset_ms(scenario.outage);
        let scenario = scenario.clone();
        Self {
            rng,
            scenario,
            world,
            history,
            clients,
            next_ms,
            next_stall_ms: now_ms,
            next_interrupt_ms: now_ms,
            next_impairment_ms,
            skew_ms,
            outage_ms,
            refounding,
            store,
            later: Vec::new(),
            active: 0,
            ended: false,
        }
    }

    /// Starts and ends the faults that are due.
    pub fn step(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        self.do_due(sim, |due_ms| due_ms <= now_ms);
        self.retire_removed(now_ms);
        if !self.ended && now_ms >= self.next_ms {
            self.next_ms = now_ms + self.rng.between(self.scenario.pause_ms.0, self.scenario.pause_ms.1);
            if let Some(kind) = self.draw() {
                let (least_ms, most_ms) = if self.rng.chance(70) { SHORT_MS } else { LONG_MS };
                let until_ms = now_ms + self.rng.between(least_ms, most_ms);
                super::trace(&format!("{kind:?} until {until_ms}"));
                self.begin(sim, kind, now_ms, until_ms);
            }
        }
        if !self.ended && self.scenario.devices && now_ms >= self.next_stall_ms {
            let (node, until_ms) = (self.any_member(), now_ms + self.rng.between(STALL_MS.0, STALL_MS.1));
            self.next_stall_ms = until_ms + self.rng.between(STALL_GAP_MS.0, STALL_GAP_MS.1);
            self.stall(node, until_ms);
        }
        if !self.ended
            && let Some(node) = self.store.step(&self.world, now_ms)
        {
            let until_ms = now_ms + self.rng.between(SHORT_MS.0, SHORT_MS.1);
            self.crash(sim, node, until_ms);
        }
        if let Some((_, how)) = self.refounding.filter(|(due_ms, _)| !self.ended && now_ms >= *due_ms) {
            self.refounding = (!self.refound(sim, how, now_ms)).then_some((now_ms + POLL_MS, how));
        }
        if !self.ended && self.scenario.interrupts_catch_up && now_ms >= self.next_interrupt_ms {
            self.interrupt_catch_up(sim, now_ms);
        }
        if !self.ended {
            self.begin_long_faults(sim, now_ms);
        }
        self.tell();
    }

    fn begin_long_faults(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        if self.next_impairment_ms.is_some_and(|due_ms| due_ms <= now_ms) {
            self.next_impairment_ms = Some(self.impair(sim, now_ms));
        }
        if self.skew_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
            self.skew(now_ms);
        }
        if self.outage_ms.take_if(|due_ms| *due_ms <= now_ms).is_some() {
            let until_ms = now_ms + ORDERS_WINDOW_MS + self.rng.between(200, 1_500);
            super::trace(&format!("an outage until {until_ms}"));
            self.crash_all(sim, until_ms);
        }
    }

    fn crash_all(&mut self, sim: &mut Sim<'_>, until_ms: u64) {
        let all: Vec<usize> = self.world.members().map(|m| m.number).collect();
        for node in all {
            let extra_ms = self.rng.between(0, 300);
            self.crash(sim, node, until_ms + extra_ms);
        }
    }

    /// Restarts a node that is fetching stored messages, or cuts it off from its peers.
    fn interrupt_catch_up(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let is_fetching =
            |m: &&Arc<Machine>| m.member().is_some_and(|m| m.broker.backlogs.stats().missing > 0);
        let Some(node) = self.world.members().find(is_fetching).map(|machine| machine.number) else { return };
        let until_ms = now_ms + self.rng.between(SHORT_MS.0, SHORT_MS.1);
        self.next_interrupt_ms = now_ms + self.rng.between(INTERRUPT_GAP_MS.0, INTERRUPT_GAP_MS.1);
        super::trace(&format!("the catch-up of n{node} is interrupted until {until_ms}"));
        match self.rng.chance(70) {
            true => self.crash(sim, node, until_ms),
            false => self.cut(sim, node, until_ms, true, false),
        }
    }

    /// Ends all faults. A change of the membership that has begun may still complete.
    pub fn end(&mut self, sim: &mut Sim<'_>) {
        self.ended = true;
        self.world.cancel_requests();
        self.store.end();
        self.do_due(sim, |_| true);
        self.tell();
    }

    fn tell(&mut self) {
        if self.active != self.later.len() {
            self.active = self.later.len();
            self.history.world(Event::Faults { active: self.active });
        }
    }

    fn draw(&mut self) -> Option<Kind> {
        let all: u64 = self.scenario.faults.iter().map(|(_, weight)| weight).sum();
        let mut at = if all == 0 { return None } else { self.rng.between(0, all) };
        for (kind, weight) in &self.scenario.faults {
            if at < *weight {
                return Some(*kind);
            }
            at -= weight;
        }
        None
    }

    /// The number of a random member.
    fn any_member(&mut self) -> usize {
        let members: Vec<usize> = self.world.members().map(|m| m.number).collect();
        members[self.rng.between(0, members.len() as u64) as usize]
    }

    /// The number of a node that considers itself the leader.
    fn leader(&self) -> Option<usize> {
        let mut members = self.world.members();
        members.find(|m| m.member().is_some_and(|member| member.raft.is_leader())).map(|m| m.number)
    }

    fn begin(&mut self, sim: &mut Sim<'_>, kind: Kind, now_ms: u64, until_ms: u64) {
        let node = self.any_member();
        let (nodes, clients) = match self.rng.between(0, 4) {
            0 | 1 => (true, false),
            2 => (false, true),
            _ => (true, true),
        };
        match kind {
            Kind::Crash => self.crash(sim, node, until_ms),
            Kind::CrashTwo => {
                let other = self.any_member();
                self.crash(sim, node, until_ms);
                self.crash(sim, other, until_ms + 500);
            }
            Kind::CrashAll => self.crash_all(sim, until_ms),
            Kind::Cut => self.cut(sim, node, until_ms, nodes, clients),
            Kind::CutOneWay => self.cut_one_way(sim, node, until_ms, nodes, clients),
            Kind::CutAll => {
                let all: Vec<usize> = self.world.members().map(|m| m.number).collect();
                for node in all {
                    self.cut(sim, node, until_ms, true, false);
                }
            }
            Kind::Flap => self.flap(node, now_ms, until_ms + 2_000, nodes, clients),
            Kind::Pause => {
                let always = self.scenario.stops_leaders;
                if !always && self.rng.chance(25) {
                    return self.hold(sim, node, until_ms);
                }
                let leader = self.leader().filter(|_| always || self.rng.chance(50));
                let replaced_ms = now_ms + self.rng.between(REPLACED_MS.0, REPLACED_MS.1);
                let until_ms = if always || self.rng.chance(50) { replaced_ms } else { until_ms };
                self.stop_process(leader.unwrap_or(node), until_ms);
            }
            Kind::Slow => self.slow(sim, node, until_ms + 1_000, nodes, clients),
            Kind::Loss => self.lose_messages(sim, node, until_ms + 1_000, nodes, clients),
            Kind::Stall => self.stall(node, until_ms + 1_000),
            Kind::SlowDisk => {
                let sync_ms = self.rng.pick(&SLOW_SYNC_MS);
                // A quorum commits without a single slow disk.
                let only = self.rng.chance(50).then_some(node);
                self.slow_disks(only, sync_ms, until_ms + 1_000);
            }
            Kind::Drift => self.drift(node, until_ms + 5_000),
            Kind::Jump => self.jump(node),
            Kind::Transfer => {
                let to = self.rng.chance(50).then(|| self.world.machine(node).id);
                self.world.request_change(Change::TransferLeader(to), 1);
            }
            Kind::Membership => self.change_membership(node),
            Kind::HungDisk => self.hang_disk(node, now_ms, until_ms + 2_000),
            Kind::BlockedPort => self.block_port(node, until_ms + 2_000),
        }
    }

    /// Adds a node while there are few, and removes one while there are many.
    fn change_membership(&mut self, node: usize) {
        let members = self.world.members().count();
        let spare = (FOUNDERS + 1..=MACHINES).find(|n| !self.world.machine(*n).is_admitted());
        match spare.filter(|_| members <= FOUNDERS || self.rng.chance(50)) {
            Some(spare) => {
                let machine = self.world.machine(spare);
                machine.admit();
                self.world.request_change(Change::Add(machine.as_peer()), usize::MAX);
            }
            // The other faults assume that three nodes remain.
            None if members > FOUNDERS + self.world.pending_removals() => {
                self.world.request_change(Change::Remove(self.world.machine(node).id), CHANGE_TRIES);
            }
            None => {}
        }
    }

    /// Switches removed nodes off after a while.
    fn retire_removed(&mut self, now_ms: u64) {
        for change in self.world.take_completed() {
            if let Change::Remove(id) = change
                && let Some(machine) = self.world.machines().iter().find(|m| m.id == id)
            {
                machine.retire();
                let number = machine.number;
                let after_ms = self.rng.between(0, 3_000);
                self.later.push((now_ms + after_ms, Action::Stop(number)));
            }
        }
    }
}
