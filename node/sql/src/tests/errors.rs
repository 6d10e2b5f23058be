//! Mistakes are found at their place, in words that say what to do.

use super::{SAMPLE, rows};
use crate::Statement;

/// Statements with `^` before the place of the mistake, and what the message has to name.
const MISTAKES: &[(&str, &str)] = &[
    ("^", "SELECT"),
    ("^INSERT INTO a VALUES (1)", "INSERT is not supported"),
    ("SELECT ^FROM \"a\"", "expected a value, not FROM"),
    ("SELECT a^, FROM \"a\"", "between this comma and FROM"),
    ("SELECT payload.a AS ^FROM \"a\"", "a column alias"),
    ("SELECT payload.a ^payload.b FROM \"a\"", "a comma is missing"),
    ("SELECT ^DISTINCT topic FROM \"a\"", "DISTINCT is not supported: a flow processes one message"),
    ("SELECT topic^", "FROM is missing"),
    ("SELECT topic FROM ^", "must be quoted"),
    ("SELECT topic FROM ^sensors/+/data", "must be quoted"),
    ("SELECT topic FROM ^\"a/#/b\"", "topic filter"),
    ("SELECT topic FROM ^\"$events/client_ping\"", "$events/connected, $events/disconnected"),
    ("SELECT topic FROM ^\"$share/g/a\"", "shared subscription"),
    ("SELECT topic FROM ^\"$stream/chat\"", "cannot read a stream"),
    ("SELECT topic FROM ^\"$queue/jobs\"", "or a work queue"),
    ("SELECT topic FROM ^\"$bridges/mqtt:a\"", "$bridges/mqtt:a"),
    ("SELECT topic FROM ^\"$SYS/#\"", "$SYS/#"),
    ("SELECT topic FROM \"a\" ^JOIN b", "JOIN is not supported"),
    ("SELECT topic FROM \"a\" ^GROUP BY topic", "GROUP is not supported: a flow processes one message"),
    ("SELECT topic FROM \"a\" ^LIMIT 1", "LIMIT is not supported"),
    ("SELECT topic FROM \"a\" CROSS JOIN ^b", "CROSS JOIN UNNEST"),
    ("SELECT topic FROM \"a\" WHERE ^", "expected a value, not the end"),
    ("SELECT topic FROM \"a\" WHERE qos = 1 ^qos", "expected the end, not qos"),
    ("SELECT topic FROM \"a\" WHERE 1 < 2 ^< 3", "AND"),
    ("SELECT topic FROM \"a\" WHERE qos = 1 ^&& retain", "AND instead of &&"),
    ("SELECT topic FROM \"a\" WHERE ^!retain", "NOT instead of !"),
    ("SELECT topic FROM \"a\" WHERE topic = ^'a", "closing ' is missing"),
    ("SELECT topic FROM \"a\" WHERE topic = ^‘a’", "typographic quote"),
    ("SELECT topic FROM \"a\" WHERE topic = ^§", "unexpected character"),
    ("SELECT topic FROM \"a\" ^/* a", "*/ is missing"),
    ("SELECT topic FROM \"a\" WHERE qos IN ^payload.list", "contains("),
    ("SELECT topic FROM \"a\" WHERE qos IN (1, 2^", "a comma or )"),
    ("SELECT topic FROM \"a\" WHERE topic LIKE 'a' ESCAPE ^'ab'", "one character"),
    ("SELECT topic FROM \"a\" WHERE qos IS ^1", "NULL"),
    ("SELECT ^foo(1) AS a FROM \"a\"", "unknown function foo"),
    ("SELECT ^my.own(1) AS a FROM \"a\"", "unknown function my.own"),
    ("SELECT ^jq('.', payload) AS a FROM \"a\"", "jq is not supported"),
    ("SELECT ^count(*) FROM \"a\"", "count(*) is not supported"),
    ("SELECT ^abs() AS a FROM \"a\"", "abs takes 1 arguments, not 0"),
    ("SELECT ^abs(1, 2) AS a FROM \"a\"", "abs takes 1 arguments, not 2"),
    ("SELECT regex_match(topic, ^'(') AS a FROM \"a\"", "regular expression"),
    ("SELECT CAST(qos AS ^date) AS a FROM \"a\"", "int, float, text or bool"),
    ("SELECT CASE qos ^END AS a FROM \"a\"", "expected WHEN, not END"),
    ("SELECT (^SELECT 1) AS a FROM \"a\"", "subqueries are not supported"),
    ("SELECT ^[1..1000000] AS a FROM \"a\"", "10000 elements"),
    ("SELECT ^{} AS a FROM \"a\"", "map("),
    ("FOREACH ^* FROM \"a\"", "requires an array"),
    ("FOREACH payload.a AS x DO x.b^, INCASE x.b > 1 FROM \"a\"", "between this comma and INCASE"),
];

#[test]
fn mistakes_have_a_place() {
    for (marked, named) in MISTAKES {
        let at = marked.find('^').expect("a mark");
        let sql = marked.replacen('^', "", 1);
        let error = Statement::parse(&sql).expect_err(&sql);
        assert!(error.at == at && error.what.contains(named), "{marked}\nat {}: {}", error.at, error.what);
    }
}

