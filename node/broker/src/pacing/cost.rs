//! What a command or a forward costs, and the lane that this puts it in.

use state::limits::{ENTRIES_PER_DELIVERY, weighted_fan_out};

/// Work with at least this fan-out is heavy.
pub(crate) const HEAVY_FAN_OUT: usize = 64;
/// Work of at least this size is heavy.
pub(crate) const HEAVY_BYTES: usize = 16 << 10;
/// What a command costs besides its content, in bytes.
const COMMAND_BYTES: usize = 1 << 10;
/// What adding or removing a subscription costs `apply`, in deliveries.
const FILTER_FAN_OUT: usize = 8;
/// What one delivery weighs in the fair queue, in bytes.
const DELIVERY_BYTES: usize = 32;

/// Heavy work also waits for the other nodes to catch up. In one lane, it would block light work while the log is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    Light,
    Heavy,
    /// Light claims. In a reconnect storm each has its own owner, so in one fair queue they would crowd out the
    /// clients that are connected.
    Claims,
}

impl Lane {
    pub const ALL: [Self; 3] = [Self::Light, Self::Heavy, Self::Claims];
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// In small deliveries.
    pub fan_out: usize,
    pub bytes: usize,
    pub is_claim: bool,
}

impl Cost {
    #[inline]
    pub fn of_command(fan_out: usize, bytes: usize) -> Self {
        Self { fan_out, bytes: bytes + COMMAND_BYTES, is_claim: false }
    }

    #[inline]
    pub fn of_claim(fan_out: usize, will_bytes: usize) -> Self {
        Self { is_claim: true, ..Self::of_command(fan_out, will_bytes) }
    }

    /// The cost of work that does not go through the log.
    #[inline]
    pub fn of_deliveries(fan_out: usize) -> Self {
        Self { fan_out, ..Self::default() }
    }

    /// The cost of a logged message of this size, for `fan_out` recipients.
    #[inline]
    pub fn of_message(fan_out: usize, bytes: usize) -> Self {
        Self::of_command(weighted_fan_out(fan_out, bytes), bytes)
    }

    /// The cost of only the deliveries of a message, if it has many recipients.
    #[inline]
    pub fn of_wide_fan_out(fan_out: usize, bytes: usize) -> Option<Self> {
        (fan_out >= HEAVY_FAN_OUT).then(|| Self::of_deliveries(weighted_fan_out(fan_out, bytes)))
    }

    /// The cost of adding or removing these subscriptions.
    pub fn of_filters<'a>(filters: impl ExactSizeIterator<Item = &'a str>) -> Self {
        Self::of_command(filters.len() * FILTER_FAN_OUT, filters.map(str::len).sum())
    }

    /// The cost of moving stored messages into a queue. `bytes`: the payloads that go through the log with them.
    pub fn of_page(entries: usize, bytes: usize) -> Self {
        Self::of_command(entries / ENTRIES_PER_DELIVERY, bytes)
    }

    #[inline]
    pub fn lane(self) -> Lane {
        if self.fan_out >= HEAVY_FAN_OUT || self.bytes >= HEAVY_BYTES {
            Lane::Heavy
        } else if self.is_claim {
            Lane::Claims
        } else {
            Lane::Light
        }
    }

    /// The weight in the fair queue, in bytes.
    #[inline]
    pub fn weight(self) -> usize {
        self.bytes + self.fan_out * DELIVERY_BYTES
    }
}
