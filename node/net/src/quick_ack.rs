//! Sends the TCP acknowledgements that no reply will carry.
//!
//! Linux delays them by 40 ms on a connection that it has seen reply. A client with Nagle's algorithm, which is the default,
//! holds its next small packet until then. So whatever follows a PUBACK would wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use super::slot::Slot;
use super::tcp::TcpTransport;

/// Nothing was written since the last quick ACK, so the kernel acknowledges by itself.
const QUIET: u8 = 0;
const WROTE: u8 = 1;
/// Bytes were read after the last write.
const OWED: u8 = 2;

/// Clients that have never published share one quick ACK per loop in this time. They mostly send only PUBACKs, and a
/// fan-out must not pay a system call for each.
const SUBSCRIBER_INTERVAL_MS: u64 = 10;

/// Whether the kernel may be delaying an ACK on a socket. A race costs a needless ACK, or one delay.
#[derive(Default)]
pub(super) struct AckState(AtomicU8);

impl AckState {
    /// Call this before the write, whose response may be read at once.
    pub fn note_write(&self) {
        self.0.store(WROTE, Relaxed);
    }

    pub fn note_read(&self) {
        if self.0.load(Relaxed) == WROTE {
            self.0.store(OWED, Relaxed);
        }
    }

    fn is_owed(&self) -> bool {
        self.0.load(Relaxed) == OWED
    }

    fn settle(&self) -> bool {
        self.0.compare_exchange(OWED, QUIET, Relaxed, Relaxed).is_ok()
    }
}

/// The sockets that get a quick ACK at the end of a loop's turn, unless they are written to before.
#[derive(Default)]
pub(super) struct QuickAcks {
    due: Vec<Arc<TcpTransport>>,
    next_subscriber_ms: u64,
}

impl QuickAcks {
    pub fn note_read(&mut self, Slot { inbound, transport, .. }: &Slot, now_ms: u64) {
        if inbound.requests().awaits_reply() || !transport.ack.is_owed() {
            return;
        }
        if !(inbound.requests().has_published() || inbound.is_handshake() || inbound.keeps_bytes()) {
            if now_ms < self.next_subscriber_ms {
                return;
            }
            self.next_subscriber_ms = now_ms + SUBSCRIBER_INTERVAL_MS;
        }
        self.due.push(transport.clone());
    }

    pub fn send(&mut self) {
        self.due
            .drain(..)
            .filter(|transport| transport.ack.settle())
            .for_each(|transport| transport.acknowledge());
    }
}
