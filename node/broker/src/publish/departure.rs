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
