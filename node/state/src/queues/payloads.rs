//! Messages that are queued more than once: a retained one by each replay, and a stored one by each shared subscription that
//! reads it back. The payload must be held and counted once, be written once to a snapshot, and be shared again when that
//! is loaded.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::{Arc, Weak};

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use mqtt::Message;

use crate::Body;

/// A smaller message takes less than its queue entry.
const SHARED_BYTES_MIN: usize = 256;

/// The message, if several queued messages may share it. `is_shared`: it came through a shared subscription.
#[inline]
pub(super) fn shareable(body: &Body, is_shared: bool) -> Option<&Arc<Message>> {
    match body {
        Body::Inline(message)
            if (message.retain || is_shared) && message.size_bytes() >= SHARED_BYTES_MIN =>
        {
            Some(message)
        }
        _ => None,
    }
}

/// Replaces copies of a [shareable] message by one that is still in memory. Not replicated: it changes only allocations.
#[derive(Debug, Default)]
pub(super) struct Interner(HashMap<u64, Weak<Message>, RandomState>);

impl Interner {
    /// An entry only has to last until the next queue reads the same message. Forgetting it costs one more copy.
    const RECENT_MAX: usize = 8_192;

    /// As [`Self::intern`], but bounds the table.
    pub(super) fn intern_recent(&mut self, body: Body, is_shared: bool) -> Body {
        if self.0.len() >= Self::RECENT_MAX {
            self.0.clear();
        }
        self.intern(body, is_shared)
    }

    pub(super) fn intern(&mut self, body: Body, is_shared: bool) -> Body {
        let Some(message) = shareable(&body, is_shared) else { return body };
        let hash = self.0.hasher().hash_one(Content(Arc::clone(message)));
        let slot = self.0.entry(hash).or_default();
        if let Some(known) = slot.upgrade().filter(|known| known == message) {
            return Body::Inline(known);
        }
        *slot = Arc::downgrade(message);
        body
    }
}

#[derive(PartialEq, Eq)]
struct Content(Arc<Message>);

impl Hash for Content {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.0.content, self.0.expires_at_ms).hash(state);
    }
}

/// Finds the first item of a snapshot with the same message. It compares contents, because equal states must write equal
/// bytes however their messages are allocated.
#[derive(Default)]
pub(super) struct FirstItems {
    /// Saves hashing a payload for every queue.
    by_address: HashMap<*const Message, u32, RandomState>,
    by_content: HashMap<Content, u32, RandomState>,
}

impl FirstItems {
    /// `None`: the item `number` is the first.
    pub(super) fn earlier(&mut self, message: &Arc<Message>, number: u32) -> Option<u32> {
        let by_content = || *self.by_content.entry(Content(Arc::clone(message))).or_insert(number);
        let first = *self.by_address.entry(Arc::as_ptr(message)).or_insert_with(by_content);
        (first != number).then_some(first)
    }
}
