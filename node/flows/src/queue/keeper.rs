//! Looks after the files of all queues of a node: writes, syncs and removes them, and keeps within the limits.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use accounting::share_of;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use util::env;
use util::rate_limit::RateLimit;

use super::Queue;
use super::index::Size;
use super::record::Origin;

/// While messages wait in memory. One that still waits at the second poll after its arrival is written.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// While messages wait only in files.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Positions are noted, files are synced, and the newest ones removed, at every so many looks.
const SELDOM: u64 = 10;
/// How long files are synced at a time. Those that are left have their turn a second later, so that many files do not
/// take the disk from the cluster's log.
const SYNC_TIME: Duration = Duration::from_millis(250);
/// Size of a file, bytes; smaller if there is little room.
const FILE_BYTES: u64 = 8 << 20;
const FILES_MIN: u64 = 16;
/// Flows use at most this part of what would be free without them: the cluster's log needs the disk more.
const SHARE_OF_FREE: u64 = 4;
/// One flow uses at most this part of the memory.
const SHARE_OF_MEMORY: u64 = 4;
/// Beyond this, a queue leaves messages to its files.
const QUEUE_BYTES: u64 = 1 << 20;
/// What a worker takes at once, bytes.
const ROUND_BYTES: u64 = 1 << 20;
const WARN_EVERY_MS: u64 = 60_000;

/// What waiting messages of all flows may take on a node. Those that workers are sending may take as much memory again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

impl Limits {
    pub fn new(disk_bytes: u64, memory_bytes: u64) -> Self {
        Self { memory_bytes, disk_bytes }
    }
}

/// Files, and folders with new files, that are not synced yet.
pub(crate) type Unsynced = HashSet<PathBuf>;

pub(crate) struct Keeper {
    origin: Origin,
    limits: Limits,
    free_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    knows_free: AtomicBool,
    /// Of all queues: what [`Size`] has, in its order.
    used: [AtomicU64; 3],
    /// See [`Self::tenant_memory`].
    tenants: Mutex<HashMap<Box<str>, Weak<AtomicU64>>>,
    looks: AtomicU64,
    /// While the files approach their limit: half the size of the largest queue.
    endangered_bytes: AtomicU64,
    /// Queues to look at.
    listed: Mutex<Vec<Arc<Queue>>>,
    some: Notify,
    in_a_hurry: AtomicBool,
    hurry: Notify,
    /// Queues with files, by address.
    with_files: Mutex<HashMap<usize, Arc<Queue>>>,
    unsynced: Mutex<Unsynced>,
    /// The last look could not do everything, and would not at once.
    is_held_up: AtomicBool,
    is_over: AtomicBool,
    warnings: RateLimit,
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper")
            .field("origin", &self.origin)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

impl Keeper {
    /// `free_bytes`: how much the disk still has room for.
    pub fn new(origin: Origin, limits: Limits, free_bytes: Box<dyn Fn() -> u64 + Send + Sync>) -> Arc<Self> {
        Arc::new(Self {
            origin,
            limits,
            free_bytes,
            knows_free: AtomicBool::new(false),
            used: Default::default(),
            tenants: Mutex::default(),
            looks: AtomicU64::new(0),
            endangered_bytes: AtomicU64::new(u64::MAX),
            listed: Mutex::default(),
            some: Notify::new(),
            in_a_hurry: AtomicBool::new(false),
            hurry: Notify::new(),
            with_files: Mutex::default(),
            unsynced: Mutex::default(),
            is_held_up: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            warnings: RateLimit::new(WARN_EVERY_MS),
        })
    }

    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// Bytes of waiting messages in memory, and in files.
    pub fn used_bytes(&self) -> (u64, u64) {
        let Size { taken, recent, disk } = self.used();
        (taken + recent, disk)
    }

    /// Bytes of the messages in memory that no worker has taken yet.
    pub fn queued_bytes(&self) -> u64 {
        self.used().recent
    }

