//! A record on its way to a file.
//!
//! A small one is encoded and checksummed at once, into an arena. Its message is still in the cache then, and is freed by the thread that
//! decoded it. A flush only copies bytes.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;
use state::{Address, BY_TOPIC, Offset, Record};

use crate::format;
use crate::topics::{TopicKey, topic_hash};

/// A larger record stays shared: copying it would hold up `apply`, and its readers would each need a copy.
const ENCODED_BYTES_MAX: u64 = 2 << 10;
const BLOCK_BYTES: usize = 32 << 10;
/// About what a frame takes besides its message, for each feed.
const FRAME_OVERHEAD: u64 = 32;
/// Room for what [`weight`] leaves out, such as the annotation.
const FRAME_SLACK_BYTES: usize = 1 << 10;
/// The memory of a record and its message besides their contents, and of each feed's entries in the buffer.
const RECORD_MEMORY: u64 = 288;
const TARGET_MEMORY: u64 = 80;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) enum Content {
    /// The whole frame, with its checksum.
    Encoded(Bytes),
    Shared(Arc<Record>),
}

impl Content {
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Self::Encoded(frame) => frame.len() as u64,
            Self::Shared(record) => weight(record),
        }
    }

    /// Whether one is a clone of the other.
    pub(crate) fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Encoded(a), Self::Encoded(b)) => a.as_ptr() == b.as_ptr(),
            (Self::Shared(a), Self::Shared(b)) => Arc::ptr_eq(a, b),
            _ => false,
        }
    }

    pub(crate) fn into_record(self) -> io::Result<Arc<Record>> {
        match self {
            Self::Encoded(frame) => format::decode_body(&frame[format::FRAME_HEADER_LEN..]).map(Arc::new),
            Self::Shared(record) => Ok(record),
        }
    }

    pub(crate) fn write_frame(&self, to: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Encoded(frame) => {
                to.extend_from_slice(frame);
                Ok(())
            }
            Self::Shared(record) => {
                // Otherwise the fields behind a large payload would grow the buffer, which copies the payload again.
                to.reserve(weight(record) as usize + FRAME_SLACK_BYTES);
                format::encode(record, to)
            }
        }
    }
}

/// What the indexes need of a record.
#[derive(Clone)]
pub(crate) struct Keys {
    pub offset: Offset,
    pub addresses: SmallVec<Address, 1>,
    /// 0 unless a stream has the record.
    topic_hash: u64,
}

impl Keys {
    pub(crate) fn of(record: &Record) -> Self {
        let addresses: SmallVec<_, 1> = record.targets.iter().map(|target| target.address()).collect();
        let topic_hash =
            if addresses.iter().any(is_in_stream) { topic_hash(record.message.topic()) } else { 0 };
        Self { offset: record.offset, addresses, topic_hash }
    }

    /// For an address in a stream.
    pub(crate) fn topic_key(&self, address: &Address) -> Option<TopicKey> {
        is_in_stream(address).then_some((address.feed, self.topic_hash, address.position))
    }
}

fn is_in_stream(address: &Address) -> bool {
    address.feed & BY_TOPIC != 0
}

#[derive(Clone)]
pub(crate) struct Unwritten {
    pub keys: Keys,
    pub content: Content,
    /// See [`weight`].
    pub weight: u64,
}

impl Unwritten {
    pub(crate) fn shared(record: Arc<Record>) -> Self {
        Self { keys: Keys::of(&record), weight: weight(&record), content: Content::Shared(record) }
    }

    pub(crate) fn footprint(&self) -> u64 {
        match &self.content {
            // A flush holds a clone, and the buffer has spare capacity.
            Content::Encoded(frame) => {
                (frame.len() + 3 * size_of::<Self>()) as u64
                    + TARGET_MEMORY * self.keys.addresses.len() as u64
            }
            Content::Shared(record) => footprint(record),
        }
    }
}

/// Hands out slices of blocks. A block is freed with its last slice.
#[derive(Default)]
pub(crate) struct Arena {
    block: BytesMut,
    scratch: Vec<u8>,
}

impl Arena {
    pub(crate) fn encode(&mut self, record: &Arc<Record>) -> Unwritten {
        let weight = weight(record);
        self.scratch.clear();
        let content = if weight <= ENCODED_BYTES_MAX && format::encode(record, &mut self.scratch).is_ok() {
            Content::Encoded(copy(&mut self.block, &self.scratch))
        } else {
            Content::Shared(Arc::clone(record))
        };
        Unwritten { keys: Keys::of(record), weight, content }
    }

    /// Moves a record whose neighbours are gone, so that it does not keep their block.
    pub(crate) fn relocate(&mut self, record: &mut Unwritten) {
        if let Content::Encoded(frame) = &mut record.content {
            *frame = copy(&mut self.block, frame);
        }
    }
}

fn copy(block: &mut BytesMut, bytes: &[u8]) -> Bytes {
    if block.capacity() < bytes.len() {
        *block = BytesMut::with_capacity(BLOCK_BYTES);
    }
    block.extend_from_slice(bytes);
    block.split().freeze()
}

/// About what a record takes in a file.
pub(crate) fn weight(record: &Record) -> u64 {
    record.message.size_bytes() as u64 + FRAME_OVERHEAD * record.targets.len() as u64
}

/// About what a decoded record takes in memory. The allocator's size classes add a sixteenth on average.
pub(crate) fn footprint(record: &Record) -> u64 {
    let bytes = record.message.size_bytes() as u64;
    bytes + bytes / 16 + RECORD_MEMORY + TARGET_MEMORY * record.targets.len() as u64
}
