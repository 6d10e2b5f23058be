//! Presents the password and the certificates of `auth.database` as the secrets that the connectors expect. They are
//! not among the node's secrets, which any flow could send elsewhere.

use std::collections::BTreeMap;
use std::path::Path;

use auth::{BadSetting, Password, read_secret};
use auth_backends::DatabaseConfig;
use util::pem;

use crate::redact::Redactor;
use crate::{Secrets, Target};

const PASSWORD: &str = "password";
const FILE_MAX_BYTES: usize = 1 << 20;

/// Secrets by name: [`PASSWORD`], and the keys of the PEM files.
pub struct Credentials(BTreeMap<&'static str, Password>);

impl Credentials {
    /// Blocks.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn read(config: &DatabaseConfig) -> Result<Self, BadSetting> {
        let mut secrets = BTreeMap::from([(PASSWORD, password(config)?)]);
        for (key, path) in
            [("ca_file", &config.ca_file), ("cert_file", &config.cert_file), ("key_file", &config.key_file)]
        {
            if let Some(path) = path {
                secrets.insert(key, pem_file(key, path)?);
            }
        }
        match (&config.cert_file, &config.key_file) {
            (Some(_), None) => Err(BadSetting::new("key_file", "is required with cert_file")),
            (None, Some(_)) => Err(BadSetting::new("cert_file", "is required with key_file")),
            _ => Ok(Self(secrets)),
        }
    }

    /// The URL and the options, which refer to these secrets.
    ///
    /// # Errors
    /// A key does not go with the URL.
    pub fn target(&self, config: &DatabaseConfig) -> Result<Target, BadSetting> {
        let url = config.url.as_ref().ok_or_else(|| BadSetting::new("url", "is required"))?.as_str();
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let is_redis = scheme.starts_with("redis");
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (user, rest) = authority.rfind('@').map_or(("", rest), |at| (&rest[..at], &rest[at + 1..]));
        let url = match (is_redis && self.0[PASSWORD].expose().is_empty(), user) {
            (false, _) => format!("{scheme}://{user}:${{secret.{PASSWORD}}}@{rest}"),
            (true, "") => url.to_owned(),
            (true, _) => return Err(BadSetting::new("password_file", "is required with a user in the URL")),
        };
        let mut options = BTreeMap::new();
        for (option, key) in [("ca", "ca_file"), ("cert", "cert_file"), ("key", "key_file")] {
            if !self.0.contains_key(key) {
                continue;
            }
            if scheme == "redis" {
                return Err(BadSetting::new(key, "has no effect without TLS: begin the URL with rediss://"));
            }
            options.insert(option.to_owned(), key.to_owned());
        }
        if let Some(master) = &config.sentinel_master {
            if !is_redis {
                return Err(BadSetting::new("sentinel_master", "is only for Redis: remove it"));
            }
            options.insert("sentinel".to_owned(), master.clone());
        }
        Ok(Target { url, options })
    }

    pub fn redactor(&self) -> Redactor {
        let mut redactor = Redactor::default();
        redactor.add(std::str::from_utf8(self.0[PASSWORD].expose()).unwrap_or_default());
        redactor
    }

    pub fn into_secrets(self) -> Secrets {
        Secrets::only(self.0)
    }
}

/// Empty if none is configured.
fn password(config: &DatabaseConfig) -> Result<Password, BadSetting> {
    let (key, password) = match (&config.password_file, &config.password) {
        (None, None) => return Ok(Password::new(b"")),
        (Some(path), None) => {
            ("password_file", Password::new(&read_secret("password_file", path, FILE_MAX_BYTES)?))
        }
        (None, Some(password)) => (PASSWORD, password.clone()),
        (Some(_), Some(_)) => return Err(BadSetting::new(PASSWORD, "and password_file are both set")),
    };
    match std::str::from_utf8(password.expose()) {
        Ok(text) if !text.is_empty() && !text.contains(char::is_control) => Ok(password),
        _ => Err(BadSetting::new(key, "must contain only the password, on a single line")),
    }
}

fn pem_file(key: &'static str, path: &Path) -> Result<Password, BadSetting> {
    let file = read_secret(key, path, FILE_MAX_BYTES)?;
    let checked = if key == "key_file" {
        pem::private_key(&file).map(drop)
    } else {
        pem::certificates(&file).map(drop)
    };
    checked.map_err(|error| BadSetting::new(key, format!("{} {error}", path.display())))?;
    Ok(Password::new(&file))
}