#[test]
fn warnings_have_a_place() {
    for (marked, named) in [
        ("SELECT ^temp FROM \"a\"", "payload.temp"),
        ("SELECT topic FROM \"a\" WHERE payload.kind = ^\"pump\"", "'pump'"),
        ("SELECT payload.a[^0] AS a FROM \"a\"", "[1]"),
        ("SELECT topic FROM \"a\" WHERE topic =~ ^'^a.*$'", "regex_match"),
        ("SELECT topic FROM \"a\" WHERE topic =~ ^'a/#/b'", "regex_match"),
        ("SELECT payload.user^-id AS a FROM \"a\"", "payload.\"user-id\""),
    ] {
        let at = marked.find('^').expect("a mark");
        let sql = marked.replacen('^', "", 1);
        let statement = Statement::parse(&sql).expect(&sql);
        let warning = statement.warnings().first().unwrap_or_else(|| panic!("{sql}: no warning"));
        assert!(
            warning.at == at && warning.what.contains(named),
            "{marked}\nat {}: {}",
            warning.at,
            warning.what
        );
    }
    let usual = "SELECT payload.temp AS t, topic, t * 2 AS u FROM \"s/+\" WHERE t > 30 AND u < 100 AND payload.a - 1 > 2";
    assert_eq!(Statement::parse(usual).expect(usual).warnings(), []);
}

/// A message that fails says which part of the statement it fails at.
#[test]
fn failures_name_their_part() {
    for (sql, named) in [
        (
            "SELECT payload.n / (payload.n - 7) AS a FROM \"#\"",
            "payload.n / (payload.n - 7): division by zero",
        ),
        ("SELECT payload.name * 2 AS a FROM \"#\"", "payload.name * 2: * requires numbers, not text"),
        (
            "SELECT upper(payload.n) AS a FROM \"#\"",
            "upper(payload.n): argument 1 must be text, got a number",
        ),
        ("SELECT int(payload.name) AS a FROM \"#\"", "int(payload.name): the text is not a number"),
        ("SELECT nth(9, payload.tags) AS a FROM \"#\"", "nth(9, payload.tags): the array has 3 elements"),
        ("SELECT topic FROM \"#\" WHERE payload.n", "number"),
        ("SELECT topic FROM \"#\" WHERE payload.on AND payload.name", "payload.name: expected a boolean"),
        ("SELECT log(0) AS a FROM \"#\"", "log(0)"),
        ("SELECT sqrt(-1) AS a FROM \"#\"", "undefined"),
        ("SELECT pad(topic, 1000000000) AS a FROM \"#\"", "64 MiB"),
        ("SELECT json_decode('{') AS a FROM \"#\"", "invalid JSON"),
        ("SELECT sprintf('~s') AS a FROM \"#\"", "too few arguments"),
        (
            "SELECT date_to_unix_ts('second', '%Y-%m-%d', '2023-02-29') AS a FROM \"#\"",
            "does not match the format",
        ),
    ] {
        let why = rows(sql, SAMPLE).expect_err(sql);
        assert!(why.contains(named), "{sql}: {why}");
    }
    for payload in ["21.5 C", "", "{\"n\": 1", "{} {}"] {
        let why = rows("SELECT payload.n AS n FROM \"#\"", payload).expect_err(payload);
        assert!(why.starts_with("payload.n: the payload is not valid JSON"), "{why}");
        assert!(
            rows("SELECT topic FROM \"#\" WHERE qos = 0 AND payload.n = 1", payload).is_ok(),
            "it is not read"
        );
        assert_eq!(
            rows("SELECT payload FROM \"#\"", payload),
            Ok(vec![serde_json::json!({ "payload": payload })])
        );
    }
}

#[test]
fn everything_is_bounded() {
    let through = (0..200).map(|n| format!(", c{n}.x AS c{}", n + 1)).collect::<String>();
    for first in ["payload", "upper(topic)"] {
        let sql = format!("SELECT {first} AS c0{through} FROM \"a\"");
        assert!(Statement::parse(&sql).expect_err(first).what.contains("100 members"), "{first}");
    }
    let sums = (0..300).map(|n| format!(", c{n} + 1 AS c{}", n + 1)).collect::<String>();
    let sql = format!("SELECT 1 AS c0{sums} FROM \"a\"");
    assert!(Statement::parse(&sql).expect_err("deep").what.contains("derived from other columns"));
    let nested = |levels: usize| {
        let (open, close) = ("(".repeat(levels), ")".repeat(levels));
        Statement::parse(&format!("SELECT {open}1{close} AS a FROM \"a\""))
    };
    assert!(nested(49).is_ok());
    assert!(nested(50).expect_err("deep").what.contains("50 levels"));
    for part in ["NOT ", "- ", "abs(", "[", "payload[", "CASE WHEN "] {
        let sql = format!("SELECT {}1 AS a FROM \"a\"", part.repeat(1000));
        assert!(Statement::parse(&sql).expect_err(part).what.contains("50 levels"), "{part}");
    }
    assert!(Statement::parse(&format!("SELECT payload{} FROM \"a\"", ".a".repeat(60))).is_err());
    assert!(Statement::parse(&format!("SELECT 1 AS a{} FROM \"a\"", ".a".repeat(60))).is_err());
    let long = format!("SELECT '{}' AS a FROM \"a\"", "ä".repeat(8200));
    assert!(Statement::parse(&long).expect_err("long").what.contains("16384 bytes"));

    // Many parts beside each other are no levels.
    let sum = format!("SELECT {}0 AS a FROM \"#\"", "1 + ".repeat(3000));
    assert_eq!(rows(&sum, ""), Ok(vec![serde_json::json!({ "a": 3000 })]));
    let either = format!("SELECT topic FROM \"#\" WHERE {}qos = 1", "qos = 2 OR ".repeat(1000));
    assert_eq!(rows(&either, "").map(|rows| rows.len()), Ok(1));
}
