//! Why a configuration value is refused. Messages follow the name of the key.

use std::error::Error;

/// A value of the wrong type or form. It shows the value, so it is not for secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {expected}, not {found}")]
pub struct Unexpected {
    pub(super) expected: String,
    pub(super) found: String,
}

impl Unexpected {
    pub fn text(expected: impl Into<String>, text: &str) -> Self {
        Self { expected: expected.into(), found: format!("{text:?}") }
    }
}

/// Why a key cannot take a value.
#[derive(Debug, thiserror::Error)]
pub enum SettingError {
    #[error(transparent)]
    Unexpected(#[from] Unexpected),
    /// Omits the value, which may be the secret.
    #[error("expected a string")]
    SecretNotString,
    #[error("expected one of: {}", .0.join(", "))]
    UnknownWord(&'static [&'static str]),
    #[error("must be {allowed}, not {found}")]
    OutOfBounds { allowed: String, found: String },
    #[error("must not be empty")]
    Empty,
    #[error("at most {max} {items} are allowed, not {count}")]
    TooMany { max: usize, items: &'static str, count: usize },
    #[error("expected a path, not an empty string")]
    EmptyPath,
    /// Omits the content, which may be a private key.
    #[error("expected the path of a file, not its content")]
    ContentAsPath,
    #[error(
        "{0:?} begins or ends with whitespace or a quote, which would be part of the path: remove it, and \
         move any data stored there"
    )]
    PaddedPath(String),
    #[error("only a shell expands {tilde}: use the full path (or ./{path} for a directory with that name)")]
    UnexpandedTilde { tilde: String, path: String },
    /// The error of a type or rule that a higher crate defines.
    #[error(transparent)]
    Invalid(Box<dyn Error + Send + Sync>),
}

impl SettingError {
    pub fn invalid(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Invalid(error.into())
    }
}
