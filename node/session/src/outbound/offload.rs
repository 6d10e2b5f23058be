//! Large outboxes that `apply` leaves to their event loops, once it has used up its [time](util::batch::SERIAL_WRITE_TIME).

use mqtt::Publication;
use util::batch::is_serial_batch;

use super::{Outbound, packet_bytes};
use crate::Conn;
use crate::status::WriteState;

/// A smaller outbox takes one system call. This is also the maximum size of a log entry, unless it holds a single message.
pub(crate) const BULK_BYTES: usize = 64 << 10;

/// An offloaded outbox keeps room for the next batch of live messages, which would otherwise be dropped.
fn offload_max_bytes(conn: &Conn) -> usize {
    let limit = conn.limits().outbox_max_bytes as usize;
    limit.saturating_sub(BULK_BYTES.max(limit / 4))
}

impl Outbound {
    /// Whether the outbox waits for its event loop to write it.
    pub fn is_offloaded(&self) -> bool {
        self.status.write_state() == WriteState::Offloaded
    }

    /// Returns whether the outbox is left to its event loop, which the caller then has to ask for the write. That of a clean
    /// session never is: if the client fell behind an unpaced publisher, it would lose messages.
    pub fn offload(&mut self, conn: &Conn) -> bool {
        let offloads = conn.is_persistent()
            && self.status.write_state() == WriteState::Scheduled
            && (BULK_BYTES..=offload_max_bytes(conn)).contains(&self.len())
            && !self.status.is_reclaimed()
            && !self.is_closing();
        if offloads {
            self.status.set_write_state(WriteState::Offloaded);
        }
        offloads
    }

    /// Takes an offloaded outbox back, so that this thread writes it.
    pub fn reclaim(&mut self) {
        if self.is_offloaded() {
            self.status.set_write_state(WriteState::Idle);
            self.status.set_reclaimed(true);
        }
    }

    /// Call this before appending a message that cannot wait at its source. If its publisher could outrun the event loop,
    /// the outbox is reclaimed, and the write paces it. A small direct publish must not cost its thread that much.
    #[inline]
    pub fn reclaim_for(&mut self, conn: &Conn, publication: &Publication<'_>) {
        if self.is_offloaded() {
            let bytes = packet_bytes(publication);
            if is_serial_batch() || bytes >= BULK_BYTES || self.len() + bytes > offload_max_bytes(conn) {
                self.reclaim();
            }
        }
    }

    /// Whether a delivery that can wait at its source should: the outbox is offloaded, or would become too full for that.
    pub fn awaits_offload(&self, conn: &Conn, more_bytes: usize) -> bool {
        let len = self.len();
        len >= BULK_BYTES
            && (self.is_offloaded() || (len + more_bytes > offload_max_bytes(conn) && is_serial_batch()))
    }
}
