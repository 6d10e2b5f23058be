//! `protobuf_decode`: values, errors and limits.

use std::sync::{Arc, LazyLock};

use proptest::prelude::*;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};
use protox::prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Value as Json, json};

use super::limits::peak_mib;
use super::sample;
use crate::budget::Budget;
use crate::{Schema, Statement, eval};

/// A `plant.Reading`, serialized by Google's `protobuf` 7.37.1 for Python.
const FROM_PYTHON: &str = "\
    0a6d099a9999999999b93f15cdcca8411880808080f8ffffffff01208080808080808080800128ffffffff0f30ffffffffff\
    ffffffff0138ffffffff0f40ffffffffffffffffff014dffffffff51ffffffffffffffff5dffffffff61feffffffffffffff\
    68017203c2b0437a02ff001001180022040801100922002a0301d80432050a016110003a0f08f9ffffffffffffffff011202\
    080242046f76656e520c0880b1ef86071080cab5ee015a1608ffffffffffffffffff011080b6ca91feffffffff0162006a25\
    0a230a016b121e321c0a0911000000000000f03f0a0208000a031a01780a0220000a022a00";
const LEGACY: &str = "message Old { required int32 id = 1; optional int32 n = 2 [default = 5];
    repeated group Part = 3 { optional string name = 4; } map<bool, int32> flags = 5; repeated fixed32 all = 6; }";

static PLANT: LazyLock<FileDescriptorSet> = LazyLock::new(|| compile(include_str!("plant.proto")));
static SCHEMA: LazyLock<Arc<Schema>> = LazyLock::new(|| schema(&PLANT));
static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::from_file_descriptor_set(PLANT.clone()).unwrap());

struct Source(String);

impl FileResolver for Source {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if name == "a.proto" {
            File::from_source(name, &self.0)
        } else {
            GoogleFileResolver::new().open_file(name)
        }
    }
}

fn compile(source: &str) -> FileDescriptorSet {
    let mut compiler = protox::Compiler::with_file_resolver(Source(source.to_owned()));
    compiler.include_imports(true).open_file("a.proto").unwrap().file_descriptor_set()
}

fn schema(set: &FileDescriptorSet) -> Arc<Schema> {
    Arc::new(Schema::new(&set.encode_to_vec()).unwrap())
}

fn bound(sql: &str, schema: &Arc<Schema>) -> Result<Statement, String> {
    let statement = Statement::parse(sql).map_err(|error| error.what)?;
    statement.bind(&|_| Ok(schema.clone())).map_err(|error| error.what)?;
    Ok(statement)
}

fn decoder(schema: &Arc<Schema>, message: &str) -> Statement {
    bound(&format!("SELECT protobuf_decode(payload, 's', '{message}').* FROM \"#\""), schema).unwrap()
}

fn rows(statement: &Statement, payload: &[u8]) -> Result<Json, String> {
    Ok(statement.rows(&sample(payload)).map_err(|failed| failed.0)?.iter().map(super::json).collect())
}

fn reading(payload: &[u8]) -> Result<Json, String> {
    Ok(rows(&decoder(&SCHEMA, "plant.Reading"), payload)?[0].take())
}

/// A `plant.Reading` from the text format.
fn encoded(text: &str) -> Vec<u8> {
    let message = POOL.get_message_by_name("plant.Reading").unwrap();
    DynamicMessage::parse_text_format(message, text).unwrap().encode_to_vec()
}

fn delimited(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut out);
    encode_varint(bytes.len() as u64, &mut out);
    out.extend_from_slice(bytes);
    out
}

fn from_python() -> Vec<u8> {
    (0..FROM_PYTHON.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&FROM_PYTHON[at..at + 2], 16).unwrap())
        .collect()
}

