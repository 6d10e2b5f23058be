//! Bans of clients, users and networks.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use util::settings::Unexpected;

use super::{Network, canonical, is_same_name};

/// What is banned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Banned {
    Client(Arc<str>),
    User(Arc<str>),
    Network(Network),
}

/// Why a ban cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BanError {
    #[error("invalid ban kind {0:?}: expected client, user or address")]
    UnknownKind(String),
    #[error("the {kind} to ban must not be empty")]
    EmptyName { kind: String },
    #[error(transparent)]
    Address(#[from] Unexpected),
}

impl Banned {
    /// `kind`: `client`, `user` or `address`.
    ///
    /// # Errors
    /// The kind is unknown, or the value does not fit it.
    pub fn parse(kind: &str, value: &str) -> Result<Self, BanError> {
        match kind {
            "client" | "user" if value.is_empty() => Err(BanError::EmptyName { kind: kind.into() }),
            "client" => Ok(Self::Client(value.into())),
            "user" => Ok(Self::User(value.into())),
            "address" => Ok(Self::Network(value.parse()?)),
            _ => Err(BanError::UnknownKind(kind.into())),
        }
    }

    /// The same with the canonical form of its name, in which bans are stored.
    #[must_use]
    pub fn canonical(&self) -> Self {
        match self {
            Self::Client(name) => Self::Client(canonical(name).into()),
            Self::User(name) => Self::User(canonical(name).into()),
            Self::Network(network) => Self::Network(*network),
        }
    }

    /// Whether both ban the same, in whatever Unicode form names are written.
    pub fn is_same(&self, other: &Self) -> bool {
        self.kind() == other.kind() && is_same_name(&self.value(), &other.value())
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Self::Client(_) => "client",
            Self::User(_) => "user",
            Self::Network(_) => "address",
        }
    }

    pub fn value(&self) -> String {
        match self {
            Self::Client(name) | Self::User(name) => name.to_string(),
            Self::Network(network) => network.to_string(),
        }
    }
}

impl TryFrom<String> for Banned {
    type Error = BanError;

    /// The reverse of `Display`.
    fn try_from(text: String) -> Result<Self, BanError> {
        let (kind, value) = text.split_once(' ').unwrap_or((&text, ""));
        Self::parse(kind, value)
    }
}

impl From<Banned> for String {
    fn from(banned: Banned) -> Self {
        banned.to_string()
    }
}

impl fmt::Display for Banned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.value())
    }
}
