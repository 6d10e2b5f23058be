//! Recognizes this node's own messages when a broker sends them back over MQTT 3.1.1, which has no properties to mark
//! them with.
//!
//! Each message that an action sends cancels one arrival with the same topic and payload at each source that is
//! subscribed to it. Expectations expire quickly, because one for an echo that never comes would cancel somebody else's
//! identical message.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ::mqtt::{Version, topic};
use parking_lot::Mutex;
use util::env::{self, Instant};

/// How long an echo is expected by a source that has caught up, and by one that has not.
const IDLE_TTL: Duration = Duration::from_secs(5);
const BUSY_TTL: Duration = Duration::from_secs(60);
/// Expectations per source. Beyond that the oldest echo gets through.
const EXPECTED_MAX: usize = 100_000;

pub fn fingerprint(topic: &str, payload: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (topic, payload).hash(&mut hasher);
    hasher.finish()
}

/// The sources of one node that read from one broker.
#[derive(Default)]
pub struct Echoes(Mutex<Vec<Weak<EchoFilter>>>);

impl Echoes {
    pub fn register(&self, version: Version) -> Arc<EchoFilter> {
        let filter = Arc::new(EchoFilter { version, expected: Mutex::default() });
        let mut all = self.0.lock();
        all.retain(|filter| filter.strong_count() > 0);
        all.push(Arc::downgrade(&filter));
        filter
    }

    /// Notes a PUBLISH. `exempt`: a source to which the broker will not send it.
    pub fn sent(&self, version: Version, exempt: Option<&Arc<EchoFilter>>, topic: &str, payload: &[u8]) {
        for filter in self.0.lock().iter().filter_map(Weak::upgrade) {
            let has_properties = version == Version::V5 && filter.version == Version::V5;
            if !has_properties && !exempt.is_some_and(|exempt| Arc::ptr_eq(exempt, &filter)) {
                filter.expected.lock().add(topic, payload);
            }
        }
    }
}

/// The echoes that one source expects.
pub struct EchoFilter {
    version: Version,
    expected: Mutex<Expected>,
}

#[derive(Default)]
struct Expected {
    subscriptions: Vec<Box<str>>,
    sequence: u64,
    /// Fingerprints, each with its sequence number.
    pending: BTreeSet<(u64, u64)>,
    by_age: VecDeque<(Instant, (u64, u64))>,
}

impl Expected {
    fn add(&mut self, name: &str, payload: &[u8]) {
        if self.subscriptions.iter().any(|filter| topic::matches(filter, name)) {
            self.sequence += 1;
            let entry = (fingerprint(name, payload), self.sequence);
            self.pending.insert(entry);
            self.by_age.push_back((env::now(), entry));
            if self.by_age.len() > EXPECTED_MAX {
                self.forget_oldest();
            }
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((_, entry)) = self.by_age.pop_front() {
            self.pending.remove(&entry);
        }
    }
}

impl EchoFilter {
    /// Sets the granted subscriptions. A shared one may deliver the echo to another client, so it expects none.
    pub fn subscribed<'a>(&self, filters: impl Iterator<Item = &'a str>) {
        let exclusive = filters.filter(|filter| topic::parse_share(filter).is_none());
        self.expected.lock().subscriptions = exclusive.map(Into::into).collect();
    }

    /// The broker has lost the session, and the echoes in it.
    pub fn reset(&self) {
        *self.expected.lock() = Expected::default();
    }

    pub fn expire(&self, now: Instant, is_idle: bool) {
        let ttl = if is_idle { IDLE_TTL } else { BUSY_TTL };
        let mut expected = self.expected.lock();
        while expected.by_age.front().is_some_and(|(at, _)| now > *at + ttl) {
            expected.forget_oldest();
        }
    }

    /// Whether an arrival is an expected echo. It is then no longer expected.
    pub fn take(&self, topic: &str, payload: &[u8]) -> bool {
        let pending = &mut self.expected.lock().pending;
        if pending.is_empty() {
            return false;
        }
        let hash = fingerprint(topic, payload);
        let oldest = pending.range((hash, 0)..=(hash, u64::MAX)).next().copied();
        oldest.is_some_and(|entry| pending.remove(&entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_echo_that_can_come_is_expected() {
        let echoes = Echoes::default();
        let filter = echoes.register(Version::V311);
        let send = |topic| echoes.sent(Version::V311, None, topic, b"on");
        send("a/1");
        filter.subscribed(["a/#", "$share/g/b"].into_iter());
        send("b");
        echoes.sent(Version::V311, Some(&filter), "a/1", b"on");
        assert!(!filter.take("a/1", b"on") && !filter.take("b", b"on"));

        (0..3).for_each(|_| send("a/1"));
        assert!(!filter.take("a/1", b"off") && filter.take("a/1", b"on"));
        let later = env::now() + IDLE_TTL * 2;
        filter.expire(later, false);
        assert!(filter.take("a/1", b"on"), "the source has a backlog");
        filter.expire(later, true);
        assert!(!filter.take("a/1", b"on"));
    }
}
