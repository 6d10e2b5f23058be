//! Retained messages in queues. Each replay queues the message anew, but all share its payload. It must count once in the
//! memory account, be written once to a snapshot, and be shared again when that is loaded.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use mqtt::Message;

use crate::Body;

/// A smaller message takes less than its queue entry.
const SHARED_BYTES_MIN: usize = 256;

/// The message, if several queued messages may share it.
#[inline]
pub(super) fn shareable(body: &Body) -> Option<&Arc<Message>> {
    match body {
        Body::Inline(message) if message.retain && message.size_bytes() >= SHARED_BYTES_MIN => Some(message),
        _ => None,
    }
}

#[derive(PartialEq, Eq)]
pub(super) struct Content(pub Arc<Message>);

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
