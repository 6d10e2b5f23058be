//! Both formats are pinned by snapshots of one state, which has every kind of item and every field.
//!
//! The encoder of release 0.2 wrote the fixtures in format 1. No test regenerates them.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use serde::Serialize;
use util::fixture;

use super::encode::Encoder;
use super::items::kind;
use super::records::Records;
use super::{Record, VERSION};
use crate::format::fields::{FieldError, fields};
use crate::format::v1;
use crate::release::{V0_3, V0_4};
use crate::{Contents, State};

const HEADER_BYTES: usize = 12;

const CONTENTS: Contents = Contents {
    sessions: 4,
    queued_messages: 38,
    queued_bytes: 456,
    retained_messages: 3,
    retained_bytes: 60,
    users: 1,
    rules: 1,
    bans: 1,
    flows: 1,
    delayed_messages: 1,
    delayed_bytes: 15,
    streams: 2,
    stream_messages: 8,
    stream_bytes: 170,
    work_queues: 2,
    jobs: 9,
    dead_letters: 3,
    tenants: 1,
    schemas: 1,
};

fn pinned_snapshot(name: &str) -> Vec<u8> {
    fixture::read(name).pop().expect("a snapshot").1
}

fn level_16() -> Vec<u8> {
    pinned_snapshot("format-1/state-level-16.hex")
}

/// Has the kinds that the message store superseded.
fn level_10() -> Vec<u8> {
    pinned_snapshot("format-1/state-level-10.hex")
}

fn level_17() -> Vec<u8> {
    write_at(load(&level_16()), V0_3)
}

fn load(mut snapshot: &[u8]) -> State {
    State::read(&mut snapshot, Arc::default()).expect("a valid snapshot")
}

fn write_at(mut state: State, level: u32) -> Vec<u8> {
    state.cluster.feature_level = level;
    let mut snapshot = Vec::new();
    state.freeze().write(&mut snapshot).expect("writing to memory");
    snapshot
}

fn version(snapshot: &[u8]) -> u32 {
    u32::from_le_bytes(snapshot[8..HEADER_BYTES].try_into().expect("four bytes"))
}

fn records(snapshot: &[u8]) -> Vec<Record> {
    let mut rest = &snapshot[HEADER_BYTES..];
    std::iter::from_fn(|| (!rest.is_empty()).then(|| Record::read(&mut rest).expect("a record"))).collect()
}

fn kinds(snapshot: &[u8]) -> BTreeSet<u8> {
    records(snapshot).iter().map(|record| record.kind).collect()
}

/// Frames `records` with valid checksums, after the header of `snapshot`.
fn reassemble(snapshot: &[u8], records: &[Record]) -> Vec<u8> {
    let mut bytes = snapshot[..HEADER_BYTES].to_vec();
    let mut out = Records::new(&mut bytes);
    for record in records {
        for byte in &record.body {
            out.item(record.kind, byte).expect("writing to memory");
        }
    }
    out.flush().expect("writing to memory");
    bytes
}

/// The errors of the loader and of [`Contents`].
fn errors(snapshot: &[u8]) -> [std::io::Error; 2] {
    let errors = [
        State::read(&mut &*snapshot, Arc::default()).map(drop).expect_err("an invalid snapshot"),
        Contents::read(&mut &*snapshot).expect_err("an invalid snapshot"),
    ];
    assert!(errors.iter().all(|error| error.kind() == ErrorKind::InvalidData), "{errors:?}");
    errors
}

#[test]
fn the_fixtures_have_every_kind_of_format_1() {
    let current = kinds(&level_16());
    let superseded: Vec<u8> = kinds(&level_10()).difference(&current).copied().collect();
    use v1::snapshot::kind::{BACKLOG, CLAIM, MESSAGE};
    assert_eq!(superseded, [MESSAGE, CLAIM, BACKLOG]);
    assert_eq!(current.len() + superseded.len(), 66);
}

#[test]
fn format_2_matches_its_fixture_and_has_every_kind() {
    let now = [("state".to_owned(), level_17())];
    for (_, snapshot) in fixture::pinned("format-2/state.hex", &now) {
        assert_eq!(version(&snapshot), VERSION);
        assert!(kinds(&snapshot).into_iter().eq((kind::META..=kind::GLOBALS).chain([kind::END])));
        assert!(write_at(load(&snapshot), V0_3) == snapshot);
    }
}

