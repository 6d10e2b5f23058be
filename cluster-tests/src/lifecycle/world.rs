//! A site with a standby, its center and its webhook, and the course of one step.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use super::center::Center;
use super::faults::ActiveFaults;
use super::load::Load;
use super::plan::{Action, Fault, Plan, Step};
use super::promise::{Assurance, Health, Onsets};
use super::region::{Region, Role, archive_status, try_command};
use super::sink::{Endpoints, Kind, REUSED, Sink};
use crate::cluster::cli::{binary, previous_release};
use crate::fresh;
use crate::servers::Hook;
use crate::wait::{self, eventually, wall_ms, within};

/// How long the load runs after an action, before the step is audited.
const DWELL: Duration = Duration::from_secs(1);
/// How long an audit waits without progress. A flow's backoff reaches 30 s.
pub(super) const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(40);
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// A damaged archive need not heal by itself, so the search waits only this long for it.
const HEAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Spaces out probes that start a process.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The codes of the alarms that put a restore in doubt start with one of these.
const ALARM_PREFIXES: [&str; 2] = ["archive_", "failover_"];
/// The sinks that get messages only under a fault.
const FAULT_SINKS: [(Fault, Kind); 3] =
    [(Fault::QueueFull, Kind::Tasks), (Fault::Denied, Kind::DeadLetters), (Fault::Cloned, Kind::CloneUp)];

/// The end of a step. The clocks were right, and no change was in progress.
#[derive(Clone, Copy)]
pub(super) struct Checkpoint {
    pub at_ms: u64,
    /// By this time, the audit had found everything that was acknowledged before `at_ms`.
    pub audited_ms: u64,
}

pub(super) struct World {
    // First, so that the publishers stop before the clusters.
    pub load: Load,
    pub faults: ActiveFaults,
    pub primary: Region,
    pub standby: Region,
    /// Destroyed regions, whose logs a failure keeps.
    pub former: Vec<Region>,
    pub center: Center,
    pub hook: Hook,
    pub sinks: Vec<Sink>,
    pub archive: PathBuf,
    pub checkpoints: Vec<Checkpoint>,
    pub onsets: Onsets,
    /// The periods in which the primary's clock was wrong.
    pub wrong_clock: Vec<RangeInclusive<u64>>,
    /// How often the site had received the retained setting at the last audit. `None`: it may receive it again.
    pub setting_copies: Option<usize>,
    violations: Vec<String>,
    dir: TempDir,
}

