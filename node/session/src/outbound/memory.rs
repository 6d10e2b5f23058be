//! The part of the node's memory account that one client's deliveries hold. `DESIGN.md` has the rules.
//!
//! A delivery calls [`Outbound::reserve`] before it is encoded. [`Outbound::settle`] corrects the reservation to what is
//! really allocated whenever no write is pending.

use std::sync::Arc;

use accounting::{Category, Priority};
use mqtt::Publication;
use state::limits::LOAD_BYTES;
use util::batch::is_wide_batch;

use super::{Chain, Outbound};
use crate::charge::{ALLOWANCE_BYTES, Charge, Checked, EVICTABLE_BYTES, SMALL_DELIVERY_BYTES, held_bytes};
use crate::deliver::{Sending, SharedMessage};
use crate::overhead::Counted;
use crate::status::WriteState;
use crate::{Conn, Copies, pool};

/// What a PUBLISH takes besides its message, approximately.
pub(crate) const HEADER_BYTES: usize = 16;
/// Behind a full socket, deliveries that can wait at their source are buffered only up to this.
const CONGESTED_BYTES: usize = 64 << 10;
/// The first read from the store. The size doubles with each read, and halves when the socket is full.
const LOAD_MIN_BYTES: usize = 64 << 10;
/// Unacknowledged messages are charged in steps, so that few acknowledgements write to the account.
const KEPT_STEP_BYTES: usize = 4 << 10;

/// What happens to a delivery that gets no room in the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// The delivery waits at its source or in the connection's queue, or asks again as `Urgent`.
    Deferrable,
    /// The delivery stays in the connection's queue, where its message is charged already.
    Queued,
    /// The delivery is dropped.
    Urgent(Priority),
}

/// Exists only for a connection that has exceeded its allowance, or whose socket was full.
#[derive(Debug)]
pub(crate) struct OutboundMemory {
    charge: Charge,
    /// What [`Request::Urgent`] was granted since the outbox was empty.
    urgent_bytes: usize,
    /// The most that deliveries were granted since the outbox was empty, without shared payloads. The rest is control packets.
    granted_bytes: usize,
    /// Reserved for the messages that are being read from the store; 0: no read is under way.
    loading_bytes: usize,
    load_limit_bytes: usize,
    /// A delivery was refused, and neither has the client made progress nor is the retry due.
    is_refused: bool,
    /// The owner samples the client's progress.
    is_watched: bool,
    /// The owner has to arm a timer.
    needs_wake: bool,
    _counted: Counted<Self>,
}

impl OutboundMemory {
    fn is_idle(&self) -> bool {
        self.charge.reservation.bytes() == 0
            && self.loading_bytes == 0
            && !(self.is_refused || self.needs_wake)
    }
}

/// The outbox space for a delivery of this message.
pub(crate) fn packet_bytes(publication: &Publication<'_>) -> usize {
    publication.size_bytes() + HEADER_BYTES
}

impl Outbound {
    fn memory(&self) -> Option<&OutboundMemory> {
        self.cold.as_ref()?.memory.as_deref()
    }

    fn memory_mut(&mut self) -> Option<&mut OutboundMemory> {
        self.cold.as_mut()?.memory.as_deref_mut()
    }

    fn open_memory(&mut self, conn: &Conn) -> &mut OutboundMemory {
        self.cold().memory.get_or_insert_with(|| {
            Box::new(OutboundMemory {
                charge: Charge::new(conn, Category::Outbound),
                urgent_bytes: 0,
                granted_bytes: 0,
                loading_bytes: 0,
                load_limit_bytes: LOAD_MIN_BYTES,
                is_refused: false,
                is_watched: false,
                needs_wake: false,
                _counted: Counted::default(),
            })
        })
    }

    /// Whether the socket is full.
    pub fn is_blocked(&self) -> bool {
        self.status.write_state() == WriteState::Blocked
    }

    /// Whether deliveries that can wait at their source should do so: buffering more would not speed up the link.
    pub fn is_congested(&self) -> bool {
        self.is_blocked() && self.backlog_bytes() >= CONGESTED_BYTES
    }

    pub fn has_in_flight(&self) -> bool {
        self.try_sending().is_some_and(|sending| !sending.window.is_empty())
    }

    fn kept_bytes(&self) -> usize {
        self.try_sending().map_or(0, |sending| sending.window.kept_bytes())
    }

    /// What was sent and is released when the client reads or acknowledges it.
    fn pending_bytes(&self) -> usize {
        self.backlog_bytes() + self.kept_bytes()
    }

