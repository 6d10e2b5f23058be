//! The message store's part of an erasure pass. `cluster/src/raft/erasure.rs` drives the pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster::raft::ErasureMark;
use state::State;
use util::env;

use super::{Backlogs, INTERVAL};

/// Each node runs a pass this often while a stream has `max_per_topic`, which erases too often for a pass each time.
const PERIOD_MS: u64 = 86_400_000;
/// The periodic passes of the nodes are spread over this time.
const STAGGER_MS: u64 = 3_600_000;
const FLUSH_RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Eraser {
    /// One more than [`State::erasures`], or 0 for `None`. Raft's tasks must not wait for the state's lock.
    erasures: AtomicU64,
    /// Whether periodic passes run.
    is_periodic: AtomicBool,
    /// The janitor has to condemn the files with garbage, by a state that it freezes after it has read this.
    pub is_requested: AtomicBool,
}

impl Backlogs {
    /// Call this after each entry, once its records are appended.
    #[inline]
    pub(crate) fn note_erasures(&self, state: &State) {
        self.eraser.erasures.store(state.erasures().map_or(0, |count| count + 1), Ordering::Release);
    }

    /// Visits every stream, so the janitor calls it instead of `apply`.
    pub(super) fn update_erasure_schedule(&self) {
        let is_periodic =
            self.node.state().streams().iter().any(|(_, stream)| stream.options.max_per_topic.is_some());
        self.eraser.is_periodic.store(is_periodic, Ordering::Relaxed);
    }

    pub(crate) fn erasure_mark(&self) -> Option<ErasureMark> {
        let erasures = self.eraser.erasures.load(Ordering::Acquire).checked_sub(1)?;
        let day = self.node.clock.now_ms().saturating_sub(self.node.me % STAGGER_MS) / PERIOD_MS;
        let period = if self.eraser.is_periodic.load(Ordering::Relaxed) { day } else { 0 };
        Some(ErasureMark { erasures, period })
    }

    /// Completes when no file has a record that was garbage at the call.
    pub(crate) async fn erase_garbage(self: Arc<Self>) {
        // A backup that has already begun is entitled to the records of its state.
        let pins = self.store.open_pins();
        while !pins.are_released() {
            tokio::time::sleep(INTERVAL).await;
        }
        // Otherwise buffered garbage could share a file with records that the janitor's state has not seen, and a pass
        // skips such files.
        loop {
            let store = self.store.clone();
            match env::blocking(move || store.flush()).await {
                Ok(()) => break,
                // The store reports the fault.
                Err(_) => tokio::time::sleep(FLUSH_RETRY).await,
            }
        }
        if self.store.bytes() == 0 {
            return;
        }
        // Only the janitor begins passes, so that none uses an older state than the one before it.
        self.eraser.is_requested.store(true, Ordering::SeqCst);
        while self.is_erasing() {
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub(super) fn is_erasing(&self) -> bool {
        self.eraser.is_requested.load(Ordering::SeqCst) || self.store.has_condemned_files()
    }
}
