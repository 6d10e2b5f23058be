//! No combination of a statement and a message takes unbounded time or memory, and large legitimate ones work.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::sample;
use crate::budget::Budget;
use crate::{Input, Row, Statement, Template, Value, eval};

fn select(columns: &str) -> String {
    format!("SELECT {columns} FROM \"#\"")
}

fn statement(sql: &str) -> Statement {
    Statement::parse(sql).unwrap_or_else(|error| panic!("{sql:.100}: {error}"))
}

fn array(element: &str, count: usize) -> String {
    format!("[{}]", vec![element; count].join(","))
}

fn object(keys: impl Iterator<Item = usize>) -> String {
    format!("{{{}}}", keys.map(|key| format!("\"k{key}\":0")).collect::<Vec<_>>().join(","))
}

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

/// Raw DEFLATE that repeats one byte: four fixed-Huffman matches of 258 bytes in each unit.
fn deflate_bomb(byte: u8, units: usize) -> Vec<u8> {
    let literal = format!("{:08b}", 0x30 + byte);
    let bits = format!("110{literal}{}0000000", "1100010100000".repeat(4 * units));
    bits.as_bytes()
        .chunks(8)
        .map(|bits| bits.iter().rev().fold(0, |byte, bit| byte << 1 | (bit - b'0')))
        .collect()
}

/// Sixty columns, each of which is `next` with the previous one in place of `@`.
fn doubling(first: &str, next: &str) -> String {
    let columns: String =
        (0..60).map(|n| format!(", {} AS c{}", next.replace('@', &format!("c{n}")), n + 1)).collect();
    select(&format!("{first} AS c0{columns}"))
}

/// By how many MiB the resident set grows at most. Zero unless the test has a Linux process to itself.
pub(super) fn peak_mib(run: impl FnOnce()) -> usize {
    if !cfg!(target_os = "linux") || std::env::var_os("NEXTEST").is_none() {
        run();
        return 0;
    }
    let peak_kib = || -> usize {
        let status = std::fs::read_to_string("/proc/self/status").expect("the process status");
        let (_, rest) = status.split_once("VmHWM:").expect("a VmHWM line");
        rest.split_whitespace().next().and_then(|kib| kib.parse().ok()).expect("a number")
    };
    std::fs::write("/proc/self/clear_refs", "5").expect("the peak is reset");
    let before = peak_kib();
    run();
    peak_kib().saturating_sub(before) >> 10
}

