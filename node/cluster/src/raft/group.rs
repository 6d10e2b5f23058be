//! The local handle on the Raft group, which all components of a [`super::Node`] share.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use state::{LogIndex, NodeId};
use tokio::runtime::Handle;
use tokio::sync::watch;
use util::env;

use super::answers::Answers;
use super::candidacy::Candidacy;
use super::{ChangeError, Consensus, NodeConfig, Replica, Status, scoped};
use crate::peer::Channels;

/// A leader that was not heard for this long, which is many heartbeats, no longer counts as present, milliseconds.
const LEADER_SILENT_MS: u64 = 1_500;

pub(super) struct Group {
    pub me: NodeId,
    pub config: NodeConfig,
    pub raft: Consensus,
    pub replica: Arc<dyn Replica>,
    pub channels: Channels,
    pub answers: Arc<Answers>,
    pub candidacy: Candidacy,
    pub reverted: RevertedLogs,
    pub leader: watch::Receiver<Option<NodeId>>,
    pub runtime: Handle,
}

impl Group {
    pub(super) fn status(&self) -> Status {
        let mut status = Status::of(&self.raft, &self.answers);
        self.reverted.correct(&mut status);
        status
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        *self.leader.borrow()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.leader() == Some(self.me)
    }

    /// How long a leader may be silent and still count as present.
    pub(super) fn leader_silence_ms(&self) -> u64 {
        LEADER_SILENT_MS.max(3 * self.config.heartbeat_ms)
    }

    /// The status, if this node is the leader.
    pub(super) fn leading(&self) -> Result<Status, ChangeError> {
        let status = self.status();
        if status.is_leader() { Ok(status) } else { Err(ChangeError::NotLeader(status.leader)) }
    }

    /// Runs a call into Raft on Raft's own runtime, so that it completes even if the caller goes away.
    pub(super) async fn on_runtime<F>(&self, future: F) -> Result<F::Output, ChangeError>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        env::spawn_on(&self.runtime, scoped(future)).await.map_err(|_| ChangeError::Stopped)
    }
}

/// On the leader: members that returned with less than they had acknowledged, and the index that they had acknowledged.
#[derive(Default)]
pub(super) struct RevertedLogs(Mutex<BTreeMap<NodeId, LogIndex>>);

impl RevertedLogs {
    pub(super) fn record(&self, node: NodeId, matched: LogIndex) {
        self.0.lock().insert(node, matched);
    }

    /// Until such a member answers, openraft assumes that it still has everything that it acknowledged.
    fn correct(&self, status: &mut Status) {
        let mut reverted = self.0.lock();
        if !status.is_leader() {
            reverted.clear();
        }
        for follower in &mut status.followers {
            match reverted.get(&follower.node) {
                Some(before) if follower.matched == Some(*before) => {
                    follower.matched = None;
                    follower.lag = status.last_log.map_or(0, |last| last + 1);
                }
                Some(_) => drop(reverted.remove(&follower.node)),
                None => {}
            }
        }
    }
}
