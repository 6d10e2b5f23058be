//! Data arrives as it was meant: payloads of real devices, documents, large integers, halves and dates.

use serde_json::json;

use super::{SAMPLE, parsed, rows, sample, value};
use crate::{Statement, Value};

#[test]
fn payloads_of_firmware_give_their_rows() {
    let words =
        ["NaN", "nan", "-nan", "nan(ind)", "Infinity", "-Infinity", "inf", "-INF", "+inf", "ovf", "-1.#IND"];
    let documents = words.iter().map(|word| format!(r#"{{"h":{word},"t":21.5,"s":"nan \" inf"}}"#));
    for document in documents.chain([r#"{"t":21.5,"s":"nan \" inf"}"#.to_owned()]) {
        for (before, after) in [("", ""), ("\u{FEFF}", ""), ("", "\0"), ("", "\r\n"), ("\u{FEFF} ", "\n\0\0")]
        {
            let payload = format!("{before}{document}{after}");
            for object in ["payload", "json_decode(str(payload))", "gunzip(gzip(payload))", "map(payload)"] {
                let sql = format!(
                    "SELECT {object}.t AS t, {object}.h AS h, {object}.s AS s FROM \"#\" WHERE t > 20"
                );
                let expected = json!({"t": 21.5, "h": null, "s": "nan \" inf"});
                assert_eq!(rows(&sql, &payload), Ok(vec![expected]), "{object} of {payload:?}");
            }
            assert_eq!(parsed(&Value::Document(payload.into()).embedded_json())["t"], 21.5);
        }
    }
    for payload in ["21.5\r\n", " 21.5", "21.5\0", "\u{FEFF}21.5\n"] {
        let found =
            rows("SELECT float(payload) AS f, int(payload) AS i FROM \"#\" WHERE payload > 20", payload);
        assert_eq!(found, Ok(vec![json!({"f": 21.5, "i": 21})]), "{payload:?}");
    }
    for word in words {
        let found = rows(
            "SELECT float(payload, 1) AS f, int(payload) AS i, payload > 1 AS c FROM \"#\"",
            &format!("{word}\n"),
        );
        assert_eq!(found, Ok(vec![json!({"f": null, "i": null, "c": null})]), "{word}");
    }
    assert_eq!(
        rows("SELECT bool(payload) AS b FROM \"#\" WHERE payload = true", "true\n"),
        Ok(vec![json!({"b": true})])
    );
    for payload in [r#"{"t":nano}"#, r#"{"t":1 nan}"#, "{\"t\":1}\0{\"t\":2}", r#"{nan:1}"#, r#"{"t":"nan\"#]
    {
        assert!(rows("SELECT payload.t FROM \"#\"", payload).is_err(), "{payload:?}");
    }
}

#[test]
fn only_the_payload_and_json_encode_are_documents() {
    for (columns, is_document) in [
        ("payload AS v", true),
        ("payload AS p, p AS v", true),
        ("payload() AS v", true),
        ("coalesce(payload.nothing, payload) AS v", true),
        ("CASE WHEN qos = 1 THEN payload END AS p, p AS v", true),
        ("json_encode(payload.gps) AS v", true),
        ("json_encode(payload.gps) AS j, strlen(j), j AS v", true),
        ("payload.raw AS v", false),
        ("str(payload) AS v", false),
        ("payload || '' AS v", false),
        ("trim(payload) AS v", false),
        ("replace(payload, '', '') AS v", false),
        ("'{}' AS v", false),
    ] {
        let statement = Statement::parse(&format!("SELECT *, {columns} FROM \"#\"")).expect(columns);
        let row = statement.rows(&sample(SAMPLE.as_bytes())).expect(columns).remove(0);
        assert_eq!(row.get("payload"), Some(&Value::Document(SAMPLE.into())));
        assert_eq!(matches!(row.get("v"), Some(Value::Document(_))), is_document, "{columns}");
        assert!(super::json(&row)["v"].is_string(), "{columns}");
    }
    assert_eq!(
        value("[json_encode(1)] = ['1'] AND json_encode(1) IN ('1') AND is_str(payload)"),
        Ok(json!(true))
    );
}

#[test]
fn documents_are_embedded_verbatim_on_one_line() {
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    for (document, expected) in [
        (
            "{ \"a b\": 1.10,\n \"n\": 123456789012345678901234567890 }\n",
            r#"{"a b":1.10,"n":123456789012345678901234567890}"#,
        ),
        ("[nan, \"\\\\\", -inf]\0", r#"[null,"\\",null]"#),
        ("21.5\r\n", "21.5"),
        ("[1 2]", r#""[1 2]""#),
        ("1, \"admin\": true", r#""1, \"admin\": true""#),
        ("", r#""""#),
        (&deep, &format!("\"{deep}\"")),
    ] {
        assert_eq!(Value::Document(document.into()).embedded_json(), expected);
    }
    assert_eq!(Value::Text("{}".into()).embedded_json(), r#""{}""#);
}

#[test]
fn members_become_columns() {
    let payload = r#"{"t": 1, "clientid": "forged", "gps": {"lat": 2}, "raw": "{\"x\": 3}"}"#;
    for (columns, expected) in [
        ("payload.*", parsed(payload)),
        (
            "clientid, payload.*, 0 AS gps, 0 AS raw",
            json!({"clientid": "press-07", "t": 1, "gps": 0, "raw": 0}),
        ),
        ("payload.gps.*, payload.raw.*, payload.nothing.*", json!({"lat": 2, "x": 3})),
        ("map_put('a', 1, payload.gps) AS m, m.*", json!({"m": {"lat": 2, "a": 1}, "lat": 2, "a": 1})),
    ] {
        let sql = format!("SELECT {columns} FROM \"#\"");
        assert_eq!(rows(&sql, payload), Ok(vec![expected]), "{columns}");
        assert_eq!(Statement::parse(&sql).unwrap().columns(), None);
    }
    assert_eq!(
        rows("FOREACH payload AS e DO e.* FROM \"#\"", r#"[{"a": 1}, {"b": 2}]"#),
        Ok(vec![json!({"a": 1}), json!({"b": 2})])
    );
    assert!(rows("SELECT payload.* FROM \"#\"", "[1]").is_err_and(|why| why.contains("requires an object")));
    assert!(rows("SELECT upper(payload.*) FROM \"#\"", "").is_err_and(|why| why.contains("end of a column")));
}

#[test]
fn names_with_a_dash_work_or_warn() {
    let payload = r#"{"DS18B20-1": {"Temperature": 21.5}, "a-2": [7], "n": 5}"#;
    let sql = "SELECT payload.DS18B20-1.Temperature * 2 AS t, payload.a-2[1] AS a, payload.n - 1 AS n, payload.n-0.5 AS h FROM \"#\"";
    assert_eq!(rows(sql, payload), Ok(vec![json!({"t": 43.0, "a": 7, "n": 4, "h": 4.5})]));
    assert_eq!(Statement::parse(sql).unwrap().warnings(), []);
    for expression in
        ["payload.relay-2", "1 + payload.relay-2", "2 * payload.a.relay-2", "payload.relay-2-x.y"]
    {
        let statement = Statement::parse(&format!("SELECT {expression} FROM \"#\"")).unwrap();
        assert!(statement.warnings()[0].what.contains("\"relay-2\""), "{expression}");
    }
}

#[test]
fn numbers_and_dates() {
    for (expression, expected) in [
        ("round(2.5, 0)", json!(3.0)),
        ("round(-21.25, 1)", json!(-21.3)),
        ("round(2.675, 2)", json!(2.68)),
        ("round(2.6749, 2)", json!(2.67)),
        ("round(-99.95, 1)", json!(-100.0)),
        ("float('0.125', 2)", json!(0.13)),
        ("float2str(20.125, 2)", json!("20.13")),
        ("float2str(0.5, 0)", json!("1")),
        ("float2str(19.995, 2)", json!("20.0")),
        ("float2str(1125899906842624.25, 1)", json!("1125899906842624.3")),
        ("str(0.00048828125)", json!("0.0004882813")),
        ("sprintf('~.1f ~.2e ~.2f', 0.25, 125, 7)", json!("0.3 1.3e2 7.00")),
        ("round(payload.big, 2)", json!(9007199254740993u64)),
        ("payload.big * 10 / 10", json!(9007199254740993u64)),
        ("int('9007199254740993.0')", json!(9007199254740993u64)),
        ("float2str(payload.big, 2)", json!("9007199254740993.0")),
        ("sprintf('~.1f', payload.big)", json!("9007199254740993.0")),
        ("payload.big > 9007199254740992.0", json!(true)),
        ("subbits(hexstr2bin('7FC00000'), 1, 32, 'float')", json!(null)),
        ("regex_replace('ab', '(a)(b)', '\\g2\\g{1}0\\10\\g')", json!("ba0a0g")),
        ("regex_replace('abcdefghij', '(.)(.)(.)(.)(.)(.)(.)(.)(.)(.)', '\\10')", json!("j")),
        ("date_to_unix_ts('second', '%Y-%m-%d %H:%M', '2030/01/01T00:00')", json!(1893456000)),
    ] {
        assert_eq!(value(expression), Ok(expected), "{expression}");
    }
    for (format, text) in [
        ("%Y-%m-%d %H:%M %p", "2030-01-01 03:00 PM"),
        ("%Y-%m-%d %H:%M AM", "2030-01-01 03:00 PM"),
        ("%Y-%m-%d %H:%M+00:00", "2030-01-01 03:00+08:00"),
        ("%Y-%m-%d %H:%M+08:00", "2030-01-01 03:00-08:00"),
        ("%Y-%m-%d %H:%M%z", "2030-01-01 03:00"),
        ("%Y-%m-%d", "2030010110"),
    ] {
        assert!(
            value(&format!("date_to_unix_ts('second', '{format}', '{text}')")).is_err(),
            "{text} as {format}"
        );
    }
}
