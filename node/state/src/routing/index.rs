//! The topic index: one search finds who gets the messages on a topic.
//!
//! It has the subscriptions of persistent sessions, the shared subscriptions, streams and work queues, and the nodes with
//! clean subscribers of filters with wildcards. [`crate::routing::routes`] has the nodes of every filter, in a map that a
//! snapshot can freeze. Those with wildcards are here too, to be matched.

use std::sync::Arc;

use arcstr::ArcStr;
use mqtt::topic::{Index, parse_share};
use smallvec::SmallVec;
use util::heap;

use super::routes::EpochIds;
use super::shared::group::{Group, Groups};
use super::sinks::Sink;
use super::subscribers::{Hit, Subscribers, hits};
use crate::backlog::feeds::Feeds;
use crate::cluster::nodes::EpochId;
use crate::cow::PREFETCHED_KEYS_MAX;
use crate::limits::STEPS_PER_DELIVERY;
use crate::subscription::Sub;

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
            parts if !parts.sinks.is_empty() => Self::Mixed(Box::new(parts)),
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
            Entry::Node(epoch_id) => Self { epochs: EpochIds::from([epoch_id]), ..Self::default() },
            Entry::Nodes(epochs) => Self { epochs: EpochIds::from(&epochs[..]), ..Self::default() },
            Entry::Mixed(parts) => *parts,
        }
    }
}

impl Entry {
    /// Keeps `bytes`, a sum of [`Self::heap_bytes`], up to date.
    fn change(&mut self, bytes: &mut usize, change: impl FnOnce(&mut Parts)) {
        *bytes -= self.heap_bytes();
        let mut parts = Parts::from(std::mem::take(self));
        change(&mut parts);
        *self = parts.into();
        *bytes += self.heap_bytes();
    }

    fn heap_bytes(&self) -> usize {
        let of_parts = if let Self::Mixed(_) = self { heap::block(size_of::<Parts>()) } else { 0 };
        of_parts + self.sessions().map_or(0, Subscribers::heap_bytes)
    }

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
pub(crate) struct TopicIndex {
    /// Sessions, cursors and feeds share the text of its filters.
    entries: Index<Entry, ArcStr>,
    /// The sum of [`Entry::heap_bytes`].
    entry_bytes: usize,
    #[cfg(test)]
    pub searches: std::sync::atomic::AtomicUsize,
}

impl TopicIndex {
    fn change(&mut self, filter: &str, change: impl FnOnce(&mut Parts)) {
        let entry = self.entries.get_mut_or_insert(filter, Entry::default);
        entry.change(&mut self.entry_bytes, change);
        if entry.is_empty() {
            self.entries.remove(filter);
        }
    }

    /// Estimated memory, without the shared subscriptions.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.entries.heap_bytes() + self.entries.text_bytes() + self.entry_bytes
    }

    pub(crate) fn prefetch<'a>(&self, filters: impl Iterator<Item = &'a str>) {
        self.entries.prefetch(&filters.take(PREFETCHED_KEYS_MAX).collect::<Vec<_>>());
    }

    /// The text of a filter for a new subscription: the index's own, or that of a feed that has outlived its subscribers.
    pub(crate) fn intern(&self, filter: &str, feeds: &Feeds) -> ArcStr {
        let known = self.entries.get_key_value(filter).map(|(text, _)| text);
        let known = known.or_else(|| feeds.all().get_key_value(filter).map(|(text, _)| text));
        known.map_or_else(|| filter.into(), Clone::clone)
    }

    /// Adds or replaces a persistent session's subscription, which is not a shared one. Returns the index's own text.
    pub(crate) fn subscribe(
        &mut self,
        filter: &ArcStr,
        client: &Arc<str>,
        sub: Sub,
        is_parked: bool,
    ) -> &ArcStr {
        let (text, entry) = self.entries.entry(filter, || (filter.clone(), Entry::default()));
        entry.change(&mut self.entry_bytes, |parts| parts.sessions.insert(client, sub, is_parked));
        text
    }

    pub(crate) fn unsubscribe(&mut self, filter: &str, client: &str) {
        self.change(filter, |parts| parts.sessions.remove(client));
    }

    /// Whether publishes skip this subscriber; see [`Subscribers::active`].
    pub(crate) fn park(&mut self, filter: &str, client: &str, is_parked: bool) {
        match self.entries.get_mut(filter) {
            Some(Entry::Sessions(sessions)) => sessions.set_parked(client, is_parked),
            Some(Entry::Mixed(parts)) => parts.sessions.set_parked(client, is_parked),
            _ => {}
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
        let groups = match self.entries.get_mut(parse_share(full)?.1)? {
            Entry::Groups(groups) => groups,
            Entry::Mixed(parts) => &mut parts.groups,
            _ => return None,
        };
        groups.get_mut(full)
    }

    /// The shared subscription with this whole filter.
    pub(crate) fn group(&self, full: &str) -> Option<&Group> {
        self.entries.get(parse_share(full)?.1)?.groups()?.get(full)
    }

    /// The persistent sessions that subscribe to exactly this filter.
    pub(crate) fn sessions(&self, filter: &str) -> Option<&Subscribers> {
        self.entries.get(filter)?.sessions()
    }

    #[inline]
    pub(crate) fn search(&self, topic: &str) -> Matches<'_> {
        #[cfg(test)]
        self.searches.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let mut entries = SmallVec::new();
        let steps = self.entries.matches_with_filters(topic, |filter, entry| entries.push((filter, entry)));
        Matches { entries, steps }
    }
}

