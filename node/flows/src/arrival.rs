//! A message or an event as it came to a node, and what a statement sees of it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use mqtt::{Message, tenant};
use sql::{Births, Input, Value};
use state::BirthPosition;

/// A flow publishes under the client id that consists of this and its name.
pub const CLIENT_PREFIX: &str = "$flow/";
/// What a waiting message takes in memory besides its texts, bytes: a round number above what was measured.
const OVERHEAD_BYTES: usize = 256;

/// Names a waiting message. It is unique, also across copies of a cluster, and the same when the message is read again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Id {
    /// Identifies the ID generator. It is random, except in ids of older releases and of sources.
    pub node: u64,
    /// One life of whatever counts the messages.
    pub epoch: u64,
    pub index: u64,
}

impl Id {
    /// Set in the index of a message that a node has queued without evaluating the condition.
    pub(crate) const UNFILTERED: u64 = 1 << 62;

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-').map(|part| u64::from_str_radix(part, 16).ok());
        Some(Self { node: parts.next()??, epoch: parts.next()??, index: parts.next()?? })
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:x}", self.node, self.epoch, self.index)
    }
}

/// A message or an event that was taken for flows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// When a node took it, milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Of an event: the topic is its name, such as `$events/connected`, and the publisher is the client. A delivery event
    /// has the publisher, payload and properties of its message instead.
    pub message: Arc<Message>,
    pub username: Option<Box<str>>,
    pub address: Option<Box<str>>,
    /// The fields of an event, as a JSON object.
    pub event: Option<Box<str>>,
    /// Set only for Sparkplug messages.
    pub birth_position: Option<BirthPosition>,
}

/// It waits until a flow's target has taken it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub id: Id,
    /// Shared by all flows that take it.
    pub arrival: Arc<Arrival>,
    /// The flow's condition was found true, and that was counted.
    pub(crate) is_matched: bool,
    pub(crate) delivered: Option<Box<Delivered>>,
    /// It was a dead letter.
    pub(crate) is_redriven: bool,
    /// See [`connectors::Item::is_sequenced`].
    pub(crate) is_sequenced: bool,
}

/// The rows of a message that the target has already, so that a retry or a redrive does not repeat them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delivered {
    /// The checksum of the statement that made them. Another one may number its rows differently.
    pub statement: u32,
    pub rows: BTreeSet<u32>,
}

impl Waiting {
    /// A message whose condition has not been evaluated.
    pub fn unfiltered(id: Id, arrival: Arc<Arrival>) -> Self {
        Self { id, arrival, is_matched: false, delivered: None, is_redriven: false, is_sequenced: false }
    }

    pub(crate) fn matched(id: Id, arrival: Arc<Arrival>) -> Self {
        Self { id, arrival, is_matched: true, delivered: None, is_redriven: false, is_sequenced: false }
    }

    /// A message of the queue on a node, whose id tells whether it was filtered.
    pub(crate) fn local(id: Id, arrival: Arc<Arrival>) -> Self {
        Self {
            id,
            arrival,
            is_matched: id.index & Id::UNFILTERED == 0,
            delivered: None,
            is_redriven: false,
            is_sequenced: false,
        }
    }

    pub(crate) fn was_delivered(&self, statement: u32, row: u32) -> bool {
        self.delivered.as_ref().is_some_and(|done| done.statement == statement && done.rows.contains(&row))
    }

    pub(crate) fn note_delivered(&mut self, statement: u32, row: u32) {
        self.delivered.take_if(|done| done.statement != statement);
        self.delivered
            .get_or_insert_with(|| Box::new(Delivered { statement, rows: BTreeSet::new() }))
            .rows
            .insert(row);
    }
}

impl Arrival {
    /// A message without anything that only its connection knows.
    pub fn new(at_ms: u64, message: Arc<Message>) -> Self {
        Self { at_ms, message, username: None, address: None, event: None, birth_position: None }
    }

    /// The client that has published it. `None`: it is an event, or a message of a flow or of the API.
    pub(crate) fn client(&self) -> Option<&str> {
        let publisher = self.message.publisher();
        (self.event.is_none() && !publisher.is_empty() && !publisher.starts_with(CLIENT_PREFIX))
            .then_some(publisher)
    }

    /// The tenant that it is charged to: that of its topic, or else of its user or client.
    pub fn tenant(&self) -> Option<&str> {
        let mut names = self.username.as_deref().into_iter().chain([self.message.publisher()]);
        tenant::of_topic(self.message.topic())
            .or_else(|| Some(names.find_map(|name| tenant::split_name(name))?.0))
    }

    /// What it takes in memory, bytes.
    pub fn size_bytes(&self) -> usize {
        let len = |text: &Option<Box<str>>| text.as_ref().map_or(0, |text| text.len());
        let texts = len(&self.username) + len(&self.address) + len(&self.event);
        OVERHEAD_BYTES + self.message.size_bytes() + texts
    }

    /// The fields of an event as a statement sees them; `None`: this is a message.
    pub fn fields(&self) -> Option<Value> {
        let fields = self.event.as_ref()?;
        Some(Value::from_json(fields.as_bytes()).unwrap_or_else(|_| Value::Map(Vec::new())))
    }

    /// `fields`: what [`Self::fields`] has returned.
    pub fn input<'a>(&'a self, id: &'a str, node: &'a str, fields: Option<&'a Value>) -> Input<'a> {
        let mqtt::Publication { topic, payload, properties, qos, retain, publisher, .. } =
            self.message.borrow();
        Input {
            id,
            topic,
            payload,
            qos,
            retain,
            properties,
            client_id: publisher,
            username: self.username.as_deref(),
            address: self.address.as_deref(),
            node,
            at_ms: self.at_ms,
            event: fields,
            births: Births::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_hexadecimal() {
        assert_eq!(Id { node: 0xab, epoch: 2, index: 255 }.to_string(), "ab-2-ff");
    }
}
