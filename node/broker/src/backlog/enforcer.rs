//! Enforces the disk budget. It has a task of its own, so it never waits for repair, collection or expiry.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use backlog::MessageStore;
use parking_lot::Mutex;
use state::{Command, DiskBudget, Enforcement, FeedId, OverShare, Record, RecordSource, State};
use tokio::sync::Notify;
use tracing::{info, warn};
use util::env::{self, Instant};

use super::janitor::Fingerprint;
use super::{Backlogs, INTERVAL};
use crate::log::Sponsor;

/// The pause after a round is this many times the duration of its planning, up to `PAUSE_MAX`.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Growth of the store by this fraction of the budget ends the pause, so the overshoot does not depend on the write rate.
const GROWTH_STEPS: u64 = 64;
/// How often each of eviction and refusal is logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Connects the enforcer with `apply` and the janitor.
#[derive(Default)]
pub(super) struct BudgetSignals {
    /// The size of the store at which `grown` is notified.
    wake_at_bytes: AtomicU64,
    grown: Notify,
    /// Eviction has left garbage to collect.
    pub evicted: Notify,
    /// The live bytes that the last complete collection found, and the state that it was for.
    pub measured: Mutex<Option<(Fingerprint, u64)>>,
    /// See [`Backlogs::set_self_trimming`].
    self_trimming: Mutex<BTreeSet<FeedId>>,
}

impl BudgetSignals {
    #[inline]
    pub(super) fn note_size(&self, used_bytes: u64) {
        if used_bytes >= self.wake_at_bytes.load(Ordering::Relaxed) {
            self.wake_at_bytes.store(u64::MAX, Ordering::Relaxed);
            self.grown.notify_one();
        }
    }
}

impl Backlogs {
    /// Names the queues that keep to the budget by dropping their oldest messages. Only the hard limit refuses those.
    pub fn set_self_trimming(&self, feeds: BTreeSet<FeedId>) {
        *self.budget_signals.self_trimming.lock() = feeds;
    }
}

pub(super) struct Enforcer {
    backlogs: Arc<Backlogs>,
    /// The inputs of the last round that left nothing to do.
    settled: Option<(Fingerprint, DiskBudget)>,
    next_round: Instant,
    next_eviction_report: Instant,
    next_refusal_report: Instant,
    has_reported_refusal: bool,
}

impl Enforcer {
    pub(super) fn new(backlogs: Arc<Backlogs>) -> Self {
        let now = env::now();
        Self {
            backlogs,
            settled: None,
            next_round: now,
            next_eviction_report: now,
            next_refusal_report: now,
            has_reported_refusal: false,
        }
    }

    pub(super) async fn run(mut self) {
        let (backlogs, mut ticks) = (self.backlogs.clone(), env::ticks(INTERVAL));
        let signals = &backlogs.budget_signals;
        loop {
            let has_grown = tokio::select! {
                biased;
                () = signals.grown.notified() => true,
                _ = ticks.tick() => false,
            };
            backlogs.node.epoch_begun().await;
            let fingerprint = backlogs.fingerprint();
            let budget = self.budget(&backlogs.node.state(), fingerprint);
            let watched_from = DiskBudget::watched_from(budget.bytes);
            let wake_at_bytes =
                watched_from.max(budget.used_bytes.saturating_add(budget.bytes / GROWTH_STEPS));
            let has_work = (budget.used_bytes >= watched_from || budget.is_refusing)
                && self.settled != Some((fingerprint, budget));
            if has_work && (has_grown || env::now() >= self.next_round) {
                signals.wake_at_bytes.store(wake_at_bytes, Ordering::Relaxed);
                self.settled = self.round().await.then_some((fingerprint, budget));
            } else {
                signals.wake_at_bytes.fetch_min(wake_at_bytes, Ordering::Relaxed);
            }
        }
    }

