//! The topic aliases that a client has defined [MQTT-3.3.2.3.4].

use accounting::{Category, Priority, Reservation};
use mqtt::{DecodeError, ReasonCode};
use util::heap;

use crate::Conn;
use crate::charge::ALLOWANCE_BYTES;

/// The table holds its reservation: with the longest topics, it takes megabytes.
#[derive(Debug)]
pub(super) struct Aliases {
    /// By alias minus one; empty: not defined.
    topics: Vec<Box<str>>,
    memory: Reservation,
}

impl Aliases {
    pub fn new(conn: &Conn) -> Self {
        Self { topics: Vec::new(), memory: conn.buffer_reservation(Category::Connections) }
    }

    /// Empty: not defined.
    pub fn topic(&self, alias: u16) -> &str {
        usize::from(alias).checked_sub(1).and_then(|index| self.topics.get(index)).map_or("", |topic| topic)
    }

    /// `alias` is at least 1. MQTT cannot refuse a definition, so an error ends the connection.
    pub fn define(&mut self, alias: u16, topic: &str) -> Result<(), DecodeError> {
        let old = self.topic(alias);
        if old == topic {
            return Ok(());
        }
        let len = self.topics.len().max(alias.into());
        let added = heap::block(topic.len()) + (len - self.topics.len()) * size_of::<Box<str>>();
        let bytes = self.memory.bytes() + added as u64 - heap::block(old.len()) as u64;
        let growth = bytes.saturating_sub(self.memory.bytes());
        if bytes > ALLOWANCE_BYTES as u64 && growth > self.memory.room_at(Priority::Low) {
            let why = "no memory for another topic alias: use fewer aliases or shorter topics";
            return Err(DecodeError::new(ReasonCode::QuotaExceeded, why));
        }
        self.memory.resize(bytes);
        self.topics.resize_with(len, Box::default);
        self.topics[usize::from(alias) - 1] = topic.into();
        Ok(())
    }
}
