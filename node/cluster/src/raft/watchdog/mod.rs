//! Keeps leadership with a node that can serve the cluster. Raft replaces only a leader whose heartbeats stop.
//!
//! A node that suspects itself surveys its peers (`survey.rs`), and acts if the comparison is against it (`rules.rs`)
//! several times in a row. The watchdog shares a task with the heartbeats, does no disk I/O and never locks the
//! replicated state. Whatever blocks it therefore also stops the heartbeats, which causes an election.

mod delays;
mod rules;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use state::{LogIndex, NodeId};
use tokio::sync::watch;
use tracing::{info, warn};
use util::env;

use self::delays::{ApplyLag, Peak};
pub use self::delays::{Delay, PendingWrite, Stage, WriteTimer};
use self::rules::{STALL_MS, Survey};
pub(super) use self::survey::server;
use super::Status;
use super::group::Group;
use crate::peer::lease::LeaseTimes;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Consecutive surveys that must agree before the node acts.
const CONFIRMATIONS: u32 = 3;
/// A survey that takes this long to find a successor needs no confirmation: its evidence has held all that time.
const CONCLUSIVE_SURVEY: Duration = Duration::from_secs(1);
/// A delay this long is reported whatever the peers do, milliseconds.
const HUNG_MS: u64 = 10_000;
/// A stall is reported for this long after it was last confirmed, so that readiness does not flap, milliseconds.
const RECOVERY_MS: u64 = 2_000;
/// A member is suspect after this long without a lease renewal or an acknowledgement, milliseconds.
const MIN_SILENCE_MS: u64 = 600;
/// Pause between surveys about the same suspects, which are most likely down, milliseconds.
const SURVEY_BACKOFF_MS: u64 = 1_000;
/// An unfit node campaigns after all if nobody else has taken over within this time, milliseconds. It may have the only
/// log that can win.
const ABSTAIN_MS: u64 = 2_000;

/// Watches whether this node is fit to lead and to serve.
pub struct Watchdog {
    group: Arc<Group>,
    applied: watch::Receiver<LogIndex>,
    log_writes: WriteTimer,
    epoch_writes: WriteTimer,
    /// When the last append request arrived, by `env::boot_ms`; 0: never.
    appended_ms: AtomicU64,
    /// When each member last asked this node for a lease. Empty if the node runs without leases.
    renewals: Mutex<BTreeMap<NodeId, u64>>,
    findings: Mutex<Findings>,
}

/// Written only by [`Monitor`].
#[derive(Clone, Copy, Default)]
struct Findings {
    peak_delay_ms: u64,
    stall: Option<Delay>,
    /// The stall is confirmed, and a quorum of other nodes does not share it.
    is_outlier: bool,
    is_apply_behind: bool,
    has_successor: bool,
}

impl Watchdog {
    pub(super) fn new(group: Arc<Group>, applied: watch::Receiver<LogIndex>, log_writes: WriteTimer) -> Self {
        Self {
            group,
            applied,
            log_writes,
            epoch_writes: WriteTimer::default(),
            appended_ms: AtomicU64::new(0),
            renewals: Mutex::default(),
            findings: Mutex::default(),
        }
    }

    /// The stall that makes this node unfit to serve clients, if there is one.
    pub fn stall(&self) -> Option<Delay> {
        self.findings.lock().stall
    }

    /// Whether this leader has found a better one. Silent members may then be healthy, and must not be declared down.
    pub fn is_stepping_down(&self) -> bool {
        self.findings.lock().has_successor
    }

    /// Whether this node should renew its lease. Others wait for every lease holder to apply their entries, and a
    /// leader takes two lease periods of its own term to evict one that does not.
    pub fn may_renew(&self) -> bool {
        let findings = *self.findings.lock();
        if findings.is_outlier && findings.is_apply_behind {
            return false;
        }
        let appended_ms = self.appended_ms.load(Ordering::Relaxed);
        let receives_log = appended_ms != 0 && env::boot_ms() < appended_ms + self.group.leader_silence_ms();
        receives_log || self.group.is_leader()
    }

    /// Records that a lease renewal has reached this node.
    pub fn record_renewal(&self, node: NodeId) {
        let now_ms = env::boot_ms();
        self.renewals.lock().insert(node, now_ms);
    }

