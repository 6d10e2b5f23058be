//! The producers of a lane.
//!
//! librdkafka sends one request per partition over one connection per broker, and a broker serves a connection's requests
//! one at a time, each until it is replicated. So the partitions of a wide topic are sharded over several producers.

use std::sync::Arc;

use super::client::Role as _;
use super::monitor::Monitor;
use super::producer::{self, Producer};
use super::{Kafka, ffi};
use crate::Context;

/// Consecutive partitions that share a producer. Their leaders are usually spread over the brokers.
const SHARD_PARTITIONS: usize = 12;
/// Each has its own threads, connections and queue.
const PRODUCERS_MAX: usize = 4;

/// Never empty. All producers report to the first one's monitor.
pub struct Pool(Vec<Producer>);

impl Pool {
    /// # Errors
    /// See [`Producer::create`].
    pub async fn create(kafka: &Kafka, context: &Arc<Context>) -> Result<Self, String> {
        Ok(Self(vec![connect(kafka, context, Monitor::new(context.reach.clone())).await?]))
    }

    /// The producer that looks topics up.
    pub fn first(&self) -> &Producer {
        &self.0[0]
    }

    pub fn monitor(&self) -> Arc<Monitor> {
        Arc::clone(self.first().client.handle.native().context())
    }

    /// Adds the producers that a topic needs, once the first has found it. Cancel-safe.
    ///
    /// # Errors
    /// See [`Producer::create`].
    pub async fn prepare(
        &mut self,
        kafka: &Kafka,
        context: &Arc<Context>,
        topic: &str,
        partitions: usize,
    ) -> Result<(), String> {
        for shard in 0..partitions.div_ceil(SHARD_PARTITIONS).min(PRODUCERS_MAX) {
            if shard == self.0.len() {
                let producer = connect(kafka, context, self.monitor().sibling()).await?;
                self.0.push(producer);
            }
            ffi::warm_up(self.0[shard].client.handle.native(), topic);
        }
        Ok(())
    }

    /// The producer for a partition of a [prepared](Self::prepare) topic.
    pub fn producer(&self, partition: usize) -> &Producer {
        &self.0[partition / SHARD_PARTITIONS % PRODUCERS_MAX]
    }

    /// Sorts partitions so that the producers take turns.
    pub fn turn(partition: usize) -> (usize, usize) {
        (partition % SHARD_PARTITIONS, partition)
    }

    /// Why one of the producers will never send again.
    pub fn fatal_error(&self) -> Option<String> {
        self.0.iter().find_map(Producer::fatal_error)
    }
}

async fn connect(kafka: &Kafka, context: &Arc<Context>, monitor: Monitor) -> Result<Producer, String> {
    let config = producer::config(kafka, &context.flow);
    Producer::create(&kafka.endpoint, context, config, monitor).await
}
