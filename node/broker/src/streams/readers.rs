//! The stream subscriptions of this node's clients, and the fan-out of new records to them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use accounting::{Owner, Reservation};
use mqtt::SubOptions;
use mqtt::topic::Index;
use parking_lot::Mutex;
use session::Conn;
use state::{BY_TOPIC, FeedId, Record, StreamFilter};
use tokio::sync::{Notify, Semaphore};

use crate::backlog::reads::footprint;

/// What a reader's inbox holds. It reads the rest from the store.
const INBOX_BYTES: u64 = 64 << 10;
/// The same for the records that wait for the fan-out.
const PENDING_BYTES: u64 = 16 << 20;
/// Readers that get a record before other tasks have their turn.
const FAN_OUT_STEP: usize = 1024;
/// Readers of one connection that the fan-out gives the same record. Its other readers fall back to the store, where
/// they wait for their owner's turn.
const COPIES_MAX: usize = 64;
/// Readers of one connection that read the store or wait for its client at a time.
const REPLAYS_MAX: usize = 64;

/// Consecutive records, until one is lost for lack of room.
#[derive(Default)]
pub(super) struct Inbox {
    pub records: Vec<Arc<Record>>,
    bytes: u64,
    /// The part of the mailbox's reservation that is for these records.
    reserved_bytes: u64,
    pub has_overflowed: bool,
}

impl Inbox {
    fn push(&mut self, record: &Arc<Record>, max_bytes: u64) {
        self.has_overflowed |= self.bytes >= max_bytes;
        if !self.has_overflowed {
            self.bytes += footprint(&record.message);
            self.records.push(record.clone());
        }
    }
}

/// What a reader's task shares with others.
pub(super) struct Mailbox {
    pub options: SubOptions,
    /// Subscription identifier; 0: none.
    pub id: u32,
    /// New records that match the filter.
    pub inbox: Inbox,
    /// For the inbox, and for the records that the task has taken from it.
    memory: Reservation,
    /// For the reader itself and its task.
    pub footprint: Option<Reservation>,
    /// The next offset, while the reader is behind.
    pub behind_at: Option<u64>,
    pub is_stopped: bool,
}

impl Mailbox {
    pub(super) fn new(options: SubOptions, id: u32, memory: Reservation) -> Self {
        Self {
            options,
            id,
            inbox: Inbox::default(),
            memory,
            footprint: None,
            behind_at: None,
            is_stopped: false,
        }
    }

    /// Returns false if the inbox has overflowed. `bytes`: this reader's share of the record.
    fn push(&mut self, record: &Arc<Record>, bytes: u64) -> bool {
        match self.memory.try_grow(bytes) {
            Ok(()) => self.inbox.reserved_bytes += bytes,
            Err(_) => self.inbox.has_overflowed = true,
        }
        self.inbox.push(record, INBOX_BYTES);
        !self.inbox.has_overflowed
    }

    /// The task has dropped the records that it took from the inbox.
    pub(super) fn release_taken(&mut self) {
        self.memory.resize(self.inbox.reserved_bytes);
    }
}

/// What the readers of one connection share. However many they are, only a few poll, or are woken by its client.
pub(super) struct Throttle {
    /// A reader that is behind holds a permit for each step, and for the pause after it.
    pub replays: Semaphore,
    pub has_room: Notify,
}

/// One subscription of one connection.
pub(super) struct Reader {
    /// Tells it from a later subscription with the same filter.
    pub serial: u64,
    pub conn: Arc<Conn>,
    pub owner: Owner,
    pub throttle: Arc<Throttle>,
    /// The filter as subscribed.
    pub whole: Box<str>,
    pub stream: Box<str>,
    pub filter: Option<Arc<str>>,
    pub mailbox: Mutex<Mailbox>,
    pub wake: Notify,
}

/// A connection's number, and a whole filter.
type Key = (u64, Box<str>);
type ByKey = BTreeMap<Key, Arc<Reader>>;
type BySerial = BTreeMap<u64, Arc<Reader>>;

impl Reader {
    fn stop(&self) {
        self.mailbox.lock().is_stopped = true;
        self.wake.notify_one();
    }
}

/// The readers of one stream.
#[derive(Default)]
struct Audience {
    all: BySerial,
    /// These two have the listeners. A reader that is behind costs the fan-out nothing.
    unfiltered: BySerial,
    filtered: Index<BySerial>,
}