    /// Hold the guard while a new epoch is persisted. Without an epoch, a leader cannot propose anything.
    pub fn time_epoch_write(&self) -> PendingWrite {
        self.epoch_writes.begin()
    }

    pub(super) fn record_append(&self, now_ms: u64) {
        self.appended_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(super) fn is_outlier(&self) -> bool {
        self.findings.lock().is_outlier
    }

    fn peak_delay_ms(&self) -> u64 {
        self.findings.lock().peak_delay_ms
    }

    pub(super) async fn run(self: Arc<Self>) {
        let mut monitor = Monitor::default();
        let mut ticks = env::ticks(CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            monitor.check(&self).await;
        }
    }
}

/// The watchdog's memory between checks.
#[derive(Default)]
struct Monitor {
    apply_lag: ApplyLag,
    peak: Peak,
    /// Consecutive surveys in which this node was the outlier.
    outlier_surveys: u32,
    outlier_until_ms: u64,
    stall_until_ms: u64,
    lead: Option<Lead>,
    handed_over_ms: Option<u64>,
}

/// One term as the leader.
#[derive(Default)]
struct Lead {
    term: u64,
    since_ms: u64,
    /// Consecutive surveys that found a successor.
    successor_surveys: u32,
    /// The suspects of the last survey, and when to repeat it.
    surveyed: BTreeSet<NodeId>,
    next_survey_ms: u64,
    /// openraft cannot cancel a transfer: it lasts until the term ends.
    is_transferring: bool,
}

impl Monitor {
    async fn check(&mut self, watchdog: &Watchdog) {
        let delay = self.measure(watchdog).filter(|delay| delay.ms >= STALL_MS);
        let began = env::now();
        let survey = self.survey(watchdog, delay).await;
        let weight = if began.elapsed() >= CONCLUSIVE_SURVEY { CONFIRMATIONS } else { 1 };
        self.judge(watchdog, delay, survey.as_ref().is_some_and(Survey::is_outlier));
        let successor = self.confirm_successor(survey.as_ref().and_then(Survey::successor), weight);
        watchdog.findings.lock().has_successor =
            self.lead.as_ref().is_some_and(|lead| lead.successor_surveys > 0 || lead.is_transferring);
        // Before the transfer, because a leader whose transfer times out campaigns.
        self.update_candidacy(watchdog);
        if let Some(to) = successor {
            match delay {
                Some(delay) => warn!("transferring leadership to node {to:016x}: this node is {delay}"),
                None => warn!("transferring leadership to node {to:016x}, which can serve more members"),
            }
            // If Raft does not take the command, it has stopped or is blocked, and sends no heartbeats either.
            let trigger = watchdog.group.raft.trigger();
            drop(tokio::time::timeout(CHECK_INTERVAL, trigger.transfer_leader(to)).await);
        }
    }

    /// Returns the longest current delay.
    fn measure(&mut self, watchdog: &Watchdog) -> Option<Delay> {
        let now_ms = env::boot_ms();
        let committed = {
            let metrics = watchdog.group.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            metrics.local_committed.max(metrics.cluster_committed).map_or(0, |id| id.index())
        };
        let apply = self.apply_lag.sample(now_ms, committed, *watchdog.applied.borrow());
        let log = watchdog.log_writes.delay(Stage::LogWrite, now_ms);
        let epoch = watchdog.epoch_writes.delay(Stage::EpochWrite, now_ms);
        let longest = [apply, log, epoch].into_iter().flatten().max_by_key(|delay| delay.ms);
        let completed_ms = watchdog.log_writes.take_slowest_ms();
        self.peak.record(now_ms, longest.map_or(0, |delay| delay.ms).max(completed_ms));
        let mut findings = watchdog.findings.lock();
        findings.peak_delay_ms = self.peak.ms();
        findings.is_apply_behind = apply.is_some_and(|delay| delay.ms >= LeaseTimes::default().lease_ms);
        longest
    }