#[test]
fn every_type_of_field_has_its_documented_value() {
    let scalars = json!({
        "d": 0.1, "f": 21.1, "i32": i32::MIN, "i64": i64::MIN, "u32": u32::MAX, "u64": u64::MAX, "s32": i32::MIN,
        "s64": i64::MIN, "f32": u32::MAX, "f64": u64::MAX, "sf32": -1, "sf64": -2, "on": true, "text": "°C",
        "raw": "/wA=",
    });
    let expected = json!({
        "scalars": scalars, "state": "RUNNING", "level": 0, "cells": [{"no": 1, "mv": -5}, {"no": 0, "mv": 0}],
        "samples": [-1, 300], "counts": {"a": 0}, "by_id": {"-7": {"no": 2, "mv": 0}}, "name": "oven", "cell": null,
        "at": "2030-01-01T00:00:00.500Z", "took": -1.5, "limit": 0, "extra": {"k": [1.0, null, "x", false, {}]},
        "previous": null,
    });
    assert_eq!(reading(&from_python()), Ok(expected));
    let absent = json!({
        "scalars": null, "state": "IDLE", "level": null, "cells": [], "samples": [], "counts": {}, "by_id": {},
        "name": null, "cell": null, "at": null, "took": null, "limit": null, "extra": null, "previous": null,
    });
    assert_eq!(reading(b""), Ok(absent));
}

#[test]
fn repeated_occurrences_merge_and_unknown_fields_are_skipped() {
    let all = |texts: &[&str]| texts.iter().flat_map(|text| encoded(text)).collect::<Vec<u8>>();
    for (payload, pointer, expected) in [
        (all(&["cell { no: 1 }", "cell { mv: 2 }"]), "/cell", json!({"no": 1, "mv": 2})),
        (all(&["cell { no: 1 }", "name: 'x'", "cell { mv: 2 }"]), "/cell", json!({"no": 0, "mv": 2})),
        (all(&["cell { no: 1 }", "name: 'x'"]), "/cell", json!(null)),
        (all(&["counts { key: 'a' value: 1 }", "counts { key: 'a' value: 2 }"]), "/counts", json!({"a": 2})),
        (all(&["scalars { d: nan }"]), "/scalars/d", json!(null)),
        (all(&["scalars { f: -inf }"]), "/scalars/f", json!(null)),
        (all(&["at { seconds: -1 nanos: 1 }"]), "/at", json!("1969-12-31T23:59:59.000000001Z")),
        // Unpacked, then packed.
        (b"\x28\x01\x2a\x01\x02".to_vec(), "/samples", json!([-1, 1])),
        (b"\x10\x07".to_vec(), "/state", json!(7)),
        // Field 15 as a varint and as a group that contains a field 3.
        (b"\x78\x01\x7b\x18\x09\x7c".to_vec(), "/level", json!(null)),
    ] {
        assert_eq!(reading(&payload).unwrap().pointer(pointer), Some(&expected), "{payload:?}");
    }
}

#[test]
fn proto2_has_required_fields_groups_and_no_implicit_defaults() {
    let old = decoder(&schema(&compile(LEGACY)), "Old");
    let expected = json!([{"id": 1, "n": null, "part": [{"name": "a"}], "flags": {"false": 0}, "all": []}]);
    assert_eq!(rows(&old, b"\x08\x01\x1b\x22\x01a\x1c\x2a\x00"), Ok(expected));
    assert!(rows(&old, b"").unwrap_err().ends_with("Old.id: the required field is missing"));
    assert!(rows(&old, b"\x08\x01\x32\x03abc").unwrap_err().ends_with("Old.all: the data is truncated"));
}

