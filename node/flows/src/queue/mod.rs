//! Messages that wait on the node that they were published on: in memory at first, and in files if the target does not
//! take them at once.
//!
//! `index.rs` knows where each message is. `keeper.rs` alone writes and removes files, for all queues of the node.

mod files;
mod index;
mod keeper;
mod record;
mod tenant_shares;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use util::env;

pub use keeper::Limits;
pub(crate) use keeper::{Keeper, Unsynced};
pub(crate) use record::Origin;

use super::counters::Counters;
use super::{Amount, Waiting, WorkerQueue};
use index::{Next, QueueIndex};
use tenant_shares::TenantShares;

/// Why messages are dropped.
const MEMORY_FULL: &str = "the node's in-memory flow buffer is full because the disk cannot keep up";
const DISK_FULL: &str = "the node's flow buffer on disk is full";
const UNREADABLE: &str = "flow buffer files are corrupt";

/// Pause before a file that cannot be read is tried again.
const READ_PAUSE: Duration = Duration::from_secs(1);
/// After so many attempts, the rest of the file is given up.
const READ_ATTEMPTS: u32 = 30;

#[derive(Debug)]
struct Inner {
    index: QueueIndex,
    tenants: TenantShares,
    /// What an earlier process has left is known. The worker gets messages, and the keeper writes them.
    is_open: bool,
    /// The keeper will look at this queue.
    is_listed: bool,
    is_removed: bool,
}

/// The messages of one flow.
#[derive(Debug)]
pub(crate) struct Queue {
    folder: PathBuf,
    keeper: Arc<Keeper>,
    counters: Arc<Counters>,
    /// See [`Keeper::tenant_memory`]. `None`: the flow belongs to no tenant.
    tenant_memory: Option<Arc<AtomicU64>>,
    inner: Mutex<Inner>,
    /// Tells the worker of new messages.
    some: Notify,
    /// The folder of a removed flow is gone.
    is_gone: AtomicBool,
    gone: Notify,
}

impl Queue {
    /// A queue without files, if `has_files` is not set. Otherwise it has to be [opened](Self::open).
    pub fn new(
        folder: PathBuf,
        has_files: bool,
        tenant: Option<&str>,
        keeper: Arc<Keeper>,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        let index = QueueIndex::new(keeper.queue_bytes());
        let inner = Inner {
            index,
            tenants: TenantShares::default(),
            is_open: !has_files,
            is_listed: false,
            is_removed: false,
        };
        let (some, gone) = (Notify::new(), Notify::new());
        let is_gone = AtomicBool::new(false);
        let tenant_memory = tenant.map(|tenant| keeper.tenant_memory(tenant));
        Arc::new(Self {
            folder,
            keeper,
            counters,
            tenant_memory,
            inner: Mutex::new(inner),
            some,
            is_gone,
            gone,
        })
    }

    /// Finds what an earlier process has left. Blocks. New messages are taken meanwhile.
    pub fn open(self: &Arc<Self>) {
        let found = files::scan(&self.folder).unwrap_or_else(|error| {
            let path = self.folder.display();
            tracing::warn!(%path, %error, "cannot read a flow buffer");
            index::Found::default()
        });
        if found.lost > 0 {
            self.counters.dropped(found.lost, UNREADABLE);
        }
        self.with(|inner| {
            if !inner.is_removed {
                inner.index.begin(found);
                inner.is_open = true;
            }
        });
        self.some.notify_one();
        self.list();
    }

    /// Changes the index, and what the node has in memory and in files with it.
    fn with<R>(&self, change: impl FnOnce(&mut Inner) -> R) -> R {
        let mut inner = self.inner.lock();
        let before = inner.index.size;
        let result = change(&mut inner);
        self.keeper.account(before, inner.index.size);
        if let Some(held) = &self.tenant_memory {
            // Overflow wraps around, so this subtracts as well.
            held.fetch_add(inner.index.size.recent.wrapping_sub(before.recent), Ordering::Relaxed);
        }
        result
    }

