//! Groups encoded records by partition.
//!
//! librdkafka sends a request per partition as soon as its linger time has passed. Later records of that partition wait
//! for the response, and the broker's thread spins meanwhile. So a partition's records must be queued in one short
//! burst. Encoding them beforehand, in the order of the rows, also avoids most cache misses.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Record;
use super::pool::Pool;
use crate::Item;

const STAGED_BYTES_MAX: usize = 8 << 20;

/// A record that is ready for a producer.
#[derive(Clone, Copy)]
pub struct Encoded<'a> {
    pub topic: &'a Arc<str>,
    pub partition: usize,
    /// Empty: it has none.
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub id: &'a [u8],
    pub hops: Option<&'a str>,
    pub timestamp: i64,
}

struct Entry<'a> {
    row: usize,
    topic: Arc<str>,
    /// Of the key, the value and the ID.
    lengths: [usize; 3],
    hops: Option<&'a str>,
    timestamp: i64,
}

/// The records of one partition, in order.
#[derive(Default)]
pub struct Burst<'a> {
    partition: usize,
    entries: Vec<Entry<'a>>,
    bytes: Vec<u8>,
}

impl Burst<'_> {
    /// Each with the index of its row.
    pub fn records(&self) -> impl Iterator<Item = (usize, Encoded<'_>)> {
        let mut rest = &self.bytes[..];
        self.entries.iter().map(move |Entry { row, topic, lengths, hops, timestamp }| {
            let [key, value, id] = lengths.map(|length| rest.split_off(..length).expect("it was appended"));
            (
                *row,
                Encoded {
                    topic,
                    partition: self.partition,
                    key,
                    value,
                    id,
                    hops: *hops,
                    timestamp: *timestamp,
                },
            )
        })
    }
}

#[derive(Default)]
pub struct Staging<'a> {
    bursts: BTreeMap<(usize, usize), Burst<'a>>,
    bytes: usize,
}

impl<'a> Staging<'a> {
    pub fn push(
        &mut self,
        row: usize,
        item: &'a Item,
        topic: Arc<str>,
        partition: usize,
        record: &Record<'_>,
    ) {
        let burst = self
            .bursts
            .entry(Pool::turn(partition))
            .or_insert_with(|| Burst { partition, ..Burst::default() });
        let lengths = [&*record.key, &record.value, item.id.as_bytes()].map(|part| {
            burst.bytes.extend_from_slice(part);
            self.bytes += part.len();
            part.len()
        });
        let timestamp = i64::try_from(item.at_ms).unwrap_or(i64::MAX);
        burst.entries.push(Entry { row, topic, lengths, hops: item.flow_hops(), timestamp });
    }

    /// A template can make records far larger than their rows.
    pub fn is_full(&self) -> bool {
        self.bytes >= STAGED_BYTES_MAX
    }

    pub fn into_bursts(self) -> impl Iterator<Item = Burst<'a>> {
        self.bursts.into_values()
    }
}
