//! A `state::State` without a node around it, and the commands of its clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::raft::MAX_PACK_COMMANDS;
use cluster_tests::report::Table;
use mqtt::QoS;
use rustix::time::{ClockId, clock_gettime};
use state::{
    Claim, Claimant, Command, NodeInfo, Outcome, Pack, Release, Start, State, StoredOptions, Subscription,
    WillFate,
};

const NODE: u64 = 1;
const TERM: u64 = 1;

/// A state of disconnected persistent sessions with one subscription each, and the position in its log.
pub(super) struct Rig {
    pub state: State,
    index: u64,
    seq: u64,
    sessions: usize,
    /// Selects sessions far apart.
    next: usize,
    applied: Applied,
}

fn client(number: usize) -> Arc<str> {
    format!("device-{number}").into()
}

/// CPU time of the calling thread; other threads on the core do not count.
fn cpu_time() -> Duration {
    let at = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(at.tv_sec.unsigned_abs(), at.tv_nsec as u32)
}

pub(super) fn claims(numbers: impl Iterator<Item = usize>, is_persistent: bool) -> Vec<Command> {
    let claim = |number| {
        let (client, will) = (client(number), None);
        let expiry_s = if is_persistent { 86_400 } else { 0 };
        let clean_start = !is_persistent;
        Command::Claim(Claim { clean_start, expiry_s, will, ..Claim::new(client, Claimant::client(100)) })
    };
    numbers.map(claim).collect()
}

fn releases(numbers: impl Iterator<Item = usize>, claimed: &[Outcome]) -> Vec<Command> {
    let release = |(number, outcome): (usize, &Outcome)| {
        let Outcome::Claimed { incarnation, .. } = outcome else { panic!("{outcome:?}") };
        let (client, incarnation, will) = (client(number), *incarnation, WillFate::Discard);
        Command::Release(Release::new(client, incarnation, will))
    };
    numbers.zip(claimed).map(release).collect()
}

pub(super) fn filter(number: usize) -> Box<str> {
    format!("devices/{number}/commands").into()
}

pub(super) fn subscribe(number: usize, claimed: &Outcome) -> Command {
    let Outcome::Claimed { incarnation, .. } = claimed else { panic!("{claimed:?}") };
    let options = StoredOptions { qos: QoS::AtLeastOnce, ..StoredOptions::default() };
    let subscriptions = vec![Subscription { filter: filter(number), options, id: 0 }];
    Command::Subscribe {
        client: client(number),
        incarnation: *incarnation,
        subscriptions,
        start: Start::default(),
    }
}

impl Rig {
    pub(super) fn new(sessions: usize) -> Self {
        let mut rig = Self {
            state: State::default(),
            index: 0,
            seq: 0,
            sessions: 0,
            next: 0,
            applied: Applied::default(),
        };
        rig.apply(vec![Command::NodeUp { info: NodeInfo::default() }]);
        while rig.sessions < sessions {
            let upto = (rig.sessions + MAX_PACK_COMMANDS).min(sessions);
            rig.add(rig.sessions..upto);
            rig.sessions = upto;
        }
        rig
    }

    pub(super) fn apply(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        self.index += 1;
        let pack = Pack { origin: NODE, epoch: 1, seq: self.seq, commands };
        self.seq += 1;
        // Decode the pack as a node does: the state keeps parts of it.
        let pack = Pack::decode(&pack.encode()).expect("what was encoded");
        let mut effects = Vec::new();
        let (wall, cpu) = (Instant::now(), cpu_time());
        let applied = self.state.apply(self.index, TERM, &pack, &mut effects);
        self.applied.cpu.push(cpu_time() - cpu);
        self.applied.wall.push(wall.elapsed());
        applied.expect("known commands").expect("in sequence")
    }

    fn add(&mut self, numbers: std::ops::Range<usize>) {
        let claimed = self.apply(claims(numbers.clone(), true));
        let subscribes =
            numbers.clone().zip(&claimed).map(|(number, claimed)| subscribe(number, claimed)).collect();
        self.apply(subscribes);
        self.apply(releases(numbers, &claimed));
        self.apply(vec![Command::Tick { elapsed_ms: 1 }]);
    }

    /// Applies two packs of the largest size: clients all over the state connect and disconnect.
    pub(super) fn visit(&mut self) {
        let numbers: Vec<usize> = (0..MAX_PACK_COMMANDS)
            .map(|_| {
                // A prime step, so that all sessions get their turn.
                self.next = (self.next + 7_368_787) % self.sessions;
                self.next
            })
            .collect();
        let claimed = self.apply(claims(numbers.iter().copied(), true));
        self.apply(releases(numbers.into_iter(), &claimed));
    }

    /// Adds how long the packs since the last call took.
    pub(super) fn report(&mut self, table: &mut Table, phase: &str) {
        let Applied { wall, cpu } = std::mem::take(&mut self.applied);
        table.add_times(&format!("apply of {MAX_PACK_COMMANDS} commands, {phase}, CPU"), &cpu);
        table.add_times(&format!("apply of {MAX_PACK_COMMANDS} commands, {phase}, elapsed"), &wall);
    }
}

/// How long packs took to apply.
#[derive(Default)]
struct Applied {
    wall: Vec<Duration>,
    /// CPU time of the applying thread.
    cpu: Vec<Duration>,
}
