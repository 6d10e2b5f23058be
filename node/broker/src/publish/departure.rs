//! What becomes of the publishes that a connection still holds when it ends.

use std::sync::Arc;

use accounting::{Category, Class};
use session::{Cause, Conn, Ended};

use super::{Publisher, Turn};
use crate::log::{Log, Proposal, Sponsor};
use crate::node::clients::requester_of;
use crate::pacing::{Cost, HEAVY_BYTES, Ticket};

impl Publisher {
    /// Publishes that wait only because of their size are all proposed in one turn of their owner.
    pub(crate) fn connection_ended(self: &Arc<Self>, conn: &Arc<Conn>, why: Ended) {
        let waiting_bytes = {
            let mut order = conn.publish_order().lock();
            let Some(order) = order.as_deref_mut() else { return };
            if matches!(why, Ended::Disconnect { .. }) {
                order.disconnect();
            }
            order.bytes_awaiting_turn()
        };
        match waiting_bytes {
            // After a takeover they would follow the will, and what the new connection has published.
            Some(bytes) if why != Ended::Closed(Cause::TakenOver) => self.pace_departure(conn, bytes),
            _ => drop_held_if_lost(conn),
        }
    }

    /// The connection's release and the client's next claim on this node stay behind this turn.
    fn pace_departure(self: &Arc<Self>, conn: &Arc<Conn>, bytes: usize) {
        if self.is_out_of_memory() || self.node.is_stopping() {
            return self.send_last(conn);
        }
        // The heavy lane keeps it behind the turn that the connection may be waiting for already.
        let ticket = Ticket::ordered(requester_of(conn), Cost::of_command(0, bytes.max(HEAVY_BYTES)));
        let this = self.clone();
        let conn = conn.clone();
        self.node.log.pacer.pace(ticket, move |permit| {
            this.send_last(&conn);
            // A node's commands are applied in order, so this holds the permit for all of them.
            this.node.log.submit(Proposal::new(Sponsor::Paid(permit), Log::no_op()), drop);
        });
    }

    fn send_last(self: &Arc<Self>, conn: &Arc<Conn>) {
        self.resume_held(conn, Turn::Last);
        drop_held_if_lost(conn);
        if self.is_out_of_memory() {
            drop_waiting(conn);
        }
    }

    /// Whether closed connections may leave no more publishes waiting. Backpressure cannot slow their clients.
    fn is_out_of_memory(&self) -> bool {
        let usage = self.node.memory.usage();
        usage.of(Category::Inbound) > usage.max_budget(Class::Buffer)
    }
}

fn drop_held_if_lost(conn: &Conn) {
    let lost = match conn.publish_order().lock().as_deref_mut() {
        Some(order) if !order.is_disconnected() => order.connection_lost(),
        _ => 0,
    };
    (0..lost).for_each(|_| conn.context().service.publish_dropped(conn));
}

/// Drops and counts the publishes that wait for a turn. None of them was acknowledged.
fn drop_waiting(conn: &Conn) {
    let dropped = match conn.publish_order().lock().as_deref_mut() {
        Some(order) if order.bytes_awaiting_turn().is_some() => {
            let dropped = std::iter::from_fn(|| order.next_held()).count();
            conn.backpressure().update(order);
            dropped
        }
        _ => 0,
    };
    (0..dropped).for_each(|_| conn.context().service.publish_dropped(conn));
}
