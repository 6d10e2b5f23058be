//! What becomes of the publishes that a connection still holds when it ends.

use std::sync::Arc;

use session::{Cause, Conn, Ended};

use super::{Publisher, Turn};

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
            Some(bytes) if why != Ended::Closed(Cause::TakenOver) => {
                let this = self.clone();
                let ended = conn.clone();
                self.pacer.pace_departure(conn, bytes, move || {
                    this.resume_held(&ended, Turn::Last);
                    drop_held_if_lost(&ended);
                    if this.pacer.is_out_of_memory() {
                        drop_waiting(&ended);
                    }
                });
            }
            _ => drop_held_if_lost(conn),
        }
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
