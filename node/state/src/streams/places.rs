//! Where the readers of streams are.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use util::heap;

use super::Stream;
use super::syntax::Start;
use crate::cow::CowMap;
use crate::limits::STREAM_PAGE;
use crate::{Body, FeedId, Filled, Incarnation, NodeId, Size, State};

/// The position of one subscription in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub feed: FeedId,
    /// The next offset to read. With `seek`, the tail at the time of the subscription.
    pub offset: u64,
    pub seek: Option<Seek>,
}

/// A start that has to be looked up in the store, among the messages before [`Place::offset`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seek {
    Last(u64),
    /// Milliseconds since the Unix epoch.
    Time(u64),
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
    /// References to the stream's records. None at QoS 0, which the owner sends itself.
    pub entries: Vec<Filled>,
}

/// The places of persistent sessions, by client id and whole filter. A clone is a frozen copy.
#[derive(Clone, Debug, Default)]
pub struct Places {
    by_client: CowMap<Arc<BTreeMap<Box<str>, Place>>>,
    /// The sum of [`place_bytes`].
    bytes: usize,
}

/// A place in a full B-tree node.
fn place_bytes(filter: &str) -> usize {
    size_of::<(Box<str>, Place)>() + heap::block(filter.len())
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

    pub(crate) fn set(&mut self, client: &Arc<str>, filter: &str, place: Place) {
        if self.get(client, filter).is_none() {
            self.bytes += place_bytes(filter);
        }
        match self.by_client.get_mut(client) {
            Some(all) => _ = Arc::make_mut(all).insert(filter.into(), place),
            None => _ = self.by_client.insert(Arc::clone(client), Arc::new([(filter.into(), place)].into())),
        }
    }

    pub(crate) fn remove(&mut self, client: &str, filter: &str) {
        let Some(all) = self.by_client.get_mut(client).map(Arc::make_mut) else { return };
        if all.remove(filter).is_some() {
            self.bytes -= place_bytes(filter);
        }
        if all.is_empty() {
            self.by_client.remove(client);
        }
    }

    pub(crate) fn remove_all(&mut self, client: &str) {
        if let Some(all) = self.by_client.remove(client) {
            self.bytes -= all.keys().map(|filter| place_bytes(filter)).sum::<usize>();
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        // Most clients have one place, in a node that is otherwise empty.
        let nodes = self.by_client.len() * heap::btree::<(Box<str>, Place)>(1);
        self.by_client.table_bytes() + nodes + self.bytes
    }
}

impl State {
    /// The places of persistent sessions in streams.
    pub fn places(&self) -> &Places {
        &self.sessions.places
    }

    /// The first offset of a stream that is in the session's queue: its place is ahead of what it has acknowledged.
    pub fn first_queued_offset(&self, client: &str, feed: FeedId) -> Option<u64> {
        self.sessions.session(client)?.queue.bodies().find_map(|body| match body {
            Body::Stored { address, .. } if address.feed == feed => Some(address.position),
            _ => None,
        })
    }

    /// How much of a stream the session's queue can take now. It leaves half of the limits that `origin` sets to other
    /// messages, so that reading a stream evicts nothing.
    pub fn stream_room(&self, client: &str, origin: NodeId) -> Option<Size> {
        let session = self.sessions.session(client)?;
        let (queued, limits) = (session.queue.in_memory(), self.cluster.queue_limits(origin).size());
        let window = u64::from(session.receive_maximum);
        let page = if self.cluster.pressure().memory { crate::limits::UNDER_PRESSURE } else { STREAM_PAGE };
        let most = Size {
            messages: (window + 2 * page.messages).min(limits.messages / 2).max(1),
            bytes: (2 * STREAM_PAGE.bytes).min(limits.bytes / 2).max(1),
        };
        let room = most - queued;
        // A command for each acknowledgement would cost more than the messages do.
        let is_worthwhile = room.messages >= page.messages.min(most.messages.div_ceil(2)) && room.bytes > 0;
        is_worthwhile
            .then(|| Size { messages: room.messages.min(page.messages), bytes: room.bytes.min(page.bytes) })
    }
}
