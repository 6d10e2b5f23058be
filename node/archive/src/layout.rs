//! Segments and bases as objects.
//!
//! ```text
//! log/<number / 1000>/<number>      frames of length u32 │ bytes: the header as JSON, then Raft log entries
//! base/<first segment>-<id>/<part>  a backup file, in parts
//! probe, writer, rival              empty
//! ```

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use auth::{BadSetting, read_secret};
use bytes::{Buf as _, Bytes};
use config::{ArchiveConfig, ArchiveUrl};
use util::env;

use crate::envelope::{Envelope, damaged};
use crate::store::Store;
use crate::{Base, Error, Head, MemoryStore, Result};

/// The size of a full segment, and of the largest part. It bounds the memory of uploads and restores.
pub const OBJECT_BYTES: usize = 8 << 20;
/// One request lists a folder, so two find the newest segment.
pub(crate) const FOLDER_SEGMENTS: u64 = 1_000;
const KEY_BYTES_MIN: usize = 32;
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Segment {
    pub head: Head,
    pub entries: Vec<Bytes>,
}

/// The end of the archive.
#[derive(Clone, Debug, Default)]
pub struct Tip {
    /// Of the newest segment; 0: there is none.
    pub number: u64,
    /// Of the newest segment that is intact.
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

    async fn create(
        &self,
        name: String,
        len: usize,
        write: impl FnOnce(&mut Vec<u8>) + Send + 'static,
    ) -> Result<bool> {
        let (envelope, sealed_as) = (self.envelope.clone(), name.clone());
        let object = env::blocking(move || envelope.seal(&sealed_as, len, write)).await?;
        self.store.create(&name, object).await
    }

    /// Returns false if that number is taken.
    pub async fn append(&self, head: &Head, mut frames: Vec<Bytes>) -> Result<bool> {
        frames.insert(0, serde_json::to_vec(head).map_err(io::Error::from)?.into());
        let len = frames.iter().map(|frame| size_of::<u32>() + frame.len()).sum();
        let write = |to: &mut Vec<u8>| {
            for frame in frames {
                to.extend((frame.len() as u32).to_le_bytes());
                to.extend_from_slice(&frame);
            }
        };
        self.create(segment_name(head.number), len, write).await
    }

    /// `None`: it does not exist, or not yet.
    pub async fn try_segment(&self, number: u64) -> Result<Option<Segment>> {
        let name = segment_name(number);
        let Some(mut body) = self.read(&name).await? else { return Ok(None) };
        let mut frames = std::iter::from_fn(|| {
            let len = body.try_get_u32_le().ok()? as usize;
            (len <= body.len()).then(|| body.split_to(len))
        });
        let head = frames.next().and_then(|head| serde_json::from_slice(&head).ok());
        Ok(Some(Segment { head: head.ok_or_else(|| damaged(&name))?, entries: frames.collect() }))
    }

    pub async fn segment(&self, number: u64) -> Result<Segment> {
        self.try_segment(number).await?.ok_or_else(|| missing(&segment_name(number)))
    }

    pub async fn write_part(&self, base: &Base, part: u64, bytes: Vec<u8>) -> Result<()> {
        // Only a retry of this very write can have taken the name.
        self.create(part_name(base, part), bytes.len(), |to| to.extend(bytes)).await.map(drop)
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
        let mut newest = None;
        for folder in self.log_folders().await?.into_iter().rev() {
            for candidate in self.numbers(&log_folder(folder)).await?.into_keys().rev() {
                let number = *newest.get_or_insert(candidate);
                match self.segment(candidate).await {
                    Err(Error::Gap(_)) => {}
                    segment => return Ok(Tip { number, head: segment?.head }),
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
        loop {
            let Tip { number, mut head } = self.tip().await?;
            if head.owner == owner {
                return Ok(());
            }
            head.fences.insert(number + 1, std::mem::replace(&mut head.owner, owner.to_owned()));
            let marker = Head { number: number + 1, writer: 0, last_entry: None, is_final: false, ..head };
            if self.append(&marker, Vec::new()).await? {
                return Ok(());
            }
            if env::now() > *deadline.get_or_insert(env::now() + TAKEOVER_TIMEOUT) {
                let what = "the old cluster uploads too often to be fenced; stop it, or use `rookery archive handover`";
                return Err(Error::Refused(what.to_owned()));
            }
        }
    }
}
