//! What a trace covers.

use std::fmt;

use auth::Network;
use mqtt::topic;
use serde::{Deserialize, Serialize};

/// Longest client id or topic filter, bytes.
const VALUE_MAX_BYTES: usize = 16_384;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// The client with this id, wherever it connects.
    Client(Box<str>),
    /// Messages on matching topics, and subscriptions that could get some of them.
    Topic(Box<str>),
    /// All clients in this network.
    Address(Network),
}

/// Why a target cannot be traced.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error("a trace target must be at most {VALUE_MAX_BYTES} bytes")]
    TooLong,
    #[error("the client ID is empty")]
    EmptyClientId,
    #[error("trace the topics of a shared subscription, without $share/GROUP/")]
    SharedSubscription,
    #[error("{filter:?} is not a valid topic filter: {source}")]
    Filter { filter: Box<str>, source: topic::TopicError },
    #[error(transparent)]
    Address(#[from] util::settings::Unexpected),
    #[error("{0:?} cannot be traced: use client, topic or address")]
    UnknownKind(Box<str>),
}

impl Target {
    /// `kind`: `client`, `topic` or `address`.
    ///
    /// # Errors
    /// The kind is unknown, or the value does not fit it.
    pub fn parse(kind: &str, value: &str) -> Result<Self, TargetError> {
        if value.len() > VALUE_MAX_BYTES {
            return Err(TargetError::TooLong);
        }
        match kind {
            "client" if value.is_empty() => Err(TargetError::EmptyClientId),
            "client" => Ok(Self::Client(value.into())),
            "topic" if topic::parse_share(value).is_some() => Err(TargetError::SharedSubscription),
            "topic" => match topic::valid_filter(value, usize::MAX) {
                Ok(()) => Ok(Self::Topic(value.into())),
                Err(source) => Err(TargetError::Filter { filter: value.into(), source }),
            },
            "address" => Ok(Self::Address(value.parse()?)),
            _ => Err(TargetError::UnknownKind(kind.into())),
        }
    }

    /// Whether it covers an event that belongs to no connection, and so to no address.
    pub(super) fn covers(&self, client: &str, topic: Option<&str>) -> bool {
        match self {
            Self::Client(traced) => **traced == *client,
            Self::Topic(filter) => topic.is_some_and(|topic| topic::filters_overlap(filter, topic)),
            Self::Address(_) => false,
        }
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Self::Client(_) => "client",
            Self::Topic(_) => "topic",
            Self::Address(_) => "address",
        }
    }

    pub fn value(&self) -> String {
        match self {
            Self::Client(value) | Self::Topic(value) => value.to_string(),
            Self::Address(network) => network.to_string(),
        }
    }
}

impl TryFrom<String> for Target {
    type Error = TargetError;

    /// The reverse of `Display`.
    fn try_from(text: String) -> Result<Self, TargetError> {
        let (kind, value) = text.split_once(' ').unwrap_or((&text, ""));
        Self::parse(kind, value)
    }
}

impl From<Target> for String {
    fn from(target: Target) -> Self {
        target.to_string()
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.value())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_parsed_as_it_is_written() {
        for text in ["client a b", "topic plant/#", "address 10.0.0.0/24", "address ::1"] {
            let target = Target::try_from(text.to_owned()).expect("a target");
            assert_eq!(target.to_string(), text);
        }
        for text in ["client ", "topic a/#/b", "topic $share/g/a", "address here", "user x", ""] {
            assert!(Target::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}
