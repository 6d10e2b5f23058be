//! What the archive needs of a bucket.

use async_trait::async_trait;
use bytes::Bytes;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Says nothing about the contents of the archive.
    #[error("the archive is unavailable: {0}")]
    Unavailable(String),
    /// An object is missing or damaged, or the log is not contiguous.
    #[error("{0}")]
    Gap(String),
    #[error(
        "the server ignores create-only writes (If-None-Match), so two leaders could overwrite each other's objects; \
         use one that supports them, such as Amazon S3 or MinIO"
    )]
    Overwrites,
    /// An operator has to act.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Local(#[from] std::io::Error),
}

/// The children of a folder, by their own names.
#[derive(Default)]
pub(crate) struct Listing {
    pub folders: Vec<String>,
    /// Each with the time of its last modification, in milliseconds since the Unix epoch.
    pub objects: Vec<(String, u64)>,
}

#[async_trait]
pub(crate) trait Store: Send + Sync {
    /// Atomic and durable. Returns false if the object exists, which may be the work of this call's own retry.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool>;
    async fn get(&self, name: &str) -> Result<Option<Bytes>>;
    async fn list(&self, folder: &str) -> Result<Listing>;
    /// An absent object is no error.
    async fn delete(&self, names: Vec<String>) -> Result<()>;
}
