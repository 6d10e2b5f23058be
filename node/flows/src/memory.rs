//! How much memory the flows of a node may use.

const MIB: u64 = 1 << 20;
/// An expensive evaluation may take 64 MiB, and its rows as much again. Smaller nodes run one at a time.
const TWO_EVALUATIONS_FROM_BYTES: u64 = 2048 * MIB;

/// The default bounds for a node with a given memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBounds {
    /// The default of [`Limits::memory_bytes`](crate::Limits::memory_bytes).
    pub buffer_bytes: u64,
    pub(crate) intake_bytes: usize,
    /// Concurrent expensive evaluations, and messages with oversized rows.
    pub(crate) evaluations: usize,
}

impl MemoryBounds {
    /// A `limit_bytes` of 0 means no limit. The buffer and the intake can each be held twice, which together is about a
    /// tenth of the limit.
    pub fn of_node(limit_bytes: u64) -> Self {
        let limit_bytes = if limit_bytes == 0 { u64::MAX } else { limit_bytes };
        Self {
            buffer_bytes: (limit_bytes / 32).clamp(4 * MIB, 64 * MIB),
            intake_bytes: (limit_bytes / 64).clamp(2 * MIB, 16 * MIB) as usize,
            evaluations: if limit_bytes < TWO_EVALUATIONS_FROM_BYTES { 1 } else { 2 },
        }
    }
}