#[test]
fn an_invalid_payload_fails_with_its_field_and_cause() {
    let nested = (0..64).fold(Vec::new(), |inner, _| delimited(14, &inner));
    for (payload, cause) in [
        (&b"\x42\x05ab"[..], "plant.Reading.name: the data is truncated"),
        (b"\x42\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "plant.Reading.name: the data is truncated"),
        (b"\x42\x01\xff", "plant.Reading.name: the string is not UTF-8"),
        (b"\x22\x02\x0a\x00", "plant.Cell.no: expected uint32, got a length-delimited value"),
        (b"\x08\x01", "plant.Reading.scalars: expected plant.Scalars, got a varint"),
        (b"\x18\x80", "plant.Reading.level: a varint is invalid or truncated"),
        (b"\x00", "a field tag is invalid or truncated"),
        (b"\x7c", "an end-group tag has no matching start"),
        (br#"{"temp": 31.5}"#, "invalid Protobuf"),
        (&encoded("at { seconds: 253402300800 }"), "plant.Reading.at: the timestamp is out of range"),
        (&encoded("at { nanos: -1 }"), "the timestamp is out of range"),
        (&nested, "plant.Reading.previous: nested more than 64 levels deep"),
        (&b"\x7b".repeat(1 << 20), "nested more than 64 levels deep"),
    ] {
        let why = reading(payload).unwrap_err();
        assert!(why.contains(cause), "{cause}: {why}");
    }
}

#[test]
fn names_are_checked_before_any_message() {
    let schema = schema(&compile("package p; message A { message B {} } message C { message B {} }"));
    for (call, expected) in [
        ("protobuf_decode(payload, 's', 'A')", Ok(())),
        ("protobuf_decode(payload, 's', '.p.A.B')", Ok(())),
        ("schema_decode('s', payload, 'p.A')", Ok(())),
        ("protobuf_decode(payload, 's', 'B')", Err("use one of p.A.B, p.C.B")),
        ("protobuf_decode(payload, 's', 'X')", Err("schema s has no message X; it has p.A, ")),
        ("protobuf_decode(payload, topic, 'A')", Err("the schema name must be a string")),
        ("protobuf_decode(payload, 's')", Err("expected protobuf_decode(")),
        ("schema_decode('s', payload)", Err("only Protobuf")),
    ] {
        let found = bound(&format!("SELECT {call} AS v FROM \"#\""), &schema).map(drop);
        let is_expected = expected
            .map_or_else(|part| found.as_ref().is_err_and(|why| why.contains(part)), |()| found.is_ok());
        assert!(is_expected, "{call}: {found:?}");
    }
}

#[test]
fn the_payload_is_decoded_once_for_all_columns_and_rows() {
    let call = "protobuf_decode(payload, 's', 'Reading')";
    let sql = format!(
        "SELECT {call}.name AS name, c.no AS n FROM \"#\", UNNEST({call}.cells) AS c WHERE {call}.state = 'IDLE'"
    );
    let statement = bound(&sql, &SCHEMA).unwrap();
    let payload = [encoded("name: 'oven'"), encoded("cells { no: 7 }").repeat(20_000)].concat();
    assert_eq!(rows(&statement, &payload), Ok(json!(vec![json!({"name": "oven", "n": 7}); 20_000])));
    assert!(
        statement.try_evaluate(&sample(&from_python())).is_some(),
        "a typical message fits the inline budget"
    );

    let sql = "SELECT protobuf_decode(base64_decode(payload.b), 's', 'Cell').no AS n FROM \"#\"";
    let statement = bound(sql, &SCHEMA).unwrap();
    assert_eq!(rows(&statement, br#"{"b": "CAc="}"#), Ok(json!([{"n": 7}])));
    assert_eq!(rows(&statement, b"{}"), Ok(json!([{"n": null}])));
}

#[test]
fn hostile_payloads_and_schemas_stay_within_the_budget() {
    let fields: String =
        (1..=1000).map(|n| format!("optional int32 {}{n} = {n};", "f".repeat(200))).collect();
    let long_enum = format!("enum E {{ {} = 0; }}", "E".repeat(200));
    let source = format!(
        "message Wide {{ {fields} }} {long_enum} message M {{ repeated Wide w = 1; repeated E e = 2; }}"
    );
    let (hostile, plant) = (decoder(&schema(&compile(&source)), "M"), decoder(&SCHEMA, "Reading"));
    for (statement, payload) in [
        (&plant, delimited(4, b"").repeat(1 << 19)),
        (&plant, delimited(7, b"").repeat(1 << 19)),
        (&plant, delimited(5, &vec![0; 4 << 20])),
        (&hostile, delimited(1, b"").repeat(1 << 19)),
        (&hostile, delimited(2, &vec![0; 1 << 20])),
    ] {
        assert!(statement.try_evaluate(&sample(&payload)).is_none());
        let peak = peak_mib(|| {
            let why = rows(statement, &payload).map(drop).unwrap_err();
            assert!(why.contains("64 MiB") || why.contains("too much work"), "{why}");
        });
        assert!(peak < 128, "{peak} MiB");
    }
    // Skipped fields allocate nothing, so only work limits them.
    let unknown = b"\x78\x00".repeat(1 << 19);
    let why = eval::rows(&plant.0, &sample(&unknown), &Budget::new(5_000_000, 64 << 20)).unwrap_err().0;
    assert!(why.contains("too much work"), "{why}");
}

#[test]
fn an_invalid_descriptor_set_is_rejected_with_the_reason() {
    fn cell(file: &mut FileDescriptorProto) -> &mut DescriptorProto {
        &mut file.message_type[0]
    }
    type Damage = fn(&mut FileDescriptorProto);
    let cases: [(Damage, &str); 10] = [
        (|file| file.syntax = Some("editions".into()), "not supported"),
        (
            |file| file.enum_type.clear(),
            "plant.Reading.state: the type plant.State is not in the descriptor set",
        ),
        (|file| file.package = Some("p".repeat(300)), "exceeds 255 bytes"),
        (|file| cell(file).name = Some("Reading".into()), "plant.Reading is defined twice"),
        (|file| cell(file).field[0].name = Some("mv".into()), "plant.Cell.mv: is defined twice"),
        (|file| cell(file).field[0].name = Some("a\n".into()), "letters, digits and underscores"),
        (|file| cell(file).field[0].number = Some(2), "uses the field number 2 twice"),
        (|file| cell(file).field[0].number = Some(-1), "invalid field number"),
        (|file| file.message_type[2].nested_type[0].field.truncate(1), "not a valid map entry"),
        (
            |file| {
                let message = |n| DescriptorProto { name: Some(format!("M{n}")), ..Default::default() };
                (file.package, file.message_type) = (Some("p".repeat(240)), (0..5000).map(message).collect());
            },
            "too long in total",
        ),
    ];
    for (damage, reason) in cases {
        let mut set = PLANT.clone();
        damage(set.file.last_mut().unwrap());
        let why = Schema::new(&set.encode_to_vec()).map(drop).unwrap_err();
        assert!(why.contains(reason), "{reason}: {why}");
    }
    let deep = (0..1000).fold(Vec::new(), |inner, _| delimited(3, &inner));
    for bytes in [b"message A {}".to_vec(), Vec::new(), delimited(1, &delimited(4, &deep))] {
        assert!(Schema::new(&bytes).is_err());
    }
}

/// Replaces some bytes.
fn mutated(mut bytes: Vec<u8>, changes: &[(prop::sample::Index, u8)]) -> Vec<u8> {
    for (at, byte) in changes {
        *at.get_mut(&mut bytes) = *byte;
    }
    bytes
}

proptest! {
    /// `prost-reflect` serializes canonically: merged, packed, and without overwritten values.
    #[test]
    fn a_payload_decodes_like_its_canonical_form(changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3)) {
        let payload = mutated([from_python(), encoded("cell { no: 1 } scalars { i32: 5 }"), from_python()].concat(), &changes);
        let found = reading(&payload);
        if let Ok(oracle) = DynamicMessage::decode(POOL.get_message_by_name("plant.Reading").unwrap(), &*payload) {
            prop_assert_eq!(found, reading(&oracle.encode_to_vec()));
        }
    }

    #[test]
    fn a_damaged_descriptor_set_never_panics(changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
        if let Ok(schema) = Schema::new(&mutated(PLANT.encode_to_vec(), &changes)) {
            schema.describe().for_each(drop);
            let sql = "SELECT protobuf_decode(payload, 's', 'Reading') AS r FROM \"#\"";
            let _ = bound(sql, &Arc::new(schema)).map(|statement| rows(&statement, &from_python()));
        }
    }
}
