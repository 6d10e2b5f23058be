//! Metrics of streams.

use std::time::Duration;

use server::Node;

use super::family::{Family, Series, Value};
use crate::routes::streams::{info, progress};
use crate::streams::StreamInfo;

struct Sample {
    info: StreamInfo,
    /// Connected to this node.
    readers: usize,
    lag_max: u64,
}

pub(super) struct Streams(Vec<Sample>);

impl Streams {
    pub fn of(node: &Node) -> Self {
        let Some(member) = node.member() else { return Self(Vec::new()) };
        let streams = member.broker.state().streams().clone();
        let samples = streams.iter().map(|(name, stream)| {
            let readers = member.broker.streams.local_readers(stream);
            let lags = readers.iter().map(|reader| progress(stream, reader.behind_at).1);
            Sample {
                info: info(&member, name, stream),
                readers: readers.len(),
                lag_max: lags.max().unwrap_or(0),
            }
        });
        Self(samples.collect())
    }

    fn each<V: Value>(&self, to: &mut Series, value: fn(&Sample) -> V) {
        self.0.iter().for_each(|stream| to.set_of([&stream.info.name], value(stream)));
    }
}

type Entry = Family<Streams>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::gauge("rookery_stream_messages", "Messages in the stream, cluster-wide", |all, to| {
        all.each(to, |stream| stream.info.messages);
    })
    .by(&["stream"]),
    Entry::gauge("rookery_stream_bytes", "Size of the messages in the stream, cluster-wide", |all, to| {
        all.each(to, |stream| stream.info.bytes);
    })
    .by(&["stream"]),
    Entry::counter(
        "rookery_stream_appended_total",
        "Messages recorded since the stream was created, cluster-wide",
        |all, to| all.each(to, |stream| stream.info.next_offset),
    )
    .by(&["stream"]),
    Entry::gauge(
        "rookery_stream_oldest_age_seconds",
        "Age of the oldest message, cluster-wide; 0 if the stream is empty",
        |all, to| all.each(to, |stream| Duration::from_millis(stream.info.oldest_age_ms.unwrap_or(0))),
    )
    .by(&["stream"]),
    Entry::counter(
        "rookery_stream_duplicates_total",
        "Messages ignored because their msg-id was seen within the deduplication window, cluster-wide",
        |all, to| all.each(to, |stream| stream.info.duplicates),
    )
    .by(&["stream"]),
    Entry::counter(
        "rookery_stream_dedup_evictions_total",
        "Message IDs evicted before the end of the deduplication window for lack of memory, cluster-wide",
        |all, to| all.each(to, |stream| stream.info.dedup_evictions),
    )
    .by(&["stream"]),
    Entry::gauge("rookery_stream_readers", "Readers connected to this node", |all, to| {
        all.each(to, |stream| stream.readers);
    })
    .by(&["stream"]),
    Entry::gauge(
        "rookery_stream_reader_lag_max",
        "Highest lag among the readers connected to this node, in messages",
        |all, to| all.each(to, |stream| stream.lag_max),
    )
    .by(&["stream"]),
];
