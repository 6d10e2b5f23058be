//! A store's directory: `<id>.messages` files, and the index in `index/`, a fjall database.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fjall::compaction::Leveled;
use fjall::config::FilterPolicy;
use fjall::{AbstractTree as _, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use parking_lot::{Mutex, RwLock};
use tracing::warn;
use xxhash_rust::xxh3::xxh3_128;

use crate::disk::{Disk, Extent, FileId, IndexSize, Order, Pair, WriteContent, read_one_by_one};

const EXTENSION: &str = "messages";
const UNFINISHED: &str = "tmp";
const INDEX_CACHE_BYTES: u64 = 4 << 20;
/// The index grows by some 50 kB at a time, and its first level is rewritten every four times. With the default of 64 MiB,
/// that would write more than the messages do.
const INDEX_TABLE_BYTES: u64 = 1 << 20;
/// An index up to this size is compacted as a whole, which needs as much space again.
const MAJOR_COMPACTION_BYTES: u64 = 8 << 20;
/// Fewer tombstones than this are left to fjall's own compactions.
const ENTRIES_PER_TOMBSTONE: u64 = 256;
/// The metadata of a table in memory.
const TABLE_MEMORY: u64 = 1 << 10;
/// Descriptors that the index keeps open. The others are for clients.
const INDEX_OPEN_FILES: usize = 32;
/// A failed index still serves reads, so it is closed only if there is this much room to open it again.
const REOPEN_BYTES: usize = 64 << 10;

enum Index {
    /// It is opened at its first use, so that a node without a backlog has neither its files nor its thread.
    Unopened,
    Open(Database, Keyspace),
    Closed,
}

pub(crate) struct Directory {
    dir: PathBuf,
    /// Every operation holds the read lock: fjall cannot be opened again while a handle to it exists.
    index: RwLock<Index>,
    /// The last error of the index since it was opened.
    failure: Mutex<Option<String>>,
    /// Each scan holds the read lock. See [`Self::settled_seqno`].
    scans: RwLock<()>,
    /// The sequence number at which [`IndexSize::other_bytes`] was measured, and its value.
    measured: Mutex<(Option<u64>, u64)>,
    /// Only one [`Disk::read_extents`] at a time keeps several files open, or readers could take the log's descriptors.
    is_batch_open: AtomicBool,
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
        let this = Self {
            dir: dir.to_owned(),
            index: RwLock::new(Index::Unopened),
            failure: Mutex::default(),
            scans: RwLock::default(),
            measured: Mutex::default(),
            is_batch_open: AtomicBool::new(false),
        };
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

    /// In the index's directory, so that whatever discards the index discards this too. fjall ignores it.
    fn checkpoint_path(&self) -> PathBuf {
        self.index_path().join("liveness")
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

    /// Runs `operation` on the index. `None`: there is no index, and `create` is false.
    fn with_index<T>(
        &self,
        create: bool,
        operation: impl FnOnce(&Keyspace) -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        let note = |error: &io::Error| self.note_failure(error);
        loop {
            match &*self.index.read() {
                Index::Open(_, keyspace) => return operation(keyspace).inspect_err(note).map(Some),
                Index::Closed => return Err(closed()),
                Index::Unopened if !create && !self.index_path().try_exists()? => return Ok(None),
                Index::Unopened => {}
            }
            // The lock is held while opening: every other user would have to wait for that anyway.
            let mut index = self.index.write();
            if matches!(*index, Index::Unopened) {
                *index = self.open_index().inspect_err(note)?;
            }
        }
    }

    fn note_failure(&self, error: &io::Error) {
        *self.failure.lock() = Some(error.to_string());
    }

    /// No scan, running or future, reads the index as of an earlier sequence number.
    fn settled_seqno(&self, database: &Database) -> u64 {
        let _no_scans = self.scans.write();
        database.visible_seqno()
    }

    fn open_index(&self) -> io::Result<Index> {
        *self.measured.lock() = (None, 0);
        let is_new = !self.index_path().try_exists()?;
        File::create(self.opening_marker())?;
        // Filters only help point reads, and all reads here are scans.
        let options = || {
            KeyspaceCreateOptions::default()
                .filter_policy(FilterPolicy::disabled())
                .compaction_strategy(Arc::new(Leveled::default().with_table_target_size(INDEX_TABLE_BYTES)))
        };
        let opened = Database::builder(self.index_path())
            .cache_size(INDEX_CACHE_BYTES)
            .max_cached_files(Some(INDEX_OPEN_FILES))
            .worker_threads(1)
            .open()
            .and_then(|database| {
                let keyspace = database.keyspace("records", options)?;
                Ok(Index::Open(database, keyspace))
            });
        if opened.is_err() && is_new {
            // fjall cannot open a database whose creation was interrupted.
            ignore_not_found(fs::remove_dir_all(self.index_path()))?;
        }
        fs::remove_file(self.opening_marker())?;
        opened.map_err(to_io)
    }

    fn check_open(&self) -> io::Result<()> {
        if matches!(*self.index.read(), Index::Closed) { Err(closed()) } else { Ok(()) }
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<(FileId, u64)>> {
        let files = message_files(&self.dir)?.into_iter();
        let lengths = files.filter_map(|(id, path)| match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            metadata => Some(metadata.map(|metadata| (id, metadata.len()))),
        });
        lengths.collect()
    }

    fn read(&self, file: FileId, at: u64, len: usize) -> io::Result<Vec<u8>> {
        let (file, mut bytes, mut filled) = (File::open(self.path(file))?, vec![0; len], 0);
        // `read_to_end` would begin with 8 KiB, and take a system call for each doubling.
        while filled < len {
            match file.read_at(&mut bytes[filled..], at + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    fn read_extents(&self, extents: &[Extent]) -> Vec<Vec<u8>> {
        if self.is_batch_open.swap(true, Ordering::Relaxed) {
            return read_one_by_one(self, extents);
        }
        // Readahead starts for all extents before the first read blocks, so page cache misses overlap.
        let by_file = extents.chunk_by(|a, b| a.file == b.file).map_while(|extents| {
            let file = File::open(self.path(extents[0].file)).ok()?;
            extents.iter().for_each(|extent| start_readahead(&file, extent));
            Some((file, extents))
        });
        let by_file: Vec<_> = by_file.collect();
        let all = by_file.iter().flat_map(|(file, extents)| extents.iter().map(move |extent| (file, extent)));
        let read = all.map_while(|(file, extent)| {
            let mut bytes = vec![0; extent.len];
            file.read_exact_at(&mut bytes, extent.at).is_ok().then_some(bytes)
        });
        let read = read.collect();
        drop(by_file);
        self.is_batch_open.store(false, Ordering::Relaxed);
        read
    }

    fn write(&self, file: FileId, bytes: &[u8]) -> io::Result<()> {
        self.write_all(&mut std::iter::once(file), &mut |_, to| to.write_all(bytes))
    }

    fn write_all(
        &self,
        files: &mut dyn Iterator<Item = FileId>,
        content: &mut WriteContent<'_>,
    ) -> io::Result<()> {
        self.check_open()?;
        // An operator may have deleted it; a repair then fills it again.
        create_dir(&self.dir)?;
        let mut unfinished = Vec::new();
        let write = || {
            let mut handles = Vec::new();
            for file in files {
                let path = self.path(file).with_extension(UNFINISHED);
                let mut handle = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
                unfinished.push(path);
                content(file, &mut handle)?;
                handles.push(handle);
            }
            sync_concurrently(&handles)?;
            unfinished.iter().try_for_each(|path| fs::rename(path, path.with_extension(EXTENSION)))?;
            File::open(&self.dir)?.sync_all()
        };
        // The next start removes them if this fails too.
        write().inspect_err(|_| unfinished.iter().for_each(|path| drop(fs::remove_file(path))))
    }

    fn remove(&self, file: FileId) -> io::Result<()> {
        self.check_open()?;
        ignore_not_found(fs::remove_file(self.path(file)))
    }

    fn describe(&self, file: FileId) -> String {
        self.path(file).display().to_string()
    }

    fn scan(&self, from: &[u8], to: &[u8], order: Order, limit: usize) -> io::Result<Vec<Pair>> {
        let scan = |keyspace: &Keyspace| -> io::Result<Vec<Pair>> {
            let _scanning = self.scans.read();
            let pairs = keyspace.range(from..to).map(|guard| guard.into_inner().map_err(to_io));
            order.take(pairs.map(|pair| pair.map(|(key, value)| (key.to_vec(), value.to_vec()))), limit)
        };
        Ok(self.with_index(false, scan)?.unwrap_or_default())
    }

    fn update(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        // An ingestion writes a table directly. The journal would write everything twice, and a start would replay it
        // into memory.
        let ingest = |keyspace: &Keyspace| {
            let mut ingestion = keyspace.start_ingestion()?;
            for (key, value) in changes {
                match value {
                    Some(value) => ingestion.write(key, value)?,
                    None => ingestion.write_tombstone(key)?,
                }
            }
            ingestion.finish()
        };
        self.with_index(true, |keyspace| ingest(keyspace).map_err(to_io)).map(drop)
    }

    fn index_size(&self) -> IndexSize {
        let Index::Open(_, keyspace) = &*self.index.read() else { return IndexSize::default() };
        let (table_bytes, tables) = (keyspace.disk_space(), keyspace.table_count() as u64);
        let pinned_bytes = keyspace.tree.pinned_block_index_size() as u64 + tables * TABLE_MEMORY;
        let memory_bytes = table_bytes.min(INDEX_CACHE_BYTES) + pinned_bytes;
        IndexSize { table_bytes, other_bytes: self.measured.lock().1, memory_bytes }
    }

    fn tidy_index(&self) {
        let Index::Open(database, keyspace) = &*self.index.read() else { return };
        if self.measured.lock().0 == Some(database.visible_seqno()) {
            return;
        }
        // fjall deletes replaced tables only in a later compaction, which an idle store never has. A failure only
        // postpones it.
        let seqno = self.settled_seqno(database);
        drop(keyspace.tree.get_version_history_lock().maintenance(keyspace.path(), seqno));
        let table_bytes = keyspace.disk_space();
        let all_bytes = allocated_bytes(&self.index_path());
        *self.measured.lock() = (Some(seqno), all_bytes.saturating_sub(table_bytes));
    }

    fn compact_index(&self) -> io::Result<bool> {
        let Index::Open(database, keyspace) = &*self.index.read() else { return Ok(false) };
        let (tree, seqno) = (&keyspace.tree, self.settled_seqno(database));
        if tree.tombstone_count() * ENTRIES_PER_TOMBSTONE <= tree.approximate_len() as u64 {
            return Ok(false);
        }
        let version = tree.current_version().id();
        let compacted = if tree.disk_space() <= MAJOR_COMPACTION_BYTES {
            tree.major_compact(INDEX_TABLE_BYTES, seqno)
        } else {
            // Every level but the last is over its target, so tombstones sink to the keys that they remove.
            let eager = Leveled::default().with_l0_threshold(1).with_level_ratio_policy(vec![1.0]);
            tree.compact(Arc::new(eager.with_table_target_size(INDEX_TABLE_BYTES)), seqno)
        };
        compacted.map_err(|error| to_io(error.into())).inspect_err(|error| self.note_failure(error))?;
        // fjall's own worker may have held the tables.
        Ok(database.active_compactions() > 0 || tree.current_version().id() != version)
    }

    fn read_checkpoint(&self) -> io::Result<Vec<u8>> {
        fs::read(self.checkpoint_path())
    }

    fn write_checkpoint(&self, bytes: &[u8]) -> io::Result<()> {
        let unfinished = self.dir.join("liveness").with_extension(UNFINISHED);
        let write =
            || fs::write(&unfinished, bytes).and_then(|()| fs::rename(&unfinished, self.checkpoint_path()));
        // The inner result: this failure is no reason to reopen the index.
        let written = self.with_index(true, |_| Ok(write()))?;
        self.measured.lock().0 = None;
        written.unwrap_or(Ok(())).inspect_err(|_| drop(fs::remove_file(&unfinished)))
    }

    fn reset_index(&self) -> io::Result<()> {
        let mut index = self.index.write();
        if matches!(*index, Index::Closed) {
            return Err(closed());
        }
        (*index, *self.failure.lock()) = (Index::Unopened, None);
        create_dir(&self.dir)?;
        File::create(self.opening_marker())?;
        ignore_not_found(fs::remove_dir_all(self.index_path()))?;
        fs::remove_file(self.opening_marker())
    }

    fn index_failure(&self) -> Option<String> {
        let failure = self.failure.lock().clone();
        failure.or_else(|| {
            let Index::Open(database, _) = &*self.index.read() else { return None };
            // fjall's worker thread exits at its first error and poisons the database. Ingestions go on without being
            // compacted, and only this call reports it.
            database.persist(PersistMode::Buffer).err().map(|_| "its compaction has failed".to_owned())
        })
    }

    fn reopen_index(&self) -> io::Result<()> {
        self.check_writable(REOPEN_BYTES)?;
        let mut index = self.index.write();
        if matches!(*index, Index::Closed) {
            return Err(closed());
        }
        // Opening starts a new worker, and removes the tables that failed writes have left behind.
        *index = Index::Unopened;
        if self.index_path().exists() {
            *index = self.open_index()?;
        }
        *self.failure.lock() = None;
        Ok(())
    }

    fn check_writable(&self, len: usize) -> io::Result<()> {
        self.check_open()?;
        create_dir(&self.dir)?;
        let path = self.dir.join("probe").with_extension(UNFINISHED);
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&vec![0; len])?;
            file.sync_all()
        });
        written.and(ignore_not_found(fs::remove_file(path)))
    }

    fn close(&self) {
        let open = std::mem::replace(&mut *self.index.write(), Index::Closed);
        drop(open);
    }
}

/// Gives a new store in `to` the message files of the one in `from`, without copying them. Both must be on one volume.
///
/// # Errors
/// I/O errors.
pub fn link_files(from: &Path, to: &Path) -> io::Result<()> {
    create_dir(to)?;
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
    let entries = match fs::read_dir(dir) {
        // An operator has deleted it; the next write creates it again.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };
    for entry in entries {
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

#[cfg(target_os = "linux")]
fn start_readahead(file: &File, extent: &Extent) {
    let len = std::num::NonZeroU64::new(extent.len as u64);
    // It is only a hint.
    let _ = rustix::fs::fadvise(file, extent.at, len, rustix::fs::Advice::WillNeed);
}

#[cfg(not(target_os = "linux"))]
fn start_readahead(_: &File, _: &Extent) {}

/// The file system commits them together, so on a disk with slow syncs they take as long as one.
fn sync_concurrently(files: &[File]) -> io::Result<()> {
    let Some((first, others)) = files.split_first() else { return Ok(()) };
    std::thread::scope(|scope| {
        let spawn = |file| std::thread::Builder::new().spawn_scoped(scope, move || File::sync_all(file));
        let threads = others.iter().map(spawn).collect::<io::Result<Vec<_>>>()?;
        first.sync_all()?;
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Ignores errors, since compactions delete files meanwhile. fjall's journal is sparse.
fn allocated_bytes(dir: &Path) -> u64 {
    let of_entry = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        found => found.map_or(0, |file| file.len().min(file.blocks() * 512)),
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(of_entry).sum()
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