    /// The backlog without shared payloads.
    fn copied_bytes(&self) -> usize {
        self.backlog_bytes() - self.chain().map_or(0, Chain::payload_bytes)
    }

    /// The memory of the queue and the chain. Their messages are charged by [`Self::share`].
    fn slot_bytes(&self) -> usize {
        self.try_sending().map_or(0, Sending::slot_bytes) + self.chain().map_or(0, Chain::allocated_bytes)
    }

    fn used_bytes(&self) -> usize {
        let deferred_bytes = self.try_receiving().map_or(0, |receiving| receiving.deferred.len());
        self.buf.len() + deferred_bytes + self.kept_bytes() + self.slot_bytes()
    }

    /// How much the reservation has to grow for `more_bytes`.
    fn missing_bytes(&self, more_bytes: usize) -> u64 {
        let reserved = self.memory().map_or(0, |memory| memory.charge.reservation.bytes());
        ((self.used_bytes() + more_bytes) as u64).saturating_sub(reserved)
    }

    /// Whether an avoidable copy of this size is reserved already, or fits into the spare memory.
    pub fn can_spare(&self, conn: &Conn, bytes: usize) -> bool {
        let missing = self.missing_bytes(bytes);
        missing == 0 || missing <= conn.context().spare_buffer_bytes()
    }

    #[inline]
    pub fn is_within_allowance(&self, more_bytes: usize) -> bool {
        self.pending_bytes() + more_bytes <= ALLOWANCE_BYTES
            && !self.is_blocked()
            && (more_bytes <= SMALL_DELIVERY_BYTES || !is_wide_batch())
    }

    /// Whether the outbox has reached the connection's own limit.
    #[inline]
    pub fn is_full(&self, conn: &Conn) -> bool {
        self.backlog_bytes() >= conn.limits().outbox_max_bytes as usize
    }

    pub fn priority(&self, conn: &Conn, more_bytes: usize) -> Priority {
        let is_lagging = if self.is_blocked() {
            self.pending_bytes() + more_bytes > ALLOWANCE_BYTES
        } else {
            // Until a burst is written, nothing says that the socket will take it.
            self.backlog_bytes() > ALLOWANCE_BYTES
                || self.kept_bytes() > conn.limits().outbox_max_bytes as usize
        };
        if is_lagging { Priority::Low } else { Priority::Normal }
    }

    /// Makes room in an outbox that is not [full](Self::is_full). If there is none, the connection is woken when there may be.
    #[inline]
    pub fn reserve(&mut self, conn: &Conn, bytes: usize, request: Request) -> bool {
        self.is_within_allowance(bytes) || self.reserve_beyond_allowance(conn, bytes, request)
    }

    #[inline(never)]
    fn reserve_beyond_allowance(&mut self, conn: &Conn, bytes: usize, request: Request) -> bool {
        let missing = self.missing_bytes(bytes);
        if missing > 0 && !self.grow(conn, bytes, missing, request) {
            self.refuse(conn);
            return false;
        }
        let copied_bytes = self.copied_bytes() + bytes;
        let memory = self.open_memory(conn);
        memory.granted_bytes = memory.granted_bytes.max(copied_bytes);
        true
    }

    fn grow(&mut self, conn: &Conn, bytes: usize, missing: u64, request: Request) -> bool {
        let spare = conn.context().spare_buffer_bytes();
        let priority = match request {
            Request::Urgent(priority) => priority,
            _ if missing > spare && self.yields(conn, bytes) => return false,
            _ => self.priority(conn, bytes),
        };
        let is_blocked = self.is_blocked();
        // The overdraft is for a client that nothing else would unblock.
        let may_overdraw = self.pending_bytes() == 0;
        let reservation = &mut self.open_memory(conn).charge.reservation;
        // Doubling keeps the account out of most appends of a turn. `settle` would undo it behind a full socket.
        let doubles = !is_blocked && (missing..=spare).contains(&reservation.bytes());
        let step = if doubles { reservation.bytes() } else { missing };
        reservation.try_grow_at(priority, step).is_ok()
            || (may_overdraw && reservation.overdraw(missing).is_ok())
    }

    /// Whether a delivery that can wait gets only spare memory: the client lags, and has enough to read meanwhile. With
    /// nothing in flight it does not yield, or QoS 0 traffic would starve it.
    fn yields(&self, conn: &Conn, bytes: usize) -> bool {
        self.has_in_flight() && self.priority(conn, bytes) == Priority::Low
    }

