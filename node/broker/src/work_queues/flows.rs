//! The queues of flows, for the node that reads or writes one.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};

use accounting::Owner;
use parking_lot::Mutex;
use state::{BirthOrigin, Command, FeedId, FlowCommand, Outcome, Record};
use tokio::sync::Notify;
use util::env;

use crate::ChangeFailed;
use crate::backlog::Backlogs;
use crate::log::Sponsor;
use crate::node::LocalNode;

pub struct FlowQueues {
    node: Arc<LocalNode>,
    backlogs: Arc<Backlogs>,
    readers: Mutex<BTreeMap<FeedId, Weak<Notify>>>,
}

impl FlowQueues {
    pub(crate) fn new(node: &Arc<LocalNode>, backlogs: &Arc<Backlogs>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), backlogs: backlogs.clone(), readers: Mutex::default() })
    }

    /// Proposes a command and waits until it is applied here. Returns what it has counted.
    ///
    /// # Errors
    /// `NotFound`: the flow was removed. `Full`: the queue has no room.
    pub async fn apply(&self, command: FlowCommand) -> Result<u64, ChangeFailed> {
        self.node.report_date();
        self.count(Sponsor::owner(Owner::Flow(command.flow.clone())), Command::Flow(command)).await
    }

    /// Records the births that a flow has read from a remote broker, and returns the revision of the last.
    ///
    /// # Errors
    /// `NotFound`: the flow no longer decodes Sparkplug.
    pub async fn record_births(&self, batch: state::BirthBatch) -> Result<u64, ChangeFailed> {
        let sponsor = match &batch.origin {
            BirthOrigin::Remote { flow, .. } => Sponsor::owner(Owner::Flow(flow.clone())),
            BirthOrigin::Local { .. } => Sponsor::Node,
        };
        self.count(sponsor, Command::Births(batch)).await
    }

    async fn count(&self, sponsor: Sponsor, command: Command) -> Result<u64, ChangeFailed> {
        match self.node.log.submit_and_wait(sponsor, command).await?.outcome {
            Outcome::Unchanged(why) => Err(why.into()),
            Outcome::Stale => Err(cluster::raft::Abandoned.into()),
            Outcome::Counted(count) => Ok(count),
            _ => Ok(0),
        }
    }

    /// Consecutive records from `positions.start` on: at least one, and more while they fit in `max_bytes`. The read starts at
    /// once.
    ///
    /// # Errors
    /// The first one is missing or damaged. The store then repairs itself from other nodes.
    pub fn read(
        &self,
        flow: &str,
        feed: FeedId,
        positions: Range<u64>,
        max_bytes: usize,
    ) -> impl Future<Output = io::Result<Vec<Arc<Record>>>> + Send + use<> {
        let (backlogs, owner) = (self.backlogs.clone(), Owner::Flow(flow.into()));
        // In a task, because a busy flow keeps this future without polling it, which would tie up a slot of the scheduler.
        let read = async move { backlogs.read_runs(&owner, feed, positions, max_bytes).await.0 };
        let task = env::spawn_on(&self.node.runtime, read);
        async move { task.await.map_err(io::Error::other)? }
    }

    /// Notifies of each record that is appended to the feed, until it is dropped.
    pub fn watch(&self, feed: FeedId) -> Arc<Notify> {
        let appended = Arc::new(Notify::new());
        self.readers.lock().insert(feed, Arc::downgrade(&appended));
        appended
    }

    pub(crate) fn appended(&self, record: &Record) {
        if record.annotation.is_none() {
            return;
        }
        for target in &record.targets {
            let reader = self.readers.lock().get(&target.feed).and_then(Weak::upgrade);
            if let Some(reader) = reader {
                reader.notify_one();
            }
        }
    }

    pub(crate) fn removed(&self, feed: FeedId) {
        self.readers.lock().remove(&feed);
    }
}
