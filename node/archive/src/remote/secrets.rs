//! The long-lived credentials of a bucket, from the settings and the files that they name.

use std::path::Path;

use auth::{BadSetting, Password, read_secret};
use config::ArchiveConfig;

const DIR_KEY: &str = "credentials_dir";
/// Enough for a service account's key, or a session token with many tags.
const FILE_BYTES_MAX: usize = 16 << 10;

/// An empty value counts as absent. This type must not implement `Debug`.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Secrets {
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<String>,
    pub session_token: Option<String>,
    pub account_key: Option<String>,
    pub sas_token: Option<String>,
    pub service_account: Option<String>,
}

impl Secrets {
    /// Blocks.
    pub fn read(config: &ArchiveConfig) -> Result<Self, BadSetting> {
        let mut secrets = Self::from_settings(config)?;
        let Some(dir) = &config.credentials_dir else { return Ok(secrets) };
        if !dir.is_dir() {
            return Err(BadSetting::new(DIR_KEY, format!("{} is not a directory", dir.display())));
        }
        for (name, field) in [
            ("access-key-id", &mut secrets.access_key_id),
            ("secret-access-key", &mut secrets.secret_access_key),
            ("session-token", &mut secrets.session_token),
            ("account-key", &mut secrets.account_key),
            ("sas-token", &mut secrets.sas_token),
        ] {
            let content = read_if_present(&dir.join(name))?;
            if !is_one_line(&content) {
                return Err(BadSetting::new(DIR_KEY, format!("{name} must contain one line of ASCII")));
            }
            if !content.is_empty() {
                *field = non_empty(&content);
            }
        }
        secrets.service_account = non_empty(&read_if_present(&dir.join("service-account.json"))?);
        Ok(secrets)
    }

    fn from_settings(config: &ArchiveConfig) -> Result<Self, BadSetting> {
        // The ID and the token become part of a header.
        if !config.access_key_id.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(BadSetting::new("access_key_id", "must be ASCII, without spaces or line breaks"));
        }
        let session_token = config.session_token.as_ref().map(Password::expose).unwrap_or_default();
        if !is_one_line(session_token) {
            return Err(BadSetting::new("session_token", "must be one line of ASCII"));
        }
        let secret_access_key = match (&config.secret_access_key_file, &config.secret_access_key) {
            (Some(path), None) => {
                let key = "secret_access_key_file";
                let secret = read_secret(key, path, FILE_BYTES_MAX)?;
                if !is_one_line(&secret) {
                    return Err(BadSetting::new(key, "must contain only the key, as one line of ASCII"));
                }
                non_empty(&secret)
            }
            (None, secret) => secret.as_ref().and_then(|secret| non_empty(secret.expose())),
            (Some(_), Some(_)) => {
                return Err(BadSetting::new("secret_access_key", "and secret_access_key_file are both set"));
            }
        };
        Ok(Self {
            access_key_id: non_empty(config.access_key_id.as_bytes()),
            secret_access_key,
            session_token: non_empty(session_token),
            ..Self::default()
        })
    }
}

fn read_if_present(path: &Path) -> Result<Vec<u8>, BadSetting> {
    if matches!(path.try_exists(), Ok(false)) {
        return Ok(Vec::new());
    }
    Ok(read_secret(DIR_KEY, path, FILE_BYTES_MAX)?.to_vec())
}

fn is_one_line(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| (b' '..=b'~').contains(byte))
}

fn non_empty(bytes: &[u8]) -> Option<String> {
    (!bytes.is_empty()).then(|| String::from_utf8_lossy(bytes).into_owned())
}
