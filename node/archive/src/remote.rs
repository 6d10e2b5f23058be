//! S3 and directories, through `object_store`.

use std::time::Duration;

use async_trait::async_trait;
use auth::{BadSetting, read_secret};
use bytes::Bytes;
use config::{ArchiveConfig, ArchiveUrl};
use futures::StreamExt as _;
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig};

use crate::http::Client;
use crate::store::{Error, Listing, Result, Store};

/// For an operation with its retries. The largest object then needs a link of about 2 Mbit/s.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRIES: usize = 4;
const ERROR_CHARS_MAX: usize = 300;

pub(crate) struct Remote {
    store: Box<dyn ObjectStore>,
    prefix: String,
}

impl Remote {
    /// Reads the files that the settings name, and sends no request. Blocks.
    pub fn new(url: &ArchiveUrl, config: &ArchiveConfig) -> std::result::Result<Self, BadSetting> {
        let (bucket, prefix) = match url {
            ArchiveUrl::S3 { bucket, prefix } => (bucket, prefix.clone()),
            ArchiveUrl::Directory(path) => {
                let store = LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true);
                return Ok(Self { store: Box::new(store), prefix: path.display().to_string() });
            }
        };
        // Both become part of a header, and the region of a host name.
        if config.region.is_empty() || !config.region.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
        {
            return Err(BadSetting::new("region", "must be a name such as eu-central-1"));
        }
        if !config.access_key_id.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(BadSetting::new("access_key_id", "must be ASCII, without spaces or line breaks"));
        }
        let mut builder = with_credentials(config)?
            .with_bucket_name(bucket)
            .with_region(&config.region)
            .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() })
            .with_http_connector(Client::new(config)?);
        if let Some(endpoint) = &config.endpoint {
            builder = builder.with_endpoint(endpoint.uri().to_string());
        }
        let store = builder.build().map_err(|error| BadSetting::new("url", describe(&error)))?;
        Ok(Self { store: Box::new(store), prefix })
    }

    fn path(&self, name: &str) -> Path {
        format!("{}/{name}", self.prefix).into()
    }
}

/// A builder without an access key falls back to the instance metadata service, so that has to be asked for.
fn with_credentials(config: &ArchiveConfig) -> std::result::Result<AmazonS3Builder, BadSetting> {
    let secret = match (&config.secret_access_key_file, &config.secret_access_key) {
        (Some(path), None) => {
            let (key, what) = ("secret_access_key_file", "must contain only the key, as one line of ASCII");
            let secret = read_secret(key, path, 4096)?.to_vec();
            if !secret.iter().all(|byte| (b' '..=b'~').contains(byte)) {
                return Err(BadSetting::new(key, what));
            }
            Some(secret)
        }
        (None, secret) => secret.as_ref().map(|secret| secret.expose().to_vec()),
        (Some(_), Some(_)) => {
            return Err(BadSetting::new("secret_access_key", "and secret_access_key_file are both set"));
        }
    };
    match (config.instance_credentials, config.access_key_id.as_str(), secret) {
        (true, "", None) => Ok(AmazonS3Builder::new()),
        (true, ..) => Err(BadSetting::new("instance_credentials", "and an access key are both set")),
        (false, "", _) | (false, _, None) => Err(BadSetting::new(
            "url",
            "needs credentials: set archive.access_key_id and archive.secret_access_key_file, or archive.instance_credentials",
        )),
        (false, id, Some(secret)) => Ok(AmazonS3Builder::new()
            .with_access_key_id(id)
            .with_secret_access_key(String::from_utf8_lossy(&secret))),
    }
}

/// The root cause. Of a response, only its code and message: the rest may quote the signed request.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let cause =
        std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string();
    let element = |name: &str| Some(cause.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let text = match element("Code") {
        Some(code) => &format!("{code}: {}", element("Message").unwrap_or_default()),
        None => cause.split('<').next().unwrap_or_default(),
    };
    text.chars().take(ERROR_CHARS_MAX).collect()
}

async fn timed<T>(operation: impl Future<Output = object_store::Result<T>>) -> Result<T> {
    match tokio::time::timeout(TIMEOUT, operation).await {
        Ok(result) => result.map_err(|error| Error::Unavailable(describe(&error))),
        Err(_) => Err(Error::Unavailable(format!("a request timed out after {} s", TIMEOUT.as_secs()))),
    }
}

#[async_trait]
impl Store for Remote {
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        timed(async {
            match self.store.put_opts(&self.path(name), bytes.into(), PutMode::Create.into()).await {
                Err(StoreError::AlreadyExists { .. }) => Ok(false),
                result => result.map(|_| true),
            }
        })
        .await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        timed(async {
            match self.store.get(&self.path(name)).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                result => result?.bytes().await.map(Some),
            }
        })
        .await
    }

    async fn list(&self, folder: &str) -> Result<Listing> {
        let found = timed(self.store.list_with_delimiter(Some(&self.path(folder)))).await?;
        let name = |path: &Path| path.filename().unwrap_or_default().to_owned();
        let objects =
            found.objects.iter().map(|it| (name(&it.location), it.last_modified.timestamp_millis() as u64));
        Ok(Listing { folders: found.common_prefixes.iter().map(name).collect(), objects: objects.collect() })
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let mut deletions = self.store.delete_stream(futures::stream::iter(paths).boxed());
        timed(async {
            while let Some(result) = deletions.next().await {
                if !matches!(result, Err(StoreError::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
        .await
    }
}
