//! The topic index: one search finds who gets the messages on a topic.
//!
//! It has the subscriptions of persistent sessions, the shared subscriptions, streams and work queues, and the nodes with
//! clean subscribers of filters with wildcards. [`crate::routing::routes`] has the nodes of every filter, in a map that a
//! snapshot can freeze. Those with wildcards are here too, to be matched.

use std::sync::Arc;

use mqtt::topic::{Index, parse_share};
use smallvec::SmallVec;

use super::routes::EpochIds;
use super::shared::group::{Group, Groups};
use super::sinks::Sink;
use super::subscribers::{Hit, Sub, Subscribers, hits};
use crate::backlog::feeds::Feeds;
use crate::cluster::nodes::EpochId;
use crate::limits::STEPS_PER_DELIVERY;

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
    /// The filter itself, while a session follows its feed.
    feed: Option<Arc<str>>,
    sinks: Vec<Sink>,
}

impl Default for Entry {
    fn default() -> Self {
        Self::Sessions(Subscribers::None)
    }
}

impl From<Parts> for Entry {
    fn from(parts: Parts) -> Self {
        match parts {
            parts if parts.feed.is_some() || !parts.sinks.is_empty() => Self::Mixed(Box::new(parts)),
            Parts { sessions, groups: Groups::None, epochs, .. } if epochs.is_empty() => {
                Self::Sessions(sessions)
            }
            Parts { sessions: Subscribers::None, groups, epochs, .. } if epochs.is_empty() => {
                Self::Groups(groups)
            }
            Parts { sessions: Subscribers::None, groups: Groups::None, epochs, .. } => {
                match epochs.as_slice() {
                    [only] => Self::Node(*only),
                    all => Self::Nodes(all.into()),
                }
            }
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

    fn sinks(&self) -> &[Sink] {
        if let Self::Mixed(parts) = self { &parts.sinks } else { &[] }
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

#[derive(Debug, Default)]
pub(crate) struct TopicIndex(Index<Entry>);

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

    /// Estimated memory, without what the entries allocate.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.0.text_bytes()
    }

    /// Adds or replaces a persistent session's subscription; the filter is not shared.
    pub(crate) fn subscribe(&mut self, filter: &str, client: &Arc<str>, sub: Sub) {
        self.change(filter, |parts| parts.sessions.insert(client, sub));
    }

    pub(crate) fn unsubscribe(&mut self, filter: &str, client: &str) {
        self.change(filter, |parts| parts.sessions.remove(client));
    }

    /// Whether publishes skip this subscriber; see [`Subscribers::active`].
    pub(crate) fn park(&mut self, filter: &str, client: &str, is_parked: bool) {
        match self.0.get_mut(filter) {
            Some(Entry::Sessions(sessions)) => sessions.set_parked(client, is_parked),
            Some(Entry::Mixed(parts)) => parts.sessions.set_parked(client, is_parked),
            _ => {}
        }
    }

    /// Notes which feeds have been opened or closed since the last call.
    pub(crate) fn follow(&mut self, feeds: &mut Feeds) {
        for (filter, is_open) in feeds.take_toggled() {
            self.change(&filter, |parts| parts.feed = is_open.then(|| Arc::clone(&filter)));
        }
    }

    pub(crate) fn add_sink(&mut self, filters: &[Box<str>], sink: &Sink) {
        for filter in filters {
            self.change(filter, |parts| parts.sinks.push(sink.clone()));
        }
    }

    pub(crate) fn remove_sink(&mut self, filters: &[Box<str>], sink: &Sink) {
        for filter in filters {
            self.change(filter, |parts| parts.sinks.retain(|other| other != sink));
        }
    }

    /// Adds a node with clean subscribers of a filter with wildcards.
    pub(crate) fn add_node(&mut self, filter: &str, epoch_id: EpochId) {
        self.change(filter, |parts| {
            super::routes::add(&mut parts.epochs, epoch_id);
        });
    }

    pub(crate) fn remove_node(&mut self, filter: &str, epoch_id: EpochId) {
        self.change(filter, |parts| {
            super::routes::remove(&mut parts.epochs, epoch_id);
        });
    }

    /// Changes the members of a shared subscription. Creates it for its first member, and removes it after the last.
    pub(crate) fn change_group(&mut self, full: &str, change: impl FnOnce(&mut Group)) {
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
    pub(crate) fn group_mut(&mut self, full: &str) -> Option<&mut Group> {
        let groups = match self.0.get_mut(parse_share(full)?.1)? {
            Entry::Groups(groups) => groups,
            Entry::Mixed(parts) => &mut parts.groups,
            _ => return None,
        };
        groups.get_mut(full)
    }

    /// The shared subscription with this whole filter.
    pub(crate) fn group(&self, full: &str) -> Option<&Group> {
        self.0.get(parse_share(full)?.1)?.groups()?.get(full)
    }

    /// The persistent sessions that subscribe to exactly this filter.
    pub(crate) fn sessions(&self, filter: &str) -> Option<&Subscribers> {
        self.0.get(filter)?.sessions()
    }

    #[inline]
    pub(crate) fn search(&self, topic: &str) -> Matches<'_> {
        let mut entries = SmallVec::new();
        let steps = if self.0.is_empty() { 0 } else { self.0.matches(topic, |entry| entries.push(entry)) };
        Matches { entries, steps }
    }
}

/// Who gets the messages on a topic.
pub(crate) struct Matches<'a> {
    entries: SmallVec<[&'a Entry; 8]>,
    /// How much was searched, as [`Index::matches`] counts it.
    pub steps: usize,
}

impl<'a> Matches<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// See [`PublishMatch::fan_out`](crate::PublishMatch::fan_out).
    #[inline]
    pub(crate) fn fan_out(&self) -> usize {
        let of_entry = |entry: &&Entry| {
            let has_feed = matches!(entry, Entry::Mixed(parts) if parts.feed.is_some());
            let (sessions, groups) = (entry.sessions(), entry.groups());
            sessions.map_or(0, Subscribers::active_len)
                + groups.map_or(0, Groups::len)
                + entry.sinks().len()
                + usize::from(has_feed)
        };
        self.entries.iter().map(of_entry).sum::<usize>() + self.steps / STEPS_PER_DELIVERY
    }

    /// Whether `publisher`'s message must be queued for a session, if it is published at QoS 1 or 2.
    pub(crate) fn is_durable_for(&self, publisher: &str) -> bool {
        self.sessions().any(|sessions| sessions.is_durable_for(publisher))
            || self.groups().any(Group::is_durable)
    }

    /// The copies of `publisher`'s message for active sessions, ordered by client id; without shared subscriptions.
    pub(crate) fn hits(&self, publisher: &str) -> Vec<Hit<'a>> {
        hits(self.sessions().map(Subscribers::active), publisher)
    }

