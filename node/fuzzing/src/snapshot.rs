//! What a node reads from its disk or from another node: records of the log, entries, votes,
//! snapshots and the state in them.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cluster::raft::codec;
use cluster::store::record::{self, Kind, Stamp};
use cluster::store::segment::{self, Progress};
use cluster::store::{SnapshotReader, SnapshotWriter, StateFile};
use state::State;

use super::source::Source;

/// Number and owner of the log segment that is read.
const SEGMENT: (u32, u64) = (3, 7);

/// Input: a selector, then the data to read.
pub fn snapshot(input: &[u8]) {
    let mut source = Source::new(input);
    let selector = source.u8();
    match selector % 6 {
        0 => file(source.rest()),
        1 => drop(State::read(&mut source.rest(), Arc::default())),
        2 => state(&mut source, 1 + selector / 6 % 2),
        3 => consensus(source.rest()),
        4 => log(source.rest(), source.rest()),
        _ => records(&mut source),
    }
}

/// A snapshot file, valid or not.
fn file(bytes: &[u8]) {
    let verified = SnapshotReader::new(StateFile::Snapshot, bytes).and_then(SnapshotReader::verify);
    let mut read = Vec::new();
    let result = SnapshotReader::new(StateFile::Snapshot, bytes).and_then(|mut reader| {
        reader.read_to_end(&mut read)?;
        Ok(reader.header().to_vec())
    });
    assert_eq!(verified.is_ok(), result.is_ok());
    // Any content is read back unchanged.
    let mut writer = SnapshotWriter::new(StateFile::Snapshot, Vec::new(), bytes).expect("short");
    std::io::Write::write_all(&mut writer, bytes).expect("writing to memory");
    let written = writer.finish().expect("writing to memory");
    let header = SnapshotReader::new(StateFile::Snapshot, &written[..])
        .and_then(SnapshotReader::verify)
        .expect("whole");
    assert_eq!(header, bytes);
}

/// A state from records with valid checksums and any content. If it can be read, it must be the same after writing
/// and reading it again.
fn state(source: &mut Source<'_>, version: u8) {
    let mut bytes = [&b"RKYSTATE"[..], &[version, 0, 0, 0]].concat();
    while !source.is_empty() {
        let (kind, body) = (source.u8(), source.slice());
        let mut head = [kind, 0, 0, 0, 0];
        head[1..].copy_from_slice(&(body.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&head);
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&head), body);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes.extend_from_slice(body);
    }
    let Ok(state) = State::read(&mut &bytes[..], Arc::default()) else { return };
    let write = |state: &State| {
        let mut out = Vec::new();
        state.freeze().write(&mut out).expect("writing to memory");
        out
    };
    let written = write(&state);
    let again = State::read(&mut &written[..], Arc::default()).expect("what was written can be read");
    assert!(write(&again) == written, "a restored state differs");
}

/// Entries, votes, log ids and the headers of snapshots, as encoded on disk.
fn consensus(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    if let Ok(entry) = codec::decode_entry(bytes.clone()) {
        let again = codec::encode_entry(&entry);
        assert!(again.len() >= codec::entry_len(&entry));
        assert_eq!(codec::decode_entry(again).expect("well-formed"), entry);
    }
    if let Ok(vote) = codec::decode_vote(bytes.clone()) {
        assert_eq!(codec::encode_vote(&vote), bytes);
    }
    if let Ok(log_id) = codec::decode_log_id(bytes.clone()) {
        assert_eq!(codec::encode_log_id(log_id.as_ref()), bytes);
    }
    if let Ok(meta) = codec::decode_snapshot_meta(bytes) {
        let again = codec::encode_snapshot_meta(&meta);
        assert_eq!(codec::decode_snapshot_meta(again).expect("well-formed"), meta);
    }
}

/// A segment of valid records, followed by any bytes.
fn records(source: &mut Source<'_>) {
    const KINDS: [Kind; 6] =
        [Kind::Entry, Kind::Vote, Kind::Truncate, Kind::Purge, Kind::Committed, Kind::Seal];
    let mut written = Vec::new();
    for _ in 0..source.u8() % 16 {
        let (shape, group) = (source.u8(), u64::from(source.u8()));
        let stamp = Stamp { segment: SEGMENT.0, group, ends_group: shape & 0x80 != 0 };
        let kind = KINDS[usize::from(shape % 6)];
        let index = u64::from(source.u16());
        let payload = source.slice();
        let start = written.len();
        record::put(&mut written, stamp, kind, index, [payload, &[]]);
        let raw = record::parse(&written[start..], SEGMENT.0).expect("whole");
        assert_eq!((raw.kind, raw.group, raw.ends_group), (kind, group, stamp.ends_group));
        assert_eq!((raw.index, raw.payload, raw.size()), (index, payload, written.len() - start));
    }
    log(&written, source.rest());
}

/// A segment with a valid header, these bytes and this tail, as the last one of its log or not.
fn log(whole: &[u8], tail: &[u8]) {
    let (number, owner) = SEGMENT;
    let capacity = (segment::HEAD_LEN + whole.len() + tail.len()) as u32;
    let bytes = [&segment::head(number, owner, capacity), whole, tail].concat();
    for last in [false, true] {
        let mut ends_at = segment::HEAD_LEN;
        let scanned = segment::scan_bytes(
            Path::new(""),
            &bytes,
            number,
            owner,
            last,
            &mut Progress::default(),
            |at, raw| {
                assert_eq!(at as usize, ends_at);
                ends_at += raw.size();
                Ok(())
            },
        );
        assert!(ends_at <= bytes.len());
        if let Ok((found, segment::End::Open { at, .. })) = scanned {
            assert!(last);
            assert_eq!((found, at as usize), (capacity, ends_at));
        }
    }
}
