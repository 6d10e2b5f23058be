//! Error responses.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Kinds of failure; each has one HTTP status and one exit code of the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    /// The request is invalid.
    Invalid,
    /// The named object does not exist.
    NotFound,
    /// The state of the node or cluster does not allow it.
    Conflict,
    /// It would lose the quorum or acknowledged data, or leave a member behind.
    Unsafe,
    /// There is no leader or no quorum, or the node has not started yet.
    Unavailable,
    /// It was not done in time, and may still happen.
    Timeout,
    /// Credentials are missing or wrong.
    Unauthenticated,
    /// The caller's role does not allow it, or a join token was refused.
    Unauthorized,
    /// An internal error; the node's log may say more.
    Internal,
}

impl ErrorKind {
    pub fn http_status(self) -> u16 {
        match self {
            Self::Invalid => 400,
            Self::Unauthenticated => 401,
            Self::Unauthorized => 403,
            Self::NotFound => 404,
            Self::Conflict => 409,
            Self::Unsafe => 412,
            Self::Internal => 500,
            Self::Unavailable => 503,
            Self::Timeout => 504,
        }
    }
}

/// Body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    pub error: ErrorDetail,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorDetail {
    pub code: ErrorKind,
    /// For people.
    pub message: String,
    /// The field of the request that is wrong, if it is one of a flow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Where in the text of `field` the error is: an offset in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
}
