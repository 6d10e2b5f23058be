//! Logged messages that `apply` gives to clean members of shared subscriptions on other nodes.
//!
//! Such a node delivers them when it applies their entry. If it dies before, nobody gets them, because the
//! state takes it for live until its NodeDown is in the log. So the node that proposed the entry asks it for
//! a confirmation. Until that arrives, the proposer keeps the messages for other members and does not
//! acknowledge them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::peer::forward::{Frame, PeerGone};
use mqtt::{Message, Publication, QoS};
use parking_lot::Mutex;
use state::{Effect, LogIndex, NodeId};

use super::SharedSubscriptions;
use crate::log::{Log, Proposal};

/// Called with whether this epoch of the node goes on.
type OnConfirmed = Box<dyn FnOnce(bool) + Send>;

/// Messages for other nodes that have not confirmed them, by the index of their entry.
#[derive(Default)]
pub struct Handovers(Mutex<BTreeMap<LogIndex, Handover>>);

struct Handover {
    /// Topics of the messages.
    topics: BTreeSet<Box<str>>,
    /// How many nodes have not confirmed theirs.
    nodes: usize,
    waiting: Vec<OnConfirmed>,
}

/// A message for a member of a shared subscription: its filter, and how many members have refused it.
type Unconfirmed = (Box<str>, Arc<Message>, u8);

impl Handovers {
    fn begin(&self, index: LogIndex, topics: BTreeSet<Box<str>>, nodes: usize) {
        let earlier = self.0.lock().insert(index, Handover { topics, nodes, waiting: Vec::new() });
        debug_assert!(earlier.is_none(), "entry {index} was applied twice");
    }

    /// Called when a node has its messages, when other nodes got them instead, or when this epoch is over.
    fn end(&self, index: LogIndex, epoch_is_current: bool) {
        let over = {
            let mut all = self.0.lock();
            let Some(handover) = all.get_mut(&index) else { return };
            handover.nodes -= 1;
            if handover.nodes > 0 && epoch_is_current {
                return;
            }
            all.remove(&index)
        };
        over.into_iter().flat_map(|handover| handover.waiting).for_each(|then| then(epoch_is_current));
    }

    /// Calls `then` when all messages of the entry to this topic have reached a node that delivers them.
    fn when_over(&self, index: LogIndex, topic: &str, then: impl FnOnce(bool) + Send + 'static) {
        let mut all = self.0.lock();
        if let Some(handover) = all.get_mut(&index).filter(|handover| handover.topics.contains(topic)) {
            return handover.waiting.push(Box::new(then));
        }
        drop(all);
        then(true);
    }
}

impl SharedSubscriptions {
    /// Called when an entry has been applied, with its effects. If this node proposed the entry, asks the
    /// nodes whose members get messages to confirm that they have applied it: once each, however many
    /// messages there are.
    pub(crate) fn request_confirmations(
        self: &Arc<Self>,
        index: LogIndex,
        origin: NodeId,
        effects: &[Effect],
    ) {
        if origin != self.node.me || !self.node.is_alive() {
            return;
        }
        let (mut topics, mut unconfirmed) = (BTreeSet::new(), BTreeMap::<NodeId, Vec<Unconfirmed>>::new());
        for effect in effects {
            // At QoS 2 no other member may get what one may already have [MQTT-4.8.2-5].
            if let Effect::DeliverShared { node, filter, message, moves } = effect
                && *node != origin
                && message.qos == QoS::AtLeastOnce
            {
                topics.insert(message.topic().into());
                unconfirmed.entry(*node).or_default().push((filter.clone(), message.clone(), *moves));
            }
        }
        if unconfirmed.is_empty() {
            return;
        }
        self.handovers.begin(index, topics, unconfirmed.len());
        for (node, unconfirmed) in unconfirmed {
            let this = self.clone();
            let done = Box::new(move |result| match result {
                Ok(()) => this.handovers.end(index, true),
                Err(PeerGone) => this.reassign_unconfirmed(index, unconfirmed),
            });
            let fence = Frame { barrier: index, ..Frame::FENCE };
            // There is a stream to every live node, unless this epoch is about to end.
            if self.node.forwarder.send(node, 0, fence, Some(done)).is_err() {
                self.handovers.end(index, false);
            }
        }
    }

    /// A node has died that may not have applied the entry: other members get its messages.
    fn reassign_unconfirmed(self: &Arc<Self>, index: LogIndex, unconfirmed: Vec<Unconfirmed>) {
        // If this node's epoch is over, the other node goes on and applies the entry.
        if !self.node.state().cluster().is_live(self.node.me, self.node.epoch()) {
            return self.handovers.end(index, false);
        }
        for (filter, message, moves) in unconfirmed {
            self.deliver_assigned(&filter, &message, moves);
        }
        // Delivery may need the log again, and the no-op is applied after that.
        let this = self.clone();
        self.node
            .log
            .submit(Proposal::of_node(Log::no_op()), move |result| this.handovers.end(index, result.is_ok()));
    }

    /// Calls `done(true)` when a logged message that was applied here may be acknowledged, or `done(false)`
    /// if this epoch ends first.
    pub(crate) fn when_published(
        self: &Arc<Self>,
        index: LogIndex,
        message: &Publication<'_>,
        done: impl FnOnce(bool) + Send + 'static,
    ) {
        let (this, retain) = (self.clone(), message.retain);
        self.handovers.when_over(index, message.topic, move |epoch_is_current| {
            if !retain || !epoch_is_current {
                return done(epoch_is_current);
            }
            // Any SUBSCRIBE sent after the acknowledgement, to any node, must see the retained message.
            this.node.log.when_applied_everywhere(index, done);
        });
    }
}
