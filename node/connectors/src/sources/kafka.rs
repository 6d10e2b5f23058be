//! A topic of Kafka. The brokers keep the position for a group that has no members: whoever uses the source sees to it that
//! there is one reader, and the next one need not wait until the brokers miss the last.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::QoS;
use krafka::admin::{AlterConsumerGroupOffsetsOptions, ListConsumerGroupOffsetsOptions};
use krafka::consumer::{AutoOffsetReset, Consumer, ConsumerRecord, TopicPartition};
use krafka::{CloseOptions, KrafkaError};
use tokio::time::timeout;

use super::{Done, Group, NAMES, Next, Record, Source, SourceError, user_properties};
use crate::kafka::check_topic;
use crate::kafka::cluster::{Cluster, Endpoint, Open, close_later};
use crate::{BadTarget, Context, Options};

/// How long to wait for records.
const MOMENT: Duration = Duration::from_millis(500);
/// How long closing a connection may take.
const CLOSING: Duration = Duration::from_secs(5);

struct Topic {
    endpoint: Endpoint,
    context: Arc<Context>,
    topic: String,
    group: String,
    from_start: bool,
    reader: Option<Reader>,
    /// What arrived and was not asked for yet.
    ahead: VecDeque<ConsumerRecord>,
    /// Where the records end that arrived by an earlier connection, by partition. They come again.
    known: HashMap<i32, i64>,
    number: u64,
    /// What was returned and is not done: number, partition and offset.
    open: VecDeque<(u64, i32, i64)>,
}

struct Reader {
    consumer: Arc<Consumer>,
    cluster: Cluster,
    _open: Open,
}

pub fn source(
    mut options: Options,
    topic: &str,
    flow: &str,
    context: &Arc<Context>,
) -> Result<Box<dyn Source>, BadTarget> {
    let endpoint = Endpoint::take(&mut options)?;
    if !options.shape.path().trim_matches('/').is_empty() {
        return Err(BadTarget::url("ends with the servers: FROM names the topic"));
    }
    check_topic(topic).map_err(|error| BadTarget::option(NAMES, error))?;
    let Group { name, from_start } = Group::take(&mut options, flow)?;
    options.finish(&[&Group::KNOWN[..], &endpoint.known()].concat())?;
    Ok(Box::new(Topic {
        endpoint,
        context: Arc::clone(context),
        topic: topic.to_owned(),
        group: name,
        from_start,
        reader: None,
        ahead: VecDeque::new(),
        known: HashMap::new(),
        number: 0,
        open: VecDeque::new(),
    }))
}

impl Topic {
    async fn read(&mut self, max: usize) -> Result<Vec<Record>, String> {
        if self.ahead.is_empty() {
            let consumer = self.consumer().await?;
            let arrived = consumer.poll(MOMENT).await;
            for record in self.checked(arrived)? {
                if self.known.get(&record.partition).is_none_or(|end| record.offset >= *end) {
                    self.known.remove(&record.partition);
                    self.ahead.push_back(record);
                }
            }
        }
        let records = self.ahead.drain(..max.min(self.ahead.len()));
        let records = records.map(|record| {
            self.number += 1;
            self.open.push_back((self.number, record.partition, record.offset));
            to_record(self.number, record)
        });
        Ok(records.collect())
    }

    async fn consumer(&mut self) -> Result<Arc<Consumer>, String> {
        if self.reader.is_none() {
            let connected = timeout(self.endpoint.patience, self.connect()).await;
            let connected = connected
                .unwrap_or_else(|_| Err(format!("no answer in {} ms", self.endpoint.patience.as_millis())));
            self.reader = Some(connected.map_err(|why| self.told(&why))?);
            let open = self.open.iter().map(|(_, partition, offset)| (*partition, *offset));
            let ahead = self.ahead.iter().map(|record| (record.partition, record.offset));
            self.known = open.chain(ahead).map(|(partition, offset)| (partition, offset + 1)).collect();
        }
        let reader = self.reader.as_ref().map(|reader| Arc::clone(&reader.consumer));
        reader.ok_or_else(|| self.told("no connection"))
    }

