//! Bytes that were read and not processed yet, and their part of the node's memory account.

use std::sync::Arc;

use accounting::{Category, Priority};
use mqtt::ReasonCode;
use util::heap;

use super::{Batch, Inbound, Phase};
use crate::charge::{ALLOWANCE_BYTES, Charge, Checked, EVICTABLE_BYTES};
use crate::overhead::Counted;
use crate::{Conn, Metric, PublishOrder, Reason};

/// An incomplete packet is evicted sooner than a consumer: it reserves far more than its client has sent, and nothing
/// acknowledged is lost with it.
const STALL_TIMEOUT_DIVISOR: u32 = 6;
const EVICTED: &str = "the connection is stalled and holds memory that other clients need";

/// Packets that are incomplete or may not be processed yet; never empty.
///
/// The buffer is not pooled: a few bytes that a client never completes would pin a large one.
#[derive(Debug, Default)]
pub(super) struct Partial {
    pub bytes: Vec<u8>,
    charge: Option<Box<Charge>>,
    /// The length at the last sign of progress.
    progress_len: usize,
    _counted: Counted<Self>,
}

impl Partial {
    /// Call this once its first packet is processed, which may have left a publish or a request waiting.
    pub fn pass_overdraft(&mut self, conn: &Conn) {
        let Some(charge) = self.charge.as_mut().filter(|charge| charge.reservation.has_overdraft()) else {
            return;
        };
        if let Some(request) = conn.out.lock().try_receiving_mut().and_then(|it| it.held_request.as_mut()) {
            return charge.reservation.pass_overdraft(request);
        }
        if let Some(order) = conn.publish_order().lock().as_mut() {
            order.inherit_overdraft(&mut charge.reservation);
        }
    }

    /// Removes the packets that were processed.
    pub fn consume(&mut self, len: usize) {
        self.bytes.drain(..len);
        if self.bytes.capacity() > ALLOWANCE_BYTES.max(2 * self.bytes.len()) {
            self.bytes.shrink_to_fit();
        }
        self.progress_len = 0;
        if let Some(charge) = &mut self.charge {
            charge.reservation.repay();
            charge.note_progress();
        }
    }

    /// Records what was read; it is too late to refuse that.
    /// A paused connection has no allowance, because thousands may be paused at once.
    fn record(&mut self, conn: &Conn, is_read: bool) {
        let allowance = if is_read { ALLOWANCE_BYTES } else { size_of::<Charge>() };
        if self.charge.is_some() || self.bytes.len() > allowance {
            self.charge(conn);
        }
    }

    /// Records what was read ahead, and returns whether there is room for more.
    pub fn charge_read_ahead(&mut self, conn: &Conn) -> bool {
        self.charge(conn).reservation.room_at(Priority::Normal) > 0
    }

    fn charge(&mut self, conn: &Conn) -> &mut Charge {
        let charge = self.charge.get_or_insert_with(|| Box::new(Charge::new(conn, Category::Inbound)));
        charge.reservation.resize(heap::block(self.bytes.capacity()) as u64);
        charge
    }

    /// How much the buffer has to grow for the first packet. A header alone claims nothing: the client has to fill its
    /// allowance first.
    fn missing_capacity(&self, conn: &Conn) -> usize {
        if self.bytes.len() <= ALLOWANCE_BYTES {
            return 0;
        }
        let len = mqtt::frame_len(&self.bytes, conn.limits().packet_max_bytes).ok().flatten();
        len.map_or(0, |len| len.saturating_sub(self.bytes.capacity()))
    }

    /// Reserves the whole rest of a packet at once, so that incomplete packets never wait for each other's memory. Returns
    /// false if there is no room; [`Self::check`] then says when to try again.
    fn try_grow(&mut self, conn: &Conn, missing: usize) -> bool {
        // The overdraft is for a client that nothing else would unblock.
        let is_settled = || conn.publish_order().lock().as_deref().is_none_or(PublishOrder::is_settled);
        let charge = self.charge(conn);
        if charge.reservation.try_grow_at(Priority::Normal, missing as u64).is_err()
            && !(is_settled() && charge.reservation.overdraw(missing as u64).is_ok())
        {
            charge.request_retry();
            return false;
        }
        charge.cancel_retry();
        self.bytes.reserve_exact(self.bytes.capacity() + missing - self.bytes.len());
        true
    }

