//! Where the readers of streams are.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use util::heap;

use super::Stream;
use crate::cow::CowMap;
use crate::syntax::{Start, StreamFilter};
use crate::{FeedId, Filled, Incarnation};

/// The position of one subscription in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub feed: FeedId,
    /// The next offset to read. Until the start has been looked up, the tail at the time of the subscription.
    pub offset: u64,
    pub seek: Option<Seek>,
}

/// A start that has to be looked up in the store, among the messages before [`Place::offset`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seek {
    Last(u64),
    /// Milliseconds since the Unix epoch.
    Time(u64),
    /// A bounded read whose start and end have been looked up.
    Done(ReadSpan),
}

/// The offsets `first..end` of a bounded read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadSpan {
    pub first: u64,
    pub end: u64,
}

impl Stream {
    /// Where a reader begins that subscribes at `date_ms`. A start that retention has removed is the oldest message.
    pub fn place(&self, start: Start, date_ms: u64) -> Place {
        let (head, tail) = (self.head.messages, self.tail.messages);
        let (offset, seek) = match start {
            Start::Earliest => (head, None),
            Start::Latest => (tail, None),
            Start::Offset(offset) => (offset.clamp(head, tail), None),
            Start::Last(count) => (tail, Some(Seek::Last(count))),
            Start::Ago(ms) => (tail, Some(Seek::Time(date_ms.saturating_sub(ms)))),
            Start::Time(ms) => (tail, Some(Seek::Time(ms))),
        };
        Place { feed: self.feed, offset, seek }
    }

    /// As [`Self::place`], for a subscription. `start` applies if its filter names none.
    pub fn place_of(&self, filter: &StreamFilter<'_>, start: Start, date_ms: u64) -> Place {
        match filter.start.unwrap_or(start) {
            // Not moved up to the head, so that the reader is told what it has missed.
            Start::Offset(offset) if filter.prefix.is_some() => {
                Place { feed: self.feed, offset: offset.min(self.tail.messages), seek: None }
            }
            start => self.place(start, date_ms),
        }
    }
}

/// Moves a persistent session's place, and queues the messages that it passes. Void unless the place is still `from`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPage {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    /// The whole filter of the subscription.
    pub filter: Box<str>,
    pub from: Option<Place>,
    pub to: Place,
    /// References to the stream's records, or a `$reader`'s notice inline. None at QoS 0, which the owner sends itself.
    pub entries: Vec<Filled>,
}

/// The places of persistent sessions, by client id and whole filter. A clone is a frozen copy.
#[derive(Clone, Debug, Default)]
pub struct Places {
    by_client: ByClient<Place>,
    /// The filters of unbounded `$reader` subscriptions, by client id and [slot](StreamFilter::slot).
    slots: ByClient<Box<str>>,
    /// The sum of [`place_bytes`].
    bytes: usize,
}

/// A place in a full B-tree node.
fn place_bytes(filter: &str) -> usize {
    let in_slot =
        |slot: String| size_of::<[Box<str>; 2]>() + heap::block(slot.len()) + heap::block(filter.len());
    size_of::<(Box<str>, Place)>() + heap::block(filter.len()) + StreamFilter::slot(filter).map_or(0, in_slot)
}

impl Places {
    pub fn get(&self, client: &str, filter: &str) -> Option<Place> {
        self.by_client.get(client)?.get(filter).copied()
    }

    /// Each with its client id and filter. The order is the same on every node.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &str, Place)> {
        let clients = self.by_client.sorted();
        clients.flat_map(|(client, all)| all.iter().map(move |(filter, place)| (client, &**filter, *place)))
    }

    /// The client's other subscription that a subscription to `filter` replaces.
    pub(crate) fn replaced_by(&self, client: &str, filter: &str) -> Option<&str> {
        let current = self.slots.get(client)?.get(&*StreamFilter::slot(filter)?)?;
        (**current != *filter).then_some(current)
    }

    pub(crate) fn set(&mut self, client: &Arc<str>, filter: &str, place: Place) {
        if insert(&mut self.by_client, client, filter, place) {
            self.bytes += place_bytes(filter);
            if let Some(slot) = StreamFilter::slot(filter) {
                insert(&mut self.slots, client, &slot, filter.into());
            }
        }
    }

    pub(crate) fn remove(&mut self, client: &str, filter: &str) {
        if remove(&mut self.by_client, client, filter) {
            self.bytes -= place_bytes(filter);
            if let Some(slot) = StreamFilter::slot(filter)
                && self.replaced_by(client, filter).is_none()
            {
                remove(&mut self.slots, client, &slot);
            }
        }
    }

    pub(crate) fn remove_all(&mut self, client: &str) {
        self.slots.remove(client);
        if let Some(all) = self.by_client.remove(client) {
            self.bytes -= all.keys().map(|filter| place_bytes(filter)).sum::<usize>();
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        // Most clients have one place, in a node that is otherwise empty.
        let nodes = self.by_client.len() * heap::btree::<(Box<str>, Place)>(1);
        let slots = self.slots.table_bytes() + self.slots.len() * heap::btree::<[Box<str>; 2]>(1);
        self.by_client.table_bytes() + nodes + slots + self.bytes
    }
}

type ByClient<T> = CowMap<Arc<BTreeMap<Box<str>, T>>>;

/// Returns whether the key is new.
fn insert<T: Clone>(map: &mut ByClient<T>, client: &Arc<str>, key: &str, value: T) -> bool {
    match map.get_mut(client) {
        Some(all) => Arc::make_mut(all).insert(key.into(), value).is_none(),
        None => map.insert(Arc::clone(client), Arc::new([(key.into(), value)].into())).is_none(),
    }
}

/// Returns whether the key was there.
fn remove<T: Clone>(map: &mut ByClient<T>, client: &str, key: &str) -> bool {
    let Some(all) = map.get_mut(client).map(Arc::make_mut) else { return false };
    let was_there = all.remove(key).is_some();
    if all.is_empty() {
        map.remove(client);
    }
    was_there
}
