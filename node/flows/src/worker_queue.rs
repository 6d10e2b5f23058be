//! Where the messages of a flow wait, and what flows need of the cluster.

use std::sync::Arc;

use accounting::Owner;
use futures::future::{BoxFuture, pending, ready};
use mqtt::Message;
use state::FlowLetter;

use super::{Arrival, Backlog, BirthStore, Claim, Contention, Waiting};

/// A queue that one worker reads. The worker may drop any of these futures.
pub trait WorkerQueue: Send {
    /// Makes the queue take messages although nobody reads them, because the flow is paused.
    fn begin(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Waits for the next messages, oldest first: at least one, and at most `max` of about `max_bytes`. Returns each once.
    /// `None`: as [`Self::lost`].
    fn next(&mut self, max: usize, max_bytes: usize) -> BoxFuture<'_, Option<Vec<Waiting>>>;

    /// A hint that [`Self::next`] will soon be called with these arguments.
    fn prefetch(&mut self, _max: usize, _max_bytes: usize) {}

    /// Of the messages that [`Self::next`] has returned and that are not done yet, the first `count` are done now.
    fn done(&mut self, count: usize) -> BoxFuture<'_, ()>;

    /// The messages at these sorted offsets among those have finished out of order. [`Self::done`] still counts them.
    fn done_early(&mut self, _offsets: &[usize]) {}

    /// Waits until all that is [done](Self::done) is recorded, if that happens in the background.
    fn flush(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Completes when the messages that are not done belong to another node. The worker forgets them then.
    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }
}

/// How much waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub messages: u64,
    pub bytes: u64,
    pub oldest_at_ms: Option<u64>,
}

/// What a flow wants of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    /// See [`state::Flow::id`].
    pub flow_id: u64,
    /// Publishes that match these go to its queue. Empty unless its guarantee is `cluster`.
    pub filters: Vec<Box<str>>,
    /// Flows with the same text here are read by the same node.
    pub affinity: Option<String>,
    pub policy: QueuePolicy,
}

/// See the fields of [`Definition`](crate::Definition).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueuePolicy {
    pub drops_oldest: bool,
    /// The target keeps retained messages, so the last one of each topic must reach it.
    pub mirrors_retained: bool,
    pub dedup_window_ms: Option<u64>,
}

/// The queues of flows in the cluster. Errors are temporary, and say why.
///
/// The workers of a removed flow outlive it for a moment. They pass its [ID](state::Flow::id), so that they neither read nor
/// write the queue of its namesake.
pub trait Cluster: Send + Sync {
    /// Called by each node with each definition that it understands.
    fn route(&self, flow: &str, routing: Routing);

    /// Reads the queue of a flow. Each node does so at the same time, and one of them gets the messages.
    fn open(&self, flow: &str, flow_id: u64) -> Box<dyn WorkerQueue>;

    /// Whether anything waits in the queue. It may, whatever the guarantee is now.
    fn has_backlog(&self, flow: &str) -> bool;

    /// The backlog, with that of a site's urgent flow. `None`: this node does not read the queue, or has no lease.
    fn backlog_if_reader(&self, _flow: &str) -> Option<Backlog> {
        None
    }

    /// Whether the cluster is a drill, whose paused flows must not connect anywhere.
    fn is_drill(&self) -> bool {
        false
    }

    /// How many messages the queue has lost to its limits since the last call. Each loss is counted by one node.
    fn dropped(&self, flow: &str) -> u64;

    /// The right to read another system for a flow. Each node asks for it, and one of them has it.
    fn claim(&self, flow: &str, flow_id: u64) -> Box<dyn Claim>;

    /// The flow was removed. Called by each node.
    fn close(&self, flow: &str);

    /// False while a session of a release without queues is still subscribed for some flow. What such a session
    /// receives cannot be filtered, and must not be overtaken by what is appended to the queue.
    fn has_queues(&self) -> bool;

    /// Whether a message received at `at_ms` predates row IDs by array element. The answer is the same on every node.
    fn has_sequential_row_ids(&self, flow: &str, at_ms: u64) -> bool;

    /// Appends all of these messages to the queue, or none.
    fn enqueue(
        &self,
        flow: &str,
        flow_id: u64,
        messages: Vec<Arc<Message>>,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Stores dead letters, in order, and returns for how many of the last there was no room. `contention`: what
    /// to assume besides that in the backlog; `None`: the flow's publishers cannot be refused, so none of them may exceed the limit.
    fn bury(
        &self,
        flow: &str,
        flow_id: u64,
        letters: Vec<FlowLetter>,
        contention: Option<Contention>,
    ) -> BoxFuture<'static, Result<u64, String>>;

    /// `None`: it records no Sparkplug births.
    fn births(&self) -> Option<Arc<dyn BirthStore>> {
        None
    }

    /// The user behind a client ID that has a connection or a session.
    fn user_of(&self, client: &str) -> Option<Arc<str>>;

    /// Whether the dead letters of any flow are at their limit. Cheap enough for every publish.
    fn has_full_dead_letters(&self) -> bool;

    /// The [offender](crate::DeadLetterShares) that a message is charged to, while the dead letters are at their limit.
    fn offender(&self, _flow: &str, _arrival: &Arrival) -> Option<Owner> {
        None
    }

    /// The offender as which a client may not publish to a flow with the guarantee `cluster`.
    fn suspended(&self, flow: &str, topic: &str, client: &str, user: Option<&str>) -> Option<Owner>;
}
