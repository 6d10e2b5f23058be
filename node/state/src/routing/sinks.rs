//! Streams and work queues as the destinations of a publish.

use std::sync::Arc;

use accounting::Owner;
use mqtt::Message;
use mqtt::tenant::split_name;
use serde::{Deserialize, Serialize};
use site_link::{Scope, stable_hash};

use super::Routing;
use crate::{CONSUMER_PREFIX, Cluster, ConsumerId, flow_of_queue};

/// Takes every message that matches one of its filters, at any QoS and without a subscriber.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Sink {
    Stream(Arc<str>),
    Queue(Arc<str>),
}

impl Sink {
    pub(crate) fn tenant(&self) -> Option<&str> {
        let (Self::Stream(name) | Self::Queue(name)) = self;
        split_name(name).map(|(tenant, _)| tenant)
    }

    /// The owner that its messages are charged to.
    pub(crate) fn owner(&self) -> Owner {
        match self {
            Self::Stream(name) => Owner::Stream(Arc::clone(name)),
            Self::Queue(name) => match flow_of_queue(name) {
                Some(flow) => Owner::Flow(flow.into()),
                None => Owner::Queue(Arc::clone(name)),
            },
        }
    }

    /// As the last of [`Publish::skipped`](crate::Publish::skipped): every stream, and every work queue but those of flows.
    pub const ALL_DECLARED: &str = "*";

    /// The name of the queue, if it is a flow's.
    pub(crate) fn flow_queue(&self) -> Option<&Arc<str>> {
        match self {
            Self::Queue(name) => flow_of_queue(name).map(|_| name),
            Self::Stream(_) => None,
        }
    }

    /// A flow takes neither its own messages nor those that its condition rejects.
    pub(crate) fn takes(&self, publisher: &str, skipped: &[Arc<str>]) -> bool {
        match self.flow_queue() {
            Some(name) => {
                flow_of_queue(name).as_deref() != publisher.strip_prefix(CONSUMER_PREFIX)
                    && !skipped.contains(name)
            }
            None => skipped.last().is_none_or(|name| &**name != Self::ALL_DECLARED),
        }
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

    /// The scopes of a message: its topic, and its key in each ordered work queue.
    pub(crate) fn order_scopes(&self, message: &Message) -> Vec<Scope> {
        let scope = |queue: &str, key: &str| {
            let hash = stable_hash([queue.as_bytes(), b"\0", key.as_bytes()]);
            (hash ^ (hash >> 32)) as Scope
        };
        let keys = self.index.search(message.topic()).sinks().into_iter().filter_map(|sink| {
            let Sink::Queue(name) = sink else { return None };
            Some(scope(&name, &self.work_queues.get(&name)?.options.order_by?.of(&name, message)))
        });
        keys.chain([scope("", message.topic())]).collect()
    }

    pub(crate) fn is_closed(&self, sink: &Sink, cluster: &Cluster) -> bool {
        self.feed_of(sink).is_some_and(|feed| cluster.is_feed_closed(feed))
    }

    pub(crate) fn feed_of(&self, sink: &Sink) -> Option<crate::FeedId> {
        match sink {
            Sink::Stream(name) => self.streams.get(name).map(|stream| stream.feed),
            Sink::Queue(name) => self.work_queues.get(name).map(|queue| queue.feed),
        }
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
