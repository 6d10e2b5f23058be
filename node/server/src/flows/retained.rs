//! Sends the retained messages that exist already through a new bridge.

use std::sync::Arc;

use flows::{Arrival, Id, Waiting, envelope};
use mqtt::Message;
use state::FlowAction;
use tracing::{info, warn};
use util::env;

use super::queues::{Queues, client_of};

/// Messages of one command.
const PAGE_BYTES: usize = 512 << 10;

/// Appends the retained messages that match `filters` to the flow's queue.
pub(super) async fn enqueue(queues: Queues, flow: String, flow_id: u64, filters: Vec<Box<str>>) {
    let (client, now_ms, mut count) = (client_of(&flow), env::wall_ms(), 0);
    let nonce = env::random_u64();
    for (at, filter) in filters.iter().enumerate() {
        let mut from = Some(Box::<str>::default());
        while let Some(topic) = from {
            let (mut page, mut bytes) = (Vec::<Arc<Message>>::new(), 0);
            from = queues.0.broker.node.loaded_state().await.retained().list(filter, &topic, |message| {
                let has_room = bytes < PAGE_BYTES;
                let is_taken =
                    || filters[..at].iter().any(|earlier| mqtt::topic::matches(earlier, message.topic()));
                if has_room && *message.publisher() != *client && !is_taken() {
                    bytes += message.size_bytes();
                    page.push(message.clone());
                }
                has_room
            });
            let sealed = page.into_iter().map(|message| {
                count += 1;
                let id = Id { node: nonce, epoch: now_ms, index: count };
                envelope::seal(
                    &client,
                    &Waiting::unfiltered(id, Arc::new(Arrival::new(now_ms, message))),
                    None,
                )
            });
            let messages: Vec<_> = sealed.collect();
            if messages.is_empty() {
                tokio::task::yield_now().await;
            } else if let Err(why) =
                queues.append(&flow, flow_id, FlowAction::EnqueueRetained { messages }).await
            {
                return warn!(%flow, %why, "some existing retained messages were not sent");
            }
        }
    }
    info!(%flow, count, "queued existing retained messages");
}
