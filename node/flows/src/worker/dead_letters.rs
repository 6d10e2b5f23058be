//! Stores and publishes the dead letters of a flow.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mqtt::Message;
use state::FlowLetter;
use tokio::time::sleep;

use super::Services;
use super::window::Failed;
use crate::backoff::Backoff;
use crate::flow::Flow;
use crate::plan::Plan;
use crate::publish::{NotPublished, dead_letter};
use crate::{Arrival, Contention, Guarantee, Waiting, envelope};

/// Dead letters in one command, and those that are published at the same time.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// Each failed row has a published letter. Only the first of a message repeat its payload, or one message could
/// multiply into gigabytes.
const LETTERS_WITH_PAYLOAD: usize = 16;
/// No backoff: a refused attempt proposes nothing, and a new publisher must not wait long for the flow to resume.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(250);
const STORE_FULL: &str = "the flow's dead letters have reached their limit: redrive or purge them";

/// Returns when the cluster has stored one letter for each message, and published one for each row.
pub(super) async fn record(flow: &Flow, services: &Services, plan: &Plan, topic: &str, failed: &[Failed]) {
    if let Some(births) = &plan.births
        && plan.checked().is_some_and(|checked| checked.requests_rebirths)
    {
        let requests: Vec<_> = failed
            .iter()
            .filter_map(|one| flow.rebirths.request(flow, &**births, &one.waiting.arrival))
            .collect();
        // One that is refused is repeated after a later message.
        join_all(requests.into_iter().map(|request| flow.publish(&*services.publish, request, None))).await;
    }
    store(flow, services, plan, failed).await;
    let (mut letters, mut bytes) = (Vec::new(), 0);
    for Failed { waiting, failures, .. } in failed {
        let arrival = plan.view(&waiting.arrival);
        let provenance = plan.provenance(waiting, &arrival, arrival.fields().as_ref());
        for (at, failure) in failures.iter().enumerate() {
            flow.counters.failed(&failure.why);
            match dead_letter(
                flow,
                topic,
                waiting.id,
                &arrival,
                &provenance,
                failure,
                at < LETTERS_WITH_PAYLOAD,
            ) {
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

/// Adds the publisher's user, which the replicated queue does not record.
fn with_user(services: &Services, waiting: &Waiting) -> Option<Waiting> {
    let client = waiting.arrival.client().filter(|_| waiting.arrival.username.is_none())?;
    let username = Some(Box::from(&*services.cluster.user_of(client)?));
    let arrival = Arc::new(Arrival { username, ..Arrival::clone(&waiting.arrival) });
    Some(Waiting { arrival, ..waiting.clone() })
}

async fn store(flow: &Flow, services: &Services, plan: &Plan, failed: &[Failed]) {
    // Such a flow cannot refuse an offender, so it stops storing its letters instead.
    let is_observer = plan.guarantee == Some(Guarantee::Node);
    let contention =
        plan.inlet.is_none().then(|| if is_observer { Contention::ALL } else { Contention::default() });
    let letters = failed.iter().filter_map(|Failed { waiting, failures, .. }| {
        let first = failures.first()?;
        let attributed = plan.inlet.is_none().then(|| with_user(services, waiting)).flatten();
        let waiting = attributed.as_ref().unwrap_or(waiting);
        if is_observer && let Some(owner) = services.cluster.offender(&flow.name, &waiting.arrival) {
            flow.counters
                .dropped(1, &format!("{STORE_FULL}. Most are from {owner}, whose failed rows are dropped"));
            return None;
        }
        let message = envelope::seal(&flow.client_id, waiting, Some(&first.why));
        Some(FlowLetter { message, timestamp_ms: waiting.arrival.at_ms, attempts: first.attempts })
    });
    let (mut letters, mut backoff): (Vec<_>, _) = (letters.collect(), Backoff::default());
    while !letters.is_empty() {
        match services.cluster.bury(&flow.name, flow.identity.id, letters.clone(), contention).await {
            Ok(0) => return,
            // They wait, and in the end the flow with them: some may be good rows that an outage has condemned.
            Ok(without_room) => {
                letters.drain(..letters.len().saturating_sub(without_room as usize));
                flow.counters.trouble(STORE_FULL);
                sleep(ROOM_POLL_INTERVAL).await;
            }
            Err(why) => {
                flow.counters.trouble(&format!("cannot store a dead letter yet: {why}"));
                sleep(backoff.next(None)).await;
            }
        }
    }
}

async fn publish(flow: &Flow, services: &Services, letter: Arc<Message>) {
    let mut backoff = Backoff::default();
    loop {
        match flow.publish(&*services.publish, letter.clone(), None).await {
            Ok(()) => return,
            Err(NotPublished::Never(why)) => {
                return flow.counters.trouble(&format!("a dead letter was refused: {why}"));
            }
            Err(NotPublished::Later(why) | NotPublished::TenantFull(why)) => {
                flow.counters.trouble(&format!("cannot publish a dead letter yet: {why}"))
            }
        }
        sleep(backoff.next(None)).await;
    }
}
