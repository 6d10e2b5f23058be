//! Sends batches, and tracks each row by its id until its outcome is reported.
//!
//! After a timeout the producer still holds the rows, and the brokers may have written them. When the flow sends them
//! again, the lane waits for the first attempt instead of producing duplicates.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use foldhash::{HashMap, HashMapExt as _};
use futures::future::BoxFuture;
use rdkafka::error::RDKafkaErrorCode as Code;
use sql::Row;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use util::env;

use super::client::Role as _;
use super::pool::Pool;
use super::producer::Delivery;
use super::{BATCH_ROWS_MAX, Kafka, ffi, topics};
use crate::{Action, Context, Item, Report};

/// How long a topic may take to appear after the request that creates it.
const CREATION: Duration = Duration::from_secs(2);
const CREATION_POLL: Duration = Duration::from_millis(100);
/// How long the rest of an interrupted batch is awaited: in all, and without a delivery report.
const DRAIN_MAX: Duration = Duration::from_secs(10);
const DRAIN_STALL: Duration = Duration::from_secs(1);
/// librdkafka keeps every topic that it was asked about, so the producers are replaced after this many bad ones.
const BAD_TOPICS_MAX: usize = 1000;
/// Finished rows that are remembered although the flow has not asked for them again.
const ORPHANS_MAX: usize = BATCH_ROWS_MAX;
/// The most rows that are queued without yielding to other tasks.
const YIELD_EVERY: usize = 1000;

pub struct Lane {
    kafka: Arc<Kafka>,
    context: Arc<Context>,
    session: Option<Session>,
    rows: HashMap<Arc<str>, RowState>,
}

/// The result of looking up topics: for each, its number of partitions or the broker's error.
type Lookup = BoxFuture<'static, Result<Vec<(String, Result<usize, Code>)>, Code>>;

/// A pool of producers, and what it has learned.
struct Session {
    pool: Pool,
    /// Rows are queued only for these. librdkafka would hold rows for a missing topic, and not notice its creation.
    /// The values are partition counts, which may be stale.
    good_topics: HashMap<String, usize>,
    bad_topics: HashSet<String>,
    /// Kept across calls, because it cannot be cancelled.
    lookup: Option<Lookup>,
    /// It is replaced as soon as no row is in flight.
    is_retired: bool,
}

enum RowState {
    InFlight {
        delivery: Delivery,
        topic: String,
        is_alone: bool,
    },
    /// Brokers refuse whole record batches as too large, so this row is sent again in a batch of its own.
    Suspect,
    Delivered,
    Rejected(String),
    /// With the other rows that have the same error.
    Failed(String),
}

impl RowState {
    fn is_in_flight(&self) -> bool {
        matches!(self, Self::InFlight { .. })
    }
}

impl Lane {
    pub fn new(kafka: Arc<Kafka>, context: Arc<Context>) -> Self {
        Self { kafka, context, session: None, rows: HashMap::new() }
    }

    async fn deliver_batch(&mut self, items: &[Item]) -> Report {
        self.collect_reports();
        if self.session.as_ref().is_some_and(|session| session.is_retired)
            && !self.rows.values().any(RowState::is_in_flight)
        {
            self.session = None;
        }
        let outage = self.send_batch(items).await.err();
        self.collect_reports();
        let report = self.report(items);
        let Some(why) = outage else { return report };
        if let Some(Session { pool, .. }) = &mut self.session
            && (pool.fatal_error().is_some()
                || pool.first().client.has_stale_certificates(&self.kafka.endpoint, &self.context).await)
        {
            self.session = None;
            self.rows.retain(|_, row| !row.is_in_flight());
        }
        report.unavailable(self.kafka.endpoint.locate(&why), None)
    }

