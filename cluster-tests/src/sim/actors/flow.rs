//! The worker of a flow with the guarantee `cluster`. It runs on every node and reads the flow's queue through the same
//! interface as a real worker, whose sinks need sockets and files. The history is its sink.

use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, CONSUMER_PREFIX};
use flows::Cluster;
use server::flows::Queues;
use util::env;

use super::cast::FLOW;
use crate::sim::history::{Event, History, MessageId};

const BATCH_MAX: usize = 64;
/// The longest time that the sink takes for a batch, milliseconds.
const SINK_MAX_MS: u64 = 400;

/// Runs until the node crashes.
pub async fn run(broker: Arc<Broker>, history: History) {
    let name = FLOW.client_id.strip_prefix(CONSUMER_PREFIX).expect("the client id of a flow");
    let mut queue = Queues::new(&broker).open(name, vec![FLOW.filter.into()]);
    queue.begin().await;
    history.without_connection(FLOW.client_id, Event::Subscribed { filter: FLOW.filter });
    loop {
        let batch = queue.next(BATCH_MAX).await;
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(env::random_below(SINK_MAX_MS))) => {}
            () = queue.lost() => continue,
        }
        for waiting in &batch {
            let message = MessageId::parse(&waiting.arrival.message.payload).expect("a simulated message");
            history.without_connection(FLOW.client_id, Event::Consumed { message, id: waiting.id });
        }
        queue.done(batch.len()).await;
    }
}
