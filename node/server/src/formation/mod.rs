//! Forms a cluster automatically (`cluster.expect`), and serializes all attempts to form or join one.

mod receive;
mod search;
mod step;

use cluster::peer::JoinSecret;
use config::Config;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use util::env;

use super::error::StartError;

pub(super) use receive::receive;
pub use search::why_not_restore;
pub(super) use search::{start_search, survey_seeds};
pub(crate) use step::SeedSurvey;

/// The progress of a node that is not in a cluster yet.
#[derive(Default)]
pub(crate) struct Formation {
    /// Held while the node forms or joins a cluster, by a [`crate::Bootstrap`].
    pub forming: tokio::sync::Mutex<()>,
    /// While this is true, connections from other nodes wait.
    pub peers_paused: watch::Sender<bool>,
    waits_for: Mutex<Option<String>>,
    survey: Mutex<Option<SeedSurvey>>,
    /// The task that answers at the peer port during the search.
    answering: Mutex<Option<JoinHandle<()>>>,
}

impl Formation {
    /// Whether the node is forming or joining a cluster.
    pub(crate) fn is_forming(&self) -> bool {
        self.forming.try_lock().is_err()
    }

    /// What the search waits for, for people; `None`: there is no search.
    pub(crate) fn waits_for(&self) -> Option<String> {
        self.waits_for.lock().clone()
    }

    /// The last answers of the seeds. `None`: there is no search, or it has only found a cluster to join so far.
    pub(crate) fn survey(&self) -> Option<SeedSurvey> {
        self.survey.lock().clone()
    }

    /// Sets what the search waits for. `false`: that has not changed.
    fn set_waits_for(&self, waits_for: &str) -> bool {
        let mut known = self.waits_for.lock();
        let is_new = known.as_deref() != Some(waits_for);
        *known = Some(waits_for.to_owned());
        is_new
    }

    fn set_answering(&self, task: JoinHandle<()>) {
        *self.answering.lock() = Some(task);
    }

    fn is_answering(&self) -> bool {
        self.answering.lock().is_some()
    }

    /// Stops answering at the peer port. Later callers wait until the node can answer as a member.
    pub(crate) async fn stop_answering(&self) {
        let answering = self.answering.lock().take();
        if let Some(task) = answering {
            task.abort();
            // The result is always that the task was aborted.
            let _ = task.await;
        }
    }
}

/// The secret with which nodes may join, if one is configured.
pub(crate) async fn join_secret(config: &Config) -> Result<Option<JoinSecret>, StartError> {
    let config = config.cluster.clone();
    env::blocking(move || {
        JoinSecret::configured(config.join_secret_file.as_deref(), config.join_secret.as_ref())
    })
    .await
    .map_err(StartError::JoinSecret)
}
