//! A store's directory: `<id>.messages` files, and the index in `index/`, a fjall database.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::config::FilterPolicy;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use parking_lot::Mutex;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_128;

use crate::disk::{Disk, FileId, Order, Pair};

const EXTENSION: &str = "messages";
const UNFINISHED: &str = "tmp";
const INDEX_CACHE_BYTES: u64 = 4 << 20;
/// The index grows by some 50 kB at a time, and its first level is rewritten every four times. With the default of 64 MiB,
/// that would write more than the messages do.
const INDEX_TABLE_BYTES: u64 = 1 << 20;
/// Descriptors that the index keeps open. The others are for clients.
const INDEX_OPEN_FILES: usize = 32;

enum Index {
    /// It is opened at its first use, so that a node without a backlog has neither its files nor its thread.
    Unopened,
    Open(Database, Keyspace),
    Closed,
}

pub(crate) struct Directory {
    dir: PathBuf,
    index: Mutex<Index>,
}

impl Directory {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        create_dir(dir)?;
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == UNFINISHED) {
                fs::remove_file(path)?;
            }
        }
        let this = Self { dir: dir.to_owned(), index: Mutex::new(Index::Unopened) };
        let is_damaged = this.index_path().exists() && !this.has_intact_manifests().unwrap_or(false);
        if is_damaged || this.opening_marker().exists() {
            warn!("discarding the message store index, which may be corrupt");
            this.reset_index()?;
        }
        Ok(this)
    }

    fn path(&self, file: FileId) -> PathBuf {
        self.dir.join(format!("{file:016x}.{EXTENSION}"))
    }

    fn index_path(&self) -> PathBuf {
        self.dir.join("index")
    }

    /// Exists while the index is opened or deleted. If the process dies of a damaged index, the next one rebuilds it.
    fn opening_marker(&self) -> PathBuf {
        self.dir.join("index.opening")
    }

    /// fjall records the checksum of each keyspace's manifest but does not verify it, and panics on some damage, at
    /// once or in a later compaction.
    fn has_intact_manifests(&self) -> io::Result<bool> {
        for keyspace in fs::read_dir(self.index_path().join("keyspaces"))? {
            let keyspace = keyspace?.path();
            // version u64 │ xxh3 u128
            let current = fs::read(keyspace.join("current"))?;
            let Some((version, checksum)) = current.split_first_chunk() else { return Ok(false) };
            let manifest = fs::read(keyspace.join(format!("v{}", u64::from_le_bytes(*version))))?;
            if !checksum.starts_with(&xxh3_128(&manifest).to_le_bytes()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `None`: there is no index, and none was asked for.
    fn index(&self, create: bool) -> io::Result<Option<(Database, Keyspace)>> {
        // The lock is held while opening: every other user would have to wait for that anyway.
        let mut index = self.index.lock();
        match &*index {
            Index::Open(database, keyspace) => return Ok(Some((database.clone(), keyspace.clone()))),
            Index::Closed => return Err(closed()),
            Index::Unopened if !create && !self.index_path().exists() => return Ok(None),
            Index::Unopened => {}
        }
        File::create(self.opening_marker())?;
        let database = Database::builder(self.index_path())
            .cache_size(INDEX_CACHE_BYTES)
            .max_cached_files(Some(INDEX_OPEN_FILES))
            .worker_threads(1)
            .open()
            .map_err(to_io)?;
        // Filters only help point reads, and all reads here are scans.
        let options = || {
            KeyspaceCreateOptions::default()
                .filter_policy(FilterPolicy::disabled())
                .compaction_strategy(Arc::new(Leveled::default().with_table_target_size(INDEX_TABLE_BYTES)))
        };
        let keyspace = database.keyspace("records", options).map_err(to_io)?;
        fs::remove_file(self.opening_marker())?;
        *index = Index::Open(database.clone(), keyspace.clone());
        Ok(Some((database, keyspace)))
    }

    fn check_open(&self) -> io::Result<()> {
        if matches!(*self.index.lock(), Index::Closed) { Err(closed()) } else { Ok(()) }
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<(FileId, u64)>> {
        message_files(&self.dir)?.into_iter().map(|(id, path)| Ok((id, fs::metadata(path)?.len()))).collect()
    }

    fn read(&self, file: FileId, at: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut file = File::open(self.path(file))?;
        file.seek(io::SeekFrom::Start(at))?;
        let mut bytes = Vec::with_capacity(len);
        file.take(len as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn write(&self, file: FileId, bytes: &[u8]) -> io::Result<()> {
        self.check_open()?;
        let (path, unfinished) = (self.path(file), self.path(file).with_extension(UNFINISHED));
        let write = || {
            // An operator may have deleted it; a repair then fills it again.
            create_dir(&self.dir)?;
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&unfinished)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(&unfinished, &path)?;
            File::open(&self.dir)?.sync_all()
        };
        // The next start removes it if this fails too.
        write().inspect_err(|_| drop(fs::remove_file(&unfinished)))
    }

    fn remove(&self, file: FileId) -> io::Result<()> {
        self.check_open()?;
        ignore_not_found(fs::remove_file(self.path(file)))
    }

    fn describe(&self, file: FileId) -> String {
        self.path(file).display().to_string()
    }

    fn scan(&self, from: &[u8], to: &[u8], order: Order, limit: usize) -> io::Result<Vec<Pair>> {
        let Some((_database, keyspace)) = self.index(false)? else { return Ok(Vec::new()) };
        let pairs = keyspace.range(from..to).map(|guard| guard.into_inner().map_err(to_io));
        order.take(pairs.map(|pair| pair.map(|(key, value)| (key.to_vec(), value.to_vec()))), limit)
    }

    fn update(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        let Some((_database, keyspace)) = self.index(true)? else { return Ok(()) };
        // An ingestion writes a table directly. The journal would write everything twice, and a start would replay it
        // into memory.
        let mut ingestion = keyspace.start_ingestion().map_err(to_io)?;
        for (key, value) in changes {
            match value {
                Some(value) => ingestion.write(key, value),
                None => ingestion.write_tombstone(key),
            }
            .map_err(to_io)?;
        }
        ingestion.finish().map_err(to_io)
    }

    fn reset_index(&self) -> io::Result<()> {
        let mut index = self.index.lock();
        if matches!(*index, Index::Closed) {
            return Err(closed());
        }
        *index = Index::Unopened;
        create_dir(&self.dir)?;
        File::create(self.opening_marker())?;
        ignore_not_found(fs::remove_dir_all(self.index_path()))?;
        fs::remove_file(self.opening_marker())
    }

    fn close(&self) {
        let open = std::mem::replace(&mut *self.index.lock(), Index::Closed);
        drop(open);
    }
}

/// Gives a new store in `to` the message files of the one in `from`, without copying them. Both must be on one volume.
///
/// # Errors
/// I/O errors.
pub fn link_files(from: &Path, to: &Path) -> io::Result<()> {
    create_dir(to)?;
    if !from.exists() {
        return Ok(());
    }
    for (_, path) in message_files(from)? {
        let linked = to.join(path.file_name().unwrap_or_default());
        // Copying onto a link from an earlier attempt would truncate the original.
        ignore_not_found(fs::remove_file(&linked))?;
        if fs::hard_link(&path, &linked).is_err() {
            fs::copy(&path, &linked)?;
            File::open(&linked)?.sync_all()?;
        }
    }
    File::open(to)?.sync_all()
}

fn message_files(dir: &Path) -> io::Result<Vec<(FileId, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let stem = path.file_stem().and_then(|stem| stem.to_str());
        if let Some(id) = stem.and_then(|stem| FileId::from_str_radix(stem, 16).ok())
            && path.extension().is_some_and(|extension| extension == EXTENSION)
        {
            files.push((id, path));
        }
    }
    Ok(files)
}

fn create_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    dir.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the message store is closed")
}

fn to_io(error: fjall::Error) -> io::Error {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other.to_string()),
    }
}