    /// Whether a delivery of unknown size is worth trying. If not, the connection is woken when it may be.
    pub fn has_room(&mut self, conn: &Conn) -> bool {
        if self.is_full(conn) || self.memory().is_some_and(|memory| memory.is_refused) {
            return false;
        }
        if self.is_within_allowance(0) || self.missing_bytes(1) == 0 {
            return true;
        }
        let room = if self.yields(conn, 0) {
            conn.context().spare_buffer_bytes()
        } else {
            let priority = self.priority(conn, 0);
            self.open_memory(conn).charge.reservation.room_at(priority)
        };
        if room == 0 {
            self.refuse(conn);
        }
        room > 0
    }

    /// Arranges the wake-up for a delivery that has to wait for memory.
    #[cold]
    pub fn refuse(&mut self, conn: &Conn) {
        // A full socket reports when it has drained. Otherwise there may be no event, so a timer has to retry.
        let needs_timer = !self.is_blocked();
        self.cold().wants_more = true;
        let memory = self.open_memory(conn);
        memory.is_refused = true;
        memory.needs_wake |= needs_timer && memory.charge.request_retry();
    }

    /// Admits a reference to a message, and charges the message unless another connection has. `None`: there is no room.
    pub fn share<'c>(
        &mut self,
        conn: &Conn,
        publication: &Publication<'_>,
        copies: &'c Copies,
        priority: Priority,
    ) -> Option<&'c Arc<SharedMessage>> {
        if let Some(shared) = copies.shared(conn.context()) {
            // Otherwise lagging clients could pin what others were granted at a higher priority.
            let has_room =
                priority != Priority::Low || self.open_memory(conn).charge.reservation.room_at(priority) > 0;
            return has_room.then_some(shared);
        }
        let mut charge = self.open_memory(conn).charge.reservation.sibling();
        charge.try_grow_at(priority, held_bytes(publication) as u64).ok()?;
        Some(copies.share(publication, charge, conn.context()))
    }

    /// As [`Self::share`], for a reference outside the outbox, which is charged and watched even if the socket is not full.
    pub fn hold(
        &mut self,
        conn: &Conn,
        publication: &Publication<'_>,
        copies: &Copies,
        priority: Priority,
    ) -> Option<Arc<SharedMessage>> {
        self.open_memory(conn);
        self.share(conn, publication, copies, priority).cloned()
    }

    pub fn urgent_bytes(&self) -> usize {
        self.memory().map_or(0, |memory| memory.urgent_bytes)
    }

    pub fn add_urgent_bytes(&mut self, conn: &Conn, bytes: usize) {
        self.open_memory(conn).urgent_bytes += bytes;
    }

    /// How many bytes to read from the store. `None`: a read is under way.
    pub fn load_limit(&mut self, conn: &Conn) -> Option<usize> {
        let memory = self.open_memory(conn);
        let reservation = &memory.charge.reservation;
        // While lagging clients hold their part of the budget, reads are small, so that thousands fit into the rest.
        let small = (reservation.room_at(Priority::Normal) / 64).min(ALLOWANCE_BYTES as u64);
        let room = reservation.room_at(Priority::Low).max(small);
        (memory.loading_bytes == 0).then_some(room.min(memory.load_limit_bytes as u64) as usize)
    }

    /// Reserves the outbox space for messages before they are read. False: there is no room, or a read is under way.
    pub fn begin_load(&mut self, conn: &Conn, bytes: usize) -> bool {
        if self.open_memory(conn).loading_bytes > 0 {
            return false;
        }
        if self.is_full(conn) || !self.reserve(conn, bytes, Request::Deferrable) {
            self.cold().wants_more = true;
            return false;
        }
        let memory = self.open_memory(conn);
        memory.loading_bytes = bytes.max(1);
        memory.load_limit_bytes = (2 * memory.load_limit_bytes).min(LOAD_BYTES);
        true
    }

    /// The space stays reserved until the next [`Self::settle`].
    pub fn end_load(&mut self) {
        if let Some(memory) = self.memory_mut() {
            memory.loading_bytes = 0;
        }
    }

    /// The outbox is being written or a delivery was acknowledged. The caller retries what was refused.
    #[inline]
    pub fn clear_refusal(&mut self) {
        if let Some(memory) = self.memory_mut() {
            memory.is_refused = false;
            memory.charge.cancel_retry();
        }
    }

    /// The client has read from a full socket, or acknowledged a delivery.
    #[inline]
    pub fn note_progress(&mut self) {
        if let Some(memory) = self.memory_mut() {
            memory.charge.note_progress();
        }
    }

    /// The socket is full, so the rest stays for an unknown time.
    pub fn keep_unwritten(&mut self, conn: &Conn) {
        self.seal();
        let cold = self.cold();
        cold.is_slow = true;
        if let Some(chain) = &mut cold.chain {
            chain.shrink();
        }
        let len = self.buf.len() - self.head();
        // A buffer from the pool may be far larger than its contents.
        let is_oversized = self.buf.capacity() > 2 * len;
        // Grants are for the contents but the charge is for the capacity, which must not eat into what others are left.
        let has_costly_slack = self.buf.capacity() > len + len / 4
            && self.open_memory(conn).charge.reservation.room_at(Priority::Low) < self.buf.capacity() as u64;
        if is_oversized || has_costly_slack {
            let rest = self.buf[self.head()..].to_vec();
            pool::give(std::mem::replace(&mut self.buf, rest));
            self.set_head(0);
        }
        let memory = self.open_memory(conn);
        memory.load_limit_bytes = (memory.load_limit_bytes / 2).max(LOAD_MIN_BYTES);
    }

    /// Whether answers to a client that does not read them have piled up beyond its share. They are never refused, so
    /// the client must not be read.
    pub fn has_excess_answers(&self) -> bool {
        self.memory().is_some_and(|memory| {
            self.is_blocked()
                && self.copied_bytes() > memory.granted_bytes + 2 * ALLOWANCE_BYTES
                && memory.charge.reservation.room_at(Priority::Low) == 0
        })
    }

    /// The memory that only the client can release.
    fn pinned_bytes(&self) -> usize {
        let held = self.try_sending().map_or(0, Sending::held_bytes);
        if self.is_blocked() || self.has_in_flight() { self.pending_bytes() + held } else { 0 }
    }

    /// Call it before the outbox is unlocked. Returns whether the owner has to be woken.
    #[inline]
    #[must_use]
    pub fn settle(&mut self, conn: &Conn) -> bool {
        self.memory().is_some() && self.record(conn)
    }

    fn record(&mut self, conn: &Conn) -> bool {
        let is_blocked = self.is_blocked();
        let is_at_rest = is_blocked || (self.is_empty() && self.status.write_state() != WriteState::Writing);
        let allocated = if is_blocked { self.buf.capacity() } else { 0 }
            + self.try_receiving().map_or(0, |receiving| receiving.deferred.capacity())
            + self.kept_bytes().next_multiple_of(KEPT_STEP_BYTES)
            + self.slot_bytes();
        let (is_drained, is_pinned) = (self.pending_bytes() == 0, self.pinned_bytes() > EVICTABLE_BYTES);
        let Some(memory) = self.memory_mut() else { return false };
        if is_at_rest {
            if !is_blocked {
                memory.urgent_bytes = 0;
            }
            memory.charge.reservation.resize((allocated + memory.loading_bytes) as u64);
            if is_drained && memory.loading_bytes == 0 {
                memory.charge.reservation.repay();
                memory.granted_bytes = 0;
            }
            if is_pinned && !std::mem::replace(&mut memory.is_watched, true) {
                // Without a limit, no connection is ever evicted.
                memory.needs_wake |= conn.context().memory.usage().limit > 0;
            }
        }
        std::mem::take(&mut memory.needs_wake)
    }

    /// Frees the state of a connection that holds no memory and waits for none.
    pub(super) fn close_idle_memory(&mut self) {
        if self.memory().is_some_and(OutboundMemory::is_idle) && self.pinned_bytes() == 0 {
            self.cold().memory = None;
        }
    }

    /// Whether the connection takes part in the account, so that it may have timers to run.
    pub fn is_charged(&self) -> bool {
        self.memory().is_some()
    }

    /// Runs the timers, on the owner's clock.
    pub fn check_memory(&mut self, conn: &Conn, now_ms: u64) -> Checked {
        let pinned_bytes = self.pinned_bytes();
        let Some(memory) = self.memory_mut() else { return Checked::default() };
        memory.is_watched = pinned_bytes > EVICTABLE_BYTES;
        let checked = memory.charge.check(pinned_bytes, now_ms, conn.limits().stall_timeout_ms);
        if checked.is_retry_due {
            memory.is_refused = false;
            self.cold().wants_more = true;
        }
        checked
    }
}
