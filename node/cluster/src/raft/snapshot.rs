//! Storage for snapshots of the replicated state: files in a folder, or memory in a simulation. The bytes are the
//! same in both, and on the wire.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use openraft::alias::CommittedLeaderIdOf;
use openraft::async_runtime::AsyncRuntime;
use util::env;

use super::codec::{self, LogId, Membership, SnapshotMeta, StoredMembership};
use super::types::{PeerNode, Runtime, SnapshotData, TypeConfig};
use super::{ErasureMark, SnapshotView};
use crate::peer::Member;
use crate::store::{MemoryDisk, OpenError, SnapshotFolder, SnapshotReader, SnapshotWriter, StateFile};

/// Snapshots that are kept in memory, as many as in a folder.
const KEPT_IN_MEMORY: usize = 2;

/// A node's finished snapshots.
#[derive(Clone)]
pub struct Snapshots {
    backend: Backend,
}

#[derive(Clone)]
enum Backend {
    Folder(SnapshotFolder),
    Memory(MemoryDisk),
}

/// A finished snapshot.
#[derive(Clone, Debug)]
pub struct Finished {
    pub meta: SnapshotMeta,
    pub data: SnapshotData,
    /// Its size.
    pub bytes: u64,
}

impl Finished {
    /// May block.
    fn new(meta: SnapshotMeta, data: SnapshotData) -> io::Result<Self> {
        Ok(Self { meta, bytes: size_bytes(&data)?, data })
    }
}

/// May block.
pub(super) fn size_bytes(data: &SnapshotData) -> io::Result<u64> {
    match data {
        SnapshotData::File(path) => Ok(std::fs::metadata(path)?.len()),
        SnapshotData::Memory(bytes) => Ok(bytes.len() as u64),
    }
}

/// A name that sorts by index. Two snapshots with the same index have the same state.
fn name(meta: &SnapshotMeta) -> String {
    let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
    format!("{index:020}-{term:020}")
}

fn header_of(bytes: Vec<u8>) -> io::Result<SnapshotMeta> {
    codec::decode_snapshot_meta(bytes.into())
}

/// Reads and checks a whole snapshot, and returns its metadata. May block.
///
/// # Errors
/// `InvalidData`: it is damaged; I/O errors.
pub fn verify(data: &SnapshotData) -> io::Result<SnapshotMeta> {
    header_of(match data {
        SnapshotData::File(path) => SnapshotFolder::verify(path)?,
        SnapshotData::Memory(bytes) => SnapshotReader::new(StateFile::Snapshot, &bytes[..])?.verify()?,
    })
}

/// Reads and checks the state in a snapshot. May block.
pub(super) fn with_reader(
    data: &SnapshotData,
    read: impl FnOnce(&mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    match data {
        SnapshotData::File(path) => read(&mut SnapshotFolder::read(path)?),
        SnapshotData::Memory(bytes) => read(&mut SnapshotReader::new(StateFile::Snapshot, &bytes[..])?),
    }
}

/// Runs work that may block. If it uses `files`, it runs on another thread. Otherwise it runs here, so that a
/// simulation stays on its one thread.
pub(super) async fn run_blocking<T: Send + 'static>(
    files: bool,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if files { <Runtime as AsyncRuntime>::spawn_blocking(work).await? } else { work() }
}

/// Runs long work on this thread, while another thread takes over the runtime's other tasks. Without `files`, as in a
/// simulation, there is no other thread.
pub(super) fn run_in_place<T>(files: bool, work: impl FnOnce() -> T) -> T {
    if files { tokio::task::block_in_place(work) } else { work() }
}

impl Snapshots {
    /// # Errors
    /// I/O errors.
    pub fn in_folder(dir: &Path) -> Result<Self, OpenError> {
        Ok(Self { backend: Backend::Folder(SnapshotFolder::open(dir)?) })
    }

    pub fn in_memory(disk: &MemoryDisk) -> Self {
        Self { backend: Backend::Memory(disk.clone()) }
    }

    /// # Errors
    /// I/O errors.
    pub fn is_empty(&self) -> Result<bool, OpenError> {
        Ok(self.list()?.is_empty())
    }

    pub(super) fn uses_files(&self) -> bool {
        matches!(self.backend, Backend::Folder(_))
    }

    /// The newest valid snapshot. A damaged one is skipped and renamed, but only if nothing is lost: an older
    /// snapshot and the log, which begins after `purged`, must cover the same entries.
    ///
    /// # Errors
    /// [`OpenError`], naming the file.
    pub(super) fn newest(&self, purged: Option<LogId>) -> Result<Option<Finished>, OpenError> {
        let mut damaged: Vec<(PathBuf, io::Error)> = Vec::new();
        let mut newest = None;
        for (path, data) in self.list()? {
            match verify(&data).and_then(|meta| Finished::new(meta, data)) {
                Ok(found) => {
                    newest = Some(found);
                    break;
                }
                Err(error) if error.kind() == io::ErrorKind::InvalidData => damaged.push((path, error)),
                Err(source) => return Err(OpenError::Io { path, source }),
            }
        }
        let reached = newest.as_ref().and_then(|found| found.meta.last_log_id);
        if purged.map(|id| id.index) > reached.map(|id| id.index) {
            let purged = purged.map_or(0, |id| id.index);
            return Err(match damaged.into_iter().next() {
                Some((path, error)) => {
                    let what = format!("{error} (and the log begins only after index {purged})");
                    OpenError::Damaged { path, offset: 0, what }
                }
                None => {
                    let what =
                        format!("the log begins after index {purged}, and no snapshot reaches that far");
                    OpenError::Damaged { path: self.path(), offset: 0, what }
                }
            });
        }
        for (path, error) in damaged {
            if let Backend::Folder(folder) = &self.backend {
                let aside = folder.rename_damaged(&path).map_err(|source| OpenError::Io { path, source })?;
                tracing::warn!(
                    %error, path = %aside.display(),
                    "renamed a corrupt snapshot; recovering from an older snapshot and the Raft log"
                );
            }
        }
        Ok(newest)
    }

