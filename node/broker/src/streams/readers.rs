//! The stream subscriptions of this node's clients, and their inboxes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use accounting::{Owner, Reservation};
use mqtt::SubOptions;
use mqtt::topic::Index;
use parking_lot::Mutex;
use session::Conn;
use state::{BY_TOPIC, End, FeedId, Record, Start, StreamFilter};
use tokio::sync::{Notify, Semaphore};
use util::env;

use super::fan_out::Parked;
use crate::backlog::reads::footprint;

/// What a reader's inbox holds. It reads the rest from the store.
const INBOX_BYTES: u64 = 64 << 10;
/// The same for the records that wait for the fan-out.
const PENDING_BYTES: u64 = 16 << 20;
/// Readers of one connection that the fan-out gives the same record. Its other readers fall back to the store, where
/// they wait for their owner's turn.
const COPIES_MAX: usize = 64;
/// Readers of one connection that read the store or wait for its client at a time.
const REPLAYS_MAX: usize = 64;
/// Readers that are asked for a checkpoint per interval. Each may cost a log entry.
const CHECKPOINTS_MAX: usize = 128;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Readers that are examined to find them.
const CHECKPOINT_VISITS_MAX: usize = 4096;

/// Consecutive records, until one is lost for lack of room.
#[derive(Default)]
pub(super) struct Inbox {
    pub records: Vec<Arc<Record>>,
    bytes: u64,
    /// The part of the mailbox's reservation that is for these records.
    reserved_bytes: u64,
    pub has_overflowed: bool,
    /// Unless it has overflowed, it lacks no record before this offset.
    pub complete_to: u64,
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
    /// The client has repeated its SUBSCRIBE.
    pub is_repeated: bool,
    pub wants_checkpoint: bool,
    /// See [`Audience::fanned_out`]. `None` before the reader has joined, and once it is stopped.
    fanned_out: Option<Arc<AtomicU64>>,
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
            is_repeated: false,
            wants_checkpoint: false,
            fanned_out: None,
        }
    }

    pub(super) fn take_inbox(&mut self) -> Inbox {
        self.note_fan_out();
        std::mem::take(&mut self.inbox)
    }

    /// Whether the subscription has ended or was repeated since the task's step began.
    pub(super) fn has_changed(&self) -> bool {
        self.is_stopped || self.is_repeated
    }

    /// The options and the identifier of the subscription, unless something waits for the reader's task.
    pub(super) fn subscription_if_idle(&self) -> Option<(SubOptions, u32)> {
        let has_mail = !self.inbox.records.is_empty() || self.inbox.has_overflowed || self.has_changed();
        (!has_mail).then_some((self.options, self.id))
    }

    fn note_fan_out(&mut self) {
        if let Some(fanned_out) = &self.fanned_out {
            self.inbox.complete_to = fanned_out.load(Ordering::SeqCst);
        }
    }

    /// Returns false if the inbox has overflowed. `bytes`: this reader's share of the record.
    fn push(&mut self, record: &Arc<Record>, bytes: u64) -> bool {
        if self.is_stopped {
            return true;
        }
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
    /// The number of bounded reads in progress.
    bounded: AtomicUsize,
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
    /// See [`StreamFilter::prefix`].
    pub prefix: Option<Box<str>>,
    pub start: Option<Start>,
    pub end: End,
    pub mailbox: Mutex<Mailbox>,
    /// Only the task and the fan-out lock it, before any other lock. The fan-out holds it while it delivers, so the task
    /// takes back an exact position.
    pub parked: Mutex<Option<Parked>>,
    pub wake: Notify,
}

/// A reader whose filter matches a new record.
pub(super) struct Listener {
    pub feed: FeedId,
    pub reader: Arc<Reader>,
    /// Its connection has [`COPIES_MAX`] other listeners for the record.
    pub is_surplus: bool,
}

/// A connection's number, and the [slot](StreamFilter::slot) of a filter or else the whole filter.
type Key = (u64, Box<str>);
type ByKey = BTreeMap<Key, Arc<Reader>>;
type BySerial = BTreeMap<u64, Arc<Reader>>;

