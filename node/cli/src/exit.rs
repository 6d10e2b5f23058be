//! Exit codes: fixed, so that scripts can rely on them.

use api::ErrorKind;

/// The exit code of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Ok = 0,
    /// Anything without a code of its own.
    Error = 1,
    /// The command line or the configuration is wrong.
    Usage = 2,
    NotFound = 3,
    /// The cluster does not work, or works without some of its members.
    Unhealthy = 4,
    /// Refused because it would cost quorum or acknowledged data, or leave a member behind.
    Unsafe = 5,
    Timeout = 6,
    Unauthorized = 7,
    /// A check found that the cluster broke a promise: something acknowledged was lost, or came
    /// twice or out of order.
    Broken = 8,
    /// The cluster has removed this node: no restart changes that.
    Removed = 9,
    /// `apply --dry-run` found changes to make.
    Differs = 10,
}

impl Exit {
    /// Every code with its meaning.
    pub const ALL: [(Self, &str); 11] = [
        (Self::Ok, "success"),
        (Self::Error, "error"),
        (Self::Usage, "invalid usage or configuration"),
        (Self::NotFound, "not found"),
        (Self::Unhealthy, "unhealthy: node unreachable, no leader, no quorum, or members down"),
        (Self::Unsafe, "refused: would lose quorum or acknowledged data, or leave a member behind"),
        (Self::Timeout, "timed out"),
        (Self::Unauthorized, "unauthorized"),
        (Self::Broken, "a check found acknowledged messages lost, duplicated or out of order"),
        (Self::Removed, "this node was removed from its cluster and must rejoin"),
        (Self::Differs, "a dry run found that the cluster differs from the definitions file"),
    ];

    /// The table in the long help.
    pub fn help() -> String {
        let codes = Self::ALL.map(|(exit, meaning)| format!("{:>3}  {meaning}\n", exit as u8)).concat();
        format!("Exit codes:\n{codes}\nData goes to stdout, everything else to stderr.")
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

impl From<ErrorKind> for Exit {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Invalid => Self::Usage,
            ErrorKind::NotFound => Self::NotFound,
            ErrorKind::Unavailable => Self::Unhealthy,
            ErrorKind::Unsafe => Self::Unsafe,
            ErrorKind::Timeout => Self::Timeout,
            ErrorKind::Unauthenticated | ErrorKind::Unauthorized => Self::Unauthorized,
            ErrorKind::Conflict | ErrorKind::Internal => Self::Error,
        }
    }
}

/// A failed command: the message for the user, and the exit code.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
    /// The part of a request that a node refuses, and the offset in it, bytes.
    pub place: Option<(String, u64)>,
}

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), place: None }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(Exit::Error, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_failure_has_its_exit_code() {
        let table = [
            (ErrorKind::Invalid, 2),
            (ErrorKind::NotFound, 3),
            (ErrorKind::Conflict, 1),
            (ErrorKind::Unsafe, 5),
            (ErrorKind::Unavailable, 4),
            (ErrorKind::Timeout, 6),
            (ErrorKind::Unauthenticated, 7),
            (ErrorKind::Unauthorized, 7),
            (ErrorKind::Internal, 1),
        ];
        for (kind, code) in table {
            assert_eq!(Exit::from(kind) as u8, code, "{kind:?}");
        }
    }

    #[test]
    fn the_codes_are_listed_in_order() {
        let codes = Exit::ALL.map(|(exit, _)| exit as u8);
        assert_eq!(codes, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
        assert!(Exit::help().contains("\n  6  timed out\n"));
    }
}
