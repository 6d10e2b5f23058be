//! The credential of the API request that a task works for.
//!
//! It is a task-local, so that a handler cannot forget to pass it on. [`Log`](super::Log) attaches it to every
//! command that the task waits for.

use state::ApiCredential;

tokio::task_local! {
    static CREDENTIAL: Option<ApiCredential>;
}

/// Runs `request`. Its changes take effect only while `credential` is valid. `None`: it is not part of the state.
pub fn with_credential<F: Future>(
    credential: Option<ApiCredential>,
    request: F,
) -> impl Future<Output = F::Output> {
    CREDENTIAL.scope(credential, request)
}

/// Passes the current task's credential on to `work`, which is about to be spawned.
pub fn inherit_credential<F: Future>(work: F) -> impl Future<Output = F::Output> {
    with_credential(current_credential(), work)
}

pub(crate) fn current_credential() -> Option<ApiCredential> {
    CREDENTIAL.try_with(Clone::clone).ok().flatten()
}
