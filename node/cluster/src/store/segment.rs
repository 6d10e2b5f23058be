//! One file of the log: a header, records, and the rest of its preallocated space.
//!
//! ```text
//! magic 8 │ format u16 │ 0 u16 │ number u32 │ owner u64 │ capacity u32 │ crc32c u32 │ records …
//! ```

use std::fs::File;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::OpenError;
use super::record::{self, HEADER_LEN, Kind, Raw};

/// Bytes before the first record.
pub const HEAD_LEN: usize = 32;
/// Version of the segment format that is written; older ones are read.
pub const FORMAT: u16 = 1;

const MAGIC: [u8; 8] = *b"RKRY-LOG";

/// A segment whose records are still needed.
pub struct Segment {
    pub number: u32,
    pub path: PathBuf,
    pub file: Arc<File>,
    /// Bytes, header included.
    pub capacity: u32,
    /// Highest index of an entry ever written to it.
    pub last_entry: Option<u64>,
}

/// The name of the segment file with this number.
pub fn file_name(number: u32) -> String {
    format!("{number:010}.log")
}

/// The number in a segment's file name.
pub fn number_of(path: &Path) -> Option<u32> {
    let name = path.file_name()?.to_str()?;
    let digits = name.strip_suffix(".log")?;
    (digits.len() == 10 && digits.bytes().all(|b| b.is_ascii_digit())).then(|| digits.parse().ok())?
}

pub fn head(number: u32, owner: u64, capacity: u32) -> [u8; HEAD_LEN] {
    let mut head = [0; HEAD_LEN];
    head[..8].copy_from_slice(&MAGIC);
    head[8..10].copy_from_slice(&FORMAT.to_le_bytes());
    head[12..16].copy_from_slice(&number.to_le_bytes());
    head[16..24].copy_from_slice(&owner.to_le_bytes());
    head[24..28].copy_from_slice(&capacity.to_le_bytes());
    let crc = crc32c::crc32c(&head[..28]);
    head[28..].copy_from_slice(&crc.to_le_bytes());
    head
}

/// Checks the header and returns the capacity.
fn check_head(path: &Path, bytes: &[u8], number: u32, owner: u64) -> Result<u32, OpenError> {
    let Some(head) = bytes.get(..HEAD_LEN) else {
        return Err(OpenError::damaged(path, 0, "truncated header"));
    };
    if head[..8] != MAGIC {
        return Err(OpenError::damaged(path, 0, "not a log segment"));
    }
    let format = u16::from_le_bytes([head[8], head[9]]);
    if format > FORMAT {
        return Err(OpenError::NewerFormat {
            path: path.to_owned(),
            found: format.into(),
            known: FORMAT.into(),
        });
    }
    if crc32c::crc32c(&head[..28]).to_le_bytes() != head[28..32] {
        return Err(OpenError::damaged(path, 28, "header checksum mismatch"));
    }
    let found =
        u64::from_le_bytes([head[16], head[17], head[18], head[19], head[20], head[21], head[22], head[23]]);
    if found != owner {
        return Err(OpenError::Foreign { path: path.to_owned(), found, expected: owner });
    }
    if head[12..16] != number.to_le_bytes() {
        return Err(OpenError::damaged(
            path,
            12,
            "the segment number in the header does not match the file name",
        ));
    }
    Ok(u32::from_le_bytes([head[24], head[25], head[26], head[27]]))
}

/// How far the records have been read, across segments.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    pub group: u64,
    /// The last record read was its group's last.
    pub group_whole: bool,
}

/// How a segment's records end.
#[derive(Debug, PartialEq, Eq)]
pub enum End {
    Sealed,
    /// The records end at `at`. `dirty`: the rest of the file is not all zeros, as it should be.
    Open {
        at: u32,
        dirty: bool,
    },
}

