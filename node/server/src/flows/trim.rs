//! Drops the oldest messages of a flow's queue before it is full. `apply` cannot: only the store knows their sizes.

use broker::Broker;
use state::limits::FLOW_DEAD_SHARE;
use state::{FlowAction, FlowCommand, flow_queue};

/// The queue keeps this fraction of its limit free for what arrives between two calls.
const HEADROOM_DIVISOR: u64 = 4;
/// It frees this fraction more, because each drop restarts the flow's worker.
const SLACK_DIVISOR: u64 = 16;

/// `None`: nothing was dropped. After an error, the next call tries again.
pub(super) async fn drop_oldest(broker: &Broker, flow: &str, flow_id: u64) -> Option<()> {
    let queue = {
        let state = broker.state();
        state.work_queues().freeze(&flow_queue(flow)).filter(|_| state.cluster().has_bridges())?
    };
    let (feed, max_bytes) = (queue.feed, queue.config.max_bytes?);
    let used = queue.size().bytes + queue.dead.size().bytes.min(max_bytes / FLOW_DEAD_SHARE);
    let excess = used.checked_sub(max_bytes - max_bytes / HEADROOM_DIVISOR)? + max_bytes / SLACK_DIVISOR;
    let place_of = |position: u64| {
        let position = queue.holes.first_run(position..queue.enqueued()).start;
        let records = broker.flow_queues.read(flow, feed, position..position + 1, 0);
        async move { Some(records.await.ok()?.first()?.target(feed)?.at) }
    };
    // The newest message stays, whatever its size.
    let (mut low, mut high) = (queue.oldest()?, queue.enqueued() - 1);
    let head = place_of(low).await?;
    while low < high {
        let middle = low.midpoint(high);
        if place_of(middle).await?.bytes >= head.bytes + excess {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    let to = place_of(low).await.filter(|to| *to != head)?;
    let advance = FlowCommand::new(flow.into(), flow_id, max_bytes, FlowAction::Advance { feed, to });
    broker.flow_queues.apply(FlowCommand { drops: true, ..advance }).await.ok().map(drop)
}