impl Audience {
    fn stop_listening(&mut self, reader: &Reader) {
        let remove = |readers: &mut BySerial| {
            readers.remove(&reader.serial);
            readers.is_empty()
        };
        match &reader.filter {
            Some(filter) if self.filtered.get_mut(filter).is_some_and(remove) => {
                drop(self.filtered.remove(filter))
            }
            Some(_) => {}
            None => _ = remove(&mut self.unfiltered),
        }
    }
}

#[derive(Default)]
pub(super) struct Readers {
    by_key: Mutex<ByKey>,
    /// The length of `by_key`, which spares other connections its lock.
    count: AtomicUsize,
    audiences: Mutex<BTreeMap<FeedId, Audience>>,
    /// Records that `apply` has left to [`Self::fan_out`]: a million readers must not delay it.
    pending: Mutex<Inbox>,
    has_pending: Notify,
    /// Readers that the fan-out has sent back to the store, and that have yet to be woken.
    overflowed: Mutex<VecDeque<Arc<Reader>>>,
    has_overflowed: Notify,
    serials: AtomicU64,
}

impl Readers {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    pub(super) fn has_more_than(&self, conn: &Conn, count: usize) -> bool {
        self.by_key.lock().range(of(conn)).nth(count).is_some()
    }

    /// Adds a reader. `None`: the connection has this subscription already, which gets the options of `mailbox`.
    pub(super) fn insert(
        &self,
        conn: &Arc<Conn>,
        owner: Owner,
        (whole, parsed): (&str, &StreamFilter<'_>),
        mailbox: Mailbox,
    ) -> Option<Arc<Reader>> {
        let (mut by_key, key) = (self.by_key.lock(), (conn.id(), whole.into()));
        if let Some(old) = by_key.get(&key) {
            let mut current = old.mailbox.lock();
            (current.options, current.id) = (mailbox.options, mailbox.id);
            old.wake.notify_one();
            return None;
        }
        let new_throttle =
            || Arc::new(Throttle { replays: Semaphore::new(REPLAYS_MAX), has_room: Notify::new() });
        let reader = Arc::new(Reader {
            serial: self.serials.fetch_add(1, Ordering::Relaxed),
            conn: conn.clone(),
            owner,
            throttle: throttle_of(&by_key, conn).unwrap_or_else(new_throttle),
            whole: whole.into(),
            stream: parsed.name.into(),
            filter: parsed.filter.map(Arc::from),
            mailbox: Mutex::new(mailbox),
            wake: Notify::new(),
        });
        by_key.insert(key, reader.clone());
        self.count.store(by_key.len(), Ordering::SeqCst);
        Some(reader)
    }

    /// Stops one reader of the connection, or all.
    pub(super) fn remove(&self, conn: &Conn, whole: Option<&str>) {
        let mut by_key = self.by_key.lock();
        match whole {
            Some(whole) => by_key.remove(&(conn.id(), whole.into())).iter().for_each(|reader| reader.stop()),
            None => by_key.extract_if(of(conn), |_, _| true).for_each(|(_, reader)| reader.stop()),
        }
        self.count.store(by_key.len(), Ordering::SeqCst);
    }

    /// The connection has room again.
    pub(super) fn wake(&self, conn: &Conn) {
        let throttle = throttle_of(&self.by_key.lock(), conn);
        if let Some(throttle) = throttle {
            throttle.has_room.notify_waiters();
        }
    }

    /// Lists the reader as one of this feed.
    pub(super) fn join(&self, feed: FeedId, reader: &Arc<Reader>) {
        self.audiences.lock().entry(feed).or_default().all.insert(reader.serial, reader.clone());
    }

    pub(super) fn leave(&self, feed: FeedId, reader: &Reader) {
        let mut audiences = self.audiences.lock();
        let Some(audience) = audiences.get_mut(&feed) else { return };
        audience.stop_listening(reader);
        audience.all.remove(&reader.serial);
        if audience.all.is_empty() {
            audiences.remove(&feed);
        }
    }

    /// From now on, the reader's inbox gets the new records of this feed, until it overflows. Returns whether the reader
    /// was listening already.
    pub(super) fn listen(&self, feed: FeedId, reader: &Arc<Reader>) -> bool {
        let mut audiences = self.audiences.lock();
        let audience = audiences.entry(feed).or_default();
        let readers = match &reader.filter {
            Some(filter) => audience.filtered.get_mut_or_insert(filter, BySerial::new),
            None => &mut audience.unfiltered,
        };
        readers.insert(reader.serial, reader.clone()).is_some()
    }

    pub(super) fn stop_listening(&self, feed: FeedId, reader: &Reader) {
        if let Some(audience) = self.audiences.lock().get_mut(&feed) {
            audience.stop_listening(reader);
        }
    }

    pub(super) fn of_stream(&self, feed: FeedId) -> Vec<Arc<Reader>> {
        self.audiences
            .lock()
            .get(&feed)
            .into_iter()
            .flat_map(|audience| audience.all.values())
            .cloned()
            .collect()
    }

    /// Call this for each new record, in order, once the state has it.
    pub(super) fn appended(&self, record: &Arc<Record>) {
        if !self.is_empty() && record.targets.iter().any(|target| target.feed & BY_TOPIC != 0) {
            self.pending.lock().push(record, PENDING_BYTES);
            self.has_pending.notify_one();
        }
    }

    /// Puts new records into the inboxes of their readers. Never returns.
    pub(super) async fn fan_out(&self) {
        loop {
            self.has_pending.notified().await;
            let Inbox { records, has_overflowed, .. } = std::mem::take(&mut *self.pending.lock());
            let mut served = 0;
            for record in &records {
                let listeners = self.listeners(record);
                // The inboxes share the record, so each is charged a part of it.
                let bytes =
                    footprint(&record.message) / listeners.len().max(1) as u64 + size_of_val(record) as u64;
                let (mut previous, mut copies) = (None, 0);
                for (conn, feed, reader) in listeners {
                    copies = if previous.replace(conn) == Some(conn) { copies + 1 } else { 1 };
                    if copies <= COPIES_MAX && reader.mailbox.lock().push(record, bytes) {
                        reader.wake.notify_one();
                    } else {
                        self.overflow(feed, reader);
                    }
                    served += 1;
                    if served % FAN_OUT_STEP == 0 {
                        tokio::task::yield_now().await;
                    }
                }
            }
            if has_overflowed {
                for reader in self.by_key.lock().values() {
                    reader.mailbox.lock().inbox.has_overflowed = true;
                    reader.wake.notify_one();
                }
            }
        }
    }

    /// Sends a reader back to the store.
    fn overflow(&self, feed: FeedId, reader: Arc<Reader>) {
        // In this order, or the reader could take the flag, find itself still listening, and go live.
        self.stop_listening(feed, &reader);
        reader.mailbox.lock().inbox.has_overflowed = true;
        self.overflowed.lock().push_back(reader);
        self.has_overflowed.notify_one();
    }

    /// Wakes overflowed readers a few at a time, so that the fan-out does not wait for their tasks. Never returns.
    pub(super) async fn wake_overflowed(&self) {
        loop {
            self.has_overflowed.notified().await;
            for woken in 1.. {
                let Some(reader) = self.overflowed.lock().pop_front() else { break };
                reader.wake.notify_one();
                if woken % REPLAYS_MAX == 0 {
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// The readers that listen for the record, sorted by their connection's number.
    fn listeners(&self, record: &Record) -> Vec<(u64, FeedId, Arc<Reader>)> {
        let (audiences, mut found) = (self.audiences.lock(), Vec::new());
        for feed in record.targets.iter().map(|target| target.feed) {
            let Some(audience) = audiences.get(&feed) else { continue };
            let mut add = |readers: &BySerial| {
                found.extend(readers.values().map(|reader| (reader.conn.id(), feed, reader.clone())));
            };
            add(&audience.unfiltered);
            audience.filtered.matches(&record.message.topic, add);
        }
        drop(audiences);
        found.sort_by_key(|(conn, ..)| *conn);
        found
    }
}

fn throttle_of(by_key: &ByKey, conn: &Conn) -> Option<Arc<Throttle>> {
    by_key.range(of(conn)).next().map(|(_, reader)| reader.throttle.clone())
}

fn of(conn: &Conn) -> std::ops::Range<Key> {
    (conn.id(), Box::default())..(conn.id() + 1, Box::default())
}
