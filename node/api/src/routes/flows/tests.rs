use serde_json::{Value, json};

use super::*;
use crate::testing::{Here, SOCKET, call};

fn definition(to: &str) -> Value {
    json!({ "sql": "SELECT payload.temp AS t FROM \"s/+\"", "to": to })
}

#[track_caller]
fn assert_has(answer: &Value, part: &Value) {
    for (name, value) in part.as_object().expect("an object") {
        assert_eq!(&answer[name], value, "{name} of {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_are_changed_at_the_expected_revision() {
    let here = Here::serving().await;
    let set = async |query: &str, to: &str| {
        call("PUT", format!("/api/v1/flows/hot{query}")).from(SOCKET).json(&definition(to)).send(&here).await
    };
    assert_eq!(set("?revision=7", "topic:a").await.0, 404);
    let (status, first) = set("?revision=0", "topic:a").await;
    assert_eq!(status, 200, "{first}");
    assert_has(&first, &json!({ "name": "hot", "revision": 1, "definition": definition("topic:a") }));
    let (status, answer) = set("?revision=0", "topic:b").await;
    assert!(status == 409 && answer.to_string().contains("already exists"), "{answer}");
    assert_has(&set("?revision=1", "topic:b").await.1, &json!({ "revision": 2 }));
    assert_eq!(set("?revision=1", "topic:c").await.0, 409);

    for (action, paused) in [("pause", true), ("pause", true), ("resume", false)] {
        let (status, answer) =
            call("POST", format!("/api/v1/flows/hot/{action}")).from(SOCKET).send(&here).await;
        assert_eq!((status, answer["definition"]["paused"] == true), (200, paused), "{answer}");
        let (_, page) = call("GET", "/api/v1/flows").from(SOCKET).send(&here).await;
        assert_has(&page["flows"][0], &json!({ "name": "hot", "paused": paused }));
        assert_eq!(page["flows"][0]["status"]["waiting"], 0);
    }
    assert_eq!(call("POST", "/api/v1/flows/cold/pause").from(SOCKET).status(&here).await, 404);
    for status in [200, 404] {
        assert_eq!(call("DELETE", "/api/v1/flows/hot").from(SOCKET).status(&here).await, status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_wrong_is_named_with_its_field() {
    let here = Here::serving().await;
    for (name, definition, field, what) in [
        ("a%20b", definition("topic:a"), "name", "letters, digits"),
        ("hot", definition("nowhere://a"), "to", "unsupported target"),
        ("hot", definition("postgres://app:secret@db/plant"), "to", "${secret.NAME}"),
        (
            "hot",
            json!({ "sql": "SELECT * FROM \"a\"", "to": "topic:a", "with": { "qos": 3 } }),
            "with.qos",
            "0, 1, 2 or message",
        ),
    ] {
        let request = call("PUT", format!("/api/v1/flows/{name}")).from(SOCKET);
        let (status, answer) = request.json(&definition).send(&here).await;
        let error = &answer["error"];
        assert!(status == 400 && error["field"] == field, "{answer}");
        assert!(error["message"].to_string().contains(what), "{answer}");
        assert!(!answer.to_string().contains("app:secret"), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_see_errors_and_targets() {
    let here = Here::serving().await;
    let target = "postgres://private:${secret.missing}@db.invalid/plant";
    let set = call("PUT", "/api/v1/flows/hot").from(SOCKET).json(&definition(target));
    assert_eq!(set.status(&here).await, 200);
    let message = json!({ "topic": "s/a", "payload": "{}" });
    assert_eq!(call("POST", "/api/v1/publish").from(SOCKET).json(&message).status(&here).await, 200);
    let details = loop {
        let (_, details) = call("GET", "/api/v1/flows/hot").from(SOCKET).send(&here).await;
        if details["status"]["last_error"].is_string() {
            break details;
        }
        tokio::task::yield_now().await;
    };
    assert_has(&details, &json!({ "unanswered": [] }));
    assert_has(&details["status"], &json!({ "received": 1, "waiting": 1, "sent": 0 }));
    assert_eq!(details["nodes"][0]["status"]["waiting"], 1);
    let (_, metrics) = call("GET", "/metrics").text(&here).await;
    assert!(metrics.contains("\nrookery_flow_waiting{flow=\"hot\"} 1\n"), "{metrics}");
    let (_, list) = call("GET", "/api/v1/flows").from(SOCKET).text(&here).await;
    assert!(list.contains("\"received\":1") && !list.contains("\"last_error\":"), "{list}");
    assert!(!list.contains("missing") && !list.contains("private") && !list.contains("SELECT"), "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_imported_as_a_whole() {
    let here = Here::serving().await;
    let import = async |query: &str, file: &str| {
        let request = call("PUT", format!("/api/v1/flows.toml{query}")).from(SOCKET);
        request.body(file.to_owned()).send(&here).await
    };
    let flow = |name: &str, to: &str| format!("[{name}]\nsql = 'SELECT * FROM \"s/+\"'\nto = '{to}'\n");
    let (a, b) = (flow("a", "topic:x"), flow("b", "topic:y"));
    let changes = |set: &[&str], unchanged: u64, removed: &[&str]| {
        (
            200,
            json!({ "set": set, "unchanged": unchanged, "removed": removed, "discarded": 0, "reevaluated": 0 }),
        )
    };
    assert_eq!(import("?dry_run=true", &a).await, changes(&["a"], 0, &[]));
    assert_eq!(import("", &(a.clone() + &b)).await, changes(&["a", "b"], 0, &[]));
    assert_eq!(import("", &flow("c", "topic:z")).await, changes(&["c"], 0, &[]));
    let (status, answer) = import("", &(flow("b", "nowhere://a") + &flow("d", "topic:z"))).await;
    assert!(status == 400 && answer.to_string().contains("b: to: "), "{answer}");
    assert_eq!(import("?prune=true", "# nothing").await.0, 400);
    assert_eq!(import("?prune=true", &(flow("a", "topic:w") + &b)).await, changes(&["a"], 1, &["c"]));
    let (_, file) = call("GET", "/api/v1/flows.toml").from(SOCKET).text(&here).await;
    assert_eq!(import("?prune=true", &file).await, changes(&[], 2, &[]), "{file}");
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_of_an_older_release_keep_their_keys_and_modes_through_an_export() {
    const KEY: &str = "q7Zk2mXw9RtB4vLc8NpY3sHd";
    let here = Here::serving().await;
    let member = member_of(&here.node).expect("a member");
    let hook = format!("http://127.0.0.1:1/{KEY}");
    let old = |to: &str| json!({ "sql": "SELECT payload FROM \"s\"", "to": to, "paused": true });
    for (name, to) in [("hook", hook.as_str()), ("table", "postgres://u:${secret.missing}@db.invalid/d")] {
        let set = Change::SetFlow { name: name.into(), text: old(to).to_string().into(), expected: None };
        member.broker.node.change_settings(set).await.expect("stored");
    }
    let (_, file) = call("GET", "/api/v1/flows.toml").from(SOCKET).text(&here).await;
    assert!(!file.contains(KEY) && file.contains("/d?sslmode=prefer"), "{file}");
    let import =
        async |file: String| call("PUT", "/api/v1/flows.toml").from(SOCKET).body(file).send(&here).await;
    assert_has(&import(file.clone()).await.1, &json!({ "set": [], "unchanged": 2 }));
    assert_has(&import(file.replace("?sslmode=prefer", "")).await.1, &json!({ "set": ["table"] }));
    assert!(find(&here.node, "table").expect("a flow").0.to.ends_with("?sslmode=verify-full"));
    assert_eq!(import(file.replace("[hook]", "[copy]")).await.0, 400);

    let sample = json!({ "flow": "hook", "samples": [{ "topic": "s" }] });
    for (method, path, body, status) in [
        ("POST", "hook/compare", old("topic:a"), 200),
        ("POST", "test", sample, 200),
        ("PUT", "copy", old(&hook), 400),
        ("PUT", "hook", old(&hook), 200),
    ] {
        let (got, answer) =
            call(method, format!("/api/v1/flows/{path}")).from(SOCKET).json(&body).send(&here).await;
        assert!(got == status && !answer.to_string().contains(KEY), "{path}: {got} {answer}");
    }
    assert_eq!(find(&here.node, "hook").expect("a flow").0.to, hook);
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_are_tested_without_sending_anything() {
    let here = Here::serving().await;
    let test =
        async |body: Value| call("POST", "/api/v1/flows/test").from(SOCKET).json(&body).send(&here).await;
    let sql = "SELECT payload.temp AS t FROM \"s/+\"";
    let sample = json!({ "topic": "elsewhere", "payload": { "temp": 31 } });
    let (status, answer) = test(json!({ "sql": sql, "samples": [sample, sample] })).await;
    assert_eq!(status, 200, "{answer}");
    let nothing = json!({ "rows": [], "sent": [], "why": "FROM does not match elsewhere" });
    assert_eq!(answer["results"], json!([nothing, nothing]));
    for (body, status, what) in [
        (json!({ "samples": [sample] }), 400, "one of flow, definition and sql"),
        (json!({ "sql": sql, "flow": "hot", "samples": [sample] }), 400, "one of flow, definition and sql"),
        (json!({ "sql": sql, "samples": [] }), 400, "1 to 1000 samples"),
        (json!({ "flow": "hot", "samples": [sample] }), 404, "no flow"),
        (json!({ "sql": sql, "samples": [sample, { "topic": "a", "qos": 3 }] }), 400, "sample 2: qos"),
        (json!({ "sql": sql, "samples": [{ "topic": "a/#" }] }), 400, "sample 1: topic"),
        (
            json!({ "sql": sql, "samples": [{ "topic": "a", "payload": 1, "payload_base64": "" }] }),
            400,
            "not both",
        ),
        (json!({ "sql": sql, "samples": [{ "topic": "$events/connected", "payload": 1 }] }), 400, "object"),
    ] {
        let (got, answer) = test(body).await;
        assert!(got == status && answer["error"]["message"].to_string().contains(what), "{what}: {answer}");
    }
}

#[test]
fn the_audit_log_shows_no_path_and_no_user() {
    for (url, shown) in [
        ("https://token@hooks.example/T0/secret?key=1", "https://hooks.example"),
        ("postgres://app:${secret.pg}@db:5432/plant", "postgres://db:5432"),
        ("topic:alerts/${id}", "topic:alerts/${id}"),
    ] {
        assert_eq!(host_of(url), shown);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_operations_leave_the_queue_of_a_flow_alone() {
    const QUEUE: &str = "/api/v1/clients/%24flow%2Fhot";
    let here = Here::serving().await;
    let flow = json!({ "sql": "SELECT payload FROM \"s\"", "to": "topic:a", "guarantee": "cluster", "paused": true });
    assert_eq!(call("PUT", "/api/v1/flows/hot").json(&flow).status(&here).await, 200);
    let message = json!({ "topic": "s", "payload": "x", "qos": 1 });
    assert_eq!(call("POST", "/api/v1/publish").json(&message).status(&here).await, 200);

    let (status, answer) = call("DELETE", "/api/v1/queues/flow:hot?force=true").text(&here).await;
    assert!(status == 409 && answer.contains("rookery flow rm hot"), "{status} {answer}");
    let replace = call("PUT", "/api/v1/queues/flow:hot").json(&json!({ "filters": ["other"] }));
    assert_eq!(replace.status(&here).await, 400);
    for request in [
        call("DELETE", QUEUE),
        call("DELETE", format!("{QUEUE}?keep_session=true")),
        call("DELETE", format!("{QUEUE}/subscriptions?filter=s")),
        call("POST", format!("{QUEUE}/subscriptions")).json(&json!({ "subscriptions": ["other"] })),
    ] {
        let (status, answer) = request.text(&here).await;
        assert!(status == 409 && answer.contains("remove the flow"), "{status} {answer}");
    }
    for filter in [json!({ "persistent": true }), json!({ "like": "$flow/hot" })] {
        let (_, kicked) =
            call("POST", "/api/v1/clients/kick").json(&json!({ "filter": filter })).send(&here).await;
        assert_eq!(kicked["clients"], json!([]), "{kicked}");
    }
    assert_eq!(call("GET", "/api/v1/clients").send(&here).await.1["clients"], json!([]));
    assert_has(
        &call("GET", "/api/v1/queues/flow:hot").send(&here).await.1,
        &json!({ "filters": ["s"], "jobs": 1 }),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_results_of_a_test_are_bounded() {
    let here = Here::serving().await;
    let sql = "FOREACH [1..500] AS n DO n, payload FROM \"s\"";
    let samples = vec![json!({ "topic": "s", "payload": "x".repeat(8_000) }); 20];
    let test = call("POST", "/api/v1/flows/test").json(&json!({ "sql": sql, "samples": samples }));
    let (status, answer) = test.text(&here).await;
    assert!(status == 400 && answer.contains("use fewer or smaller samples"), "{status} {answer:.200}");
}
