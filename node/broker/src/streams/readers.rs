//! The stream subscriptions of this node's clients, and the fan-out of new records to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mqtt::SubOptions;
use mqtt::topic::Index;
use parking_lot::Mutex;
use session::Conn;
use state::{BY_TOPIC, FeedId, Record};
use tokio::sync::Notify;

/// What a reader's inbox holds. It reads the rest from the store.
const INBOX_BYTES: usize = 64 << 10;
/// The same for the records that wait for the fan-out.
const PENDING_BYTES: usize = 16 << 20;
const RECORD_OVERHEAD: usize = 256;
/// Readers that get a record before other tasks have their turn.
const FAN_OUT_STEP: usize = 1024;

/// Consecutive records, until one is lost for lack of room.
#[derive(Default)]
pub(super) struct Inbox {
    pub records: Vec<Arc<Record>>,
    bytes: usize,
    pub has_overflowed: bool,
}

impl Inbox {
    fn push(&mut self, record: &Arc<Record>, max_bytes: usize) {
        self.has_overflowed |= self.bytes >= max_bytes;
        if !self.has_overflowed {
            self.bytes += record.message.size_bytes() + RECORD_OVERHEAD;
            self.records.push(record.clone());
        }
    }
}

/// What a reader's task shares with others.
#[derive(Default)]
pub(super) struct Mailbox {
    pub options: SubOptions,
    /// Subscription identifier; 0: none.
    pub id: u32,
    /// New records that match the filter.
    pub inbox: Inbox,
    /// The next offset, while the reader is behind.
    pub behind_at: Option<u64>,
    pub is_stopped: bool,
}

/// One subscription of one connection.
pub(super) struct Reader {
    pub conn: Arc<Conn>,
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

impl Reader {
    fn key(&self) -> Key {
        (self.conn.id(), self.whole.clone())
    }

    fn stop(&self) {
        self.mailbox.lock().is_stopped = true;
        self.wake.notify_one();
    }
}

/// The readers of one stream.
#[derive(Default)]
struct Audience {
    unfiltered: ByKey,
    filtered: Index<ByKey>,
}

impl Audience {
    fn all(&self) -> impl Iterator<Item = &Arc<Reader>> {
        self.filtered.values().chain([&self.unfiltered]).flat_map(BTreeMap::values)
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
}

impl Readers {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Returns false if the connection has this subscription already. That one then gets the new options.
    pub(super) fn insert(&self, reader: &Arc<Reader>) -> bool {
        let mut by_key = self.by_key.lock();
        if let Some(old) = by_key.get(&reader.key()) {
            let (mut mailbox, new) = (old.mailbox.lock(), reader.mailbox.lock());
            (mailbox.options, mailbox.id) = (new.options, new.id);
            old.wake.notify_one();
            return false;
        }
        by_key.insert(reader.key(), reader.clone());
        self.count.store(by_key.len(), Ordering::SeqCst);
        true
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
        self.by_key.lock().range(of(conn)).for_each(|(_, reader)| reader.wake.notify_one());
    }

    /// From now on, the reader's inbox gets the new records of this feed.
    pub(super) fn listen(&self, feed: FeedId, reader: &Arc<Reader>) {
        let mut audiences = self.audiences.lock();
        let audience = audiences.entry(feed).or_default();
        let readers = match &reader.filter {
            Some(filter) => audience.filtered.get_mut_or_insert(filter, ByKey::new),
            None => &mut audience.unfiltered,
        };
        readers.insert(reader.key(), reader.clone());
    }

    pub(super) fn stop_listening(&self, feed: FeedId, reader: &Arc<Reader>) {
        let mut audiences = self.audiences.lock();
        let Some(Audience { unfiltered, filtered }) = audiences.get_mut(&feed) else { return };
        let remove = |readers: &mut ByKey| {
            // The client may have subscribed again meanwhile.
            if readers.get(&reader.key()).is_some_and(|listed| Arc::ptr_eq(listed, reader)) {
                readers.remove(&reader.key());
            }
            readers.is_empty()
        };
        match &reader.filter {
            Some(filter) if filtered.get_mut(filter).is_some_and(remove) => drop(filtered.remove(filter)),
            Some(_) => {}
            None => _ = remove(unfiltered),
        }
        if unfiltered.is_empty() && filtered.is_empty() {
            audiences.remove(&feed);
        }
    }

    pub(super) fn of_stream(&self, feed: FeedId) -> Vec<Arc<Reader>> {
        self.audiences.lock().get(&feed).into_iter().flat_map(Audience::all).cloned().collect()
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
                for reader in self.matching(record) {
                    reader.mailbox.lock().inbox.push(record, INBOX_BYTES);
                    reader.wake.notify_one();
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

    fn matching(&self, record: &Record) -> Vec<Arc<Reader>> {
        let (audiences, mut found) = (self.audiences.lock(), Vec::new());
        for audience in record.targets.iter().filter_map(|target| audiences.get(&target.feed)) {
            found.extend(audience.unfiltered.values().cloned());
            audience
                .filtered
                .matches(&record.message.topic, |readers| found.extend(readers.values().cloned()));
        }
        found
    }
}

fn of(conn: &Conn) -> std::ops::Range<Key> {
    (conn.id(), Box::default())..(conn.id() + 1, Box::default())
}