impl Reader {
    fn stop(&self) {
        let mut mailbox = self.mailbox.lock();
        // The fan-out no longer tells this reader about records that it loses.
        mailbox.note_fan_out();
        (mailbox.is_stopped, mailbox.fanned_out) = (true, None);
        drop(mailbox);
        self.throttle.bounded.fetch_sub(usize::from(self.end.is_set()), Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Whether it is an unbounded `$reader`.
    pub(super) fn is_tailing(&self) -> bool {
        self.prefix.is_some() && !self.end.is_set()
    }
}

/// The readers of one stream.
#[derive(Default)]
struct Audience {
    all: BySerial,
    /// These two have the listeners. A reader that is behind costs the fan-out nothing.
    unfiltered: BySerial,
    filtered: Index<BySerial>,
    /// The fan-out is done with all records before this offset. It tells a reader how far nothing has matched.
    fanned_out: Arc<AtomicU64>,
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
    /// Records that `apply` has left to the fan-out: a million readers must not delay it.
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

    pub(super) fn occupant(&self, conn: &Conn, whole: &str) -> Option<Box<str>> {
        let key = key_of(conn, whole);
        self.by_key.lock().get(&key).map(|reader| reader.whole.clone())
    }

    pub(super) fn bounded_reads(&self, conn: &Conn) -> usize {
        throttle_of(&self.by_key.lock(), conn).map_or(0, |throttle| throttle.bounded.load(Ordering::Relaxed))
    }

    /// Adds a reader, and stops the one that it replaces. `None`: the connection has this subscription already, which
    /// gets the options of `mailbox`.
    pub(super) fn insert(
        &self,
        conn: &Arc<Conn>,
        owner: Owner,
        (whole, parsed): (&str, &StreamFilter<'_>),
        mailbox: Mailbox,
    ) -> Option<Arc<Reader>> {
        let (key, mut by_key) = (key_of(conn, whole), self.by_key.lock());
        if let Some(old) = by_key.get(&key).filter(|old| *old.whole == *whole) {
            let mut current = old.mailbox.lock();
            (current.options, current.id, current.is_repeated) = (mailbox.options, mailbox.id, true);
            old.wake.notify_one();
            return None;
        }
        let new_throttle = || {
            Arc::new(Throttle {
                replays: Semaphore::new(REPLAYS_MAX),
                has_room: Notify::new(),
                bounded: AtomicUsize::new(0),
            })
        };
        let reader = Arc::new(Reader {
            serial: self.serials.fetch_add(1, Ordering::Relaxed),
            conn: conn.clone(),
            owner,
            throttle: throttle_of(&by_key, conn).unwrap_or_else(new_throttle),
            whole: whole.into(),
            stream: parsed.name.into(),
            filter: parsed.filter.map(Arc::from),
            prefix: parsed.prefix.map(Box::from),
            start: parsed.start,
            end: parsed.end,
            mailbox: Mutex::new(mailbox),
            parked: Mutex::default(),
            wake: Notify::new(),
        });
        reader.throttle.bounded.fetch_add(usize::from(parsed.end.is_set()), Ordering::Relaxed);
        if let Some(replaced) = by_key.insert(key, reader.clone()) {
            replaced.stop();
        }
        self.count.store(by_key.len(), Ordering::SeqCst);
        Some(reader)
    }

    /// Stops one reader of the connection, or all.
    pub(super) fn remove(&self, conn: &Conn, whole: Option<&str>) {
        match whole {
            Some(whole) => {
                let key = key_of(conn, whole);
                self.remove_if(&key..=&key, |reader| *reader.whole == *whole);
            }
            None => self.remove_if(of(conn), |_| true),
        }
    }

    /// Stops this reader, and not a later one with the same filter.
    pub(super) fn finish(&self, reader: &Reader) {
        let key = key_of(&reader.conn, &reader.whole);
        self.remove_if(&key..=&key, |current| current.serial == reader.serial);
    }

    fn remove_if(&self, keys: impl std::ops::RangeBounds<Key>, condition: impl Fn(&Reader) -> bool) {
        let mut by_key = self.by_key.lock();
        by_key.extract_if(keys, |_, reader| condition(reader)).for_each(|(_, reader)| reader.stop());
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
        let fanned_out = {
            let mut audiences = self.audiences.lock();
            let audience = audiences.entry(feed).or_default();
            audience.all.insert(reader.serial, reader.clone());
            audience.fanned_out.clone()
        };
        let mut mailbox = reader.mailbox.lock();
        mailbox.fanned_out = (!mailbox.is_stopped).then_some(fanned_out);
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

    /// Waits for records to fan out.
    pub(super) async fn next_pending(&self) -> Inbox {
        self.has_pending.notified().await;
        std::mem::take(&mut *self.pending.lock())
    }

    /// Puts a record into the listener's inbox, or sends it back to the store. `bytes`: its share of the record.
    pub(super) fn enqueue(&self, listener: &Listener, record: &Arc<Record>, bytes: u64) {
        let Listener { feed, reader, is_surplus } = listener;
        let mut mailbox = reader.mailbox.lock();
        // Otherwise the task was woken already, and takes the inbox before it idles again.
        let needs_wake = mailbox.inbox.records.is_empty();
        let has_room = !is_surplus && mailbox.push(record, bytes);
        drop(mailbox);
        if !has_room {
            self.overflow(*feed, reader.clone());
        } else if needs_wake {
            reader.wake.notify_one();
        }
    }

    /// The fan-out is done with what [`Self::next_pending`] has returned.
    pub(super) fn note_fanned_out(&self, Inbox { records, has_overflowed, .. }: &Inbox) {
        if *has_overflowed {
            for reader in self.by_key.lock().values() {
                reader.mailbox.lock().inbox.has_overflowed = true;
                reader.wake.notify_one();
            }
        }
        let audiences = self.audiences.lock();
        for target in records.iter().flat_map(|record| &record.targets) {
            if let Some(audience) = audiences.get(&target.feed) {
                audience.fanned_out.store(target.at.messages + 1, Ordering::SeqCst);
            }
        }
    }

    /// Asks idle `$reader`s in turn to record how far they have read. Otherwise one whose filter rarely matches would
    /// look overtaken after a crash of its node. Never returns.
    pub(super) async fn request_checkpoints(&self) {
        let (mut ticks, mut after) = (env::ticks(CHECKPOINT_INTERVAL), Bound::<Key>::Unbounded);
        loop {
            ticks.tick().await;
            let by_key = self.by_key.lock();
            let (mut rest, mut asked) = (by_key.range((after, Bound::Unbounded)), 0);
            let mut last = None;
            for (key, reader) in rest.by_ref().take(CHECKPOINT_VISITS_MAX) {
                last = Some(key);
                let mut mailbox = reader.mailbox.lock();
                if reader.is_tailing() && mailbox.behind_at.is_none() {
                    mailbox.wants_checkpoint = true;
                    reader.wake.notify_one();
                    asked += 1;
                }
                if asked == CHECKPOINTS_MAX {
                    break;
                }
            }
            after = rest.next().and(last).cloned().map_or(Bound::Unbounded, Bound::Excluded);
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

    /// The readers that listen for the record, sorted by feed.
    pub(super) fn listeners(&self, record: &Record) -> Vec<Listener> {
        let (audiences, mut found) = (self.audiences.lock(), Vec::new());
        for feed in record.targets.iter().map(|target| target.feed) {
            let Some(audience) = audiences.get(&feed) else { continue };
            let listener =
                |reader: &Arc<Reader>| Listener { feed, reader: reader.clone(), is_surplus: false };
            let mut add = |readers: &BySerial| found.extend(readers.values().map(listener));
            add(&audience.unfiltered);
            audience.filtered.matches(record.message.topic(), add);
        }
        drop(audiences);
        found.sort_by_cached_key(|listener| listener.reader.conn.id());
        for of_conn in found.chunk_by_mut(|a, b| Arc::ptr_eq(&a.reader.conn, &b.reader.conn)) {
            of_conn.iter_mut().skip(COPIES_MAX).for_each(|listener| listener.is_surplus = true);
        }
        found.sort_by_key(|listener| listener.feed);
        found
    }
}

fn throttle_of(by_key: &ByKey, conn: &Conn) -> Option<Arc<Throttle>> {
    by_key.range(of(conn)).next().map(|(_, reader)| reader.throttle.clone())
}

fn key_of(conn: &Conn, whole: &str) -> Key {
    (conn.id(), StreamFilter::slot(whole).map_or_else(|| whole.into(), Box::from))
}

fn of(conn: &Conn) -> std::ops::Range<Key> {
    (conn.id(), Box::default())..(conn.id() + 1, Box::default())
}
