//! Decides when a snapshot is taken, and how much of the log before it is kept. Both follow the size of the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use state::{LogIndex, NodeId};
use tracing::warn;
use util::env;

use super::NodeConfig;
use super::catch_up::CatchUps;
use super::committed::CommittedLog;
use super::group::Group;
use super::growth::LogGrowth;
use super::network::StreamResets;
use super::probe;
use super::stagger::Turn;
use super::status::FollowerStatus;

/// How often the size of the log is checked.
const INTERVAL: Duration = Duration::from_millis(250);
/// The default of both `snapshot_log_bytes` and `kept_log_bytes`. The bounds on entries grow from this size of a
/// snapshot on. A key that has another value is not scaled.
pub(super) const DEFAULT_LOG_BYTES: u64 = 64 << 20;
/// The entries between snapshots grow this many times slower than those that are kept: a start has to replay them.
const INTERVAL_SCALE_DIVISOR: u64 = 4;
/// A follower that catches up retains at most this many times the size of the snapshot, or `CATCH_UP_MIN_BYTES`.
const CATCH_UP_FACTOR: u64 = 4;
const CATCH_UP_MIN_BYTES: u64 = 1 << 30;
/// Replaying the log costs several times as much as loading a snapshot of the same size. So when a burst of writes
/// ends, a large state is written out if the log has grown by this fraction of it.
const BURST_TAIL_DIVISOR: u64 = 16;
const BURST_TAIL_MIN_BYTES: u64 = 4 << 20;
/// A burst has ended when the log grows this many times slower than at its peak, measured over `BURST_WINDOW`.
const BURST_RATE_DIVISOR: u64 = 16;
const BURST_WINDOW: Duration = Duration::from_secs(3);
/// How long a follower may hold up a purge without acknowledging an entry. It then needs a snapshot.
const BLOCKER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The limits for a state of some size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    /// A snapshot is due after this many entries, however small they are.
    snapshot_entries: u64,
    /// A snapshot of a large state is due after a burst, or at a stop, if this much log has followed the last one.
    burst_bytes: u64,
    kept_bytes: u64,
    kept_entries: u64,
    /// The most log that a follower retains while it catches up from a snapshot.
    catch_up_bytes: u64,
}

impl Bounds {
    /// `spare_bytes`: see [`Compactor::spare_bytes`]. Additional retention ends while the next snapshot still fits.
    fn new(config: &NodeConfig, snapshot_bytes: u64, spare_bytes: u64) -> Self {
        let scaled =
            |base: u64, bytes: u64| base.max(base.saturating_mul(bytes >> 20) / (DEFAULT_LOG_BYTES >> 20));
        let has_room = spare_bytes > snapshot_bytes;
        let retained_state = if has_room { snapshot_bytes } else { 0 };
        let follows_bursts = config.snapshot_log_bytes == DEFAULT_LOG_BYTES;
        Self {
            snapshot_entries: scaled(config.snapshot_every, snapshot_bytes / INTERVAL_SCALE_DIVISOR),
            burst_bytes: if follows_bursts {
                (snapshot_bytes / BURST_TAIL_DIVISOR).max(BURST_TAIL_MIN_BYTES)
            } else {
                u64::MAX
            },
            kept_bytes: match config.kept_log_bytes {
                DEFAULT_LOG_BYTES => DEFAULT_LOG_BYTES.max(retained_state),
                configured => configured,
            },
            kept_entries: scaled(config.keep_log, retained_state),
            catch_up_bytes: if has_room {
                (snapshot_bytes * CATCH_UP_FACTOR).max(CATCH_UP_MIN_BYTES)
            } else {
                0
            },
        }
    }
}

/// Notices the end of a burst of writes. A steady load has none, so it causes no additional snapshots.
struct Burst {
    window_began: env::Instant,
    /// The size of the log then.
    log_bytes: u64,
    /// The largest growth in one window.
    peak_bytes: u64,
}

impl Burst {
    fn has_ended(&mut self, now: env::Instant, log_bytes: u64) -> bool {
        if now < self.window_began + BURST_WINDOW {
            return false;
        }
        self.window_began = now;
        let grown_bytes = log_bytes - std::mem::replace(&mut self.log_bytes, log_bytes);
        self.peak_bytes = self.peak_bytes.max(grown_bytes);
        grown_bytes < self.peak_bytes / BURST_RATE_DIVISOR
    }
}

/// Finds the followers that hold up a purge without making progress.
#[derive(Default)]
struct PurgeBlockers(BTreeMap<NodeId, (Option<LogIndex>, env::Instant)>);

