//! The state of a node's search for a cluster.

use parking_lot::Mutex;
use tokio::task::JoinHandle;

#[derive(Default)]
pub(in super::super) struct Search {
    waits_for: Mutex<Option<String>>,
    /// The task that answers at the peer port.
    answering: Mutex<Option<JoinHandle<()>>>,
}

impl Search {
    /// What the search waits for, for people; `None`: there is no search.
    pub fn waits_for(&self) -> Option<String> {
        self.waits_for.lock().clone()
    }

    /// Sets what the search waits for. `false`: that has not changed.
    pub(super) fn note(&self, waits_for: &str) -> bool {
        let mut known = self.waits_for.lock();
        let is_new = known.as_deref() != Some(waits_for);
        *known = Some(waits_for.to_owned());
        is_new
    }

    pub(super) fn answers_by(&self, task: JoinHandle<()>) {
        *self.answering.lock() = Some(task);
    }

    pub(super) fn is_answering(&self) -> bool {
        self.answering.lock().is_some()
    }

    /// Stops answering at the peer port. Later callers wait until the node can answer as a member.
    pub async fn stop_answering(&self) {
        let answering = self.answering.lock().take();
        if let Some(task) = answering {
            task.abort();
            // The result is always that the task was aborted.
            let _ = task.await;
        }
    }
}
