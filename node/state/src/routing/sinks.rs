//! Hands published messages to streams and work queues.

use std::sync::Arc;

use mqtt::{Message, QoS};
use serde::{Deserialize, Serialize};

use super::Routing;
use super::dedup::Candidate;
use crate::apply::publish::{PublishHandler, Source};
use crate::quotas::backlog::SinkRoom;
use crate::{CONSUMER_PREFIX, Cluster, ConsumerId, DropReason, Dropped, Effect, flow_of_queue};

/// Takes every message that matches one of its filters, at any QoS and without a subscriber.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Sink {
    Stream(Arc<str>),
    Queue(Arc<str>),
}

impl Sink {
    /// The name of the queue, if it is a flow's.
    fn flow_queue(&self) -> Option<&Arc<str>> {
        match self {
            Self::Queue(name) => flow_of_queue(name).map(|_| name),
            Self::Stream(_) => None,
        }
    }

    /// A flow takes neither its own messages nor those that its condition rejects.
    pub(super) fn takes(&self, publisher: &str, skipped: &[Arc<str>]) -> bool {
        self.flow_queue().is_none_or(|name| {
            flow_of_queue(name) != publisher.strip_prefix(CONSUMER_PREFIX) && !skipped.contains(name)
        })
    }
}

impl Routing {
    #[inline]
    pub(crate) fn has_sinks(&self) -> bool {
        !self.streams.is_empty() || !self.work_queues.is_empty()
    }

    /// Whether a sink has no room for a message.
    pub(crate) fn is_full(&self, sink: &Sink, size_bytes: usize, cluster: &Cluster) -> bool {
        match sink {
            Sink::Stream(name) => {
                cluster.is_store_full()
                    || (cluster.restricts_storage()
                        && self
                            .streams
                            .get(name)
                            .is_some_and(|stream| cluster.is_feed_over_share(stream.feed)))
            }
            Sink::Queue(name) => self.work_queues.get(name).is_some_and(|queue| {
                cluster.is_out_of_disk(queue.feed)
                    || match sink.flow_queue() {
                        Some(_) => queue.is_flow_queue_full(size_bytes, cluster),
                        None => queue.is_full(size_bytes) || self.work_queues.is_out_of_keys(queue, cluster),
                    }
            }),
        }
    }

    fn is_closed(&self, sink: &Sink, cluster: &Cluster) -> bool {
        let feed = match sink {
            Sink::Stream(name) => self.streams.get(name).map(|stream| stream.feed),
            Sink::Queue(name) => self.work_queues.get(name).map(|queue| queue.feed),
        };
        feed.is_some_and(|feed| cluster.is_feed_closed(feed))
    }
}

impl PublishHandler<'_> {
    /// Tells the origin which flows it must not queue the message for on its own disk.
    pub(crate) fn name_flow_queues(&mut self, message: &Message) {
        let sinks = self.routing.index.search(&message.topic).sinks();
        let queues: Vec<_> = sinks.iter().filter_map(Sink::flow_queue).cloned().collect();
        if !queues.is_empty() {
            self.cx.effects.push(Effect::Routed { queues });
        }
    }

    /// Appends the message to its sinks, and returns how many have taken it, now or as an earlier duplicate.
    ///
    /// What could be refused has been. Of the rest, a full sink takes messages that have been acknowledged, and drops
    /// those at QoS 0. It takes the broker's own until the disk budget closes it.
    pub(crate) fn append_to_sinks(&mut self, message: &Message, user: Option<&str>, source: Source) -> u32 {
        let Self { cluster, routing, queues, cx, skipped, .. } = self;
        let (size_bytes, mut taken, mut room) = (message.size_bytes(), 0, SinkRoom::default());
        let candidate = Candidate::new(message.borrow(), user, cluster);
        for sink in routing.index.search(&message.topic).sinks_taking(&message.publisher, skipped) {
            let key = routing.dedup_key(&sink, &candidate);
            if let Some(key) = key.filter(|key| routing.dedup.contains(*key, cluster)) {
                routing.dedup.count_duplicate(key);
                taken += 1;
                continue;
            }
            if (message.qos == QoS::AtMostOnce
                && (routing.is_full(&sink, size_bytes, cluster)
                    || !room.try_take(&sink, size_bytes, routing, cluster, &mut cx.effects)))
                || (source == Source::Broker && routing.is_closed(&sink, cluster))
            {
                if let Some(queue) = sink.flow_queue().and_then(|name| routing.work_queues.get_mut(name)) {
                    queue.flow.dropped += 1;
                }
                let (reason, topic) = (DropReason::QueueFull, Some(message.topic.clone()));
                cx.effects.push(Effect::Dropped(Dropped { consumer: sink.into(), reason, count: 1, topic }));
                continue;
            }
            taken += 1;
            if let Some(key) = key {
                routing.dedup.record(&sink, key, cluster);
            }
            match &sink {
                Sink::Stream(name) => routing.streams.append(name, size_bytes, &mut queues.feeds),
                Sink::Queue(name) => {
                    let Some(queue) = routing.work_queues.get_mut(name) else { continue };
                    queue.append(name, message, &mut queues.feeds);
                    queue.assign(name, cluster, &mut cx.effects);
                }
            }
        }
        taken
    }
}

impl From<Sink> for ConsumerId {
    fn from(sink: Sink) -> Self {
        match sink {
            Sink::Stream(name) => Self::Stream(name),
            Sink::Queue(name) => Self::WorkQueue(name),
        }
    }
}
