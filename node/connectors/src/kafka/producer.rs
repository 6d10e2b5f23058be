//! The few functions of the Kafka client that are used here, and what its errors mean.

use std::sync::Arc;
use std::time::Duration;

use krafka::error::ErrorCode;
use krafka::producer::{DeliveryHandle, Producer};
use krafka::{CloseOptions, KrafkaError, Record};

use super::Kafka;
use super::cluster::{Cluster, Open, close_later};
use crate::Context;

/// How long the client itself repeats a record. Longer than any repair: a row that it gives up may come twice.
const DELIVERY: Duration = Duration::from_hours(24 * 7);
/// How long a topic may take to appear.
const TOPIC: Duration = Duration::from_secs(5);
/// How long records wait for others. A flush sends them, unless the caller has stopped waiting.
const LINGER: Duration = Duration::from_secs(1);
/// Bytes of one request to a partition. Larger records go alone, so that a broker refuses nothing but them.
const BATCH_BYTES: usize = 256 << 10;

/// What an error means for a record.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    /// Kafka will never take it.
    #[error("{0}")]
    Refused(String),
    /// It may be taken later.
    #[error("{0}")]
    NotNow(String),
    /// This client sends nothing more.
    #[error("{0}")]
    Ended(String),
}

/// A producer. What it holds ends with it.
pub struct Sender {
    producer: Arc<Producer>,
    cluster: Cluster,
    _open: Open,
}

impl Sender {
    /// # Errors
    /// Says why there is no connection. Holds no secret.
    pub async fn connect(target: &Kafka, context: &Arc<Context>) -> Result<Self, String> {
        let cluster = Cluster::connect(&target.endpoint, context).await?;
        let producer = cluster.kafka.producer();
        let producer = producer
            .compression(target.compression)
            .batch_size(BATCH_BYTES)
            .linger(LINGER)
            .delivery_timeout(DELIVERY)
            // Earlier than the batch, so that the reason is told.
            .max_block(TOPIC.min(target.endpoint.patience / 2))
            .metrics_push(false)
            .build()
            .await;
        let producer = producer.map_err(|error| cluster.failure().unwrap_or_else(|| error.to_string()))?;
        let producer = Arc::new(producer);
        let (closed, reached) = (Arc::clone(&producer), cluster.clone());
        let open = close_later(async move {
            // Without this it would go on for as long as it repeats records.
            let _ = closed.close_with(CloseOptions::new().timeout(Duration::ZERO)).await;
            drop(reached);
        });
        Ok(Self { producer, cluster, _open: open })
    }

    /// Takes a record over, behind those before it.
    ///
    /// # Errors
    /// It was not taken over.
    pub async fn enqueue(&self, record: Record) -> Result<DeliveryHandle, Trouble> {
        let topic = record.topic.clone();
        self.producer.enqueue(record).await.map_err(|error| match error {
            KrafkaError::UnknownTopic { .. }
            | KrafkaError::Broker { code: ErrorCode::UnknownTopicOrPartition, .. } => {
                Trouble::NotNow(format!("there is no topic {topic}: create it"))
            }
            // It is too large for this client.
            KrafkaError::Config { message } => Trouble::Refused(message),
            error => trouble(&error),
        })
    }

    /// Waits until there is an answer for each record that was taken over.
    pub async fn flush(&self) {
        // It has no error of its own: the records have.
        let _ = self.producer.flush().await;
    }

    /// Why the last connection to a broker failed; `None`: it did not.
    pub fn failure(&self) -> Option<String> {
        self.cluster.failure()
    }
}

/// What an error means for the record that got it.
pub fn trouble(error: &KrafkaError) -> Trouble {
    let why = error.to_string();
    match error {
        KrafkaError::Broker { code, .. } if is_final(*code) => Trouble::Refused(why),
        KrafkaError::Serialization { .. } | KrafkaError::Compression { .. } => Trouble::Refused(why),
        error if error.is_fatal() => Trouble::Ended(why),
        _ => Trouble::NotNow(why),
    }
}

/// Whether the record is at fault.
fn is_final(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidMessageSize
            | ErrorCode::InvalidTimestamp
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTopic
    )
}