    fn budget(&self, state: &State, fingerprint: Fingerprint) -> DiskBudget {
        let Backlogs { node, store, budget_signals, .. } = &*self.backlogs;
        let measured = *budget_signals.measured.lock();
        DiskBudget {
            bytes: self.backlogs.disk_budget(),
            used_bytes: store.disk_bytes(),
            live_bytes: measured.filter(|(of, _)| *of == fingerprint).map(|(_, bytes)| bytes),
            when_full: state.cluster().when_full(),
            is_refusing: state.cluster().over_share_of(node.me).is_some(),
        }
    }

    /// Returns false if the same inputs may need another round.
    async fn round(&mut self) -> bool {
        let (backlogs, began) = (self.backlogs.clone(), env::now());
        let (frozen, budget) = {
            // Records are appended under the write lock, so the size of the store matches this state.
            let state = backlogs.node.loaded_state().await;
            let frozen = backlogs.node.view(&state, State::freeze_backlogs);
            (frozen, self.budget(&state, Fingerprint::of(&state, &backlogs.node)))
        };
        let sampler = Sampler(backlogs.store.clone());
        let mut enforcement = env::blocking(move || budget.enforce(&frozen, &sampler)).await;
        let busy = env::now().saturating_duration_since(began);
        self.next_round = env::now() + (busy * PAUSE_FACTOR).min(PAUSE_MAX);
        for feed in &*backlogs.budget_signals.self_trimming.lock() {
            enforcement.over_share.feeds.remove(feed);
            enforcement.over_share.closed.remove(feed);
        }
        if enforcement.over_share.is_empty() {
            enforcement.refused = None;
        }
        self.report(&enforcement, budget.bytes);
        let Enforcement { cuts, over_share, .. } = enforcement;
        let is_announced = self.announce(over_share).await;
        let cuts = cuts.into_iter().map(|cut| (cut.consumer.clone(), cut)).collect();
        let has_cut =
            backlogs.advance_each(cuts, |evictor, backlog, cut| Ok(cut.apply(evictor, backlog))).await;
        if has_cut {
            backlogs.budget_signals.evicted.notify_one();
        }
        is_announced && !has_cut
    }

    /// Returns whether the cluster knows of `over_share`.
    async fn announce(&self, over_share: OverShare) -> bool {
        let node = &self.backlogs.node;
        let expected = if over_share.is_empty() { None } else { Some(&over_share) };
        if node.state().cluster().over_share_of(node.me) == expected {
            return true;
        }
        node.log.submit_and_wait(Sponsor::Node, Command::OverShare(Arc::new(over_share))).await.is_ok()
    }

    fn report(&mut self, enforcement: &Enforcement, budget_bytes: u64) {
        let now = env::now();
        if let Some((owner, held_bytes)) = &enforcement.evicted
            && now >= self.next_eviction_report
        {
            warn!(
                %owner,
                held_bytes,
                budget_bytes,
                "an owner exceeds its share of the disk budget: dropping its oldest messages. Drain or delete its \
                 backlogs, or raise limits.max_backlog_bytes"
            );
            self.next_eviction_report = now + REPORT_INTERVAL;
        }
        match &enforcement.refused {
            Some((owner, held_bytes)) if now >= self.next_refusal_report => {
                warn!(
                    %owner,
                    held_bytes,
                    budget_bytes,
                    "an owner exceeds its share of the disk budget: refusing publishes that would be stored for it. \
                     Drain or delete its backlogs, or raise limits.max_backlog_bytes"
                );
                (self.next_refusal_report, self.has_reported_refusal) = (now + REPORT_INTERVAL, true);
            }
            None if self.has_reported_refusal => {
                info!("no owner is refused for its share of the disk budget any more");
                self.has_reported_refusal = false;
            }
            _ => {}
        }
    }
}

/// Reads the records of a frozen state. They may have been collected since, which is no sign of damage.
struct Sampler(Arc<MessageStore>);

impl RecordSource for Sampler {
    fn read(&self, feed: FeedId, positions: Range<u64>, max_bytes: usize) -> io::Result<Vec<Arc<Record>>> {
        self.0.try_read(feed, positions, max_bytes as u64)
    }
}
