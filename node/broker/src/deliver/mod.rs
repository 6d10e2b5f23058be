//! Delivery to the clients of this node. The [`Dispatcher`] serves clean subscribers, and at QoS 0 the persistent
//! sessions that are online. `queue.rs` serves persistent sessions from their replicated queues.

pub mod broadcast;
pub mod consumer;
pub mod fanout;
mod progress;
pub mod queue;
pub mod retained;
mod suspension;
pub mod withholding;

use std::sync::Arc;

use cluster::peer::forward::Delivering;
use mqtt::{Message, Publication};
use state::{AtQos0, Online};
use tokio::sync::oneshot;

use self::broadcast::{Broadcasts, OnDelivered, is_bulk};
use self::consumer::Consumers;
use self::fanout::Fanout;
use self::queue::SessionQueues;
use crate::access::Acl;
use crate::index::subscribers::Recipients;
use crate::index::{IndexLock, Matches};
use crate::node::LocalNode;

/// Delivers a message to the subscribers on this node that do not get it from a queue.
pub(crate) struct Dispatcher {
    node: Arc<LocalNode>,
    pub acl: Arc<Acl>,
    index: Arc<IndexLock>,
    queues: Arc<SessionQueues>,
    consumers: Arc<Consumers>,
    broadcasts: Broadcasts,
}

impl Dispatcher {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        acl: &Arc<Acl>,
        index: &Arc<IndexLock>,
        queues: &Arc<SessionQueues>,
        consumers: &Arc<Consumers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            index: index.clone(),
            queues: queues.clone(),
            consumers: consumers.clone(),
            broadcasts: Broadcasts::default(),
        })
    }

    /// Delivers a publish that does not go through the log to its subscribers on this node: the clean ones, and
    /// `online`, the persistent sessions that get it at QoS 0. Returns how many subscriptions there were.
    /// `None`: there are very many, so it is delivered later, and what `then` returns runs afterwards.
    pub(crate) fn deliver(
        self: &Arc<Self>,
        publication: &Publication<'_>,
        online: &Online,
        then: impl FnOnce() -> OnDelivered,
    ) -> Option<usize> {
        let matches = self.index.read().matches(publication.topic);
        if matches.is_empty() && online.sessions.is_empty() && !online.many {
            return Some(0);
        }
        let subscribers = || matches.iter().flat_map(Recipients::iter).count() + online.sessions.len();
        if online.many
            || matches.iter().any(Recipients::are_many)
            || is_bulk(publication.size_bytes(), subscribers)
        {
            self.broadcast(publication, matches, online.clone(), then());
            return None;
        }
        Some(Fanout::new(self, publication).deliver_to_all(&matches, &online.sessions))
    }

    /// As [`Self::deliver`], for a publish of a client of another node. `None`: it is delivered.
    pub(crate) fn deliver_forwarded(self: &Arc<Self>, publication: &Publication<'_>) -> Option<Delivering> {
        let Publication { topic, publisher, qos, .. } = *publication;
        let online = self.node.state().routing().online_qos0(topic, publisher, qos, self.node.me);
        let mut delivering = None;
        self.deliver(publication, &online, || {
            let (done, later) = oneshot::channel();
            delivering = Some(later);
            Box::new(move || {
                // The stream may have ended meanwhile.
                let _ = done.send(());
            })
        });
        delivering
    }

    /// What a message on `topic` costs the node with the most clean subscribers of it.
    pub(crate) fn fan_out(&self, topic: &str) -> usize {
        self.index.read().fan_out(topic)
    }

    /// As [`Self::fan_out`], for the other nodes only.
    #[inline]
    pub(crate) fn remote_fan_out(&self, topic: &str) -> usize {
        self.index.read().crowds.remote_fan_out(topic)
    }

    /// Delivers a message that went through the log to the subscribers found while it was applied.
    pub(crate) fn deliver_logged(&self, message: &Arc<Message>, matches: &Matches, online: &[AtQos0]) {
        if matches.is_empty() && online.is_empty() {
            return;
        }
        let publication = message.borrow();
        Fanout::of(self, message, &publication).deliver_to_all(matches, online);
    }
}
