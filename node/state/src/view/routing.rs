//! Queries of who gets the messages on a topic.

use std::sync::Arc;

use mqtt::{Message, QoS};
use smallvec::SmallVec;

use crate::backlog::feeds::Feeds;
use crate::limits::{ONLINE_MAX, ONLINE_PAGE};
use crate::routing::Routing;
use crate::routing::index::Matches;
use crate::routing::subscribers::{Hit, Subscribers, hits, per_session};
use crate::sessions::Sessions;
use crate::subscription::Sub;
use crate::{AtQos0, CONSUMER_PREFIX, Cluster, ConsumerId, NodeId};

/// Few enough that a publish moves them cheaply.
pub type NodeIds = SmallVec<NodeId, 4>;

/// Who has to take part in a publish.
#[derive(Clone, Debug, Default)]
pub struct PublishMatch {
    /// A persistent session or the persistent member of a shared group wants it at QoS 1 or 2, or a stream or a work
    /// queue takes it: it must go through the log, and the rest is left empty.
    pub must_log: bool,
    /// Live nodes with a clean subscriber or an online persistent one at QoS 0, the asking
    /// node included, each once.
    pub nodes: NodeIds,
    /// The shared groups: exactly one of the nodes of each gets it.
    pub shared: Vec<SharedMatch>,
    /// The persistent sessions that are connected to the asking node and get it at QoS 0.
    pub online: Online,
    /// The cost of the search, as [`mqtt::topic::Index::matches`] returns it.
    pub steps: usize,
    /// What the publish would cost the state in `apply`, in deliveries: the sessions that it visits, its shared
    /// subscriptions, its feeds, and the search.
    pub fan_out: usize,
}

/// Persistent sessions that are connected to a node and get a message at QoS 0.
#[derive(Clone, Debug, Default)]
pub struct Online {
    pub sessions: Vec<AtQos0>,
    /// There may be more than [`ONLINE_MAX`]. None of them is listed, but [`RoutingView::online_page`] has them.
    pub many: bool,
}

/// A shared group without a persistent member that would queue the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedMatch {
    /// The whole filter, `$share/group/…`.
    pub filter: Arc<str>,
    /// Live nodes with a connected member, each once, and how many they have.
    pub nodes: SmallVec<(NodeId, u32), 8>,
}

/// A persistent session that a publish reaches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReachedSession {
    pub client: Arc<str>,
    /// The lower of the published and the granted QoS. At 0 it gets the message only while connected.
    pub qos: QoS,
    pub connected: bool,
    /// Incomplete deliveries, unsent ones included.
    pub queued: usize,
    /// Messages lost to the queue's limits, ever.
    pub dropped: u64,
}

/// A persistent session without a connection that queues a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflineRecipient {
    pub client: Arc<str>,
    /// The lower of the published and the highest granted QoS.
    pub qos: QoS,
    pub retain: bool,
}

/// The recipients of a publish, for operators who ask why a client gets it or not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recipients {
    pub sessions: Vec<ReachedSession>,
    /// Nodes with clean subscribers.
    pub nodes: SmallVec<NodeId, 8>,
    /// Whole filters of shared subscriptions.
    pub shared: Vec<Arc<str>>,
    /// Streams and work queues.
    pub sinks: Vec<ConsumerId>,
}

/// Read access to routes and subscribers.
#[derive(Clone, Copy)]
pub struct RoutingView<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) routing: &'a Routing,
    pub(crate) sessions: &'a Sessions,
    pub(crate) feeds: &'a Feeds,
}

impl<'a> RoutingView<'a> {
    /// How `publisher`'s message on `topic` has to be published by the node `me`. (A retained message, or QoS 2
    /// of a persistent publisher, goes through the log whatever this says.)
    pub fn match_publish(self, topic: &str, publisher: &str, qos: QoS, me: NodeId) -> PublishMatch {
        self.matching(topic, publisher, qos, &[], me, true)
    }

