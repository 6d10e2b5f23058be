//! Background work on the message store: statistics, repair, garbage collection, limits and expiry.
//!
//! A round walks all sessions, so it runs only after a change, and takes a bounded share of the time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backlog::FileId;
use cluster::raft::Completeness;
use state::limits::{QueueLimits, WhenFull};
use state::{Advance, Backlog, Command, ConsumerId, Evictor, FrozenBacklogs, Needed, Size, State};
use tracing::{error, warn};
use util::env::{self, Instant};
use util::workers::run_in_background;

use super::repair::Generation;
use super::{Backlogs, INTERVAL};
use crate::log::Sponsor;
use crate::node::LocalNode;

/// The pause after a round is this many times the duration of its local work, within these bounds.
const PAUSE_FACTOR: u32 = 20;
/// The same if the next round would only update the statistics.
const STATISTICS_PAUSE_FACTOR: u32 = 200;
/// The same if the store has grown by a quarter since, and by `GROWTH_MIN_BYTES`. On a slow disk, the usual pause would
/// let garbage and the excess of limited sessions pile up for half a minute.
const GROWTH_PAUSE_FACTOR: u32 = 2;
const GROWTH_MIN_BYTES: u64 = 2 << 20;
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often backlogs are searched for expired messages while these take room that is short.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// The scrub reads one file in this time, and all of them once in `SCRUB_CYCLE`.
const SCRUB_STEP: Duration = Duration::from_secs(1);
const SCRUB_CYCLE: Duration = Duration::from_secs(6 * 3600);
/// The least pause while records are lost: each round may scan the index once for every peer.
const LOST_RETRY: Duration = Duration::from_secs(2);
/// How often a failing repair is logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Consumers in one command.
const TRIMMED_MAX: usize = 256;
/// The node that is chosen for this name enforces limits and expiry.
const DUTY: &str = "backlogs";

/// Differs between two moments if a round may have new work.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Fingerprint {
    appended: u64,
    /// Changes when messages may have become garbage.
    released: (u64, u64),
}

impl Fingerprint {
    pub(super) fn of(state: &State, node: &LocalNode) -> Self {
        let (appended, cursors) = state.backlog_changes();
        Self { appended, released: (cursors, node.queue_memory.references()) }
    }
}

pub(super) struct Janitor {
    backlogs: Arc<Backlogs>,
    surveyed: Option<Fingerprint>,
    collected: Option<Fingerprint>,
    needs_repair: bool,
    /// How long this round has surveyed and collected. Waits for peers and for the log do not count: after a network
    /// fault, they would postpone repair and trimming by the longest pause.
    busy: Duration,
    next_round: Instant,
    /// The earliest round once the store has reached this size.
    early_round: (Instant, u64),
    next_statistics: Instant,
    next_expiry: Instant,
    next_scrub: Instant,
    next_report: Instant,
    scrubbed: Option<FileId>,
}

impl Janitor {
    pub(super) fn new(backlogs: Arc<Backlogs>) -> Self {
        let now = env::now();
        Self {
            backlogs,
            surveyed: None,
            collected: None,
            needs_repair: false,
            busy: Duration::ZERO,
            next_round: now,
            early_round: (now, u64::MAX),
            next_statistics: now,
            next_expiry: now,
            next_scrub: now,
            next_report: now,
            scrubbed: None,
        }
    }

