//! Webhooks of all kinds, in this process.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use serde_json::json;
use tokio::time::timeout;

use super::*;
use crate::Outcome;
use crate::testing::{Reply, Seen, Server, connector, context, items, lane, status};

const HOT: &str = r#"{"t": 31, "who": "dev-1"}"#;

fn url(server: &Server, path: &str) -> String {
    format!("http://127.0.0.1:{}{path}", server.port)
}

fn rejected(report: &Report) -> Vec<(usize, &str)> {
    assert_eq!(report.error(), None);
    report.rejected().collect()
}

/// Why the only row has failed.
#[track_caller]
fn failure(report: Report) -> String {
    match (&*report.outcomes, &report.outage) {
        ([Outcome::Failed(why)], None) => why.clone(),
        _ => panic!("{report:?}"),
    }
}

/// Why the only row is still pending.
#[track_caller]
fn outage(report: Report) -> String {
    assert_eq!(report.outcomes, [Outcome::Pending]);
    report.outage.expect("an outage").why
}

/// The request that a row makes.
async fn request(path: &str, options: &[(&str, &str)], row: &str) -> Seen {
    let server = Server::start(|_, _| status(204)).await;
    assert_eq!(
        lane(&url(&server, path), options).deliver(&items([row])).await,
        Report::delivered(1),
        "{path} {options:?}"
    );
    server.seen().remove(0)
}

#[tokio::test]
async fn a_row_is_a_request() {
    let seen = request("/hook", &[], HOT).await;
    assert_eq!((&*seen.line, seen.json()), ("POST /hook", json!({"t": 31, "who": "dev-1"})));
    assert_eq!(seen.header("content-type"), Some("application/json"));
    assert_eq!(seen.header("idempotency-key"), Some("n1-0"));
    assert!(seen.header("host").expect("a host").starts_with("127.0.0.1:"));
    assert!(seen.header("user-agent").expect("a name").starts_with("rookery/"));

    let text = [("method", "put"), ("content_type", "text/plain"), ("body", "${who} has ${t}")];
    let seen = request("", &text, HOT).await;
    assert_eq!((&*seen.line, &*seen.body), ("PUT /", "dev-1 has 31"));
    assert_eq!(seen.header("content-type"), Some("text/plain"));

    let seen = request("/get?t=${t}", &[("method", "GET")], HOT).await;
    assert_eq!((&*seen.line, &*seen.body, seen.header("content-type")), ("GET /get?t=31", "", None));
}