impl World {
    pub fn start(plan: &Plan) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let archive = dir.path().join("archive");
        let release = if plan.has_action(Action::Upgrade) { previous_release() } else { binary() };
        let spawn = |role| {
            let mut region = Region::new(plan.size.site, &archive, role);
            region.set_binary(&release);
            region.spawn_missing();
            region
        };
        let (center, [mut primary, standby]) = std::thread::scope(|scope| {
            let site = scope.spawn(|| [Role::Primary, Role::Standby].map(spawn));
            (Center::start(plan, &dir.path().join("central-archive")), site.join().expect("the site starts"))
        });
        primary.wait_ready();
        let mut world = World {
            load: Load::start(center.region.cluster.mqtt_all()),
            faults: ActiveFaults::default(),
            primary,
            standby,
            former: Vec::new(),
            center,
            hook: Hook::start(),
            sinks: Vec::new(),
            archive,
            checkpoints: Vec::new(),
            onsets: Onsets::default(),
            wrong_clock: Vec::new(),
            setting_copies: None,
            violations: Vec::new(),
            dir,
        };
        let at = world.endpoints();
        let optional = FAULT_SINKS.into_iter().filter(|it| plan.has_fault(it.0)).map(|it| it.1);
        let kinds = REUSED.into_iter().chain([Kind::BridgeUp, Kind::BridgeDown]).chain(optional);
        world.sinks = kinds.map(|kind| Sink::create(kind, at, &world.hook)).collect();
        world.retain_setting();
        world.add_bridge(&release, &[]);
        world.load.direct_to(world.primary.cluster.mqtt_all());
        world.checkpoint(Consumers::Offline);
        assert!(world.violations.is_empty(), "before the first step: {:?}", world.violations);
        world
    }

    /// Injects the faults, acts, lifts the faults and audits. Returns the violations.
    pub fn take_step(&mut self, step: &Step, is_last: bool) -> Vec<String> {
        let before = self.primary.cluster.path().to_owned();
        for fault in &step.faults {
            self.inject(*fault);
        }
        self.act(step.action);
        self.lift_faults();
        let is_replaced = self.primary.cluster.path() != before;
        self.checkpoint(if is_replaced || is_last { Consumers::Drain } else { Consumers::Offline });
        std::mem::take(&mut self.violations)
    }

    pub fn violate(&mut self, what: String) {
        eprintln!("VIOLATION: {what}");
        self.violations.push(what);
    }

    pub fn endpoints(&mut self) -> Endpoints {
        Endpoints { api: self.primary.api(), mqtt: self.primary.mqtt(), center_api: self.center.api() }
    }

    pub fn sink(&mut self, kind: Kind) -> &mut Sink {
        self.sinks.iter_mut().find(|sink| sink.kind == kind).expect("a sink of every kind")
    }

    /// Excuses the loss of a period's messages at those of these sinks that the plan has.
    pub fn waive(&mut self, kinds: &[Kind], period: RangeInclusive<u64>) {
        for sink in self.sinks.iter_mut().filter(|sink| kinds.contains(&sink.kind)) {
            sink.account.waive(period.clone());
        }
    }

    /// The time up to which acknowledged messages are known to have crossed the bridge before `moment_ms`.
    pub fn delivered_before(&self, moment_ms: u64) -> u64 {
        let audited = self.checkpoints.iter().rfind(|checkpoint| checkpoint.audited_ms < moment_ms);
        audited.map_or(0, |checkpoint| checkpoint.at_ms)
    }

    /// A path that does not exist yet.
    pub fn fresh_path(&self, prefix: &str) -> PathBuf {
        self.dir.path().join(fresh(prefix))
    }

    /// Asks both regions what a failover would cost now.
    pub fn assurance(&mut self) -> Assurance {
        let api = self.primary.api();
        let has_alarm = has_archive_alarm(api);
        let mut statuses: Vec<Value> = self.standby.apis().into_iter().map(archive_status).collect();
        let asked_ms = wall_ms();
        let primary = archive_status(api);
        let covered_ms = primary["lag_ms"].as_u64().map(|lag_ms| asked_ms.saturating_sub(lag_ms));
        statuses.push(primary);
        let health = if statuses.iter().any(|status| status["error"].is_string()) {
            Health::Failing
        } else if has_alarm || statuses.iter().any(|status| status["gap"].is_string()) {
            Health::Degraded
        } else {
            Health::Healthy
        };
        Assurance { health, covered_ms }
    }

    fn checkpoint(&mut self, consumers: Consumers) {
        wait::pass(DWELL);
        self.faults.publishers.clear();
        let at_ms = wall_ms();
        for what in self.audit(at_ms, |sink| consumers == Consumers::Drain || !sink.is_consumed()) {
            self.violate(what);
        }
        self.audit_setting();
        self.checkpoints.push(Checkpoint { at_ms, audited_ms: wall_ms() });
        self.await_archive(at_ms);
        if let Some(standbys) = self.center.standby.as_mut().map(Region::apis) {
            let api = self.center.api();
            eventually("the center's standby is current", ARCHIVE_TIMEOUT, || {
                is_restorable(api, &standbys, at_ms).then_some(())
            });
        }
    }

    /// Audits some sinks in the middle of a step, under a condition that must not hold them up.
    pub fn expect_delivery(&mut self, kinds: &[Kind], condition: &str) {
        for what in self.audit(wall_ms(), |sink| kinds.contains(&sink.kind)) {
            self.violate(format!("{condition}: {what}"));
        }
    }

    /// Checks sinks for the messages that were acknowledged before `cutoff_ms`, and returns the violations.
    fn audit(&mut self, cutoff_ms: u64, is_audited: impl Fn(&Sink) -> bool) -> Vec<String> {
        let at = self.endpoints();
        let ledger = self.load.ledger();
        let mut pending: Vec<usize> = (0..self.sinks.len()).filter(|i| is_audited(&self.sinks[*i])).collect();
        let mut slowest = Vec::new();
        let mut fewest = usize::MAX;
        let mut deadline = Instant::now() + ARRIVAL_TIMEOUT;
        while Instant::now() < deadline {
            for request in self.hook.take_requests() {
                self.sinks.iter_mut().for_each(|sink| sink.receive(&request));
            }
            for i in &pending {
                self.sinks[*i].read(at, &ledger, cutoff_ms);
            }
            pending.retain(|i| !self.sinks[*i].account.missing(&ledger, cutoff_ms).is_empty());
            if pending.is_empty() {
                break;
            }
            slowest = pending.iter().map(|i| self.sinks[*i].kind).collect();
            // A backlog of several steps can take longer than that to drain, even if none of it is owed.
            let left: usize = pending.iter().map(|i| self.sinks[*i].account.count_absent(&ledger)).sum();
            if left < fewest {
                fewest = left;
                deadline = Instant::now() + ARRIVAL_TIMEOUT;
            }
            wait::pass(PROBE_INTERVAL);
        }
        if !slowest.is_empty() {
            eprintln!("the audit has waited {} ms for {slowest:?}", wall_ms().saturating_sub(cutoff_ms));
        }
        let mut wrong_clock = self.wrong_clock.clone();
        wrong_clock.extend(self.onsets.skew_ms.map(|since_ms| since_ms..=u64::MAX));
        let mut found = Vec::new();
        for sink in self.sinks.iter_mut().filter(|sink| is_audited(sink)) {
            let violations = sink.account.settle(&ledger, cutoff_ms, &wrong_clock);
            found.extend(violations.into_iter().map(|what| format!("{:?}: {what}", sink.kind)));
        }
        found
    }

    /// Waits until this moment is restorable, and every standby node has a state.
    fn await_archive(&mut self, moment_ms: u64) {
        let api = self.primary.api();
        let standbys = self.standby.apis();
        let is_damaged = self.onsets.damage_ms.is_some();
        if is_damaged && archive_status(api)["error"].is_string() {
            // The operator's remedy once the cause is gone.
            let claim = try_command(api, "archive claim --yes");
            eprintln!("archive claim: {:?} {}", claim.code, claim.stderr.trim());
        }
        let timeout = if is_damaged { HEAL_TIMEOUT } else { ARCHIVE_TIMEOUT };
        if within(timeout, || is_restorable(api, &standbys, moment_ms).then_some(())).is_some() {
            return;
        }
        let what = format!(
            "the archive does not cover {moment_ms}; primary: {}; standby: {}",
            archive_status(api),
            archive_status(standbys[0])
        );
        if is_damaged { eprintln!("{what}") } else { self.violate(what) }
    }
}

/// Consumers mostly stay offline, so that their backlogs have to survive the next step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Consumers {
    Offline,
    Drain,
}

fn is_restorable(primary: SocketAddr, standbys: &[SocketAddr], moment_ms: u64) -> bool {
    let status = archive_status(primary);
    let newest = status["periods"].as_array().and_then(|periods| periods.last());
    let follows = |status: Value| status["lag_ms"].is_u64() && status["error"].is_null();
    status["state"] == "archiving"
        && newest.and_then(|period| period["until_ms"].as_u64()) >= Some(moment_ms)
        && standbys.iter().all(|api| follows(archive_status(*api)))
}

fn has_archive_alarm(api: SocketAddr) -> bool {
    let alarms: Value = serde_json::from_str(&try_command(api, "alarms").stdout).unwrap_or_default();
    let Some(events) = alarms["events"].as_array() else { return false };
    events.iter().filter(|event| event["active"] == true).any(|event| {
        let code = event["action"].as_str().unwrap_or_default();
        ALARM_PREFIXES.iter().any(|prefix| code.starts_with(prefix))
    })
}
