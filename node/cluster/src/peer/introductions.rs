//! Which process runs as which node.
//!
//! A data directory can be copied, and a machine cloned. Two processes then have the same identity, and one could
//! break promises of the other. So every process has a random *run* number and sends it with each call. Two nodes
//! exchange Raft messages only after their current processes have greeted each other, and so told each other what
//! they remember of the other node (`raft/discovery.rs`). Releases without run numbers are served without this check.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use state::NodeId;
use tokio::sync::{Notify, watch};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};
use util::env;

/// Set on the answer to a caller that has to greet this node first.
const GREET: &str = "rookery-greet";

/// How long a call waits for the greeting. A candidate that asks for a vote may give up earlier, and is greeted all the
/// same.
const PATIENCE: Duration = Duration::from_millis(300);

/// The run number of the calling process, if it sends one, in the extensions of a verified request.
#[derive(Clone, Copy, Debug)]
pub struct CallerRun(pub Option<u64>);

impl CallerRun {
    pub fn of<T>(request: &Request<T>) -> Option<u64> {
        request.extensions().get::<Self>().and_then(|run| run.0)
    }
}

/// The processes that this one has greeted, or was greeted by.
#[derive(Debug)]
pub struct Introductions {
    /// This process's own number; never 0.
    run: u64,
    known: RwLock<HashMap<NodeId, u64>>,
    /// Counts introductions.
    made: watch::Sender<u64>,
    /// The nodes that have to be greeted.
    pending: Mutex<BTreeSet<NodeId>>,
    news: Notify,
}

impl Default for Introductions {
    fn default() -> Self {
        Self {
            run: env::random_u64().max(1),
            known: RwLock::default(),
            made: watch::channel(0).0,
            pending: Mutex::default(),
            news: Notify::new(),
        }
    }
}

impl Introductions {
    pub fn run(&self) -> u64 {
        self.run
    }

    pub fn knows(&self, node: NodeId, run: u64) -> bool {
        self.known.read().get(&node) == Some(&run)
    }

    /// Whether this process has greeted the node, or was greeted by it.
    pub fn has_met(&self, node: NodeId) -> bool {
        self.known.read().contains_key(&node)
    }

    /// Records that the process with number `run` is the node from now on. 0: its release has no run numbers.
    pub fn introduce(&self, node: NodeId, run: u64) {
        self.known.write().insert(node, run);
        self.made.send_modify(|made| *made += 1);
    }

    /// Changes with every introduction.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.made.subscribe()
    }

    /// Admits a caller to this node's Raft once the two have greeted. Nodes that start do that by themselves, so this
    /// waits for a moment: after a refusal, the caller would pause for longer.
    ///
    /// # Errors
    /// The caller has to greet this node first.
    pub async fn admit(&self, node: NodeId, run: Option<u64>) -> Result<(), Status> {
        let Some(run) = run else { return Ok(()) };
        let mut made = self.made.subscribe();
        if !self.knows(node, run) {
            // Greet from here as well: otherwise both nodes might wait for the other's greeting.
            self.greet_soon(node);
        }
        let met = made.wait_for(|_| self.knows(node, run));
        if tokio::time::timeout(PATIENCE, met).await.is_ok() {
            return Ok(());
        }
        let mut status =
            Status::unavailable("the caller has not completed a handshake since either node restarted");
        status.metadata_mut().insert(GREET, MetadataValue::from_static("1"));
        Err(status)
    }

    /// Checks whether `node` has asked for a greeting in its answer.
    pub(super) fn note(&self, node: NodeId, answer: &Status) {
        if answer.code() == Code::Unavailable && answer.metadata().contains_key(GREET) {
            self.greet_soon(node);
        }
    }

    fn greet_soon(&self, node: NodeId) {
        self.pending.lock().insert(node);
        self.news.notify_one();
    }

    /// Takes the nodes that have to be greeted.
    pub fn take_pending(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut *self.pending.lock())
    }

    /// Completes when there may be nodes to greet.
    pub async fn news(&self) {
        self.news.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_has_not_greeted_is_asked_to() {
        let (here, there) = (Introductions::default(), Introductions::default());
        assert!(here.admit(2, None).await.is_ok(), "a release that says no run");
        let refused = here.admit(2, Some(5)).await.expect_err("not greeted");
        assert_eq!(here.take_pending(), BTreeSet::from([2]), "greeted from here as well");
        there.note(1, &refused);
        there.note(3, &Status::unavailable("busy"));
        assert_eq!(there.take_pending(), BTreeSet::from([1]));
        assert!(there.take_pending().is_empty());
        let (admitted, ()) = tokio::join!(here.admit(2, Some(5)), async { here.introduce(2, 5) });
        assert!(admitted.is_ok(), "greeted meanwhile");
        assert!(here.admit(2, Some(6)).await.is_err(), "another process");
    }
}
