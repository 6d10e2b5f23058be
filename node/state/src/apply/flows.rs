//! Applies the commands for the [queues of flows](crate::work_queues::flows).

use std::sync::Arc;

use mqtt::Message;

use super::subscribe::SubscriptionHandler;
use crate::context::Context;
use crate::limits::{FLOW_CHECKPOINT_BYTES_MAX, FLOW_DEAD_SHARE};
use crate::queues::Queues;
use crate::record::{Failure, FailureReason};
use crate::routing::Routing;
use crate::routing::sinks::Sink;
use crate::sessions::Sessions;
use crate::work_queues::WorkQueueConfig;
use crate::work_queues::flows::{FlowAction, FlowCommand, FlowLetter, flow_queue};
use crate::work_queues::queue::WorkQueue;
use crate::{CONSUMER_PREFIX, Cluster, ConsumerId, DropReason, Dropped, Effect, Outcome, Unchanged};

pub(crate) struct FlowHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

impl FlowHandler<'_> {
    pub(crate) fn apply(&mut self, command: &FlowCommand) -> Outcome {
        let FlowCommand { flow, max_bytes, action, dedup_window_ms, drops, finished, flow_id, placement } =
            command;
        if self.cluster.settings.flow(flow).is_none_or(|stored| stored.id != *flow_id) {
            return Outcome::Unchanged(Unchanged::NotFound);
        }
        let name = self.ensure_flow_queue(flow, *max_bytes);
        let clock_ms = self.cluster.clock_ms();
        let routing = &mut *self.routing;
        let feeds = &mut self.queues.feeds;
        let Some(queue) = routing.work_queues.get_mut(&name) else { return Outcome::Stale };
        match action {
            FlowAction::Route { filters } => {
                let sink = Sink::Queue(name);
                routing.index.remove_sink(&queue.config.filters, &sink);
                routing.index.add_sink(filters, &sink);
                queue.config = config(filters.clone(), *max_bytes);
                queue.options.dedup_window_ms = *dedup_window_ms;
                self.cx.effects.push(Effect::Declared);
                self.unsubscribe_flow_session(flow);
                Outcome::Ok
            }
            FlowAction::Enqueue { messages } | FlowAction::EnqueueRetained { messages } => {
                let bytes = messages.iter().map(|message| message.size_bytes()).sum();
                if self.cluster.is_out_of_disk(queue.feed)
                    || (queue.size().messages > 0 && queue.is_flow_queue_full(bytes, self.cluster))
                {
                    return Outcome::Unchanged(Unchanged::Full);
                }
                let is_current = |message: &&Arc<Message>| {
                    matches!(action, FlowAction::Enqueue { .. })
                        || routing
                            .retained
                            .get(message.topic(), clock_ms)
                            .is_some_and(|m| m.payload() == message.payload())
                };
                for message in messages.iter().filter(is_current) {
                    queue.append(&name, message, feeds);
                    feeds.commit(message, self.cluster, &mut self.cx.effects);
                }
                Outcome::Ok
            }
            FlowAction::Advance { feed, to } => {
                if queue.feed == *feed && !finished.is_empty() {
                    finished.iter().for_each(|range| queue.finish_ahead(range.clone()));
                    feeds.note_release();
                }
                let before = queue.totals.acknowledged;
                if queue.feed == *feed && queue.advance(*to, self.cluster) {
                    feeds.note_release();
                    if *drops {
                        let count = std::mem::replace(&mut queue.totals.acknowledged, before) - before;
                        queue.flow.dropped += count;
                        let (consumer, reason) = (ConsumerId::WorkQueue(name), DropReason::QueueFull);
                        self.cx.effects.push(Effect::Dropped(Dropped {
                            consumer,
                            reason,
                            count,
                            topic: None,
                        }));
                    }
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
                    feeds.commit(message, self.cluster, &mut self.cx.effects);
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
            FlowAction::Move => match placement {
                Some(placement) if self.cluster.can_move_flows() && placement.is_in_force(self.cluster) => {
                    queue.placement = Some(Box::new(*placement));
                    // Wakes the old reader and the new one.
                    self.cx.effects.push(Effect::Declared);
                    Outcome::Ok
                }
                _ => Outcome::Stale,
            },
        }
    }

    fn ensure_flow_queue(&mut self, flow: &str, max_bytes: u64) -> Arc<str> {
        let name = flow_queue(flow);
        if self.routing.work_queues.get(&name).is_none() {
            let queue = WorkQueue::new(config(Vec::new(), max_bytes), &mut self.queues.feeds);
            self.routing.work_queues.insert(Arc::clone(&name), queue);
            self.cx.effects.push(Effect::Declared);
        }
        name
    }

    fn unsubscribe_flow_session(&mut self, flow: &str) {
        let client = format!("{CONSUMER_PREFIX}{flow}");
        let Some(session) = self.sessions.session(&client) else { return };
        let filters: Vec<Box<str>> =
            session.subs().iter().map(|(filter, _)| filter.as_str().into()).collect();
        if !filters.is_empty() {
            let Self { cluster, routing, sessions, queues, cx } = self;
            SubscriptionHandler { cluster, routing, sessions, queues, cx }
                .remove_subscriptions(&client, &filters);
        }
    }

    /// Notes which flows an older release has run. Called once, when the cluster reaches the level.
    pub(crate) fn adopt_flows(&mut self) {
        for (flow, _) in self.cluster.settings.flows(None, usize::MAX) {
            if self.sessions.session(&format!("{CONSUMER_PREFIX}{flow}")).is_some() {
                // The first `Route` sets the limit.
                let name = self.ensure_flow_queue(&flow, u64::MAX);
                if let Some(queue) = self.routing.work_queues.get_mut(&name) {
                    queue.flow.predates_queues = true;
                }
            }
        }
    }

    /// Discards the queue of a flow that was removed, and accounts for what it had.
    pub(crate) fn remove_flow_queue(&mut self, flow: &str) {
        let name = flow_queue(flow);
        let Some(queue) = self.routing.work_queues.freeze(&name) else { return };
        self.routing.index.remove_sink(&queue.config.filters, &Sink::Queue(Arc::clone(&name)));
        self.routing.work_queues.remove(&name);
        self.queues.feeds.note_release();
        self.cx.effects.push(Effect::Undeclared { feed: queue.feed });
        let count = (queue.size() + queue.dead.size()).messages;
        if count > 0 {
            let (consumer, reason) = (ConsumerId::WorkQueue(name), DropReason::Purged);
            self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
        }
    }
}

fn config(filters: Vec<Box<str>>, max_bytes: u64) -> Arc<WorkQueueConfig> {
    Arc::new(WorkQueueConfig { max_bytes: Some(max_bytes), ..WorkQueueConfig::new(filters) })
}
