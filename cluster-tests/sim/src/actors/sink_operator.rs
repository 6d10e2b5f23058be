//! Operators of the streams and the work queue: they declare them while the cluster forms, and purge messages and redrive
//! dead letters during the faults.

use std::sync::Arc;

use broker::{Broker, SinkError};
use state::{QueueOptions, StreamConfig, StreamOptions, WorkQueueConfig};

use super::cast::{
    ACK_TIMEOUT_MS, ARCHIVE, JOB_ATTEMPTS, JOB_FILTER, JOB_KEY, ORDERS, ORDERS_FILTER, ORDERS_WINDOW_MS,
    RECENT, SINK_OPERATOR, SITE_QUEUE, SITE_QUEUE_FILTERS, SITE_STREAM, SITE_STREAM_FILTER, STREAMS,
    StreamSpec, WORK_QUEUE,
};
use super::{Phase, Stage};
use crate::history::{Event, Purge};
use crate::scenario::Sinks;

const BACKOFF_MS: u64 = 50;
const SITE_QUEUE_JOBS_MAX: u64 = 3;
/// Longer than any run, clock jumps included.
const DEDUP_WINDOW_MS: u64 = 3_600_000;

/// Retries until a node confirms all declarations.
pub async fn declare(sinks: Sinks, mut stage: Stage) -> turmoil::Result {
    loop {
        stage.pause(50, 100).await;
        let node = stage.any_node();
        let call = stage.world.machine(node).call(|broker| declare_all(broker, sinks));
        if let Some(call) = call
            && let Ok(Ok(())) = call.await
        {
            // The forming phase waits for this, as it does for subscribers.
            stage.history.without_connection(SINK_OPERATOR, Event::Subscribed { filter: JOB_FILTER });
            return Ok(());
        }
    }
}

async fn declare_all(broker: Arc<Broker>, sinks: Sinks) -> Result<(), SinkError> {
    let stream = |spec: StreamSpec| StreamConfig::new(spec.records.map(Box::from).into());
    let recent = StreamConfig {
        max_bytes: Some(sinks.recent_bytes),
        max_age_ms: sinks.recent_age_ms,
        ..stream(RECENT)
    };
    let dedup_window_ms = sinks.deduplicates.then_some(DEDUP_WINDOW_MS);
    for (name, config) in [(ARCHIVE.name, stream(ARCHIVE)), (RECENT.name, recent)] {
        let options = StreamOptions { dedup_window_ms, ..StreamOptions::default() };
        broker.streams.declare_with(name, config, options, true).await?;
    }
    let options = StreamOptions { dedup_window_ms: Some(ORDERS_WINDOW_MS), ..StreamOptions::default() };
    broker.streams.declare_with(ORDERS, StreamConfig::new(vec![ORDERS_FILTER.into()]), options, true).await?;
    if sinks.has_site {
        broker.streams.declare(SITE_STREAM, StreamConfig::new(vec![SITE_STREAM_FILTER.into()]), true).await?;
        let queue = WorkQueueConfig {
            max_messages: Some(SITE_QUEUE_JOBS_MAX),
            ..WorkQueueConfig::new(SITE_QUEUE_FILTERS.map(Box::from).into())
        };
        broker.work_queues.declare(SITE_QUEUE, queue, true).await?;
    }
    let queue = WorkQueueConfig {
        max_attempts: JOB_ATTEMPTS,
        ack_timeout_ms: ACK_TIMEOUT_MS,
        backoff_ms: BACKOFF_MS,
        prefetch: sinks.prefetch,
        max_messages: sinks.max_jobs,
        ..WorkQueueConfig::new(vec![JOB_FILTER.into()])
    };
    let order_by = sinks.is_ordered.then(|| JOB_KEY.parse().expect("a valid key"));
    let options = QueueOptions { order_by, explicit_ack: sinks.explicit_ack, dedup_window_ms };
    broker.work_queues.declare_with(WORK_QUEUE, queue, options, true).await
}

/// Purges parts of the streams until the faults end.
pub async fn purge(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    while let Some(node) = next_turn(&mut stage).await {
        let spec = stage.rng.pick(&STREAMS);
        let (stream, filter) = (spec.name, stage.rng.pick(spec.filters));
        let machine = stage.world.machine(node);
        let tail =
            machine.member().and_then(|it| Some(it.broker.state().streams().get(stream)?.offsets().end));
        let call = machine.call(|broker| async move { broker.streams.purge_matching(stream, filter).await });
        let Some((call, tail)) = call.zip(tail) else { continue };
        let purge = Purge { stream, filter, tail };
        stage.history.world(Event::Purging(purge));
        if let Ok(Ok(_)) = call.await {
            stage.history.world(Event::Purged { purge, tail: stage.world.stream_offsets(stream).end });
        }
    }
    stage.finish();
    Ok(())
}

/// Redrives one dead letter or all of them, until the faults end.
pub async fn redrive(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    while let Some(node) = next_turn(&mut stage).await {
        let machine = stage.world.machine(node);
        let queue = machine.member().and_then(|it| it.broker.state().work_queues().freeze(WORK_QUEUE));
        let known: Vec<u64> = queue.map(|it| it.dead.ranges().flatten().collect()).unwrap_or_default();
        let Some(last) = known.last() else { continue };
        let only = stage.rng.chance(50).then(|| stage.rng.pick(&known));
        let call = machine.call(|broker| async move { broker.work_queues.redrive(WORK_QUEUE, only).await });
        if let Some(call) = call
            && let Ok(Ok(_)) = call.await
        {
            stage.history.world(Event::Redriven { letters: only.map_or(0..last + 1, |id| id..id + 1) });
        }
    }
    stage.finish();
    Ok(())
}

/// Waits, and returns the node for the next request. `None`: the faults have ended.
async fn next_turn(stage: &mut Stage) -> Option<usize> {
    stage.pause_during_faults(500, 5_000).await;
    (stage.phases.now() == Phase::Faults).then(|| stage.any_node())
}
