//! An idempotent producer whose delivery reports can be awaited.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _, PurgeConfig};
use tokio::sync::oneshot;
use tokio::task::coop::consume_budget;

use super::client::{Client, Task};
use super::endpoint::Endpoint;
use super::monitor::{Monitor, code_of};
use super::staging::Encoded;
use super::{BATCH_ROWS, ID, Kafka, ffi};
use crate::{Context, FLOW_HOPS};

/// Bytes of one record batch. A larger record is sent alone.
const BATCH_BYTES: usize = 256 << 10;
const RECORD_MAX_BYTES: usize = 32 << 20;
/// Bounds the records that are queued or in flight.
const QUEUE_MAX_BYTES: usize = 64 << 20;

/// Resolves when the brokers have acknowledged or refused a record.
pub type Delivery = oneshot::Receiver<Result<(), Code>>;

pub struct Producer {
    pub client: Client<BaseProducer<Monitor>>,
    _events: Task,
}

pub fn config(target: &Kafka, flow: &str) -> ClientConfig {
    let mut config = target.endpoint.config(flow);
    config
        .set("enable.idempotence", "true")
        // Retry for ever: a record that librdkafka gave up on and the flow sent again could be written twice.
        .set("message.timeout.ms", "0")
        .set("request.timeout.ms", target.endpoint.request_timeout_ms())
        // The same partition for a key as Java's producer picks.
        .set("partitioner", "murmur2_random")
        .set("compression.type", target.compression)
        // Long enough to queue a partition's records, even if this thread is preempted: see `staging.rs`.
        .set("linger.ms", if target.batching.rows >= BATCH_ROWS { "10" } else { "2" })
        .set("batch.size", BATCH_BYTES.to_string())
        .set("message.max.bytes", RECORD_MAX_BYTES.to_string())
        .set("queue.buffering.max.kbytes", (QUEUE_MAX_BYTES >> 10).to_string());
    config
}

impl Producer {
    /// # Errors
    /// See [`Client::create`].
    pub async fn create(
        endpoint: &Endpoint,
        context: &Arc<Context>,
        config: ClientConfig,
        monitor: Monitor,
    ) -> Result<Self, String> {
        let client: Client<BaseProducer<Monitor>> =
            Client::create(endpoint, context, config, monitor).await?;
        let producer = Arc::clone(&client.handle);
        let events = Task::spawn(async move {
            loop {
                while ffi::has_events(producer.client()) {
                    producer.poll(Duration::ZERO);
                    consume_budget().await;
                }
                producer.context().events.notified().await;
            }
        });
        Ok(Self { client, _events: events })
    }

    /// Queues a record behind the earlier ones. Does not block.
    ///
    /// # Errors
    /// It was not queued.
    pub fn enqueue(&self, record: Encoded<'_>) -> Result<Delivery, Code> {
        let (sender, delivery) = oneshot::channel();
        let mut headers =
            OwnedHeaders::new_with_capacity(2).insert(Header { key: ID, value: Some(record.id) });
        if record.hops.is_some() {
            headers = headers.insert(Header { key: FLOW_HOPS, value: record.hops });
        }
        let mut queued = BaseRecord::<[u8], [u8], _>::with_opaque_to(record.topic, Box::new(sender))
            .payload(record.value)
            .timestamp(record.timestamp)
            .headers(headers);
        // Records without a key are spread over all partitions.
        queued.key = Some(record.key).filter(|key| !key.is_empty());
        self.client.handle.send(queued).map(|()| delivery).map_err(|(error, _)| code_of(&error))
    }

    /// Why this producer will never send again.
    pub fn fatal_error(&self) -> Option<String> {
        self.client.handle.client().fatal_error().map(|(_, why)| why)
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // A blocking call may keep the client alive for a while. It must not send these records after its successor has.
        self.client.handle.purge(PurgeConfig::default().queue().inflight().non_blocking());
    }
}