    /// Appends a message, which is dropped if there is no room. Never waits.
    pub fn push(self: &Arc<Self>, waiting: Waiting) {
        let (look, room) = (self.keeper.look(), self.keeper.memory_room());
        let pushed = self.with(|inner| {
            if inner.is_removed {
                return Ok((true, false));
            }
            let tenant = waiting.arrival.tenant();
            inner.tenants.retain(inner.index.len());
            if let Some(tenant) = tenant
                && (inner.index.size.recent >= room / 8 * 7
                    || self.keeper.is_about_to_drop(inner.index.size.disk))
                && inner.tenants.exceeds_share(tenant, inner.index.len())
            {
                return Err(format!(
                    "the node's flow buffer is almost full, and tenant {tenant:?} exceeds its share"
                )
                .into());
            }
            let exceeds_share = |held: &Arc<AtomicU64>| {
                !self
                    .keeper
                    .is_within_share(held.load(Ordering::Relaxed), waiting.arrival.size_bytes() as u64)
            };
            if inner.index.size.recent >= room || self.tenant_memory.as_ref().is_some_and(exceeds_share) {
                return Err(Cow::Borrowed(MEMORY_FULL));
            }
            inner.tenants.add(&waiting.arrival, self.keeper.file_bytes());
            inner.index.push(waiting, look);
            Ok((std::mem::replace(&mut inner.is_listed, true), inner.index.is_large()))
        });
        let (was_listed, is_large) = match pushed {
            Ok(pushed) => pushed,
            Err(why) => return self.counters.dropped(1, &why),
        };
        self.some.notify_one();
        if !was_listed {
            self.keeper.list(self.clone());
        }
        if is_large || self.keeper.is_short_of_memory() {
            self.keeper.hurry();
        }
    }

    /// Stops charging the names of removed tenants. `retired_ms` locks the state, so it runs without this queue's lock.
    pub fn retire_tenants(&self, retired_ms: impl Fn(&str) -> u64) {
        let tenants = self.inner.lock().tenants.since_ms.clone();
        for (tenant, _) in tenants.iter().filter(|(tenant, since_ms)| **since_ms < retired_ms(tenant)) {
            self.inner.lock().tenants.retire(tenant);
        }
    }

    /// Has the keeper look at this queue.
    fn list(self: &Arc<Self>) {
        let was_listed = std::mem::replace(&mut self.inner.lock().is_listed, true);
        if !was_listed {
            self.keeper.list(self.clone());
        }
    }

    pub fn amount(&self) -> Amount {
        let index = &self.inner.lock().index;
        Amount { messages: index.len(), bytes: index.size_bytes(), oldest_at_ms: index.oldest_at_ms() }
    }

    fn disk_bytes(&self) -> u64 {
        self.inner.lock().index.size.disk
    }

    async fn take(&self, max: usize) -> Vec<Waiting> {
        let mut attempts = 0;
        loop {
            let bytes = self.keeper.round_bytes();
            let next =
                self.with(|inner| if inner.is_open { inner.index.take(max, bytes) } else { Next::Nothing });
            let read = match next {
                Next::Messages(messages) => return messages,
                Next::Nothing => {
                    self.some.notified().await;
                    continue;
                }
                Next::Read(read) => read,
            };
            let folder = self.folder.clone();
            let chunk = match env::blocking(move || files::read(&folder, &read)).await {
                Ok(chunk) => chunk,
                Err(error) if attempts < READ_ATTEMPTS => {
                    attempts += 1;
                    self.counters.trouble(&format!("cannot read buffered messages: {error}"));
                    tokio::time::sleep(READ_PAUSE).await;
                    continue;
                }
                Err(_) => {
                    files::Chunk { messages: Vec::new(), next: read.from, ends_early: true, skips_one: false }
                }
            };
            attempts = 0;
            let took = self.with(|inner| if inner.is_open { inner.index.took(&read, chunk) } else { None });
            let Some((messages, lost)) = took else { continue };
            if lost > 0 {
                let path = self.folder.display();
                tracing::warn!(%path, lost, "flow buffer is corrupt");
                self.counters.dropped(lost, UNREADABLE);
            }
            if !messages.is_empty() {
                return messages;
            }
        }
    }

    fn finish(self: &Arc<Self>, count: usize) {
        let has_files = self.with(|inner| {
            inner.index.done(count);
            inner.index.size.disk > 0
        });
        if has_files {
            self.list();
        }
    }

