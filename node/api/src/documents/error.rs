//! Error responses.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use util::open_enum::OpenEnum;

/// Error codes. Each maps to one HTTP status and one CLI exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    /// The request is invalid.
    Invalid,
    /// The named object does not exist.
    NotFound,
    /// The request conflicts with the state of the node or cluster.
    Conflict,
    /// The operation would lose quorum or acknowledged data, or leave a member behind.
    Unsafe,
    /// There is no leader or no quorum, or the node has not started yet or has no memory for the request.
    Unavailable,
    /// The operation timed out, but may still take effect.
    Timeout,
    /// Credentials are missing or invalid.
    Unauthenticated,
    /// The caller's role does not permit the operation, or a join token was rejected.
    Unauthorized,
    /// An internal error; check the node's logs.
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
    pub code: OpenEnum<ErrorKind>,
    /// Human-readable description.
    pub message: String,
    /// For flow errors, the invalid field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Byte offset of the error within `field`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
}
