//! The interface through which nodes copy each other's login caches. `server` has the transport.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use aws_lc_rs::hmac;
use mqtt::Tenant;
use util::env::{self, Instant};

/// A cache's memory bound until [`SharedCache::maintain`] sets one, and on a node without a memory limit.
pub const CACHE_DEFAULT_BYTES: usize = 64 << 20;
/// A peer that falls further behind than this many insertions rescans the cache.
const JOURNAL_KEYS_MAX: usize = 32_768;
/// These bound the time for which a page holds the cache's lock. A journal key costs a lookup, a scanned one does not.
const PAGE_JOURNAL_KEYS_MAX: usize = 1_024;
const PAGE_SCANNED_KEYS_MAX: usize = 4_096;
/// A page ends with the entry that reaches this size.
const PAGE_BYTES: usize = 128 << 10;

/// What a cache needs in order to be shared: a key that all nodes have, and a way to wake the peers' requests.
#[derive(Clone)]
pub struct CacheContext {
    key: hmac::Key,
    on_insert: Arc<dyn Fn() + Send + Sync>,
    /// Verdicts from before this instant are not imported.
    pub not_before: Option<Instant>,
    /// False: entries are neither sent to peers nor fetched from them.
    pub is_shared: bool,
    /// When a tenant of this name was last removed, as a Unix time; 0: never; the maximum while there is none.
    /// Earlier verdicts were about the removed tenant.
    pub tenant_retired_ms: Arc<dyn Fn(&Tenant) -> u64 + Send + Sync>,
}

impl CacheContext {
    /// `on_insert` is called when this node has verified a login, and must not block.
    pub fn new(cluster_secret: &[u8], on_insert: impl Fn() + Send + Sync + 'static) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, cluster_secret);
        Self {
            key,
            on_insert: Arc::new(on_insert),
            not_before: None,
            is_shared: true,
            tenant_retired_ms: Arc::new(|_| 0),
        }
    }

    /// The context of one cache. Nodes share entries only if they pass the same `kind` and `settings`. A change to the
    /// encoding or meaning of the entries needs a new `kind`.
    #[must_use]
    pub fn derive<'a>(&self, kind: &'a str, settings: impl IntoIterator<Item = Option<&'a [u8]>>) -> Self {
        let head = [Some(b"login cache".as_slice()), Some(kind.as_bytes())];
        let key = self.sign(head.into_iter().chain(settings));
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, key.as_ref()), ..self.clone() }
    }

    /// Identifies the cache to peers.
    pub fn id(&self) -> u128 {
        self.tag([])
    }

    /// A keyed hash. It is fast, so the tag of a password must never be persisted or logged.
    pub fn tag<'a>(&self, fields: impl IntoIterator<Item = Option<&'a [u8]>>) -> u128 {
        let mut tag = [0; 16];
        tag.copy_from_slice(&self.sign(fields).as_ref()[..16]);
        u128::from_le_bytes(tag)
    }

    pub fn notify_peers(&self) {
        if self.is_shared {
            (self.on_insert)();
        }
    }

    fn sign<'a>(&self, fields: impl IntoIterator<Item = Option<&'a [u8]>>) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.key);
        for field in fields {
            // With the lengths, no bytes can move from one field to the next.
            context.update(&field.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
            context.update(field.unwrap_or_default());
        }
        context.sign()
    }
}

/// A cache of verified logins that peers may copy.
pub trait SharedCache: Send + Sync + 'static {
    /// See [`CacheContext::id`].
    fn id(&self) -> u128;

    /// See [`CacheContext::is_shared`].
    fn is_shared(&self) -> bool;

    /// The entries after `cursor`, and the cursor for the next page. TTLs count from `received_at`, when the request
    /// arrived.
    fn export(&self, cursor: CacheCursor, received_at: Instant) -> (Vec<u8>, CacheCursor);

    /// Adds a peer's page. TTLs count from `sent_at`, when the request was sent, so no delay can extend them.
    fn import(&self, page: &[u8], sent_at: Instant);

    /// Sets the memory bound, and does a bounded amount of eviction.
    fn maintain(&self, max_bytes: usize);

    fn stats(&self) -> CacheStats;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Cached successful logins.
    pub entries: usize,
    /// Estimated memory.
    pub bytes: usize,
    /// Entries that came from peers, since the cache was created.
    pub imported: u64,
}

/// How much of a peer's cache has been copied. The default requests all of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheCursor {
    /// The journal that `position` refers to; 0: none.
    pub journal: u64,
    pub position: u64,
    /// The next key of a full scan that is in progress.
    pub scan_from: Option<u128>,
}

