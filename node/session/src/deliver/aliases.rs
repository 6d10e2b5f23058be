//! Topic aliases in messages to a client [MQTT-3.3.2.3.4]. The first topics get one and keep it.

use std::collections::HashMap;

use accounting::{Category, Priority, Reservation};
use foldhash::fast::RandomState;
use util::heap;

use crate::Conn;

/// An alias saves nothing for shorter topics.
const TOPIC_MIN_BYTES: usize = 4;

#[derive(Debug)]
pub(super) struct Aliases {
    by_topic: HashMap<Box<str>, u16, RandomState>,
    memory: Reservation,
}

fn entry_bytes(topic: &str) -> u64 {
    (heap::table::<(Box<str>, u16)>(1) + heap::block(topic.len())) as u64
}

impl Aliases {
    pub fn new(conn: &Conn) -> Self {
        Self { by_topic: HashMap::default(), memory: conn.buffer_reservation(Category::Connections) }
    }

    /// Returns the alias for `topic`, and whether it is new: then the packet must carry the topic too.
    /// Changes nothing, because the packet may turn out not to be sent.
    pub fn choose(&self, topic: &str, maximum: u16) -> Option<(u16, bool)> {
        match self.by_topic.get(topic) {
            Some(alias) => Some((*alias, false)),
            None if topic.len() < TOPIC_MIN_BYTES || self.by_topic.len() >= usize::from(maximum) => None,
            None if entry_bytes(topic) > self.memory.room_at(Priority::Low) => None,
            None => Some((self.by_topic.len() as u16 + 1, true)),
        }
    }

    pub fn assign(&mut self, topic: &str, alias: u16) {
        self.memory.resize(self.memory.bytes() + entry_bytes(topic));
        self.by_topic.insert(topic.into(), alias);
    }
}
