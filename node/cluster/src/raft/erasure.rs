//! Erasure passes, which remove from this node's disk whatever the replicated state no longer refers to.
//!
//! A pass is noted only when it is complete, so one that a restart interrupts is repeated.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use state::LogIndex;
use tracing::{info, warn};
use util::env;

use super::catch_up::CatchUps;
use super::committed::CommittedLog;
use super::group::Group;
use super::network::StreamResets;
use super::snapshot::{Snapshots, run_blocking};
use super::status::FollowerStatus;
use crate::store::LogStore;

/// How often the state is checked for erasures.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A pass begins when no erasure has arrived for this long, or after `DEBOUNCE_ROUNDS` times as long. So it covers a
/// whole burst, and commands in flight that carry an erased payload.
const DEBOUNCE: Duration = Duration::from_millis(500);
const DEBOUNCE_ROUNDS: usize = 10;
/// The pause after a pass is this many times its duration, within these bounds.
const PAUSE_FACTOR: u32 = 2;
const PAUSE_MIN: Duration = Duration::from_secs(20);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// How often a pass checks the step that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// On a full disk, each attempt to prepare a segment takes the last free space for a moment.
const ROLL_BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A follower that has not answered for this long has lost its lease, so a snapshot disconnects no client.
const SILENCE_MS: u64 = 2_000;
/// A follower that still answers may hold up a requested erasure for this many times `erasure_lag_ms`.
const RESPONSIVE_LAG_FACTOR: u32 = 20;
/// How long a purge may take once the streams that held it up were reset.
const RESET_TIMEOUT: Duration = Duration::from_secs(5);

/// What an erasure pass covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureMark {
    /// The number of erasures that operators have requested.
    pub erasures: u64,
    /// Grows whenever a periodic pass is due.
    pub period: u64,
}

impl ErasureMark {
    fn covers(self, other: Self) -> bool {
        self.erasures == other.erasures && self.period >= other.period
    }
}

/// The lagging followers that a leader waits for before it purges its log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Patience {
    /// A periodic pass is not worth a snapshot transfer.
    All,
    /// They may have clients, which a snapshot would disconnect, or be catching up after an earlier snapshot.
    Responsive,
}

impl Patience {
    fn waits_for(self, follower: &FollowerStatus, index: LogIndex) -> bool {
        follower.matched < Some(index)
            && (self == Self::All || follower.answered_ms_ago.is_some_and(|ago| ago < SILENCE_MS))
    }
}

pub(super) struct Eraser {
    pub group: Arc<Group>,
    pub log: LogStore,
    pub snapshots: Snapshots,
    pub resets: StreamResets,
    pub catch_ups: Arc<CatchUps>,
    pub committed: CommittedLog,
    /// The mark of the last complete pass.
    pub erased: Mutex<ErasureMark>,
}

impl Eraser {
    pub(super) fn pending(&self) -> u64 {
        let mark = self.group.replica.erasure_mark().unwrap_or_default();
        mark.erasures.saturating_sub(self.erased.lock().erasures)
    }

