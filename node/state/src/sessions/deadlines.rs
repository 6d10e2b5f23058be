//! When something is due for each session, such as its will or its expiry.

use std::sync::Arc;

use crate::cow_set::CowSet;

/// The low bits of a key are a checksum of the client ID. All sessions of a failed node share a deadline, and breaking
/// those ties by the ID itself would cost a cache miss per comparison.
const TIE_BITS: u32 = 20;
/// Over 500 years.
const LATEST_MS: u64 = u64::MAX >> TIE_BITS;

#[derive(Debug, Default)]
pub(super) struct Deadlines(CowSet<(u64, Arc<str>)>);

fn key(at_ms: u64, client: &str) -> u64 {
    let tie = u64::from(crc32c::crc32c(client.as_bytes()) >> (u32::BITS - TIE_BITS));
    at_ms.min(LATEST_MS) << TIE_BITS | tie
}

impl Deadlines {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn change(&mut self, client: &Arc<str>, before: Option<u64>, after: Option<u64>) {
        if before == after {
            return;
        }
        if let Some(at_ms) = before {
            self.remove(at_ms, client);
        }
        if let Some(at_ms) = after {
            self.insert(at_ms, Arc::clone(client));
        }
    }

    fn insert(&mut self, at_ms: u64, client: Arc<str>) {
        self.0.replace_by((key(at_ms, &client), client), Ord::cmp);
    }

    fn remove(&mut self, at_ms: u64, client: &str) {
        let wanted = (key(at_ms, client), client);
        self.0.remove_by(|(key, other)| (*key, &**other).cmp(&wanted));
    }

    /// Clients with a deadline at or before the clock, the oldest first.
    pub(super) fn due(&self, clock_ms: u64) -> impl Iterator<Item = &Arc<str>> {
        self.0.items().take_while(move |(key, _)| key >> TIE_BITS <= clock_ms).map(|(_, client)| client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tied_deadlines_are_all_kept_and_due_on_time() {
        // Enough for some of the checksums to collide.
        let clients: Vec<Arc<str>> = (0..5_000).map(|n| format!("device-{n}").into()).collect();
        let mut deadlines = Deadlines::default();
        for (n, client) in clients.iter().enumerate() {
            deadlines.insert(if n == 0 { u64::MAX - 1 } else { 7 }, client.clone());
        }
        deadlines.insert(6, "early".into());
        assert_eq!([5, 6, 7, 1 << 42].map(|now| deadlines.due(now).count()), [0, 1, 5_000, 5_000]);
        assert_eq!(deadlines.due(7).next().map(|client| &**client), Some("early"));
        clients[1..].iter().for_each(|client| deadlines.remove(7, client));
        deadlines.remove(u64::MAX - 1, &clients[0]);
        assert_eq!(deadlines.len(), 1);
    }
}
