//! Segments and bases as objects.
//!
//! ```text
//! log/<number / 1000>/<number>      a segment
//! base/<first segment>-<id>/<part>  a backup file, in parts
//! probe, writer, rival              empty
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::{BadSetting, read_secret};
use bytes::Bytes;
use config::{ArchiveConfig, ArchiveUrl};
use util::env;

use crate::envelope::Envelope;
use crate::segment::Catalog;
use crate::store::Store;
use crate::{Appender, Base, Error, Head, MemoryStore, Result};

/// The size of a full segment, and of the largest part. It bounds the memory of uploads and restores.
pub const OBJECT_BYTES: usize = 8 << 20;
/// One request lists a folder, so two find the newest segment.
pub(crate) const FOLDER_SEGMENTS: u64 = 1_000;
const KEY_BYTES_MIN: usize = 32;
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The end of the archive.
#[derive(Clone, Debug, Default)]
pub struct Tip {
    /// Of the newest segment; 0: there is none.
    pub number: u64,
    /// Of the newest segment that is intact and has an intact catalog.
    pub head: Head,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) envelope: Envelope,
}

pub(crate) fn log_folder(folder: u64) -> String {
    format!("log/{folder:09}")
}

pub(crate) fn segment_name(number: u64) -> String {
    format!("{}/{number:012}", log_folder(number / FOLDER_SEGMENTS))
}

pub(crate) fn base_folder(base: &Base) -> String {
    format!("base/{:012}-{:016x}", base.first_segment, base.id)
}

pub(crate) fn part_name(base: &Base, part: u64) -> String {
    format!("{}/{part:06}", base_folder(base))
}

pub(crate) fn missing(name: &str) -> Error {
    Error::Gap(format!("the object {name} is missing"))
}

#[cfg(feature = "object-store")]
fn open_store(url: &ArchiveUrl, config: &ArchiveConfig) -> std::result::Result<Arc<dyn Store>, BadSetting> {
    Ok(Arc::new(crate::remote::Remote::new(url, config)?))
}

#[cfg(not(feature = "object-store"))]
fn open_store(_: &ArchiveUrl, _: &ArchiveConfig) -> std::result::Result<Arc<dyn Store>, BadSetting> {
    Err(BadSetting::new("url", "this build has no archive support: rebuild without `--no-default-features`"))
}

impl Archive {
    /// Sends no request. `None`: no archive is configured. Blocks.
    ///
    /// # Errors
    /// A setting or a file that it names cannot be used.
    pub fn configured(config: &ArchiveConfig) -> std::result::Result<Option<Self>, BadSetting> {
        let Some(url) = &config.url else {
            return if config.standby {
                Err(BadSetting::new("standby", "requires archive.url"))
            } else {
                Ok(None)
            };
        };
        let envelope =
            match config.key_file.as_ref().map(|path| read_secret("key_file", path, 4096)).transpose()? {
                None => Envelope::default(),
                Some(secret) if secret.len() >= KEY_BYTES_MIN => Envelope::encrypting(&secret),
                Some(_) => {
                    let what = format!(
                        "needs at least {KEY_BYTES_MIN} bytes: create it with `openssl rand -hex 32`"
                    );
                    return Err(BadSetting::new("key_file", what));
                }
            };
        Ok(Some(Self { store: open_store(url, config)?, envelope }))
    }

    pub fn in_memory(store: MemoryStore) -> Self {
        Self { store: Arc::new(store), envelope: Envelope::default() }
    }

    /// Checks that the store honors create-only writes.
    pub async fn probe(&self) -> Result<()> {
        let create = || self.store.create("probe", Bytes::new());
        if create().await? && create().await? { Err(Error::Overwrites) } else { Ok(()) }
    }

    pub(crate) async fn read(&self, name: &str) -> Result<Option<Bytes>> {
        let Some(object) = self.store.get(name).await? else { return Ok(None) };
        let (envelope, name) = (self.envelope.clone(), name.to_owned());
        env::blocking(move || envelope.open(&name, object)).await.map(Some)
    }