impl PurgeBlockers {
    /// Those that lack entries up to `upto`, and have acknowledged none for [`BLOCKER_TIMEOUT`].
    fn stuck(&mut self, followers: &[FollowerStatus], upto: LogIndex, now: env::Instant) -> BTreeSet<NodeId> {
        let before = std::mem::take(&mut self.0);
        let mut stuck = BTreeSet::new();
        for follower in followers.iter().filter(|follower| follower.matched < Some(upto)) {
            let unchanged = before.get(&follower.node).filter(|(matched, _)| *matched == follower.matched);
            let since = unchanged.map_or(now, |(_, since)| *since);
            if now >= since + BLOCKER_TIMEOUT {
                stuck.insert(follower.node);
            } else {
                self.0.insert(follower.node, (follower.matched, since));
            }
        }
        stuck
    }
}

pub(super) struct Compactor {
    pub group: Arc<Group>,
    pub growth: Arc<LogGrowth>,
    pub catch_ups: Arc<CatchUps>,
    pub committed: CommittedLog,
    pub resets: StreamResets,
    /// The free disk space that the log may use for lagging followers.
    pub spare_bytes: AtomicU64,
}

impl Compactor {
    /// Triggers snapshots as the log grows, and purges the log that they cover.
    pub(super) async fn run(self: Arc<Self>) {
        let Self { group, growth, .. } = &*self;
        let (raft, config) = (&group.raft, &group.config);
        let mut ticks = env::ticks(INTERVAL);
        let mut burst = Burst { window_began: env::now(), log_bytes: growth.total_bytes(), peak_bytes: 0 };
        let (mut triggered, mut purged, mut was_overrun) = (0, 0, false);
        let (mut blockers, mut turn) = (PurgeBlockers::default(), None);
        loop {
            ticks.tick().await;
            self.unblock_purge(purged, &mut blockers);
            let stats = growth.snapshots();
            let bounds = Bounds::new(config, stats.bytes, self.spare_bytes.load(Ordering::Relaxed));
            let (applied, snapshot) = {
                let metrics = raft.data_metrics();
                let metrics = metrics.borrow_watched();
                (metrics.last_applied.map_or(0, |id| id.index), metrics.snapshot.map_or(0, |id| id.index))
            };
            let follows_burst = burst.has_ended(env::now(), growth.total_bytes()) && self.is_replay_slow();
            let is_due = follows_burst
                || growth.is_due(config.snapshot_log_bytes)
                || applied.saturating_sub(snapshot.max(triggered)) >= bounds.snapshot_entries;
            if stats.writing {
                turn = None;
            } else if is_due {
                turn.get_or_insert_with(|| Turn::new(env::now()));
                if follows_burst {
                    burst.peak_bytes = 0;
                }
            }
            if let Some(waiting) = &mut turn
                && self.may_begin(waiting).await
            {
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
                (triggered, turn) = (applied, None);
            }
            let (needed, is_overrun) = self.needed_by_followers(bounds.catch_up_bytes);
            // Beyond the bound, the archive reports the gap and takes a new base.
            let archived =
                self.committed.purge_limit().filter(|at| growth.bytes_after(*at) < bounds.catch_up_bytes);
            let limit = snapshot.min(needed).min(archived.unwrap_or(LogIndex::MAX));
            let by_entries = snapshot.saturating_sub(bounds.kept_entries).min(limit);
            let upto = growth.take_purgeable(limit, bounds.kept_bytes).unwrap_or(0).max(by_entries);
            was_overrun &= is_overrun;
            if upto <= purged {
                continue;
            }
            if is_overrun && !std::mem::replace(&mut was_overrun, true) {
                warn!(
                    limit_bytes = bounds.catch_up_bytes,
                    "cannot retain more Raft log for a follower that is catching up; it may need another \
                     snapshot. Free disk space, reduce the write rate, or raise cluster.kept_log_bytes"
                );
            }
            purged = upto;
            if raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
        }
    }

    /// Whether a snapshot now would shorten the next start.
    pub(super) fn is_replay_slow(&self) -> bool {
        let Self { group, growth, .. } = self;
        let bounds = Bounds::new(&group.config, growth.snapshots().bytes, 0);
        group.replica.is_large() && growth.tail_bytes() >= bounds.burst_bytes
    }

    /// Completes when a snapshot is finished: one in progress, or a new one.
    pub(super) async fn snapshot_now(&self) {
        let before = self.growth.snapshots();
        if before.writing || self.group.raft.trigger().snapshot().await.is_ok() {
            while self.growth.snapshots().written == before.written {
                tokio::time::sleep(INTERVAL / 10).await;
            }
        }
    }

