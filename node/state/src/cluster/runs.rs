//! A *run* is a sequence of pipelined publishes that must stay in order. Once one is refused, so are the rest: a smaller
//! or later one might otherwise find room, and overtake it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A run is in the log within moments, so only the newest need to be remembered.
const REFUSED_RUNS_MAX: usize = 4_096;

/// A later run has a higher ID. A collision only costs a retry.
pub type RunId = u64;

/// The runs in which `apply` has refused a publish.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct RefusedRuns(BTreeSet<RunId>);

impl RefusedRuns {
    pub(crate) fn contains(&self, run: RunId) -> bool {
        self.0.contains(&run)
    }

    pub(crate) fn insert(&mut self, run: RunId) {
        if self.0.len() >= REFUSED_RUNS_MAX {
            self.0.pop_first();
        }
        self.0.insert(run);
    }
}

/// A publish's position in its run. Not replicated: it covers the refusals on the origin, which `apply` never sees.
#[derive(Clone, Debug)]
pub struct RunPosition {
    pub run: RunId,
    position: usize,
    first_refused: Arc<AtomicUsize>,
}

impl RunPosition {
    /// Starts a run at this time of the replicated clock. `nonce` separates it from others of the same millisecond.
    pub fn first(clock_ms: u64, nonce: u64) -> Self {
        const NONCE_BITS: u32 = 20;
        let run = (clock_ms << NONCE_BITS) | (nonce % (1 << NONCE_BITS));
        Self { run, position: 0, first_refused: Arc::new(AtomicUsize::new(usize::MAX)) }
    }

    /// The position of the next publish.
    #[must_use]
    pub fn successor(&self) -> Self {
        Self { position: self.position + 1, ..self.clone() }
    }

    pub fn mark_refused(&self) {
        self.first_refused.fetch_min(self.position, Relaxed);
    }

    pub fn follows_refusal(&self) -> bool {
        self.first_refused.load(Relaxed) < self.position
    }
}
