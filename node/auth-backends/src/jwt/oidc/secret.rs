//! The client secret of a confidential client.

use std::path::PathBuf;

use auth::{BadSetting, Password, read_secret};

use super::OidcConfig;

const SECRET_MAX_BYTES: usize = 4 << 10;

/// Where the secret comes from.
#[derive(Clone)]
pub(super) enum ClientSecret {
    Value(Password),
    File(PathBuf),
}

impl ClientSecret {
    /// `None` for a public client. Blocks.
    ///
    /// # Errors
    /// Both sources are set, or the secret cannot be loaded.
    pub fn from_config(config: &OidcConfig) -> Result<Option<Self>, BadSetting> {
        let secret = match (&config.client_secret, &config.client_secret_file) {
            (None, None) => return Ok(None),
            (Some(value), None) => Self::Value(value.clone()),
            (None, Some(path)) => Self::File(path.clone()),
            (Some(_), Some(_)) => {
                return Err(BadSetting::new(
                    "client_secret",
                    "conflicts with client_secret_file; set only one",
                ));
            }
        };
        secret.load()?;
        Ok(Some(secret))
    }

    /// Reads the file every time, so that a rotation needs no restart. Blocks.
    ///
    /// # Errors
    /// The file is unreadable, or the secret is malformed.
    pub fn load(&self) -> Result<Password, BadSetting> {
        let (key, secret) = match self {
            Self::Value(value) => ("client_secret", value.clone()),
            Self::File(path) => {
                let key = "client_secret_file";
                (key, Password::new(&read_secret(key, path, SECRET_MAX_BYTES)?))
            }
        };
        // [RFC 6749 A.2]
        let is_printable = secret.expose().iter().all(|byte| (b' '..=b'~').contains(byte));
        if secret.expose().is_empty() || !is_printable {
            return Err(BadSetting::new(key, "must contain only the secret, as one line of printable ASCII"));
        }
        Ok(secret)
    }
}