    /// A snapshot waits for those of the peers only while the log can afford to grow.
    async fn may_begin(&self, turn: &mut Turn) -> bool {
        let Self { group, growth, .. } = self;
        let tail_max = 2 * growth.snapshots().bytes.max(group.config.snapshot_log_bytes);
        if !group.replica.is_large()
            || growth.tail_bytes() >= tail_max
            || self.spare_bytes.load(Ordering::Relaxed) < tail_max
        {
            return true;
        }
        let peers = probe::ask_all(&group.channels, |member| member != group.me).await;
        let rank = peers.iter().filter(|(member, _)| *member < group.me).count() as u32;
        turn.has_come(env::now(), rank, peers.iter().any(|(_, answer)| answer.is_writing_snapshot))
    }

    /// Resets the streams of stuck followers while the purge up to `upto` is postponed. Otherwise a follower whose disk
    /// hangs would make the log grow until the leader's disk is full.
    fn unblock_purge(&self, upto: LogIndex, blockers: &mut PurgeBlockers) {
        let purged = self.group.raft.data_metrics().borrow_watched().purged.map_or(0, |id| id.index);
        if purged >= upto {
            *blockers = PurgeBlockers::default();
            return;
        }
        let stuck = blockers.stuck(&self.group.status().followers, upto, env::now());
        if !stuck.is_empty() {
            self.resets.reset(stuck);
        }
    }

    /// The index after which followers need the log, and whether one was left out for needing more than `max_bytes`.
    fn needed_by_followers(&self, max_bytes: u64) -> (LogIndex, bool) {
        let (mut needed, mut is_overrun) = (LogIndex::MAX, false);
        if !self.catch_ups.is_empty() {
            for (_, index) in self.catch_ups.positions(&self.group.status().followers, env::boot_ms()) {
                if self.growth.bytes_after(index) < max_bytes {
                    needed = needed.min(index);
                } else {
                    is_overrun = true;
                }
            }
        }
        (needed, is_overrun)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_bounds_follow_the_state_while_the_disk_has_room() {
        let of =
            |snapshot_bytes, spare_bytes| Bounds::new(&NodeConfig::default(), snapshot_bytes, spare_bytes);
        let small = Bounds {
            snapshot_entries: 250_000,
            burst_bytes: 4 * MIB,
            kept_bytes: 64 * MIB,
            kept_entries: 250_000,
            catch_up_bytes: 1_024 * MIB,
        };
        assert_eq!(of(MIB, u64::MAX), small);
        let large = Bounds {
            snapshot_entries: 1_000_000,
            burst_bytes: 64 * MIB,
            kept_bytes: 1_024 * MIB,
            kept_entries: 4_000_000,
            catch_up_bytes: 4_096 * MIB,
        };
        assert_eq!(of(1_024 * MIB, u64::MAX), large);
        let cramped = Bounds { kept_bytes: 64 * MIB, kept_entries: 250_000, catch_up_bytes: 0, ..large };
        assert_eq!(of(1_024 * MIB, 1_000 * MIB), cramped);
    }

    #[test]
    fn configured_sizes_are_not_scaled() {
        let config =
            NodeConfig { snapshot_log_bytes: 500 * MIB, kept_log_bytes: MIB, ..NodeConfig::default() };
        let bounds = Bounds::new(&config, 1_024 * MIB, u64::MAX);
        assert_eq!((bounds.burst_bytes, bounds.kept_bytes), (u64::MAX, MIB));
    }

    #[test]
    fn only_a_follower_without_progress_loses_its_hold_on_the_log() {
        let (mut blockers, start) = (PurgeBlockers::default(), env::now());
        let mut stuck = |matched: [LogIndex; 3], now| {
            let follower = |(node, matched)| FollowerStatus {
                node,
                matched: Some(matched),
                lag: 0,
                answered_ms_ago: None,
            };
            blockers.stuck(&(1..).zip(matched).map(follower).collect::<Vec<_>>(), 100, now)
        };
        assert!(stuck([10, 10, 100], start).is_empty());
        assert_eq!(stuck([10, 11, 100], start + BLOCKER_TIMEOUT), [1].into());
        assert_eq!(stuck([10, 11, 100], start + 2 * BLOCKER_TIMEOUT), [2].into());
    }

    #[test]
    fn only_a_drop_in_the_write_rate_ends_a_burst() {
        let (mut now, mut log_bytes) = (env::now(), 0);
        let mut burst = Burst { window_began: now, log_bytes, peak_bytes: 0 };
        let ended = [0, 100, 100, 8_000, 5_000, 100].map(|grown| {
            (now, log_bytes) = (now + BURST_WINDOW, log_bytes + grown);
            burst.has_ended(now, log_bytes)
        });
        assert_eq!(ended, [false, false, false, false, false, true]);
    }
}
