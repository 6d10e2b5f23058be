//! What both directions of a connection need to use the node's memory account: a reservation, the retry timer of a
//! refused request, and the detection of a client that pins memory.

use accounting::{Category, Class, Owner, Reservation};
use mqtt::Publication;
use util::heap;

use crate::{Conn, Context};

/// What a connection may buffer in each direction without asking the account. It keeps the account off the hot path, and
/// lets a client that keeps up make progress whatever the others hold.
pub(crate) const ALLOWANCE_BYTES: usize = 16 << 10;
/// A larger delivery is not copied for many connections, whose allowances would add up.
pub(crate) const SMALL_DELIVERY_BYTES: usize = 2 << 10;
/// Closing a stalled connection that holds no more than this is not worth its reconnect.
pub(crate) const EVICTABLE_BYTES: usize = 4 << 10;

/// A stalled connection that holds more than this also yields to lagging clients that hold next to nothing.
const HOARDED_BYTES: usize = 256 << 10;

const BACKOFF_MIN_MS: u64 = 5;
const BACKOFF_MAX_MS: u64 = 500;
/// Progress is sampled this often per stall timeout.
const SAMPLES_PER_TIMEOUT: u64 = 4;

/// What the allocations of a buffered message take besides its bytes. Sharing a smaller payload may cost more than it saves.
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 192;

/// The memory that a buffer needs to own this message.
pub fn held_bytes(publication: &Publication<'_>) -> usize {
    heap::block(publication.size_bytes()) + MESSAGE_OVERHEAD_BYTES
}

impl Context {
    /// The memory that is left for avoidable copies. They may fill an eighth of the buffers' budget, so that they never
    /// displace the shared messages of lagging clients, which may fill half.
    pub fn spare_buffer_bytes(&self) -> u64 {
        let usage = self.memory.usage();
        (usage.budget(Class::Buffer) / 8).saturating_sub(usage.of_class(Class::Buffer))
    }
}

impl Conn {
    /// Clients without an identity yet share one owner.
    pub fn owner(&self) -> Owner {
        let client = self.claim().map(|(client, _)| client.clone()).unwrap_or_default();
        Owner::of_client(self.principal().map(|principal| &principal.name), &client)
    }

    /// Whether its deliveries have exceeded their allowance lately, so that serving it may write megabytes.
    pub fn is_bulk_reader(&self) -> bool {
        self.out.lock().is_charged()
    }

    /// An empty reservation for the connection's owner.
    pub fn buffer_reservation(&self, category: Category) -> Reservation {
        self.context().memory.reservation(category, &self.owner())
    }
}

#[derive(Debug)]
pub(crate) struct Charge {
    pub reservation: Reservation,
    retry: Option<Retry>,
    backoff_ms: u64,
    stall: Option<Stall>,
}

#[derive(Clone, Copy, Debug)]
enum Retry {
    /// Only the connection's owner knows the time.
    Requested,
    At(u64),
}

#[derive(Clone, Copy, Debug)]
struct Stall {
    since_ms: u64,
    /// The reservation's counters at that time.
    contention: u64,
    low_contention: u64,
}

/// The result of [`Charge::check`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checked {
    /// The client has pinned memory for the stall timeout, and others were refused meanwhile.
    pub must_evict: bool,
    pub is_retry_due: bool,
    pub next_ms: Option<u64>,
}

impl Charge {
    pub fn new(conn: &Conn, category: Category) -> Self {
        Self {
            reservation: conn.buffer_reservation(category),
            retry: None,
            backoff_ms: BACKOFF_MIN_MS,
            stall: None,
        }
    }

    /// Arms the retry timer at the next [`Self::check`]. Returns false if it is armed already.
    pub fn request_retry(&mut self) -> bool {
        let is_new = self.retry.is_none();
        self.retry.get_or_insert(Retry::Requested);
        is_new
    }

    pub fn cancel_retry(&mut self) {
        (self.retry, self.backoff_ms) = (None, BACKOFF_MIN_MS);
    }

    /// Restarts the stall timeout.
    pub fn note_progress(&mut self) {
        self.stall = None;
    }

    /// Runs the timers. `pinned_bytes`: the memory that only the client can release.
    pub fn check(&mut self, pinned_bytes: usize, now_ms: u64, stall_timeout_ms: u32) -> Checked {
        let mut checked = Checked::default();
        self.retry = match self.retry {
            Some(Retry::Requested) => Some(Retry::At(now_ms + self.backoff_ms)),
            Some(Retry::At(at_ms)) if at_ms <= now_ms => {
                checked.is_retry_due = true;
                self.backoff_ms = (2 * self.backoff_ms).min(BACKOFF_MAX_MS);
                None
            }
            retry => retry,
        };
        if let Some(Retry::At(at_ms)) = self.retry {
            checked.next_ms = Some(at_ms);
        }
        if pinned_bytes <= EVICTABLE_BYTES {
            self.stall = None;
            return checked;
        }
        let (contention, low_contention) = (self.reservation.contention(), self.reservation.low_contention());
        let stall = self.stall.get_or_insert(Stall { since_ms: now_ms, contention, low_contention });
        let is_contended = contention != stall.contention
            || (pinned_bytes > HOARDED_BYTES && low_contention != stall.low_contention);
        let timeout_ms = u64::from(stall_timeout_ms);
        checked.must_evict = is_contended && now_ms >= stall.since_ms + timeout_ms;
        let sample_ms = now_ms + timeout_ms.div_ceil(SAMPLES_PER_TIMEOUT);
        checked.next_ms = Some(checked.next_ms.map_or(sample_ms, |retry_ms| retry_ms.min(sample_ms)));
        checked
    }
}
