//! Marks the entries that a `$reader` subscription has put in a session's queue.
//!
//! An entry outlives its subscription, and a redelivery must have the topic of the first attempt. So the entry itself
//! records how its topic is rewritten.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The subscription that an entry came through.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReaderTag {
    /// `$reader/NAME[@OPTIONS]`.
    pub prefix: Box<str>,
    /// Identifies the subscription. Its filter may be 64 KiB long, which is too much to keep per entry.
    pub(crate) digest: u64,
    /// The subscription was removed or replaced. The entry is sent only if it may have been sent before.
    pub(crate) is_cancelled: bool,
}

impl ReaderTag {
    pub(crate) fn new(prefix: &str, filter: &str) -> Self {
        Self { prefix: prefix.into(), digest: Self::digest_of(filter), is_cancelled: false }
    }

    /// FNV-1a, because snapshots need a hash that never changes.
    pub(crate) fn digest_of(filter: &str) -> u64 {
        let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        filter.bytes().fold(0xcbf2_9ce4_8422_2325, step)
    }

    pub(crate) fn heap_bytes(&self) -> u64 {
        (util::heap::block(2 * size_of::<usize>() + size_of::<Self>()) + util::heap::block(self.prefix.len()))
            as u64
    }
}

/// What the session's owner needs to send a tagged entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReaderDelivery {
    pub tag: Arc<ReaderTag>,
    /// `None` for a notice, which has its final topic already.
    pub offset: Option<u64>,
}

/// The topic on which a `$reader` gets a message.
pub fn reader_topic(prefix: &str, offset: u64, topic: &str) -> String {
    format!("{prefix}/{offset}/{topic}")
}
