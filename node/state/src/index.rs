//! The topic index: one search finds who gets the messages on a topic.
//!
//! It has the subscriptions of persistent sessions, the shared subscriptions, and the nodes with clean
//! subscribers of filters with wildcards. [`super::routes`] has the nodes of every filter, in a map that a
//! snapshot can freeze. Those with wildcards are here too, to be matched.

use std::sync::Arc;

use mqtt::QoS;
use mqtt::topic::{Index, parse_share};
use smallvec::SmallVec;

use super::groups::Groups;
use super::limits::{ONLINE_MAX, ONLINE_PAGE};
use super::machine::State;
use super::nodes::EpochId;
use super::routes::{self, EpochIds};
use super::shared::Group;
use super::subscribers::{Hit, Sub, Subscribers, hits};
use super::{AtQos0, NodeId};

/// All that subscribes to one filter, by kind. Most filters have subscribers of one kind, which needs no
/// allocation here.
#[derive(Debug)]
enum Entry {
    Sessions(Subscribers),
    Groups(Groups),
    Node(EpochId),
    Nodes(Box<[EpochId]>),
    Mixed(Box<Parts>),
}

/// An [`Entry`] with one field per kind, to change it.
#[derive(Debug, Default)]
struct Parts {
    sessions: Subscribers,
    groups: Groups,
    epochs: EpochIds,
}

impl Default for Entry {
    fn default() -> Self {
        Self::Sessions(Subscribers::None)
    }
}

impl From<Parts> for Entry {
    fn from(parts: Parts) -> Self {
        match parts {
            Parts { sessions, groups: Groups::None, epochs } if epochs.is_empty() => Self::Sessions(sessions),
            Parts { sessions: Subscribers::None, groups, epochs } if epochs.is_empty() => {
                Self::Groups(groups)
            }
            Parts { sessions: Subscribers::None, groups: Groups::None, epochs } => match epochs.as_slice() {
                [only] => Self::Node(*only),
                all => Self::Nodes(all.into()),
            },
            parts => Self::Mixed(Box::new(parts)),
        }
    }
}

impl From<Entry> for Parts {
    fn from(entry: Entry) -> Self {
        match entry {
            Entry::Sessions(sessions) => Self { sessions, ..Self::default() },
            Entry::Groups(groups) => Self { groups, ..Self::default() },
            Entry::Node(epoch_id) => Self { epochs: EpochIds::from_slice(&[epoch_id]), ..Self::default() },
            Entry::Nodes(epochs) => Self { epochs: EpochIds::from_slice(&epochs), ..Self::default() },
            Entry::Mixed(parts) => *parts,
        }
    }
}

impl Entry {
    fn is_empty(&self) -> bool {
        matches!(self, Self::Sessions(Subscribers::None))
    }

    fn sessions(&self) -> Option<&Subscribers> {
        match self {
            Self::Sessions(sessions) => Some(sessions),
            Self::Mixed(parts) => Some(&parts.sessions),
            _ => None,
        }
    }

    fn groups(&self) -> Option<&Groups> {
        match self {
            Self::Groups(groups) => Some(groups),
            Self::Mixed(parts) => Some(&parts.groups),
            _ => None,
        }
    }

    fn epochs(&self) -> &[EpochId] {
        match self {
            Self::Node(epoch_id) => std::slice::from_ref(epoch_id),
            Self::Nodes(epochs) => epochs,
            Self::Mixed(parts) => &parts.epochs,
            _ => &[],
        }
    }
}

/// Few enough that a publish moves them cheaply.
pub type NodeIds = SmallVec<[NodeId; 4]>;

/// Who has to take part in a publish.
#[derive(Clone, Debug, Default)]
pub struct PublishMatch {
    /// A persistent session or the persistent member of a shared group wants it at QoS 1 or 2:
    /// it must go through the log, and the rest is left empty.
    pub must_log: bool,
    /// Live nodes with a clean subscriber or an online persistent one at QoS 0, the asking
    /// node included, each once.
    pub nodes: NodeIds,
    /// The shared groups: exactly one of the nodes of each gets it.
    pub shared: Vec<SharedMatch>,
    /// The persistent sessions that are connected to the asking node and get it at QoS 0.
    pub online: Online,
    /// The cost of the search, as [`Index::matches`](mqtt::topic::Index::matches) returns it.
    pub steps: usize,
}

/// Persistent sessions that are connected to a node and get a message at QoS 0.
#[derive(Clone, Debug, Default)]
pub struct Online {
    pub sessions: Vec<AtQos0>,
    /// There may be more than [`ONLINE_MAX`]. None of them is listed, but [`State::online_page`] has them.
    pub many: bool,
}

/// A shared group without a persistent member that would queue the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedMatch {
    /// The whole filter, `$share/group/…`.
    pub filter: Arc<str>,
    /// Live nodes with a connected member, each once, and how many they have.
    pub nodes: SmallVec<[(NodeId, u32); 8]>,
}

