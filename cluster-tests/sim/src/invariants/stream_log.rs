//! A copy of a stream's records, taken from the stores as it grows. It keeps those that are gone.

use std::ops::Range;

use super::queue_copy::read;
use crate::history::MessageId;
use crate::world::World;

#[derive(Clone, Copy)]
pub struct Logged {
    pub message: MessageId,
    pub timestamp_ms: u64,
}

#[derive(Default)]
pub struct StreamLog {
    /// By offset.
    pub records: Vec<Logged>,
}

impl StreamLog {
    /// Copies what is new from any node that can read it, and returns its offsets.
    pub fn update(&mut self, name: &str, world: &World) -> Range<usize> {
        let known = self.records.len();
        if known as u64 >= world.stream_offsets(name).end {
            return known..known;
        }
        for member in world.machines().iter().filter_map(|machine| machine.member()) {
            let Some(stream) = member.broker.state().streams().get(name).cloned() else { continue };
            for record in read(&member.broker, stream.feed, self.records.len(), stream.offsets().end) {
                let message = MessageId::parse(record.message.payload()).expect("a message of the scenario");
                self.records.push(Logged { message, timestamp_ms: record.timestamp_ms() });
            }
        }
        known..self.records.len()
    }
}