    /// Writes what has waited for some time, or all; removes files that are done, now and then the newest too. Returns
    /// whether the keeper has to look again. Blocks; only the keeper calls it.
    fn tend(&self, look: u64, all: bool, now_and_then: bool, unsynced: &mut Unsynced) -> bool {
        if self.inner.lock().is_removed {
            self.remove_folder();
            return false;
        }
        if !self.inner.lock().is_open {
            self.keeper.hold_up();
            return true;
        }
        let file_bytes = self.keeper.file_bytes();
        while let Some(write) = self.with(|inner| inner.index.unwritten(look, all, file_bytes)) {
            let (number, offset) = (write.number, write.offset);
            match files::append(&self.folder, number, offset, self.keeper.origin(), &write.messages) {
                Ok(bytes) => self.with(|inner| {
                    // The flow may have been removed meanwhile.
                    if inner.is_open {
                        inner.index.wrote(&write, bytes);
                    }
                }),
                Err(error) => {
                    self.keeper.cannot_write(&self.folder, &error);
                    self.counters.trouble(&format!("cannot write buffered messages to disk: {error}"));
                    return true;
                }
            }
            unsynced.insert(files::path_of(&self.folder, number));
            if offset == 0 {
                unsynced.insert(self.folder.clone());
            }
        }
        let finished = self.with(|inner| inner.index.take_finished(now_and_then));
        let mut result = finished.iter().try_for_each(|number| self.remove_file(*number));
        let position = if now_and_then { self.inner.lock().index.take_position() } else { None };
        result = result.and(match position {
            Some(Some(position)) => files::write_position(&self.folder, position),
            Some(None) => files::remove_position(&self.folder),
            None => Ok(()),
        });
        if let Err(error) = result {
            self.keeper.cannot_write(&self.folder, &error);
        }
        let mut inner = self.inner.lock();
        inner.is_listed = inner.is_removed || inner.index.needs_care();
        inner.is_listed
    }

    fn remove_file(&self, number: u64) -> std::io::Result<()> {
        files::remove_if_present(&files::path_of(&self.folder, number))
    }

    /// Frees the memory of messages that are in files.
    fn leave_memory(&self) {
        self.with(|inner| inner.index.leave_memory(0));
    }

    /// Makes room on the disk. Returns whether there was a file to drop. Blocks; only the keeper calls it.
    fn drop_oldest_file(&self) -> bool {
        let Some((number, lost)) = self.with(|inner| inner.index.drop_oldest()) else { return false };
        if let Err(error) = self.remove_file(number) {
            self.keeper.cannot_write(&self.folder, &error);
        }
        if lost > 0 {
            self.counters.dropped(lost, DISK_FULL);
        }
        true
    }

    /// Forgets all messages, and has the keeper remove the folder.
    pub fn remove(self: &Arc<Self>) {
        self.with(|inner| {
            inner.index = QueueIndex::new(0);
            (inner.is_open, inner.is_removed) = (false, true);
        });
        self.list();
    }

    fn remove_folder(&self) {
        match std::fs::remove_dir_all(&self.folder) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                self.keeper.cannot_write(&self.folder, &error);
            }
            _ => {}
        }
        self.is_gone.store(true, Ordering::Release);
        self.gone.notify_one();
    }

    pub fn is_gone(&self) -> bool {
        self.is_gone.load(Ordering::Acquire)
    }

    /// Waits until the folder of a removed queue is gone; one caller at most.
    pub async fn gone(&self) {
        self.gone.notified().await;
    }
}

/// The worker's end of a queue.
pub(crate) struct Reader {
    queue: Arc<Queue>,
    /// Survives the worker's interruptions, each of which would otherwise waste a read of a file.
    taking: Option<BoxFuture<'static, Vec<Waiting>>>,
}

impl Reader {
    pub fn new(queue: Arc<Queue>) -> Self {
        Self { queue, taking: None }
    }
}

impl WorkerQueue for Reader {
    /// The keeper bounds the bytes.
    fn next(&mut self, max: usize, _: usize) -> BoxFuture<'_, Option<Vec<Waiting>>> {
        Box::pin(async move {
            let queue = self.queue.clone();
            let messages =
                self.taking.get_or_insert_with(|| Box::pin(async move { queue.take(max).await })).await;
            self.taking = None;
            Some(messages)
        })
    }

    fn prefetch(&mut self, max: usize, max_bytes: usize) {
        // The first poll starts the read of a file.
        if self.taking.is_none()
            && self.queue.disk_bytes() > 0
            && let Some(messages) = self.next(max, max_bytes).now_or_never().flatten()
        {
            self.taking = Some(Box::pin(std::future::ready(messages)));
        }
    }

    fn done(&mut self, count: usize) -> BoxFuture<'_, ()> {
        self.queue.finish(count);
        Box::pin(std::future::ready(()))
    }
}