#[derive(Debug, Default)]
pub(super) struct TopicIndex(Index<Entry>);

impl TopicIndex {
    fn change(&mut self, filter: &str, change: impl FnOnce(&mut Parts)) {
        let entry = self.0.get_mut_or_insert(filter, Entry::default);
        let mut parts = Parts::from(std::mem::take(entry));
        change(&mut parts);
        *entry = parts.into();
        if entry.is_empty() {
            self.0.remove(filter);
        }
    }

    /// Adds or replaces a persistent session's subscription; the filter is not shared.
    pub(super) fn subscribe(&mut self, filter: &str, client: &Arc<str>, sub: Sub) {
        self.change(filter, |parts| parts.sessions.insert(client, sub));
    }

    pub(super) fn unsubscribe(&mut self, filter: &str, client: &str) {
        self.change(filter, |parts| parts.sessions.remove(client));
    }

    /// Adds a node with clean subscribers of a filter with wildcards.
    pub(super) fn add_node(&mut self, filter: &str, epoch_id: EpochId) {
        self.change(filter, |parts| {
            routes::add(&mut parts.epochs, epoch_id);
        });
    }

    pub(super) fn remove_node(&mut self, filter: &str, epoch_id: EpochId) {
        self.change(filter, |parts| {
            routes::remove(&mut parts.epochs, epoch_id);
        });
    }

    /// Changes the members of a shared subscription. Creates it for its first member, and removes it after the last.
    pub(super) fn change_group(&mut self, full: &str, change: impl FnOnce(&mut Group)) {
        let Some((_, filter)) = parse_share(full) else { return };
        self.change(filter, |parts| {
            if parts.groups.get(full).is_none() {
                parts.groups.insert(Group::new(full));
            }
            let Some(group) = parts.groups.get_mut(full) else { return };
            change(group);
            if group.is_empty() {
                parts.groups.remove(full);
            }
        });
    }

    /// A shared subscription, for changes that neither add nor remove members.
    pub(super) fn group_mut(&mut self, full: &str) -> Option<&mut Group> {
        let groups = match self.0.get_mut(parse_share(full)?.1)? {
            Entry::Groups(groups) => groups,
            Entry::Mixed(parts) => &mut parts.groups,
            _ => return None,
        };
        groups.get_mut(full)
    }

    /// The shared subscription with this whole filter.
    pub(super) fn group(&self, full: &str) -> Option<&Group> {
        self.0.get(parse_share(full)?.1)?.groups()?.get(full)
    }

    /// The persistent sessions that subscribe to exactly this filter.
    pub(super) fn sessions(&self, filter: &str) -> Option<&Subscribers> {
        self.0.get(filter)?.sessions()
    }

    #[inline]
    pub(super) fn search(&self, topic: &str) -> Found<'_> {
        let mut entries = SmallVec::new();
        let steps = if self.0.is_empty() { 0 } else { self.0.matches(topic, |entry| entries.push(entry)) };
        Found { entries, steps }
    }
}

/// Who gets the messages on a topic.
pub(super) struct Found<'a> {
    entries: SmallVec<[&'a Entry; 8]>,
    /// How much was searched, as [`Index::matches`] counts it.
    pub steps: usize,
}

impl<'a> Found<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether `publisher`'s message must be queued for a session, if it is published at QoS 1 or 2.
    pub(super) fn is_durable_for(&self, publisher: &str) -> bool {
        self.sessions().any(|sessions| sessions.is_durable_for(publisher))
            || self.groups().any(Group::is_durable)
    }

    /// The persistent sessions that get `publisher`'s message, ordered by client id; without shared subscriptions.
    pub(super) fn hits(&self, publisher: &str) -> Vec<Hit<'a>> {
        hits(self.sessions().map(Subscribers::iter), publisher)
    }

    /// The first `max` of those whose client ids follow `client`.
    fn hits_after(&self, client: &str, publisher: &str, max: usize) -> Vec<Hit<'a>> {
        // One more of each filter, because the publisher may be among them and not get it.
        let next = self.sessions().map(|sessions| sessions.after(client).take(max + 1));
        let mut hits = hits(next, publisher);
        hits.truncate(max);
        hits
    }

    fn sessions(&self) -> impl Iterator<Item = &'a Subscribers> {
        self.entries.iter().filter_map(|entry| entry.sessions())
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &'a Group> {
        self.entries.iter().filter_map(|entry| entry.groups()).flat_map(Groups::iter)
    }

    /// The epochs of nodes whose clean subscribers match by a wildcard; may repeat one.
    pub(super) fn epochs(&self) -> impl Iterator<Item = EpochId> {
        self.entries.iter().flat_map(|entry| entry.epochs()).copied()
    }
}

fn add(nodes: &mut NodeIds, node: NodeId) {
    if !nodes.contains(&node) {
        nodes.push(node);
    }
}

