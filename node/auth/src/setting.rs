//! This crate's types as configuration values, errors in settings, and the files that settings name.

use std::fmt;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::str::FromStr;
use std::time::SystemTime;

use mqtt::tenant::{InvalidTenant, Tenant};
use util::settings::{Input, Setting, SettingError, Values, quote, unquoted, word_setting, written_setting};
use util::text;
use zeroize::Zeroizing;

use crate::{CertificateName, CertificateTenant, ClientIds, Denied, HashScheme, Network, Password};

word_setting!(CertificateName {
    CommonName = "common_name",
    DnsName = "dns_name",
    Email = "email",
    Uri = "uri"
});
word_setting!(CertificateTenant {
    None = "none",
    Organization = "organization",
    OrganizationalUnit = "organizational_unit"
});
word_setting!(Denied { Ignore = "ignore", Disconnect = "disconnect" });
word_setting!(ClientIds { Any = "any", User = "user", UserPrefix = "user_prefix" });
written_setting!(
    Network = "an address or a network",
    HashScheme = "a hash scheme",
    TenantName = "a tenant name"
);

/// A [`Tenant`] as a configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantName(pub Tenant);

impl FromStr for TenantName {
    type Err = InvalidTenant;

    fn from_str(name: &str) -> Result<Self, InvalidTenant> {
        name.parse().map(Self)
    }
}

impl fmt::Display for TenantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Setting for Password {
    const SECRET: bool = true;

    fn values() -> Values {
        Values::Text("a secret")
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        match input {
            Input::Text(text) => Ok(Self::new(&text::secret(unquoted(text).as_bytes()))),
            Input::Toml(value) => {
                let text = value.as_str().ok_or(SettingError::SecretNotString)?;
                Ok(Self::new(&text::secret(text.as_bytes())))
            }
        }
    }

    fn show(&self) -> String {
        quote("…")
    }
}

/// A key of the configuration whose value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {what}")]
pub struct BadSetting {
    /// Within the section of the authenticator.
    pub key: &'static str,
    /// Says what to do, and never quotes a file.
    pub what: String,
}

impl BadSetting {
    pub fn new(key: &'static str, what: impl Into<String>) -> Self {
        Self { key, what: what.into() }
    }
}

/// Tells whether a file has changed: its modification time and inode. `None`: there is no file, or none is
/// configured.
pub type Stamp = Option<(SystemTime, u64)>;

/// The file's current stamp. Blocks.
pub fn stamp(path: Option<&Path>) -> Stamp {
    let found = std::fs::metadata(path?).ok()?;
    Some((found.modified().ok()?, found.ino()))
}

/// Reads a file of at most `max_bytes`, which may be secret. Blocks.
///
/// # Errors
/// It cannot be read or is larger.
pub fn read_file(key: &'static str, path: &Path, max_bytes: usize) -> Result<Zeroizing<Vec<u8>>, BadSetting> {
    let error = |what: String| BadSetting::new(key, format!("{}: {what}", path.display()));
    let file = std::fs::File::open(path).map_err(|e| error(e.to_string()))?;
    // Allocated at full size, since growing would leave copies of a secret in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(max_bytes + 1));
    file.take(max_bytes as u64 + 1).read_to_end(&mut bytes).map_err(|e| error(e.to_string()))?;
    if bytes.len() > max_bytes {
        return Err(error(format!("is larger than {max_bytes} bytes")));
    }
    Ok(bytes)
}

/// Reads a file that contains only a secret, as [`text::secret`] cleans it. Blocks.
///
/// # Errors
/// As of [`read_file`].
pub fn read_secret(
    key: &'static str,
    path: &Path,
    max_bytes: usize,
) -> Result<Zeroizing<Vec<u8>>, BadSetting> {
    read_file(key, path, max_bytes).map(|file| text::secret(&file))
}
