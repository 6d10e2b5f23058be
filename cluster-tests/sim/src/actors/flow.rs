//! The worker of a flow with the guarantee `cluster`. It runs on every node and reads the flow's queue through the same
//! interface as a real worker, whose sinks need sockets and files. The history is its sink.

use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, CONSUMER_PREFIX};
use flows::{Cluster, Routing};
use server::flows::{Queues, wait_until_routed};
use state::{Change, FlowPlacement};
use util::env;

use super::cast::FLOW;
use crate::history::{Event, History, MessageId};

const BATCH_MAX: usize = 64;
const BATCH_BYTES: usize = 1 << 20;
const QUEUE_BYTES: u64 = 1 << 30;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The longest time that the sink takes for a batch, milliseconds.
const SINK_MAX_MS: u64 = 400;
/// The reader hands the flow to another node in one of this many batches, as if it had stalled.
const MOVE_ONE_IN: u64 = 20;

/// Runs until the node crashes.
pub async fn run(broker: Arc<Broker>, history: History) {
    let name = FLOW.client_id.strip_prefix(CONSUMER_PREFIX).expect("the client id of a flow");
    let (queues, filters) = (Queues::new(&broker, QUEUE_BYTES), vec![FLOW.filter.into()]);
    tokio::spawn(queues.clone().reconcile());
    let flow_id = loop {
        let stored = broker.state().settings().flow(name).map(|flow| flow.id);
        if let Some(flow_id) = stored {
            break flow_id;
        }
        // Only its existence matters. Another node may be first.
        let set = Change::SetFlow { name: name.into(), text: "{}".into(), expected: Some(0) };
        let _ = broker.node.change_settings(set).await;
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    queues.route(name, Routing { flow_id, filters: filters.clone(), ..Routing::default() });
    let mut queue = queues.open(name, flow_id);
    while !wait_until_routed(&broker, name, &filters).await {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    history.without_connection(FLOW.client_id, Event::Subscribed { filter: FLOW.filter });
    loop {
        let Some(batch) = queue.next(BATCH_MAX, BATCH_BYTES).await else { continue };
        if env::random_below(MOVE_ONE_IN) == 0
            && let Some(&(node, epoch)) = queues.candidates(name).first()
        {
            // It fails if that node has gone meanwhile.
            let _ = queues.place(name, FlowPlacement { node, epoch, trials: 0, moved_ms: 0 }).await;
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(env::random_below(SINK_MAX_MS))) => {}
            () = queue.lost() => continue,
        }
        for waiting in &batch {
            let message = MessageId::parse(waiting.arrival.message.payload()).expect("a simulated message");
            history.without_connection(FLOW.client_id, Event::Consumed { message, id: waiting.id });
        }
        queue.done(batch.len()).await;
    }
}