    /// `is_read`: the node is reading the client, so the client is to blame if the packet stays incomplete.
    fn check(&mut self, conn: &Conn, is_read: bool, now_ms: u64) -> Checked {
        let capacity = self.bytes.capacity();
        if capacity <= EVICTABLE_BYTES && self.charge.is_none() {
            return Checked::default();
        }
        // A trickle of bytes is no progress.
        let has_progressed = self.bytes.len() >= self.progress_len + ALLOWANCE_BYTES;
        if has_progressed {
            self.progress_len = self.bytes.len();
        }
        let charge = self.charge(conn);
        if has_progressed {
            charge.note_progress();
        }
        let timeout_ms = conn.limits().stall_timeout_ms / STALL_TIMEOUT_DIVISOR;
        charge.check(if is_read { capacity } else { 0 }, now_ms, timeout_ms)
    }
}

impl Inbound {
    /// How many more bytes fit into the memory that is reserved for an incomplete packet.
    pub fn reserved_bytes(&self) -> usize {
        let charged = self.partial.as_ref().filter(|partial| partial.charge.is_some());
        charged.map_or(0, |partial| partial.bytes.capacity() - partial.bytes.len())
    }

    pub(super) fn keep(&mut self, bytes: &[u8]) {
        self.partial.get_or_insert_default().bytes.extend_from_slice(bytes);
    }

    /// Completes the first packet of the kept bytes. Returns false if more bytes are needed.
    pub(super) fn complete_first(&mut self, conn: &Arc<Conn>, rest: &mut &[u8], batch: &mut Batch) -> bool {
        loop {
            let Some(Partial { bytes: partial, .. }) = self.partial.as_deref_mut() else { return false };
            let missing = match mqtt::frame_len(partial, conn.limits().packet_max_bytes) {
                Ok(Some(len)) if partial.len() >= len => return true,
                Ok(Some(len)) => len - partial.len(),
                // The length is incomplete: add one byte at a time, at most four times.
                Ok(None) => 1,
                Err(fault) => {
                    self.fail(conn, fault, batch);
                    return false;
                }
            };
            if rest.is_empty() {
                return false;
            }
            let (more, after) = rest.split_at(missing.min(rest.len()));
            partial.extend_from_slice(more);
            *rest = after;
        }
    }

    /// Charges the kept bytes, and pauses reading while the rest of their packet has no room.
    #[inline]
    pub(super) fn reserve_partial(&mut self, conn: &Conn, now_ms: u64) {
        let is_read = self.accepts_packets();
        let Some(partial) = &mut self.partial else { return };
        let missing = if is_read { partial.missing_capacity(conn) } else { 0 };
        self.unchecked |= missing > 0;
        if missing > 0 && !partial.try_grow(conn, missing) {
            self.stalled = true;
            // Every retry restarts the stall timeout: the wait is not the client's fault.
            if self.phase == Phase::Open {
                self.since_ms = now_ms;
            }
        }
        partial.record(conn, is_read);
    }

    /// Runs the memory timers of both directions, which may close the connection. Returns when the next one is due.
    pub(super) fn check_memory(&mut self, conn: &Arc<Conn>, now_ms: u64) -> Option<u64> {
        let is_read = self.accepts_packets();
        let inbound = self.partial.as_mut().map(|partial| partial.check(conn, is_read, now_ms));
        let (inbound, outbound) =
            (inbound.unwrap_or_default(), conn.with_memory(|out| out.check_memory(conn, now_ms)));
        if inbound.must_evict || outbound.must_evict {
            conn.context().counters.increment(Metric::StallTimeouts);
            self.close(conn, Reason::new(ReasonCode::QuotaExceeded, EVICTED));
        } else if inbound.is_retry_due || outbound.is_retry_due {
            conn.wake();
        }
        inbound.next_ms.into_iter().chain(outbound.next_ms).min()
    }
}
