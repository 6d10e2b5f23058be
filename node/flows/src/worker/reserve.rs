//! Shares the reserve for dead letters among publishers.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

/// A publisher may fill this fraction of the reserve. A failure that affects more publishers is the flow's or the
/// target's, so the flow stops instead of discarding their messages.
const PUBLISHER_SHARE: u64 = 16;
/// Further publishers are not tracked, and so keep their dead letters.
const PUBLISHERS_MAX: usize = 4_096;

/// What each publisher has added through this node since the flow's dead letters reached their limit.
#[derive(Debug, Default)]
pub(crate) struct DeadLetterReserve {
    /// By the hash of the client ID, which may be long.
    held: HashMap<u64, u64>,
}

impl DeadLetterReserve {
    /// Charges a dead letter to its publisher. Returns false if it exceeds the publisher's share.
    pub fn admit(&mut self, publisher: &str, bytes: u64, reserve_bytes: u64) -> bool {
        let key = self.held.hasher().hash_one(publisher);
        let before = self.held.get(&key).copied();
        let held = before.unwrap_or(0) + bytes;
        let fits = held <= reserve_bytes / PUBLISHER_SHARE;
        if fits && (before.is_some() || self.held.len() < PUBLISHERS_MAX) {
            self.held.insert(key, held);
        }
        fits
    }
}
