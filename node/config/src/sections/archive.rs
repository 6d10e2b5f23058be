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
        /// Where to archive the cluster continuously: s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX, or
        /// file:///DIRECTORY on storage that all nodes share. Set it on every node. Empty: disabled.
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
        /// URL of the storage service, such as an S3-compatible server. Empty: the provider's public endpoint.
        endpoint: Option<Url> = None;
        /// The region of an S3 bucket.
        region: String = "us-east-1".to_owned();
        /// Address an S3 bucket as a subdomain of the endpoint, instead of in the path.
        virtual_hosted: bool = false;
        /// The Azure storage account.
        account: String = String::new();
        /// CA certificates (PEM) for the endpoint. Empty: the system trust store.
        ca_file: Option<PathBuf> = None;
        /// The S3 access key ID. AWS profiles and keys in AWS environment variables are never read.
        access_key_id: String = String::new();
        /// File with the secret access key. A change applies to the next request.
        secret_access_key_file: Option<PathBuf> = None;
        /// The secret access key itself, instead of the file. Set it in the environment.
        secret_access_key: Option<Password> = None;
        /// The session token of a temporary access key. Set it in the environment.
        session_token: Option<Password> = None;
        /// Directory with one file per credential, such as a mounted Kubernetes Secret: access-key-id, secret-access-key and
        /// session-token for S3, account-key or sas-token for Azure, service-account.json for Google Cloud. The files override
        /// other settings, and a change applies to the next request.
        credentials_dir: Option<PathBuf> = None;
        /// Use the pod's identity instead of a key: IRSA or Pod Identity on EKS, or workload identity on AKS or GKE.
        workload_identity: bool = false;
        /// Get credentials from the instance metadata service (IMDSv2 on EC2), instead of a key.
        instance_credentials: bool = false;
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveUrl {
    Bucket { provider: StorageProvider, bucket: String, prefix: String },
    Directory(PathBuf),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageProvider {
    S3,
    Azure,
    Google,
}

impl StorageProvider {
    const ALL: [Self; 3] = [Self::S3, Self::Azure, Self::Google];

    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3://",
            Self::Azure => "az://",
            Self::Google => "gs://",
        }
    }
}

/// Omits the text, which may contain a secret.
#[derive(Debug, thiserror::Error)]
#[error(
    "expected s3://BUCKET/PREFIX, az://CONTAINER/PREFIX, gs://BUCKET/PREFIX or file:///DIRECTORY, with only letters, \
     digits, '.', '_' and '-' in each name"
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
        let provider = StorageProvider::ALL.into_iter().find(|it| text.starts_with(it.scheme()));
        let provider = provider.ok_or(BadArchiveUrl)?;
        let path = after(provider.scheme()).ok_or(BadArchiveUrl)?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        Ok(Self::Bucket { provider, bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for ArchiveUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bucket { provider, bucket, prefix } => write!(f, "{}{bucket}/{prefix}", provider.scheme()),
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
        for good in ["s3://b/", "s3://b/p/q", "az://c/p", "gs://b/p", "file:///a/b"] {
            assert_eq!(good.parse::<ArchiveUrl>().unwrap().to_string(), good);
        }
        for bad in [
            "s3://",
            "s3://k:s@b/p",
            "s3://b/p?x=1",
            "s3://b//p",
            "az://c/p?sig=x",
            "gcs://b/p",
            "file://a",
            "file:///",
            "file:///a/..",
            "/a",
        ] {
            assert!(bad.parse::<ArchiveUrl>().is_err(), "{bad}");
        }
    }
}
