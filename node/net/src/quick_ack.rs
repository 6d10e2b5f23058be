//! Sends the TCP acknowledgements that no reply will carry.
//!
//! Linux delays them by 40 ms on a connection that it has seen reply. A client with Nagle's algorithm, which is the default,
//! holds its next small packet until then. So whatever follows a PUBACK would wait.
//!
//! After a quick ACK, the kernel acknowledges every read until the node writes again. That costs a packet per read of a
//! client that streams QoS 0 messages, so such a socket goes back to delayed ACKs, with a much shorter timer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use super::slot::Slot;
use super::tcp::TcpTransport;

/// Nothing was written since the last quick ACK, so the kernel acknowledges by itself.
const QUIET: u8 = 0;
const WROTE: u8 = 1;
/// Bytes were read after the last write.
const OWED: u8 = 2;
/// The kernel delays ACKs, and the socket was read since the last sweep.
const STREAMING: u8 = 3;
/// As [`STREAMING`], but the stream ends unless the socket is read before the next sweep.
const PAUSED: u8 = 4;

/// So many reads without a write begin a stream.
const STREAM_AFTER_READS: u8 = 16;
/// A stream with fewer reads was a mistake: the client is slow, or has waited for an ACK.
const STREAM_READS_MIN: u8 = 4;
/// After so many mistakes in a row, a connection gets no more streams.
const MISTAKES_MAX: u8 = 3;
/// The end of a stream is acknowledged after one to two of these.
const SWEEP_INTERVAL_MS: u64 = 4;

/// Clients that have never published share one quick ACK per loop in this time. They mostly send only PUBACKs, and a
/// fan-out must not pay a system call for each.
const SUBSCRIBER_INTERVAL_MS: u64 = 10;

/// Whether the kernel may be delaying an ACK on a socket. A race costs a needless ACK, or one delay.
#[derive(Default)]
pub(super) struct AckState {
    phase: AtomicU8,
    /// Reads since the last write, or since a stream began or ended. Only the loop uses this and `mistakes`.
    reads: AtomicU8,
    mistakes: AtomicU8,
}

/// What a sweep does with a socket that was streaming.
#[derive(Debug, PartialEq, Eq)]
enum Swept {
    Keep,
    Acknowledge,
    /// A write has carried the ACK.
    Forget,
}

impl AckState {
    /// Call this before the write, whose response may be read at once.
    pub fn note_write(&self) {
        self.phase.store(WROTE, Relaxed);
    }

    pub fn note_read(&self) {
        match self.phase.load(Relaxed) {
            WROTE => {
                self.phase.store(OWED, Relaxed);
                self.reads.store(0, Relaxed);
            }
            PAUSED => self.phase.store(STREAMING, Relaxed),
            _ => {}
        }
        self.reads.store(self.reads.load(Relaxed).saturating_add(1), Relaxed);
    }

    fn is_owed(&self) -> bool {
        self.phase.load(Relaxed) == OWED
    }

    fn settle(&self) -> bool {
        self.advance(OWED, QUIET)
    }

    fn advance(&self, from: u8, to: u8) -> bool {
        self.phase.load(Relaxed) == from && self.phase.compare_exchange(from, to, Relaxed, Relaxed).is_ok()
    }

    /// Returns whether a stream begins now. The caller must sweep it until it ends.
    fn try_begin_stream(&self) -> bool {
        let begins = self.reads.load(Relaxed) >= STREAM_AFTER_READS
            && self.mistakes.load(Relaxed) < MISTAKES_MAX
            && self.advance(QUIET, STREAMING);
        if begins {
            self.reads.store(0, Relaxed);
        }
        begins
    }

    fn sweep(&self) -> Swept {
        if self.advance(STREAMING, PAUSED) {
            return Swept::Keep;
        }
        if !self.advance(PAUSED, QUIET) {
            return Swept::Forget;
        }
        let is_mistake = self.reads.swap(0, Relaxed) < STREAM_READS_MIN;
        self.mistakes.store(if is_mistake { self.mistakes.load(Relaxed) + 1 } else { 0 }, Relaxed);
        Swept::Acknowledge
    }
}

/// The sockets that get a quick ACK at the end of a loop's turn, unless they are written to before.
#[derive(Default)]
pub(super) struct QuickAcks {
    due: Vec<Arc<TcpTransport>>,
    next_subscriber_ms: u64,
    streams: Vec<Arc<TcpTransport>>,
    next_sweep_ms: u64,
}

impl QuickAcks {
    pub fn note_read(&mut self, Slot { inbound, transport, .. }: &Slot, now_ms: u64) {
        if inbound.requests().awaits_reply() {
            return;
        }
        if !transport.ack.is_owed() {
            if inbound.requests().has_published() && transport.ack.try_begin_stream() {
                transport.delay_acks();
                self.streams.push(transport.clone());
            }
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

    /// When [`Self::send`] is due even if nothing is read.
    pub fn sweeps_at_ms(&self) -> Option<u64> {
        (!self.streams.is_empty()).then_some(self.next_sweep_ms)
    }

    pub fn send(&mut self, now_ms: u64) {
        self.due
            .drain(..)
            .filter(|transport| transport.ack.settle())
            .for_each(|transport| transport.acknowledge());
        if now_ms < self.next_sweep_ms {
            return;
        }
        self.next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
        self.streams.retain(|transport| {
            let swept = transport.ack.sweep();
            if swept == Swept::Acknowledge {
                transport.acknowledge();
            }
            swept == Swept::Keep
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads until a stream begins. `None`: none does.
    fn reads_until_stream(ack: &AckState) -> Option<u8> {
        (1..=u8::MAX).find(|_| {
            ack.note_read();
            ack.try_begin_stream()
        })
    }

    fn stream(ack: &AckState, reads: u8) {
        assert_eq!(reads_until_stream(ack), Some(STREAM_AFTER_READS));
        for _ in 0..reads {
            assert_eq!(ack.sweep(), Swept::Keep);
            ack.note_read();
            assert!(!ack.try_begin_stream() && !ack.is_owed());
        }
        assert_eq!([ack.sweep(), ack.sweep()], [Swept::Keep, Swept::Acknowledge]);
    }

    #[test]
    fn a_client_that_waits_for_acks_is_delayed_only_a_few_times() {
        let ack = AckState::default();
        (1..MISTAKES_MAX).for_each(|_| stream(&ack, 1));
        stream(&ack, STREAM_READS_MIN);
        (0..MISTAKES_MAX).for_each(|_| stream(&ack, 1));
        assert_eq!(reads_until_stream(&ack), None);
    }

    #[test]
    fn a_write_ends_a_stream_and_the_next_read_is_owed_an_ack() {
        let ack = AckState::default();
        reads_until_stream(&ack).expect("a stream");
        ack.note_write();
        ack.note_read();
        assert_eq!(ack.sweep(), Swept::Forget);
        assert!(ack.settle());
        assert_eq!(reads_until_stream(&ack), Some(STREAM_AFTER_READS - 1));
    }
}
