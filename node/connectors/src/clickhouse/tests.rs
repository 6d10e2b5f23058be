//! Types and errors that the server of `tests/servers/clickhouse.rs` is too old for, and lost responses.

use sql::Value;

use super::column::Type;
use super::*;
use crate::Outcome;
use crate::testing::{Reply, Seen, Server, connector, context, items, lane};

/// A current server with a table of one column. `insert` responds to inserts.
async fn server(insert: impl Fn(usize, &Seen) -> Reply + Send + Sync + 'static) -> (Server, String) {
    let server = Server::start(move |number, seen| match seen.body.split(' ').next() {
        Some("SELECT") => output("async_insert\ninsert_deduplication_token\n"),
        Some("DESCRIBE") => output(r#"{"name":"n","type":"UInt8","default_type":""}"#),
        _ => insert(number, seen),
    })
    .await;
    let url = format!("clickhouse://127.0.0.1:{}/iot", server.port);
    (server, url)
}

fn output(text: &str) -> Reply {
    Reply::Answer(200, "", text.to_owned())
}

#[test]
fn values_are_converted_or_refused() {
    for (declared, value, expected) in [
        ("Int8", "-128", Some("-128")),
        ("Int8", "128", None),
        ("UInt64", "18446744073709551615", Some("18446744073709551615")),
        ("UInt256", "-1", None),
        ("Int256", "-1", Some("-1")),
        ("Float32", "1e39", None),
        ("Bool", "1", Some("true")),
        ("Decimal(5, 2)", "999.996", None),
        ("Decimal(5, 2)", "1.005", Some("1.01")),
        ("Decimal(5, 2)", "-99.995", Some("-100.00")),
        ("Decimal(5, 2)", "1e-7", Some("0.00")),
        ("Decimal(5, 2)", r#""1.239""#, Some("1.24")),
        ("Decimal(5, 0)", "2.5", Some("3")),
        ("UUID", r#""67E5504410B1426F9247BB680E5FE0C8""#, Some(r#""67e55044-10b1-426f-9247-bb680e5fe0c8""#)),
        ("UUID", r#""zzzzzzzz-zzzz-zzzz-zzzz-zzzzzzzzzzzz""#, None),
        ("Array(UUID)", r#"["junk"]"#, None),
        ("LowCardinality(Nullable(String))", "30", Some(r#""30""#)),
        ("Array(Nullable(UInt8))", r#"[1,null,"2"]"#, Some("[1,null,2]")),
        ("Array(UInt8)", "[1,null]", None),
        ("DateTime64(9, 'UTC')", "1772618400123456789", Some(r#""2026-03-04T10:00:00.123456789Z""#)),
        ("DateTime", r#""1969-12-31T23:59:59Z""#, None),
        ("DateTime", r#""4 March 2026""#, None),
        ("Date32", r#""1960-01-01""#, Some(r#""1960-01-01""#)),
        ("Map(String, UInt16)", r#"{"a":70000}"#, None),
        ("Map(UInt8, String)", r#"{"300":"a"}"#, None),
        ("Map(UInt8, Decimal(5, 2))", r#"{"3":1.005}"#, Some(r#"{"3":1.01}"#)),
        ("Tuple(Enum8('a, (' = 1), Int8)", r#"["a, (",128]"#, None),
        ("Tuple(Enum8('a, (' = 1), Int8)", r#"["a, (","7"]"#, Some(r#"["a, (",7]"#)),
        (
            "Tuple(\n    `seen at` DateTime,\n    v Int8)",
            r#"{"seen at":1772618400000}"#,
            Some(r#"{"seen at":"2026-03-04T10:00:00Z"}"#),
        ),
        ("Nested(a Map(String, Array(Int8)))", r#"[{"a":{"b":[128]}}]"#, None),
        ("SimpleAggregateFunction(max, UInt8)", "300", None),
        ("Map(String, UInt8)", r#"{"a":1}"#, Some(r#"{"a":1}"#)),
    ] {
        let mut out = Vec::new();
        let pushed = Type::parse(declared).push(&Value::from_json(value.as_bytes()).expect("JSON"), &mut out);
        assert_eq!(pushed.ok().map(|()| &*out), expected.map(str::as_bytes), "{value} as {declared}");
    }
}

#[tokio::test]
async fn an_unconfirmed_insert_is_repeated_with_its_token() {
    // The third request is the first insert.
    let (server, url) =
        server(|number, _| if number == 3 { Reply::Answer(504, "", String::new()) } else { output("") })
            .await;
    let (mut lane, rows) = (lane(&url, &[]), items([r#"{"n":1}"#; 4]));
    let report = lane.deliver(&rows[..2]).await;
    assert!(report.outage.is_some() && report.outcomes == Report::new(2).outcomes, "{report:?}");
    assert_eq!(lane.deliver(&rows).await, Report::delivered(4));
    let inserts: Vec<Seen> =
        server.seen().into_iter().filter(|seen| seen.body.starts_with("INSERT")).collect();
    let [first, retry, rest] = &*inserts else { panic!("{inserts:?}") };
    let start = "POST /?database=iot&wait_end_of_query=1&async_insert=0&insert_deduplication_token=";
    assert!(first.line.starts_with(start) && first.line == retry.line, "{inserts:?}");
    // Equal values of other messages are no duplicates.
    assert!(first.body == retry.body && first.body == rest.body && first.line != rest.line, "{inserts:?}");
}

#[tokio::test]
async fn the_exception_code_decides() {
    for (text, expected) in [
        ("Code: 469. DB::Exception: Constraint `x` for table t is violated at row 1.", "rejected"),
        ("Code: 469. DB::Exception: … is violated at row 1: while pushing to view v", "failed"),
        ("Code: 252. DB::Exception: Too many parts (3000)", "outage"),
        ("Code: 252. DB::Exception: Too many partitions for single INSERT block (more than 100)", "failed"),
        ("Code: 319. DB::Exception: Unknown status of part", "outage"),
        ("Code: 241. DB::Exception: Memory limit exceeded", "failed"),
    ] {
        let (_server, url) = server(move |_, _| Reply::Answer(500, "", text.to_owned())).await;
        let report = lane(&url, &[]).deliver(&items([r#"{"n":1}"#])).await;
        let outcome = match report.outcomes[0] {
            Outcome::Rejected(_) => "rejected",
            Outcome::Failed(_) => "failed",
            Outcome::Pending if report.outage.is_some() => "outage",
            _ => "other",
        };
        assert_eq!(outcome, expected, "{text}: {report:?}");
    }
}

#[tokio::test]
async fn an_echoed_password_is_redacted() {
    let (_folder, context) = context(&[("p", "a-long-password")]);
    for text in ["Code: 516. a-long-password", "Code: 27. a-long-password: the value of key n"] {
        let (_server, url) = server(move |_, _| Reply::Answer(400, "", text.to_owned())).await;
        let url = url.replace("://", "://u:${secret.p}@");
        let mut lane = connector(&url, &[]).expect("a valid target").open(&context);
        let told = format!("{:?}", lane.deliver(&items([r#"{"n":1}"#])).await);
        assert!(told.contains(". ***") && !told.contains("a-long"), "{told}");
    }
}

#[tokio::test]
async fn another_service_gets_no_rows() {
    let server = Server::start(|_, _| output("")).await;
    let mut lane = lane(&format!("clickhouse://127.0.0.1:{}", server.port), &[]);
    assert!(lane.deliver(&items([r#"{"n":1}"#])).await.outage.is_some());
    assert!(!server.bodies().concat().contains("INSERT"));
}