#[test]
fn memory_is_bounded() {
    let text = |length: usize| "a".repeat(length).into_bytes();
    let unnest = |columns: &str| format!("{}, UNNEST(payload) AS x", select(columns));
    let numbers = gzip(array("[0]", 1 << 20).as_bytes());
    for (sql, payload) in [
        (select("strlen(unzip(payload))"), deflate_bomb(b'a', 200_000)),
        (select("unzip(payload)"), deflate_bomb(0, 12_000)),
        (select("json_decode(gunzip(payload)).t"), numbers.clone()),
        (select("gunzip(payload)[1]"), numbers),
        (unnest("*"), array("0", 20_000).into()),
        (unnest("payload"), array("0", 20_000).into()),
        (unnest("[1..9999]"), array("0", 20_000).into()),
        (unnest(&format!("1 AS a{}", ".a".repeat(45))), array("0", 20_000).into()),
        (select(&["[1..9999]"; 1400].join(",")), Vec::new()),
        (select("pad('', payload.n)"), br#"{"n": 1000000000}"#.into()),
        (select("pad('', 100000, 'both', payload)"), text(100_000)),
        (select("sprintf(payload, 1)"), b"~999999999b".into()),
        (select("replace(payload, 'a', payload)"), text(100_000)),
        (select("regex_replace(payload, 'a+', replace(payload, 'a', '&'))"), text(100_000)),
        (select("regex_extract(payload, '(((((.)))))*')"), text(1 << 20)),
        (select("join_to_string(payload, [1..9999])"), text(100_000)),
        (select("split(pad('', 3000000), ' ', 'notrim')"), Vec::new()),
        (select("format_date('second', 'Z', pad('', 9000000))"), Vec::new()),
        (select(&format!("concat({})", ["payload"; 1000].join(","))), text(1 << 20)),
        (select(&format!("[{}]", ["payload"; 1000].join(","))), text(1 << 20)),
        (select(&format!("coalesce({})", ["pad('', 9000000)"; 100].join(","))), Vec::new()),
        (select("bin2hexstr(pad('', 25000000))"), Vec::new()),
        (doubling("topic", "@ || @"), Vec::new()),
        (doubling("[topic]", "[@, @]"), Vec::new()),
        (doubling("json_decode(payload)", "map_put('a', @, map_put('b', @, @))"), b"{}".into()),
    ] {
        let (statement, input) = (statement(&sql), sample(&payload));
        assert!(statement.try_evaluate(&input).is_none(), "{sql:.100}");
        let peak = peak_mib(|| {
            let why = statement.rows(&input).map(|rows| rows.len()).expect_err(&sql).0;
            assert!(why.contains("64 MiB") || why.contains("too much work"), "{sql:.100}: {why}");
        });
        // Twice the budget leaves room for the fragmentation of any allocator.
        assert!(peak < 128, "{sql:.100}: {peak} MiB");
    }
}

/// Each case hides its cost inside a function, an operator or a join. A fraction of the full
/// budget keeps the test short.
#[test]
fn work_is_bounded() {
    let text = "a".repeat(100_000);
    let pair = |a: &str, b: &str| format!(r#"{{"a": {a}, "b": {b}}}"#).into_bytes();
    let quoted = |text: &str| format!("\"{text}\"");
    let repeated = |condition: &str| {
        format!("{}, UNNEST([1..2000]) AS i WHERE i > 0 AND (i = 0 OR {condition})", select("i"))
    };
    for (sql, payload) in [
        (select("payload.a LIKE payload.b"), pair(&quoted(&text), &quoted(&format!("%{}b", &text[..5000])))),
        (select("regex_match(payload, 'a{5000}b')"), text.clone().into()),
        (select("regex_replace(payload, 'a', payload)"), text.clone().into()),
        (select("regex_match(payload.a, payload.b)"), pair(&quoted(&text), r#""(a?){3000}b""#)),
        (select("regex_match('', payload)"), "(a{30000}){0}".repeat(1000).into()),
        (
            select("regex_replace(payload.a, 'a()', payload.b)"),
            pair(&quoted(&text), &quoted(&"\\\\1".repeat(9000))),
        ),
        (
            select("trim(payload.a, payload.b)"),
            pair(&quoted(&text), &quoted(&format!("{}a", "b".repeat(100_000)))),
        ),
        (select("tokens(payload.a, payload.b)"), pair(&quoted(&text), &quoted(&"b".repeat(100_000)))),
        (select("payload.a = payload.b"), pair(&object(0..15_000), &object((0..15_000).rev()))),
        (select("payload.a.*, payload.b.*"), pair(&object(0..15_000), &object(15_000..30_000))),
        (select("concat(payload.a)"), pair(&array("1e300", 20_000), "0")),
        // Empty fixed-Huffman blocks, for each of which the decompressor builds its tables.
        (select("unzip(payload)"), [0x02, 0x08, 0x20, 0x80, 0x00].repeat(10_000)),
        (repeated("contains(1, payload.a)"), pair(&array("0", 50_000), "0")),
        (repeated("length(payload) = 0"), array("0", 50_000).into()),
        (repeated("payload.a['x' || i] = 1"), pair(&object(0..50_000), "0")),
        (repeated("payload > 1"), "0".repeat(100_000).into()),
        (repeated("payload =~ 'a/+'"), text.clone().into()),
        (repeated("md5(payload) = ''"), text.clone().into()),
        (repeated("gzip(payload) = ''"), text.clone().into()),
        (repeated("json_encode(payload.a) = ''"), pair(&array("0", 50_000), "0")),
        (
            format!("{}, UNNEST(payload) a, UNNEST(payload) b, UNNEST(payload) c WHERE c = 1", select("1")),
            array("0", 3000).into(),
        ),
    ] {
        let (statement, input) = (statement(&sql), sample(&payload));
        assert!(statement.try_evaluate(&input).is_none(), "{sql:.100}");
        let rows = eval::rows(&statement.0, &input, &Budget::new(20_000_000, 64 << 20));
        let why = rows.map(|rows| rows.len()).expect_err(&sql).0;
        assert!(why.contains("too much work"), "{sql:.100}: {why}");
    }
}

#[test]
fn large_legitimate_messages_work() {
    let readings = array(
        r#"{"sensor":"press-07","at":1893456000500,"value":31.25,"unit":"C","ok":true,"tags":["a","b"]}"#,
        11_000,
    );
    let expand = |columns: &str| format!("{}, UNNEST(payload) AS r", select(columns));
    let log = "2030-01-01 00:00:00 <b>pump 7</b> is running\n".repeat(7000);
    let holds = |condition: &str| format!("{} WHERE {condition}", select("topic"));
    for (sql, payload, count) in [
        (select("*, json_decode(payload) AS p, json_encode(p) AS again"), readings.clone().into_bytes(), 1),
        (select("json_decode(payload)"), array("0", 500_000).into(), 1),
        (
            expand(
                "clientid, r.*, round(r.value, 1) AS v, unix_ts_to_rfc3339(r.at, 'millisecond'), uuid_v4()",
            ),
            readings.clone().into(),
            11_000,
        ),
        (
            format!("{}, UNNEST(payload.a) AS r", select("length(payload.a), r.at")),
            format!("{{\"a\":{readings}}}").into(),
            11_000,
        ),
        (format!("{}, UNNEST(gunzip(payload)) AS r", select("r.at")), gzip(readings.as_bytes()), 11_000),
        (expand("*"), array("0", 4000).into(), 4000),
        (holds("strlen(regex_replace(payload, '<[^>]*>', '')) = 7000 * 38"), log.clone().into(), 1),
        (
            holds("regex_match(payload, '(?i)\\b(error|fatal|panic)\\b') OR payload LIKE '%pump 8%'"),
            log.into(),
            0,
        ),
        // Quadratic in an engine that starts each search afresh.
        (holds("regex_replace(payload, '<[^>]*>|<', '') = ''"), "<".repeat(200_000).into(), 1),
        (select("payload"), vec![0xFF; 70 << 20], 1),
    ] {
        assert_eq!(statement(&sql).rows(&sample(&payload)).map(|rows| rows.len()), Ok(count), "{sql}");
    }
}

#[test]
fn ordinary_messages_fit_the_inline_budget() {
    let payload =
        format!(r#"{{"t": 31.5, "name": "pump", "log": {}}}"#, array(r#"{"at":1893456000,"v":1.5}"#, 620));
    assert!(payload.len() > 16_000);
    let input = sample(payload.as_bytes());
    for sql in [
        "SELECT * FROM \"#\" WHERE payload.t > 30",
        "SELECT payload.t AS t, round(t, 1) AS r, now_rfc3339(), uuid_v4() FROM \"#\" WHERE regex_match(payload.name, '^p')",
        "SELECT payload.name * 2 FROM \"#\" WHERE payload.t < 30",
        "SELECT topic FROM \"#\" WHERE payload.name * 2 = 1",
    ] {
        let statement = statement(sql);
        assert_eq!(statement.try_matches(&input), Some(statement.matches(&input)), "{sql}");
        assert_eq!(statement.try_evaluate(&input), Some(statement.evaluate(&input)), "{sql}");
    }
    let large = array("0", 100_000);
    let input = Input { payload: large.as_bytes(), ..input };
    assert_eq!(statement("SELECT 1 FROM \"#\" WHERE payload[1] = 0").try_matches(&input), None);
    assert_eq!(statement("SELECT payload FROM \"#\" WHERE qos = 1").try_matches(&input), Some(Ok(true)));
}

/// Code that stops early when the budget runs out must never turn that into a wrong result.
#[test]
fn an_exhausted_budget_never_changes_a_result() {
    let payload = br#"{"raw": "{\"x\": [5, nan]}", "m": {"a": 1, "b": 2}, "s": "7", "n": nan}"#;
    for sql in [
        "SELECT payload.raw.x[-2] AS x, payload.m.*, payload, 1 AS payload.m.a, trim('aab', 'a') FROM \"#\"",
        "SELECT 1 FROM \"#\" WHERE payload.s = 7 AND contains(payload.m, [map('{\"b\": 2, \"a\": 1}')])",
        "SELECT e FROM \"#\", UNNEST('[1, 2]') AS e",
    ] {
        let (statement, input) = (statement(sql), sample(payload));
        let expected = statement.evaluate(&input);
        assert!(expected.as_ref().is_ok_and(|rows| !rows.is_empty()), "{sql}: {expected:?}");
        for limit in (0..12_000).step_by(5) {
            for budget in [Budget::new(limit, usize::MAX), Budget::new(usize::MAX, limit)] {
                let rows = eval::rows(&statement.0, &input, &budget);
                assert!(
                    if budget.check().is_ok() { rows == expected } else { rows.is_err() },
                    "{sql} within {limit}: {rows:?}"
                );
            }
        }
    }
}

#[test]
fn templates_do_not_multiply_a_row() {
    let row =
        Row(vec![("p".into(), Value::Document(format!("{{\"a\": \"{}\"}}", "a".repeat(1 << 20)).into()))]);
    assert!((1 << 20..2 << 20).contains(&row.size_bytes()));
    for placeholder in ["${p}", "${p.a}"] {
        let check =
            |count| Template::parse(&placeholder.repeat(count)).unwrap().render_each(&row, |_| Ok(()));
        assert!(check(3).is_ok(), "{placeholder}");
        assert!(check(1000).is_err_and(|why| why.starts_with("the template")), "{placeholder}");
    }
}
