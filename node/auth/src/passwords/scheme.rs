//! Describes hashes that do not describe themselves: those that are stored as hex, with the salt in another column.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::{digest, pbkdf2};

/// The hash function of a salted hash, or of PBKDF2's HMAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Digest {
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

/// Which side of the password the salt is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaltPosition {
    Prefix,
    Suffix,
}

/// How a hash was computed. As text: `sha256:prefix`, `sha256:suffix`, `pbkdf2-sha256:4096`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashScheme {
    /// One digest of the password and the salt, which may be empty.
    Salted(Digest, SaltPosition),
    /// With the number of iterations.
    Pbkdf2(Digest, u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected sha256:prefix or sha256:suffix for the position of the salt, or pbkdf2-sha256:ITERATIONS; sha1, sha384 \
     and sha512 work as well"
)]
pub struct UnknownScheme;

impl Digest {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Sha1 => "sha1",
            Self::Sha256 => "sha256",
            Self::Sha384 => "sha384",
            Self::Sha512 => "sha512",
        }
    }

    pub(super) fn pbkdf2_name(self) -> &'static str {
        match self {
            Self::Sha1 => "pbkdf2-sha1",
            Self::Sha256 => "pbkdf2-sha256",
            Self::Sha384 => "pbkdf2-sha384",
            Self::Sha512 => "pbkdf2-sha512",
        }
    }

    pub(super) fn algorithm(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        }
    }

    pub(super) fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Self::Sha1 => pbkdf2::PBKDF2_HMAC_SHA1,
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha384 => pbkdf2::PBKDF2_HMAC_SHA384,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }
}

impl FromStr for Digest {
    type Err = UnknownScheme;

    fn from_str(name: &str) -> Result<Self, UnknownScheme> {
        // `sha` is EMQX's name.
        let name = if name == "sha" { "sha1" } else { name };
        let all = [Self::Sha1, Self::Sha256, Self::Sha384, Self::Sha512];
        all.into_iter().find(|digest| digest.name() == name).ok_or(UnknownScheme)
    }
}

impl SaltPosition {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Prefix => "prefix",
            Self::Suffix => "suffix",
        }
    }
}

impl FromStr for SaltPosition {
    type Err = UnknownScheme;

    fn from_str(name: &str) -> Result<Self, UnknownScheme> {
        [Self::Prefix, Self::Suffix].into_iter().find(|position| position.name() == name).ok_or(UnknownScheme)
    }
}

impl FromStr for HashScheme {
    type Err = UnknownScheme;

    fn from_str(text: &str) -> Result<Self, UnknownScheme> {
        let (name, parameter) = text.split_once(':').ok_or(UnknownScheme)?;
        match name.strip_prefix("pbkdf2-") {
            Some(digest) => {
                let iterations = parameter.parse().ok().filter(|iterations| *iterations > 0);
                Ok(Self::Pbkdf2(digest.parse()?, iterations.ok_or(UnknownScheme)?))
            }
            None => Ok(Self::Salted(name.parse()?, parameter.parse()?)),
        }
    }
}

impl fmt::Display for HashScheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Salted(digest, position) => write!(f, "{}:{}", digest.name(), position.name()),
            Self::Pbkdf2(digest, iterations) => write!(f, "{}:{iterations}", digest.pbkdf2_name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemes_round_trip() {
        for text in ["sha256:prefix", "sha1:suffix", "pbkdf2-sha512:4096"] {
            assert_eq!(text.parse::<HashScheme>().expect(text).to_string(), text);
        }
        for text in ["sha256", "md5:prefix", "sha256:4096", "pbkdf2-sha256:0", "pbkdf2-sha256:prefix"] {
            assert_eq!(text.parse::<HashScheme>(), Err(UnknownScheme), "{text}");
        }
    }
}
