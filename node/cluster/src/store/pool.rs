//! Spare segment files: prepared in advance by a thread of their own, and recycled after use.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use parking_lot::Mutex;

use super::files::{remove_if_present, sync_dir};

/// A spare is filled with zeros in steps of this many bytes, each synced. So the log's own sync never waits for more.
const FILL_STEP: u64 = 1 << 20;
/// Linux sizes the folios of the page cache by the write that creates them, and ext4 visits every block of a folio in each
/// later write and sync. So larger writes of zeros would make every commit cost more CPU.
const FILL_WRITE_LEN: u64 = 64 << 10;

/// Spare files of one folder.
pub(super) struct Pool {
    shelf: Arc<Spares>,
    order: Option<SyncSender<()>>,
    worker: Option<JoinHandle<()>>,
}

struct Spares {
    dir: PathBuf,
    /// Bytes of each spare.
    size: u32,
    max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    free: Vec<PathBuf>,
    /// The spares that this process has filled with zeros. The others may have old records.
    zeroed: Vec<PathBuf>,
    /// How many of these a roll is waiting for.
    zeroed_wanted: usize,
    next_name: u64,
}

/// Opens or creates a file readable by its owner only.
fn open_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// How often [`fill`] syncs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syncs {
    /// For background preparation, which must not delay the syncs of the log.
    EachStep,
    /// For the write path. A disk with slow syncs takes it often, because its spares are late.
    Once,
}

/// Writes zeros over `from..to`, so that later writes there change no metadata.
pub(super) fn fill(file: &File, from: u64, to: u64, syncs: Syncs) -> io::Result<()> {
    let zeros = vec![0u8; FILL_WRITE_LEN as usize];
    let mut at = from;
    while at < to {
        let step = (to - at).min(FILL_WRITE_LEN);
        file.write_all_at(&zeros[..step as usize], at)?;
        at += step;
        if at == to || (syncs == Syncs::EachStep && (at - from).is_multiple_of(FILL_STEP)) {
            file.sync_data()?;
        }
    }
    Ok(())
}

/// Creates a file of zeros. If that fails, the file is removed, because a full disk needs the room.
fn filled(path: &Path, size: u32, syncs: Syncs) -> io::Result<File> {
    remove_if_present(path)?;
    let file = open_private(path)?;
    match fill(&file, 0, u64::from(size), syncs) {
        Ok(()) => Ok(file),
        // Report the first error.
        Err(error) => remove_if_present(path).and(Err(error)),
    }
}

impl Spares {
    fn name(&self) -> PathBuf {
        let mut state = self.state.lock();
        state.next_name += 1;
        self.dir.join(format!("spare-{:06}.log", state.next_name))
    }

    fn pop(&self) -> Option<PathBuf> {
        let mut state = self.state.lock();
        let spare = state.free.pop()?;
        state.zeroed.retain(|zeroed| *zeroed != spare);
        Some(spare)
    }

    fn prepare_spare(&self) -> io::Result<()> {
        let is_stocked =
            |state: &State| state.free.len() >= self.max.min(1) && state.zeroed.len() >= state.zeroed_wanted;
        if is_stocked(&self.state.lock()) {
            return Ok(());
        }
        let tmp = self.dir.join("spare.tmp");
        filled(&tmp, self.size, Syncs::EachStep)?.sync_all()?;
        let path = self.name();
        fs::rename(&tmp, &path)?;
        let mut state = self.state.lock();
        state.zeroed.push(path.clone());
        state.free.push(path);
        Ok(())
    }
}

