//! Why a request fails.

use std::io;

use broker::ChangeFailed;
use cluster::peer::JoinError;
use cluster::raft::ChangeError;
use flows::BadFlow;
use server::{ReloadError, StartError};
use state::Unchanged;

use super::ErrorKind;

/// Why a request fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub kind: ErrorKind,
    /// For people, without a full stop at the end.
    pub message: String,
    /// The field of a flow that is wrong, and the place in it.
    pub place: Option<(String, Option<u64>)>,
}

impl ApiError {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), place: None }
    }

    pub fn invalid(message: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Invalid, message.to_string())
    }
}

impl From<BadFlow> for ApiError {
    fn from(bad: BadFlow) -> Self {
        let message = bad.to_string();
        Self { place: Some((bad.field, bad.at.map(|at| at as u64))), ..Self::invalid(message) }
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        let kind = match &error {
            ChangeError::NoLeader
            | ChangeError::NotLeader(_)
            | ChangeError::Unfinished(_)
            | ChangeError::Stopped => ErrorKind::Unavailable,
            ChangeError::Refused(_) => ErrorKind::Unsafe,
            ChangeError::Unknown(_) => ErrorKind::Timeout,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ChangeFailed> for ApiError {
    fn from(failed: ChangeFailed) -> Self {
        let kind = match &failed {
            ChangeFailed::Unchanged(Unchanged::NotFound) => ErrorKind::NotFound,
            ChangeFailed::Unchanged(
                Unchanged::Conflict
                | Unchanged::Full
                | Unchanged::Exists
                | Unchanged::NoMemory
                | Unchanged::OverQuota(_),
            ) => ErrorKind::Conflict,
            ChangeFailed::Unchanged(Unchanged::Revoked) => ErrorKind::Unauthenticated,
            ChangeFailed::UpgradeInProgress(_) => ErrorKind::Conflict,
            ChangeFailed::Abandoned(_) => ErrorKind::Unavailable,
        };
        Self::new(kind, failed.to_string())
    }
}

impl From<StartError> for ApiError {
    fn from(error: StartError) -> Self {
        let kind = match &error {
            StartError::Join(JoinError::Unreachable(_)) => ErrorKind::Unavailable,
            StartError::Join(JoinError::Expired | JoinError::Refused(_) | JoinError::NotAMember(_))
            | StartError::Token(_) => ErrorKind::Unauthorized,
            StartError::Change(_) | StartError::Join(JoinError::Unfit(_)) => ErrorKind::Conflict,
            StartError::Backup(why)
                if matches!(why.kind(), io::ErrorKind::InvalidData | io::ErrorKind::Unsupported) =>
            {
                ErrorKind::Invalid
            }
            _ => ErrorKind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ReloadError> for ApiError {
    fn from(error: ReloadError) -> Self {
        let kind = match error {
            ReloadError::Configuration(_) | ReloadError::Certificate(_) => ErrorKind::Invalid,
            ReloadError::Stopping => ErrorKind::Unavailable,
            ReloadError::Access(error) => return error.into(),
        };
        Self::new(kind, error.to_string())
    }
}
