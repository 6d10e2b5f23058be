//! Caches successful password checks, so that a returning client costs no slow hash on any node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use parking_lot::Mutex;
use util::env::Instant;

use super::PasswordHash;
use crate::{CACHE_DEFAULT_BYTES, CacheContext, CacheCursor, CacheStats, Journal, SharedCache};

/// Memory per entry in a B-tree of half-full nodes, which a scan of a peer produces.
const ENTRY_BYTES: usize = 56;
const EVICTIONS_PER_CALL_MAX: usize = 4_096;

/// A keyed hash of a stored hash. A collision costs a slow hash.
type Slot = u64;
/// A keyed hash of a stored hash and its password.
type Proof = [u8; 16];

/// An entry states that a password matches a stored hash. That holds for any user on any node, so entries never
/// expire: a changed or removed hash is no longer looked up.
pub struct PasswordCache {
    context: CacheContext,
    table: Mutex<Table>,
    hits: AtomicU64,
    checks: AtomicU64,
}

struct Table {
    /// Ordered, so that a scan can resume. It also grows without rehashing millions of entries under the lock.
    entries: BTreeMap<Slot, Entry>,
    entries_max: usize,
    journal: Journal<Slot>,
    imported: u64,
}

struct Entry {
    proof: Proof,
    /// This node has accepted the password itself.
    is_local: bool,
}

impl PasswordCache {
    pub fn new(context: &CacheContext) -> Self {
        let table = Table {
            entries: BTreeMap::new(),
            entries_max: CACHE_DEFAULT_BYTES / ENTRY_BYTES,
            journal: Journal::default(),
            imported: 0,
        };
        let context = context.derive("passwords 1", []);
        Self { context, table: Mutex::new(table), hits: AtomicU64::new(0), checks: AtomicU64::new(0) }
    }

    /// Passwords that were accepted without a slow hash.
    pub fn hits(&self) -> u64 {
        self.hits.load(Relaxed)
    }

    /// Passwords that missed the cache and were checked against a stored hash.
    pub fn checks(&self) -> u64 {
        self.checks.load(Relaxed)
    }

    /// Whether the password is known to match. A `throttled` client gets no answer from a peer's entry, which would
    /// let it go on guessing at any node.
    pub(super) fn contains(&self, hash: &PasswordHash, password: &[u8], throttled: bool) -> bool {
        let (slot, proof) = self.entry_of(hash, password);
        let mut table = self.table.lock();
        let Some(entry) = table.entries.get_mut(&slot) else { return false };
        if (throttled && !entry.is_local) || verify_slices_are_equal(&entry.proof, &proof).is_err() {
            return false;
        }
        entry.is_local = true;
        self.hits.fetch_add(1, Relaxed);
        true
    }

    /// Whether a different password is known to match.
    pub(super) fn has_other_password(&self, hash: &PasswordHash, password: &[u8]) -> bool {
        let (slot, proof) = self.entry_of(hash, password);
        let table = self.table.lock();
        table.entries.get(&slot).is_some_and(|entry| verify_slices_are_equal(&entry.proof, &proof).is_err())
    }

    /// Checks the password, and caches a match. Slow.
    pub(super) fn verify(&self, hash: &PasswordHash, password: &[u8]) -> bool {
        self.checks.fetch_add(1, Relaxed);
        if !hash.verifies(password) {
            return false;
        }
        let (slot, proof) = self.entry_of(hash, password);
        {
            let mut table = self.table.lock();
            table.insert(slot, Entry { proof, is_local: true });
            table.journal.push(slot);
        }
        self.context.notify_peers();
        true
    }

    fn entry_of(&self, hash: &PasswordHash, password: &[u8]) -> (Slot, Proof) {
        let hash = Some(hash.expose().as_bytes());
        (self.context.tag([hash]) as Slot, self.context.tag([hash, Some(password)]).to_le_bytes())
    }
}

impl Table {
    /// Slots are random, so evicting a neighbour is random eviction. LRU would evict the clients that have been
    /// connected longest, and a failover needs those too.
    fn insert(&mut self, slot: Slot, entry: Entry) {
        if self.entries.len() >= self.entries_max && !self.entries.contains_key(&slot) {
            let next = self.entries.range(slot..).next().or_else(|| self.entries.first_key_value());
            let Some(victim) = next.map(|(victim, _)| *victim) else { return };
            self.entries.remove(&victim);
        }
        self.entries.insert(slot, entry);
    }
}

