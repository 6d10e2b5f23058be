//! How much memory the state takes, and how much a request would add to it.
//!
//! The parts count their bytes as they change. The counts are derived: no snapshot has them. `apply` never reads the
//! totals, but it does read costs and owners' charges, so changing one of those needs a feature level.

use mqtt::Publication;
use mqtt::topic::{has_wildcard, parse_share};
use util::heap;
use util::linear::LinearMap;

/// A cursor of a consumer that follows a feed.
pub(crate) const CURSOR_BYTES: usize = 34;
/// What a cursor adds when it is closed.
pub(crate) const CLOSED_CURSOR_BYTES: usize = 48;
/// One level of a filter in a trie: its node, its edge, and its word without the text.
const LEVEL_BYTES: usize = 144;
/// What a subscription takes besides text and levels: its entries in tables, and its cursor and feed.
const PERSISTENT_SUBSCRIPTION_BYTES: usize = 256;
const CLEAN_SUBSCRIPTION_BYTES: usize = 224;
/// A shared subscription with one member, and its empty queue.
const GROUP_BYTES: usize = 640;
/// The levels of a retained topic that are indexed after the first, and what each takes.
pub(crate) const INDEXED_LEVELS_MAX: usize = 8;
const INDEXED_LEVEL_BYTES: usize = 48;

/// The memory of the state, in bytes. Queued messages are counted by [`QueueMemory`](crate::QueueMemory).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateMemory {
    /// Claims, sessions, subscriptions, routes, wills, settings and Sparkplug births.
    pub sessions: usize,
    /// Retained and delayed messages.
    pub retained: usize,
    /// Not allocated yet: the most that connected sessions add when they go offline, which cannot be refused.
    pub on_disconnect: usize,
}

/// The most that a subscription of a persistent session takes. It takes less if it shares its filter, or a prefix.
pub fn persistent_subscription_cost(filter: &str) -> usize {
    // The text is usually shared. The words of a trie, and a feed that is older than the subscription, may repeat it.
    PERSISTENT_SUBSCRIPTION_BYTES + 3 * heap::arc(filter.len()) + trie_cost(filter) + group_cost(filter)
}

/// As [`persistent_subscription_cost`], for a clean session: its route, and its entries in its node's subscriber index.
pub fn clean_subscription_cost(filter: &str) -> usize {
    // The route and the subscriber index share the text of an exact filter. Otherwise the connection and both indexes have
    // their own, and each trie may repeat it in its edges.
    let copies = if has_wildcard(filter) {
        6
    } else if parse_share(filter).is_some() {
        4
    } else {
        1
    };
    CLEAN_SUBSCRIPTION_BYTES + copies * heap::arc(filter.len()) + 2 * trie_cost(filter) + group_cost(filter)
}

fn trie_cost(filter: &str) -> usize {
    if has_wildcard(filter) {
        (filter.bytes().filter(|byte| *byte == b'/').count() + 1) * LEVEL_BYTES
    } else {
        0
    }
}

fn group_cost(filter: &str) -> usize {
    parse_share(filter).map_or(0, |_| GROUP_BYTES + 3 * heap::arc(filter.len()))
}

/// What a retained or delayed message takes, with its entries in the indexes.
pub fn stored_message_cost(message: &Publication<'_>) -> usize {
    const INDEX_BYTES: usize = 160;
    let levels = message.topic.bytes().filter(|byte| *byte == b'/').count().min(INDEXED_LEVELS_MAX);
    message_bytes(message) + heap::arc(message.topic.len()) + INDEX_BYTES + levels * INDEXED_LEVEL_BYTES
}

/// An `Arc<Message>`.
pub(crate) fn message_bytes(message: &Publication<'_>) -> usize {
    heap::arc(size_of::<mqtt::Message>()) + heap::block(message.size_bytes())
}

/// The bytes that are charged to each user. A user without any has no entry.
#[derive(Debug, Default)]
pub struct UserTotals {
    totals: LinearMap<Box<str>, usize>,
    name_bytes: usize,
    sum: usize,
}

impl UserTotals {
    pub fn get(&self, user: &str) -> usize {
        self.totals.get(user).copied().unwrap_or(0)
    }

    pub fn sum(&self) -> usize {
        self.sum
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.totals.is_empty()
    }

    pub(crate) fn prefetch(&self, users: &[&str]) {
        self.totals.prefetch(users.iter().copied(), |user| user.bytes().next().map_or(0, usize::from));
    }

    /// One of the user's charges is `after` instead of `before`.
    pub fn replace(&mut self, user: &str, before: usize, after: usize) {
        if before == after {
            return;
        }
        let total = self.totals.get_or_insert_with(user, || {
            self.name_bytes += heap::block(user.len());
            (user.into(), 0)
        });
        debug_assert!(*total >= before, "{user:?} was never charged {before} bytes");
        *total = total.saturating_sub(before) + after;
        self.sum = self.sum.saturating_sub(before) + after;
        if *total == 0 {
            self.totals.remove(user);
            self.name_bytes -= heap::block(user.len());
        }
    }

    pub fn heap_bytes(&self) -> usize {
        heap::table::<(Box<str>, usize)>(self.totals.len()) + self.name_bytes
    }
}
