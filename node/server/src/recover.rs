//! Forms a new cluster from the data of one stopped node, when the majority of the old cluster is lost for good.

use std::sync::Arc;

use cluster::peer::{ClusterId, Member};
use cluster::raft::{Snapshots, Stopped};
use cluster::store::{DataDir, Identity, LogOptions, LogStore, OpenError, QueueFiles};
use state::{NodeId, QueueMemory};

use super::steady_clock::StoppedClock;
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
    pub fn open(dir: DataDir, memory_bytes: u64) -> Result<Self, StartError> {
        let none = || StartError::Change(format!("{} holds no cluster's data", dir.root().display()));
        if !dir.meta().exists() {
            return Err(none());
        }
        let identity = Identity::open(&dir).map_err(StartError::Open)?;
        let cluster = ClusterId(identity.cluster_id().ok_or_else(none)?);
        let options = LogOptions::new(identity.node_id());
        let log = LogStore::open(&dir.log(), &dir.log_mark(), options).map_err(StartError::Open)?;
        let snapshots = Snapshots::in_folder(&dir.snapshots()).map_err(StartError::Open)?;
        let io = |path| move |source| StartError::Open(OpenError::Io { path, source });
        let queues = QueueFiles::open(&dir.queues()).map_err(io(dir.queues()))?;
        let queue_memory = Arc::new(QueueMemory::with_store(Arc::new(queues), memory_bytes));
        let stopped = Stopped::read(log, &snapshots, queue_memory).map_err(io(dir.log()))?;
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
    /// cluster can ever take part in the new one. Blocks.
    ///
    /// # Errors
    /// A disk error; the system gives no random numbers.
    pub fn found_successor(&mut self, name: String, peer_addr: String) -> Result<ClusterId, StartError> {
        self.dir.clear_successor().map_err(StartError::Runtime)?;
        let successor = self.dir.successor();
        let identity = Arc::new(Identity::open(&successor).map_err(StartError::Open)?);
        let founder = Member { node: identity.node_id(), name, peer_addr };
        let clock = StoppedClock::of(&self.identity);
        let away_ms =
            self.stopped.state.cluster().wall_ms(self.node()).map_or(0, |last_ms| clock.since_ms(last_ms));
        let state = &mut self.stopped.state;
        state.prepare_for_new_cluster(away_ms);
        let snapshots = Snapshots::in_folder(&successor.snapshots()).map_err(StartError::Open)?;
        snapshots.write_founding(&founder, &state.freeze()).map_err(StartError::Runtime)?;
        // The next start writes the first log entry, as after an interrupted `cluster init`.
        Ok(founding::found(&identity, false, Some(self.cluster))?.cluster())
    }
}