    pub(super) async fn run(mut self) {
        let mut ticks = env::ticks(INTERVAL);
        loop {
            let has_evicted = tokio::select! {
                biased;
                () = self.backlogs.budget_signals.evicted.notified() => true,
                _ = ticks.tick() => false,
            };
            // Before its epoch begins, the node's state may lag behind its files.
            self.backlogs.node.epoch_begun().await;
            self.backlogs.update_erasure_schedule();
            self.scrub().await;
            let is_new_damage =
                self.backlogs.store.take_suspicion() && !std::mem::replace(&mut self.needs_repair, true);
            // Readiness waits for this.
            let is_unverified = self.backlogs.repair.completeness() == Completeness::Unverified;
            self.needs_repair |= is_unverified;
            let (used_bytes, (early_at, early_bytes)) = (self.backlogs.store.disk_bytes(), self.early_round);
            let is_over_budget = used_bytes > self.backlogs.disk_budget();
            let has_grown = used_bytes >= early_bytes && env::now() >= early_at;
            let is_erasure = self.backlogs.eraser.is_requested.load(Ordering::SeqCst);
            let is_urgent =
                is_new_damage || is_unverified || has_evicted || is_over_budget || has_grown || is_erasure;
            if (env::now() < self.next_round && !is_urgent) || !self.has_work() {
                continue;
            }
            if let Err(error) = self.round(is_erasure, is_urgent).await {
                warn!(%error, "message store maintenance failed; retrying");
                self.surveyed = None;
                tokio::time::sleep(PAUSE_MIN).await;
            }
            let busy = std::mem::take(&mut self.busy);
            let after = |factor: u32| env::now() + (busy * factor).clamp(PAUSE_MIN, PAUSE_MAX);
            (self.next_round, self.next_statistics) = (after(PAUSE_FACTOR), after(STATISTICS_PAUSE_FACTOR));
            let used_bytes = self.backlogs.store.disk_bytes();
            self.early_round =
                (after(GROWTH_PAUSE_FACTOR), used_bytes + (used_bytes / 4).max(GROWTH_MIN_BYTES));
            if matches!(self.backlogs.repair.completeness(), Completeness::Lost(_)) {
                self.next_round = self.next_round.max(env::now() + LOST_RETRY);
            }
        }
    }

    async fn scrub(&mut self) {
        if env::now() < self.next_scrub || self.backlogs.store.bytes() == 0 {
            return;
        }
        let (store, after) = (self.backlogs.store.clone(), self.scrubbed);
        self.scrubbed = env::blocking(move || store.scrub(after)).await;
        self.next_scrub = env::now() + if self.scrubbed.is_some() { SCRUB_STEP } else { SCRUB_CYCLE };
    }

    fn limits(&self) -> QueueLimits {
        self.backlogs.node.state().cluster().queue_limits(self.backlogs.node.me)
    }

    fn is_nearly_full(&self) -> bool {
        self.backlogs.store.disk_bytes() >= self.backlogs.disk_budget() / 5 * 4
    }

    fn is_expiry_due(&self) -> bool {
        let has_limits = || self.limits().size() != Size::MAX && self.backlogs.node.is_chosen_for(DUTY);
        self.backlogs.store.bytes() > 0
            && env::now() >= self.next_expiry
            && (self.is_nearly_full() || has_limits())
    }

    fn has_work(&self) -> bool {
        let Backlogs { node, store, stats, .. } = &*self.backlogs;
        if self.needs_repair || self.backlogs.is_erasing() {
            return true;
        }
        if store.bytes() == 0 && node.queue_memory.messages() == 0 {
            let mut stats = stats.lock();
            (stats.stored_messages, stats.offline_messages) = (0, 0);
            return false;
        }
        let now = self.backlogs.fingerprint();
        // New messages alone leave nothing to collect, and nothing to drop while there is room.
        let is_only_statistics = self.surveyed.is_some_and(|last| last.released == now.released)
            && !self.is_nearly_full()
            && self.limits().size() == Size::MAX;
        let is_due = !is_only_statistics || env::now() >= self.next_statistics;
        (self.surveyed != Some(now) && is_due) || self.is_expiry_due()
    }

    async fn timed<T>(&mut self, work: impl Future<Output = T>) -> T {
        let began = env::now();
        let done = work.await;
        self.busy += env::now().saturating_duration_since(began);
        done
    }

    /// A failure does not end the round: collecting garbage may be what makes room for the next attempt.
    async fn repair(&mut self, generation: Generation, needed: &Arc<Needed>) {
        let repair = &self.backlogs.repair;
        let result = repair.run(generation, needed).await;
        (self.needs_repair, self.collected) = (repair.completeness() != Completeness::Complete, None);
        if let Err(error) = result
            && env::now() >= self.next_report
        {
            error!(
                %error,
                "cannot repair the message store; retrying. Free space on this node's volume, or fix the disk. Its \
                 peers keep their copies"
            );
            self.next_report = env::now() + REPORT_INTERVAL;
        }
    }

