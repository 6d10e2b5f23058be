//! The recent drops of each client id, coalesced by cause, in bounded memory.

use std::collections::HashMap;

use parking_lot::Mutex;
use session::Conn;
use state::DropReason;
use state::shared::key_of;

use super::{Discarded, DropStage};
use crate::events::{Event, EventKind};
use crate::tenants::Departed;

/// Threads that drop messages for different clients rarely contend.
const SHARDS: usize = 16;
/// The size of one generation of a shard, bytes. In all, that is 8 MiB, or at least 8,000 clients with short ids.
const GENERATION_MAX_BYTES: usize = 256 << 10;
/// Longer topics are truncated, bytes.
const TOPIC_MAX_BYTES: usize = 200;
/// What a summary is charged, including its share of the map.
const SUMMARY_BYTES: usize = size_of::<DropSummary>() + TOPIC_MAX_BYTES + 100;

/// The messages that one client has lost for one cause.
#[derive(Clone, Debug)]
pub struct DropSummary {
    pub stage: DropStage,
    pub reason: DropReason,
    pub count: u64,
    /// Unix time of the last drop, milliseconds.
    pub last_ms: u64,
    first_ms: u64,
    detail: &'static str,
    /// The last known topic; empty if there is none.
    topic: String,
    /// The id of the last connection that was affected, and its part of `count`.
    connection: (u64, u64),
}

impl DropSummary {
    pub fn text(&self) -> String {
        let Self { count, detail, topic, .. } = self;
        let (noun, verb) = if *count == 1 { ("message", "was") } else { ("messages", "were") };
        let origin = if self.stage == DropStage::Publish { " that it published" } else { "" };
        let period = match self.last_ms.saturating_sub(self.first_ms) / 1_000 {
            0 => String::new(),
            seconds => format!(" over {seconds} s"),
        };
        let topic = if topic.is_empty() { String::new() } else { format!(" (last topic: {topic})") };
        format!("{count} {noun}{origin} {verb} dropped{period}: {detail}{topic}")
    }

    pub fn to_event(&self, client: &str) -> Event {
        let &Self { count, first_ms, last_ms, .. } = self;
        let topics = (!self.topic.is_empty()).then(|| self.topic.clone()).into_iter().collect();
        Event {
            count,
            first_ms,
            last_ms,
            topics,
            ..Event::new(EventKind::Drop, self.reason.name(), client, self.detail.to_owned())
        }
    }

    fn new(discarded: &Discarded<'_>, now_ms: u64) -> Self {
        let &Discarded { stage, reason, detail, .. } = discarded;
        let (first_ms, last_ms, topic) = (now_ms, now_ms, String::new());
        Self { stage, reason, count: 0, last_ms, first_ms, detail, topic, connection: (0, 0) }
    }

    fn covers(&self, discarded: &Discarded<'_>) -> bool {
        (self.stage, self.reason, self.detail) == (discarded.stage, discarded.reason, discarded.detail)
    }

    fn add(&mut self, discarded: &Discarded<'_>, now_ms: u64) {
        self.count += discarded.count;
        self.last_ms = now_ms;
        if let Some(topic) = discarded.topic.map(truncated) {
            self.topic.clear();
            self.topic.reserve_exact(topic.len());
            self.topic.push_str(topic);
        }
        if let Some(conn) = discarded.conn {
            let before = if self.connection.0 == conn.id() { self.connection.1 } else { 0 };
            self.connection = (conn.id(), before + discarded.count);
        }
    }
}

/// The first [`TOPIC_MAX_BYTES`] of a name.
pub(super) fn truncated(name: &str) -> &str {
    let end = (0..=name.len().min(TOPIC_MAX_BYTES)).rfind(|end| name.is_char_boundary(*end));
    &name[..end.unwrap_or(0)]
}

/// An approximate LRU cache with amortized O(1) eviction: when the young generation is full, it replaces the old one.
#[derive(Default)]
struct Shard {
    young: HashMap<Box<str>, Vec<DropSummary>>,
    young_bytes: usize,
    old: HashMap<Box<str>, Vec<DropSummary>>,
}

