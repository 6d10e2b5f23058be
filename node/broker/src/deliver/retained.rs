//! Sends retained messages from the state to the connections of this node, in pages that fit the outbox and
//! the client's window. The next page follows when the client has taken the last. Persistent sessions get
//! theirs at QoS 1 and 2 through their queues instead.

use std::sync::Arc;

use session::{Conn, Copies, Delivered, Delivery, WriteBatch};
use state::State;
use state::limits::REPLAY_VISITS_MAX;

use crate::access::Acl;
use crate::node::LocalNode;

/// Continues with retained messages, if the connection still has some to get.
pub(crate) fn resume(node: &LocalNode, conn: &Arc<Conn>) {
    if conn.retained().is_replaying() {
        let _batch = WriteBatch::begin();
        let mut visits = REPLAY_VISITS_MAX;
        send(node, &node.state(), conn, &mut visits);
    }
}

/// Must be called within a write batch, so that nothing is written under the state's lock. `visits`
/// counts down the topics that may still be examined.
pub(crate) fn send(node: &LocalNode, state: &State, conn: &Arc<Conn>, visits: &mut usize) {
    let Some(fence) = node.fence() else { return };
    conn.retained().send(&fence, node.clock.now_ms(), |replays, take| {
        state.retained().resume(replays, conn.client(), visits, take)
    });
}

/// Makes a delivery that must not overtake the retained message of its topic.
pub(crate) fn deliver_after(
    node: &LocalNode,
    conn: &Arc<Conn>,
    delivery: &Delivery<'_>,
    copies: &Copies,
) -> Delivered {
    // The retained messages may expire.
    let now_ms = node.clock.now_ms();
    let _batch = WriteBatch::begin();
    let state = node.state();
    conn.retained().deliver_after(delivery, copies, now_ms, |replays, take| {
        state.retained().catch_up(replays, conn.client(), delivery.publication.topic, take);
    })
}

/// Ends the replays of subscriptions that the ACL denies. A page is sent under the state's lock and the connection's, where
/// the ACL cannot be evaluated.
pub(super) fn end_denied_replays(acl: &Acl, conn: &Arc<Conn>) {
    for (filter, qos) in conn.retained().subscriptions() {
        if !acl.read_access(conn).can_subscribe(&filter, qos) {
            conn.retained().set_replay(&filter, None);
        }
    }
}