    async fn round(&mut self, is_erasure: bool, is_urgent: bool) -> io::Result<()> {
        let backlogs = self.backlogs.clone();
        let (fingerprint, generation) = (backlogs.fingerprint(), backlogs.repair.generation());
        let in_background = !is_urgent && backlogs.node.is_state_large();
        let walk = move |frozen: &FrozenBacklogs| {
            if in_background { run_in_background(|| frozen.survey()) } else { frozen.survey() }
        };
        let survey = self.timed(backlogs.node.walk_backlogs(walk)).await;
        {
            let mut stats = backlogs.stats.lock();
            (stats.stored_messages, stats.offline_messages) =
                (survey.needed.records().saturating_sub(survey.sink_messages), survey.offline_messages);
        }
        self.surveyed = Some(fingerprint);
        let needed = Arc::new(survey.needed);
        if self.needs_repair {
            self.repair(generation, &needed).await;
        }
        let budget = backlogs.disk_budget();
        let may_have_garbage = self.collected.is_none_or(|last| last.released != fingerprint.released);
        let is_due = backlogs.store.bytes() > 0 && (may_have_garbage || backlogs.store.disk_bytes() > budget);
        if is_due || backlogs.is_erasing() {
            let keep_damaged = self.needs_repair || !backlogs.store.is_verified();
            let collected = self.timed(backlogs.collect(needed, keep_damaged, is_erasure)).await?;
            if is_erasure {
                backlogs.eraser.is_requested.store(false, Ordering::SeqCst);
            }
            self.collected = (!collected.has_more).then_some(fingerprint);
            self.surveyed = self.collected;
            *backlogs.budget_signals.measured.lock() = self.collected.map(|of| (of, collected.live_bytes));
        }
        // The only part of a round that proposes commands.
        if backlogs.node.has_serving_level() {
            self.trim().await;
        }
        Ok(())
    }

    /// Drops what has expired, and then what exceeds a consumer's limits.
    async fn trim(&mut self) {
        let (limits, node) = (self.limits(), self.backlogs.node.clone());
        let larger_than = |size| {
            node.walk_backlogs(move |frozen| {
                frozen.larger_than(size).into_iter().map(|of| (of, ())).collect()
            })
        };
        if self.is_expiry_due() {
            let all = larger_than(Size::default()).await;
            let has_expired =
                self.backlogs.advance_each(all, |evictor, backlog, ()| evictor.skip_expired(backlog)).await;
            self.next_expiry = env::now() + if has_expired { Duration::ZERO } else { EXPIRY_INTERVAL };
        }
        if limits.when_full == WhenFull::DropOldest
            && limits.size() != Size::MAX
            && self.backlogs.node.is_chosen_for(DUTY)
        {
            let over = larger_than(limits.size()).await;
            self.backlogs
                .advance_each(over, move |evictor, backlog, ()| Ok(evictor.enforce(backlog, &limits)))
                .await;
        }
    }
}

impl Backlogs {
    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.node.state(), &self.node)
    }

    /// Runs `plan` on the current backlog of each consumer, and proposes the result where it returns true. Returns
    /// whether it proposed anything. It does not queue behind the reads of clients.
    pub(super) async fn advance_each<T: Send + 'static>(
        self: &Arc<Self>,
        consumers: Vec<(ConsumerId, T)>,
        plan: impl Fn(&mut Evictor<'_>, &mut Backlog, T) -> io::Result<bool> + Copy + Send + 'static,
    ) -> bool {
        let (mut consumers, mut has_proposed) = (consumers.into_iter(), false);
        while consumers.len() > 0 {
            let (this, batch): (_, Vec<_>) = (self.clone(), consumers.by_ref().take(TRIMMED_MAX).collect());
            let read = move || -> Vec<Advance> {
                let mut evictor = Evictor::new(&*this.store);
                let advance = |(consumer, input): (ConsumerId, T)| {
                    let mut backlog = this.node.state().backlog(&consumer)?;
                    // Only expiry stops at an unreadable record.
                    plan(&mut evictor, &mut backlog, input).ok()?.then(|| backlog.into_advance())
                };
                batch.into_iter().filter_map(advance).collect()
            };
            let advances = env::blocking(read).await;
            if advances.is_empty() {
                continue;
            }
            has_proposed = true;
            if self.node.log.submit_and_wait(Sponsor::Node, Command::Advance(advances)).await.is_err() {
                break;
            }
        }
        has_proposed
    }
}
