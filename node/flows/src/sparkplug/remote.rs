//! The births of a remote MQTT broker. The flow's reader records each in the cluster before it passes on, and so before
//! it acknowledges, that birth or anything behind it.
//!
//! After a reconnect or a failover, the broker delivers unacknowledged messages again, possibly from before a birth that
//! is already recorded. MQTT gives them no position, so each birth is recorded with the digests of its predecessors.

use std::collections::VecDeque;
use std::sync::Arc;

use aws_lc_rs::digest::{self, SHA256};
use connectors::Record;
use futures::future::BoxFuture;
use mqtt::sparkplug::Topic;
use mqtt::{QoS, topic};
use state::{Birth, BirthBatch, BirthOrigin, BirthPosition};

use super::BirthStore;

/// Twice the reader's Receive Maximum.
const RECENT_MAX: usize = 2_048;
const BIRTHS_PER_COMMAND: usize = 64;
/// A command takes no further birth once its tables reach this size.
const TABLE_BYTES_PER_COMMAND: usize = 1 << 20;

/// A record, and where it stands.
enum Staged {
    Unrelated(Record),
    /// Behind this many of the births that are being recorded.
    After(Record, u64),
    /// A redelivery, with its original revision.
    At(Record, u64),
}

/// Every method is cancel safe.
pub(crate) struct RemoteBirths {
    store: Arc<dyn BirthStore>,
    flow: Arc<str>,
    source: u32,
    /// The filters in FROM. Births beyond them yield no rows.
    selected: Vec<Box<str>>,
    unread: VecDeque<Record>,
    staged: Vec<Staged>,
    births: Vec<Birth>,
    recording: Option<BoxFuture<'static, Result<u64, String>>>,
    /// The last messages at QoS 1 or 2: the digests of their birth's topic, and of themselves.
    recent: VecDeque<(u64, u64)>,
}

fn digest_of(topic: &str, payload: &[u8]) -> u64 {
    let mut hash = digest::Context::new(&SHA256);
    for part in [topic.as_bytes(), &[0][..], payload] {
        hash.update(part);
    }
    hash.finish().as_ref()[..8].iter().fold(0, |all, byte| (all << 8) | u64::from(*byte))
}

