//! Why a call did not reach a peer.

use std::error::Error;
use std::time::Duration;

use tonic::Status;

/// Why a peer did not answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreachable {
    #[error("no valid address is known")]
    NoAddress,
    #[error("timed out after {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("{0}")]
    Failed(String),
}

impl From<&Status> for Unreachable {
    fn from(status: &Status) -> Self {
        Self::Failed(status.source().map_or_else(|| status.message().to_owned(), root_cause))
    }
}

/// The root cause of an error, such as "Connection refused".
pub(super) fn root_cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
