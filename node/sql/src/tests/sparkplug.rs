//! `sparkplug_decode`, on payloads that are put together field by field.

use std::io::Read;
use std::sync::Arc;

use flate2::Compression;
use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};
use proptest::prelude::*;
use prost::encoding::encode_varint;
use serde_json::{Value as Json, json};

use super::sample;
use crate::{Births, Input, Statement, metric_table};

const DATA: &str = "spBv1.0/g/DDATA/e/d";

fn field(number: u64, wire_type: u64, head: Option<u64>, rest: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_varint((number << 3) | wire_type, &mut out);
    head.into_iter().for_each(|head| encode_varint(head, &mut out));
    out.extend_from_slice(rest);
    out
}

fn int(number: u64, value: u64) -> Vec<u8> {
    field(number, 0, Some(value), &[])
}

fn bytes(number: u64, content: impl AsRef<[u8]>) -> Vec<u8> {
    field(number, 2, Some(content.as_ref().len() as u64), content.as_ref())
}

fn nested(number: u64, fields: &[Vec<u8>]) -> Vec<u8> {
    bytes(number, fields.concat())
}

fn metric(fields: &[Vec<u8>]) -> Vec<u8> {
    nested(2, fields)
}

fn run(sql: &str, topic: &str, payload: &[u8], births: &[&[u8]]) -> Result<Vec<Json>, String> {
    let tables: Vec<_> = births.iter().map(|birth| Arc::new(metric_table(birth).expect("a birth"))).collect();
    let births = if tables.is_empty() { Births::Unknown } else { Births::Candidates(&tables) };
    let rows = Statement::parse(sql).expect("a statement").rows(&Input { topic, births, ..sample(payload) });
    Ok(rows.map_err(|failed| failed.0)?.iter().map(super::json).collect())
}

fn metrics(payload: &[u8], births: &[&[u8]]) -> Result<Vec<Json>, String> {
    run(
        r##"SELECT m.* FROM "#" CROSS JOIN UNNEST(sparkplug_decode(payload).metrics) AS m"##,
        DATA,
        payload,
        births,
    )
}

#[test]
fn every_scalar_and_array_type_is_decoded() {
    let minus = |n: i64| -n as u64;
    for (datatype, name, value, expected) in [
        (1, "Int8", int(10, 0xE9), json!(-23)),
        (1, "Int8", int(10, 0xFFFF_FFE9), json!(-23)),
        (1, "Int8", int(10, minus(23)), json!(-23)),
        (2, "Int16", int(10, 0x8000), json!(-32768)),
        (2, "Int16", int(10, 0xFFFF_8000), json!(-32768)),
        (3, "Int32", int(10, 0xFFFF_FFFF), json!(-1)),
        (3, "Int32", int(10, minus(1)), json!(-1)),
        (4, "Int64", int(11, 1 << 63), json!(i64::MIN)),
        (5, "UInt8", int(10, 200), json!(200)),
        (6, "UInt16", int(10, 65535), json!(65535)),
        (7, "UInt32", int(10, 0xFFFF_FFFF), json!(u32::MAX)),
        (7, "UInt32", int(11, 0xFFFF_FFFF), json!(u32::MAX)),
        (8, "UInt64", int(11, u64::MAX), json!(u64::MAX)),
        (9, "Float", field(12, 5, None, &21.1_f32.to_le_bytes()), json!(21.1)),
        (9, "Float", field(12, 5, None, &f32::NAN.to_le_bytes()), json!(null)),
        (10, "Double", field(13, 1, None, &0.1_f64.to_le_bytes()), json!(0.1)),
        (11, "Boolean", int(14, 1), json!(true)),
        (12, "String", bytes(15, "a,\n\"b"), json!("a,\n\"b")),
        (13, "DateTime", int(11, 1_893_456_000_500), json!(1_893_456_000_500_u64)),
        (14, "Text", bytes(15, ""), json!("")),
        (15, "UUID", bytes(15, "u"), json!("u")),
        (17, "Bytes", bytes(16, "hi"), json!("aGk=")),
        (18, "File", bytes(16, [0xFF]), json!("/w==")),
        (22, "Int8Array", bytes(16, [0xFF, 2]), json!([-1, 2])),
        (23, "Int16Array", bytes(16, [0xFE, 0xFF, 0, 1]), json!([-2, 256])),
        (24, "Int32Array", bytes(16, (-3_i32).to_le_bytes()), json!([-3])),
        (25, "Int64Array", bytes(16, (-4_i64).to_le_bytes()), json!([-4])),
        (26, "UInt8Array", bytes(16, [0xFF]), json!([255])),
        (27, "UInt16Array", bytes(16, ""), json!([])),
        (28, "UInt32Array", bytes(16, [0xFF; 4]), json!([u32::MAX])),
        (29, "UInt64Array", bytes(16, [0xFF; 8]), json!([u64::MAX])),
        (30, "FloatArray", bytes(16, 1.1_f32.to_le_bytes()), json!([1.1])),
        (31, "DoubleArray", bytes(16, 2.2_f64.to_le_bytes()), json!([2.2])),
        (32, "BooleanArray", bytes(16, [3, 0, 0, 0, 0b1100_1111]), json!([true, true, false])),
        (33, "StringArray", bytes(16, "a\0\0bc\0"), json!(["a", "", "bc"])),
        (34, "DateTimeArray", bytes(16, 5_u64.to_le_bytes()), json!([5])),
    ] {
        let birth = metric(&[bytes(1, "m"), int(2, 7), int(4, datatype), value.clone()]);
        let expected =
            json!({"name": "m", "alias": 7, "timestamp": null, "datatype": name, "value": expected});
        let (by_alias, by_name) =
            (metric(&[int(2, 7), value.clone()]), metric(&[bytes(1, "m"), int(2, 7), value]));
        assert_eq!(metrics(&birth, &[]), Ok(vec![expected.clone()]));
        for data in [by_alias, by_name] {
            assert_eq!(metrics(&data, &[&birth]), Ok(vec![expected.clone()]));
        }
    }
}

