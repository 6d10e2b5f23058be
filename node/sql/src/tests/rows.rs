//! Rows of whole statements: what the examples of the reference do not show.

use serde_json::json;

use super::{SAMPLE, rows, sample, value};
use crate::{Input, Source, Statement, Value};

#[test]
fn statements_give_their_rows() {
    let cells =
        r#"{"pack": "B7", "cells": [{"no": 1, "mv": 3610}, {"no": 2, "mv": 3380}, {"no": 3, "mv": 3655}]}"#;
    let ward = r#"{"rooms": [{"beds": [{"id": 1}, {"id": 2}]}, {"beds": [{"id": 3}]}, {}]}"#;
    for (sql, payload, expected) in [
        // Where names come from.
        (
            "SELECT payload.gps AS gps, gps.lat AS lat FROM \"#\" WHERE gps.lon > 10 AND lat < 60",
            SAMPLE,
            json!([{"gps": {"lat": 59.9, "lon": 10.7}, "lat": 59.9}]),
        ),
        (
            "SELECT payload AS p, p.gps.lat AS lat FROM \"#\" WHERE p.n = 7",
            r#"{"n":7,"gps":{"lat":1}}"#,
            json!([{"p": r#"{"n":7,"gps":{"lat":1}}"#, "lat": 1}]),
        ),
        (
            "SELECT json_decode(payload) AS p, payload FROM \"#\" WHERE p.x = 1",
            r#"{"x":1}"#,
            json!([{"p": {"x": 1}, "payload": r#"{"x":1}"#}]),
        ),
        (
            "SELECT upper(payload.name) AS name FROM \"#\" WHERE name = 'LID'",
            SAMPLE,
            json!([{"name": "LID"}]),
        ),
        (
            "SELECT payload.gps AS payload FROM \"#\" WHERE payload.n = 7 AND payload.lat > 1",
            SAMPLE,
            json!([{"payload": {"lat": 59.9, "lon": 10.7}}]),
        ),
        (
            "SELECT payload.nothing AS topic FROM \"#\" WHERE topic = 'plant/5/data'",
            SAMPLE,
            json!([{"topic": null}]),
        ),
        ("SELECT payload.n AS a, a + 1 AS a, a * 2 AS a FROM \"#\" WHERE a = 16", SAMPLE, json!([{"a": 16}])),
        (
            "SELECT payload.n AS d.n, clientid AS d.id, json_encode(d) AS body FROM \"#\" WHERE d.n = 7",
            SAMPLE,
            json!([{"d": {"n": 7, "id": "press-07"}, "body": r#"{"n":7,"id":"press-07"}"#}]),
        ),
        (
            "SELECT payload, payload.a AS payload.b, payload AS copy FROM \"#\"",
            r#"{"a":1}"#,
            json!([{"payload": {"a": 1, "b": 1}, "copy": {"a": 1, "b": 1}}]),
        ),
        // Columns that go into others.
        (
            "SELECT payload, 'x' AS payload.l[1].name FROM \"#\"",
            r#"{"l":[{"name":"a","i":1},{"name":"b"}]}"#,
            json!([{"payload": {"l": [{"name": "x", "i": 1}, {"name": "b"}]}}]),
        ),
        (
            "SELECT payload.x, 0 AS payload.x[2].y FROM \"#\"",
            r#"{"x":[1,{"y":[1,2]},3]}"#,
            json!([{"payload": {"x": [1, {"y": 0}, 3]}}]),
        ),
        (
            "SELECT payload.x[2].y FROM \"#\"",
            r#"{"x":[1,{"y":3},4]}"#,
            json!([{"payload": {"x": [{"y": 3}]}}]),
        ),
        ("SELECT payload.a[1..2] FROM \"#\"", r#"{"a":[1,2,3]}"#, json!([{"payload": {"a": [1, 2]}}])),
        (
            "SELECT payload, map_get('w', payload.p, -1) AS payload.p.w, map_get('h', payload.p, -1) AS payload.p.h FROM \"#\"",
            r#"{"p":{"c":20,"h":30}}"#,
            json!([{"payload": {"p": {"c": 20, "h": 30, "w": -1}}}]),
        ),
        ("SELECT payload FROM \"#\"", "plain", json!([{"payload": "plain"}])),
        // Names of all kinds.
        (
            "select `payload`.\"my key\" key, payload.'from' \"as\", PAYLOAD from '#'",
            SAMPLE,
            json!([{"key": 1, "as": "oven", "PAYLOAD": null}]),
        ),
        (
            "SELECT payload.1 AS a, payload.2nd.x AS b FROM \"#\"",
            r#"{"1":5,"2nd":{"x":6}}"#,
            json!([{"a": 5, "b": 6}]),
        ),
        (
            "SELECT 'on' , upper('a'), upper('b'), CASE WHEN true THEN 1 END, 5 FROM \"#\"",
            "",
            json!([{"on": "on", "upper": "A", "upper3": "B", "case": 1, "column5": 5}]),
        ),
        (
            "-- a comment\nSELECT topic /* another */ FROM plant, \"plant/#\" -- the last\n;;",
            "",
            json!([{"topic": "plant/5/data"}]),
        ),
        // Text in text, keys that come twice.
        (
            "SELECT payload.d.x AS x, payload.d.y[2] AS y FROM \"#\"",
            r#"{"d":"{\"x\":1,\"y\":[5,6]}"}"#,
            json!([{"x": 1, "y": 6}]),
        ),
        (
            "SELECT payload.a.x AS x, payload.b AS b FROM \"#\"",
            r#"{"a":{"x":1},"b":1,"a":{"y":2},"b":2}"#,
            json!([{"x": null, "b": 2}]),
        ),
        ("SELECT payload.a.x AS x FROM \"#\"", r#"{"a":{"x":1},"a":3}"#, json!([{"x": null}])),
        (
            "SELECT payload.a AS a, payload.a.x AS x, payload.a[1] AS i FROM \"#\"",
            r#"{"a":{"x":1}}"#,
            json!([{"a": {"x": 1}, "x": 1, "i": null}]),
        ),
        // Arrays.
        (
            "SELECT clientid, c.no AS no FROM \"#\" CROSS JOIN UNNEST(payload.cells) AS c WHERE c.mv < 3650 AND payload.pack = 'B7'",
            cells,
            json!([{"clientid": "press-07", "no": 1}, {"clientid": "press-07", "no": 2}]),
        ),
        (
            "SELECT item.no AS no FROM \"#\", UNNEST(payload.cells) WHERE no > 1",
            cells,
            json!([{"no": 2}, {"no": 3}]),
        ),
        (
            "SELECT b.id AS id FROM \"#\" CROSS JOIN UNNEST(payload.rooms) AS r CROSS JOIN UNNEST(r.beds) AS t(b)",
            ward,
            json!([{"id": 1}, {"id": 2}, {"id": 3}]),
        ),
        ("SELECT x FROM \"#\", UNNEST(payload) x", "[1,2]", json!([{"x": 1}, {"x": 2}])),
        ("SELECT x FROM \"#\", UNNEST(payload.n) x", SAMPLE, json!([])),
        (
            "FOREACH payload.cells AS c DO c.no AS no, c.mv / 1000 AS v INCASE v < 3.4 FROM \"#\"",
            cells,
            json!([{"no": 2, "v": 3.38}]),
        ),
        (
            "FOREACH json_decode(payload) AS p, p.cells AS c DO c.no AS no, p.pack AS pack INCASE is_not_null(c.no) FROM \"#\" WHERE p.pack = 'B7' AND length(c) = 3",
            cells,
            json!([{"no": 1, "pack": "B7"}, {"no": 2, "pack": "B7"}, {"no": 3, "pack": "B7"}]),
        ),
        ("FOREACH split(payload, ',') DO item FROM \"#\"", "a,b", json!([{"item": "a"}, {"item": "b"}])),
        ("FOREACH payload AS p DO p.ts AS ts FROM \"#\"", r#"[{"ts":5}]"#, json!([{"ts": 5}])),
    ] {
        assert_eq!(rows(sql, payload).map(serde_json::Value::from), Ok(expected), "{sql}");
    }
}

#[test]
fn foreach_without_do_has_all_fields() {
    let found = rows("FOREACH payload.tags AS tag FROM \"#\" WHERE length(tag) = 3", SAMPLE).expect("rows");
    let tags: Vec<_> = found.iter().map(|row| (&row["tag"], &row["clientid"], &row["qos"])).collect();
    let expected = ["a", "b", "c"].map(|tag| (json!(tag), json!("press-07"), json!(1)));
    assert_eq!(tags, expected.iter().map(|(tag, client, qos)| (tag, client, qos)).collect::<Vec<_>>());
}

#[test]
fn everything_of_a_message() {
    let mut properties = Vec::new();
    for (name, value) in [("a", "1"), ("b", "2"), ("a", "3")] {
        mqtt::encode::user_property(&mut properties, name, value).expect("short texts");
    }
    let input = Input { properties: &properties, retain: true, ..sample(b"\xFF\x00") };
    let statement =
        Statement::parse("SELECT *, user_properties.a AS a FROM \"plant/#\"").expect("a statement");
    assert_eq!((statement.columns(), statement.local_field()), (None, None));
    let row = super::json(&statement.rows(&input).expect("rows")[0]);
    assert_eq!(
        row,
        json!({
            "id": "1-2-3", "event": "message.publish", "clientid": "press-07", "username": "hall2",
            "peerhost": "192.0.2.7", "topic": "plant/5/data", "payload": "/wA=", "qos": 1, "retain": true,
            "flags": {"retain": true, "dup": false},
            "pub_props": {
                "User-Property": {"a": "3", "b": "2"},
                "User-Property-Pairs": [{"key": "a", "value": "1"}, {"key": "b", "value": "2"}, {"key": "a", "value": "3"}],
            },
            "timestamp": 1893456000500u64, "publish_received_at": 1893456000500u64, "node": "n1", "a": "3",
        })
    );
}

#[test]
fn a_payload_passes_byte_for_byte() {
    for payload in [&b"\xFF\x00\n"[..], b"", b"{ \"a\" : 1.0 }\n"] {
        let row = Statement::parse("SELECT payload FROM \"#\"").expect("a statement").rows(&sample(payload));
        assert_eq!(row.expect("a row")[0].get("payload").map(Value::to_bytes).as_deref(), Some(payload));
    }
}

#[test]
fn numbers_stay_exact() {
    let payload = r#"{"u": 18446744073709551615, "i": -9223372036854775808, "f": 0.1, "e": 1e400, "z": 5.0}"#;
    let found = Statement::parse(
        "SELECT payload.u AS u, payload.u + 1 AS n, payload.i AS i, payload.f AS f, payload.z AS z FROM \"#\"",
    );
    let found = found.expect("a statement").rows(&sample(payload.as_bytes())).expect("rows");
    let expected =
        r#"{"u":18446744073709551615,"n":18446744073709551616,"i":-9223372036854775808,"f":0.1,"z":5.0}"#;
    assert_eq!(found[0].to_json(), expected);
    assert!(
        rows("SELECT payload.e AS e FROM \"#\"", payload).expect_err("too large").contains("out of range")
    );
}

#[test]
fn what_others_ask_of_a_statement() {
    let statement = Statement::parse(
        "SELECT payload.a AS a.b, topic, clientid AS a.c, username FROM \"s/+\", 't', \"$events/client/+\" WHERE peerhost = '::1'",
    )
    .expect("a statement");
    assert_eq!(statement.columns(), Some(vec!["a", "topic", "username"]));
    assert_eq!(statement.local_field(), Some("username"));
    assert_eq!(
        statement.sources(),
        [
            Source::Messages("s/+".into()),
            Source::Messages("t".into()),
            Source::Event("$events/connected"),
            Source::Event("$events/disconnected"),
        ]
    );
    let elsewhere = Input { address: Some("::1"), ..sample(b"{}") };
    assert!(!statement.takes(&elsewhere) && statement.matches(&elsewhere) == Ok(true));
    let renamed = "SELECT payload.u AS username FROM \"#\" WHERE username = 'ann'";
    assert_eq!(Statement::parse(renamed).expect(renamed).local_field(), None);
    let input = Input { topic: "s/1", address: Some("::1"), ..sample(b"{}") };
    assert!(statement.matches(&input).expect("a match"));
}

#[test]
fn filters_are_portable_unless_they_depend_on_id_node_or_time() {
    for (sql, expected) in [
        ("SELECT *, uuid_v4() AS u, timestamp AS at FROM \"#\" WHERE payload.t > 30", true),
        ("SELECT upper(topic) AS u FROM \"#\" WHERE u = format_date('second', 'Z', '%Y', payload.at)", true),
        ("SELECT topic FROM \"#\" WHERE format_date('second', 'Z', '%H') = '08'", false),
        ("SELECT topic FROM \"#\" WHERE msgid() = node", false),
        ("SELECT random() AS r, r * 2 AS s FROM \"#\" WHERE s > 1", false),
        ("SELECT timestamp AS a.t, 1 AS a.n FROM \"#\" WHERE map_size(a) = 2", false),
        ("SELECT x FROM \"#\", UNNEST([now_timestamp()]) AS x", false),
        ("FOREACH uuid_v4() AS u, payload.a AS e INCASE e = u FROM \"#\"", false),
    ] {
        assert_eq!(Statement::parse(sql).expect(sql).has_portable_filter(), expected, "{sql}");
    }
}

/// A message that is processed again gives the same, also where chance or time come in.
#[test]
fn rows_do_not_change_when_a_message_is_processed_again() {
    let sql =
        "SELECT random() AS r, uuid_v4() AS u, uuid_v4() AS v, now_timestamp('nanosecond') AS t FROM \"#\"";
    let statement = Statement::parse(sql).expect("a statement");
    let of = |input: &Input<'_>| statement.rows(input).expect("rows").remove(0);
    let first = of(&sample(b"a"));
    assert_eq!(first, of(&sample(b"a")));
    assert_ne!(first.get("u"), first.get("v"));
    for other in [Input { id: "1-2-4", ..sample(b"a") }, sample(b"b"), Input { at_ms: 1, ..sample(b"a") }] {
        assert_ne!(first.get("u"), of(&other).get("u"));
        assert_ne!(first.get("r"), of(&other).get("r"));
    }
    let uuid = first.get("u").map(Value::to_text).unwrap_or_default().into_owned();
    assert!(
        uuid.len() == 36 && uuid.as_bytes()[14] == b'4' && b"89ab".contains(&uuid.as_bytes()[19]),
        "{uuid}"
    );
}

#[test]
fn likes() {
    for (text, pattern, expected) in [
        ("abc", "abc", true),
        ("abc", "%", true),
        ("abc", "a%c%", true),
        ("abcbd", "%b_", true),
        ("abc", "_b", false),
        ("aXbXc", "a%X_", true),
        ("", "", true),
        ("", "_", false),
        ("5%", "5!%", true),
        ("5x", "5!%", false),
        ("äö", "_ö", true),
    ] {
        let found = value(&format!("'{text}' LIKE '{pattern}' ESCAPE '!'"));
        assert_eq!(found, Ok(json!(expected)), "{text} LIKE {pattern}");
    }
    assert_eq!(value("payload.n LIKE '7'"), Ok(json!(null)));
}

#[test]
fn functions_at_their_edges() {
    for (expression, expected) in [
        ("substr('abc', 5)", json!("")),
        ("substr('äöü', 1, 9)", json!("öü")),
        ("pad('abc', 6, 'both', 'ex')", json!("exabcexex")),
        ("replace('a.b.c', '.', '', 'trailing')", json!("a.bc")),
        ("split('/a/b', '/', 'leading_notrim')", json!(["", "a/b"])),
        ("split('a;b;c;', ';', 'trailing_notrim')", json!(["a;b;c", ""])),
        ("tokens('a\r\nb;c', ';', 'nocrlf')", json!(["a", "b", "c"])),
        ("trim('xxaxx', 'x')", json!("a")),
        ("unescape('\\x48\\x65llo\\\\')", json!("Hello\\")),
        ("hexstr2bin('0x6364f', '0x') = hexstr2bin('06364f')", json!(true)),
        ("bin2hexstr(base64_decode('y0jN'))", json!("CB48CD")),
        ("base64_encode(hexstr2bin('FFFFFF'), 'urlsafe')", json!("____")),
        ("base64_decode('aGVsbG8', 'no_padding')", json!("hello")),
        ("bitand(-10, -8)", json!(-16)),
        ("bitsr(-8, 6)", json!(-1)),
        ("subbits(hexstr2bin('9F4E58'), 1, 16, 'integer', 'signed', 'big')", json!(-24754)),
        ("subbits(hexstr2bin('9F4E58'), 1, 16, 'float')", json!(-0.00713348388671875)),
        ("subbits(hexstr2bin('4015333333333333'), 1, 64, 'float')", json!(5.3)),
        ("subbits('a', 99, 8)", json!(null)),
        ("int(-3.14)", json!(-4)),
        ("int('0010')", json!(10)),
        ("int('3.1415e2')", json!(314)),
        ("round(-4.5)", json!(-5)),
        ("float2str(20.2, 16)", json!("20.1999999999999993")),
        ("str(2.0)", json!("2.0")),
        ("'t: ' + 21.50", json!("t: 21.5")),
        ("coalesce([null, 4])", json!(4)),
        ("map_get('a.c', map('{\"a\": {\"b\": 1}}'), 'no')", json!("no")),
        ("map_put('a.c', 1, map('{\"a\": {\"b\": 1}}'))", json!({"a": {"b": 1, "c": 1}})),
        ("mput(['a', 'b'], 2, '{\"c\": 1}')", json!({"c": 1, "a": {"b": 2}})),
        ("topic(9)", json!(null)),
        ("topic(payload.n - 6)", json!("plant")),
        ("payload('gps.lat')", json!(59.9)),
        ("flag('retain')", json!(false)),
        ("sprintf('~5s|~-5s|~5..0b|~.16B|~~', 'a', 'b', 42, 255)", json!("    a|b    |00042|FF|~")),
        ("sprintf('~p ~ts~n', map('{\"a\": 1}'), 5)", json!("{\"a\":1} 5\n")),
        ("regex_replace('a-b', '(.)-(.)', '\\2-\\1 \\&')", json!("b-a &")),
        ("date_to_unix_ts('second', '%Y-%m-%d %H:%M:%S%:z', '2024-02-23 15:00:00+08:00')", json!(1708671600)),
        (
            "date_to_unix_ts('second', '+08:00', '%Y-%m-%d %H:%M:%S%:z', '2024-02-23 15:00:00')",
            json!(1708671600),
        ),
        ("date_to_unix_ts('second', '%Y-%m-%d %H-%M-%S', '2022-05-26 10:40:12')", json!(1653561612)),
        (
            "format_date('millisecond', '+08:20:30', '%Y-%m-%d %H:%M:%S.%3N%::z', 1708933353472)",
            json!("2024-02-26 16:03:03.472+08:20:30"),
        ),
        ("rfc3339_to_unix_ts('2024-02-23T15:56:30.535904509Z', 'nanosecond')", json!(1708703790535904509u64)),
        ("rfc3339_to_unix_ts('1969-12-31T23:59:59.5Z')", json!(-1)),
        ("gunzip(hexstr2bin('1F8B0800000000000013CB48CDC9C9070086A6103605000000'))", json!("hello")),
        ("5 BETWEEN null AND 3", json!(false)),
        ("NOT payload.n IN (1, 2) AND payload.n NOT LIKE 'a'", json!(null)),
        ("- - 5 + -payload.n * 2", json!(-9)),
        ("7 mod 4 * 2 + 9 div 2", json!(10)),
        ("170141183460469231731687303715884105727 + 1", json!(1.7014118346046923e38)),
    ] {
        assert_eq!(value(expression), Ok(expected), "{expression}");
    }
}

#[test]
fn the_position_of_a_row_does_not_depend_on_what_other_elements_produce() {
    let input =
        sample(br#"{"rooms": [{"beds": [1, 2], "n": 0}, {"beds": [], "n": 1}, {"beds": [0, 3], "n": 1}]}"#);
    let all: [(&str, &[usize]); 4] = [("1", &[]), ("2", &[0, 1]), ("0", &[2]), ("3", &[2, 1])];
    for (beds, condition, kept) in [
        ("room.beds", "true", "1203"),
        ("room.beds", "bed > 1", "23"),
        ("room.beds", "room.n = 1", "03"),
        ("room.beds", "6 div bed > 0", "123"),
        ("CASE WHEN 1 div room.n = 1 THEN room.beds END", "true", "03"),
    ] {
        let sql = format!(
            r##"SELECT bed FROM "#" CROSS JOIN UNNEST(payload.rooms) AS room CROSS JOIN UNNEST({beds}) AS bed
                WHERE {condition}"##
        );
        let rows = Statement::parse(&sql).expect("a statement").evaluate(&input).expect("rows");
        let actual: Vec<_> = rows
            .iter()
            .flatten()
            .map(|output| {
                (output.row.get("bed").expect("a column").to_text().into_owned(), &*output.position)
            })
            .collect();
        let expected = all.iter().filter(|(bed, _)| kept.contains(*bed));
        let expected: Vec<_> = expected.map(|(bed, position)| ((*bed).to_owned(), *position)).collect();
        assert_eq!(actual, expected, "{sql}");
    }
}
