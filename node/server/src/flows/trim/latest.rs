//! An index of the last retained message of each topic in a flow's queue.

use std::collections::BTreeMap;

use mqtt::Message;
use state::Size;

#[derive(Default)]
pub(super) struct LatestRetained {
    /// The position and size of each topic's message.
    topics: BTreeMap<Box<str>, (u64, Size)>,
    total: Size,
    /// The first position that is not indexed.
    pub end: u64,
}

impl LatestRetained {
    /// Takes the messages of the queue in order.
    pub fn push(&mut self, position: u64, message: &Message) {
        self.end = position + 1;
        if message.retain {
            let size = Size::of(message.size_bytes());
            let replaced = self.topics.insert(message.topic().into(), (position, size));
            self.total = self.total + size - replaced.map_or(Size::default(), |(_, size)| size);
        }
    }

    pub fn forget_before(&mut self, head: u64) {
        self.end = self.end.max(head);
        self.topics.retain(|_, (position, _)| *position >= head);
        self.total = self.topics.values().fold(Size::default(), |total, (_, size)| total + *size);
    }

    pub fn is_latest(&self, position: u64, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(|(latest, _)| *latest == position)
    }

    pub fn total(&self) -> Size {
        self.total
    }
}
