//! The front of an outbox that refers to shared payloads instead of copying them.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::deliver::SharedMessage;

/// The most that is copied for one write. What the socket does not take is discarded, and gathered again later.
const GATHER_BYTES: usize = 64 << 10;

/// A byte stream in which the connection's own bytes alternate with shared payloads. It ends with a payload.
#[derive(Debug, Default)]
pub(super) struct Chain {
    /// Headers, control packets and copied packets.
    own: VecDeque<u8>,
    links: VecDeque<Link>,
    /// How much of the first payload is written.
    offset: usize,
    /// The unwritten part of all payloads.
    payload_bytes: usize,
}

#[derive(Debug)]
struct Link {
    /// How many of the connection's own bytes precede the payload.
    own_bytes: usize,
    shared: Arc<SharedMessage>,
}

impl Chain {
    pub fn len(&self) -> usize {
        self.own.len() + self.payload_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    pub fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    /// The chain's memory without the payloads, which have their own charge.
    pub fn allocated_bytes(&self) -> usize {
        size_of::<Self>() + self.own.capacity() + self.links.capacity() * size_of::<Link>()
    }

    pub fn push_back(&mut self, own: &[u8], shared: Arc<SharedMessage>) {
        if self.own.len() + own.len() > self.own.capacity() {
            // A header must not double the memory of a burst that was copied before the socket filled up.
            self.own.reserve_exact(own.len() + self.own.len() / 4);
        }
        self.own.extend(own);
        self.payload_bytes += shared.message.payload().len();
        self.links.push_back(Link { own_bytes: own.len(), shared });
    }

    /// Prepends bytes. No part of the first payload may be written yet.
    pub fn push_front(&mut self, own: &[u8]) {
        debug_assert_eq!(self.offset, 0);
        self.own.extend(own);
        self.own.rotate_right(own.len());
        self.links[0].own_bytes += own.len();
    }

    /// Copies the start of the stream into an empty buffer, without consuming it.
    pub fn gather(&self, buffer: &mut Vec<u8>) {
        buffer.reserve_exact(self.len().min(GATHER_BYTES));
        let (mut front, mut back) = self.own.as_slices();
        let mut offset = self.offset;
        for link in &self.links {
            let (first, second);
            (first, front) = front.split_at(link.own_bytes.min(front.len()));
            (second, back) = back.split_at(link.own_bytes - first.len());
            for part in [first, second, &link.shared.message.payload()[offset..]] {
                buffer.extend_from_slice(&part[..part.len().min(GATHER_BYTES - buffer.len())]);
            }
            if buffer.len() == GATHER_BYTES {
                return;
            }
            offset = 0;
        }
    }

    /// Removes bytes that were written.
    pub fn consume(&mut self, mut bytes: usize) {
        while bytes > 0 {
            let link = &mut self.links[0];
            let own_bytes = link.own_bytes.min(bytes);
            link.own_bytes -= own_bytes;
            self.own.drain(..own_bytes);
            let unwritten = link.shared.message.payload().len() - self.offset;
            let payload_bytes = unwritten.min(bytes - own_bytes);
            self.payload_bytes -= payload_bytes;
            self.offset += payload_bytes;
            if payload_bytes == unwritten {
                self.links.pop_front();
                self.offset = 0;
            }
            bytes -= own_bytes + payload_bytes;
        }
    }

    /// Frees the capacity that a drained backlog has left behind.
    pub fn shrink(&mut self) {
        self.own.shrink_to(2 * self.own.len());
        self.links.shrink_to(2 * self.links.len());
    }
}