    pub(super) async fn run(self: Arc<Self>) {
        let snapshots = self.snapshots.clone();
        let erased = run_blocking(snapshots.uses_files(), move || Ok(snapshots.erased())).await;
        *self.erased.lock() = erased.unwrap_or_default();
        let mut ticks = env::ticks(CHECK_INTERVAL);
        loop {
            ticks.tick().await;
            let Some(mut mark) = self.due() else { continue };
            for _ in 0..DEBOUNCE_ROUNDS {
                tokio::time::sleep(DEBOUNCE).await;
                let Some(newer) = self.due().filter(|newer| *newer != mark) else { break };
                mark = newer;
            }
            let began = env::now();
            let result = self.pass(mark).await;
            let waited = result.as_ref().copied().unwrap_or_default();
            let took = env::now().saturating_duration_since(began).saturating_sub(waited);
            match result {
                Ok(_) => info!(took_ms = took.as_millis() as u64, "erased removed messages from disk"),
                Err(error) => warn!(%error, "cannot erase removed messages from disk; retrying"),
            }
            tokio::time::sleep((took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    fn due(&self) -> Option<ErasureMark> {
        self.group.replica.erasure_mark().filter(|mark| !self.erased.lock().covers(*mark))
    }

    /// Returns how long it has waited for followers.
    async fn pass(&self, mark: ErasureMark) -> io::Result<Duration> {
        // Concurrently: on a full disk, either may free the space that the other needs.
        let ((), purged) = tokio::join!(self.group.replica.erase_messages(), self.erase_log());
        let (snapshots, (purged, waited)) = (self.snapshots.clone(), purged?);
        // Older snapshots are of no use without the log that follows them.
        run_blocking(snapshots.uses_files(), move || snapshots.finish_erasure(purged, mark)).await?;
        *self.erased.lock() = mark;
        Ok(waited)
    }

    /// Deletes every segment that has an entry from before the call. Returns the index up to which the log is purged,
    /// and how long it has waited for followers.
    async fn erase_log(&self) -> io::Result<(LogIndex, Duration)> {
        // A received snapshot may have brought the erasure, and not have replaced the log yet.
        let last = self.roll().await?.max(self.snapshot_index().unwrap_or(0));
        let is_purged = || self.log.purged().is_some_and(|(upto, _)| upto >= last);
        let lag = Duration::from_millis(self.group.config.erasure_lag_ms);
        // Once a purge is scheduled, any reconnect makes openraft send a snapshot to a follower that lacks these entries.
        let began = env::now();
        let waited = loop {
            let waited = env::now().saturating_duration_since(began);
            let patience = match () {
                () if self.pending() == 0 => Patience::All,
                () if waited < lag * RESPONSIVE_LAG_FACTOR => Patience::Responsive,
                () => break waited,
            };
            let followers = self.group.status().followers;
            // A follower is silent while it installs a snapshot, and repeated erasures would keep it doing so.
            let is_needed =
                self.catch_ups.positions(&followers, env::boot_ms()).iter().any(|(_, at)| *at < last)
                    || followers.iter().any(|f| patience.waits_for(f, last))
                    || self.committed.purge_limit().is_some_and(|limit| limit < last);
            if is_purged() || !is_needed {
                break waited;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        };
        let mut upto = last;
        loop {
            self.snapshot(upto).await?;
            self.group.raft.trigger().purge_log(upto).await.map_err(io::Error::other)?;
            // A leader postpones the purge until its followers have these entries.
            if tokio::time::timeout(lag, until(is_purged)).await.is_ok() {
                break;
            }
            let followers = self.group.status().followers.into_iter();
            self.resets.reset(followers.filter(|f| f.matched < Some(upto)).map(|f| f.node).collect());
            if tokio::time::timeout(RESET_TIMEOUT, until(is_purged)).await.is_ok() {
                break;
            }
            // openraft ignores a repeated request, even if the first was postponed in an earlier term.
            upto = upto.max(self.applied_index());
        }
        // The files are deleted when the purge is durable.
        self.log.synced().await?;
        Ok((last, waited))
    }

    /// Continues the log in a new segment. Returns the last entry in the earlier ones, when it has been applied.
    async fn roll(&self) -> io::Result<LogIndex> {
        let mut backoff = POLL_INTERVAL;
        loop {
            let Some(end) = self.log.roll().await? else {
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(ROLL_BACKOFF_MAX);
                continue;
            };
            let last = end.saturating_sub(1);
            // If a new leader truncates that entry, an idle cluster may take long to reach its index again.
            until(|| self.applied_index() >= last || self.log.range().end < end).await;
            if self.applied_index() >= last {
                return Ok(last);
            }
        }
    }

    /// Completes when a snapshot covers `index`.
    async fn snapshot(&self, index: LogIndex) -> io::Result<()> {
        until(|| self.applied_index() >= index).await;
        while self.snapshot_index() < Some(index) {
            // This has no effect while a snapshot is being made.
            self.group.raft.trigger().snapshot().await.map_err(io::Error::other)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn applied_index(&self) -> LogIndex {
        self.group.raft.data_metrics().borrow_watched().last_applied.map_or(0, |id| id.index())
    }

    fn snapshot_index(&self) -> Option<LogIndex> {
        self.group.raft.data_metrics().borrow_watched().snapshot.map(|id| id.index())
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_requested_erasure_leaves_a_silent_follower_behind() {
        let waits = |matched, answered_ms_ago| {
            let follower = FollowerStatus { node: 2, matched, lag: 0, answered_ms_ago };
            [Patience::All, Patience::Responsive].map(|patience| patience.waits_for(&follower, 10))
        };
        assert_eq!(waits(Some(10), None), [false, false]);
        assert_eq!(waits(Some(9), Some(0)), [true, true]);
        assert_eq!(waits(None, Some(0)), [true, true]);
        assert_eq!(waits(Some(9), Some(SILENCE_MS)), [true, false]);
        assert_eq!(waits(Some(9), None), [true, false]);
    }
}