impl Shard {
    fn add(&mut self, discarded: &Discarded<'_>, now_ms: u64) {
        let client = discarded.client;
        let known = self.young.get_mut(client).and_then(|all| all.iter_mut().find(|s| s.covers(discarded)));
        if let Some(summary) = known {
            return summary.add(discarded, now_ms);
        }
        let mut summaries = self.young.remove(client).unwrap_or_else(|| {
            let promoted = self.old.remove(client).unwrap_or_default();
            self.young_bytes += client.len() + promoted.len() * SUMMARY_BYTES;
            promoted
        });
        let at = summaries.iter().position(|summary| summary.covers(discarded)).unwrap_or_else(|| {
            self.young_bytes += SUMMARY_BYTES;
            summaries.reserve_exact(1);
            summaries.push(DropSummary::new(discarded, now_ms));
            summaries.len() - 1
        });
        summaries[at].add(discarded, now_ms);
        self.young.insert(client.into(), summaries);
        if self.young_bytes >= GENERATION_MAX_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
    }

    fn get(&self, client: &str) -> &[DropSummary] {
        self.young.get(client).or_else(|| self.old.get(client)).map_or(&[], Vec::as_slice)
    }
}

#[derive(Default)]
pub(super) struct History([Mutex<Shard>; SHARDS]);

impl History {
    pub(super) fn add(&self, discarded: &Discarded<'_>, now_ms: u64) {
        if !discarded.client.is_empty() {
            self.shard(discarded.client).lock().add(discarded, now_ms);
        }
    }

    pub(super) fn forget(&self, departed: &Departed) {
        for shard in &self.0 {
            let Shard { young, old, .. } = &mut *shard.lock();
            for generation in [young, old] {
                generation.retain(|client, _| !departed.owns(client));
            }
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (Box<str>, Vec<DropSummary>)> {
        self.0.iter().flat_map(|shard| {
            let shard = shard.lock();
            shard.young.clone().into_iter().chain(shard.old.clone())
        })
    }

    pub(super) fn of_client(&self, client: &str) -> Vec<DropSummary> {
        self.shard(client).lock().get(client).to_vec()
    }

    pub(super) fn of_connection(&self, conn: &Conn) -> u64 {
        let shard = self.shard(conn.client()).lock();
        let summaries = shard.get(conn.client()).iter();
        let own = summaries.filter(|s| s.stage == DropStage::Delivery && s.connection.0 == conn.id());
        own.map(|summary| summary.connection.1).sum()
    }

    fn shard(&self, client: &str) -> &Mutex<Shard> {
        &self.0[key_of(client) as usize % SHARDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full<'a>(client: &'a str, topic: Option<&'a str>) -> Discarded<'a> {
        Discarded::new(client, DropStage::Queue, DropReason::QueueFull, topic)
    }

    #[test]
    fn drops_are_coalesced_by_client_and_cause() {
        let history = History::default();
        history.add(&full("a", Some("t/1")), 1_000);
        history.add(&Discarded { count: 5, ..full("a", Some("t/2")) }, 2_000);
        history.add(&full("a", None), 4_000);
        history.add(&Discarded::new("a", DropStage::Publish, DropReason::Denied, None), 4_000);
        history.add(&full("b", Some(&"€".repeat(100))), 4_000);
        let texts: Vec<_> = history.of_client("a").iter().map(DropSummary::text).collect();
        assert_eq!(
            texts,
            [
                "7 messages were dropped over 3 s: the queue or the disk budget was full (last topic: t/2)",
                "1 message that it published was dropped: denied by the ACL",
            ]
        );
        assert_eq!(history.of_client("b")[0].topic, "€".repeat(66));
    }

    #[test]
    fn a_storm_evicts_idle_clients_and_keeps_the_count_of_an_active_one() {
        let history = History::default();
        history.add(&full("idle", None), 0);
        for n in 0..100_000 {
            history.add(&full(&format!("client-{n}"), None), 0);
            if n % 1_000 == 0 {
                history.add(&full("active", None), 0);
            }
        }
        assert!(history.of_client("idle").is_empty());
        assert_eq!(history.of_client("active")[0].count, 100);
        assert!((92_000..100_000).all(|n| history.of_client(&format!("client-{n}")).len() == 1));
        let kept: usize = history.0.iter().map(Mutex::lock).map(|s| s.young.len() + s.old.len()).sum();
        assert!(kept * SUMMARY_BYTES <= 2 * SHARDS * GENERATION_MAX_BYTES, "{kept}");
    }
}