/// Who gets the messages on a topic.
pub(crate) struct Matches<'a> {
    entries: SmallVec<(&'a ArcStr, &'a Entry), 8>,
    /// How much was searched, as [`Index::matches`] counts it.
    pub steps: usize,
}

impl<'a> Matches<'a> {
    #[inline]
    fn entries(&self) -> impl Iterator<Item = &'a Entry> {
        self.entries.iter().map(|(_, entry)| *entry)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// See [`PublishMatch::fan_out`](crate::PublishMatch::fan_out).
    #[inline]
    pub(crate) fn fan_out(&self) -> usize {
        let of_entry = |entry: &Entry| {
            let (sessions, groups) = (entry.sessions(), entry.groups());
            sessions.map_or(0, Subscribers::active_len)
                + groups.map_or(0, Groups::fan_out)
                + entry.sinks().len()
                // Parked sessions cost one append to the filter's feed.
                + usize::from(sessions.is_some_and(|all| all.len() > all.active_len()))
        };
        self.entries().map(of_entry).sum::<usize>() + self.steps / STEPS_PER_DELIVERY
    }

    /// Whether `publisher`'s message must be queued for a session, if it is published at QoS 1 or 2.
    pub(crate) fn is_durable_for(&self, publisher: &str) -> bool {
        self.sessions().any(|sessions| sessions.is_durable_for(publisher))
            || self.groups().any(Group::is_durable)
    }

    /// The copies of `publisher`'s message for active sessions, ordered by client id; without shared subscriptions.
    pub(crate) fn hits(&self, publisher: &str) -> Vec<Hit<'a>> {
        hits(self.sessions().filter(|all| all.active_len() > 0).map(Subscribers::active), publisher)
    }

    /// The filters whose feeds take `publisher`'s message, if they are followed and it is published at QoS 1 or 2, each
    /// with its subscribers.
    #[inline]
    pub(crate) fn durable(&self, publisher: &str) -> impl Iterator<Item = (&'a ArcStr, &'a Subscribers)> {
        let subscribed = self.entries.iter().filter_map(|&(filter, entry)| Some((filter, entry.sessions()?)));
        subscribed.filter(move |(_, subscribers)| subscribers.is_durable_for(publisher))
    }

    /// The streams and work queues that match, each once and sorted.
    pub(crate) fn sinks(&self) -> SmallVec<Sink, 2> {
        let of_entries = self.entries().flat_map(|entry| entry.sinks());
        let mut sinks: SmallVec<Sink, 2> = of_entries.cloned().collect();
        sinks.sort_unstable();
        sinks.dedup();
        sinks
    }

    #[inline]
    pub(crate) fn has_sinks(&self, publisher: &str, skipped: &[Arc<str>]) -> bool {
        self.entries().any(|entry| entry.sinks().iter().any(|sink| sink.takes(publisher, skipped)))
    }

    /// One page of hits: the first `max` after `client`, and the remaining ones of the last client.
    pub(crate) fn hits_after(&self, client: &str, publisher: &str, max: usize) -> Vec<Hit<'a>> {
        // Take one extra per filter, since No Local may exclude the publisher.
        let next = self.sessions().map(|sessions| sessions.after(client).take(max + 1));
        let mut hits = hits(next, publisher);
        if let Some(last) = hits.get(max - 1).map(|hit| hit.client) {
            hits.truncate(hits.partition_point(|hit| hit.client <= last));
        }
        hits
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = &'a Subscribers> {
        self.entries().filter_map(|entry| entry.sessions())
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &'a Group> {
        self.entries().filter_map(|entry| entry.groups()).flat_map(Groups::iter)
    }

    /// The epochs of nodes whose clean subscribers match by a wildcard; may repeat one.
    pub(crate) fn epochs(&self) -> impl Iterator<Item = EpochId> {
        self.entries().flat_map(|entry| entry.epochs()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_subscriber_of_a_filter_is_small() {
        assert!(size_of::<(ArcStr, Entry)>() <= 32);
        assert!(size_of::<Option<Entry>>() <= 24);
    }
}
