//! A node outside any cluster that replays an archive, and founds a cluster with the result.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use archive::{Archive, Error, HandoverId, Result};
use backlog::Compaction;
use cluster::peer::ClusterId;
use parking_lot::Mutex;
use state::{State, Succession};
use tokio::sync::oneshot;
use tracing::{info, warn};
use util::env::{self, Instant};

use super::follower::Follower;
use super::poll_schedule::PollSchedule;
use super::{FailoverMonitor, Replay, shown_date};
use crate::restore::{check_budget, succeed};
use crate::{Node, formation};

/// How long a joining node waits for the follower, which may be loading a base.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// An idle cluster uploads once a minute, and counts as failing when it is 20 s behind.
const AGE_MAX_MS: u64 = 80_000;
const PLAUSIBLE_DOWNTIME_MS: u64 = 86_400_000;
const UNCONFIRMED_BUFFERS: &str = "the handover has not confirmed that the buffers of flows were empty: keep the old \
                                   nodes and their data until `rookery flow ls` shows that they are";

#[derive(Clone, Debug, Default)]
pub struct StandbyProgress {
    /// `None`: it has no base yet.
    pub until_ms: Option<u64>,
    pub error: Option<String>,
    /// When `until_ms` last changed.
    advanced_at: Option<Instant>,
    /// The archive ends with a handover.
    is_final: bool,
}

impl StandbyProgress {
    /// The age of the replayed state. Dates alone would hide the silence of a cluster whose clock was ahead.
    pub fn age_ms(&self) -> Option<u64> {
        let silence_ms = self.advanced_at.map_or(0, |at| at.elapsed().as_millis() as u64);
        Some(env::wall_ms().saturating_sub(self.until_ms?).max(silence_ms))
    }

    /// Why the replayed state is too old to be that of a running cluster.
    pub fn staleness(&self) -> Option<String> {
        let age_s = self.age_ms().filter(|age_ms| *age_ms > AGE_MAX_MS)? / 1_000;
        Some(if self.is_final {
            format!(
                "the cluster handed over {age_s} s ago; promote the standby or, if the handover was called off, set \
                 the new archive.url"
            )
        } else {
            format!(
                "the replayed state is {age_s} s old; if the cluster is running, compare archive.url and the clocks \
                 of both regions"
            )
        })
    }

    fn update(&mut self, until_ms: Option<u64>, is_final: bool, error: Option<String>) {
        if until_ms != self.until_ms {
            self.advanced_at = Some(env::now());
        }
        self.until_ms = until_ms;
        self.is_final = is_final;
        self.error = error;
    }
}

pub struct Standby {
    archive: Archive,
    follower: tokio::sync::Mutex<Follower>,
    progress: Mutex<StandbyProgress>,
    failover: FailoverMonitor,
}

#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    pub until_ms: Option<u64>,
    /// Takes the archive over, which retires its cluster. Otherwise it is a drill, and flows are paused.
    pub promotes: bool,
    /// Settles for what precedes a gap, for what was replayed before the archive became unavailable, or for a
    /// minority of the standby's seeds.
    pub force: bool,
}

#[derive(Clone, Debug)]
pub struct Restored {
    pub until_ms: u64,
    /// It has the whole log of a cluster that has handed over, and no flow buffer was left behind.
    pub is_lossless: bool,
    /// What `force` has overridden, and doubts about the restored moment.
    pub warnings: Vec<String>,
}

impl Standby {
    pub(crate) fn new(archive: Archive, dir: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            follower: Follower::new(archive.clone(), dir).into(),
            archive,
            progress: Mutex::default(),
            failover: FailoverMonitor::default(),
        })
    }

    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    pub fn progress(&self) -> StandbyProgress {
        self.progress.lock().clone()
    }

    pub fn failover(&self) -> &FailoverMonitor {
        &self.failover
    }

    /// Waits for the follower's current round. `None`: no base is loaded.
    pub(super) async fn inspect_replay<T>(&self, inspect: fn(&Replay) -> T) -> Option<T> {
        self.follower.lock().await.replay.as_ref().map(inspect)
    }

    /// Frees the replay's memory and disk before the node, as a member, measures its budgets.
    pub(crate) async fn discard_replay(&self) {
        if let Ok(mut follower) = tokio::time::timeout(DISCARD_TIMEOUT, self.follower.lock()).await {
            // `follow` repeats it, and logs a failure.
            let _ = follower.clear().await;
        }
    }

    /// Follows the archive while the node is a standby, and then deletes what is left of that.
    pub(crate) async fn follow(self: Arc<Self>, node: Arc<Node>) {
        let mut schedule = PollSchedule::new(env::now());
        while node.is_standby() && !node.lifecycle().is_stopping() {
            let mut follower = self.follower.lock().await;
            let began = env::now();
            // A node that was down during the promotion joins without loading a base first.
            let may_join = node.config().cluster.expect > 0 && node.formation.survey().is_none();
            let result = if may_join || node.formation.is_forming() {
                Ok(false)
            } else if follower.replay.is_none() || schedule.is_listing_due(began) {
                schedule.note_listing(began);
                follower.catch_up(None).await.map(|()| false)
            } else {
                follower.poll().await
            };
            let until_ms = follower.replay.as_ref().map(|_| follower.until_ms);
            let is_final = follower.is_final;
            drop(follower);
            let error = result.as_ref().err().map(ToString::to_string);
            if error.is_some() && error != self.progress().error {
                warn!(error, "the standby cannot follow the archive; retrying");
            }
            self.progress.lock().update(until_ms, is_final, error);
            if let Some(pause) = schedule.pause_after(&result, env::now()) {
                // Backs off in proportion to a download that was in vain.
                let wasted = if until_ms.is_none() { env::now() - began } else { Duration::ZERO };
                tokio::time::sleep((4 * wasted).clamp(pause, BACKOFF_MAX)).await;
            }
        }
        if let Err(error) = self.follower.lock().await.clear().await {
            warn!(%error, "cannot delete the standby's copy of the messages");
        }
    }
}

