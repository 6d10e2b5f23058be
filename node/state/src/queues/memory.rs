//! Queued messages, which a node keeps in memory or spills to its disk.
//!
//! Where a message is kept is not part of the replicated state. A spilled copy only saves memory: the log and
//! the snapshots hold every message durably.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use mqtt::Message;
use parking_lot::{Mutex, RwLock};

use super::is_expired;

/// Bytes that are spilled at a time.
const STORE_BYTES: u64 = 4 << 20;
/// Bytes above the memory limit that may wait to be spilled.
const OVERFULL_BYTES: u64 = 32 << 20;

/// Keeps spilled messages. Calls block.
pub trait SpillStore: Send + Sync {
    /// Stores these messages, and calls [`QueuedMessage::set_spilled`] for each that it stored.
    ///
    /// # Errors
    /// Errors of the disk. Messages that were not stored stay in memory.
    fn store(&self, queued_messages: &[Arc<QueuedMessage>]) -> io::Result<()>;

    /// Frees space that only few messages still hold; to be called now and then.
    ///
    /// # Errors
    /// As [`SpillStore::store`].
    fn tidy(&self) -> io::Result<()>;
}

/// One spilled message, whose space is freed when this is dropped.
pub trait SpilledMessage: Send + Sync {
    /// # Errors
    /// Errors of the disk, and `InvalidData` if the bytes are not what was stored.
    fn read(&self) -> io::Result<Message>;
}

/// The queued messages of one node, and how many bytes of them it holds in memory.
#[derive(Default)]
pub struct QueueMemory {
    spill_store: Option<(Arc<dyn SpillStore>, u64)>,
    held_bytes: AtomicU64,
    /// The last reading of the replicated clock.
    clock_ms: AtomicU64,
    /// Messages in queues, spilled ones included.
    messages: AtomicU64,
    /// Deliveries that full queues had no room for.
    dropped: AtomicU64,
    /// Queued or loaded while memory was above its limit.
    surplus: Mutex<Vec<Weak<QueuedMessage>>>,
}

impl std::fmt::Debug for QueueMemory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueueMemory").field("held_bytes", &self.held_bytes()).finish_non_exhaustive()
    }
}

impl QueueMemory {
    /// Keeps up to `memory_bytes` in memory and spills the rest.
    pub fn with_store(spill_store: Arc<dyn SpillStore>, memory_bytes: u64) -> Self {
        Self { spill_store: Some((spill_store, memory_bytes)), ..Self::default() }
    }

    /// How many messages are in queues; one that is in several counts once.
    pub fn messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    /// Deliveries that full queues had no room for since this node started; not replicated.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub fn can_spill(&self) -> bool {
        self.spill_store.is_some()
    }

    pub(super) fn set_clock(&self, clock_ms: u64) {
        self.clock_ms.store(clock_ms, Ordering::Relaxed);
    }

    /// Bytes of queued messages in memory.
    pub fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Bytes above the memory limit.
    pub fn surplus_bytes(&self) -> u64 {
        self.spill_store
            .as_ref()
            .map_or(0, |(_, memory_bytes)| self.held_bytes().saturating_sub(*memory_bytes))
    }

    /// Whether there is so much surplus that it should be spilled at once.
    pub fn is_overfull(&self) -> bool {
        self.surplus_bytes() >= OVERFULL_BYTES
    }

    /// Messages that exceeded the limit since the last call.
    pub fn take_surplus(&self) -> Vec<Weak<QueuedMessage>> {
        std::mem::take(&mut self.surplus.lock())
    }

    /// Spills candidates in their order until no surplus is left. Blocks.
    ///
    /// # Errors
    /// See [`SpillStore::store`].
    pub fn spill(&self, candidates: impl IntoIterator<Item = Weak<QueuedMessage>>) -> io::Result<()> {
        let Some((spill_store, _)) = &self.spill_store else { return Ok(()) };
        let mut candidates = candidates.into_iter();
        while self.surplus_bytes() > 0 {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            for queued_message in candidates.by_ref().filter_map(|queued_message| queued_message.upgrade()) {
                if queued_message.drop_copy() || !queued_message.is_in_memory() {
                    continue;
                }
                bytes += queued_message.size_bytes() as u64;
                batch.push(queued_message);
                if bytes >= STORE_BYTES || bytes >= self.surplus_bytes() {
                    break;
                }
            }
            if batch.is_empty() {
                break;
            }
            spill_store.store(&batch)?;
        }
        Ok(())
    }

    /// See [`SpillStore::tidy`].
    ///
    /// # Errors
    /// Its own.
    pub fn tidy(&self) -> io::Result<()> {
        self.spill_store.as_ref().map_or(Ok(()), |(spill_store, _)| spill_store.tidy())
    }

    fn add(&self, queued_message: &Arc<QueuedMessage>) {
        self.held_bytes.fetch_add(queued_message.size_bytes() as u64, Ordering::Relaxed);
        if self.surplus_bytes() > 0 {
            self.surplus.lock().push(Arc::downgrade(queued_message));
        }
    }

    fn subtract(&self, bytes: usize) {
        self.held_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }
}

