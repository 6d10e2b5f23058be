//! The encoding of snapshots.
//!
//! A snapshot is `magic, version, record…, end record`. A record is a checksummed run of items of one kind. An item is a
//! postcard body, followed by its [numbered fields](super::fields). Equal states encode to equal bytes.
//!
//! ```text
//! items    the kinds of items
//! records  framing and checksums
//! decode   reads items, from any format version
//! encode   writes items, in the current format version
//! ```

pub(super) mod decode;
mod encode;
pub(super) mod items;
pub(super) mod records;
#[cfg(test)]
mod tests;

use std::io;

pub(crate) use decode::{Decoder, corrupt};
pub(crate) use encode::Parts;
pub(crate) use items::{Globals, Item, Meta, RetainedItem, TombstonePage};
pub(crate) use records::Record;

const MAGIC: [u8; 8] = *b"RKYSTATE";
const VERSION: u32 = 2;

pub(crate) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