    /// Surveys the peers if there is a reason to. A healthy cluster sends no probes.
    async fn survey(&mut self, watchdog: &Watchdog, delay: Option<Delay>) -> Option<Survey> {
        let group = &*watchdog.group;
        if !group.is_leader() && delay.is_none() {
            self.lead = None;
            return None;
        }
        let status = group.status();
        if !status.is_leader() {
            self.lead = None;
            return Some(survey::run(group, &status, delay, BTreeSet::new()).await);
        }
        let now_ms = env::boot_ms();
        self.lead.take_if(|lead| lead.term != status.term);
        let lead =
            self.lead.get_or_insert_with(|| Lead { term: status.term, since_ms: now_ms, ..Lead::default() });
        let (overdue, suspects) = lead.silent_members(watchdog, &status, now_ms);
        let has_news = suspects != lead.surveyed || now_ms >= lead.next_survey_ms;
        let is_due = delay.is_some() || lead.successor_surveys > 0 || (has_news && !suspects.is_empty());
        lead.surveyed = suspects;
        if !is_due || status.voters.len() < 2 {
            return None;
        }
        lead.next_survey_ms = now_ms + SURVEY_BACKOFF_MS;
        Some(survey::run(group, &status, delay, overdue).await)
    }

    fn judge(&mut self, watchdog: &Watchdog, delay: Option<Delay>, is_outlier: bool) {
        let now_ms = env::boot_ms();
        self.outlier_surveys = if is_outlier { self.outlier_surveys.saturating_add(1) } else { 0 };
        let is_confirmed = self.outlier_surveys >= CONFIRMATIONS;
        if is_confirmed {
            self.outlier_until_ms = now_ms + RECOVERY_MS;
        }
        let before = watchdog.stall();
        let stall = if is_confirmed || delay.is_some_and(|delay| delay.ms >= HUNG_MS) {
            self.stall_until_ms = now_ms + RECOVERY_MS;
            delay
        } else if now_ms < self.stall_until_ms {
            before
        } else {
            None
        };
        match (before, stall) {
            (None, Some(stall)) => warn!("this node is {stall}"),
            (Some(_), None) => info!("this node is no longer stalled"),
            _ => {}
        }
        let mut findings = watchdog.findings.lock();
        findings.stall = stall;
        findings.is_outlier = now_ms < self.outlier_until_ms;
    }

    /// Returns the successor, once per term, when enough surveys have found one.
    fn confirm_successor(&mut self, successor: Option<NodeId>, weight: u32) -> Option<NodeId> {
        let lead = self.lead.as_mut()?;
        lead.successor_surveys =
            if successor.is_some() { lead.successor_surveys.saturating_add(weight) } else { 0 };
        if lead.successor_surveys < CONFIRMATIONS || lead.is_transferring {
            return None;
        }
        lead.is_transferring = true;
        self.handed_over_ms = Some(env::boot_ms());
        successor
    }

    fn update_candidacy(&self, watchdog: &Watchdog) {
        let now_ms = env::boot_ms();
        let is_recent = |at_ms: u64| now_ms < at_ms + ABSTAIN_MS;
        let had_leader = is_recent(watchdog.appended_ms.load(Ordering::Relaxed));
        let is_unfit = self.handed_over_ms.is_some_and(is_recent) || (watchdog.is_outlier() && had_leader);
        watchdog.group.candidacy.set_unfit(is_unfit);
    }
}

impl Lead {
    /// The members whose renewals are overdue, and all that are silent in either direction or slow.
    fn silent_members(
        &self,
        watchdog: &Watchdog,
        status: &Status,
        now_ms: u64,
    ) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        let config = &watchdog.group.config;
        let limit_ms = MIN_SILENCE_MS.max(config.election_max_ms + config.heartbeat_ms);
        let is_silent = |last_ms: Option<u64>| now_ms > last_ms.unwrap_or(0).max(self.since_ms) + limit_ms;
        // Every lease renewal waits for the quorum. Over slow links it then times out although nobody is silent.
        let slow_ms = config.heartbeat_ms + config.election_max_ms / 4;
        let is_quorum_slow = status.quorum_ms_ago.is_some_and(|ago_ms| ago_ms > slow_ms);
        let mut renewals = watchdog.renewals.lock();
        renewals.retain(|node, _| status.is_member(*node));
        let mut overdue = BTreeSet::new();
        let mut suspects = BTreeSet::new();
        for follower in &status.followers {
            if !renewals.is_empty() && is_silent(renewals.get(&follower.node).copied()) {
                overdue.insert(follower.node);
                suspects.insert(follower.node);
            }
            let answered_ms = follower.answered_ms_ago.map(|ago_ms| now_ms.saturating_sub(ago_ms));
            if is_quorum_slow || is_silent(answered_ms) {
                suspects.insert(follower.node);
            }
        }
        (overdue, suspects)
    }
}
