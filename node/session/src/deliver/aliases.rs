//! Topic aliases in messages to a client [MQTT-3.3.2.3.4]. The first topics get one and keep it.

use std::collections::HashMap;

use foldhash::fast::RandomState;

/// An alias saves nothing for shorter topics.
const TOPIC_MIN_BYTES: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Aliases {
    by_topic: HashMap<Box<str>, u16, RandomState>,
}

impl Aliases {
    /// Returns the alias for `topic`, and whether it is new: then the packet must carry the topic too.
    /// Changes nothing, because the packet may turn out not to be sent.
    pub fn choose(&self, topic: &str, maximum: u16) -> Option<(u16, bool)> {
        match self.by_topic.get(topic) {
            Some(alias) => Some((*alias, false)),
            None if topic.len() < TOPIC_MIN_BYTES || self.by_topic.len() >= usize::from(maximum) => None,
            None => Some((self.by_topic.len() as u16 + 1, true)),
        }
    }

    pub fn assign(&mut self, topic: &str, alias: u16) {
        self.by_topic.insert(topic.into(), alias);
    }
}
