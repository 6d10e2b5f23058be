//! Bounds what one message may cost.

use std::cell::Cell;

/// The work that is left; the unit is an eighth of a byte in a row.
pub struct Budget(Cell<Option<usize>>);

impl Budget {
    pub fn full() -> Self {
        Self(Cell::new(Some(512 << 20)))
    }

    /// Small enough for an event loop.
    pub fn inline() -> Self {
        Self(Cell::new(Some(512 << 10)))
    }

    pub fn spend(&self, work: usize) -> bool {
        self.0.set(self.0.get().and_then(|left| left.checked_sub(work)));
        !self.is_exceeded()
    }

    pub fn is_exceeded(&self) -> bool {
        self.0.get().is_none()
    }
}