/// A request to found a cluster from the archive.
pub struct Restore {
    pub standby: Arc<Standby>,
    pub options: RestoreOptions,
    pub restored: oneshot::Sender<Restored>,
    /// What `force` has overridden so far.
    pub warnings: Vec<String>,
}

impl Restore {
    /// Checks that this node may found the cluster of its standby. The caller holds the [`crate::Bootstrap`], so a seed
    /// that attempts the same concurrently gets an objection.
    ///
    /// # Errors
    /// The reason, for the operator.
    pub async fn check_seeds(&mut self, node: &Arc<Node>) -> std::result::Result<(), String> {
        let is_seed =
            node.config().cluster.seeds.iter().any(|seed| seed.to_string() == node.info().peer_addr);
        if !is_seed {
            return Err("the other nodes would not find this one; use one of cluster.seeds".to_owned());
        }
        let survey = formation::survey_seeds(node).await.map_err(|error| error.to_string())?;
        if let Some(objection) = &survey.objection {
            return Err(objection.clone());
        }
        // This also publishes that the node is forming a cluster.
        self.standby.failover.refresh().await;
        match self.standby.failover.missing_seeds(node, &survey) {
            None => Ok(()),
            Some(why) if self.options.force => {
                self.warnings.push(format!("this node {why}"));
                Ok(())
            }
            Some(why) => Err(format!(
                "this node {why}; --force continues, if you are sure that no other seed serves a cluster"
            )),
        }
    }

    /// Returns the first state of the new cluster and its ancestor, and moves its messages to `dir`.
    pub(crate) async fn run(self, dir: PathBuf, budget_bytes: u64) -> Result<(State, Option<ClusterId>)> {
        let (RestoreOptions { until_ms, promotes, .. }, mut warnings) = (self.options, self.warnings.clone());
        let mut follower = self.standby.follower.lock().await;
        let caught_up = follower.catch_up(until_ms).await;
        // Only at the end of the archive: a successor may have continued after the handover.
        let has_whole_log =
            self.tolerate(caught_up, &follower, &mut warnings)? && until_ms.is_none() && follower.is_final;

        // Whatever can refuse the restore comes before the fence, which stops the old cluster.
        let mut replay = take_replay(&mut follower)?;
        follower.replay =
            Some(env::blocking(move || check(&mut replay, budget_bytes).map(|()| replay)).await?);
        let mut owner = promotes.then(|| format!("{:016x}{:016x}", env::random_u64(), env::random_u64()));
        if let Some(name) = &owner {
            let fenced = self.standby.archive.take_over(name).await;
            if !self.tolerate(fenced, &follower, &mut warnings)? {
                warnings.push("the old cluster is not fenced: stop it, and set a new archive.url".to_owned());
                owner = None;
            } else if until_ms.is_none() && !has_whole_log {
                let rest = follower.catch_up(None).await;
                self.tolerate(rest, &follower, &mut warnings)?;
            }
        }

        warnings.extend(follower.clock_warning.take());
        let mut is_lossless = has_whole_log;
        let handover = follower.replay.as_ref().and_then(handover_with_flows);
        if has_whole_log && let Some(handover) = handover {
            is_lossless = self.standby.archive.has_receipt(&handover).await.unwrap_or(false);
            if !is_lossless {
                warnings.push(UNCONFIRMED_BUFFERS.to_owned());
            }
        }

        let wall_ms = env::wall_ms();
        let (away_ms, doubt) = downtime(follower.until_ms, wall_ms, follower.cluster_date_ms());
        warnings.extend(doubt);
        warnings.dedup();
        let restored = Restored { until_ms: follower.until_ms, is_lossless, warnings };
        info!(warnings = ?restored.warnings, "restored the archive up to {}", shown_date(restored.until_ms));
        let date_ms = wall_ms.max(restored.until_ms);
        let (Replay { mut state, messages, cluster, .. }, staged) =
            (take_replay(&mut follower)?, follower.dir.clone());
        let _ = self.restored.send(restored);
        env::blocking(move || {
            // First, because wills may go to streams.
            if !(has_whole_log && promotes) {
                state.skip_stream_offsets(date_ms);
            }
            state.prepare_for_new_cluster(away_ms).into_iter().for_each(|will| messages.append(will));
            let ancestor = cluster.map(|id| id.to_string());
            succeed(&mut state, Succession { ancestor, is_drill: !promotes, is_complete: has_whole_log });
            if let Some(owner) = owner {
                state.set_archive_owner(owner);
            }
            messages.flush()?;
            messages.close();
            move_durably(&staged, &dir)?;
            Ok((state, cluster))
        })
        .await
    }

