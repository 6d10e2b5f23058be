//! What a Kafka source shares with its background task.

use std::collections::VecDeque;

use super::positions::Positions;
use crate::Record;

/// Prefetched records, in addition to librdkafka's queue. One record may exceed the bytes.
const BUFFER_BYTES: usize = 1 << 20;
const BUFFER_RECORDS: usize = 4096;

pub struct State {
    pub positions: Positions,
    /// The [version](Positions::version) that the brokers have stored.
    pub committed: u64,
    pub errors: Errors,
    buffer: VecDeque<Record>,
    buffer_bytes: usize,
}

/// Each error stands until the operation that failed succeeds, so that reconnecting alone does not hide it.
#[derive(Default)]
pub struct Errors {
    pub connection: Option<String>,
    pub commit: Option<String>,
    pub fetch: Option<String>,
    /// Some partitions cannot be read; the others are.
    pub leaders: Option<String>,
}

impl State {
    pub fn new(positions: Positions) -> Self {
        Self { positions, committed: 0, errors: Errors::default(), buffer: VecDeque::new(), buffer_bytes: 0 }
    }

    pub fn error(&self) -> Option<&str> {
        self.commit_obstacle().or(self.errors.fetch.as_deref()).or(self.errors.leaders.as_deref())
    }

    /// Why offsets cannot be committed at the moment.
    pub fn commit_obstacle(&self) -> Option<&str> {
        self.errors.connection.as_deref().or(self.errors.commit.as_deref())
    }

    pub fn has_records(&self) -> bool {
        !self.buffer.is_empty()
    }

    pub fn has_room(&self) -> bool {
        self.buffer_bytes < BUFFER_BYTES && self.buffer.len() < BUFFER_RECORDS
    }

    /// Numbers and buffers a fetched record.
    pub fn push(&mut self, partition: i32, offset: i64, mut record: Record) {
        record.number = self.positions.fetched(partition, offset);
        self.buffer_bytes += size(&record);
        self.buffer.push_back(record);
    }

    pub fn take_records(&mut self, max: usize) -> Vec<Record> {
        let records: Vec<_> = self.buffer.drain(..max.min(self.buffer.len())).collect();
        self.buffer_bytes -= records.iter().map(size).sum::<usize>();
        records
    }
}

fn size(record: &Record) -> usize {
    record.payload.len() + record.key.len() + record.properties.len()
}
