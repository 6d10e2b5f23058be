//! Requests, and responses that a server without the security plugin or under no load does not give. All other cases
//! run against a real server, in `tests/servers/opensearch.rs`.

use serde_json::json;

use super::*;
use crate::Outcome;
use crate::testing::{Reply, Server, connector, items, lane, row, target};

/// A lane whose every request gets this response.
async fn answered(status: u16, body: String) -> (Server, Box<dyn Action>) {
    let server = Server::start(move |_, _| Reply::Answer(status, "", body.clone())).await;
    let lane = lane(&format!("opensearch://127.0.0.1:{}", server.port), &[]);
    (server, lane)
}

#[tokio::test]
async fn an_error_for_the_whole_request_rejects_nothing() {
    let cases = [(400, false), (401, true), (403, false), (429, true), (502, false), (200, false)];
    for (status, is_outage) in cases {
        let (_server, mut lane) = answered(status, "<html>".to_owned()).await;
        let report = lane.deliver(&items(["{}", "{}"])).await;
        let is_expected = |outcome: &Outcome| match outcome {
            Outcome::Pending => is_outage,
            Outcome::FailedWithOthers(_) => !is_outage,
            _ => false,
        };
        assert!(report.outcomes.iter().all(is_expected) && report.error().is_some(), "{status}: {report:?}");
        let error = lane.check().await.expect_err("not a usable server");
        assert_eq!(error.contains("check the user"), matches!(status, 401 | 403), "{error}");
    }
}

#[tokio::test]
async fn throttled_documents_wait_and_forbidden_ones_fail() {
    let error = |status: u16, kind: &str| json!({"create": {"status": status, "error": {"type": kind}}});
    let results = [
        error(429, "rejected_execution_exception"),
        error(403, "security_exception"),
        error(400, "document_parsing_exception"),
        json!({"create": {"status": 201}}),
    ];
    let (_server, mut lane) = answered(200, json!({"errors": true, "items": results}).to_string()).await;
    let report = lane.deliver(&items(["{}"; 4])).await;
    let is_expected = matches!(
        *report.outcomes,
        [Outcome::Pending, Outcome::Failed(_), Outcome::Rejected(_), Outcome::Delivered]
    );
    assert!(is_expected && report.outage.is_some(), "{report:?}");
}

#[test]
fn columns_cannot_change_the_kind_of_index() {
    let long = "x".repeat(256);
    let syntax = ["a*", "a?", "a,b", "remote:a", "<a-{now/d}>", "a b", "a\n", "a\\b", &long];
    let reserved = [".kibana", "_all", "-a", "+a", ""];
    let cases = syntax.iter().flat_map(|value| [("${v}", *value, None), ("a-${v}", *value, None)]);
    for (template, value, expected) in cases.chain(reserved.map(|value| ("${v}", value, None))).chain([
        ("${v}", "Plant.1", Some("plant.1")),
        ("a${v}", ".b", Some("a.b")),
        ("${v}.tasks", "", None),
        (".${v}", "tasks", None),
        (".plant-${v}", "a", Some(".plant-a")),
        ("<${v}-{now/d}>", "a", Some("<a-{now/d}>")),
        ("<${v}-{now/d}>", ".a", None),
        ("<${v}-{now/d}>", "{now{'.a'}}", None),
    ]) {
        let name =
            IndexName::parse(template, None).expect(template).of(&row(&json!({"v": value}).to_string()));
        assert_eq!(name.as_deref().ok(), expected, "{template} with {value:?}");
    }
}

#[test]
fn targets() {
    let shown =
        connector("elasticsearchs://es.example/Plant-${t}", &[("pipeline", "a b")]).expect("it can be used");
    let shown = shown.preview(&items([r#"{"t":"X"}"#, r#"{"t":"*"}"#]));
    let expected = "POST https://es.example:9200/_bulk?filter_path=errors,items.*.status,items.*.error&pipeline=a%20b\n\
         content-type: application/x-ndjson\n\n\
         {\"create\":{\"_index\":\"plant-x\",\"_id\":\"n1-0\"}}\n\
         {\"@timestamp\":\"2026-12-21T12:00:00Z\",\"t\":\"X\"}\n";
    assert_eq!(shown[1], expected);
    assert!(
        shown.len() == 2 && shown[0].starts_with("refused: \"plant-*\" is not a valid index name"),
        "{shown:?}"
    );
    for (address, options, part) in [
        ("opensearch://h/a b", vec![], "url"),
        ("opensearch://h/a/b", vec![], "url"),
        ("opensearch://h/a", vec![("index", "b")], "index"),
        ("opensearch://h", vec![("index", "_b")], "index"),
        ("opensearch://h", vec![("index", "${secret.x}")], "index"),
        ("opensearch://h", vec![("header.x", "${t}")], "header.x"),
        ("opensearch://h", vec![("ca", "x")], "ca"),
        ("opensearch://u:p@h", vec![], "url"),
    ] {
        let error = crate::connector(&target(address, &options), "Hot", None).err().expect(address);
        assert_eq!(error.part, part, "{address} {options:?}: {error}");
    }
}
