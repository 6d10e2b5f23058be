//! The queues of flows. Each is a work queue named `flow:NAME` that has no workers: one node reads it in order.
//!
//! It has the backlog of a flow with the guarantee `cluster`, and for any flow its dead letters, what was redriven or
//! handed over by a node, and the checkpoint of its source. It is created on demand, and removed with the flow.

use std::borrow::Cow;
use std::sync::Arc;

use mqtt::{Message, tenant};
use serde::{Deserialize, Serialize};

use super::queue::WorkQueue;
use crate::limits::FLOW_DEAD_SHARE;
use crate::{Cluster, Epoch, FeedId, NodeId, Size};

/// No name that an operator can declare has a colon.
const PREFIX: &str = "flow:";

/// The tenant's prefix, which may be empty, and the local name.
fn split_namespace(name: &str) -> (&str, &str) {
    name.split_at(tenant::split_name(name).map_or(0, |(_, local)| name.len() - local.len()))
}

/// The name of a flow's queue, which belongs to the flow's tenant.
pub fn flow_queue(flow: &str) -> Arc<str> {
    let (namespace, local) = split_namespace(flow);
    [namespace, PREFIX, local].concat().into()
}

/// The flow that a queue belongs to; `None`: it is an ordinary work queue.
pub fn flow_of_queue(queue: &str) -> Option<Cow<'_, str>> {
    let (namespace, local) = split_namespace(queue);
    let flow = local.strip_prefix(PREFIX)?;
    Some(if namespace.is_empty() { flow.into() } else { [namespace, flow].concat().into() })
}

/// What only the queue of a flow has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowState {
    /// Where its source stands. Opaque to the state.
    pub checkpoint: Option<Arc<str>>,
    /// The flow had a session when the cluster reached [`V0_1_THIRD`](crate::release::V0_1_THIRD).
    pub predates_queues: bool,
    /// Messages at QoS 0 that found the queue full, and those that made room for newer ones.
    pub dropped: u64,
}

/// The node that a stalled reader has handed its flow to. It overrides the default while that epoch is up and not draining.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowPlacement {
    pub node: NodeId,
    pub epoch: Epoch,
    /// The number of recent moves that were made without evidence against the previous node.
    pub trials: u32,
    /// When the flow was moved, by the replicated clock.
    pub moved_ms: u64,
}

impl FlowPlacement {
    pub fn is_in_force(&self, cluster: &Cluster) -> bool {
        cluster.is_live(self.node, self.epoch) && cluster.draining(self.node).is_none()
    }
}

/// A message that a flow has given up on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowLetter {
    pub message: Arc<Message>,
    /// When it was published, milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    pub attempts: u32,
}

/// Void unless the flow exists with this ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowCommand {
    pub flow: Arc<str>,
    /// The limit of the queue, as the origin has configured it. For `Bury`, it is raised by what is exempt.
    pub max_bytes: u64,
    pub action: FlowAction,
    /// For `Route`: the deduplication window of the queue.
    #[serde(skip)]
    pub dedup_window_ms: Option<u64>,
    /// For `Advance`: the messages were not sent, and count as dropped.
    #[serde(skip)]
    pub drops: bool,
    /// The later ranges that an `Advance` finishes too.
    #[serde(skip)]
    pub finished: Vec<std::ops::Range<Size>>,
    /// For `Move`: the new reader.
    #[serde(skip)]
    pub placement: Option<FlowPlacement>,
    /// The proposer may still be running a removed flow of this name. See [`Flow::id`](crate::Flow::id).
    #[serde(skip)]
    pub flow_id: u64,
}

impl FlowCommand {
    pub fn new(flow: Arc<str>, flow_id: u64, max_bytes: u64, action: FlowAction) -> Self {
        Self {
            flow,
            max_bytes,
            action,
            dedup_window_ms: None,
            drops: false,
            finished: Vec::new(),
            placement: None,
            flow_id,
        }
    }
}

/// New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlowAction {
    /// The queue takes the publishes that match these filters. The session that had the backlog in older releases
    /// loses its subscriptions in the same step, so that each publish goes to exactly one of the two.
    Route {
        filters: Vec<Box<str>>,
    },
    /// Appends all of these, or none if there is no room.
    Enqueue {
        messages: Vec<Arc<Message>>,
    },
    /// Like `Enqueue`, but skips retained messages that have since been replaced or deleted.
    EnqueueRetained {
        messages: Vec<Arc<Message>>,
    },
    /// Everything before this place is done.
    Advance {
        feed: FeedId,
        to: Size,
    },
    /// Keeps dead letters while there is room, and counts those kept.
    Bury {
        letters: Vec<FlowLetter>,
    },
    Checkpoint {
        checkpoint: Arc<str>,
    },
    /// Sets [`FlowCommand::placement`], which also keeps this variant from older releases.
    Move,
}

impl WorkQueue {
    /// Dead letters beyond their share do not count, or one publisher's would keep out the messages of all others.
    pub(crate) fn is_flow_queue_full(&self, size_bytes: usize, cluster: &Cluster) -> bool {
        let max_bytes = self.config.max_bytes.filter(|_| cluster.lets_dead_letters_overflow());
        let share = max_bytes.map_or(u64::MAX, |max| max / FLOW_DEAD_SHARE);
        self.is_full_with(size_bytes, self.dead.size().bytes.min(share))
    }
}