    /// As [`Self::match_publish`], but `me` is not among the nodes. A node knows its clean subscribers by itself, so the
    /// only live node need not search the routes. `skipped`: the queues of flows that reject the message.
    #[inline]
    pub fn match_own_publish(
        self,
        topic: &str,
        publisher: &str,
        qos: QoS,
        skipped: &[Arc<str>],
        me: NodeId,
    ) -> PublishMatch {
        let mut out =
            self.matching(topic, publisher, qos, skipped, me, self.cluster.nodes.has_up_besides(me));
        out.nodes.retain(|node| *node != me);
        out
    }

    /// Returns the fan-out of a publish that is always replicated, without collecting its recipients.
    pub fn match_logged(self, topic: &str) -> PublishMatch {
        let found = self.routing.index.search(topic);
        PublishMatch {
            must_log: true,
            steps: found.steps,
            fan_out: found.fan_out(),
            ..PublishMatch::default()
        }
    }

    #[inline]
    fn matching(
        self,
        topic: &str,
        publisher: &str,
        qos: QoS,
        skipped: &[Arc<str>],
        me: NodeId,
        routes: bool,
    ) -> PublishMatch {
        let found = self.routing.index.search(topic);
        let mut out =
            PublishMatch { steps: found.steps, fan_out: found.fan_out(), ..PublishMatch::default() };
        if (qos > QoS::AtMostOnce && found.is_durable_for(publisher)) || found.has_sinks(publisher, skipped) {
            out.must_log = true;
            return out;
        }
        if routes {
            self.routing
                .routed(&self.cluster.nodes, topic, &found)
                .for_each(|node| add(&mut out.nodes, node));
        }
        if found.is_empty() {
            return out;
        }
        for group in found.groups() {
            let nodes = group.online_nodes(&self.cluster.nodes, qos);
            if !nodes.is_empty() {
                out.shared.push(SharedMatch { filter: Arc::clone(&group.full), nodes });
            }
        }
        out.online = self.online(&found, publisher, qos, |node| {
            add(&mut out.nodes, node);
            node == me
        });
        if out.online.many {
            // To look at each would take long. A node without any drops the message.
            self.cluster.nodes.live().for_each(|(node, ..)| add(&mut out.nodes, node));
        }
        out
    }

    /// The persistent sessions that are connected to a node that is `wanted` and get the message at QoS 0.
    fn online(
        self,
        found: &Matches<'_>,
        publisher: &str,
        qos: QoS,
        wanted: impl FnMut(NodeId) -> bool,
    ) -> Online {
        if found.sessions().map(Subscribers::active_len).sum::<usize>() > ONLINE_MAX {
            return Online { sessions: Vec::new(), many: true };
        }
        let hits = found.hits(publisher);
        Online { sessions: self.at_qos0(&hits, qos, wanted), many: false }
    }