/// A message in any number of queues.
pub struct QueuedMessage {
    queue_memory: Arc<QueueMemory>,
    size_bytes: usize,
    expires_at_ms: u64,
    /// When this node got it, by the replicated clock; after a restart, the time of its last snapshot.
    since_s: u32,
    /// It came through a shared subscription: `apply` may have to choose another member for it, by its head.
    is_shared: bool,
    location: RwLock<Location>,
}

/// In memory, spilled, or both.
struct Location {
    here: Option<Arc<Message>>,
    /// The head of a shared message that is not in memory.
    head: Option<Arc<Message>>,
    slot: Option<Arc<dyn SpilledMessage>>,
}

impl QueuedMessage {
    pub fn new(message: Arc<Message>, queue_memory: &Arc<QueueMemory>) -> Arc<Self> {
        Self::make(message, queue_memory, false)
    }

    pub(super) fn make(message: Arc<Message>, queue_memory: &Arc<QueueMemory>, is_shared: bool) -> Arc<Self> {
        let queued_message = Arc::new(Self {
            queue_memory: Arc::clone(queue_memory),
            size_bytes: message.size_bytes(),
            expires_at_ms: message.expires_at_ms,
            since_s: (queue_memory.clock_ms.load(Ordering::Relaxed) / 1_000) as u32,
            is_shared,
            location: RwLock::new(Location { here: Some(message), head: None, slot: None }),
        });
        queue_memory.messages.fetch_add(1, Ordering::Relaxed);
        queue_memory.add(&queued_message);
        queued_message
    }

    pub(super) fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// A shared message without payload and properties. Never reads the disk.
    pub fn head(&self) -> Option<Arc<Message>> {
        let location = self.location.read();
        location.here.as_ref().or(location.head.as_ref()).map(Arc::clone)
    }

    /// Counts a delivery that a full queue had no room for.
    pub(super) fn note_dropped(&self) {
        self.queue_memory.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Bytes of the message, for limits.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// How long this node has had it, whole seconds. It may be older.
    pub fn held_for_s(&self, clock_ms: u64) -> u64 {
        (clock_ms / 1_000).saturating_sub(self.since_s.into())
    }

    pub(super) fn is_expired(&self, clock_ms: u64) -> bool {
        is_expired(self.expires_at_ms, clock_ms)
    }

    /// The message, if it is in memory.
    pub fn here(&self) -> Option<Arc<Message>> {
        self.location.read().here.clone()
    }

    pub fn is_in_memory(&self) -> bool {
        self.location.read().here.is_some()
    }

    /// Reads the message from memory or disk, and leaves it there. May block.
    ///
    /// # Errors
    /// See [`SpilledMessage::read`].
    pub fn read(&self) -> io::Result<Arc<Message>> {
        let slot = match &*self.location.read() {
            Location { here: Some(message), .. } => return Ok(Arc::clone(message)),
            Location { slot, .. } => slot.clone(),
        };
        let slot =
            slot.ok_or_else(|| io::Error::other("a queued message is neither in memory nor on disk"))?;
        slot.read().map(Arc::new)
    }

    /// Loads the message into memory. May block.
    ///
    /// # Errors
    /// See [`SpilledMessage::read`].
    pub fn load(self: &Arc<Self>) -> io::Result<()> {
        let message = self.read()?;
        let mut location = self.location.write();
        if location.here.is_none() {
            location.here = Some(message);
            location.head = None;
            drop(location);
            self.queue_memory.add(self);
        }
        Ok(())
    }

    /// Notes the spilled copy, and frees the memory.
    pub fn set_spilled(&self, slot: Arc<dyn SpilledMessage>) {
        self.location.write().slot = Some(slot);
        self.drop_copy();
    }

    /// Frees the memory if there is a spilled copy; returns whether it did.
    fn drop_copy(&self) -> bool {
        let mut location = self.location.write();
        if location.slot.is_none() {
            return false;
        }
        let Some(message) = location.here.take() else { return false };
        if self.is_shared {
            location.head = Some(Arc::new(message.head()));
        }
        drop(location);
        self.queue_memory.subtract(self.size_bytes);
        true
    }
}

impl Drop for QueuedMessage {
    fn drop(&mut self) {
        self.queue_memory.messages.fetch_sub(1, Ordering::Relaxed);
        if self.location.get_mut().here.is_some() {
            self.queue_memory.subtract(self.size_bytes);
        }
    }
}

/// Compares the messages, spilled or not.
impl PartialEq for QueuedMessage {
    fn eq(&self, other: &Self) -> bool {
        matches!((self.read(), other.read()), (Ok(mine), Ok(theirs)) if mine == theirs)
    }
}

impl Eq for QueuedMessage {}

impl std::fmt::Debug for QueuedMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueuedMessage").field("size_bytes", &self.size_bytes).finish_non_exhaustive()
    }
}
