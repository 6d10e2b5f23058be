//! Decides whether a payload is copied into an outbox or shared, and reserves the memory for it.

use std::sync::Arc;

use accounting::Priority;

use super::{Copies, Delivery, Sender, SharedMessage};
use crate::charge::{MESSAGE_OVERHEAD_BYTES, SMALL_DELIVERY_BYTES, held_bytes};
use crate::outbound::{Request, packet_bytes};

/// How a payload enters the outbox.
#[derive(Clone, Copy, Debug)]
pub(super) enum Payload<'a> {
    Copied,
    Shared(&'a Arc<SharedMessage>),
}

impl Sender<'_> {
    /// Makes room in the outbox for a delivery. If there is none, the connection is woken when there may be.
    #[inline(always)]
    pub(super) fn reserve<'c>(
        &mut self,
        delivery: &Delivery<'_>,
        copies: &'c Copies,
        request: Request,
    ) -> Option<Payload<'c>> {
        if self.out.is_full(self.conn) {
            return None;
        }
        let Delivery { publication, share, .. } = *delivery;
        // A shared subscription keeps the message until it is acknowledged.
        let bytes = packet_bytes(publication) + share.map_or(0, |_| held_bytes(publication));
        if publication.payload.len() <= MESSAGE_OVERHEAD_BYTES {
            return self.out.reserve(self.conn, bytes, request).then_some(Payload::Copied);
        }
        self.reserve_shareable(delivery, copies, request, bytes)
    }

    /// Copying is faster, but a copy stays behind if the socket turns out to be full. So a payload is copied only if it is
    /// small or has no other recipient so far, and only into the allowance or spare memory.
    #[inline(never)]
    fn reserve_shareable<'c>(
        &mut self,
        delivery: &Delivery<'_>,
        copies: &'c Copies,
        request: Request,
        bytes: usize,
    ) -> Option<Payload<'c>> {
        let Self { conn, ref mut out } = *self;
        let payload_bytes = delivery.publication.payload.len();
        let is_sole_recipient = copies.add_recipient();
        let is_deferred = out.defers(delivery.retain);
        let prefers_copy =
            is_sole_recipient || is_deferred || (payload_bytes <= SMALL_DELIVERY_BYTES && !out.is_slow());
        if prefers_copy && out.is_within_allowance(bytes) {
            return Some(Payload::Copied);
        }
        let is_copied = prefers_copy && out.can_spare(conn, bytes);
        if !is_copied && !is_deferred {
            if !out.reserve(conn, bytes - payload_bytes, request) {
                return None;
            }
            let priority = match request {
                Request::Deferrable => out.priority(conn, bytes),
                Request::Queued => Priority::High,
                Request::Urgent(priority) => priority,
            };
            if let Some(shared) = out.share(conn, delivery.publication, copies, priority) {
                return Some(Payload::Shared(shared));
            }
            // A read from the store may have reserved the space for a copy, or the overdraft may be free.
        } else if !is_copied && !matches!(request, Request::Urgent(_)) {
            // Only copies can be deferred, but the payload can be shared once the SUBACK is sent.
            out.refuse(conn);
            return None;
        }
        out.reserve(conn, bytes, request).then_some(Payload::Copied)
    }
}
