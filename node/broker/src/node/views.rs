//! Frozen views of the replicated state, and the replacement of that state by a snapshot.

mod slack;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use accounting::Category;
use parking_lot::Mutex;
use state::{FrozenBacklogs, State};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::warn;
use util::env;
use util::sharded::ReadGuard;

use self::slack::{Sample, Slack};
use super::LocalNode;

/// Before a snapshot is loaded, views of the old state get a second for this many bytes of it. That is enough to finish
/// a snapshot or a survey, while a slow backup must not keep the node from catching up.
const RELEASE_BYTES_PER_SECOND: usize = 16 << 20;
const RELEASE_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Views are blamed for a node's memory only if that has grown by this fraction of the limit while they were open.
const GROWTH_DIVISOR: u64 = 16;
/// How long each log entry waits for such views. Not until they are freed, because their holders may wait for `apply`.
const BLOAT_PAUSE: Duration = Duration::from_millis(100);
/// About 50,000 sessions, which take some tenths of a second to write out.
const LARGE_STATE_BYTES: u64 = 24 << 20;

/// A frozen part of the state, which may be dropped on any thread.
///
/// A view is the last owner of everything that has changed since it was taken, and freeing that can take seconds. So it
/// is freed on the blocking pool.
pub struct View<T: Send + 'static> {
    /// `None` only during the drop. The receiver counts the view as open, and is dropped last.
    frozen: Option<(T, watch::Receiver<()>)>,
    runtime: Handle,
}

impl<T: Send + 'static> View<T> {
    /// A view of a part of this one, which may outlive it.
    pub fn project<U: Send + 'static>(&self, part: impl FnOnce(&T) -> U) -> View<U> {
        let frozen = self.frozen.as_ref().map(|(frozen, open)| (part(frozen), open.clone()));
        View { frozen, runtime: self.runtime.clone() }
    }
}

impl<T: Send + 'static> Deref for View<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.frozen.as_ref().expect("only the drop takes it").0
    }
}

impl<T: Send + 'static> Drop for View<T> {
    fn drop(&mut self) {
        let frozen = self.frozen.take();
        env::spawn_on(&self.runtime, env::blocking(move || drop(frozen)));
    }
}

#[derive(Default)]
pub(super) struct Views {
    /// Has a receiver for each view that has not been freed.
    open: watch::Sender<()>,
    /// The memory of the node when it last had no view.
    baseline_bytes: AtomicU64,
    slack: Mutex<Slack>,
    /// The last result of [`Slack::update`].
    slack_bytes: AtomicU64,
    /// Counts the replacements of the state. Changes under the state's write lock.
    generation: watch::Sender<u64>,
}

impl LocalNode {
    /// As [`Self::state`], but waits while a snapshot is loaded. For readers that draw conclusions from what is absent,
    /// and that do not end with the epoch.
    pub async fn loaded_state(&self) -> ReadGuard<'_, State> {
        let mut generation = self.views.generation.subscribe();
        loop {
            if let Some(state) = Some(self.state()).filter(|state| !state.is_placeholder()) {
                return state;
            }
            // The sender lives as long as `self`.
            let _ = generation.changed().await;
        }
    }

    /// Changes when the state is unloaded, and when a snapshot replaces it.
    pub fn state_generation(&self) -> u64 {
        *self.views.generation.borrow()
    }

    /// Whether a walk of the whole state competes with clients for long. Takes no lock.
    pub(crate) fn is_state_large(&self) -> bool {
        let usage = self.memory.usage();
        usage.of(Category::Sessions) + usage.of(Category::Retained) >= LARGE_STATE_BYTES
    }

    /// Takes a view of `state`, which is this node's and not a placeholder.
    pub(crate) fn view<T: Send + 'static>(&self, state: &State, freeze: impl FnOnce(&State) -> T) -> View<T> {
        // The message store would delete every record.
        assert!(!state.is_placeholder(), "a placeholder is never frozen");
        if self.views.open.is_closed() {
            self.views.baseline_bytes.store(self.memory.usage().total(), Ordering::Relaxed);
        }
        View { frozen: Some((freeze(state), self.views.open.subscribe())), runtime: self.runtime.clone() }
    }

    /// Reports the anonymous resident memory to the account, without the [slack] of views.
    pub fn report_resident(&self, resident: u64) {
        let usage = self.memory.usage();
        let sample = Sample { resident, unaccounted: resident.saturating_sub(usage.accounted()) };
        let open_views = self.views.open.receiver_count();
        let slack_bytes = self.views.slack.lock().update(sample, open_views, usage.limit);
        self.views.slack_bytes.store(slack_bytes, Ordering::Relaxed);
        self.memory.set_resident(resident - slack_bytes);
    }

    /// Whether views keep so many old versions alive that the node is about to run out of memory. The state may take more
    /// than half of it, so a complete second copy does not fit.
    #[inline]
    pub(crate) fn are_views_bloated(&self) -> bool {
        if self.views.open.is_closed() {
            return false;
        }
        let usage = self.memory.usage();
        let growth = usage.total().saturating_sub(self.views.baseline_bytes.load(Ordering::Relaxed));
        let slack_bytes = self.views.slack_bytes.load(Ordering::Relaxed);
        // Copies fill the slack first, without raising the resident memory. So any growth means that it is used up.
        let growth_max = (usage.limit / GROWTH_DIVISOR).saturating_sub(slack_bytes).max(usage.limit / 100);
        usage.free_with_overdraft() <= slack_bytes && growth > growth_max
    }

    /// Slows `apply` down, so that a snapshot ends before it has grown much more.
    pub(crate) async fn yield_to_views(self: Arc<Self>) {
        let _ = tokio::time::timeout(BLOAT_PAUSE, self.views.open.closed()).await;
    }

    /// Completes when a view that can be given up must be, for lack of memory.
    pub async fn views_bloated(&self) {
        while !self.are_views_bloated() {
            tokio::time::sleep(BLOAT_PAUSE).await;
        }
    }

    /// Runs `walk` on the blocking pool, with a view of the current backlogs.
    pub async fn walk_backlogs<T: Send + 'static>(
        &self,
        walk: impl FnOnce(&FrozenBacklogs) -> T + Send + 'static,
    ) -> T {
        let view = {
            let state = self.loaded_state().await;
            self.view(&state, State::freeze_backlogs)
        };
        env::blocking(move || walk(&view)).await
    }

    /// Returns the previous state.
    pub(crate) fn replace_state(&self, new: State) -> State {
        let mut state = self.state_mut();
        self.views.generation.send_modify(|generation| *generation += 1);
        self.update_serving_level(&new);
        std::mem::replace(&mut *state, new)
    }

    /// Replaces the state with its placeholder, and completes when its memory is free.
    pub(crate) async fn unload_state(&self) {
        let (placeholder, memory) = {
            let state = self.state();
            (state.placeholder(self.queue_memory.clone()), state.memory())
        };
        let old = self.replace_state(placeholder);
        env::blocking(move || drop(old)).await;
        let seconds = (memory.sessions + memory.retained) / RELEASE_BYTES_PER_SECOND;
        let timeout = Duration::from_secs(seconds as u64).min(RELEASE_TIMEOUT_MAX);
        if !timeout.is_zero() && tokio::time::timeout(timeout, self.views.open.closed()).await.is_err() {
            warn!("a backup or snapshot still holds the previous state; loading the new one beside it");
        }
    }

    /// Completes when all views have been freed.
    #[cfg(test)]
    pub(crate) async fn views_freed(&self) {
        self.views.open.closed().await;
    }
}
