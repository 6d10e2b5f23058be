//! An operator who declares the streams and the work queue while the cluster forms.

use std::sync::Arc;

use broker::{Broker, SinkError};
use state::{StreamConfig, WorkQueueConfig};

use super::Stage;
use super::cast::{
    ACK_TIMEOUT_MS, ARCHIVE, JOB_ATTEMPTS, JOB_FILTER, RECENT, SINK_OPERATOR, StreamSpec, WORK_QUEUE,
};
use crate::history::Event;
use crate::scenario::Sinks;

const BACKOFF_MS: u64 = 50;

/// Retries until a node confirms all declarations.
pub async fn run(sinks: Sinks, mut stage: Stage) -> turmoil::Result {
    loop {
        stage.pause(50, 100).await;
        let node = stage.any_node();
        let call = stage.world.machine(node).call(|broker| declare(broker, sinks));
        if let Some(call) = call
            && let Ok(Ok(())) = call.await
        {
            // The forming phase waits for this, as it does for subscribers.
            stage.history.without_connection(SINK_OPERATOR, Event::Subscribed { filter: JOB_FILTER });
            return Ok(());
        }
    }
}

async fn declare(broker: Arc<Broker>, sinks: Sinks) -> Result<(), SinkError> {
    let stream = |spec: StreamSpec| StreamConfig::new(spec.records.map(Box::from).into());
    let recent = StreamConfig {
        max_bytes: Some(sinks.recent_bytes),
        max_age_ms: sinks.recent_age_ms,
        ..stream(RECENT)
    };
    let queue = WorkQueueConfig {
        max_attempts: JOB_ATTEMPTS,
        ack_timeout_ms: ACK_TIMEOUT_MS,
        backoff_ms: BACKOFF_MS,
        prefetch: sinks.prefetch,
        max_messages: sinks.max_jobs,
        ..WorkQueueConfig::new(vec![JOB_FILTER.into()])
    };
    broker.streams.declare(ARCHIVE.name, stream(ARCHIVE), true).await?;
    broker.streams.declare(RECENT.name, recent, true).await?;
    broker.work_queues.declare(WORK_QUEUE, queue, true).await
}