/// A node may write a snapshot of an old cluster's state before the level is raised.
#[test]
fn a_state_of_format_1_is_written_in_format_2_at_its_own_level() {
    for snapshot in [level_16(), level_10()] {
        assert_eq!(version(&snapshot), v1::snapshot::VERSION);
        let level = load(&snapshot).cluster().feature_level();
        let converted = write_at(load(&snapshot), level);
        assert_eq!(version(&converted), VERSION);
        assert_eq!(load(&converted).cluster().feature_level(), level);
        assert!(write_at(load(&converted), level) == converted, "level {level}");
        let contents = |mut snapshot: &[u8]| Contents::read(&mut snapshot).expect("a valid snapshot");
        assert_eq!(contents(&converted), contents(&snapshot), "level {level}");
    }
}

#[test]
fn both_formats_have_the_contents_that_release_0_2_counted() {
    for snapshot in [level_16(), level_17()] {
        assert_eq!(Contents::read(&mut snapshot.as_slice()).expect("a valid snapshot"), CONTENTS);
    }
}

#[test]
fn an_unknown_kind_asks_for_an_upgrade() {
    for snapshot in [level_16(), level_17()] {
        let mut records = records(&snapshot);
        records.insert(2, Record { kind: 254, body: vec![0] });
        for error in errors(&reassemble(&snapshot, &records)) {
            assert!(error.to_string().ends_with("kind 254, unknown to this node; upgrade it"), "{error}");
        }
    }
}

#[test]
fn an_unknown_field_is_refused() {
    const UNKNOWN: u8 = 99;
    let snapshot = level_17();
    let mut refused = BTreeSet::new();
    for index in 0..records(&snapshot).len() {
        let mut records = records(&snapshot);
        let record = &mut records[index];
        // Only an empty list of fields can be found without decoding the body.
        if has_fields(record.kind) {
            continue;
        }
        assert_eq!(record.body.pop(), Some(0), "kind {}", record.kind);
        record.body.extend([1, UNKNOWN, 1, 0]);
        refused.insert(record.kind);
        for error in errors(&reassemble(&snapshot, &records)) {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<FieldError>());
            assert!(matches!(cause, Some(FieldError::Unknown { number: 99, .. })), "{error}");
        }
    }
    assert!(refused.contains(&kind::CLAIM) && refused.contains(&kind::END));
}

fn has_fields(kind: u8) -> bool {
    [kind::MESSAGE, kind::RETAINED, kind::API_KEY, kind::STREAM, kind::WORK_QUEUE, kind::GLOBALS]
        .contains(&kind)
}

#[test]
fn a_missing_record_is_detected() {
    for (snapshot, ban) in [(level_16(), v1::snapshot::kind::BAN), (level_17(), kind::BAN)] {
        let mut records = records(&snapshot);
        assert!(reassemble(&snapshot, &records) == snapshot);
        records.retain(|record| record.kind != ban);
        errors(&reassemble(&snapshot, &records));
    }
}

#[test]
fn a_duplicate_record_is_detected() {
    use v1::snapshot::kind as old;
    for (snapshot, kind, what) in [
        (level_10(), old::CLAIM, "duplicate client ID"),
        (level_16(), old::NODES, "duplicate node list"),
        (level_16(), old::CLAIM_WITH_OVERFLOW, "duplicate client ID"),
        (level_17(), kind::NODES, "duplicate node list"),
        (level_17(), kind::CLAIM, "duplicate client ID"),
    ] {
        let mut records = records(&snapshot);
        let index = records.iter().position(|record| record.kind == kind).expect("a record of this kind");
        records.insert(index, Record { kind, body: records[index].body.clone() });
        let doubled = reassemble(&snapshot, &records);
        let error = State::read(&mut doubled.as_slice(), Arc::default()).map(drop).expect_err(what);
        assert!(error.to_string().contains(what), "{error}");
    }
}

#[test]
fn a_field_is_neither_written_nor_dropped_below_its_release() {
    #[derive(Serialize)]
    struct Grown {
        #[serde(skip)]
        added: u8,
    }
    fields! {
        Grown {
            1 => added since V0_4,
        }
    }
    let write = |level, added| {
        let mut bytes = Vec::new();
        Encoder::new(&mut bytes, level)?.item(kind::META, 0u8, &Grown { added })
    };
    assert!(write(V0_3, 0).is_ok());
    assert!(write(V0_3, 1).is_err());
    assert!(write(V0_4, 1).is_ok());
}
