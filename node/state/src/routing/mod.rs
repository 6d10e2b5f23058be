//! Routing: who gets the messages on a topic, the retained messages, and shared subscriptions.

mod admission;
pub(crate) mod index;
pub(crate) mod overlap;
pub(crate) mod publish;
pub(crate) mod retained;
pub(crate) mod routes;
pub mod shared;
pub(crate) mod sinks;
pub(crate) mod subscribers;
pub(crate) mod view;

use std::sync::Arc;

use mqtt::topic::{has_wildcard, parse_share};

use self::index::{Matches, TopicIndex};
use self::retained::Retained;
use self::routes::Routes;
use self::shared::Shared;
use self::subscribers::Sub;
use crate::cluster::nodes::{EpochId, Nodes};
use crate::sessions::session::Session;
use crate::{NodeId, Streams, WorkQueues};

#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// Derived from `routes`, the subscriptions of persistent sessions, `streams` and `work_queues`.
    pub index: TopicIndex,
    pub routes: Routes,
    pub retained: Retained,
    pub shared: Shared,
    pub streams: Streams,
    pub work_queues: WorkQueues,
}

impl Routing {
    pub(crate) fn add_route(&mut self, nodes: &mut Nodes, epoch_id: EpochId, filter: &str) {
        if self.routes.add(filter, epoch_id) {
            nodes.route_added(epoch_id);
            if parse_share(filter).is_some() {
                let node = nodes.record(epoch_id).map_or(0, |l| l.node);
                self.index.change_group(filter, |group| group.add_node(epoch_id, node));
            } else if has_wildcard(filter) {
                self.index.add_node(filter, epoch_id);
            }
        }
    }

    pub(crate) fn remove_route(&mut self, nodes: &mut Nodes, epoch_id: EpochId, filter: &str) {
        if self.routes.remove(filter, epoch_id) {
            if parse_share(filter).is_some() {
                self.shared.remove_node(&mut self.index, filter, epoch_id);
            } else if has_wildcard(filter) {
                self.index.remove_node(filter, epoch_id);
            }
            nodes.route_removed(epoch_id);
        }
    }

    /// Removes the routes that ended epochs left at this filter.
    pub(crate) fn sweep_routes(&mut self, nodes: &mut Nodes, filter: &str) {
        let Some(epochs) = self.routes.get(filter) else { return };
        let ended: Vec<EpochId> = epochs.iter().copied().filter(|l| !nodes.is_up(*l)).collect();
        for epoch_id in ended {
            self.remove_route(nodes, epoch_id, filter);
        }
    }

    /// Adds a subscription of `session` to the index it belongs to.
    pub(crate) fn link(&mut self, filter: &str, client: &Arc<str>, sub: Sub, session: &Session) {
        match parse_share(filter) {
            Some(_) => self.shared.join(&mut self.index, filter, client, sub, session.owner),
            None => {
                self.index.subscribe(filter, client, sub);
                if session.is_parked {
                    self.index.park(filter, client, true);
                }
            }
        }
    }

    pub(crate) fn unlink(&mut self, filter: &str, client: &str) {
        match parse_share(filter) {
            Some(_) => self.shared.leave(&mut self.index, filter, client),
            None => self.index.unsubscribe(filter, client),
        }
    }

    /// The nodes that are up and have clean subscribers of the topic; one may come more than once.
    #[inline]
    pub(crate) fn routed(
        &self,
        nodes: &Nodes,
        topic: &str,
        found: &Matches<'_>,
    ) -> impl Iterator<Item = NodeId> {
        let epochs = self.routes.of_topic(topic).iter().copied().chain(found.epochs());
        epochs.filter_map(|epoch_id| nodes.up(epoch_id)).map(|(node, _)| node)
    }
}