    /// Returns when every row has an outcome, or with the reason for an outage.
    async fn send_batch(&mut self, items: &[Item]) -> Result<(), String> {
        let Self { kafka, context, session, rows } = self;
        let endpoint = &kafka.endpoint;
        let session = match session {
            Some(session) => session,
            None => {
                let create = Pool::create(kafka, context);
                let pool = timeout(endpoint.timeout, create).await.map_err(|_| endpoint.timed_out())??;
                session.insert(Session::new(pool))
            }
        };
        let monitor = session.pool.monitor();
        let mut batch = Batch { kafka, context, session, rows, items, refused_topics: HashMap::new() };
        let sent = tokio::select! {
            biased;
            sent = batch.send() => sent,
            why = monitor.outage() => Err(why),
            () = monitor.stalled(endpoint.timeout) => Err(monitor.explain(&endpoint.timed_out())),
        };
        if sent.is_ok() {
            monitor.recovered();
        }
        batch.session.pool.fatal_error().map_or(sent, Err)
    }

    /// Waits for the rows in flight while the brokers keep acknowledging them.
    async fn drain_batch(&mut self, items: &[Item]) -> Report {
        if let Self { kafka, context, session: Some(session), rows } = self {
            let monitor = session.pool.monitor();
            let mut batch = Batch { kafka, context, session, rows, items, refused_topics: HashMap::new() };
            tokio::select! {
                biased;
                () = batch.settle_all() => {}
                () = monitor.stalled(DRAIN_STALL) => {}
                () = sleep(DRAIN_MAX) => {}
            }
        }
        self.collect_reports();
        self.report(items)
    }

    /// Records the delivery reports that have arrived.
    fn collect_reports(&mut self) {
        let Some(session) = &mut self.session else { return };
        self.rows.retain(|_, row| {
            let RowState::InFlight { delivery, topic, is_alone } = row else { return true };
            let result = match delivery.try_recv() {
                Ok(result) => result,
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Closed) => return false,
            };
            session.outcome(result, topic, *is_alone).map(|state| *row = state).is_some()
        });
    }

    /// Reports the finished rows of the batch, and forgets them.
    fn report(&mut self, items: &[Item]) -> Report {
        let mut report = Report::new(items.len());
        let mut failed: HashMap<String, Vec<usize>> = HashMap::new();
        for (index, item) in items.iter().enumerate() {
            match self.rows.remove_entry(&item.id) {
                Some((_, RowState::Delivered)) => report.deliver(index..index + 1),
                Some((_, RowState::Rejected(why))) => report.reject(index, why),
                Some((_, RowState::Failed(why))) => failed.entry(why).or_default().push(index),
                unfinished => self.rows.extend(unfinished),
            }
        }
        for (why, rows) in failed {
            report.fail(rows, &self.kafka.endpoint.locate(&why));
        }
        if self.rows.values().filter(|row| !row.is_in_flight()).count() > ORPHANS_MAX {
            self.rows.retain(|_, row| row.is_in_flight());
        }
        report
    }
}

impl Session {
    fn new(pool: Pool) -> Self {
        Self {
            pool,
            good_topics: HashMap::new(),
            bad_topics: HashSet::new(),
            lookup: None,
            is_retired: false,
        }
    }

    /// What a delivery report means for its row. `None`: the producer has failed, and the row is still to be sent.
    fn outcome(&mut self, result: Result<(), Code>, topic: &str, is_alone: bool) -> Option<RowState> {
        let Err(code) = result else { return Some(RowState::Delivered) };
        Some(match code {
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge if is_alone => {
                RowState::Rejected(format!("the record is too large for topic {topic}: {code}"))
            }
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge => RowState::Suspect,
            Code::InvalidTopic => RowState::Rejected(topics::explain(topic, code)),
            Code::PurgeQueue | Code::PurgeInflight | Code::Fatal => return None,
            // The other records of a batch with an invalid one.
            Code::InvalidDifferentRecord => RowState::Failed(topics::explain(topic, Code::InvalidRecord)),
            code => {
                self.good_topics.remove(topic);
                // librdkafka drops the partitions of a vanished topic, and their sequence numbers with them.
                self.is_retired |= topics::is_missing(code) || code == Code::UnknownPartition;
                RowState::Failed(topics::explain(topic, code))
            }
        })
    }
}

