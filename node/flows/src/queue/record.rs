//! The format of the files of waiting messages.
//!
//! ```text
//! file:    "rookflow" │ version u32 │ node u64 │ epoch u64 │ crc32c u32 of all that │ records
//! record:  length u32 │ crc32c u32 of the rest │ message (postcard) │ birth position (postcard), if it has one
//! ```

use std::io;
use std::sync::Arc;

use mqtt::{Message, QoS, raw};
use serde::{Deserialize, Serialize};
use util::wire::{self, Malformed};

use crate::{Arrival, Id, Waiting};

const MAGIC: &[u8; 8] = b"rookflow";
/// Count it up when [`Record`] changes, and go on reading the older ones.
const VERSION: u32 = 1;
pub const HEADER_LEN: usize = 32;
/// Bytes of a record before the message.
pub const PREFIX_LEN: usize = 8;

/// Who counted the messages of a file: the parts of an [`Id`] that they share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    pub node: u64,
    pub epoch: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Header {
    Known(Origin),
    /// Of a newer release.
    Newer(u32),
    Damaged,
}

impl Origin {
    pub fn header(self) -> [u8; HEADER_LEN] {
        let mut header = [0; HEADER_LEN];
        header[..8].copy_from_slice(MAGIC);
        header[8..12].copy_from_slice(&VERSION.to_le_bytes());
        header[12..20].copy_from_slice(&self.node.to_le_bytes());
        header[20..28].copy_from_slice(&self.epoch.to_le_bytes());
        let sum = crc32c::crc32c(&header[..28]);
        header[28..].copy_from_slice(&sum.to_le_bytes());
        header
    }
}

impl Header {
    pub fn read(header: &[u8; HEADER_LEN]) -> Self {
        let number = |from: usize| u64::from_le_bytes(array(&header[from..]));
        if !header.starts_with(MAGIC)
            || u32::from_le_bytes(array(&header[28..])) != crc32c::crc32c(&header[..28])
        {
            return Self::Damaged;
        }
        match u32::from_le_bytes(array(&header[8..])) {
            VERSION => Self::Known(Origin { node: number(12), epoch: number(20) }),
            other => Self::Newer(other),
        }
    }
}

/// The first bytes of a slice that has at least so many.
fn array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let mut array = [0; N];
    array.copy_from_slice(&bytes[..N]);
    array
}

/// Length and checksum of the message that follows.
pub fn prefix(prefix: [u8; PREFIX_LEN]) -> (usize, u32) {
    (u32::from_le_bytes(array(&prefix)) as usize, u32::from_le_bytes(array(&prefix[4..])))
}

#[derive(Serialize, Deserialize)]
struct Record<'a> {
    index: u64,
    at_ms: u64,
    topic: &'a str,
    client_id: &'a str,
    #[serde(borrow)]
    username: Option<&'a str>,
    #[serde(borrow)]
    address: Option<&'a str>,
    #[serde(serialize_with = "raw::serialize")]
    payload: &'a [u8],
    #[serde(serialize_with = "raw::serialize")]
    properties: &'a [u8],
    qos: u8,
    retain: bool,
    #[serde(borrow)]
    event: Option<&'a str>,
}

/// Appends a record.
///
/// # Errors
/// The message is longer than 4 GiB.
pub fn write(Waiting { id, arrival, .. }: &Waiting, to: &mut Vec<u8>) -> io::Result<()> {
    let message = &*arrival.message;
    let record = Record {
        index: id.index,
        at_ms: arrival.at_ms,
        topic: message.topic(),
        client_id: message.publisher(),
        username: arrival.username.as_deref(),
        address: arrival.address.as_deref(),
        payload: message.payload(),
        properties: message.properties(),
        qos: message.qos as u8,
        retain: message.retain,
        event: arrival.event.as_deref(),
    };
    let start = to.len();
    to.extend_from_slice(&[0; PREFIX_LEN]);
    wire::append(to, &record).map_err(io::Error::other)?;
    if let Some(position) = &arrival.birth_position {
        // Older releases ignore what follows the record.
        wire::append(to, position).map_err(io::Error::other)?;
    }
    let (before, message) = to.split_at_mut(start + PREFIX_LEN);
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    before[start..start + 4].copy_from_slice(&length.to_le_bytes());
    before[start + 4..].copy_from_slice(&crc32c::crc32c(message).to_le_bytes());
    Ok(())
}

/// Reads the message of a record, which has the right checksum.
///
/// # Errors
/// It is no message.
pub fn read(origin: Origin, message: &[u8]) -> io::Result<Waiting> {
    let bad = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    let malformed = |error| bad(Malformed::from(error).to_string());
    let (record, rest) = postcard::take_from_bytes::<Record<'_>>(message).map_err(malformed)?;
    let birth_position = (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose();
    let qos = QoS::from_u8(record.qos).ok_or_else(|| bad(format!("QoS {}", record.qos)))?;
    let message = Message {
        content: mqtt::Content::new(record.topic, record.payload, record.properties, record.client_id),
        qos,
        retain: record.retain,
        expires_at_ms: 0,
    };
    let arrival = Arrival {
        at_ms: record.at_ms,
        message: Arc::new(message),
        username: record.username.map(Into::into),
        address: record.address.map(Into::into),
        event: record.event.map(Into::into),
        birth_position: birth_position.map_err(malformed)?,
    };
    let id = Id { node: origin.node, epoch: origin.epoch, index: record.index };
    Ok(Waiting::local(id, Arc::new(arrival)))
}