    /// Returns false for an error that `force` overrides.
    fn tolerate(&self, result: Result<()>, follower: &Follower, warnings: &mut Vec<String>) -> Result<bool> {
        let Err(error) = result else { return Ok(true) };
        let is_usable =
            follower.replay.is_some() && (self.options.until_ms.is_none() || matches!(error, Error::Gap(_)));
        match (is_usable, self.options.force) {
            (false, _) => Err(error),
            (true, false) => Err(Error::Refused(format!(
                "{error}; --force continues with the state of {}",
                shown_date(follower.until_ms)
            ))),
            (true, true) => {
                warnings.push(error.to_string());
                Ok(false)
            }
        }
    }
}

/// The time since `until_ms`, and a warning if it is in doubt. Retention and expiry count it, so a clock that is ahead
/// would delete messages.
fn downtime(until_ms: u64, wall_ms: u64, cluster_date_ms: Option<u64>) -> (u64, Option<String>) {
    let away_ms = wall_ms.saturating_sub(until_ms);
    match cluster_date_ms {
        Some(date_ms) if wall_ms > date_ms + AGE_MAX_MS => {
            let lead_s = (wall_ms - date_ms) / 1_000;
            let doubt =
                format!("this node's clock is {lead_s} s ahead of the old cluster's; correct the wrong one");
            (date_ms.saturating_sub(until_ms), Some(doubt))
        }
        None if away_ms > PLAUSIBLE_DOWNTIME_MS => {
            let doubt = format!(
                "the state is {} h old by this node's clock, and stream retention and message expiry count that time; if \
                 the clock is wrong, correct it and restore this moment again",
                away_ms / 3_600_000
            );
            (away_ms, Some(doubt))
        }
        _ => (away_ms, None),
    }
}

/// `None`: the retired cluster had no flows, and thus no buffers.
fn handover_with_flows(replay: &Replay) -> Option<HandoverId> {
    if replay.state.settings().flows(None, 1).is_empty() {
        return None;
    }
    let cluster = replay.cluster.map(|cluster| cluster.to_string()).unwrap_or_default();
    Some(HandoverId { cluster, index: replay.state.cluster().archive().requested_at })
}

fn take_replay(follower: &mut Follower) -> io::Result<Replay> {
    follower.replay.take().ok_or_else(|| io::Error::other("no base is loaded"))
}

fn check(replay: &mut Replay, budget_bytes: u64) -> io::Result<()> {
    if check_budget(&replay.messages, budget_bytes).is_err() {
        replay.collect(Compaction::Thorough)?;
    }
    match replay.messages.missing(&replay.state.freeze().needed())?.records() {
        0 => check_budget(&replay.messages, budget_bytes),
        count => Err(io::Error::other(format!(
            "{count} replayed messages are unreadable; check this node's disk, and retry"
        ))),
    }
}

fn move_durably(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;
    std::fs::File::open(to.parent().unwrap_or(to))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_ahead_is_no_downtime_or_else_a_warning() {
        const WEEK_MS: u64 = 7 * PLAUSIBLE_DOWNTIME_MS;
        for (wall_ms, cluster_date_ms, expected) in [
            (5_000, None, (5_000, false)),
            (5_000, Some(4_000), (5_000, false)),
            (WEEK_MS, Some(WEEK_MS), (WEEK_MS, false)),
            (WEEK_MS, Some(4_000), (4_000, true)),
            (WEEK_MS, None, (WEEK_MS, true)),
        ] {
            let (away_ms, doubt) = downtime(0, wall_ms, cluster_date_ms);
            assert_eq!((away_ms, doubt.is_some()), expected, "{wall_ms} {cluster_date_ms:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_is_stale_if_its_state_is_old_or_has_stopped_advancing() {
        let mut progress = StandbyProgress::default();
        assert_eq!(progress.staleness(), None);
        progress.update(Some(env::wall_ms() - 3_600_000), false, None);
        assert!(progress.staleness().is_some());

        // The cluster's clock is ahead, so the date never looks old.
        let ahead_ms = env::wall_ms() + 3_600_000;
        progress.update(Some(ahead_ms), false, None);
        for is_stale in [false, true] {
            tokio::time::advance(Duration::from_secs(60)).await;
            progress.update(Some(ahead_ms), false, None);
            assert_eq!(progress.staleness().is_some(), is_stale);
        }
    }
}