/// One attempt to send a batch. It may be dropped at any await.
struct Batch<'a> {
    kafka: &'a Kafka,
    context: &'a Arc<Context>,
    session: &'a mut Session,
    rows: &'a mut HashMap<Arc<str>, RowState>,
    items: &'a [Item],
    /// These stay refused for the whole attempt, so that no row overtakes another within its topic.
    refused_topics: HashMap<String, Code>,
}

impl Batch<'_> {
    async fn send(&mut self) -> Result<(), String> {
        let creation_ends = env::now() + CREATION;
        // A row that is left from an earlier attempt may now share its record batch.
        for row in self.rows.values_mut() {
            if let RowState::InFlight { is_alone, .. } = row {
                *is_alone = false;
            }
        }
        // Rows for known topics are under way while the others are looked up.
        loop {
            let unknown = self.enqueue_all().await?;
            if unknown.is_empty() {
                break;
            }
            if self.look_up(unknown, env::now() < creation_ends).await? {
                sleep(CREATION_POLL).await;
            }
        }
        for item in self.items {
            self.settle(&item.id).await;
        }
        self.isolate_suspects().await
    }

    /// Sends each suspect while nothing else is in flight, so that a refusal can only be about that row.
    async fn isolate_suspects(&mut self) -> Result<(), String> {
        let is_suspect = |item: &&Item| matches!(self.rows.get(&item.id), Some(RowState::Suspect));
        let suspects: Vec<_> = self.items.iter().filter(is_suspect).collect();
        if !suspects.is_empty() {
            self.settle_all().await;
        }
        for item in suspects {
            let partition = self.partition(item);
            self.enqueue(item, partition, true).await?;
            self.settle(&item.id).await;
        }
        Ok(())
    }

    /// Queues the new rows, and returns the topics that have to be looked up for the rest.
    ///
    /// Rows are queued partition by partition. librdkafka starts sending at once, so interleaved rows would cost each
    /// partition several requests. The sort is stable, which preserves the order of each key.
    async fn enqueue_all(&mut self) -> Result<BTreeSet<String>, String> {
        let new = self.items.iter().filter(|item| !self.rows.contains_key(&item.id));
        let mut new: Vec<_> = new.map(|item| (self.partition(item), item)).collect();
        new.sort_by_key(|(partition, _)| Pool::turn(*partition));
        let bursts: Vec<_> =
            new.chunk_by(|a, b| a.0 == b.0).flat_map(|rows| rows.chunks(YIELD_EVERY)).collect();
        let mut unknown = BTreeSet::new();
        for burst in bursts {
            for (partition, item) in burst {
                unknown.extend(self.enqueue(item, *partition, false).await?);
            }
            yield_now().await;
        }
        Ok(unknown)
    }

    /// Predicts the row's partition. Rows without a key need no grouping, since librdkafka's partitioning is sticky.
    fn partition(&self, item: &Item) -> usize {
        let key = self.kafka.key(item);
        match self.session.good_topics.get(&self.kafka.topic.render(&item.row)) {
            Some(partitions) if !key.is_empty() => ffi::partition(&key, *partitions),
            _ => 0,
        }
    }

    /// Returns the row's topic if that has to be looked up first.
    async fn enqueue(
        &mut self,
        item: &Item,
        partition: usize,
        is_alone: bool,
    ) -> Result<Option<String>, String> {
        let record = match self.kafka.record(item) {
            Ok(record) => record,
            Err(why) => {
                self.rows.insert(Arc::clone(&item.id), RowState::Rejected(why));
                return Ok(None);
            }
        };
        let mut queued = match self.refused_topics.get(&record.topic) {
            Some(code) => Err(*code),
            None if is_alone || self.session.good_topics.contains_key(&record.topic) => {
                self.session.pool.producer(partition).enqueue(&record)
            }
            None => return Ok(Some(record.topic)),
        };
        // A template can make the records of one batch larger than the producer's queue.
        if matches!(queued, Err(Code::QueueFull)) {
            self.settle_all().await;
            queued = self.session.pool.producer(partition).enqueue(&record);
        }
        let topic = record.topic;
        let state = match queued {
            Ok(delivery) => RowState::InFlight { delivery, topic, is_alone },
            Err(Code::MessageSizeTooLarge) => {
                RowState::Rejected(format!("the record is too large: {} bytes", record.value.len()))
            }
            Err(Code::InvalidTopic) => RowState::Rejected(topics::explain(&topic, Code::InvalidTopic)),
            Err(code @ (Code::QueueFull | Code::Fatal)) => return Err(code.to_string()),
            Err(code) => {
                // As for a topic that vanishes while rows are in flight.
                self.session.is_retired |= self.session.good_topics.remove(&topic).is_some();
                let why = topics::explain(&topic, code);
                self.refused_topics.insert(topic, code);
                RowState::Failed(why)
            }
        };
        self.rows.insert(Arc::clone(&item.id), state);
        Ok(None)
    }

    /// Sorts topics into good and refused ones. Returns whether some are neither, because they may be being created.
    async fn look_up(&mut self, names: BTreeSet<String>, may_wait: bool) -> Result<bool, String> {
        let (endpoint, session) = (&self.kafka.endpoint, &mut *self.session);
        let (client, timeout) = (&session.pool.first().client, endpoint.timeout);
        let is_inherited = session.lookup.is_some();
        let lookup = session.lookup.get_or_insert_with(|| {
            client.call(move |producer| {
                let describe = |name: String| {
                    let topic = topics::describe(producer.native(), &name, timeout)?;
                    Ok((name, topic.map(|topic| topic.online.len() + topic.offline.len())))
                };
                names.into_iter().map(describe).collect()
            })
        });
        let results = lookup.await;
        session.lookup = None;
        let results = match results {
            Ok(results) => results,
            // It belongs to an earlier attempt, which has reported that outage.
            Err(_) if is_inherited => return Ok(false),
            Err(code) => return Err(client.monitor().explain(&endpoint.unanswered(code))),
        };
        let mut is_waiting = false;
        for (name, partitions) in results {
            match partitions {
                Ok(partitions) => {
                    session.pool.prepare(self.kafka, self.context, &name, partitions).await?;
                    session.good_topics.insert(name, partitions);
                }
                Err(_) if is_inherited => {}
                Err(code)
                    if may_wait
                        && endpoint.create
                        && topics::is_missing(code)
                        && !session.bad_topics.contains(&name) =>
                {
                    is_waiting = true;
                }
                Err(code) => {
                    session.bad_topics.insert(name.clone());
                    self.refused_topics.insert(name, code);
                }
            }
        }
        session.is_retired |= session.bad_topics.len() > BAD_TOPICS_MAX;
        Ok(is_waiting)
    }

    async fn settle_all(&mut self) {
        for id in self.rows.keys().cloned().collect::<Vec<_>>() {
            self.settle(&id).await;
        }
    }

    /// Waits for the delivery report of a row that is in flight.
    async fn settle(&mut self, id: &Arc<str>) {
        let Some(row) = self.rows.get_mut(id) else { return };
        let RowState::InFlight { delivery, topic, is_alone } = row else { return };
        let result = delivery.await.unwrap_or(Err(Code::PurgeQueue));
        match self.session.outcome(result, topic, *is_alone) {
            Some(state) => *row = state,
            None => drop(self.rows.remove(id)),
        }
    }
}

impl Action for Lane {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(self.deliver_batch(items))
    }

    fn drain<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(self.drain_batch(items))
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        let Kafka { endpoint, topic, .. } = &*self.kafka;
        let topic = (!topic.has_columns()).then(|| topic.render(&Row::default()));
        Box::pin(topics::check(endpoint, &self.context, topic, !endpoint.create))
    }
}
