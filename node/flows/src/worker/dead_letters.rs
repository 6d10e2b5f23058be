//! Stores and publishes the dead letters of a flow.

use std::sync::Arc;

use futures::future::join_all;
use mqtt::Message;
use state::FlowLetter;
use tokio::time::sleep;

use super::Services;
use super::window::Failed;
use crate::backoff::Backoff;
use crate::envelope;
use crate::flow::Flow;
use crate::plan::Plan;
use crate::publish::{NotPublished, dead_letter};

/// Dead letters in one command, and those that are published at the same time.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// Each failed row has a published letter. Only the first of a message repeat its payload, or one message could
/// multiply into gigabytes.
const LETTERS_WITH_PAYLOAD: usize = 16;
const STORE_FULL: &str = "the flow's dead letters have reached their limit: redrive or purge them";

/// Returns when the cluster has stored one letter for each message, and published one for each row.
pub(super) async fn record(flow: &Flow, services: &Services, plan: &Plan, topic: &str, failed: &[Failed]) {
    store(flow, services, failed).await;
    let (mut letters, mut bytes) = (Vec::new(), 0);
    for Failed { waiting, failures, .. } in failed {
        let provenance = plan.provenance(&waiting.arrival, waiting.arrival.fields().as_ref());
        for (at, failure) in failures.iter().enumerate() {
            flow.counters.failed(&failure.why);
            match dead_letter(flow, topic, waiting, &provenance, failure, at < LETTERS_WITH_PAYLOAD) {
                Ok(letter) => {
                    bytes += letter.size_bytes();
                    letters.push(letter);
                }
                Err(why) => flow.counters.trouble(why),
            }
            if bytes >= BATCH_BYTES {
                join_all(letters.drain(..).map(|letter| publish(flow, services, letter))).await;
                bytes = 0;
            }
        }
    }
    join_all(letters.into_iter().map(|letter| publish(flow, services, letter))).await;
}

async fn store(flow: &Flow, services: &Services, failed: &[Failed]) {
    let letters = failed.iter().filter_map(|Failed { waiting, failures, .. }| {
        let first = failures.first()?;
        let message = envelope::seal(&flow.client_id, waiting, Some(&first.why));
        Some(FlowLetter { message, timestamp_ms: waiting.arrival.at_ms, attempts: first.attempts })
    });
    let (mut letters, mut backoff): (Vec<_>, _) = (letters.collect(), Backoff::default());
    loop {
        match services.cluster.bury(&flow.name, letters.clone()).await {
            Ok(0) => return,
            // They wait, and in the end the flow with them: some may be good rows that an outage has condemned.
            Ok(without_room) => {
                letters.drain(..letters.len().saturating_sub(without_room as usize));
                flow.counters.trouble(STORE_FULL);
            }
            Err(why) => flow.counters.trouble(&format!("cannot store a dead letter yet: {why}")),
        }
        sleep(backoff.next(None)).await;
    }
}

async fn publish(flow: &Flow, services: &Services, letter: Arc<Message>) {
    let mut backoff = Backoff::default();
    loop {
        match services.publish.publish(letter.clone()).await {
            Ok(()) => return,
            Err(NotPublished::Never(why)) => {
                return flow.counters.trouble(&format!("a dead letter was refused: {why}"));
            }
            Err(NotPublished::Later(why)) => {
                flow.counters.trouble(&format!("cannot publish a dead letter yet: {why}"))
            }
        }
        sleep(backoff.next(None)).await;
    }
}