/// Reads every record of the segment at `path`, whose content is `bytes`. `last`: this is the newest segment, so it may
/// end with an interrupted write, which was never acknowledged.
///
/// # Errors
/// Errors of `each`, and damage: any bad record that is not left by an interrupted write.
pub fn scan_bytes(
    path: &Path,
    bytes: &[u8],
    number: u32,
    owner: u64,
    last: bool,
    progress: &mut Progress,
    mut each: impl FnMut(u32, Raw<'_>) -> Result<(), String>,
) -> Result<(u32, End), OpenError> {
    let capacity = check_head(path, bytes, number, owner)?;
    let mut at = HEAD_LEN;
    while let Some(raw) = bytes.get(at..).and_then(|rest| record::parse(rest, number)) {
        if raw.group < progress.group {
            return Err(OpenError::damaged(path, at as u64, "a record is out of order"));
        }
        *progress = Progress { group: raw.group, group_whole: raw.ends_group };
        if raw.kind == Kind::Seal {
            return Ok((capacity, End::Sealed));
        }
        let len = raw.size();
        each(at as u32, raw).map_err(|what| OpenError::damaged(path, at as u64, what))?;
        at += len;
    }
    if !last {
        return Err(OpenError::damaged(
            path,
            at as u64,
            "invalid record, but a later file continues the log",
        ));
    }
    // Each group is synced before the next is written. So a valid record of a later group proves that the broken group
    // was complete once.
    let broken = if progress.group_whole { progress.group + 1 } else { progress.group };
    let rest = &bytes[at..];
    // Groups are numbered consecutively, and each has a record. Without a valid record, the numbers are unknown.
    let newest = if progress.group == 0 { u64::MAX } else { broken + 1 + (rest.len() / HEADER_LEN) as u64 };
    if let Some(offset) = later_group(rest, number, &(broken + 1..=newest)) {
        let what =
            format!("invalid record, but valid records of later writes follow at byte {}", at + offset);
        return Err(OpenError::damaged(path, at as u64, what));
    }
    let dirty = bytes.len() < capacity as usize || first_nonzero(rest).is_some();
    Ok((capacity, End::Open { at: at as u32, dirty }))
}

/// Skips whole pages with `memcmp`: most of an open segment is zeros.
fn first_nonzero(bytes: &[u8]) -> Option<usize> {
    static ZEROS: [u8; 4096] = [0; _];
    let mut skipped = 0;
    while *bytes.get(skipped)? == 0 && bytes[skipped..].starts_with(&ZEROS) {
        skipped += ZEROS.len();
    }
    Some(skipped + bytes[skipped..].iter().position(|byte| *byte != 0)?)
}

/// Offset of the first valid record of one of these groups.
///
/// A recycled segment is full of old payloads, in which many offsets look like the header of a record of megabytes. So the
/// group is checked before the checksum.
fn later_group(bytes: &[u8], number: u32, groups: &RangeInclusive<u64>) -> Option<usize> {
    let mut at = 0;
    while at + HEADER_LEN <= bytes.len() {
        // The kind is never 0, so zeros can be skipped.
        let kind = first_nonzero(&bytes[at + 8..])?;
        at += kind;
        let header = bytes.get(at..at + HEADER_LEN)?;
        if groups.contains(&record::claimed_group(header)) && record::parse(&bytes[at..], number).is_some() {
            return Some(at);
        }
        at += 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a checksum for each candidate, this would read 8 TiB, far more than the test timeout allows.
    #[test]
    fn stale_payloads_that_look_like_long_records_are_skipped_but_damage_is_found() {
        let put = |bytes: &mut Vec<u8>, group| {
            record::put(
                bytes,
                record::Stamp { segment: 1, group, ends_group: true },
                Kind::Vote,
                0,
                [b"vote", b""],
            );
        };
        let scan = |bytes: &[u8]| {
            scan_bytes(Path::new("1.log"), bytes, 1, 7, true, &mut Progress::default(), |_, _| Ok(()))
        };
        let mut bytes = head(1, 7, 12 << 20).to_vec();
        put(&mut bytes, 100);
        let at = bytes.len() as u32;
        bytes.extend([1, 0, 0x40, 0].repeat(3 << 20));
        assert_eq!(scan(&bytes).expect("an interrupted write").1, End::Open { at, dirty: true });
        put(&mut bytes, 102);
        assert!(scan(&bytes).is_err());
    }

    #[test]
    fn a_nonzero_byte_is_found_at_and_around_page_boundaries() {
        for len in [0, 1, 4_095, 4_096, 4_097, 8_192] {
            let mut bytes = vec![0; len];
            assert_eq!(first_nonzero(&bytes), None);
            bytes.extend([1, 0]);
            assert_eq!(first_nonzero(&bytes), Some(len));
        }
    }
}
