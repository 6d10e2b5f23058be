//! Message files. The same frames carry records to a peer and in a backup.
//!
//! ```text
//! file:   magic 7 │ format u8 │ frame…
//! frame:  length u32 │ crc32c u32 of the length and the record │ record (postcard)
//! record: the fields of `Record` │ its `Annotation`, if it has one │ the annotation's `date_ms`, if it has one
//! ```

use std::io::{self, Read};
use std::ops::Range;

use state::{Annotation, Record};
use util::wire::{self, Malformed};

pub(crate) const FILE_HEADER: [u8; 8] = *b"RKRYMSG\x01";
pub(crate) const FRAME_HEADER_LEN: usize = 8;

fn checksum(len: [u8; 4], body: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&len), body).to_le_bytes()
}

pub(crate) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Appends a record's frame.
pub(crate) fn encode(record: &Record, to: &mut Vec<u8>) -> io::Result<()> {
    let start = to.len();
    to.extend_from_slice(&[0; FRAME_HEADER_LEN]);
    wire::append(to, record).map_err(io::Error::other)?;
    if let Some(annotation) = &record.annotation {
        wire::append(to, annotation).map_err(io::Error::other)?;
        if let Some(date_ms) = &annotation.date_ms {
            wire::append(to, date_ms).map_err(io::Error::other)?;
        }
    }
    fill_header(&mut to[start..])
}

fn fill_header(frame: &mut [u8]) -> io::Result<()> {
    let (header, body) = frame.split_at_mut(FRAME_HEADER_LEN);
    let len = u32::try_from(body.len()).map_err(io::Error::other)?.to_le_bytes();
    header[..4].copy_from_slice(&len);
    header[4..].copy_from_slice(&checksum(len, body));
    Ok(())
}

/// The length of the frame at the start of `bytes`, as its header claims it.
fn frame_len(bytes: &[u8]) -> Option<usize> {
    Some(FRAME_HEADER_LEN + u32::from_le_bytes(*bytes.first_chunk()?) as usize)
}

/// Decodes exactly one frame.
pub(crate) fn decode(frame: &[u8]) -> io::Result<Record> {
    decode_body(checked_body(frame)?)
}

/// Verifies the checksums of consecutive frames, without the cost of decoding them.
pub(crate) fn check_frames(mut frames: &[u8]) -> io::Result<()> {
    while !frames.is_empty() {
        let len = frame_len(frames).map_or(frames.len(), |len| len.min(frames.len()));
        checked_body(&frames[..len])?;
        frames = &frames[len..];
    }
    Ok(())
}

fn checked_body(frame: &[u8]) -> io::Result<&[u8]> {
    if frame_len(frame) != Some(frame.len()) {
        return Err(damaged("a stored message is truncated"));
    }
    let (header, body) = frame.split_at(FRAME_HEADER_LEN);
    if header[4..] != checksum([header[0], header[1], header[2], header[3]], body) {
        return Err(damaged("stored message checksum mismatch"));
    }
    Ok(body)
}

pub(crate) fn decode_body(body: &[u8]) -> io::Result<Record> {
    let malformed = |error| damaged(&format!("a stored message is malformed: {}", Malformed::from(error)));
    let (mut record, rest) = postcard::take_from_bytes::<Record>(body).map_err(malformed)?;
    if !rest.is_empty() {
        let (mut annotation, rest) = postcard::take_from_bytes::<Annotation>(rest).map_err(malformed)?;
        if !rest.is_empty() {
            annotation.date_ms = Some(postcard::from_bytes(rest).map_err(malformed)?);
        }
        record.annotation = Some(Box::new(annotation));
    }
    Ok(record)
}

/// The length of the frame at the start of `bytes`, if only its length field is damaged. A record is self-delimiting, and
/// the checksum confirms the result.
fn recovered_len(bytes: &[u8]) -> Option<usize> {
    let (header, body) = bytes.split_at_checked(FRAME_HEADER_LEN)?;
    let (_, after_record) = postcard::take_from_bytes::<Record>(body).ok()?;
    let after_annotation = postcard::take_from_bytes::<Annotation>(after_record).ok().map(|(_, rest)| rest);
    let after_date = after_annotation.and_then(|rest| Some(postcard::take_from_bytes::<u64>(rest).ok()?.1));
    let ends = std::iter::once(after_record).chain(after_annotation).chain(after_date);
    let mut lengths = ends.map(|rest| body.len() - rest.len());
    let len = lengths.find(|len| header[4..] == checksum((*len as u32).to_le_bytes(), &body[..*len]))?;
    Some(FRAME_HEADER_LEN + len)
}

/// The frames of a file: where each is, and its record.
///
/// Damage to both the length and the rest of a frame hides all later frames. They are not searched for: a payload could
/// imitate one.
pub(crate) fn frames(file: &[u8]) -> impl Iterator<Item = (Range<usize>, io::Result<Record>)> {
    let mut at = FILE_HEADER.len();
    std::iter::from_fn(move || {
        let rest = file.get(at..).filter(|rest| !rest.is_empty())?;
        let claimed = frame_len(rest).map_or(rest.len(), |len| len.min(rest.len()));
        let record = decode(&rest[..claimed]);
        let len = if record.is_ok() { claimed } else { recovered_len(rest).unwrap_or(claimed) };
        at += len;
        Some((at - len..at, record))
    })
}

/// Reads the next frame of an [`Export`](crate::Export). `None` at its end.
///
/// # Errors
/// Those of `from`; `InvalidData` if the frame is damaged.
pub fn read_record(from: &mut dyn Read) -> io::Result<Option<Record>> {
    let mut frame = Vec::new();
    from.take(FRAME_HEADER_LEN as u64).read_to_end(&mut frame)?;
    if frame.is_empty() {
        return Ok(None);
    }
    // Grows with the data that arrives, not with what a damaged length claims.
    let rest = frame_len(&frame).map_or(0, |len| len - frame.len());
    from.take(rest as u64).read_to_end(&mut frame)?;
    decode(&frame).map(Some)
}