#[test]
fn data_sets_properties_metadata_and_flags_are_decoded() {
    let row = nested(4, &[nested(1, &[int(1, 0xFF)]), nested(1, &[bytes(6, "x")])]);
    let inner = [bytes(1, "k"), nested(2, &[int(1, 3), int(2, 1)])];
    let properties = [
        bytes(1, "engUnit"),
        bytes(1, "sets"),
        nested(2, &[int(1, 12), bytes(8, "K")]),
        nested(2, &[int(1, 21), nested(10, &[nested(1, &inner)])]),
    ];
    for types in [[int(3, 1), int(3, 12)].concat(), bytes(3, [1, 12])] {
        let table = nested(17, &[int(1, 2), bytes(2, "a"), bytes(2, "b"), types, row.clone()]);
        let payload = [
            metric(&[bytes(1, "t"), int(4, 16), table, nested(9, &properties), nested(8, &[int(3, 9)])]),
            metric(&[bytes(1, "old"), int(3, 5), int(4, 3), int(5, 1), int(7, 1), int(10, 1)]),
            int(1, 100),
        ];
        let expected = vec![
            json!({"name": "t", "alias": null, "timestamp": 100, "datatype": "DataSet",
                "value": {"columns": ["a", "b"], "types": ["Int8", "String"], "rows": [[-1, "x"]]},
                "metadata": {"size": 9}, "properties": {"engUnit": "K", "sets": [{"k": null}]}}),
            json!({"name": "old", "alias": null, "timestamp": 5, "datatype": "Int32", "value": null,
                "is_historical": true, "is_null": true}),
        ];
        assert_eq!(metrics(&payload.concat(), &[]), Ok(expected));
    }
}

#[test]
fn members_of_a_template_have_aliases_of_their_own() {
    let member = metric(&[bytes(1, "rpm"), int(2, 1), int(4, 2)]);
    let birth = metric(&[bytes(1, "motor"), int(2, 1), int(4, 19), nested(18, &[member])]);
    let parameter = nested(3, &[bytes(1, "poles"), int(2, 3), int(3, 4)]);
    let instance = nested(18, &[bytes(4, "Motor"), parameter, metric(&[int(2, 1), int(10, 0xFFFF)])]);
    let found = metrics(&metric(&[int(2, 1), instance]), &[&birth]).expect("decoded");
    let rpm = json!({"name": "rpm", "alias": 1, "timestamp": null, "datatype": "Int16", "value": -1});
    let expected = json!({"template_ref": "Motor", "version": null, "is_definition": false,
        "parameters": {"poles": 4}, "metrics": [rpm]});
    assert_eq!((&found[0]["name"], &found[0]["value"]), (&json!("motor"), &expected));
}

