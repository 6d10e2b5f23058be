//! Totals over all parts: how much the state holds, its memory, and what would be lost with it.

use accounting::Owner;

use crate::holding::Holding;
use crate::routing::Routing;
use crate::{Cluster, State, StateMemory};

/// Sizes of the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Client ids with an owner or a session.
    pub claims: usize,
    /// Client ids whose owner is up.
    pub connected: usize,
    pub persistent_sessions: usize,
    /// Of persistent sessions.
    pub subscriptions: usize,
    pub retained_messages: usize,
    pub retained_bytes: usize,
    /// Publishes that were not retained because of the limits, counted by this node since its start.
    pub retained_refused: u64,
    pub delayed_messages: usize,
    pub delayed_bytes: usize,
    /// Filters with a clean subscriber anywhere.
    pub routes: usize,
    /// Messages that wait for a member of a shared subscription.
    pub shared_waiting: usize,
}

impl State {
    pub fn counts(&self) -> Counts {
        if let Some(counts) = self.unloaded {
            return counts;
        }
        Counts {
            claims: self.sessions.claims().len(),
            connected: self.cluster.nodes.live().map(|(node, ..)| self.cluster.nodes.claims_of(node)).sum(),
            persistent_sessions: self.sessions.persistent(),
            subscriptions: self.sessions.subscriptions(),
            retained_messages: self.routing.retained.len(),
            retained_bytes: self.routing.retained.bytes(),
            retained_refused: self.routing.retained.refused(),
            delayed_messages: self.delayed.all().len(),
            delayed_bytes: self.delayed.bytes(),
            routes: self.routing.routes.len(),
            shared_waiting: self.routing.shared.waiting(&self.queues.feeds),
        }
    }

    /// Everything that clients and operators have stored and that outlives a restart. Empty: the state can be discarded.
    pub fn holdings(&self) -> Vec<Holding> {
        // No `..`: a new field does not compile until it is counted here, or explained.
        let Self { cluster, routing, sessions, delayed, queues, seen: _, unloaded: _ } = self;
        // Routes, chunks and drains end with a node's epoch, message IDs with their sink, and the index and the quota are derived.
        let Routing {
            retained,
            shared,
            streams,
            work_queues,
            dedup: _,
            // A site registers again when it connects.
            sites: _,
            routes: _,
            index: _,
            quota: _,
            group_bytes: _,
            usage: _,
        } = routing;
        let Cluster {
            settings,
            // They end with the flows.
            births: _,
            nodes: _,
            chunks: _,
            drains: _,
            rebalance: _,
            state_budgets: _,
            credit: _,
            pressures: _,
            over_share: _,
            publish_rates: _,
            clock: _,
            calendar: _,
            archive: _,
            identity: _,
            feature_level: _,
            row_id_cutover: _,
            refused_runs: _,
            was_api_closed: _,
        } = cluster;
        let of_clients = [
            Holding::new(sessions.persistent(), "persistent session"),
            Holding::new(shared.waiting(&queues.feeds), "queued shared-subscription message"),
            Holding::new(retained.len(), "retained message"),
            Holding::new(delayed.all().len(), "delayed message"),
            Holding::new(streams.len(), "stream"),
            Holding::new(work_queues.len(), "work queue"),
        ];
        of_clients.into_iter().chain(settings.holdings()).filter(|holding| holding.count > 0).collect()
    }

    /// Takes constant time.
    pub fn memory(&self) -> StateMemory {
        // No `..`: a new part does not compile until it is counted here, or explained.
        let Self { cluster, routing, sessions, queues, delayed, seen: _, unloaded: _ } = self;
        StateMemory {
            sessions: sessions.heap_bytes()
                + routing.heap_bytes()
                + queues.feeds.heap_bytes()
                + cluster.births.heap_bytes()
                + cluster.settings.heap_bytes(),
            retained: routing.retained.heap_bytes() + delayed.heap_bytes(),
            on_disconnect: sessions.on_disconnect_bytes(),
        }
    }

    /// What persistent sessions, and retained and delayed messages, would take if they shared nothing.
    pub fn lasting_bytes(&self) -> usize {
        self.sessions.persistent_bytes() + self.routing.retained.heap_bytes() + self.delayed.heap_bytes()
    }

    /// What `owner` is charged for its sessions, subscriptions and wills, and its retained and delayed messages. A tenant
    /// is also charged for its user groups.
    pub fn charged_bytes(&self, owner: &Owner) -> usize {
        self.charges().of_owner(owner)
    }
}
