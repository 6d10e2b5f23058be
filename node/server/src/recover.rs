//! Forms a new cluster from the data of one stopped node, when the majority of the old cluster is lost for good.

use std::sync::Arc;

use backlog::MessageStore;
use cluster::peer::{ClusterId, Member};
use cluster::raft::{Snapshots, Stopped};
use cluster::store::{DataDir, Identity, LogOptions, LogStore, OpenError};
use state::{NodeId, Succession};

use super::steady_clock::{DowntimePolicy, StoppedClock};
use super::{StartError, founding};

/// A stopped node that holds a copy of its cluster's state. While this exists, the node cannot start.
pub struct Survivor {
    dir: DataDir,
    identity: Identity,
    cluster: ClusterId,
    stopped: Stopped,
}

impl Survivor {
    /// Reads the node's data. Blocks.
    ///
    /// # Errors
    /// The node is running, was never in a cluster, or its data cannot be read.
    pub fn open(dir: DataDir) -> Result<Self, StartError> {
        let none = || StartError::Change(format!("{} contains no cluster data", dir.root().display()));
        if !dir.meta().exists() {
            return Err(none());
        }
        let identity = Identity::open(&dir).map_err(StartError::Open)?;
        let cluster = ClusterId(identity.cluster_id().ok_or_else(none)?);
        let options = LogOptions::new(identity.node_id());
        let log = LogStore::open(&dir.log(), &dir.log_mark(), options).map_err(StartError::Open)?;
        let snapshots = Snapshots::in_folder(&dir.snapshots()).map_err(StartError::Open)?;
        let io = |path| move |source| StartError::Open(OpenError::Io { path, source });
        let stopped = Stopped::read(log, &snapshots).map_err(io(dir.log()))?;
        Ok(Self { dir, identity, cluster, stopped })
    }

    pub fn node(&self) -> NodeId {
        self.identity.node_id()
    }

    /// The date at which the log ends; `None`: the node has never reported its time.
    pub fn ended_at_ms(&self) -> Option<u64> {
        let steady_ms = self.stopped.state.cluster().wall_ms(self.node())?;
        Some(StoppedClock::of(&self.identity).date_ms(steady_ms))
    }

    /// The old cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub fn stopped(&self) -> &Stopped {
        &self.stopped
    }

    /// Prepares a new cluster of one node beside the old data. The node gets a new identity, so that no node of the old
    /// cluster can ever take part in the new one. Returns that cluster, and how many stored messages the node lacks.
    /// Blocks.
    ///
    /// # Errors
    /// A disk error; the system gives no random numbers; the date cannot be trusted.
    pub fn found_successor(
        &mut self,
        name: String,
        peer_addr: String,
        downtime: DowntimePolicy,
    ) -> Result<(ClusterId, u64), StartError> {
        let clock = StoppedClock::of(&self.identity);
        let last_ms = self.stopped.state.cluster().wall_ms(self.node());
        let away_ms = last_ms
            .map_or(Ok(0), |last_ms| clock.since_ms(last_ms, downtime))
            .map_err(|doubt| StartError::Change(format!("{doubt}: {}", doubt.remedy())))?;
        self.dir.clear_successor().map_err(StartError::Runtime)?;
        let successor = self.dir.successor();
        let identity = Arc::new(Identity::open(&successor).map_err(StartError::Open)?);
        let founder = Member { node: identity.node_id(), name, peer_addr };
        let state = &mut self.stopped.state;
        let wills = state.prepare_for_new_cluster(away_ms);
        let ancestor = Some(self.cluster.to_string());
        state.succeed(Succession { ancestor, is_drill: false, is_complete: false });
        let frozen = state.freeze();
        let carry_over = || {
            backlog::link_files(&self.dir.messages(), &successor.messages())?;
            let messages = MessageStore::open(&successor.messages())?;
            self.stopped.records.iter().cloned().chain(wills).for_each(|record| messages.append(record));
            messages.flush()?;
            messages.missing(&frozen.needed())
        };
        let missing = carry_over().map_err(StartError::Runtime)?.records();
        let snapshots = Snapshots::in_folder(&successor.snapshots()).map_err(StartError::Open)?;
        snapshots.write_founding(&founder, &frozen).map_err(StartError::Runtime)?;
        // The next start writes the first log entry, as after an interrupted `cluster init`.
        Ok((founding::found(&identity, false, Some(self.cluster))?.cluster(), missing))
    }
}