    /// The filters of the feeds that take `publisher`'s message, if it is published at QoS 1 or 2.
    #[inline]
    pub(crate) fn feeds(&self, publisher: &str) -> impl Iterator<Item = &'a Arc<str>> {
        self.entries.iter().filter_map(move |entry| match entry {
            Entry::Mixed(parts) => parts.feed.as_ref().filter(|_| parts.sessions.is_durable_for(publisher)),
            _ => None,
        })
    }

    /// The streams and work queues that match, each once and sorted.
    pub(crate) fn sinks(&self) -> SmallVec<[Sink; 2]> {
        let of_entries = self.entries.iter().flat_map(|entry| entry.sinks());
        let mut sinks: SmallVec<[Sink; 2]> = of_entries.cloned().collect();
        sinks.sort_unstable();
        sinks.dedup();
        sinks
    }

    /// Those of [`Self::sinks`] that take `publisher`'s message.
    pub(crate) fn sinks_taking(&self, publisher: &str, skipped: &[Arc<str>]) -> SmallVec<[Sink; 2]> {
        self.sinks().into_iter().filter(|sink| sink.takes(publisher, skipped)).collect()
    }

    #[inline]
    pub(crate) fn has_sinks(&self, publisher: &str, skipped: &[Arc<str>]) -> bool {
        self.entries.iter().any(|entry| entry.sinks().iter().any(|sink| sink.takes(publisher, skipped)))
    }

    /// One page of hits: the first `max` after `client`, and the remaining ones of the last client.
    pub(super) fn hits_after(&self, client: &str, publisher: &str, max: usize) -> Vec<Hit<'a>> {
        // Take one extra per filter, since No Local may exclude the publisher.
        let next = self.sessions().map(|sessions| sessions.after(client).take(max + 1));
        let mut hits = hits(next, publisher);
        if let Some(last) = hits.get(max - 1).map(|hit| hit.client) {
            hits.truncate(hits.partition_point(|hit| hit.client <= last));
        }
        hits
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = &'a Subscribers> {
        self.entries.iter().filter_map(|entry| entry.sessions())
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &'a Group> {
        self.entries.iter().filter_map(|entry| entry.groups()).flat_map(Groups::iter)
    }

    /// The epochs of nodes whose clean subscribers match by a wildcard; may repeat one.
    pub(crate) fn epochs(&self) -> impl Iterator<Item = EpochId> {
        self.entries.iter().flat_map(|entry| entry.epochs()).copied()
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
