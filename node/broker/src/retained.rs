//! Sends retained messages from the state to the connections of this node, in pages that fit the outbox and
//! the client's window. The next page follows when the client has taken the last. Persistent sessions get
//! theirs at QoS 1 and 2 through their queues instead.

use std::sync::Arc;

use session::{Conn, Copies, Delivered, Delivery, WriteBatch};
use state::State;
use state::limits::REPLAY_VISITS_MAX;

use super::Broker;

impl Broker {
    /// Continues with retained messages, if the connection still has some to get.
    pub(super) fn continue_retained(&self, conn: &Arc<Conn>) {
        if conn.retained().is_replaying() {
            let _turn = WriteBatch::begin();
            let mut visits = REPLAY_VISITS_MAX;
            self.send_retained(&self.state(), conn, &mut visits);
        }
    }

    /// Must be called within a write batch, so that nothing is written under the state's lock. `visits`
    /// counts down the topics that may still be examined.
    pub(super) fn send_retained(&self, state: &State, conn: &Arc<Conn>, visits: &mut usize) {
        conn.retained().send(self.clock.now_ms(), |replays, take| {
            state.retained().resume(replays, conn.client(), visits, take)
        });
    }

    /// Makes a delivery that must not overtake the retained message of its topic.
    pub(super) fn deliver_after_retained(
        &self,
        conn: &Arc<Conn>,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
    ) -> Delivered {
        let _turn = WriteBatch::begin();
        let state = self.state();
        conn.retained().deliver_after(delivery, copies, now_ms, |replays, take| {
            state.retained().catch_up(replays, conn.client(), delivery.publication.topic, take);
        })
    }
}