impl RemoteBirths {
    pub fn new(store: Arc<dyn BirthStore>, flow: Arc<str>, source: u32, selected: Vec<Box<str>>) -> Self {
        let (unread, recent) = (VecDeque::new(), VecDeque::new());
        Self {
            store,
            flow,
            source,
            selected,
            unread,
            staged: Vec::new(),
            births: Vec::new(),
            recording: None,
            recent,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.unread.is_empty() && self.staged.is_empty()
    }

    pub fn extend(&mut self, records: Vec<Record>) {
        self.unread.extend(records);
    }

    /// Another node reads now.
    pub fn clear(&mut self) {
        self.unread.clear();
        self.staged.clear();
        self.births.clear();
        self.recording = None;
    }

    /// The next records with their positions, once the births among them are recorded.
    pub async fn next(&mut self) -> Result<Vec<(Record, Option<BirthPosition>)>, String> {
        if self.staged.is_empty() {
            self.stage();
        }
        let before = if self.births.is_empty() { self.store.revision() } else { self.record().await? };
        let source = self.source;
        let position = |revision| Some(BirthPosition::Remote { source, revision });
        let records = self.staged.drain(..).map(|staged| match staged {
            Staged::Unrelated(record) => (record, None),
            Staged::After(record, births) => (record, position(before + births)),
            Staged::At(record, revision) => (record, position(revision)),
        });
        Ok(records.collect())
    }

    /// Returns the revision before the first birth.
    async fn record(&mut self) -> Result<u64, String> {
        let Self { store, flow, source, births, recording, .. } = self;
        let propose = || {
            let origin = BirthOrigin::Remote { flow: flow.clone(), source: *source };
            store.record(BirthBatch { origin, births: births.clone() })
        };
        let recorded = recording.get_or_insert_with(propose).await;
        *recording = None;
        let last = recorded.map_err(|why| format!("cannot record a Sparkplug birth yet: {why}"))?;
        Ok(last - std::mem::take(births).len() as u64)
    }

    fn stage(&mut self) {
        // A redelivery is looked up in the registry, which must have all births before it.
        while !self.is_command_full()
            && let Some(record) =
                self.unread.pop_front_if(|record| self.births.is_empty() || !record.is_redelivery)
        {
            let staged = self.position(record);
            self.staged.push(staged);
        }
    }

    fn is_command_full(&self) -> bool {
        let table_bytes = self.births.iter().flat_map(|birth| &birth.table).map(|table| table.size_bytes());
        self.births.len() >= BIRTHS_PER_COMMAND || table_bytes.sum::<usize>() >= TABLE_BYTES_PER_COMMAND
    }

    fn position(&mut self, mut record: Record) -> Staged {
        let name = record.topic.clone();
        let Some(topic) = Topic::parse(&name).filter(|_| !record.is_left_out) else {
            return Staged::Unrelated(record);
        };
        let selects =
            |filter: &str| topic::matches(topic::parse_share(filter).map_or(filter, |(_, rest)| rest), &name);
        record.is_left_out = !self.selected.iter().any(|filter| selects(filter));
        let digest = (record.qos != QoS::AtMostOnce).then(|| digest_of(&name, &record.payload));
        let original = digest
            .filter(|_| record.is_redelivery)
            .and_then(|digest| self.store.original_revision(&self.flow, self.source, topic, digest));
        if let Some(revision) = original {
            return Staged::At(record, revision);
        }
        let birth_topic = || digest_of(&topic.birth(), &[]);
        if topic.is_birth() && !record.payload.is_empty() {
            let own = birth_topic();
            self.births.push(Birth {
                topic: name.as_str().into(),
                table: sql::metric_table(&record.payload).map(Arc::new),
                preceded_by: self
                    .recent
                    .iter()
                    .filter(|(of, _)| *of == own)
                    .map(|(_, digest)| *digest)
                    .collect(),
            });
        }
        if let Some(digest) = digest {
            if self.recent.len() == RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back((birth_topic(), digest));
        }
        Staged::After(record, self.births.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use state::BirthLookup;

    use super::*;

    #[derive(Debug, Default)]
    struct CountingStore(AtomicU64);

    impl BirthStore for CountingStore {
        fn revision(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }

        fn lookup(&self, _: &str, _: Topic<'_>, _: BirthPosition) -> BirthLookup {
            BirthLookup::default()
        }

        fn original_revision(&self, _: &str, _: u32, _: Topic<'_>, _: u64) -> Option<u64> {
            None
        }

        fn record(&self, batch: BirthBatch) -> BoxFuture<'static, Result<u64, String>> {
            self.0.fetch_add(batch.births.len() as u64, Ordering::Relaxed);
            Box::pin(std::future::ready(Ok(self.revision())))
        }
    }

    #[tokio::test]
    async fn commands_are_bounded_by_count_and_by_size() {
        let metric = b"\x12\x03\x0a\x01m";
        for (metrics, commands) in
            [(1, vec![BIRTHS_PER_COMMAND, 1]), (TABLE_BYTES_PER_COMMAND / 64, vec![2, 2, 1])]
        {
            let mut births = RemoteBirths::new(Arc::new(CountingStore::default()), "f".into(), 7, Vec::new());
            let topic = "spBv1.0/g/NBIRTH/e".to_owned();
            let birth = Record { topic, payload: metric.repeat(metrics), ..Record::default() };
            births.extend(vec![birth; commands.iter().sum()]);
            for count in commands {
                assert_eq!(births.next().await.expect("recorded").len(), count);
            }
            assert!(births.is_empty());
        }
    }
}
