//! Why a command failed, and what that says about its row.

use std::fmt;

use ::redis::cluster_routing::Slot;
use ::redis::{RedisError, ServerError};

use crate::servers::Server;

/// Error codes that apply to every command until the server recovers or is repaired.
const OUTAGES: [&str; 12] = [
    "BUSY",
    "CLUSTERDOWN",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "NOAUTH",
    "NOPROTO",
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "TRYAGAIN",
    "WRONGPASS",
];

/// Prefixes of errors that are caused by a row's key or values.
const BAD_ROWS: [&str; 11] = [
    "WRONGTYPE ",
    "ERR hash value is not a",
    "ERR increment or decrement would overflow",
    "ERR increment would produce NaN",
    "ERR invalid expire time",
    "ERR invalid longitude,latitude pair",
    "ERR Invalid stream ID",
    "ERR resulting score is not a number",
    "ERR string exceeds maximum allowed size",
    "ERR value is not a",
    "ERR value is out of range",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub server: Server,
    pub cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The command was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// The command may or may not have been executed.
    #[error("{0}")]
    Unanswered(String),
    /// Too few replicas have acknowledged, so a failover could undo the command.
    #[error("{0}")]
    Unreplicated(String),
    /// The connection was closed because the reply exceeded this many bytes.
    #[error("the reply exceeds {} MiB", .0 >> 20)]
    TooLarge(usize),
    /// An error reply, beginning with its code.
    #[error("{0}")]
    Reply(String),
    /// `MOVED` or `ASK`. The command was not executed.
    #[error("the cluster keeps redirecting to {}:{}: check it with redis-cli --cluster check", .to.0, .to.1)]
    Redirect { to: Server, slot: Slot, is_ask: bool },
}

/// What an error concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Row,
    Target,
    Unknown,
}

impl Cause {
    /// Interprets an error reply from `server`.
    pub fn of(error: ServerError, server: &Server) -> Self {
        // Redis echoes the arguments of an unknown command, which may include a password.
        let details = error.details().unwrap_or_default().split(", with args beginning").next();
        let text = format!("{} {}", error.code(), details.unwrap_or_default());
        let is_ask = error.code() == "ASK";
        let redirect = RedisError::from(error).redirect_node().and_then(|(address, slot)| {
            let (host, port) = address.rsplit_once(':')?;
            let to = announced(host, port.parse().ok()?, server);
            Some(Self::Redirect { to, slot: Slot::new(slot)?, is_ask })
        });
        redirect.unwrap_or_else(|| Self::Reply(text.trim_end().to_owned()))
    }

    /// The code of an error reply, such as `NOGROUP`.
    pub fn code(&self) -> Option<&str> {
        if let Self::Reply(text) = self { text.split(' ').next() } else { None }
    }

    /// Whether an ACL denies the command itself, as opposed to one of its keys or channels.
    pub fn is_forbidden_command(&self) -> bool {
        matches!(self, Self::Reply(text) if text.starts_with("NOPERM") && text.contains("to run the"))
    }

    pub fn scope(&self) -> Scope {
        match self {
            Self::Unreachable(_) | Self::Unreplicated(_) | Self::Redirect { .. } => Scope::Target,
            Self::Reply(text) if BAD_ROWS.iter().any(|prefix| text.starts_with(prefix)) => Scope::Row,
            Self::Reply(text)
                if self.code().is_some_and(|code| OUTAGES.contains(&code))
                    || self.is_forbidden_command()
                    || text.starts_with("ERR unknown command") =>
            {
                Scope::Target
            }
            Self::Reply(_) | Self::Unanswered(_) | Self::TooLarge(_) => Scope::Unknown,
        }
    }

    pub fn at(self, server: &Server) -> Error {
        Error { server: server.clone(), cause: self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "redis {}:{}: {}", self.server.0, self.server.1, self.cause)
    }
}

/// An address as announced by the server `by`. An empty or unknown host stands for that server's.
pub fn announced(host: &str, port: u16, by: &Server) -> Server {
    match host {
        "" | "?" => (by.0.clone(), port),
        host if host.contains(':') && !host.starts_with('[') => (format!("[{host}]"), port),
        host => (host.to_owned(), port),
    }
}

#[cfg(test)]
mod tests {
    use ::redis::{Value, parse_redis_value};

    use super::*;

    fn cause(reply: &str) -> Cause {
        let parsed = parse_redis_value(format!("-{reply}\r\n").as_bytes());
        let Ok(Value::ServerError(error)) = parsed else { panic!("{parsed:?}") };
        Cause::of(error, &("a".to_owned(), 1))
    }

    #[test]
    fn redirects_name_a_server() {
        for (reply, host, is_ask) in [
            ("MOVED 7 10.0.0.1:7001", "10.0.0.1", false),
            ("MOVED 7 :7001", "a", false),
            ("ASK 7 ::1:7001", "[::1]", true),
        ] {
            let (to, slot) = ((host.to_owned(), 7001), Slot::new(7).expect("a slot"));
            assert_eq!(cause(reply), Cause::Redirect { to, slot, is_ask });
        }
    }

    #[test]
    fn only_known_errors_have_a_scope() {
        for (reply, scope) in [
            ("WRONGTYPE Operation against a key holding the wrong kind of value", Scope::Row),
            ("ERR value is not a valid float", Scope::Row),
            ("LOADING Redis is loading the dataset in memory", Scope::Target),
            ("CLUSTERDOWN The cluster is down", Scope::Target),
            ("NOPERM User u has no permissions to run the 'incr' command", Scope::Target),
            ("NOPERM No permissions to access a key", Scope::Unknown),
            ("BUSYKEY Target key name already exists.", Scope::Unknown),
            ("ERR something new", Scope::Unknown),
            ("MOVED", Scope::Unknown),
        ] {
            assert_eq!((cause(reply).scope(), &*cause(reply).to_string()), (scope, reply));
        }
    }

    #[test]
    fn echoed_arguments_are_dropped() {
        let cause = cause("ERR unknown command 'AUTH', with args beginning with: 's3cret'");
        assert_eq!(cause.to_string(), "ERR unknown command 'AUTH'");
    }
}
