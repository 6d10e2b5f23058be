//! Continuous backup, `archive.*`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use auth::Password;
use auth_backends::http::Url;
use util::settings::{range, section, written_setting};

section! {
    /// `archive.*`
    ArchiveConfig {
        /// Where to archive the cluster continuously: s3://BUCKET/PREFIX, or file:///DIRECTORY on storage that all nodes
        /// share. Set it on every node. Empty: disabled.
        url: Option<ArchiveUrl> = None;
        /// How far back a restore can go, in seconds. The default is 7 days.
        retention_s: u64 = 604_800, range(10..=315_360_000);
        /// Interval between verifications of the archive, in seconds. Expired objects are deleted at the same time.
        verify_interval_s: u64 = 900, range(1..=86_400);
        /// File with a random secret of at least 32 bytes, which encrypts the archive. Nothing can be restored without it.
        /// Empty: no encryption.
        key_file: Option<PathBuf> = None;
        /// Follow the archive instead of forming a cluster, until `rookery archive promote` or `rookery archive restore`.
        /// It has no effect on a member of a cluster.
        standby: bool = false;
        /// Raise the alarm failover_not_ready even if no standby has reported to the archive in the last day.
        require_standby: bool = false;
        /// URL of an S3-compatible server. Empty: Amazon S3.
        endpoint: Option<Url> = None;
        /// The bucket's region.
        region: String = "us-east-1".to_owned();
        /// CA certificates (PEM) for the endpoint. Empty: the system trust store.
        ca_file: Option<PathBuf> = None;
        /// The access key ID. AWS environment variables and profiles are never read.
        access_key_id: String = String::new();
        /// File with the secret access key.
        secret_access_key_file: Option<PathBuf> = None;
        /// The secret access key itself, instead of the file. Set it in the environment.
        secret_access_key: Option<Password> = None;
        /// Get credentials from the EC2 instance metadata service (IMDSv2), instead of an access key.
        instance_credentials: bool = false;
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveUrl {
    S3 { bucket: String, prefix: String },
    Directory(PathBuf),
}

/// Omits the text, which may contain a secret.
#[derive(Debug, thiserror::Error)]
#[error(
    "expected s3://BUCKET/PREFIX or file:///DIRECTORY, with only letters, digits, '.', '_' and '-' in each name"
)]
pub struct BadArchiveUrl;

impl FromStr for ArchiveUrl {
    type Err = BadArchiveUrl;

    fn from_str(text: &str) -> Result<Self, BadArchiveUrl> {
        let is_name = |name: &str| {
            !matches!(name, "" | "." | "..")
                && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
        };
        let after = |scheme| {
            text.trim_end_matches('/').strip_prefix(scheme).filter(|path| path.split('/').all(is_name))
        };
        if let Some(path) = after("file:///") {
            return Ok(Self::Directory(format!("/{path}").into()));
        }
        let path = after("s3://").ok_or(BadArchiveUrl)?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        Ok(Self::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for ArchiveUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
            Self::Directory(path) => write!(f, "file://{}", path.display()),
        }
    }
}

written_setting!(ArchiveUrl = "a URL");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_no_credentials_query_or_relative_path() {
        for good in ["s3://b/", "s3://b/p/q", "file:///a/b"] {
            assert_eq!(good.parse::<ArchiveUrl>().unwrap().to_string(), good);
        }
        for bad in [
            "s3://",
            "s3://k:s@b/p",
            "s3://b/p?x=1",
            "s3://b//p",
            "file://a",
            "file:///",
            "file:///a/..",
            "/a",
        ] {
            assert!(bad.parse::<ArchiveUrl>().is_err(), "{bad}");
        }
    }
}
