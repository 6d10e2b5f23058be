//! Caches the logins that a backend has allowed, on this node or on a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use auth::{CACHE_DEFAULT_BYTES, CacheCursor, CacheStats, Journal, Principal};
use util::env::{self, Instant};

use super::cache::{Bounds, Tag};

/// Memory per entry in both B-trees, without the packed principal.
const ENTRY_BYTES: usize = 176;
/// The allocation that [`Entry::unpacked`] keeps alive.
const UNPACKED_BYTES: usize = size_of::<Principal>() + 2 * size_of::<usize>();
/// Bounds the time under the lock when many entries expire together.
const EVICTIONS_PER_CALL_MAX: usize = 2_048;

pub struct Allows {
    method: &'static str,
    entries: BTreeMap<Tag, Entry>,
    by_expiry: BTreeSet<(Instant, Tag)>,
    journal: Journal<Tag>,
    ttl: Duration,
    entries_max: usize,
    bytes: usize,
    max_bytes: usize,
    imported: u64,
}

pub struct Entry {
    until: Instant,
    packed: Box<[u8]>,
    /// Lets connections with the same login share one principal. `None`: this node has not accepted the login yet.
    unpacked: Option<Weak<Principal>>,
}

impl Entry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.packed.len() + self.unpacked.as_ref().map_or(0, |_| UNPACKED_BYTES)
    }
}

/// An entry of a peer's page.
pub struct Imported<'a> {
    pub tag: Tag,
    until: Instant,
    packed: &'a [u8],
}

impl Allows {
    pub fn new(method: &'static str, bounds: Bounds) -> Self {
        Self {
            method,
            entries: BTreeMap::new(),
            by_expiry: BTreeSet::new(),
            journal: Journal::default(),
            ttl: bounds.allow_ttl,
            entries_max: if bounds.allow_ttl.is_zero() { 0 } else { bounds.max },
            bytes: 0,
            max_bytes: CACHE_DEFAULT_BYTES,
            imported: 0,
        }
    }

    /// A `throttled` client gets no answer from a peer's entry, which would let it go on guessing at any node.
    pub fn get(&mut self, tag: Tag, now: Instant, throttled: bool) -> Option<Arc<Principal>> {
        let entry = self.entries.get_mut(&tag).filter(|entry| now < entry.until)?;
        if throttled && entry.unpacked.is_none() {
            return None;
        }
        if let Some(principal) = entry.unpacked.as_ref().and_then(Weak::upgrade) {
            return Some(principal);
        }
        let principal = Arc::new(Principal::unpack(&entry.packed, self.method)?);
        if entry.unpacked.replace(Arc::downgrade(&principal)).is_none() {
            self.bytes += UNPACKED_BYTES;
        }
        Some(principal)
    }

    /// An upper bound of the time since the backend's answer. It is exact unless the entry expires early.
    pub fn max_age(&self, tag: Tag, now: Instant) -> Option<Duration> {
        Some(self.ttl.saturating_sub(self.entries.get(&tag)?.until.saturating_duration_since(now)))
    }

    /// Caches an answer to this node's own request.
    pub fn put(&mut self, tag: Tag, principal: &Arc<Principal>, now: Instant) {
        self.remove(tag);
        if self.entries_max == 0 {
            return;
        }
        let Some(packed) = principal.pack() else { return };
        let mut until = now + self.ttl;
        // A relative expiry also holds on a peer whose wall clock is behind.
        if let Some(at_ms) = principal.expires_at_ms {
            let remaining = Duration::from_millis(at_ms.saturating_sub(env::wall_ms()));
            until = now + remaining.min(self.ttl);
        }
        self.insert(tag, Entry { until, packed, unpacked: Some(Arc::downgrade(principal)) }, now);
        self.journal.push(tag);
    }

    pub fn import(&mut self, Imported { tag, until, packed }: Imported<'_>, now: Instant) {
        if until <= now || self.entries.get(&tag).is_some_and(|entry| entry.until >= until) {
            return;
        }
        let replaced = self.remove(tag);
        self.imported += u64::from(replaced.is_none());
        let unpacked = replaced.and_then(|entry| entry.unpacked).map(|_| Weak::new());
        self.insert(tag, Entry { until, packed: packed.into(), unpacked }, now);
    }

    /// A page has this node's TTL, and for each entry its tag, remaining TTL, length and packed principal.
    pub fn export(&self, cursor: CacheCursor, received_at: Instant) -> (Vec<u8>, CacheCursor) {
        let millis =
            |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX).to_le_bytes();
        self.journal.page(&self.entries, cursor, |tag, entry, page| {
            let Some(remaining) = entry.until.checked_duration_since(received_at) else { return };
            if page.is_empty() {
                page.extend_from_slice(&millis(self.ttl));
            }
            page.extend_from_slice(&tag.to_le_bytes());
            page.extend_from_slice(&millis(remaining));
            page.extend_from_slice(&(entry.packed.len() as u32).to_le_bytes());
            page.extend_from_slice(&entry.packed);
        })
    }

    pub fn remove(&mut self, tag: Tag) -> Option<Entry> {
        let entry = self.entries.remove(&tag)?;
        self.by_expiry.remove(&(entry.until, tag));
        self.bytes -= entry.bytes();
        Some(entry)
    }

    pub fn maintain(&mut self, max_bytes: usize, now: Instant) {
        self.max_bytes = max_bytes;
        self.evict(now);
    }

    pub fn stats(&self) -> CacheStats {
        let bytes = self.bytes + self.journal.memory_bytes();
        CacheStats { entries: self.entries.len(), bytes, imported: self.imported }
    }

    fn insert(&mut self, tag: Tag, entry: Entry, now: Instant) {
        self.bytes += entry.bytes();
        self.by_expiry.insert((entry.until, tag));
        self.entries.insert(tag, entry);
        self.evict(now);
    }

    fn evict(&mut self, now: Instant) {
        for _ in 0..EVICTIONS_PER_CALL_MAX {
            let is_full = self.entries.len() > self.entries_max || self.bytes > self.max_bytes;
            match self.by_expiry.first() {
                Some(&(until, tag)) if is_full || until <= now => drop(self.remove(tag)),
                _ => return,
            }
        }
    }
}

