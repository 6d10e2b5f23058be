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
use tokio::sync::oneshot::error::TryRecvError;
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};
use util::env;

use super::client::Role as _;
use super::pool::Pool;
use super::producer::Delivery;
use super::staging::{Encoded, Staging};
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
/// Rows that are encoded or queued without yielding to other tasks. Twice as many, to keep a partition's together.
const YIELD_EVERY: usize = 2000;

pub struct Lane {
    kafka: Arc<Kafka>,
    context: Arc<Context>,
    session: Option<Session>,
    /// Those of the current batch, in its order, followed by those that earlier batches have left.
    rows: Vec<(Arc<str>, RowState)>,
}

/// The result of looking up topics: for each, its number of partitions or the broker's error.
type Lookup = BoxFuture<'static, Result<Vec<(String, Result<usize, Code>)>, Code>>;

/// A pool of producers, and what it has learned.
struct Session {
    pool: Pool,
    /// Rows are queued only for these. librdkafka would hold rows for a missing topic, and not notice its creation.
    /// The values are partition counts, which may be stale.
    good_topics: HashMap<Arc<str>, usize>,
    bad_topics: HashSet<String>,
    /// Kept across calls, because it cannot be cancelled.
    lookup: Option<Lookup>,
    /// It is replaced as soon as no row is in flight.
    is_retired: bool,
}

#[derive(Default)]
enum RowState {
    #[default]
    Unsent,
    InFlight {
        delivery: Delivery,
        topic: Arc<str>,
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
        Self { kafka, context, session: None, rows: Vec::new() }
    }

    /// Gives each row of a batch its index, with what is known of it from earlier attempts.
    fn align(&mut self, items: &[Item]) {
        let sent = self.rows.drain(..).filter(|(_, row)| !matches!(row, RowState::Unsent));
        let mut earlier: HashMap<_, _> = sent.collect();
        self.rows.extend(items.iter().map(|item| {
            let known = if earlier.is_empty() { None } else { earlier.remove(&item.id) };
            (item.id.clone(), known.unwrap_or_default())
        }));
        self.rows.extend(earlier);
    }

