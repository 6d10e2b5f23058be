//! Turns the state of a backup into the first state of a new cluster.

use std::sync::Arc;

use crate::cluster::nodes::Nodes;
use crate::cluster::wall_clocks::WallClocks;
use crate::context::Context;
use crate::limits::{NodeLimits, QueueLimits};
use crate::{ArchiveState, Effect, FEATURE_LEVEL, Record, State};

/// No limits: wills that are queued during a restore must not push out other messages.
const UNBOUNDED: NodeLimits = NodeLimits {
    subscriptions_per_client: u32::MAX,
    retained_messages: u32::MAX,
    retained_bytes: u64::MAX,
    queue: QueueLimits::UNLIMITED,
};

/// More messages than a stream is assumed to have lost at the end of its archive.
const UNARCHIVED_OFFSETS_MAX: u64 = 1_000_000_000;

/// How a new cluster relates to the one whose state it begins with.
#[derive(Clone, Debug)]
pub struct Succession {
    /// The Raft cluster ID of that cluster, if it is known.
    pub ancestor: Option<String>,
    pub is_drill: bool,
    /// The state includes everything that the ancestor ever acknowledged, as after a handover.
    pub is_complete: bool,
}

impl State {
    /// Turns this state, read from a backup that was made `away_ms` ago, into one that a new cluster can
    /// begin with, as if all nodes had died now. The nodes are removed, with their routes, claims and clean
    /// sessions. Wills of connected clients are published, or their delay begins.
    ///
    /// The clock advances by `away_ms`, so that messages and bans expire on time. Sessions expire that much
    /// later: their clients could not come back meanwhile.
    ///
    /// Returns the wills that must be added to the message store.
    pub fn prepare_for_new_cluster(&mut self, away_ms: u64) -> Vec<Arc<Record>> {
        let mut records = Vec::new();
        // Other effects are ignored: there is no node to carry them out.
        let mut cx = Context { limits: UNBOUNDED, ..Context::default() };
        self.queues.feeds.id_seed.fork();
        self.queues.feeds.fencing_tokens.skip(away_ms);
        self.cluster.skip_downtime(away_ms);
        self.queues.set_clock(&self.cluster);
        self.node_handler(&mut cx).end_all_epochs();
        self.routing.work_queues.tick(&self.cluster, usize::MAX, &mut cx.effects);
        let routes: Vec<Arc<str>> =
            self.routing.routes.table().sorted().map(|(filter, _)| filter.clone()).collect();
        for filter in routes {
            self.routing.sweep_routes(&mut self.cluster.nodes, &filter);
        }
        let clients: Vec<Arc<str>> =
            self.sessions.claims().sorted().map(|(client, _)| client.clone()).collect();
        for client in clients {
            self.sessions.update(&client, |session| {
                session.postpone(away_ms);
                session.queue.skip_packet_ids();
            });
            self.claim_handler(&mut cx).sweep(&client);
            records.extend(cx.effects.drain(..).filter_map(Effect::into_record));
        }
        self.routing.shared.release_ended(&mut self.queues.feeds, &mut cx.effects);
        self.cluster.nodes = Nodes::default();
        self.cluster.state_budgets.clear();
        self.cluster.credit = crate::StateCredit::default();
        self.cluster.settings.groups.retry_starved();
        self.cluster.rebalance = None;
        let skipped_offsets = self.cluster.archive.skipped_offsets.clone();
        self.cluster.archive = ArchiveState { skipped_offsets, ..ArchiveState::default() };
        self.cluster.identity.forget_archive();
        self.cluster.calendar.forget_clocks();
        self.cluster.clock.wall_clocks = WallClocks::default();
        records
    }

    /// Gives a [prepared](Self::prepare_for_new_cluster) state the identity of the new cluster. A successor keeps the ID
    /// by which other brokers know its ancestor. A drill gets its own, so that it cannot take over the ancestor's sessions.
    pub fn succeed(&mut self, succession: Succession) {
        let Succession { ancestor, is_drill, is_complete } = succession;
        // Older levels cannot store the identity. The founder is the only member, and would raise the level anyway.
        self.raise(FEATURE_LEVEL, &mut Context { limits: UNBOUNDED, ..Context::default() });
        let identity = &mut self.cluster.identity;
        if is_drill {
            identity.is_drill = true;
            identity.inherited_id = None;
        } else if identity.inherited_id.is_none() {
            identity.inherited_id = ancestor.map(Arc::from);
        }
        if is_complete {
            return;
        }
        let clients: Vec<Arc<str>> =
            self.sessions.claims().sorted().map(|(client, _)| client.clone()).collect();
        for client in clients {
            self.sessions.update(&client, |session| session.doubt_receipts());
        }
    }

    /// Continues every stream at the date in microseconds, beyond any offset that the original cluster or an earlier
    /// restore has issued. That stays below 2^53, where JavaScript's numbers are exact.
    pub fn skip_stream_offsets(&mut self, date_ms: u64) {
        let by_date = date_ms.saturating_mul(1_000);
        let before = std::mem::take(&mut self.cluster.archive.skipped_offsets);
        let skipped = std::sync::Arc::make_mut(&mut self.cluster.archive.skipped_offsets);
        for (name, stream) in self.routing.streams.clone().iter() {
            let ranges =
                skipped.entry(stream.feed).or_insert(before.get(&stream.feed).cloned().unwrap_or_default());
            let end = stream.offsets().end;
            // An earlier restore may have had a clock that was ahead.
            let next = if by_date > end { by_date } else { end + UNARCHIVED_OFFSETS_MAX };
            ranges.push(end..next);
            self.routing.streams.update(name, |stream| stream.skip_to(next));
        }
    }

    /// Replaces the definition of every flow of a restored state.
    pub fn rewrite_flows(&mut self, rewrite: impl Fn(&str) -> String) {
        for (name, flow) in self.cluster.settings.flows(None, usize::MAX) {
            self.cluster.settings.flows.put(name, crate::Flow { text: rewrite(&flow.text).into(), ..flow });
        }
    }

    /// See [`ArchiveState::owner`].
    pub fn set_archive_owner(&mut self, owner: String) {
        self.cluster.archive.owner = Some(owner);
    }
}
