//! Draining: a node disconnects its clients for a while, or because it leaves the cluster or stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use mqtt::ReasonCode;
use session::{Cause, Conn, Reason};
use state::{Command, Drain, NodeId};
use tokio::sync::watch;

use crate::log::{ChangeFailed, Proposal};
use crate::node::LocalNode;

/// Whether and how this node drains, over all its epochs.
pub struct Drainer {
    node: Arc<LocalNode>,
    requested: watch::Sender<Option<Drain>>,
    /// Connections that draining has closed.
    disconnected: AtomicU64,
    /// Counts closed connections, to send clients to the other nodes in turn.
    turn: AtomicUsize,
}

impl Drainer {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            requested: watch::channel(None).0,
            disconnected: AtomicU64::default(),
            turn: AtomicUsize::default(),
        })
    }

    fn set(&self, drain: Option<Drain>) {
        let changed =
            self.requested.send_if_modified(|requested| std::mem::replace(requested, drain) != drain);
        match drain {
            Some(Drain { rate_per_s, for_good }) if changed => {
                tracing::info!(rate_per_s, for_good, "draining: disconnecting clients");
            }
            None if changed => tracing::info!("draining has ended"),
            _ => {}
        }
    }

    /// Makes a node that is up drain, or stop draining. When it returns, all live nodes have applied it.
    ///
    /// # Errors
    /// See [`ChangeFailed`]: `NotFound` is a node that is down.
    pub async fn drain_node(&self, node: NodeId, drain: Option<Drain>) -> Result<(), ChangeFailed> {
        self.node.log.change(Command::Drain { node, drain }).await.map(drop)
    }

    /// Whether and how this node drains, and changes of that.
    pub fn watch(&self) -> watch::Receiver<Option<Drain>> {
        self.requested.subscribe()
    }

    /// Whether this node drains.
    pub fn is_draining(&self) -> bool {
        self.requested.borrow().is_some()
    }

    /// Whether this node is about to leave the cluster.
    pub fn is_leaving(&self) -> bool {
        self.requested.borrow().is_some_and(|drain| drain.for_good)
    }

    /// How many connections draining has closed.
    pub fn drained_clients(&self) -> u64 {
        self.disconnected.load(Ordering::Relaxed)
    }

    /// Drains this node because it stops, whether or not the cluster learns of it.
    pub fn drain_to_stop(&self, rate_per_s: u32) {
        let for_good = self.is_leaving();
        self.set(Some(Drain { rate_per_s, for_good }));
        self.announce();
    }

    /// The cluster wants this node to drain, or to stop draining.
    pub(crate) fn follow(&self, drain: Option<Drain>) {
        // A node that stops keeps draining.
        if !self.node.is_stopping() {
            self.set(drain);
        }
    }

    /// As [`Self::follow`], after a snapshot, if that has the node's current epoch.
    pub(crate) fn follow_snapshot(&self) {
        let (state, me) = (self.node.state(), self.node.me);
        if state.cluster().is_live(me, self.node.epoch()) {
            self.follow(state.cluster().draining(me));
        }
    }

    /// Tells the cluster that this node drains, because the cluster forgets that with each epoch.
    pub(crate) fn announce(&self) {
        let drain = *self.requested.borrow();
        if drain.is_some() {
            self.node.log.submit(Proposal::of_node(Command::Drain { node: self.node.me, drain }), drop);
        }
    }

    /// Closes these connections. Clients are told to use the other nodes with room, in turn; or, if all nodes
    /// drain, that the server shuts down.
    pub fn disconnect_all(&self, conns: &[Arc<Conn>], drain: Drain) {
        let me = self.node.me;
        let (has_alternative, references) = {
            let state = self.node.state();
            let references: Vec<Arc<str>> =
                state.cluster().references(me).map(|(_, name)| name.into()).collect();
            (state.cluster().has_alternative(me), references)
        };
        let code = match drain.for_good {
            true => ReasonCode::ServerMoved,
            false if has_alternative => ReasonCode::UseAnotherServer,
            false => ReasonCode::ServerShuttingDown,
        };
        session::batch_writes(|| {
            for conn in conns {
                let turn = self.turn.fetch_add(1, Ordering::Relaxed);
                let reference = references.get(turn % references.len().max(1));
                let server_reference = reference.map(|name| &**name);
                conn.close(Cause::Server, Reason { server_reference, ..code.into() });
            }
        });
        self.disconnected.fetch_add(conns.len() as u64, Ordering::Relaxed);
    }
}