/// The keys of the latest entries that this node verified itself. Imported entries reach peers only in full scans, so
/// they do not echo.
pub struct Journal<K> {
    id: u64,
    /// The position of the first key.
    start: u64,
    keys: VecDeque<K>,
}

impl<K> Default for Journal<K> {
    fn default() -> Self {
        Self { id: env::random_u64() | 1, start: 0, keys: VecDeque::new() }
    }
}

impl<K: Copy + Ord + Into<u128> + TryFrom<u128>> Journal<K> {
    pub fn push(&mut self, key: K) {
        if self.keys.len() == JOURNAL_KEYS_MAX {
            self.keys.pop_front();
            self.start += 1;
        }
        self.keys.push_back(key);
    }

    pub fn memory_bytes(&self) -> usize {
        self.keys.capacity() * size_of::<K>()
    }

    /// Encodes the next page of `entries`: first what the journal has after `cursor`, then part of the scan.
    pub fn page<V>(
        &self,
        entries: &BTreeMap<K, V>,
        cursor: CacheCursor,
        encode: impl Fn(K, &V, &mut Vec<u8>),
    ) -> (Vec<u8>, CacheCursor) {
        let end = self.start + self.keys.len() as u64;
        // After a restart of this node, the peer lacks only what the new journal has.
        let position = if cursor.journal == self.id { cursor.position } else { 0 };
        let mut next = CacheCursor { journal: self.id, position, ..cursor };
        if cursor.journal == 0 || !(self.start..=end).contains(&position) {
            next.position = end;
            // A scan is not restarted, or it might never finish under overload.
            next.scan_from = cursor.scan_from.or(Some(0));
        }
        let mut page = Vec::new();
        for key in self.keys.range((next.position - self.start) as usize..).take(PAGE_JOURNAL_KEYS_MAX) {
            if page.len() >= PAGE_BYTES {
                break;
            }
            if let Some(value) = entries.get(key) {
                encode(*key, value, &mut page);
            }
            next.position += 1;
        }
        if let Some(from) = next.scan_from.take().and_then(|from| K::try_from(from).ok()) {
            for (count, (key, value)) in entries.range(from..).enumerate() {
                if count == PAGE_SCANNED_KEYS_MAX || page.len() >= PAGE_BYTES {
                    next.scan_from = Some((*key).into());
                    break;
                }
                encode(*key, value, &mut page);
            }
        }
        (page, next)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[derive(Default)]
    struct Source(Journal<u64>, BTreeMap<u64, ()>);

    impl Source {
        fn verify(&mut self, keys: std::ops::Range<u64>) {
            for key in keys {
                self.0.push(key);
                self.1.insert(key, ());
            }
        }

        /// The keys of all pages after `cursor`.
        fn drain(&self, cursor: &mut CacheCursor) -> BTreeSet<u64> {
            let mut keys = BTreeSet::new();
            loop {
                let (page, next) =
                    self.0.page(&self.1, *cursor, |key, (), page| page.extend(key.to_le_bytes()));
                assert!(page.len() / 8 <= PAGE_JOURNAL_KEYS_MAX + PAGE_SCANNED_KEYS_MAX);
                keys.extend(page.as_chunks().0.iter().map(|key| u64::from_le_bytes(*key)));
                if std::mem::replace(cursor, next) == next {
                    return keys;
                }
            }
        }
    }

    #[test]
    fn a_peer_scans_once_and_then_follows_the_journal() {
        let (mut source, mut cursor) = (Source::default(), CacheCursor::default());
        source.1.extend((0..9_000).map(|imported| (imported, ())));
        assert_eq!(source.drain(&mut cursor).len(), 9_000);
        source.verify(10_000..12_000);
        assert_eq!(source.drain(&mut cursor), (10_000..12_000).collect());
        // A restart.
        source.0 = Journal::default();
        source.verify(20_000..20_002);
        assert_eq!(source.drain(&mut cursor), (20_000..20_002).collect());
    }

    #[test]
    fn a_peer_that_falls_behind_the_journal_rescans() {
        let (mut source, mut cursor) = (Source::default(), CacheCursor::default());
        source.drain(&mut cursor);
        source.verify(0..JOURNAL_KEYS_MAX as u64 + 5);
        assert_eq!(source.0.keys.len(), JOURNAL_KEYS_MAX);
        assert_eq!(source.drain(&mut cursor).len(), JOURNAL_KEYS_MAX + 5);
    }
}