impl SharedCache for PasswordCache {
    fn id(&self) -> u128 {
        self.context.id()
    }

    fn is_shared(&self) -> bool {
        self.context.is_shared
    }

    fn export(&self, cursor: CacheCursor, _: Instant) -> (Vec<u8>, CacheCursor) {
        let table = self.table.lock();
        table.journal.page(&table.entries, cursor, |slot, entry, page| {
            page.extend_from_slice(&slot.to_le_bytes());
            page.extend_from_slice(&entry.proof);
        })
    }

    fn import(&self, mut page: &[u8], _: Instant) {
        while let Some((slot, rest)) = page.split_first_chunk()
            && let Some((proof, rest)) = rest.split_first_chunk()
        {
            page = rest;
            let slot = Slot::from_le_bytes(*slot);
            // Locked per entry, because event loops wait for this lock.
            let mut table = self.table.lock();
            if !table.entries.contains_key(&slot) {
                table.insert(slot, Entry { proof: *proof, is_local: false });
                table.imported += 1;
            }
        }
    }

    fn maintain(&self, max_bytes: usize) {
        let mut table = self.table.lock();
        table.entries_max = max_bytes / ENTRY_BYTES;
        for _ in 0..table.entries.len().saturating_sub(table.entries_max).min(EVICTIONS_PER_CALL_MAX) {
            table.entries.pop_last();
        }
    }

    fn stats(&self) -> CacheStats {
        let table = self.table.lock();
        let entries = table.entries.len();
        let bytes = entries * ENTRY_BYTES + table.journal.memory_bytes();
        CacheStats { entries, bytes, imported: table.imported }
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};
    use util::env;

    use super::*;
    use crate::{Digest, HashScheme, SaltPosition};

    fn cache() -> PasswordCache {
        PasswordCache::new(&CacheContext::new(b"cluster", || {}))
    }

    fn hash(salt: &str, password: &str) -> PasswordHash {
        let hash = digest(&SHA256, format!("{salt}{password}").as_bytes());
        let scheme = HashScheme::Salted(Digest::Sha256, SaltPosition::Prefix);
        PasswordHash::from_parts(scheme, salt.as_bytes(), hash.as_ref()).unwrap()
    }

    fn copy(from: &PasswordCache, to: &PasswordCache) {
        to.import(&from.export(CacheCursor::default(), env::now()).0, env::now());
    }

    #[test]
    fn an_imported_entry_matches_only_its_hash_and_password() {
        let (origin, peer, stored) = (cache(), cache(), hash("salt", "secret"));
        assert!(origin.verify(&stored, b"secret") && !origin.verify(&stored, b"wrong"));
        copy(&origin, &peer);
        assert!(!peer.contains(&stored, b"wrong", false));
        assert!(!peer.contains(&hash("salt", "changed"), b"secret", false));
        assert!(peer.contains(&stored, b"secret", false));
        assert_eq!((peer.hits(), peer.checks(), peer.stats().imported), (1, 0, 1));
    }

    #[test]
    fn a_throttled_client_needs_an_earlier_login_on_this_node() {
        let (origin, peer, stored) = (cache(), cache(), hash("salt", "secret"));
        origin.verify(&stored, b"secret");
        copy(&origin, &peer);
        assert!(origin.contains(&stored, b"secret", true) && !peer.contains(&stored, b"secret", true));
        assert!(peer.contains(&stored, b"secret", false));
        copy(&origin, &peer);
        assert!(peer.contains(&stored, b"secret", true));
    }

    #[test]
    fn the_memory_bound_holds_for_local_and_imported_entries() {
        let (origin, peer) = (cache(), cache());
        peer.maintain(10 * ENTRY_BYTES);
        for n in 0..50 {
            let stored = hash(&n.to_string(), "secret");
            assert!(origin.verify(&stored, b"secret") && peer.verify(&stored, b"secret"));
            assert!(peer.contains(&stored, b"secret", false));
        }
        copy(&origin, &peer);
        assert_eq!((origin.stats().entries, peer.stats().entries), (50, 10));
        origin.maintain(5 * ENTRY_BYTES);
        assert_eq!(origin.stats().entries, 5);
    }
}
