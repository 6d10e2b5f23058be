//! Waits until a new member serves clients. That takes as long as the state is large, so only a lack of progress is a
//! timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::raft::{Completeness, InstallStage};
use util::env;

use super::Node;
use crate::member::Member;

/// How long a node may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Later snapshot transfers count as progress only beyond the point at which earlier ones failed. Otherwise a node
/// whose disk is too small for the snapshot would appear to progress forever.
const SNAPSHOT_ATTEMPTS_MAX: u32 = 3;
/// A node that trails the commit index by more entries than this is catching up.
const CAUGHT_UP_ENTRIES: u64 = 64;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The node reads its own disk. That ends by itself, or ends the process.
    Opening,
    Snapshot {
        attempt: u32,
        stage: InstallStage,
    },
    Log,
    Messages,
    /// The node waits for the named condition.
    Waiting(String),
}

/// What a node is doing before it serves clients.
#[derive(Debug)]
struct Step {
    phase: Phase,
    /// Increases as the phase progresses.
    done: u64,
    description: String,
}

impl Step {
    fn waiting(why: String) -> Self {
        Self { phase: Phase::Waiting(why.clone()), done: 0, description: why }
    }

    /// `None`: the member lacks no data that it knows of.
    fn catching_up(member: &Member) -> Option<Self> {
        if let Some(install) = member.raft.install_progress().status() {
            let attempt = install.attempt.min(SNAPSHOT_ATTEMPTS_MAX);
            let phase = Phase::Snapshot { attempt, stage: install.stage };
            return Some(Self { phase, done: install.done_bytes, description: install.to_string() });
        }
        if let fetching @ Completeness::Fetching(_) = member.raft.completeness() {
            let done = member.broker.backlogs.stats().repaired;
            return Some(Self { phase: Phase::Messages, done, description: fetching.to_string() });
        }
        // The log of a running cluster always grows, which is no progress for a node that keeps up with it.
        let applied = member.raft.applied_index();
        let behind = member.raft.commit_index().saturating_sub(applied);
        if behind <= CAUGHT_UP_ENTRIES || member.lease.is_valid() {
            return None;
        }
        let description = format!("catching up with the Raft log: {behind} entries behind");
        Some(Self { phase: Phase::Log, done: applied, description })
    }
}

impl Node {
    /// What keeps this node from serving clients, for operators. `None` if it is in no cluster, or has started.
    pub fn startup_status(&self) -> Option<String> {
        if self.cluster_id().is_none() || self.mqtt.has_started() {
            return None;
        }
        self.startup_step().map(|step| step.description)
    }

    /// Waits until clients can connect to this node and have their messages acknowledged.
    ///
    /// # Errors
    /// The node has stopped making progress. The text says where.
    pub async fn wait_until_serving(&self) -> Result<(), String> {
        let Err(step) = follow(|| self.startup_step()).await else { return Ok(()) };
        let mut why = format!("no progress for {} s: {}", STALL_TIMEOUT.as_secs(), step.description);
        if let Some(failure) = self.member().and_then(|member| member.raft.install_progress().failure()) {
            why = format!("{why}; the last snapshot transfer failed: {failure}");
        }
        Err(why)
    }

    /// `None`: the node serves clients.
    fn startup_step(&self) -> Option<Step> {
        if self.lifecycle.is_stopping() || self.lifecycle.end_reason().is_some() {
            return Some(Step::waiting("this node is stopping".to_owned()));
        }
        let Some(member) = self.member() else {
            let step = Step::waiting(self.why_not_member());
            return Some(if self.is_resuming { Step { phase: Phase::Opening, ..step } } else { step });
        };
        let is_listening = self.mqtt.is_listening();
        if is_listening && member.lease.is_valid() {
            return None;
        }
        if let Some(step) = Step::catching_up(&member) {
            return Some(step);
        }
        let why = if is_listening {
            "waiting for a lease from a quorum".to_owned()
        } else if member.broker.node.is_alive() {
            self.mqtt.why_not_listening()
        } else if member.raft.leadership().present_leader().is_none() {
            format!("waiting for a leader to connect to {}", self.info.peer_addr)
        } else {
            "waiting for the leader to send the state and commit this node's start".to_owned()
        };
        Some(Step::waiting(why))
    }
}

/// Polls `current` until it returns `None`. Fails with the last step if none has been progress for [`STALL_TIMEOUT`].
async fn follow(current: impl Fn() -> Option<Step>) -> Result<(), Step> {
    // High-water marks, so that a node that alternates between two phases does not appear to progress.
    let mut furthest = BTreeMap::new();
    let mut deadline = env::now() + STALL_TIMEOUT;
    while let Some(step) = current() {
        if step.phase == Phase::Opening || furthest.get(&step.phase).is_none_or(|done| step.done > *done) {
            furthest.insert(step.phase, step.done);
            deadline = env::now() + STALL_TIMEOUT;
        } else if env::now() >= deadline {
            return Err(step);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(stage: InstallStage, done: u64) -> Step {
        Step { phase: Phase::Snapshot { attempt: 1, stage }, done, description: format!("{stage:?} {done}") }
    }

    /// Follows a node whose step is a function of the elapsed seconds. Returns when that ended, and the stalled step.
    async fn outcome(step_at: impl Fn(u64) -> Option<Step>) -> (u64, Option<String>) {
        let began = env::now();
        let result = follow(|| step_at(began.elapsed().as_secs())).await;
        (began.elapsed().as_secs(), result.err().map(|step| step.description))
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_start_succeeds_while_it_makes_progress() {
        let step_at = |second| match second {
            0..100 => Some(Step { phase: Phase::Opening, done: 0, description: String::new() }),
            100..200 => Some(snapshot(InstallStage::Receiving, second / 20)),
            200..300 => Some(snapshot(InstallStage::Loading, second - 200)),
            300..320 => Some(Step::waiting("voters".to_owned())),
            320..340 => Some(Step::waiting("a lease".to_owned())),
            _ => None,
        };
        assert_eq!(outcome(step_at).await, (340, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_start_fails_with_its_last_step() {
        let step_at = |second: u64| Some(snapshot(InstallStage::Receiving, second.min(50)));
        assert_eq!(outcome(step_at).await, (80, Some("Receiving 50".to_owned())));
    }

    #[tokio::test(start_paused = true)]
    async fn repeating_the_same_work_is_not_progress() {
        let step_at = |second| match second % 10 {
            9 => Some(Step::waiting("a leader".to_owned())),
            done => Some(snapshot(InstallStage::Receiving, done)),
        };
        assert_eq!(outcome(step_at).await, (39, Some("a leader".to_owned())));
    }
}
