//! What the keys of services may do, and what they may not.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::ROUTES;
use crate::testing::{Here, REMOTE, SOCKET, call};

/// A caller with an API key.
struct Service<'a> {
    here: &'a Here,
    authorization: String,
}

impl<'a> Service<'a> {
    async fn new(here: &'a Here, name: &str, role: &str, topic: Option<&str>) -> Self {
        let key =
            admin(here, "POST", "/api/v1/apikeys", json!({ "name": name, "role": role, "topic": topic }))
                .await;
        Self { here, authorization: format!("Bearer {}", key["secret"].as_str().expect("a secret")) }
    }

    async fn send(&self, method: &'static str, path: &str, body: Value) -> (u16, Value) {
        let call = call(method, path).from(REMOTE).header("authorization", &self.authorization);
        if body.is_null() { call } else { call.json(&body) }.send(self.here).await
    }
}

async fn admin(here: &Here, method: &'static str, path: &str, body: Value) -> Value {
    let call = call(method, path).from(SOCKET);
    let (status, response) = if body.is_null() { call } else { call.json(&body) }.send(here).await;
    assert_eq!(status, 200, "{method} {path}: {response}");
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn every_other_route_is_forbidden() {
    let here = Here::serving().await;
    let public =
        ["getLiveness", "getStartup", "getReadiness", "getHealth", "getMetrics", "getMe", "getSsoTokens"];
    let groups = ["listGroups", "getGroup", "setGroup", "removeGroup", "listMembers", "changeMembers"];
    for (role, own) in [("publisher", &["publish"][..]), ("groups", &groups[..])] {
        for (name, topic) in [(role.to_owned(), None), (format!("scoped-{role}"), Some("chat/#"))] {
            let service = Service::new(&here, &name, role, topic).await;
            let mut admitted = BTreeSet::new();
            for route in ROUTES.iter().flat_map(|(_, routes)| routes) {
                let segments = route.path.split('/').map(|it| if it.starts_with('{') { "x" } else { it });
                let request = call(route.method.as_str(), segments.collect::<Vec<_>>().join("/"));
                let request = request.from(REMOTE).header("authorization", &service.authorization);
                if request.response(&here).await.status() != 403 {
                    admitted.insert(route.id);
                }
            }
            assert_eq!(admitted, public.iter().chain(own).copied().collect(), "{name}");
            let (_, me) = service.send("GET", "/api/v1/me", Value::Null).await;
            assert_eq!((&me["role"], &me["topic"]), (&json!(role), &json!(topic)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_changes_nothing_and_reads_neither_messages_nor_secrets() {
    let here = Here::serving().await;
    let flow = json!({
        "sql": "SELECT * FROM \"t\"",
        "to": "http://127.0.0.1:1/hunter2?team=hunter2",
        "with": { "header.X-Team": "hunter2", "body": "\"hunter2\"" },
    });
    admin(&here, "PUT", "/api/v1/flows/x", flow.clone()).await;
    admin(&here, "PUT", "/api/v1/streams/x", json!({ "filters": ["t"] })).await;
    admin(&here, "PUT", "/api/v1/queues/x", json!({ "filters": ["t"] })).await;
    admin(&here, "POST", "/api/v1/publish", json!({ "topic": "t", "payload": "x", "qos": 1 })).await;
    let reviewer = Service::new(&here, "ci", "reviewer", None).await;
    for route in ROUTES.iter().flat_map(|(_, routes)| routes).filter(|route| route.is_versioned()) {
        let segments = route.path.split('/').map(|it| if it.starts_with('{') { "x" } else { it });
        let request = call(route.method.as_str(), segments.collect::<Vec<_>>().join("/"));
        let (status, text) =
            request.from(REMOTE).header("authorization", &reviewer.authorization).text(&here).await;
        let is_read = route.method == "GET" || route.id == "compareFlow" || route.role.is_none();
        assert!(is_read || status == 403, "{}: {status}", route.id);
        assert!(!text.contains("hunter2") && !text.contains("payload"), "{}: {text}", route.id);
    }

    let compare = "/api/v1/flows/x/compare";
    assert_eq!(reviewer.send("POST", compare, flow.clone()).await, (200, flow.clone()));
    let mut guess = flow.clone();
    guess["to"] = json!("http://127.0.0.1:1/other");
    let (_, shown) = reviewer.send("POST", compare, guess).await;
    assert_eq!((&shown["to"], &shown["with"]), (&json!("http://127.0.0.1:1/***"), &flow["with"]));
    let (_, shown) =
        reviewer.send("POST", compare, json!({ "sql": "", "to": "http://127.0.0.1:1/***" })).await;
    assert_ne!(shown["to"], "http://127.0.0.1:1/***", "the mask passes for the stored value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_refused_where_it_would_not_be_enforced() {
    let here = Here::serving().await;
    for (role, topic) in
        [("viewer", "a"), ("operator", "a"), ("admin", "a"), ("publisher", ""), ("groups", "a/#/b")]
    {
        let key = json!({ "name": "k", "role": role, "topic": topic });
        assert_eq!(call("POST", "/api/v1/apikeys").json(&key).status(&here).await, 400, "{key}");
    }
    Service::new(&here, "k", "publisher", Some("a/#")).await;
    let listed = admin(&here, "GET", "/api/v1/apikeys", Value::Null).await;
    assert_eq!(
        listed["keys"],
        json!([{ "name": "k", "role": "publisher", "topic": "a/#", "tenant": null, "ends_in_s": null }])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scoped_publisher_changes_nothing_outside_its_filter() {
    let here = Here::serving().await;
    let service = Service::new(&here, "chat", "publisher", Some("chat/#")).await;
    let retained = |topic: &str, payload: &str| json!({ "topic": topic, "payload": payload, "retain": true });
    admin(&here, "POST", "/api/v1/publish", retained("other", "kept")).await;
    for (body, status) in [
        (retained("chat/a", "x"), 200),
        (json!({ "topic": "chat/later", "delay_s": 600 }), 200),
        (json!({ "topic": "$delayed/600/chat/later" }), 200),
        (retained("other", ""), 403),
        (json!([retained("chat/b", "x"), retained("other", "x")]), 403),
        (json!({ "topic": "other", "delay_s": 600 }), 403),
        (json!({ "topic": "$delayed/600/other" }), 403),
        (json!({ "topic": "$delayed/600/other", "delay_s": 1 }), 400),
        (json!({ "topic": "$share/g/chat/a" }), 403),
        (json!({ "topic": "$queue/chat" }), 403),
        (json!({ "topic": "$stream/chat" }), 403),
        (json!({ "topic": "chat/#" }), 400),
    ] {
        let (got, response) = service.send("POST", "/api/v1/publish", body.clone()).await;
        assert_eq!(got, status, "{body}: {response}");
    }
    let page = admin(&here, "GET", "/api/v1/retained", Value::Null).await;
    let messages = page["messages"].as_array().expect("a list").iter();
    let mut stored: Vec<_> = messages.map(|it| format!("{} {}", it["topic"], it["bytes"])).collect();
    stored.sort();
    assert_eq!(stored, [r#""chat/a" 1"#, r#""other" 4"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scoped_key_manages_only_groups_within_its_filter() {
    let here = Here::serving().await;
    let service = Service::new(&here, "chat", "groups", Some("chat/#")).await;
    let group = |subscriptions: &[&str]| json!({ "subscriptions": subscriptions });
    let join = || json!({ "add": ["ann"] });
    let mixed = admin(&here, "PUT", "/api/v1/groups/mixed", group(&["chat/a", "other"])).await;
    for (method, path, body, status) in [
        ("PUT", "own", group(&["chat/${group}/#"]), 200),
        ("POST", "own/members", join(), 200),
        ("GET", "own/members", Value::Null, 200),
        ("GET", "own", Value::Null, 200),
        ("PUT", "own", group(&["chat/a", "#"]), 403),
        ("PUT", "own", group(&["%u/a"]), 403),
        ("PUT", "empty", group(&[]), 403),
        ("GET", "mixed", Value::Null, 403),
        ("GET", "mixed/members", Value::Null, 403),
        ("POST", "mixed/members", join(), 403),
        ("POST", "mixed/members", json!({ "remove": ["ann"] }), 403),
        ("PUT", "mixed", group(&["chat/a"]), 403),
        ("DELETE", "mixed", Value::Null, 403),
        ("PUT", "brief", group(&["$share/s/chat/a"]), 200),
        ("DELETE", "brief", Value::Null, 200),
    ] {
        let (got, response) = service.send(method, &format!("/api/v1/groups/{path}"), body).await;
        assert_eq!(got, status, "{method} {path}: {response}");
    }
    assert_eq!(admin(&here, "GET", "/api/v1/groups/mixed", Value::Null).await, mixed);
    let (_, page) = service.send("GET", "/api/v1/groups", Value::Null).await;
    assert_eq!(
        page["groups"],
        json!([{ "name": "own", "subscriptions": ["chat/${group}/#"], "members": 1 }])
    );

    admin(&here, "PUT", "/api/v1/rules", json!({ "rules": ["allow any chat/# other other/${group}"] })).await;
    assert_eq!(service.send("POST", "/api/v1/groups/own/members", join()).await.0, 403);
    let unscoped = Service::new(&here, "all", "groups", None).await;
    assert_eq!(unscoped.send("POST", "/api/v1/groups/mixed/members", join()).await.0, 200);
}