impl Pool {
    /// `found`: spare files that are already in `dir`.
    pub fn new(dir: &Path, size: u32, max: usize, found: Vec<PathBuf>) -> io::Result<Self> {
        let mut state = State::default();
        for path in found {
            let number = path.file_stem().and_then(|s| s.to_str()).and_then(|s| s.strip_prefix("spare-"));
            state.next_name = state.next_name.max(number.and_then(|n| n.parse().ok()).unwrap_or(0));
            // Files of another size were made with other settings.
            if fs::metadata(&path)?.len() == u64::from(size) && state.free.len() < max {
                state.free.push(path);
            } else {
                fs::remove_file(&path)?;
            }
        }
        let shelf = Arc::new(Spares { dir: dir.to_owned(), size, max, state: Mutex::new(state) });
        let (order, orders) = sync_channel(1);
        let stocked = shelf.clone();
        let worker = std::thread::Builder::new().name("log-prepare".into()).spawn(move || {
            while orders.recv().is_ok() {
                // Not fatal: without a spare, the log creates the file itself and reports errors.
                if let Err(error) = stocked.prepare_spare() {
                    tracing::warn!(%error, "cannot prepare a spare log segment");
                }
            }
        })?;
        Ok(Self { shelf, order: Some(order), worker: Some(worker) })
    }

    /// Creates a durable file of `size` bytes at `path` that begins with `header`. Zeros follow, or old records of a
    /// recycled file.
    pub fn take(&self, path: &Path, size: u32, header: &[u8]) -> io::Result<File> {
        let spare = if size == self.shelf.size { self.shelf.pop() } else { None };
        let (file, from) = match spare {
            Some(spare) => (open_private(&spare)?, spare),
            None => {
                let tmp = path.with_extension("tmp");
                (filled(&tmp, size, Syncs::Once)?, tmp)
            }
        };
        file.write_all_at(header, 0)?;
        file.sync_all()?;
        fs::rename(&from, path)?;
        sync_dir(&self.shelf.dir)?;
        // A smaller file means that the disk is full, and the attempt would take its last free space for a moment.
        if size >= self.shelf.size {
            self.request_spare();
        }
        Ok(file)
    }

    /// Deletes the spares that may have old records. Returns whether two zeroed ones are ready, and orders one if not.
    /// One is for a roll. The other has to stay, because a start on a full disk may need to delete it.
    pub fn discard_recycled(&self) -> io::Result<bool> {
        let (recycled, is_ready) = {
            let State { free, zeroed, zeroed_wanted, .. } = &mut *self.shelf.state.lock();
            let kept = usize::from(zeroed.is_empty()).min(free.len());
            let recycled: Vec<_> = free.extract_if(kept.., |spare| !zeroed.contains(spare)).collect();
            let wanted = self.shelf.max.min(2);
            let is_ready = zeroed.len() >= wanted;
            *zeroed_wanted = if is_ready { 0 } else { wanted };
            (recycled, is_ready)
        };
        for (i, spare) in recycled.iter().enumerate() {
            // The next attempt has to find those that are left.
            remove_if_present(spare)
                .inspect_err(|_| self.shelf.state.lock().free.extend_from_slice(&recycled[i..]))?;
        }
        if !is_ready {
            self.request_spare();
        }
        Ok(is_ready)
    }

    /// Deletes a segment that is not needed any more, or keeps it as a spare if it `is_reusable`.
    pub fn give_back(&self, path: &Path, size: u32, is_reusable: bool) -> io::Result<()> {
        let wanted = size == self.shelf.size && self.shelf.state.lock().free.len() < self.shelf.max;
        if !is_reusable || !wanted {
            return fs::remove_file(path);
        }
        let name = self.shelf.name();
        fs::rename(path, &name)?;
        self.shelf.state.lock().free.push(name);
        Ok(())
    }

    fn request_spare(&self) {
        if let Some(order) = &self.order {
            match order.try_send(()) {
                // Full: one is being made. Disconnected: the worker has died, and files are made when needed.
                Ok(()) | Err(TrySendError::Full(()) | TrySendError::Disconnected(())) => {}
            }
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.order = None;
        if let Some(worker) = self.worker.take() {
            // Its only failure is a panic, which the panic hook has reported.
            let _ = worker.join();
        }
    }
}
