//! Why something fails, by what can be done about it.

use std::fmt::Display;
use std::time::Duration;

use mqtt::{DecodeError, Oversize, ReasonCode};
use tokio::time::timeout;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The broker refuses what the client asks for.
    Refused,
    /// The log-in is wrong, or the client has no right to do this.
    Unauthorized,
    /// There is no connection, or the broker cannot serve at the moment. Another attempt may succeed.
    Unreachable,
    TimedOut,
    /// The broker breaks the protocol.
    Protocol,
    /// The caller asks for something that MQTT does not have.
    Invalid,
}

/// A message for people, without secrets, and what programs decide by.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: Kind,
    /// The broker's reason code, if it sent one.
    pub reason: Option<ReasonCode>,
    pub message: String,
}

impl Error {
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, reason: None, message: message.into() }
    }

    /// The broker has answered `reason`, or ended the connection with it.
    pub fn refused(what: impl Display, reason: ReasonCode) -> Self {
        let kind = match reason {
            ReasonCode::NotAuthorized | ReasonCode::BadUserNameOrPassword | ReasonCode::Banned => {
                Kind::Unauthorized
            }
            ReasonCode::ServerUnavailable
            | ReasonCode::ServerBusy
            | ReasonCode::ServerShuttingDown
            | ReasonCode::UseAnotherServer
            | ReasonCode::ServerMoved => Kind::Unreachable,
            _ => Kind::Refused,
        };
        Self { kind, reason: Some(reason), message: format!("{what}: {reason}") }
    }
}

impl From<Oversize> for Error {
    fn from(error: Oversize) -> Self {
        Self::new(Kind::Invalid, error.to_string())
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        Self::new(Kind::Protocol, format!("the broker sent {error}"))
    }
}

/// Waits at most `time` for `work`. `what` names it in the error.
///
/// # Errors
/// Those of `work`, or it takes too long.
pub async fn within<T>(
    time: Duration,
    what: &str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let in_time = timeout(time, work).await;
    in_time.unwrap_or_else(|_| Err(Error::new(Kind::TimedOut, format!("{what} timed out"))))
}
