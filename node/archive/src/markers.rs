//! Two empty objects by which a writer notices what the log does not show. Checking one costs a read, not a listing.

use bytes::Bytes;

use crate::{Archive, Result};

/// Sorts after all other names, so a recursive deletion removes it last.
const WRITER: &str = "writer";
/// The conflict marker, which a second writer with the same identity creates.
const RIVAL: &str = "rival";

impl Archive {
    /// Call this after checking that the archive is this cluster's.
    pub async fn mark_in_use(&self) -> Result<()> {
        self.store.create(WRITER, Bytes::new()).await.map(drop)
    }

    /// False once the bucket has been emptied, or the directory unmounted.
    pub async fn is_in_use(&self) -> Result<bool> {
        Ok(self.store.get(WRITER).await?.is_some())
    }

    /// Tells the writer that a copy of its cluster is configured with the same archive.
    pub async fn report_rival(&self) -> Result<()> {
        self.store.create(RIVAL, Bytes::new()).await.map(drop)
    }

    pub async fn has_rival(&self) -> Result<bool> {
        Ok(self.store.get(RIVAL).await?.is_some())
    }

    /// A conflicting writer that is still running recreates the marker.
    pub async fn clear_rival(&self) -> Result<()> {
        self.store.delete(vec![RIVAL.to_owned()]).await
    }
}