    async fn deliver_batch(&mut self, items: &[Item]) -> Report {
        self.collect_reports();
        if self.session.as_ref().is_some_and(|session| session.is_retired)
            && !self.rows.iter().any(|(_, row)| row.is_in_flight())
        {
            self.session = None;
        }
        self.align(items);
        let outage = self.send_batch(items).await.err();
        self.collect_reports();
        let report = self.report(items);
        let Some(why) = outage else { return report };
        if let Some(Session { pool, .. }) = &mut self.session
            && (pool.fatal_error().is_some()
                || pool.first().client.has_stale_certificates(&self.kafka.endpoint, &self.context).await)
        {
            self.session = None;
            self.rows.retain(|(_, row)| !row.is_in_flight());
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
        self.align(items);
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
        for (_, row) in &mut self.rows {
            let RowState::InFlight { delivery, topic, is_alone } = row else { continue };
            *row = match delivery.try_recv() {
                Ok(result) => session.outcome(result, topic, *is_alone),
                Err(TryRecvError::Empty) => continue,
                Err(TryRecvError::Closed) => RowState::Unsent,
            };
        }
    }

    /// Reports the finished rows of the batch, and forgets them.
    fn report(&mut self, items: &[Item]) -> Report {
        let mut report = Report::new(items.len());
        let mut failed: HashMap<String, Vec<usize>> = HashMap::new();
        for (index, (_, row)) in self.rows[..items.len()].iter_mut().enumerate() {
            match std::mem::take(row) {
                RowState::Delivered => report.deliver(index..index + 1),
                RowState::Rejected(why) => report.reject(index, why),
                RowState::Failed(why) => failed.entry(why).or_default().push(index),
                unfinished => *row = unfinished,
            }
        }
        self.rows.retain(|(_, row)| !matches!(row, RowState::Unsent));
        for (why, rows) in failed {
            report.fail(rows, &self.kafka.endpoint.locate(&why));
        }
        if self.rows.iter().filter(|(_, row)| !row.is_in_flight()).count() > ORPHANS_MAX {
            self.rows.retain(|(_, row)| row.is_in_flight());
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

    /// What a delivery report means for its row.
    fn outcome(&mut self, result: Result<(), Code>, topic: &str, is_alone: bool) -> RowState {
        let Err(code) = result else { return RowState::Delivered };
        match code {
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge if is_alone => {
                RowState::Rejected(format!("the record is too large for topic {topic}: {code}"))
            }
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge => RowState::Suspect,
            Code::InvalidTopic => RowState::Rejected(topics::explain(topic, code)),
            Code::PurgeQueue | Code::PurgeInflight | Code::Fatal => RowState::Unsent,
            // The other records of a batch with an invalid one.
            Code::InvalidDifferentRecord => RowState::Failed(topics::explain(topic, Code::InvalidRecord)),
            code => {
                self.good_topics.remove(topic);
                // librdkafka drops the partitions of a vanished topic, and their sequence numbers with them.
                self.is_retired |= topics::is_missing(code) || code == Code::UnknownPartition;
                RowState::Failed(topics::explain(topic, code))
            }
        }
    }
}

/// One attempt to send a batch. It may be dropped at any await.
struct Batch<'a> {
    kafka: &'a Kafka,
    context: &'a Arc<Context>,
    session: &'a mut Session,
    rows: &'a mut [(Arc<str>, RowState)],
    items: &'a [Item],
    /// These stay refused for the whole attempt, so that no row overtakes another within its topic.
    refused_topics: HashMap<String, Code>,
}

impl<'a> Batch<'a> {
    async fn send(&mut self) -> Result<(), String> {
        let creation_ends = env::now() + CREATION;
        // A row that is left from an earlier attempt may now share its record batch.
        for (_, row) in self.rows.iter_mut() {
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
        for row in 0..self.items.len() {
            self.settle(row).await;
        }
        self.isolate_suspects().await
    }

    /// Sends each suspect while nothing else is in flight, so that a refusal can only be about that row.
    async fn isolate_suspects(&mut self) -> Result<(), String> {
        let is_suspect = |row: &usize| matches!(self.rows[*row].1, RowState::Suspect);
        let suspects: Vec<_> = (0..self.items.len()).filter(is_suspect).collect();
        if !suspects.is_empty() {
            self.settle_all().await;
        }
        for row in suspects {
            let mut staging = Staging::default();
            self.stage(row, true, &mut staging);
            self.enqueue_staged(staging, true).await?;
            self.settle(row).await;
        }
        Ok(())
    }

    /// Queues the new rows, and returns the topics that have to be looked up for the rest.
    async fn enqueue_all(&mut self) -> Result<BTreeSet<String>, String> {
        let (mut staging, mut unknown) = (Staging::default(), BTreeSet::new());
        for row in 0..self.items.len() {
            if matches!(self.rows[row].1, RowState::Unsent) {
                unknown.extend(self.stage(row, false, &mut staging));
            }
            if staging.is_full() {
                self.enqueue_staged(std::mem::take(&mut staging), false).await?;
            } else if (row + 1) % YIELD_EVERY == 0 {
                yield_now().await;
            }
        }
        self.enqueue_staged(staging, false).await?;
        Ok(unknown)
    }

    /// Returns the row's topic if that has to be looked up first.
    fn stage(&mut self, row: usize, is_alone: bool, staging: &mut Staging<'a>) -> Option<String> {
        let item = &self.items[row];
        let record =
            self.kafka.record(item).map_err(|why| self.rows[row].1 = RowState::Rejected(why)).ok()?;
        let (topic, partition) = match self.session.good_topics.get_key_value(&*record.topic) {
            // Rows without a key need no grouping, since librdkafka's partitioning is sticky.
            Some((topic, _)) if record.key.is_empty() => (topic.clone(), 0),
            Some((topic, partitions)) => (topic.clone(), ffi::partition(&record.key, *partitions)),
            None if is_alone || self.refused_topics.contains_key(&*record.topic) => {
                ((*record.topic).into(), 0)
            }
            None => return Some(record.topic.into_owned()),
        };
        staging.push(row, item, topic, partition, &record);
        None
    }

    async fn enqueue_staged(&mut self, staging: Staging<'a>, is_alone: bool) -> Result<(), String> {
        let mut unyielded = 0;
        for burst in staging.into_bursts() {
            for (row, record) in burst.records() {
                self.rows[row].1 = self.enqueue(record, is_alone).await?;
                unyielded += 1;
                if unyielded % (2 * YIELD_EVERY) == 0 {
                    yield_now().await;
                }
            }
            if unyielded >= YIELD_EVERY {
                unyielded = 0;
                yield_now().await;
            }
        }
        Ok(())
    }

    async fn enqueue(&mut self, record: Encoded<'_>, is_alone: bool) -> Result<RowState, String> {
        let Encoded { topic, partition, .. } = record;
        let mut queued = match self.refused_topics.get(&**topic) {
            Some(code) => Err(*code),
            None => self.session.pool.producer(partition).enqueue(record),
        };
        // A template can make the records of one batch larger than the producer's queue.
        if matches!(queued, Err(Code::QueueFull)) {
            self.settle_all().await;
            queued = self.session.pool.producer(partition).enqueue(record);
        }
        Ok(match queued {
            Ok(delivery) => RowState::InFlight { delivery, topic: topic.clone(), is_alone },
            Err(Code::MessageSizeTooLarge) => {
                RowState::Rejected(format!("the record is too large: {} bytes", record.value.len()))
            }
            Err(Code::InvalidTopic) => RowState::Rejected(topics::explain(topic, Code::InvalidTopic)),
            Err(code @ (Code::QueueFull | Code::Fatal)) => return Err(code.to_string()),
            Err(code) => {
                // As for a topic that vanishes while rows are in flight.
                self.session.is_retired |= self.session.good_topics.remove(topic).is_some();
                self.refused_topics.insert(topic.to_string(), code);
                RowState::Failed(topics::explain(topic, code))
            }
        })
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
                    session.good_topics.insert(name.into(), partitions);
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
        for row in 0..self.rows.len() {
            self.settle(row).await;
        }
    }

    /// Waits for the delivery report of a row that is in flight.
    async fn settle(&mut self, row: usize) {
        let (_, row) = &mut self.rows[row];
        let RowState::InFlight { delivery, topic, is_alone } = row else { return };
        // A report that has arrived must not use up the task's budget.
        let result = unconstrained(delivery).await.unwrap_or(Err(Code::PurgeQueue));
        *row = self.session.outcome(result, topic, *is_alone);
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
        let Kafka { endpoint, fixed_topic, .. } = &*self.kafka;
        Box::pin(topics::check(endpoint, &self.context, fixed_topic.clone(), !endpoint.create))
    }
}
