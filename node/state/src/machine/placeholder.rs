//! What stands in for the state while a node loads a snapshot, so that the old state can be freed first.

use std::sync::Arc;

use crate::{QueueMemory, State};

impl State {
    /// A copy without sessions, routes, queues, and retained and delayed messages. Nodes, settings, streams, work
    /// queues and [`Self::counts`] keep their values, so access control and metrics are stale, but never empty.
    ///
    /// It must not be frozen, and nothing may be applied to it.
    pub fn placeholder(&self, queue_memory: Arc<QueueMemory>) -> Self {
        let mut placeholder = Self::new(queue_memory);
        placeholder.cluster = self.cluster.clone();
        placeholder.routing.streams = self.routing.streams.clone();
        placeholder.routing.work_queues = self.routing.work_queues.clone();
        placeholder.sessions.last_incarnation = self.sessions.last_incarnation;
        placeholder.queues.feeds.counters = self.queues.feeds.counters;
        placeholder.queues.feeds.erasures = self.queues.feeds.erasures;
        placeholder.seen = self.seen;
        placeholder.unloaded = Some(self.counts());
        placeholder
    }

    /// Whether this is a [`Self::placeholder`], in which the absence of a session or message means nothing.
    pub fn is_placeholder(&self) -> bool {
        self.unloaded.is_some()
    }
}