    fn used(&self) -> Size {
        let [taken, recent, disk] = self.used.each_ref().map(|bytes| bytes.load(Ordering::Relaxed));
        Size { taken, recent, disk }
    }

    /// The messages of a queue have another size.
    pub(super) fn account(&self, before: Size, after: Size) {
        let pairs = [(before.taken, after.taken), (before.recent, after.recent), (before.disk, after.disk)];
        for (used, (before, after)) in self.used.iter().zip(pairs) {
            if before != after {
                // Overflow wraps around, so this subtracts as well.
                used.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
            }
        }
    }

    /// A queue takes a message if it has less than this in memory. The last one may exceed it.
    pub(super) fn memory_room(&self) -> u64 {
        let is_full = self.used().recent >= self.limits.memory_bytes;
        if is_full { 0 } else { self.limits.memory_bytes / SHARE_OF_MEMORY }
    }

    /// The counter of the [queued bytes](Self::queued_bytes) that all flows of a tenant share.
    pub(super) fn tenant_memory(&self, tenant: &str) -> Arc<AtomicU64> {
        let mut tenants = self.tenants.lock();
        tenants.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            tenants.retain(|_, held| held.strong_count() > 0);
            let held = Arc::default();
            tenants.insert(tenant.into(), Arc::downgrade(&held));
            held
        })
    }

    /// Whether a tenant whose flows hold `held` in memory may add `bytes`. Its first message may have any size.
    pub(super) fn is_within_share(&self, held: u64, bytes: u64) -> bool {
        held == 0 || bytes <= share_of(self.limits.memory_bytes.saturating_sub(self.used().recent), held)
    }

    /// Messages should leave the memory at once.
    pub(super) fn is_short_of_memory(&self) -> bool {
        self.used().recent > self.limits.memory_bytes / 2
    }

    /// Whether a queue of this size would soon lose its oldest file.
    pub(super) fn is_about_to_drop(&self, disk_bytes: u64) -> bool {
        disk_bytes > self.endangered_bytes.load(Ordering::Relaxed)
    }

    /// What a worker may take at once: less and less while many targets are away.
    pub(super) fn round_bytes(&self) -> usize {
        let left = self.limits.memory_bytes.saturating_sub(self.used().taken);
        ROUND_BYTES.min(left / 16).max(1) as usize
    }

    /// What a queue should have in memory at most, besides what the worker has taken.
    pub(super) fn queue_bytes(&self) -> u64 {
        QUEUE_BYTES.min(self.limits.memory_bytes / SHARE_OF_MEMORY / 4)
    }

    pub(super) fn file_bytes(&self) -> u64 {
        FILE_BYTES.min(self.limits.disk_bytes / FILES_MIN)
    }

    /// The number of looks so far.
    pub(super) fn look(&self) -> u64 {
        self.looks.load(Ordering::Relaxed)
    }

    pub(super) fn list(&self, queue: Arc<Queue>) {
        self.listed.lock().push(queue);
        self.some.notify_one();
    }

    /// Looks at once.
    pub(super) fn hurry(&self) {
        if !self.in_a_hurry.swap(true, Ordering::Relaxed) {
            self.hurry.notify_one();
        }
    }

    /// The next look has to wait for something.
    pub(super) fn hold_up(&self) {
        self.is_held_up.store(true, Ordering::Relaxed);
    }

    pub(super) fn cannot_write(&self, path: &Path, error: &io::Error) {
        self.hold_up();
        if let Some(suppressed) = self.warnings.permit() {
            let path = path.display();
            tracing::warn!(%path, %error, suppressed, "cannot write flow buffers");
        }
    }

    /// Looks after the files until [`Self::end`], and writes all that waits then.
    pub async fn run(self: Arc<Self>) {
        loop {
            let is_over = self.is_over.load(Ordering::Relaxed);
            if self.listed.lock().is_empty() {
                if is_over {
                    return;
                }
                if self.with_files.lock().is_empty() {
                    self.some.notified().await;
                    continue;
                }
                // Others may fill the disk meanwhile.
                if timeout(IDLE_POLL_INTERVAL, self.some.notified()).await.is_ok() {
                    continue;
                }
            }
            if self.is_held_up.load(Ordering::Relaxed) {
                sleep(POLL_INTERVAL).await;
            } else if !is_over {
                // Either is fine: the time has come, or somebody cannot wait for it.
                let _ = timeout(POLL_INTERVAL, self.hurry.notified()).await;
            }
            let keeper = self.clone();
            if env::blocking(move || keeper.look_after_all(is_over)).await {
                let keeper = self.clone();
                let sync = env::blocking(move || keeper.sync(SYNC_TIME));
                if is_over {
                    sync.await;
                } else {
                    // Writing goes on meanwhile.
                    env::spawn(sync);
                }
            }
        }
    }

    /// Lets [`Self::run`] write everything and end.
    pub fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.some.notify_one();
        self.hurry.notify_one();
    }

    /// Looks at each listed queue once, and returns whether it is time to sync. `all`: writes everything. Blocks.
    /// Only one thread may do it at a time.
    pub fn look_after_all(&self, all: bool) -> bool {
        self.in_a_hurry.store(false, Ordering::Relaxed);
        self.is_held_up.store(false, Ordering::Relaxed);
        let look = self.looks.fetch_add(1, Ordering::Relaxed) + 1;
        let now_and_then = all || look.is_multiple_of(SELDOM);
        let listed = std::mem::take(&mut *self.listed.lock());
        let mut with_files = std::mem::take(&mut *self.with_files.lock());
        let (mut again, mut unsynced) = (Vec::new(), Unsynced::new());
        let is_short = self.is_short_of_memory();
        for queue in listed {
            if queue.tend(look, all || is_short, now_and_then, &mut unsynced) {
                again.push(queue.clone());
            }
            if queue.disk_bytes() > 0 {
                with_files.insert(Arc::as_ptr(&queue) as usize, queue);
            }
        }
        self.listed.lock().extend(again);
        self.unsynced.lock().extend(unsynced);
        with_files.retain(|_, queue| queue.disk_bytes() > 0);
        if is_short {
            with_files.values().for_each(|queue| queue.leave_memory());
        }
        self.keep_within_limits(&with_files);
        *self.with_files.lock() = with_files;
        now_and_then
    }

    /// What all files may have together, bytes.
    fn disk_limit(&self) -> u64 {
        let free = (self.free_bytes)();
        // Right after the start, nobody has measured it yet.
        if free == 0 && !self.knows_free.load(Ordering::Relaxed) {
            return self.limits.disk_bytes;
        }
        self.knows_free.store(true, Ordering::Relaxed);
        self.limits.disk_bytes.min(free.saturating_add(self.used().disk) / SHARE_OF_FREE)
    }

    /// Drops the oldest files of the flows that have most, until there is room.
    fn keep_within_limits(&self, with_files: &HashMap<usize, Arc<Queue>>) {
        let used = || self.used().disk;
        let limit = self.disk_limit();
        let sizes =
            with_files.values().take_while(|_| used() > limit / 8 * 7).map(|queue| queue.disk_bytes());
        self.endangered_bytes.store(sizes.max().map_or(u64::MAX, |bytes| bytes / 2), Ordering::Relaxed);
        while used() > limit {
            let largest = with_files.values().max_by_key(|queue| queue.disk_bytes());
            if !largest.is_some_and(|queue| queue.drop_oldest_file()) {
                return;
            }
        }
    }

    /// Syncs files for about as long as `time`. Blocks.
    pub fn sync(&self, time: Duration) {
        let mut unsynced = std::mem::take(&mut *self.unsynced.lock()).into_iter();
        let begun = env::now();
        while begun.elapsed() < time
            && let Some(path) = unsynced.next()
        {
            match File::open(&path).and_then(|file| file.sync_data()) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => self.cannot_write(&path, &error),
                _ => {}
            }
        }
        self.unsynced.lock().extend(unsynced);
    }
}
