//! The queues of flows. Each is a work queue named `flow:NAME` that has no workers: one node reads it in order.
//!
//! It has the backlog of a flow with the guarantee `cluster`, and for any flow its dead letters, what was redriven or
//! handed over by a node, and the checkpoint of its source. It is created on demand, and removed with the flow.

use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};

use super::WorkQueueConfig;
use super::dead::{Failure, FailureReason};
use super::queue::WorkQueue;
use crate::context::Context;
use crate::limits::{FLOW_CHECKPOINT_BYTES_MAX, FLOW_DEAD_SHARE};
use crate::routing::sinks::Sink;
use crate::{
    CONSUMER_PREFIX, Cluster, ConsumerId, DropReason, Dropped, Effect, FeedId, Outcome, Size, State,
    Unchanged,
};

/// No name that an operator can declare has a colon.
const PREFIX: &str = "flow:";

/// The name of a flow's queue.
pub fn flow_queue(flow: &str) -> Arc<str> {
    format!("{PREFIX}{flow}").into()
}

/// The flow that a queue belongs to; `None`: it is an ordinary work queue.
pub fn flow_of_queue(queue: &str) -> Option<&str> {
    queue.strip_prefix(PREFIX)
}

/// What only the queue of a flow has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowState {
    /// Where its source stands. Opaque to the state.
    pub checkpoint: Option<Arc<str>>,
    /// The flow had a session when the cluster reached [`V0_1_THIRD`](crate::release::V0_1_THIRD).
    pub predates_queues: bool,
    /// Messages at QoS 0 that found the queue full.
    pub dropped: u64,
}

/// A message that a flow has given up on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowLetter {
    pub message: Arc<Message>,
    /// When it was published, milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    pub attempts: u32,
}

/// Void unless the flow exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowCommand {
    pub flow: Arc<str>,
    /// The limit of the queue, as the origin has configured it. For `Bury`, it is raised by what is exempt.
    pub max_bytes: u64,
    pub action: FlowAction,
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
}

impl WorkQueue {
    /// Dead letters beyond their share do not count, or one publisher's would keep out the messages of all others.
    pub(crate) fn is_flow_queue_full(&self, size_bytes: usize, cluster: &Cluster) -> bool {
        let max_bytes = self.config.max_bytes.filter(|_| cluster.lets_dead_letters_overflow());
        let share = max_bytes.map_or(u64::MAX, |max| max / FLOW_DEAD_SHARE);
        self.is_full_with(size_bytes, self.dead.size().bytes.min(share))
    }
}

impl State {
    /// Whether the disk budget has no more room for a flow.
    pub fn is_flow_out_of_disk(&self, flow: &str) -> bool {
        let queue = self.routing.work_queues.get(&flow_queue(flow));
        queue.is_some_and(|queue| self.cluster.is_out_of_disk(queue.feed))
    }