    pub(crate) async fn create(
        &self,
        name: String,
        len: usize,
        write: impl FnOnce(&mut Vec<u8>) + Send + 'static,
    ) -> Result<bool> {
        let (envelope, sealed_as) = (self.envelope.clone(), name.clone());
        let object = env::blocking(move || envelope.seal(&sealed_as, len, write)).await?;
        self.store.create(&name, object).await
    }

    /// Returns the size of the object.
    pub async fn write_part(&self, base: &Base, part: u64, bytes: Vec<u8>) -> Result<u64> {
        let len = bytes.len();
        // Only a retry of this very write can have taken the name.
        self.create(part_name(base, part), len, |to| to.extend(bytes)).await?;
        Ok((len + self.envelope.overhead_bytes()) as u64)
    }

    pub async fn part(&self, base: &Base, part: u64) -> Result<Bytes> {
        let name = part_name(base, part);
        self.read(&name).await?.ok_or_else(|| missing(&name))
    }

    /// The numbers of the folders of segments, in ascending order.
    pub(crate) async fn log_folders(&self) -> Result<Vec<u64>> {
        let mut folders: Vec<u64> =
            self.store.list("log").await?.folders.iter().flat_map(|it| it.parse()).collect();
        folders.sort_unstable();
        Ok(folders)
    }

    /// The numbers of the objects in a folder, and when each was modified.
    pub(crate) async fn numbers(&self, folder: &str) -> Result<BTreeMap<u64, u64>> {
        let objects = self.store.list(folder).await?.objects;
        Ok(objects
            .into_iter()
            .filter_map(|(name, modified_ms)| Some((name.parse().ok()?, modified_ms)))
            .collect())
    }

    pub async fn tip(&self) -> Result<Tip> {
        self.find_tip(&mut None).await
    }

    async fn find_tip(&self, cached_checkpoint: &mut Option<Head>) -> Result<Tip> {
        let mut newest = None;
        // No segment from this one on has a catalog left.
        let mut lost_from = u64::MAX;
        for folder in self.log_folders().await?.into_iter().rev() {
            for candidate in self.numbers(&log_folder(folder)).await?.into_keys().rev() {
                let number = *newest.get_or_insert(candidate);
                if candidate >= lost_from {
                    continue;
                }
                let segment = match self.segment(candidate).await {
                    Err(Error::Gap(_)) => continue,
                    segment => segment?,
                };
                let checkpoints = match segment.catalog {
                    Catalog::Inline(head) => return Ok(Tip { number, head: *head }),
                    Catalog::InCheckpoints(checkpoints) => checkpoints,
                };
                match self.resolve(&segment.progress, checkpoints, cached_checkpoint).await? {
                    Some(head) => return Ok(Tip { number, head }),
                    None => lost_from = checkpoints[1],
                }
            }
        }
        Ok(Tip { number: newest.unwrap_or(0), head: Head::default() })
    }

    /// Fences the present owner off: its next write finds the number taken.
    pub async fn take_over(&self, owner: &str) -> Result<()> {
        self.probe().await?;
        // Starts with the first lost race: on a slow link, reading the tip alone takes longer.
        let mut deadline = None;
        // A retry has to be quicker than the owner's next upload, so it does not read the checkpoint again.
        let mut checkpoint = None;
        loop {
            let Tip { number, mut head } = self.find_tip(&mut checkpoint).await?;
            if head.owner == owner {
                return Ok(());
            }
            head.fences.insert(number + 1, std::mem::replace(&mut head.owner, owner.to_owned()));
            let mut marker =
                Head { number: number + 1, writer: 0, last_entry: None, is_final: false, ..head };
            if Appender::default().append(self, &mut marker, Vec::new()).await? {
                return Ok(());
            }
            if env::now() > *deadline.get_or_insert(env::now() + TAKEOVER_TIMEOUT) {
                let what = "the old cluster uploads too often to be fenced; stop it, or use `rookery archive handover`";
                return Err(Error::Refused(what.to_owned()));
            }
        }
    }
}