    async fn connect(&self) -> Result<Reader, String> {
        let cluster = Cluster::connect(&self.endpoint, &self.context).await?;
        let told = |error: krafka::KrafkaError| cluster.failure().unwrap_or_else(|| error.to_string());
        // Partitions that are added later are read from their start.
        let consumer = cluster.kafka.consumer_without_group().auto_offset_reset(AutoOffsetReset::Earliest);
        let consumer = Arc::new(consumer.metrics_push(false).build().await.map_err(told)?);
        let (closed, reached) = (Arc::clone(&consumer), cluster.clone());
        let open = close_later(async move {
            let _ = closed.close_with(CloseOptions::new().timeout(CLOSING)).await;
            drop(reached);
        });
        consumer.subscribe([&self.topic]).await.map_err(told)?;
        self.go_on(&cluster, &consumer).await.map_err(told)?;
        Ok(Reader { consumer, cluster, _open: open })
    }

    /// Moves a new consumer to the position of the group.
    async fn go_on(&self, cluster: &Cluster, consumer: &Consumer) -> krafka::Result<()> {
        let partitions = consumer.assignment().await.remove(&self.topic).unwrap_or_default();
        if partitions.is_empty() {
            return Err(KrafkaError::illegal_state(format!("there is no topic {}", self.topic)));
        }
        let options = ListConsumerGroupOffsetsOptions::default();
        let known = cluster.kafka.admin().list_consumer_group_offsets(&self.group, options).await?;
        let mut begun = HashMap::new();
        for partition in partitions {
            let key = TopicPartition::new(&*self.topic, partition);
            let offset = match known.get(&key) {
                Some(Ok(known)) => known.offset,
                Some(Err(error)) => return Err(error.clone()),
                None => None,
            };
            let offset = match offset {
                Some(offset) => offset,
                None => {
                    let (first, end) = consumer.fetch_watermarks(&self.topic, partition).await?;
                    let offset = if self.from_start { first } else { end };
                    begun.insert(key, offset);
                    offset
                }
            };
            consumer.seek(&self.topic, partition, offset).await?;
        }
        // The next reader begins there too, also if nothing is done until then.
        self.commit(cluster, begun).await
    }

    async fn commit(&self, cluster: &Cluster, offsets: HashMap<TopicPartition, i64>) -> krafka::Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let options = AlterConsumerGroupOffsetsOptions::default();
        let admin = cluster.kafka.admin();
        let committed = admin.alter_consumer_group_offsets(&self.group, offsets, options).await?;
        committed.into_values().collect()
    }

    /// Ends the connection after an error that it does not survive.
    fn checked<T>(&mut self, result: krafka::Result<T>) -> Result<T, String> {
        result.map_err(|error| {
            let failure = self.reader.as_ref().and_then(|reader| reader.cluster.failure());
            if !error.is_retriable() {
                self.reader = None;
            }
            self.told(&failure.unwrap_or_else(|| error.to_string()))
        })
    }

    fn told(&self, why: &str) -> String {
        let (host, port) = &self.endpoint.servers.list[0];
        format!("kafka {host}:{port}: {why}")
    }
}

impl Source for Topic {
    fn next(&mut self, max: usize) -> Next<'_> {
        Box::pin(async move { self.read(max).await.map_err(SourceError::Read) })
    }

    fn done(&mut self, upto: u64) -> Done<'_> {
        Box::pin(async move {
            let count = self.open.partition_point(|(number, ..)| *number <= upto);
            if count > 0 {
                // The last offset of each partition counts.
                let next_offset = |(_, partition, offset): &(u64, i32, i64)| {
                    (TopicPartition::new(&*self.topic, *partition), offset + 1)
                };
                let offsets = self.open.iter().take(count).map(next_offset).collect();
                self.consumer().await.map_err(SourceError::Acknowledge)?;
                let cluster = self.reader.as_ref().map(|reader| reader.cluster.clone());
                if let Some(cluster) = cluster {
                    let committed = self.commit(&cluster, offsets).await;
                    self.checked(committed).map_err(SourceError::Acknowledge)?;
                }
                self.open.drain(..count);
            }
            Ok(())
        })
    }
}

fn to_record(number: u64, record: ConsumerRecord) -> Record {
    let headers = record.headers.into_iter().map(|(name, value)| (name, value.unwrap_or_default().to_vec()));
    Record {
        number,
        id: format!("{}-{}-{}", record.topic, record.partition, record.offset),
        topic: record.topic.to_string(),
        key: record.key.map(|key| String::from_utf8_lossy(&key).into_owned()).unwrap_or_default(),
        payload: record.value.unwrap_or_default().to_vec(),
        qos: QoS::AtLeastOnce,
        properties: user_properties(headers),
        at_ms: u64::try_from(record.timestamp).unwrap_or(0),
        ..Record::default()
    }
}