#[test]
fn a_message_fails_rather_than_get_a_doubtful_name_or_value() {
    let declared = |name: &str, alias| metric(&[bytes(1, name), int(2, alias), int(4, 1)]);
    let birth = [declared("a", 1), declared("b", 2), declared("c", 2)].concat();
    let deep = (0..40).fold(Vec::new(), |inner, _| metric(&[bytes(18, inner)]));
    for (payload, cause) in [
        (metric(&[int(2, 9)]), "unknown alias 9: the birth on spBv1.0/g/DBIRTH/e/d"),
        (metric(&[int(2, 2)]), "unknown alias 2"),
        (metric(&[int(2, 1), int(4, 12)]), "its birth declares Int8"),
        (metric(&[int(2, 1), bytes(15, "x")]), "not a valid Int8"),
        (metric(&[int(2, 1), int(10, 300)]), "not a valid Int8"),
        (metric(&[bytes(1, "new"), int(10, 0xFFFF_FFFF)]), "may be negative"),
        (metric(&[int(4, 35)]), "no data type 35"),
        (metric(&[int(4, 23), bytes(16, [1])]), "2-byte numbers"),
        (metric(&[int(4, 32), bytes(16, [0xFF; 5])]), "truncated"),
        (metric(&[bytes(1, [0xFF])]), "UTF-8"),
        (birth[..5].to_vec(), "truncated"),
        (br#"{"online":true}"#.to_vec(), "not valid Sparkplug B"),
        (deep, "nested"),
    ] {
        let error = metrics(&payload, &[&birth]).expect_err(cause);
        assert!(error.contains(cause), "{cause}: {error}");
    }
    let data = metric(&[int(2, 9)]);
    assert!(metrics(&data, &[]).expect_err("no birth").contains("Node Control/Rebirth"));
    let found = metrics(&data, &[&birth, &declared("next", 9), &declared("last", 9)]);
    assert_eq!(found.expect("a later birth")[0]["name"], "next");
}

/// The column `v` of each row, or `!` for an element that has failed.
fn outcomes(sql: &str, payload: &[u8], births: &[&[u8]]) -> String {
    let tables: Vec<_> = births.iter().map(|birth| Arc::new(metric_table(birth).expect("a birth"))).collect();
    let input = Input { topic: DATA, births: Births::Candidates(&tables), ..sample(payload) };
    let statement = Statement::parse(sql).expect("a statement");
    assert_eq!(statement.matches(&input), Ok(true));
    let rows = statement.evaluate(&input).expect("some sound rows");
    rows.iter()
        .map(|row| row.as_ref().map_or("!".into(), |it| it.row.get("v").expect("v").to_text()))
        .collect()
}

#[test]
fn a_bad_metric_costs_only_itself_and_a_redrive_renumbers_no_row() {
    let declared = |name: &[u8], alias| metric(&[bytes(1, name), int(2, alias), int(4, 1)]);
    let birth = [declared(b"a", 1), declared(b"T\xfcr", 2), declared(b"c", 3)].concat();
    let between = |bad: Vec<u8>| [metric(&[int(2, 1)]), bad, metric(&[int(2, 3)])].concat();
    for sql in [
        r##"SELECT m.name AS v FROM "#" CROSS JOIN UNNEST(sparkplug_decode(payload).metrics) AS m"##,
        r##"FOREACH sparkplug_decode(payload) AS p, p.metrics AS m DO m.name AS v FROM "#""##,
    ] {
        for bad in [
            metric(&[bytes(1, "text"), bytes(15, b"T\xfcr")]),
            metric(&[bytes(1, b"T\xfcr")]),
            metric(&[int(2, 2)]),
            metric(&[int(2, 1), int(10, 300)]),
            metric(&[int(4, 35)]),
            bytes(2, [0xFF]),
        ] {
            assert_eq!(outcomes(sql, &between(bad), &[&birth]), "ac!");
        }
        assert_eq!(outcomes(sql, &between(metric(&[int(2, 9)])), &[&birth, &declared(b"b", 9)]), "acb");
    }
}

#[test]
fn an_element_that_fails_keeps_its_place() {
    for (column, condition) in [("4 div n", "true"), ("4 div n", "4 div n > 0")] {
        let sql = format!(
            r##"SELECT {column} AS v FROM "#" CROSS JOIN UNNEST(payload.all) AS n WHERE {condition}"##
        );
        assert_eq!(outcomes(&sql, br#"{"all": [0, 1, 0, 2]}"#, &[]), "!4!2");
    }
}

#[test]
fn a_state_message_is_null() {
    let sql = r##"SELECT sparkplug_decode(payload) AS p FROM "#""##;
    let found = run(sql, "$tenant/a/spBv1.0/STATE/scada", br#"{"online":true}"#, &[]);
    assert_eq!(found, Ok(vec![json!({"p": null})]));
}

#[test]
fn a_payload_is_decoded_once_for_all_rows() {
    let payload = [metric(&[bytes(1, "m"), int(10, 1)]).repeat(5_000), int(3, 7)].concat();
    let sql = r##"SELECT sparkplug_decode(payload).seq AS seq
        FROM "#" CROSS JOIN UNNEST(sparkplug_decode(payload).metrics) AS m"##;
    assert_eq!(run(sql, DATA, &payload, &[]), Ok(vec![json!({"seq": 7}); 5_000]));
    assert!(!Statement::parse(sql).expect("a statement").has_portable_filter());
}

fn read_all(mut encoder: impl Read) -> Vec<u8> {
    let mut out = Vec::new();
    encoder.read_to_end(&mut out).expect("in memory");
    out
}

#[test]
fn compressed_births_and_data_are_decoded() {
    let wrap = |body: Vec<u8>| {
        [bytes(4, "SPBV1.0_COMPRESSED"), bytes(5, body), metric(&[bytes(1, "algorithm")])].concat()
    };
    let packed = |inner: &[u8]| {
        let level = Compression::fast();
        [
            read_all(GzEncoder::new(inner, level)),
            read_all(ZlibEncoder::new(inner, level)),
            read_all(DeflateEncoder::new(inner, level)),
        ]
        .map(wrap)
    };
    let (birth, data) = (
        metric(&[bytes(1, "t"), int(2, 1), int(4, 1)]),
        [int(1, 9), metric(&[int(2, 1), int(10, 0xFF)])].concat(),
    );
    for (birth, data) in packed(&birth).iter().zip(packed(&data)) {
        let expected = json!({"name": "t", "alias": 1, "timestamp": 9, "datatype": "Int8", "value": -1});
        assert_eq!(metrics(&data, &[birth]), Ok(vec![expected]));
        assert!(metrics(&packed(&data)[0], &[]).expect_err("nested").contains("twice"));
    }
    let members = read_all(GzEncoder::new(&birth[..], Compression::fast())).repeat(2);
    assert_eq!(metrics(&wrap(members), &[]).map(|rows| rows.len()), Ok(2));
    assert!(metrics(&wrap(vec![0xFF; 9]), &[]).expect_err("corrupt").contains("cannot decompress"));
}

#[test]
fn nested_decoders_run_once_for_all_rows() {
    let payload = [metric(&[bytes(1, "m"), int(10, 1)]).repeat(5_000), int(3, 7)].concat();
    let document = format!(r#"{{"seq":7,"metrics":{:?}}}"#, [0; 5_000]).into_bytes();
    for (decoded, payload) in [
        ("sparkplug_decode(gunzip(payload))", &payload),
        ("sparkplug_decode(gunzip(coalesce(payload, '')))", &payload),
        ("json_decode(gunzip(payload))", &document),
    ] {
        let sql =
            format!(r##"SELECT {decoded}.seq AS seq FROM "#" CROSS JOIN UNNEST({decoded}.metrics) AS m"##);
        let packed = read_all(GzEncoder::new(&payload[..], Compression::fast()));
        assert_eq!(run(&sql, DATA, &packed, &[]), Ok(vec![json!({"seq": 7}); 5_000]), "{decoded}");
    }
}

#[test]
fn payloads_that_expand_run_into_the_limits() {
    let bits = [&(8_u32 << 20).to_le_bytes()[..], &vec![0_u8; 1 << 20][..]].concat();
    let long_name = metric(&[bytes(1, "n".repeat(1 << 20)), int(2, 1)]);
    for payload in [
        metric(&[]).repeat(200_000),
        metric(&[int(4, 32), bytes(16, bits)]),
        metric(&[int(2, 1)]).repeat(100),
    ] {
        let error = metrics(&payload, &[&long_name]).expect_err("too large");
        assert!(error.contains("64 MiB") || error.contains("too much work"), "{error}");
    }
    assert!(metric_table(&long_name.repeat(5)).is_none());
}

proptest! {
    #[test]
    fn a_damaged_payload_does_not_panic(damage in prop::collection::vec((0..64_usize, any::<u8>()), 1..6)) {
        let table = nested(17, &[bytes(3, [1, 9]), nested(4, &[nested(1, &[int(1, 1)])])]);
        let birth = [
            metric(&[bytes(1, "a"), int(2, 1), int(4, 32), bytes(16, [3, 0, 0, 0, 1])]),
            metric(&[bytes(1, "b"), nested(18, &[metric(&[bytes(1, "c"), table])])]),
        ].concat();
        let mut payload = birth.clone();
        damage.into_iter().for_each(|(at, byte)| payload[at % birth.len()] = byte);
        let _ = (metric_table(&payload), metrics(&payload, &[&birth]));
    }
}
