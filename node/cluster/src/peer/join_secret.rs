//! The join secret in the configuration of all nodes of a cluster. A node that has it may join.

use std::fmt;
use std::path::Path;

use auth::{BadSetting, Password, read_secret};
use aws_lc_rs::hmac;

/// A larger file is certainly the wrong one.
const FILE_MAX_BYTES: usize = 4 << 10;

/// Why a join secret cannot be used. The message does not show the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinSecretError {
    #[error(
        "contains {0} characters, but at least {min} random characters are required: generate a secret with \
         `openssl rand -hex 32`",
        min = JoinSecret::MIN_BYTES
    )]
    TooShort(usize),
}

#[derive(Clone)]
pub struct JoinSecret(hmac::Key);

impl JoinSecret {
    /// Least length, bytes. Whoever answers at a seed's address could guess a shorter secret.
    pub const MIN_BYTES: usize = 32;

    /// # Errors
    /// It is too short.
    pub fn new(secret: &[u8]) -> Result<Self, JoinSecretError> {
        if secret.len() < Self::MIN_BYTES {
            return Err(JoinSecretError::TooShort(secret.len()));
        }
        Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, secret)))
    }

    /// The configured secret; `None`: there is none. Blocks.
    ///
    /// # Errors
    /// It cannot be read or used.
    pub fn configured(file: Option<&Path>, secret: Option<&Password>) -> Result<Option<Self>, BadSetting> {
        match (file, secret) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => {
                Err(BadSetting::new("join_secret_file", "and join_secret are both set: remove one"))
            }
            (Some(path), None) => {
                let key = "join_secret_file";
                let read = read_secret(key, path, FILE_MAX_BYTES)?;
                let secret = Self::new(&read);
                secret.map(Some).map_err(|what| BadSetting::new(key, format!("{} {what}", path.display())))
            }
            (None, Some(secret)) => {
                let secret = Self::new(secret.expose());
                secret.map(Some).map_err(|what| BadSetting::new("join_secret", what.to_string()))
            }
        }
    }

    pub(super) fn key(&self) -> &hmac::Key {
        &self.0
    }
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinSecret(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_editors_add_are_ignored() {
        let secret = "z".repeat(JoinSecret::MIN_BYTES);
        let file = tempfile::NamedTempFile::new().expect("a file");
        let proof = |text: &str| {
            std::fs::write(file.path(), text).expect("written");
            let secret = JoinSecret::configured(Some(file.path()), None)?.expect("it is set");
            Ok::<_, BadSetting>(hmac::sign(secret.key(), b"x").as_ref().to_vec())
        };
        let clean = proof(&secret).expect("long enough");
        for saved in [format!("{secret}\r\n"), format!("\u{feff}{secret}"), format!("{secret} \n\n")] {
            assert_eq!(proof(&saved).as_ref(), Ok(&clean), "{saved:?}");
        }
        let short = proof(&format!("{}\n", &secret[1..])).expect_err("too short").what;
        // Longer than the random part of the path that the message may have.
        let shown = short.contains(&"z".repeat(8));
        assert!(short.contains("contains 31 characters") && !shown, "{short}");
    }
}
