//! Keeps the registry of Sparkplug births in step with the flows that need it.

use crate::backlog::feeds::Feeds;
use crate::context::Context;
use crate::sessions::Sessions;
use crate::{BirthBatch, BirthOrigin, Cluster, Effect, Outcome, Unchanged};

pub(crate) struct BirthHandler<'a> {
    pub cluster: &'a mut Cluster,
    pub sessions: &'a Sessions,
    pub feeds: &'a Feeds,
    pub cx: &'a mut Context,
}

impl BirthHandler<'_> {
    /// `Command::Births`.
    pub(crate) fn record(&mut self, batch: &BirthBatch) -> Outcome {
        let is_tracked = match &batch.origin {
            BirthOrigin::Local { .. } => self.cluster.tracks_births(),
            BirthOrigin::Remote { flow, .. } => self.decodes_sparkplug(flow),
        };
        if !is_tracked {
            return Outcome::Unchanged(Unchanged::NotFound);
        }
        let state_budget_bytes = self.cluster.smallest_state_budget();
        let Cluster { births, nodes, .. } = &mut *self.cluster;
        let is_connected = |client: &str| self.sessions.owner(client, nodes).is_some();
        let revision =
            births.record(batch, state_budget_bytes, self.feeds.counters.next_offset, is_connected);
        self.cx.effects.push(Effect::Births { revision });
        Outcome::Counted(revision)
    }

    /// Drops the births that are no longer kept up to date, after a flow was changed or removed.
    pub(crate) fn flow_changed(&mut self, flow: &str) {
        if !self.cluster.tracks_births() {
            self.cluster.births.clear();
        } else if !self.decodes_sparkplug(flow) {
            self.cluster.births.remove_remote(flow);
        }
    }

    fn decodes_sparkplug(&self, flow: &str) -> bool {
        self.cluster.settings.flow(flow).is_some_and(|flow| flow.decodes_sparkplug())
    }
}
