//! Whether a node runs, has to end, or has stopped.

use state::NodeId;
use tokio::sync::watch;
use util::env;

/// Why a node has ended, other than by a requested stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It left its cluster, as an operator wanted.
    Left,
    /// Its cluster removed it.
    Forgotten(String),
    /// Another process runs as this node, `at` that address.
    Twin {
        id: NodeId,
        at: String,
        dir: String,
    },
    Failed(String),
    /// The next node of this process continues with the successor of this one's data.
    Replaced,
}

/// The signals by which a node's tasks end it, and learn that it has stopped.
pub struct Lifecycle {
    stopping: watch::Sender<bool>,
    ended: watch::Sender<Option<Ended>>,
    started_at_s: u64,
}

impl Lifecycle {
    pub(super) fn new() -> Self {
        Self {
            stopping: watch::channel(false).0,
            ended: watch::channel(None).0,
            started_at_s: env::wall_ms() / 1_000,
        }
    }

    /// Unix time in seconds.
    pub fn started_at_s(&self) -> u64 {
        self.started_at_s
    }

    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    pub fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    pub(super) fn set_stopping(&self) {
        self.stopping.send_replace(true);
    }

    /// Ends the node. Only the first reason is kept.
    pub(crate) fn end(&self, why: Ended) {
        self.ended.send_if_modified(|ended| {
            let first = ended.is_none();
            ended.get_or_insert(why);
            first
        });
    }

    /// Ends the node with a failure, which replaces any earlier reason.
    pub(super) fn fail(&self, why: String) {
        self.ended.send_replace(Some(Ended::Failed(why)));
    }

    pub(super) fn end_reason(&self) -> Option<Ended> {
        self.ended.borrow().clone()
    }

    /// Completes when this node cannot or must not continue.
    pub(crate) async fn ended(&self) -> Ended {
        let mut ended = self.ended.subscribe();
        match ended.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or(Ended::Left),
            Err(_) => Ended::Left,
        }
    }
}