/// Decodes a page of [`Allows::export`]. An entry expires when it does on the peer, or `ttl` after the backend's answer
/// if that is earlier. Answers from before `not_before` are skipped.
pub fn decode(
    mut page: &[u8],
    sent_at: Instant,
    ttl: Duration,
    not_before: Option<Instant>,
) -> impl Iterator<Item = Imported<'_>> {
    fn take_u32(page: &mut &[u8]) -> Option<u32> {
        Some(u32::from_le_bytes(page.split_off(..4)?.try_into().ok()?))
    }
    let peer_ttl = Duration::from_millis(take_u32(&mut page).unwrap_or(0).into());
    let entries = std::iter::from_fn(move || {
        let tag = Tag::from_le_bytes(page.split_off(..size_of::<Tag>())?.try_into().ok()?);
        let remaining = Duration::from_millis(take_u32(&mut page)?.into());
        let length = take_u32(&mut page)? as usize;
        Some((tag, remaining, page.split_off(..length)?))
    });
    entries.filter_map(move |(tag, remaining, packed)| {
        // The backend answered at most `peer_ttl` before the entry expires on the peer.
        if not_before.is_some_and(|not_before| sent_at + remaining < not_before + peer_ttl) {
            return None;
        }
        let until = sent_at + remaining.checked_sub(peer_ttl.saturating_sub(ttl))?;
        Some(Imported { tag, until, packed })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn allows(ttl_s: u32) -> Allows {
        Allows::new("http", Bounds::new(100, ttl_s, 0))
    }

    /// Copies with a request that is sent at `at` and takes a second to arrive.
    fn copy(from: &Allows, to: &mut Allows, at: Instant, not_before: Option<Instant>) {
        let (page, _) = from.export(CacheCursor::default(), at + SECOND);
        decode(&page, at, to.ttl, not_before).for_each(|entry| to.import(entry, at));
    }

    #[test]
    fn a_copy_outlives_neither_the_original_nor_the_ttl_of_its_node() {
        let (mut origin, start) = (allows(60), env::now());
        origin.put(1, &Principal::new("ann", "http"), start);
        for (ttl_s, expiry_s) in [(600, 59u64), (60, 59), (30, 29), (10, 0), (0, 0)] {
            let (mut peer, mut third) = (allows(ttl_s), allows(600));
            copy(&origin, &mut peer, start + 20 * SECOND, None);
            copy(&peer, &mut third, start + 21 * SECOND, None);
            let expiry =
                |cache: &Allows| cache.entries.get(&1).map_or(0, |entry| (entry.until - start).as_secs());
            assert_eq!((expiry(&peer), expiry(&third)), (expiry_s, expiry_s.saturating_sub(1)), "{ttl_s}");
        }
    }

    #[test]
    fn a_reloaded_node_imports_only_later_answers() {
        let (mut origin, mut peer, start) = (allows(60), allows(60), env::now());
        origin.put(1, &Principal::new("ann", "http"), start);
        origin.put(2, &Principal::new("bob", "http"), start + 10 * SECOND);
        copy(&origin, &mut peer, start + 20 * SECOND, Some(start + 5 * SECOND));
        assert_eq!(peer.entries.keys().collect::<Vec<_>>(), [&2]);
    }

    #[test]
    fn a_throttled_client_needs_an_earlier_login_on_this_node() {
        let (mut origin, mut peer, now) = (allows(60), allows(60), env::now());
        origin.put(1, &Principal::new("ann", "http"), now);
        copy(&origin, &mut peer, now, None);
        assert!(origin.get(1, now, true).is_some() && peer.get(1, now, true).is_none());
        let first = peer.get(1, now, false).unwrap();
        assert_eq!(first, Principal::new("ann", "http"));
        assert!(Arc::ptr_eq(&first, &peer.get(1, now, true).unwrap()));
    }

    #[test]
    fn large_answers_are_evicted_at_the_memory_bound() {
        let (mut cache, now) = (allows(60), env::now());
        cache.maintain(10_000, now);
        for tag in 0..50 {
            cache.put(tag, &Principal::new("x".repeat(2_000), "http"), now);
        }
        assert_eq!(cache.stats().entries, 4);
        cache.maintain(10_000, now + 60 * SECOND);
        assert_eq!((cache.stats().entries, cache.bytes), (0, 0));
    }
}
