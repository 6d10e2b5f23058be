//! Buckets and directories, through `object_store`.
//!
//! ```text
//! secrets  reads keys;  bucket: builds each provider's client;  http: its transport
//! ```

mod bucket;
mod http;
mod secrets;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use auth::BadSetting;
use bytes::Bytes;
use config::{ArchiveConfig, ArchiveUrl};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error as StoreError, GetResultPayload, ObjectStore, ObjectStoreExt as _, PutMode};
use parking_lot::Mutex;
use tracing::{info, warn};
use util::env;

use self::bucket::Bucket;
use self::http::Connector;
use self::secrets::Secrets;
use crate::OBJECT_BYTES;
use crate::store::{Error, Listing, Result, Store};

/// How long an operation, with its retries, may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest rate allowed for a transfer whose progress is invisible, such as an upload into socket buffers. A segment
/// and a base that share 1 Mbit/s each get about twice this.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;
const ERROR_CHARS_MAX: usize = 300;

pub(crate) struct Remote {
    backend: Backend,
    prefix: String,
}

enum Backend {
    Directory(Arc<dyn ObjectStore>),
    Bucket(Arc<RotatingClient>),
}

/// A bucket's client, rebuilt whenever its secrets change.
struct RotatingClient {
    bucket: Bucket,
    current: Mutex<CurrentClient>,
}

#[derive(Clone)]
struct CurrentClient {
    secrets: Arc<Secrets>,
    store: Arc<dyn ObjectStore>,
    /// Why the last reload failed, so that it is logged once.
    failure: Option<BadSetting>,
}

impl RotatingClient {
    /// Blocks.
    fn new(bucket: Bucket) -> std::result::Result<Self, BadSetting> {
        let secrets = Arc::new(Secrets::read(&bucket.config)?);
        let store = bucket.client(&secrets)?;
        Ok(Self { bucket, current: Mutex::new(CurrentClient { secrets, store, failure: None }) })
    }

    /// Keeps the previous client while the files are unusable, as they may be halfway through a rotation. Blocks.
    fn reload(&self) -> Arc<dyn ObjectStore> {
        let mut current = self.current.lock().clone();
        let reloaded = Secrets::read(&self.bucket.config).and_then(|secrets| {
            if secrets != *current.secrets {
                current.store = self.bucket.client(&secrets)?;
                current.secrets = Arc::new(secrets);
                info!("reloaded the archive's credentials");
            }
            Ok(())
        });
        if let Err(error) = &reloaded
            && current.failure.as_ref() != Some(error)
        {
            warn!("keeping the archive's previous credentials: archive.{error}");
        }
        current.failure = reloaded.err();
        let store = current.store.clone();
        *self.current.lock() = current;
        store
    }
}

impl Remote {
    /// Reads the files that the settings name, and sends no request. Blocks.
    pub fn new(url: &ArchiveUrl, config: &ArchiveConfig) -> std::result::Result<Self, BadSetting> {
        match url {
            ArchiveUrl::Bucket { provider, bucket, prefix } => {
                let bucket = Bucket {
                    provider: *provider,
                    name: bucket.clone(),
                    config: config.clone(),
                    connector: Connector::new(config)?,
                    environment: bucket::process_environment(),
                };
                Self::in_bucket(bucket, prefix)
            }
            ArchiveUrl::Directory(path) => {
                let store = LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true);
                Ok(Self { backend: Backend::Directory(Arc::new(store)), prefix: path.display().to_string() })
            }
        }
    }

    fn in_bucket(bucket: Bucket, prefix: &str) -> std::result::Result<Self, BadSetting> {
        let client = Arc::new(RotatingClient::new(bucket)?);
        Ok(Self { backend: Backend::Bucket(client), prefix: prefix.to_owned() })
    }

    async fn store(&self) -> Arc<dyn ObjectStore> {
        match &self.backend {
            Backend::Directory(store) => store.clone(),
            Backend::Bucket(client) => {
                let client = client.clone();
                env::blocking(move || client.reload()).await
            }
        }
    }

    fn path(&self, name: &str) -> Path {
        format!("{}/{name}", self.prefix).into()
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
    // Azure appends a request ID and the time, which would make every repetition of an error look new.
    text.split("\nRequestId:").next().unwrap_or_default().chars().take(ERROR_CHARS_MAX).collect()
}

fn transfer_timeout(bytes: u64) -> Duration {
    STALL_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

async fn within<T>(timeout: Duration, operation: impl Future<Output = object_store::Result<T>>) -> Result<T> {
    match tokio::time::timeout(timeout, operation).await {
        Ok(result) => result.map_err(|error| Error::Unavailable(describe(&error))),
        Err(_) => Err(Error::Unavailable(format!("a request timed out after {} s", timeout.as_secs()))),
    }
}

#[async_trait]
impl Store for Remote {
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        within(transfer_timeout(bytes.len() as u64), async {
            let store = self.store().await;
            match store.put_opts(&self.path(name), bytes.into(), PutMode::Create.into()).await {
                Err(StoreError::AlreadyExists { .. }) => Ok(false),
                result => result.map(|_| true),
            }
        })
        .await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        let response = within(STALL_TIMEOUT, async {
            let store = self.store().await;
            match store.get(&self.path(name)).await {
                Err(StoreError::NotFound { .. }) => Ok(None),
                result => result.map(Some),
            }
        });
        let Some(object) = response.await? else { return Ok(None) };
        let size = object.meta.size;
        if matches!(object.payload, GetResultPayload::File(..)) {
            return within(transfer_timeout(size), object.bytes()).await.map(Some);
        }
        // The server states the size, so it must not decide the allocation alone.
        let mut body = Vec::with_capacity(size.min(2 * OBJECT_BYTES as u64) as usize);
        let mut chunks = object.into_stream();
        while let Some(chunk) = within(STALL_TIMEOUT, chunks.try_next()).await? {
            body.extend_from_slice(&chunk);
        }
        Ok(Some(body.into()))
    }

    async fn list(&self, folder: &str) -> Result<Listing> {
        let found = within(STALL_TIMEOUT, async {
            let store = self.store().await;
            store.list_with_delimiter(Some(&self.path(folder))).await
        })
        .await?;
        let name = |path: &Path| path.filename().unwrap_or_default().to_owned();
        let objects =
            found.objects.iter().map(|it| (name(&it.location), it.last_modified.timestamp_millis() as u64));
        Ok(Listing { folders: found.common_prefixes.iter().map(name).collect(), objects: objects.collect() })
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let store = within(STALL_TIMEOUT, async { Ok(self.store().await) }).await?;
        let mut deletions = store.delete_stream(futures::stream::iter(paths).boxed()).map(ignore_absent);
        while within(STALL_TIMEOUT, deletions.try_next()).await?.is_some() {}
        Ok(())
    }
}

fn ignore_absent(deleted: object_store::Result<Path>) -> object_store::Result<()> {
    match deleted {
        Ok(_) | Err(StoreError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
