//! Requests, and the responses of InfluxDB 2 and 3, of which the tests have no server. All other cases run against
//! InfluxDB 1, in `tests/servers/influxdb.rs`.

use serde_json::json;
use sql::Value;

use super::*;
use crate::Outcome;
use crate::testing::{Reply, Server, connector, context, items, lane, status, target};

/// A row's line without the timestamp, or why it is refused.
fn line(options: &[(&str, &str)], row: &str) -> String {
    let shown = connector("influxdb://h", options).expect("a valid target").preview(&items([row])).remove(0);
    match shown.split_once("\n\n") {
        Some((_, line)) => line.rsplit_once(' ').expect("a timestamp").0.to_owned(),
        None => shown,
    }
}

#[tokio::test]
async fn each_version_has_its_endpoint_and_token_scheme() {
    let server = Server::start(|_, _| status(204)).await;
    let (_folder, context) = context(&[("t", "t0ken")]);
    for (option, path, authorization) in [
        (("retention_policy", "a&b"), "/write?db=my%20db&rp=a%26b", "Token t0ken"),
        (("path", "v1/influxdb/"), "/v1/influxdb/write?db=my%20db", "Token t0ken"),
        (("org", "acme"), "/api/v2/write?org=acme&bucket=my%20db", "Token t0ken"),
        (("version", "3"), "/api/v3/write_lp?db=my%20db&precision=nanosecond", "Bearer t0ken"),
    ] {
        let url = format!("influxdb://127.0.0.1:{}/my%20db", server.port);
        let options = [option, ("token", "${secret.t}"), ("exact_time", "true")];
        let mut lane = connector(&url, &options).expect("a valid target").open(&context);
        assert_eq!(lane.deliver(&items([r#"{"t":30}"#, r#"{"t":30.5}"#])).await, Report::delivered(2));
        let seen = server.seen().pop().expect("a request");
        assert_eq!(seen.line, format!("POST {path}"));
        assert_eq!(seen.header("authorization"), Some(authorization));
        assert_eq!(seen.body, "hot t=30 1797854400000000000\nhot t=30.5 1797854400001000000\n");
    }
}

#[test]
fn declared_types_convert_values_but_never_round_them() {
    for (kind, value, expected) in [
        ("float", r#""+.5""#, Some("v=0.5")),
        ("float", "true", Some("v=1")),
        ("float", "9007199254740993", None),
        ("float", r#""n/a""#, None),
        ("integer", "30.0", Some("v=30i")),
        ("integer", "30.5", None),
        ("integer", "9223372036854775808", None),
        ("unsigned", "18446744073709551615", Some("v=18446744073709551615u")),
        ("unsigned", "-1", None),
        ("boolean", "0", Some("v=false")),
        ("boolean", "2", None),
        ("string", "30", Some(r#"v="30""#)),
        ("mixed", "30", Some("v=30")),
        ("mixed", "true", Some("v_boolean=true")),
        ("mixed", "9007199254740993", Some(r#"v_string="9007199254740993""#)),
        ("mixed", r#"["a"]"#, Some(r#"v_string="[\"a\"]""#)),
    ] {
        let line = line(&[("type.v", kind)], &format!(r#"{{"v":{value}}}"#));
        assert_eq!(line.strip_prefix("hot "), expected, "{value} as {kind}: {line}");
    }
    assert_eq!(line(&[("fields", "b"), ("tags", "z,a")], r#"{"z":1,"a":2,"b":3,"c":4}"#), "hot,a=2,z=1 b=3");
}

#[test]
fn a_mixed_field_does_not_overwrite_a_column() {
    let mixed = [("type.v", "mixed")];
    for row in [r#"{"v":"a","v_string":"b"}"#, r#"{"v_boolean":1,"v":true}"#] {
        assert!(line(&mixed, row).contains("rename that column"), "{row}: {}", line(&mixed, row));
    }
    assert_eq!(line(&mixed, r#"{"v":1,"v_string":"b"}"#), r#"hot v=1,v_string="b""#);
}

#[tokio::test]
async fn the_cause_survives_a_long_line() {
    let error = json!({"error": format!("unable to parse 'hot t={}u': invalid number", "1".repeat(1000))});
    let server = Server::start(move |_, _| Reply::Answer(400, "", error.to_string())).await;
    let mut lane = lane(&format!("influxdb://127.0.0.1:{}", server.port), &[]);
    let report = lane.deliver(&items([r#"{"t":1}"#])).await;
    let Outcome::Rejected(why) = &report.outcomes[0] else { panic!("{report:?}") };
    assert!(why.contains("unable to parse") && why.ends_with("invalid number") && why.len() < 600, "{why}");
}

#[test]
fn only_coarse_timestamps_get_an_offset() {
    let item = items(["{}"]).remove(0);
    let of = |json: &str| {
        timestamp::of(&item, &Value::from_json(json.as_bytes()).expect("JSON"), false, |_, own| own)
    };
    for coarse in ["1772618400", "1772618400000", r#""2026-03-04T11:00:00+01:00""#] {
        let offset = of(coarse).expect(coarse) - 1_772_618_400_000_000_000;
        assert!((1..1_000_000).contains(&offset), "{coarse}: {offset}");
    }
    assert_eq!(of("1772618400123000"), Ok(1_772_618_400_123_000_000));
    assert_eq!(of("1772618400123456789"), Ok(1_772_618_400_123_456_789));
    assert_eq!(of(r#""2026-03-04T10:00:00.000000001Z""#), Ok(1_772_618_400_000_000_001));
    for invalid in ["86400", "true", r#""2026-03-04 10:00""#, r#""2300-01-01T00:00:00Z""#] {
        assert!(of(invalid).is_err(), "{invalid}");
    }
}

#[tokio::test]
async fn the_later_reading_of_a_time_is_the_newer_point_also_in_a_retry() {
    let server = Server::start(|_, _| status(204)).await;
    let mut lane = lane(&format!("influxdb://127.0.0.1:{}", server.port), &[]);
    let rows = items([r#"{"t":1,"time":1790000000}"#; 20]);
    for batch in [&rows[..10], &rows[5..], &rows[..1]] {
        assert_eq!(lane.deliver(batch).await, Report::delivered(batch.len()));
    }
    let written = server.bodies().concat();
    let times: Vec<i64> = written.lines().filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
    assert!(times.iter().map(|time| time - times[0]).eq((0..10).chain(5..20).chain(0..1)), "{times:?}");
}

#[test]
fn rows_of_one_millisecond_have_distinct_timestamps() {
    for (messages, rows) in [(25, 10_000), (208, 1200), (2500, 100), (250_000, 1)] {
        let ids = (0xff0..0xff0 + messages)
            .flat_map(|index| (0..rows).map(move |row| format!("ab-1-{index:x}.{row}")));
        let mut item = Item::default();
        let mut is_taken = vec![false; 1_000_000];
        for id in ids {
            item.id = id.into();
            let time = timestamp::of(&item, &Value::Null, false, |_, own| own).expect("a timestamp");
            let slot = &mut is_taken[usize::try_from(time).expect("within the millisecond")];
            assert!(!std::mem::replace(slot, true), "{} of {messages} messages with {rows} rows", item.id);
        }
    }
}

#[tokio::test]
async fn only_errors_about_content_reject_a_row() {
    let v2 = |message: &str| json!({"message": format!("failure writing points to database: {message}")});
    let v3 = |message: &str| json!({"error": "partial write", "data": [{"line_number": 1, "error_message": message}]});
    for (status, body, expected) in [
        (422, v2("partial write: field type conflict: input field \"t\" dropped=1"), "rejected"),
        (422, v2("partial write: dropped 1 points outside retention policy of duration 1h"), "rejected"),
        (422, v2("partial write: shard 3 is pending deletion dropped=1"), "failed"),
        (400, v3("invalid column type for column 't'"), "rejected"),
        (400, v3("Update to schema would exceed number of columns per table limit"), "failed"),
        (
            400,
            json!({"message": "error in line 1: table: t, column: v; cast error from protocol type: STRING"}),
            "rejected",
        ),
        (413, json!({}), "rejected"),
        (200, json!({}), "failed"),
        (500, json!({"error": "timeout"}), "failed"),
        (401, json!({}), "outage"),
        (404, json!({}), "outage"),
        (429, json!({}), "outage"),
    ] {
        let text = body.to_string();
        let server = Server::start(move |_, _| Reply::Answer(status, "", text.clone())).await;
        let mut lane = lane(&format!("influxdb://127.0.0.1:{}", server.port), &[]);
        let report = lane.deliver(&items([r#"{"t":1}"#])).await;
        let outcome = match report.outcomes[0] {
            Outcome::Rejected(_) => "rejected",
            Outcome::Failed(_) => "failed",
            Outcome::Pending if report.outage.is_some() => "outage",
            _ => "other",
        };
        assert_eq!(outcome, expected, "{status} {body}: {report:?}");
    }
}

#[tokio::test]
async fn named_lines_and_expired_batches_need_no_bisection() {
    let error = |line: usize| json!({"line_number": line, "error_message": "invalid column type"});
    let named = json!({"error": "partial write of line protocol occurred", "data": [error(2), error(4)]});
    let expired = json!({"error": "partial write: points beyond retention policy dropped=5"});
    for (body, rejected, requests) in [(named, vec![1, 3], 2), (expired, vec![0, 1, 2, 3, 4], 1)] {
        let reply = move |number, _: &_| match number {
            1 => Reply::Answer(400, "", body.to_string()),
            _ => status(204),
        };
        let server = Server::start(reply).await;
        let mut lane = lane(&format!("influxdb://127.0.0.1:{}", server.port), &[]);
        let report = lane.deliver(&items([r#"{"t":1}"#; 5])).await;
        assert_eq!(report.rejected().map(|(row, _)| row).collect::<Vec<_>>(), rejected);
        assert!(
            !report.outcomes.contains(&Outcome::Pending) && server.seen().len() == requests,
            "{report:?}"
        );
    }
}

#[tokio::test]
async fn an_echoed_token_is_redacted() {
    let (_folder, context) = context(&[("t", "a-long-token")]);
    for status in [400, 401, 500] {
        let server = Server::start(move |_, seen| {
            let echo = format!("unable to parse {}", seen.header("authorization").unwrap_or_default());
            Reply::Answer(status, "", json!({"message": echo}).to_string())
        })
        .await;
        let url = format!("influxdb://127.0.0.1:{}", server.port);
        let mut lane = connector(&url, &[("token", "${secret.t}")]).expect("a valid target").open(&context);
        let told = format!("{:?} {:?}", lane.deliver(&items([r#"{"t":1}"#])).await, lane.check().await);
        assert_eq!(told.matches("Token ***").count(), 2, "{told}");
    }
}

#[test]
fn bad_targets_are_refused() {
    for (url, options, part) in [
        ("influxdb://h/db?p=x", vec![], "url"),
        ("influxdb://h/v1/influxdb/db", vec![], "url"),
        ("influxdb://h", vec![("path", "/a?b")], "path"),
        ("influxdb://h/${a}", vec![], "url"),
        ("influxdb://h", vec![("token", "plain")], "token"),
        ("influxdb://h", vec![("token", "${a}")], "token"),
        ("influxdb://u:${secret.p}@h", vec![("token", "${secret.t}")], "token"),
        ("influxdb://h", vec![("version", "2")], "org"),
        ("influxdb://h", vec![("version", "3"), ("org", "o")], "org"),
        ("influxdb://h", vec![("org", "o"), ("retention_policy", "r")], "retention_policy"),
        ("influxdb://h", vec![("header.x", "${a}")], "header.x"),
        ("influxdb://h", vec![("measurement", "#${a}")], "measurement"),
        ("influxdb://h", vec![("tags", "c")], "tags"),
        ("influxdb://h", vec![("tags", "time")], "tags"),
        ("influxdb://h", vec![("tags", "a,b")], "fields"),
        ("influxdb://h", vec![("tags", "a"), ("fields", "a")], "fields"),
        ("influxdb://h", vec![("time", "a")], "fields"),
        ("influxdb://h", vec![("type.a", "int")], "type.a"),
        ("influxdb://h", vec![("tags", "a"), ("type.a", "float")], "type.a"),
    ] {
        let error = crate::connector(&target(url, &options), "hot", Some(&["a", "b", "time"])).err();
        assert_eq!(error.as_ref().map(|error| &*error.part), Some(part), "{url} {options:?}: {error:?}");
    }
}