    pub(crate) fn flow_command(&mut self, command: &FlowCommand, cx: &mut Context) -> Outcome {
        let FlowCommand { flow, max_bytes, action } = command;
        if self.cluster.settings.flow(flow).is_none() {
            return Outcome::Unchanged(Unchanged::NotFound);
        }
        let name = self.ensure_flow_queue(flow, *max_bytes, cx);
        let clock_ms = self.cluster.clock_ms();
        let (routing, feeds) = (&mut self.routing, &mut self.queues.feeds);
        let Some(queue) = routing.work_queues.get_mut(&name) else { return Outcome::Stale };
        match action {
            FlowAction::Route { filters } => {
                let sink = Sink::Queue(name);
                routing.index.remove_sink(&queue.config.filters, &sink);
                routing.index.add_sink(filters, &sink);
                queue.config = config(filters.clone(), *max_bytes);
                cx.effects.push(Effect::Declared);
                self.unsubscribe_flow_session(flow, cx);
                Outcome::Ok
            }
            FlowAction::Enqueue { messages } | FlowAction::EnqueueRetained { messages } => {
                let bytes = messages.iter().map(|message| message.size_bytes()).sum();
                if self.cluster.is_out_of_disk(queue.feed)
                    || (queue.size().messages > 0 && queue.is_flow_queue_full(bytes, &self.cluster))
                {
                    return Outcome::Unchanged(Unchanged::Full);
                }
                let is_current = |message: &&Arc<Message>| {
                    matches!(action, FlowAction::Enqueue { .. })
                        || routing
                            .retained
                            .get(&message.topic, clock_ms)
                            .is_some_and(|m| m.payload == message.payload)
                };
                for message in messages.iter().filter(is_current) {
                    queue.append(&name, message, feeds);
                    feeds.commit(message, clock_ms, &mut cx.effects);
                }
                Outcome::Ok
            }
            FlowAction::Advance { feed, to } => {
                if queue.feed == *feed && queue.advance(*to) {
                    feeds.note_release();
                }
                Outcome::Ok
            }
            // Not subject to the disk budget: the backlog that exhausts it must be able to drain past a bad message.
            FlowAction::Bury { letters } => {
                let mut kept = 0;
                for FlowLetter { message, timestamp_ms, attempts } in letters {
                    if queue.dead.size().bytes >= max_bytes / FLOW_DEAD_SHARE {
                        break;
                    }
                    let (job, reason) = (queue.totals.dead_lettered, FailureReason::Flow);
                    let failure = Failure { job, enqueued_ms: *timestamp_ms, attempts: *attempts, reason };
                    queue.dead.append(message.size_bytes(), failure, feeds);
                    feeds.commit(message, clock_ms, &mut cx.effects);
                    queue.totals.dead_lettered += 1;
                    kept += 1;
                }
                Outcome::Counted(kept)
            }
            FlowAction::Checkpoint { checkpoint } if checkpoint.len() > FLOW_CHECKPOINT_BYTES_MAX => {
                Outcome::Unchanged(Unchanged::Full)
            }
            FlowAction::Checkpoint { checkpoint } => {
                queue.flow.checkpoint = Some(Arc::clone(checkpoint));
                Outcome::Ok
            }
        }
    }

    fn ensure_flow_queue(&mut self, flow: &str, max_bytes: u64, cx: &mut Context) -> Arc<str> {
        let name = flow_queue(flow);
        if self.routing.work_queues.get(&name).is_none() {
            let queue = WorkQueue::new(config(Vec::new(), max_bytes), &mut self.queues.feeds);
            self.routing.work_queues.insert(Arc::clone(&name), queue);
            cx.effects.push(Effect::Declared);
        }
        name
    }

    fn unsubscribe_flow_session(&mut self, flow: &str, cx: &mut Context) {
        let client = format!("{CONSUMER_PREFIX}{flow}");
        let filters: Vec<_> = self.sessions().subscriptions(&client).into_iter().map(|s| s.filter).collect();
        if !filters.is_empty() {
            self.subscription_handler(cx).remove_subscriptions(&client, &filters);
        }
    }

    /// Notes which flows an older release has run. Called once, when the cluster reaches the level.
    pub(crate) fn adopt_flows(&mut self, cx: &mut Context) {
        for (flow, _) in self.cluster.settings.flows(None, usize::MAX) {
            if self.sessions.session(&format!("{CONSUMER_PREFIX}{flow}")).is_some() {
                // The first `Route` sets the limit.
                let name = self.ensure_flow_queue(&flow, u64::MAX, cx);
                if let Some(queue) = self.routing.work_queues.get_mut(&name) {
                    queue.flow.predates_queues = true;
                }
            }
        }
    }

    /// Discards the queue of a flow that was removed, and accounts for what it had.
    pub(crate) fn remove_flow_queue(&mut self, flow: &str, cx: &mut Context) {
        let name = flow_queue(flow);
        let Some(queue) = self.routing.work_queues.freeze(&name) else { return };
        self.routing.index.remove_sink(&queue.config.filters, &Sink::Queue(Arc::clone(&name)));
        self.routing.work_queues.remove(&name);
        self.queues.feeds.note_release();
        cx.effects.push(Effect::Undeclared { feed: queue.feed });
        let count = (queue.size() + queue.dead.size()).messages;
        if count > 0 {
            let (consumer, reason) = (ConsumerId::WorkQueue(name), DropReason::Purged);
            cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
        }
    }
}

fn config(filters: Vec<Box<str>>, max_bytes: u64) -> Arc<WorkQueueConfig> {
    Arc::new(WorkQueueConfig { max_bytes: Some(max_bytes), ..WorkQueueConfig::new(filters) })
}