#[tokio::test]
async fn text_of_users_stays_text() {
    let row = json!({"who": "a\"}\r\nX-Evil: 1/../b?&ü"}).to_string();
    let options = [("body", r#"{"text": "by ${who}", "who": ${who}}"#), ("header.x-who", "<${who}>")];
    let seen = request("/?who=${who}", &options, &row).await;
    assert_eq!(seen.line, "POST /?who=a%22%7D%0D%0AX-Evil%3A%201%2F..%2Fb%3F%26%C3%BC");
    assert_eq!(
        seen.json(),
        json!({"text": "by a\"}\r\nX-Evil: 1/../b?&ü", "who": "a\"}\r\nX-Evil: 1/../b?&ü"})
    );
    assert_eq!((seen.header("x-who"), seen.header("x-evil")), (Some("<a\"}  X-Evil: 1/../b?&ü>"), None));

    let server = Server::start(|_, _| status(200)).await;
    let rows = ["..", "../admin", "a/../../admin", "a\\..\\b", ".", "a..b/c"]
        .map(|who| json!({"who": who}).to_string());
    let report =
        lane(&url(&server, "/of/${who}"), &[]).deliver(&items(rows.iter().map(String::as_str))).await;
    let rejected = rejected(&report);
    assert_eq!(rejected.iter().map(|(row, _)| *row).collect::<Vec<_>>(), [0, 1, 2, 3, 4]);
    assert!(rejected[0].1.contains(".. segment"), "{report:?}");
    assert_eq!(server.seen().len(), 1);
    assert_eq!(server.seen()[0].line, "POST /of/a..b%2Fc");
}

#[tokio::test]
async fn a_row_that_cannot_be_rendered_is_rejected_alone() {
    let form = "--b1\r\nContent-Disposition: form-data; name=\"v\"\r\n\r\n${v}\r\n--b1--\r\n";
    let long = "x".repeat(HEAD_PART_MAX_BYTES + 1);
    for (path, options, value, cause) in [
        ("/", vec![("content_type", "text/xml"), ("body", "<a>${v}</a>")], "\u{7}", "U+0007"),
        (
            "/",
            vec![("content_type", "multipart/form-data; boundary=\"b1\""), ("body", form)],
            "\r\n--b1\r\n",
            "boundary",
        ),
        ("/?v=${v}", vec![], &long, "longer than"),
        ("/", vec![("header.x-v", "${v}")], &long, "longer than"),
    ] {
        let server = Server::start(|_, _| status(200)).await;
        let rows = items([&*json!({"v": value}).to_string(), r#"{"v": "-- b"}"#]);
        let report = lane(&url(&server, path), &options).deliver(&rows).await;
        assert!(matches!(*rejected(&report), [(0, why)] if why.contains(cause)), "{report:?}");
        assert_eq!(server.seen().len(), 1);
    }
}

#[tokio::test]
async fn every_status() {
    let server = Server::start(|_, seen| {
        let case = &seen.line["POST /".len()..];
        let headers = match &case[3..] {
            "-7" => "retry-after: 7\r\n",
            "-long" => "retry-after: 99999999\r\n",
            "-date" => "retry-after: Mon, 01 Jan 2001 00:00:00 GMT\r\n",
            "-moved" => "location: https://user:pw@h.example/in/?token=t0k3n\r\n",
            _ => "",
        };
        let body = match case {
            "400-tls" => "Client sent an HTTP request to an HTTPS server.".to_owned(),
            _ => format!("no\n{}", "x".repeat(300)),
        };
        Reply::Answer(case[..3].parse().expect("a status"), headers, body)
    })
    .await;
    // Columns in the URL make no difference.
    let mut lane = lane(&url(&server, "/${case}"), &[]);
    let mut send = async |case: &str| lane.deliver(&items([&*json!({"case": case}).to_string()])).await;
    for case in ["200", "201", "202-7"] {
        assert_eq!(send(case).await, Report::delivered(1), "{case}");
    }
    for case in ["400", "413", "422"] {
        let report = send(case).await;
        let is_bounded = |why: &str| why.contains(case) && why.contains(": no xxx") && why.len() < 250;
        assert!(matches!(*rejected(&report), [(0, why)] if is_bounded(why)), "{report:?}");
    }
    for case in [301, 401, 403, 404, 405, 408, 409, 410, 415, 425, 499, 500, 502, 503, 504] {
        let report = send(&case.to_string()).await;
        assert_eq!(report.is_temporary, (502..=504).contains(&case), "{case}");
        let why = failure(report);
        assert!(why.starts_with(&format!("{}: status {case}", url(&server, ""))), "{why}");
    }
    let why = failure(send("307-moved").await);
    assert!(why.contains("not followed; change the flow's URL to https://h.example/in/: no"), "{why}");
    for (case, seconds) in [
        ("400-tls", None),
        ("407", None),
        ("413-7", Some(7)),
        ("429", None),
        ("429-7", Some(7)),
        ("503-date", Some(0)),
        ("503-long", Some(3600)),
    ] {
        let report = send(case).await;
        let retry_after = report.outage.as_ref().and_then(|outage| outage.retry_after);
        assert_eq!(retry_after, seconds.map(Duration::from_secs), "{case}");
        assert!(outage(report).contains(&case[..3]), "{case}");
    }
}

#[tokio::test]
async fn rows_before_a_failure_are_not_sent_again() {
    let server = Server::start(|number, _| status(if number == 3 { 503 } else { 200 })).await;
    let mut lane = lane(&url(&server, "/"), &[]);
    let rows = items([r#"{"n":0}"#, r#"{"n":1}"#, r#"{"n":2}"#, r#"{"n":3}"#]);
    let report = lane.deliver(&rows).await;
    let is_expected = matches!(
        *report.outcomes,
        [Outcome::Delivered, Outcome::Delivered, Outcome::Failed(_), Outcome::Pending]
    );
    assert!(is_expected, "{report:?}");
    assert_eq!(lane.deliver(&rows[2..]).await, Report::delivered(2));
    assert_eq!(server.bodies(), [r#"{"n":0}"#, r#"{"n":1}"#, r#"{"n":2}"#, r#"{"n":2}"#, r#"{"n":3}"#]);
    assert!(server.seen().iter().all(|seen| seen.connection == 1), "the connection is kept");
}

#[tokio::test]
async fn the_bad_row_of_a_batch_is_found() {
    let server = Server::start(|_, seen| status(if seen.body.contains("bad") { 422 } else { 200 })).await;
    let rows: Vec<String> = (0..20)
        .map(|n| if n == 13 { r#"{"n":"bad"}"#.to_owned() } else { format!(r#"{{"n":{n}}}"#) })
        .collect();
    let rows = items(rows.iter().map(String::as_str));
    let report = lane(&url(&server, "/"), &[("batch", "16")]).deliver(&rows).await;
    assert_eq!(rejected(&report), [(13, "status 422 Unprocessable Entity")]);
    let taken = server.seen().into_iter().filter(|seen| !seen.body.contains("bad"));
    let taken: Vec<_> = taken.flat_map(|seen| seen.json().as_array().expect("an array").clone()).collect();
    assert_eq!(taken, (0..20).filter(|n| *n != 13).map(|n| json!({"n": n})).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_body_is_batched_as_lines_that_no_value_can_break() {
    let rows =
        items([r#"{"v":1}"#, r#"{"v":"a b\n"}"#, r#"{"v":"x\nother v=1"}"#, r#"{"v":"x\ry"}"#, r#"{"v":5}"#]);
    let server = Server::start(|_, _| status(204)).await;
    let options = [("batch", "9"), ("content_type", "text/plain"), ("body", "m v=${v}\n")];
    let report = lane(&url(&server, "/"), &options).deliver(&rows).await;
    assert!(matches!(*rejected(&report), [(2, why), (3, _)] if why.contains("line break")), "{report:?}");
    assert_eq!(server.bodies(), ["m v=1\nm v=a b\n", "m v=5\n"]);

    // JSON can escape line breaks, and a payload that is JSON is compacted.
    let mut rows = rows[1..3].to_vec();
    rows[0].row.0[0].1 = sql::Value::Document("{\n  \"a\": 1\n}".into());
    let mut lane = lane(&url(&server, "/"), &[("batch", "9"), ("body", "{}\n${v}")]);
    assert_eq!(lane.deliver(&rows).await, Report::delivered(2));
    let seen = server.seen().pop().expect("a request");
    let lines: Vec<serde_json::Value> = seen.body.lines().map(|line| line.parse().expect("JSON")).collect();
    assert_eq!(lines, [json!({}), json!({"a": 1}), json!({}), json!("x\nother v=1")]);
    assert_eq!(seen.header("content-type"), Some("application/x-ndjson"));
}

#[tokio::test]
async fn only_the_same_rows_have_the_same_idempotency_key() {
    let server = Server::start(|_, _| status(500)).await;
    let (mut lane, rows) = (lane(&url(&server, "/"), &[("batch", "4")]), items([HOT; 4]));
    let batches: [&[usize]; 5] = [&[0, 1, 3], &[0, 1, 3], &[0, 2, 3], &[0, 1, 2], &[0, 1]];
    for batch in batches {
        let report = lane.deliver(&batch.iter().map(|row| rows[*row].clone()).collect::<Vec<_>>()).await;
        assert!(report.outcomes.iter().all(|outcome| matches!(outcome, Outcome::FailedWithOthers(_))));
    }
    let seen = server.seen();
    for (a, first) in seen.iter().enumerate() {
        for (b, second) in seen.iter().enumerate() {
            let is_same = first.header("idempotency-key") == second.header("idempotency-key");
            assert_eq!(is_same, batches[a] == batches[b], "{first:?} {second:?}");
        }
    }
}

#[tokio::test]
async fn a_service_that_hangs_or_ends_early() {
    let server = Server::start(|number, _| match number {
        1 => Reply::Hang,
        3 => Reply::Cut(""),
        5 => Reply::Cut("HTTP/1.1 200 \r\ncontent-length: 100\r\n\r\nhalf"),
        7 | 8 => Reply::Cut("HTTP/1.1 2"),
        _ => status(200),
    })
    .await;
    let mut hung = lane(&url(&server, "/"), &[("timeout_ms", "1000")]);
    let mut lane = lane(&url(&server, "/"), &[]);
    let rows = items([HOT]);
    let hung = failure(hung.deliver(&rows).await);
    assert!(hung.ends_with("no response in 1000 ms"), "{hung}");
    for _ in 0..2 {
        // The second time, the kept connection ends, and another one takes the row.
        assert_eq!(lane.deliver(&rows).await, Report::delivered(1));
    }
    // The status says that the row was taken.
    assert_eq!(lane.deliver(&rows).await, Report::delivered(1));
    assert_eq!(lane.deliver(&rows).await, Report::delivered(1));
    let cut = failure(lane.deliver(&rows).await);
    assert!(cut.contains("connection closed"), "{cut}");
    assert_eq!(server.seen().len(), 8);
}

#[tokio::test]
async fn a_request_that_is_given_up_leaves_nothing_behind() {
    let server = Server::start(|number, _| if number == 1 { Reply::Hang } else { status(200) }).await;
    let mut lane = lane(&url(&server, "/"), &[]);
    let rows = items([HOT]);
    assert!(timeout(Duration::from_millis(200), lane.deliver(&rows)).await.is_err());
    assert_eq!(lane.deliver(&rows).await, Report::delivered(1));
    assert_eq!(server.seen()[1].connection, 2);
}

#[tokio::test]
async fn answers_are_bounded() {
    let server = Server::start(|number, _| Reply::Endless(if number == 1 { 200 } else { 400 })).await;
    let report = lane(&url(&server, "/"), &[]).deliver(&items([HOT, HOT])).await;
    assert_eq!(rejected(&report), [(1, &*format!("status 400 Bad Request: {}", "x".repeat(200)))]);
}

#[tokio::test]
async fn this_machine_is_guarded() {
    let server = Server::start(|_, _| status(200)).await;
    for host in ["127.0.0.1", "0x7f.1", "2130706433", "[::ffff:127.0.0.1]"] {
        let hook = connector(&format!("http://{host}:{}/", server.port), &[]).expect(host);
        let refused = outage(hook.open(&Arc::default()).deliver(&items([HOT])).await);
        assert!(refused.contains("flows.allowed_networks"), "{refused}");
        assert_eq!(hook.open(&Arc::default()).check().await, Err(refused));
    }
    assert_eq!(server.seen().len(), 0);
}

#[tokio::test]
async fn secrets_are_sent_and_not_told() {
    // It repeats everything.
    let server = Server::start(|_, seen| Reply::Answer(400, "", format!("{seen:?}"))).await;
    let (_folder, node) = context(&[("pw", "s3cr/t"), ("key", "k3y\"")]);
    let address = format!("http://app%40x:${{secret.pw}}@127.0.0.1:{}/${{secret.key}}", server.port);
    let hook = connector(
        &address,
        &[("header.authorization-2", "Key ${secret.key}"), ("body", "{\"k\": ${secret.key}}")],
    );
    let hook = hook.expect("it can be used");
    let report = hook.open(&node).deliver(&items([HOT])).await;
    let seen = server.seen().remove(0);
    let login = STANDARD.encode("app@x:s3cr/t");
    assert_eq!(seen.line, "POST /k3y%22");
    assert_eq!(seen.header("authorization"), Some(&*format!("Basic {login}")));
    assert_eq!(seen.header("authorization-2"), Some("Key k3y\""));
    assert_eq!(seen.json(), json!({"k": "k3y\""}));
    let why = rejected(&report)[0].1;
    assert!(
        why.contains("***") && !why.contains("k3y") && !why.contains("s3cr") && !why.contains(&login),
        "{why}"
    );

    let shown = hook.preview(&items([HOT])).remove(0);
    for part in
        ["/${secret.key}", "Basic app@x:${secret.pw}", "Key ${secret.key}", "{\"k\": \"${secret.key}\"}"]
    {
        assert!(shown.contains(part), "{part} in {shown}");
    }
    let (_folder, node) = context(&[("pw", "s3cr/t")]);
    let missing = outage(hook.open(&node).deliver(&items([HOT])).await);
    assert!(missing.contains("ROOKERY_SECRET_KEY"), "{missing}");
    assert_eq!(hook.open(&node).check().await, Err(missing));
}

#[tokio::test]
async fn a_new_password_is_read_by_itself() {
    for denial in [401, 403, 404] {
        let server = Server::start(move |number, seen| {
            let right = if number == 1 { "Bearer old" } else { "Bearer new" };
            status(if seen.header("authorization") == Some(right) { 200 } else { denial })
        })
        .await;
        let (folder, node) = context(&[("token", "old")]);
        let options = [("header.Authorization", "Bearer ${secret.token}")];
        let mut lane = connector(&url(&server, "/"), &options).expect("it can be used").open(&node);
        assert_eq!(lane.deliver(&items([HOT])).await, Report::delivered(1));
        std::fs::write(folder.path().join("token"), "new\n").expect("written");
        if denial != 401 {
            failure(lane.deliver(&items([HOT])).await);
        }
        assert_eq!(lane.deliver(&items([HOT])).await, Report::delivered(1));
    }
}

#[tokio::test]
async fn certificates_are_checked() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let other = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let key = made.signing_key.serialize_der().try_into().expect("a key");
    let tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .expect("a certificate");
    let server = Server::start_with(Some(Arc::new(tls).into()), |_, _| status(200)).await;
    let (_folder, node) = context(&[("ca", &made.cert.pem()), ("other", &other.cert.pem())]);
    let address = format!("https://127.0.0.1:{}/", server.port);
    let lane = |ca| connector(&address, &[("ca", ca)]).expect("it can be used").open(&node);
    assert_eq!(lane("ca").deliver(&items([HOT])).await, Report::delivered(1));
    let refused = outage(lane("other").deliver(&items([HOT])).await);
    assert!(refused.contains("option ca"), "{refused}");
    // The check shakes hands, but sends no request.
    assert_eq!((lane("ca").check().await, lane("other").check().await), (Ok(()), Err(refused)));
    assert_eq!(server.seen().len(), 1);
}

#[test]
fn previews_show_requests() {
    let rows = items([r#"{"t":1}"#, r#"{"t":2}"#, r#"{"t":3}"#]);
    let hook = connector("https://h.example/a?b=${t}", &[("body", "{\"t\": ${t}}")]).expect("it can be used");
    let shown =
        "POST https://h.example/a?b=2\nidempotency-key: n1-1\ncontent-type: application/json\n\n{\"t\": 2}";
    assert_eq!(hook.preview(&rows)[1], shown);
    let hook = connector("http://h.example", &[("batch", "2")]).expect("it can be used");
    let shown = hook.preview(&rows);
    assert!(shown.len() == 2 && shown[0].ends_with("\n\n[{\"t\":1},{\"t\":2}]"), "{shown:?}");
}

#[test]
fn bad_targets_are_refused() {
    let columns = ["t"];
    for (address, options, part, named) in [
        ("https:///hook", vec![], "url", "host"),
        ("https://${t}.example/", vec![], "url", "host must be a literal"),
        ("https://${secret.h}/", vec![], "url", "host must be a literal"),
        ("https://h/#${t}", vec![], "url", "%23"),
        ("https://h/${other}", vec![], "url", "other"),
        ("https://h/a/%2e./b", vec![], "url", ".."),
        ("https://u:pass@h/", vec![], "url", "${secret.NAME}"),
        ("https:u:pass@h/", vec![], "url", "${secret.NAME}"),
        ("https://h/", vec![("method", "HEAD")], "method", "POST"),
        ("https://h/", vec![("body", "hot: ${t}")], "body", "content_type"),
        ("https://h/", vec![("body", "${secret.s}"), ("batch", "2")], "body", "secrets"),
        ("https://h/", vec![("body", "t=${t}"), ("batch", "2")], "body", "content_type"),
        ("https://h/${t}", vec![("batch", "2")], "url", "batch"),
        ("https://h/", vec![("batch", "2"), ("header.x", "${t}")], "header.x", "batch"),
        ("https://h/", vec![("batch", "0")], "batch", "1 to 10000"),
        (
            "https://h/",
            vec![("header.authorization", "Bearer abc")],
            "header.authorization",
            "${secret.NAME}",
        ),
        ("https://h/", vec![("header.content-type", "x")], "header.content-type", "content_type"),
        ("https://h/", vec![("header.host", "x")], "header.host", "cannot be overridden"),
        ("https://h/", vec![("header.a b", "x")], "header.a b", "header"),
        ("https://h/", vec![("cert", "c")], "key", "cert"),
        ("http://h/", vec![("ca", "c")], "ca", "unknown option"),
        ("https://h/", vec![("timeout", "1")], "timeout", "timeout_ms"),
    ] {
        let target = crate::testing::target(address, &options);
        let error = crate::connector(&target, "hot", Some(&columns)).err().expect(address);
        assert_eq!(error.part, part, "{address} {options:?}: {error}");
        assert!(
            error.what.contains(named) && !error.what.contains("pass@"),
            "{address} {options:?}: {error}"
        );
    }
}
