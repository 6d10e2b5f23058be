//! Flushes the write buffer, and holds up `apply` while that is too far behind.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use util::env;

use super::Backlogs;

/// Pause after a failed write.
const FLUSH_RETRY: Duration = Duration::from_secs(1);
/// `apply` polls, because a flush, a failure and a step of the collector may each end its wait.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Flusher {
    pub due: Notify,
    /// The task holds the only receiver.
    running: watch::Sender<()>,
}

impl Backlogs {
    /// Whether the next log entry has to wait for the disk.
    pub(crate) fn must_wait(&self, is_replaying: bool) -> bool {
        self.store.must_wait(is_replaying) && !self.flusher.running.is_closed()
    }

    pub(crate) async fn wait_for_room(self: Arc<Self>, is_replaying: bool) {
        while self.must_wait(is_replaying) {
            tokio::time::sleep(ROOM_POLL_INTERVAL).await;
        }
    }

    pub(super) fn run_flusher(self: Arc<Self>) -> impl Future<Output = ()> + Send + 'static {
        let running = self.flusher.running.subscribe();
        async move {
            let _running = running;
            loop {
                self.flusher.due.notified().await;
                while self.store.is_flush_due() {
                    let store = self.store.clone();
                    // The store reports the fault, and the Raft log still has the messages.
                    if env::blocking(move || store.flush_full()).await.is_err() {
                        tokio::time::sleep(FLUSH_RETRY).await;
                    }
                }
            }
        }
    }
}