impl State {
    /// How `publisher`'s message on `topic` has to be published by the node `me`. (A retained message, or QoS 2
    /// of a persistent publisher, goes through the log whatever this says.)
    pub fn match_publish(&self, topic: &str, publisher: &str, qos: QoS, me: NodeId) -> PublishMatch {
        self.matching(topic, publisher, qos, me, true)
    }

    /// As [`Self::match_publish`], but `me` is not among the nodes. A node knows its clean subscribers by itself, so the
    /// only live node need not search the routes.
    #[inline]
    pub fn match_own_publish(&self, topic: &str, publisher: &str, qos: QoS, me: NodeId) -> PublishMatch {
        let mut out = self.matching(topic, publisher, qos, me, self.nodes.has_up_besides(me));
        out.nodes.retain(|node| *node != me);
        out
    }

    #[inline]
    fn matching(&self, topic: &str, publisher: &str, qos: QoS, me: NodeId, routes: bool) -> PublishMatch {
        let found = self.index.search(topic);
        let mut out = PublishMatch { steps: found.steps, ..PublishMatch::default() };
        if qos > QoS::AtMostOnce && found.is_durable_for(publisher) {
            out.must_log = true;
            return out;
        }
        if routes {
            self.routed(topic, &found).for_each(|node| add(&mut out.nodes, node));
        }
        if found.is_empty() {
            return out;
        }
        for group in found.groups() {
            let nodes = self.online_nodes(group, qos);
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
            self.nodes.live().for_each(|(node, ..)| add(&mut out.nodes, node));
        }
        out
    }

    /// The nodes that are up and have clean subscribers of the topic; one may come more than once.
    pub(super) fn routed(&self, topic: &str, found: &Found<'_>) -> impl Iterator<Item = NodeId> {
        let epochs = self.routes.of_topic(topic).iter().copied().chain(found.epochs());
        epochs.filter_map(|epoch_id| self.nodes.up(epoch_id)).map(|(node, _)| node)
    }

    /// The persistent sessions that are connected to a node that is `wanted` and get the message at QoS 0.
    fn online(
        &self,
        found: &Found<'_>,
        publisher: &str,
        qos: QoS,
        wanted: impl FnMut(NodeId) -> bool,
    ) -> Online {
        if found.sessions().map(Subscribers::len).sum::<usize>() > ONLINE_MAX {
            return Online { sessions: Vec::new(), many: true };
        }
        Online { sessions: self.at_qos0(found.hits(publisher), qos, wanted), many: false }
    }

    fn at_qos0(&self, hits: Vec<Hit<'_>>, qos: QoS, mut wanted: impl FnMut(NodeId) -> bool) -> Vec<AtQos0> {
        let hits = hits.into_iter().filter(|hit| hit.qos.min(qos) == QoS::AtMostOnce);
        hits.filter(|hit| self.owner(hit.client).is_some_and(|(node, ..)| wanted(node)))
            .map(AtQos0::from)
            .collect()
    }

    /// Nodes with connected members, and how many they have. Clean members count as their node reported them,
    /// persistent ones only if they do not queue a message published at `qos`.
    pub(super) fn online_nodes(&self, group: &Group, qos: QoS) -> SmallVec<[(NodeId, u32); 8]> {
        let clean = group.epochs();
        let persistent = group.members().iter().filter(|m| m.sub.options.qos.min(qos) == QoS::AtMostOnce);
        let persistent = persistent.filter_map(|m| Some((m.owner?, 1)));
        let mut nodes: SmallVec<[(NodeId, u32); 8]> = SmallVec::new();
        for (epoch_id, members) in clean.chain(persistent) {
            let Some((node, _)) = self.nodes.up(epoch_id) else { continue };
            match nodes.iter_mut().find(|(n, _)| *n == node) {
                Some((_, so_far)) => *so_far = so_far.saturating_add(members),
                None => nodes.push((node, members)),
            }
        }
        nodes
    }

    /// The persistent sessions that are connected to `node` and get the message at QoS 0: it is not in their
    /// queue, the node delivers it directly. Shared subscriptions are not among them.
    pub fn online_qos0(&self, topic: &str, publisher: &str, qos: QoS, node: NodeId) -> Online {
        if self.sessions.subscriptions() == 0 {
            return Online::default();
        }
        self.online(&self.index.search(topic), publisher, qos, |on| on == node)
    }

    /// As [`Self::online_qos0`], those among the next clients behind `client`, and the last of these clients. `None`:
    /// there are no more.
    pub fn online_page(
        &self,
        topic: &str,
        publisher: &str,
        qos: QoS,
        node: NodeId,
        client: &str,
    ) -> (Vec<AtQos0>, Option<Arc<str>>) {
        let hits = self.index.search(topic).hits_after(client, publisher, ONLINE_PAGE);
        let last = hits.get(ONLINE_PAGE - 1).map(|hit| Arc::clone(hit.client));
        (self.at_qos0(hits, qos, |on| on == node), last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_subscriber_of_a_filter_is_small() {
        assert!(size_of::<(Box<str>, Entry)>() <= 40);
        assert!(size_of::<Option<Entry>>() <= 24);
    }
}