    fn at_qos0(self, hits: &[Hit<'_>], qos: QoS, mut wanted: impl FnMut(NodeId) -> bool) -> Vec<AtQos0> {
        let hits = hits.iter().filter(|hit| hit.qos.min(qos) == QoS::AtMostOnce);
        hits.filter(|hit| {
            self.sessions.owner(hit.client, &self.cluster.nodes).is_some_and(|(node, ..)| wanted(node))
        })
        .map(AtQos0::from)
        .collect()
    }

    /// The persistent sessions that are connected to `node` and get the message at QoS 0: it is not in their
    /// queue, the node delivers it directly. Shared subscriptions are not among them.
    pub fn online_qos0(self, topic: &str, publisher: &str, qos: QoS, node: NodeId) -> Online {
        if self.sessions.subscriptions() == 0 {
            return Online::default();
        }
        self.online(&self.routing.index.search(topic), publisher, qos, |on| on == node)
    }

    /// As [`Self::online_qos0`], those among the next clients behind `client`, and the last of these clients. `None`:
    /// there are no more.
    pub fn online_page(
        self,
        topic: &str,
        publisher: &str,
        qos: QoS,
        node: NodeId,
        client: &str,
    ) -> (Vec<AtQos0>, Option<Arc<str>>) {
        let found = self.routing.index.search(topic);
        let hits = found.hits_after(client, publisher, ONLINE_PAGE);
        let last = hits.get(ONLINE_PAGE - 1).map(|hit| Arc::clone(hit.client));
        (self.at_qos0(&hits, qos, |on| on == node), last)
    }

    /// Who gets `publisher`'s message on `topic` now; at most `max` sessions.
    pub fn recipients(self, topic: &str, publisher: &str, qos: QoS, max: usize) -> Recipients {
        let matching = self.routing.index.search(topic);
        let mut found = Recipients::default();
        // One more of each filter, since No Local may exclude the publisher.
        let first = matching.sessions().map(|sessions| sessions.iter().take(max.saturating_add(1)));
        for hit in per_session(hits(first, publisher)).into_iter().take(max) {
            let Some(session) = self.sessions.session(hit.client) else { continue };
            found.sessions.push(ReachedSession {
                client: Arc::clone(hit.client),
                qos: hit.qos.min(qos),
                connected: session.owner().is_some_and(|owner| self.cluster.nodes.is_up(owner)),
                queued: session.queue.total(self.feeds).messages as usize,
                dropped: session.queue.dropped(),
            });
        }
        found.shared.extend(matching.groups().map(|group| Arc::clone(&group.full)));
        let sinks = matching.sinks().into_iter().filter(|sink| sink.takes(publisher, &[]));
        found.sinks.extend(sinks.map(ConsumerId::from));
        found.nodes.extend(self.routing.routed(&self.cluster.nodes, topic, &matching));
        found.nodes.sort_unstable();
        found.nodes.dedup();
        found
    }

    /// Up to `max` offline sessions that queue this message, and an upper bound of how many were left out.
    pub fn offline_recipients(self, message: &Message, max: usize) -> (Vec<OfflineRecipient>, usize) {
        let matching = self.routing.index.search(message.topic());
        let queues_offline = |(client, sub): &(&Arc<str>, &Sub)| {
            sub.is_durable()
                && !sub.excludes(client, message.publisher())
                && !client.starts_with(CONSUMER_PREFIX)
                && self.sessions.owner(client, &self.cluster.nodes).is_none()
        };
        let first = matching
            .sessions()
            .map(|sessions| sessions.iter().filter(queues_offline).take(max.saturating_add(1)));
        let hits = per_session(hits(first, message.publisher()));
        let omitted =
            if hits.len() > max { matching.sessions().map(Subscribers::len).sum::<usize>() - max } else { 0 };
        let recipients = hits.iter().take(max).map(|hit| OfflineRecipient {
            client: Arc::clone(hit.client),
            qos: hit.qos.min(message.qos),
            retain: message.retain && hit.retain_as_published,
        });
        (recipients.collect(), omitted)
    }

    /// See [`PublishMatch::fan_out`].
    pub fn fan_out(self, topic: &str) -> usize {
        self.routing.index.search(topic).fan_out()
    }

    /// Live nodes with a clean subscriber of exactly this filter, shared ones included.
    pub fn route_nodes(self, filter: &str) -> SmallVec<NodeId, 8> {
        let epochs = self.routing.routes.get(filter).into_iter().flatten();
        epochs.filter_map(|l| self.cluster.nodes.up(*l)).map(|(node, _)| node).collect()
    }

    /// Whether a clean session anywhere subscribes to exactly this filter.
    pub fn has_route(self, filter: &str) -> bool {
        self.route(filter).is_some()
    }

    /// The filter itself, if a clean session anywhere subscribes to it.
    pub fn route(self, filter: &str) -> Option<&'a Arc<str>> {
        self.routing.routes.table().get_key_value(filter).map(|(filter, _)| filter)
    }

    /// How many persistent sessions subscribe to exactly this filter, and the first of them.
    pub fn persistent_subscribers(self, filter: &str) -> (usize, Option<&'a Arc<str>>) {
        match self.routing.index.group(filter) {
            Some(group) => (group.members().len(), group.members().first().map(|member| &member.client)),
            None => {
                let all = self.routing.index.sessions(filter);
                all.map_or((0, None), |all| (all.len(), all.iter().next().map(|(client, _)| client)))
            }
        }
    }
}

fn add(nodes: &mut NodeIds, node: NodeId) {
    if !nodes.contains(&node) {
        nodes.push(node);
    }
}
