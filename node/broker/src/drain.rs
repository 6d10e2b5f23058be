//! Draining: a node disconnects its clients for a while, or because it leaves the cluster or stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use mqtt::ReasonCode;
use session::{Cause, Conn, Reason};
use state::{Command, Drain, NodeId, State};
use tokio::sync::watch;

use super::{Broker, ChangeFailed};

/// Whether and how this node drains, over all its epochs.
pub(super) struct Draining {
    wanted: watch::Sender<Option<Drain>>,
    /// Connections that draining has closed.
    let_go: AtomicU64,
    /// Counts closed connections, to send clients to the other nodes in turn.
    turn: AtomicUsize,
}

impl Default for Draining {
    fn default() -> Self {
        Self { wanted: watch::channel(None).0, let_go: AtomicU64::new(0), turn: AtomicUsize::new(0) }
    }
}

impl Draining {
    fn set(&self, drain: Option<Drain>) {
        let changed = self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, drain) != drain);
        match drain {
            Some(Drain { rate_per_s, for_good }) if changed => {
                tracing::info!(rate_per_s, for_good, "draining: disconnecting the clients");
            }
            None if changed => tracing::info!("draining has ended"),
            _ => {}
        }
    }
}

impl Broker {
    /// Makes a node that is up drain, or stop draining. When it returns, all live nodes have applied it.
    ///
    /// # Errors
    /// See [`ChangeFailed`]: `NotFound` is a node that is down.
    pub async fn drain_node(
        self: &Arc<Self>,
        node: NodeId,
        drain: Option<Drain>,
    ) -> Result<(), ChangeFailed> {
        self.change(Command::Drain { node, drain }).await
    }

    /// Whether and how this node drains, and changes of that.
    pub fn drains(&self) -> watch::Receiver<Option<Drain>> {
        self.draining.wanted.subscribe()
    }

    /// Whether this node drains.
    pub fn is_draining(&self) -> bool {
        self.draining.wanted.borrow().is_some()
    }

    /// Whether this node is about to leave the cluster.
    pub fn is_leaving(&self) -> bool {
        self.draining.wanted.borrow().is_some_and(|drain| drain.for_good)
    }

    /// How many connections draining has closed.
    pub fn drained_clients(&self) -> u64 {
        self.draining.let_go.load(Ordering::Relaxed)
    }

    /// Drains this node because it stops, whether or not the cluster learns of it.
    pub fn drain_to_stop(&self, rate_per_s: u32) {
        let for_good = self.is_leaving();
        self.draining.set(Some(Drain { rate_per_s, for_good }));
        self.announce_draining();
    }

    /// The cluster wants this node to drain, or to stop draining.
    pub(super) fn drain_as_told(&self, drain: Option<Drain>) {
        // A node that stops keeps draining.
        if !self.is_stopping() {
            self.draining.set(drain);
        }
    }

    /// As [`Self::drain_as_told`], after a snapshot, if that has the node's current epoch.
    pub(super) fn drain_as_noted(&self, state: &State, me: NodeId) {
        if state.cluster().is_live(me, self.epoch()) {
            self.drain_as_told(state.cluster().draining(me));
        }
    }

    /// Tells the cluster that this node drains, because the cluster forgets that with each epoch.
    pub(super) fn announce_draining(&self) {
        let drain = *self.draining.wanted.borrow();
        if let Some(wiring) = self.wiring().filter(|_| drain.is_some()) {
            self.propose_quietly(Command::Drain { node: wiring.me, drain });
        }
    }

    /// Closes these connections. Clients are told to use the other nodes with room, in turn; or, if all nodes
    /// drain, that the server shuts down.
    pub fn disconnect_all(&self, conns: &[Arc<Conn>], drain: Drain) {
        let me = self.wiring().map_or(0, |wiring| wiring.me);
        let (has_refuge, references) = {
            let state = self.state();
            let references: Vec<Arc<str>> =
                state.cluster().references(me).map(|(_, name)| name.into()).collect();
            (state.cluster().has_alternative(me), references)
        };
        let code = match drain.for_good {
            true => ReasonCode::ServerMoved,
            false if has_refuge => ReasonCode::UseAnotherServer,
            false => ReasonCode::ServerShuttingDown,
        };
        session::batch_writes(|| {
            for conn in conns {
                let turn = self.draining.turn.fetch_add(1, Ordering::Relaxed);
                let reference = references.get(turn % references.len().max(1));
                let server_reference = reference.map(|name| &**name);
                conn.close(Cause::Server, Reason { server_reference, ..code.into() });
            }
        });
        self.draining.let_go.fetch_add(conns.len() as u64, Ordering::Relaxed);
    }
}