    /// What the last erasure pass has covered. Losing the note only repeats a pass, so a simulated disk keeps none. May
    /// block.
    pub(super) fn erased(&self) -> ErasureMark {
        let Backend::Folder(folder) = &self.backend else { return ErasureMark::default() };
        folder.erasure_note().and_then(|note| serde_json::from_slice(&note).ok()).unwrap_or_default()
    }

    /// Ends an erasure pass: removes the snapshots before `index`, and notes `mark`. May block.
    pub(super) fn finish_erasure(&self, index: u64, mark: ErasureMark) -> io::Result<()> {
        let Backend::Folder(folder) = &self.backend else { return Ok(()) };
        folder.remove_before(&format!("{index:020}"))?;
        folder.set_erasure_note(&serde_json::to_vec(&mark)?)
    }

    fn path(&self) -> PathBuf {
        match &self.backend {
            Backend::Folder(folder) => folder.dir().to_owned(),
            Backend::Memory(_) => PathBuf::from("(memory)"),
        }
    }

    fn list(&self) -> Result<Vec<(PathBuf, SnapshotData)>, OpenError> {
        Ok(match &self.backend {
            Backend::Folder(folder) => {
                let listed = folder
                    .list()
                    .map_err(|source| OpenError::Io { path: folder.dir().to_owned(), source })?;
                listed.into_iter().map(|path| (path.clone(), SnapshotData::File(path))).collect()
            }
            Backend::Memory(disk) => {
                let listed = disk.snapshots().into_iter();
                listed.map(|(name, bytes)| (name.into(), SnapshotData::Memory(bytes))).collect()
            }
        })
    }

    /// Writes a snapshot; it is durable when this returns. May block.
    ///
    /// # Errors
    /// Errors of the view; I/O errors.
    pub(super) fn write(&self, meta: SnapshotMeta, view: &dyn SnapshotView) -> io::Result<Finished> {
        let header = codec::encode_snapshot_meta(&meta);
        let name = name(&meta);
        let data = match &self.backend {
            Backend::Folder(folder) => {
                let mut unfinished = folder.create(&format!("{name}-{:016x}.snap", env::random_u64()))?;
                let mut writer = SnapshotWriter::new(StateFile::Snapshot, &mut unfinished, &header)?;
                view.write(&mut writer)?;
                writer.finish()?;
                unfinished.sync()?;
                SnapshotData::File(folder.keep(&unfinished.path, &name)?)
            }
            Backend::Memory(disk) => {
                let mut writer = SnapshotWriter::new(StateFile::Snapshot, Vec::new(), &header)?;
                view.write(&mut writer)?;
                let bytes: std::sync::Arc<[u8]> = writer.finish()?.into();
                disk.add_snapshot(name, bytes.clone(), KEPT_IN_MEMORY);
                SnapshotData::Memory(bytes)
            }
        };
        Finished::new(meta, data)
    }

    /// Writes the first snapshot of a new cluster with `founder` as its only member. It replaces the first log entry,
    /// which would have the membership. May block.
    ///
    /// # Errors
    /// Errors of the view; I/O errors.
    pub fn write_founding(&self, founder: &Member, state: &dyn SnapshotView) -> io::Result<()> {
        let leader = CommittedLeaderIdOf::<TypeConfig> { term: 0, node_id: founder.node };
        let first = Some(LogId::new(leader, 0));
        let node = PeerNode { name: founder.name.clone(), peer_addr: founder.peer_addr.clone() };
        let membership =
            Membership::new(vec![BTreeSet::from([founder.node])], BTreeMap::from([(founder.node, node)]))
                .map_err(io::Error::other)?;
        let last_membership = StoredMembership::new(first, membership);
        self.write(SnapshotMeta { last_log_id: first, last_membership }, state).map(drop)
    }

    /// Checks a received snapshot, whose file is already synced, and durably adds it to this node's snapshots. May
    /// block.
    ///
    /// # Errors
    /// `InvalidData`: it is damaged or not the one that `meta` describes; errors of `check`; I/O errors.
    pub(super) fn take_over(
        &self,
        meta: &SnapshotMeta,
        data: SnapshotData,
        check: impl FnOnce(&mut dyn Read) -> io::Result<()>,
    ) -> io::Result<Finished> {
        if verify(&data)? != *meta {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the snapshot received is not the one announced ({meta})"),
            ));
        }
        // A snapshot that this version cannot read would also keep the node from starting.
        with_reader(&data, check)?;
        let data = match (&self.backend, data) {
            (Backend::Folder(folder), SnapshotData::File(path)) => {
                SnapshotData::File(folder.keep(&path, &name(meta))?)
            }
            (Backend::Memory(disk), SnapshotData::Memory(bytes)) => {
                disk.add_snapshot(name(meta), bytes.clone(), KEPT_IN_MEMORY);
                SnapshotData::Memory(bytes)
            }
            _ => return Err(io::Error::other("a snapshot was received into the wrong kind of storage")),
        };
        Finished::new(meta.clone(), data)
    }
}
