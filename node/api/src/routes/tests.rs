use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::table::{ANYBODY, VIEWER};
use super::*;
use crate::events::{Event, EventKind, sentence};
use crate::testing::{Here, LOCAL, SOCKET, call};

#[test]
fn no_two_routes_have_the_same_name() {
    let routes = || ROUTES.iter().flat_map(|(_, routes)| routes);
    let names: BTreeSet<&str> = routes().map(|route| route.id).collect();
    assert_eq!(names.len(), routes().count());
}

#[test]
fn unknown_routes_need_an_administrator() {
    for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE, Method::PATCH] {
        assert_eq!(needed(&method, "/api/v1/nothing"), ADMIN);
    }
    assert_eq!(needed(&Method::HEAD, "/api/v1/clients"), VIEWER);
}

#[test]
fn viewers_cannot_read_or_change_streams_and_dead_letters() {
    let sections = ROUTES.iter().filter(|(section, _)| ["Streams", "Work queues"].contains(section));
    let open =
        sections.flat_map(|(_, routes)| routes).filter(|route| [ANYBODY, VIEWER].contains(&route.role));
    assert_eq!(
        open.map(|route| route.id).collect::<Vec<_>>(),
        [
            "listStreams",
            "getStream",
            "getStreamHistory",
            "listStreamReaders",
            "listQueues",
            "getQueue",
            "getQueueHistory",
            "listQueueWorkers"
        ]
    );
}

/// A request for every route, in an order in which each succeeds: the route's name, path and body, the status, and a
/// part of the answer.
pub(crate) fn calls() -> Vec<(&'static str, &'static str, Value, u16, &'static str)> {
    let none = Value::Null;
    vec![
        ("getLiveness", "/livez", none.clone(), 200, "true"),
        ("getStartup", "/startupz", none.clone(), 200, "true"),
        ("getReadiness", "/readyz", none.clone(), 200, "true"),
        ("getHealth", "/cluster/healthz", none.clone(), 200, "true"),
        ("getMetrics", "/metrics", none.clone(), 200, "\nrookery_connections 1\n"),
        ("getMe", "/api/v1/me", none.clone(), 200, r#""role":"admin""#),
        (
            "getSsoTokens",
            "/api/v1/sso/token",
            json!({ "grant_type": "refresh_token", "refresh_token": "r" }),
            404,
            "no client secret",
        ),
        ("getOpenApi", "/api/v1/openapi.json", none.clone(), 200, "getOpenApi"),
        ("getCluster", "/api/v1/cluster", none.clone(), 200, r#""state":"up""#),
        ("watchCluster", "/api/v1/live?events=1", none.clone(), 200, r#""leader":true"#),
        ("initCluster", "/api/v1/cluster/init", none.clone(), 409, "already in a cluster"),
        ("addJoinToken", "/api/v1/cluster/token", json!({ "ttl_s": 60 }), 200, r#""expires_in_s":60"#),
        ("getHistory", "/api/v1/history?node=@self", none.clone(), 200, r#""unanswered":[]"#),
        ("getCa", "/api/v1/cluster/ca", none.clone(), 200, r#""rotating":false"#),
        ("rotateCa", "/api/v1/cluster/rotate-ca", none.clone(), 200, r#""state":"settled""#),
        ("listNodes", "/api/v1/nodes", none.clone(), 200, r#""clients":1"#),
        ("getNode", "/api/v1/nodes/@self", none.clone(), 200, r#""role":"voter""#),
        ("listListeners", "/api/v1/listeners", none.clone(), 200, r#""connections":1"#),
        ("listExpiries", "/api/v1/expiries", none.clone(), 200, r#""unanswered":[]"#),
        ("listEvents", "/api/v1/events", none.clone(), 200, r#""unanswered":[]"#),
        ("getConfig", "/api/v1/config", none.clone(), 200, "node.data_dir"),
        ("reloadConfig", "/api/v1/config/reload", none.clone(), 200, r#""in_force":[]"#),
        // A test process does not log.
        ("getLog", "/api/v1/log", none.clone(), 503, "not enabled"),
        ("setLog", "/api/v1/log", json!({ "filter": "info" }), 503, "not enabled"),
        ("resetLog", "/api/v1/log", none.clone(), 503, "not enabled"),
        (
            "publish",
            "/api/v1/publish",
            json!([
                { "topic": "t/1", "payload": "x", "qos": 1, "retain": true },
                { "topic": "t/2", "payload": "x", "delay_s": 600 },
            ]),
            200,
            r#""id":""#,
        ),
        ("listRetained", "/api/v1/retained?filter=%2B/1", none.clone(), 200, r#""topic":"t/1""#),
        ("getTopicTree", "/api/v1/topics/tree?under=t", none.clone(), 200, r#""topic":"t/1""#),
        ("getRetained", "/api/v1/retained/t%2F1", none.clone(), 200, r#""qos":1"#),
        ("removeRetained", "/api/v1/retained/t/1", none.clone(), 200, "null"),
        ("clearRetained", "/api/v1/retained?filter=t/%23&expected=1", none.clone(), 409, "0 messages"),
        ("listSites", "/api/v1/sites", none.clone(), 200, r#""sites":[]"#),
        ("forgetSite", "/api/v1/sites/oslo?force=true", none.clone(), 404, "oslo"),
        ("listDelayed", "/api/v1/delayed", none.clone(), 200, r#""topic":"t/2""#),
        ("getDelayed", "/api/v1/delayed/7", none.clone(), 404, "delayed message"),
        ("cancelDelayed", "/api/v1/delayed/x", none.clone(), 404, "delayed message"),
        ("clearDelayed", "/api/v1/delayed?filter=t/%2B", none.clone(), 200, r#""cancelled":1"#),
        ("listClients", "/api/v1/clients?persistent=true", none.clone(), 200, r#""id":"a/b""#),
        ("getClient", "/api/v1/clients/a%2Fb", none.clone(), 200, r#""protocol":"3.1.1""#),
        ("listClientEvents", "/api/v1/clients/a%2Fb/events", none.clone(), 200, r#""event":"connected""#),
        ("listClientQueue", "/api/v1/clients/a%2Fb/queue", none.clone(), 200, r#""topic":"t/1""#),
        ("listClientSubscriptions", "/api/v1/clients/a%2Fb/subscriptions", none.clone(), 200, "t/#"),
        ("getUserPresence", "/api/v1/users/ann/presence", none.clone(), 200, r#""online":false"#),
        ("getUserBacklog", "/api/v1/users/ann/backlog", none.clone(), 200, r#""queued":0"#),
        (
            "subscribeClient",
            "/api/v1/clients/later/subscriptions",
            json!({ "subscriptions": ["to/%c qos=0", { "filter": "t/#" }], "session_expiry_s": 60 }),
            200,
            r#"{"filter":"to/later","result":"added"}"#,
        ),
        ("purgeClientQueue", "/api/v1/clients/later/queue", none.clone(), 200, r#""purged":0"#),
        ("transferClient", "/api/v1/clients/later/owner", json!({ "user": "heir" }), 200, "null"),
        ("unsubscribeClient", "/api/v1/clients/later/subscriptions?filter=t/%23", none.clone(), 200, "null"),
        ("setGroup", "/api/v1/groups/42", json!({ "subscriptions": ["im/${group}"] }), 200, r#""members":0"#),
        ("changeMembers", "/api/v1/groups/42/members", json!({ "add": ["ann"] }), 200, r#""members":1"#),
        ("listMembers", "/api/v1/groups/42/members", none.clone(), 200, r#"["ann"]"#),
        ("getGroup", "/api/v1/groups/42", none.clone(), 200, "im/${group}"),
        ("listGroups", "/api/v1/groups", none.clone(), 200, r#""name":"42""#),
        ("removeGroup", "/api/v1/groups/42", none.clone(), 200, "null"),
        ("listSubscriptions", "/api/v1/subscriptions?matches=t/1", none.clone(), 200, "t/#"),
        ("listTopics", "/api/v1/topics?matches=t/1", none.clone(), 200, "t/#"),
        (
            "startTrace",
            "/api/v1/traces",
            json!({ "kind": "client", "value": "a/b", "name": "t" }),
            200,
            "true",
        ),
        ("listTraces", "/api/v1/traces", none.clone(), 200, r#""name":"t""#),
        ("stopTrace", "/api/v1/traces/t/stop", none.clone(), 200, r#""running":false"#),
        ("listTraceLines", "/api/v1/traces/t/lines", none.clone(), 200, r#""lines":["#),
        ("getTraceText", "/api/v1/traces/t/text", none.clone(), 200, ""),
        ("removeTrace", "/api/v1/traces/t", none.clone(), 200, "null"),
        ("kickClients", "/api/v1/clients/kick", json!({ "filter": { "like": "x" } }), 200, r#""clients":[]"#),
        ("kickClient", "/api/v1/clients/a%2Fb", none.clone(), 200, "null"),
        ("setUser", "/api/v1/users/bob", json!({ "password": "secret" }), 200, "null"),
        ("listUsers", "/api/v1/users", none.clone(), 200, r#""name":"bob""#),
        ("addUsers", "/api/v1/users", json!({ "users": [{ "name": "bob" }], "replace": true }), 200, "rkp_"),
        ("removeUser", "/api/v1/users/bob", none.clone(), 200, "null"),
        ("setRules", "/api/v1/rules", json!({ "rules": ["deny any a"] }), 200, r#""revision":1"#),
        ("getRules", "/api/v1/rules", none.clone(), 200, r#""revision":1"#),
        ("checkRules", "/api/v1/acl/check", json!({ "action": "publish", "topic": "a" }), 200, "false"),
        ("ban", "/api/v1/bans/client/c", json!({ "reason": "loud" }), 200, "null"),
        ("listBans", "/api/v1/bans", none.clone(), 200, "loud"),
        ("liftBan", "/api/v1/bans/client/c", none.clone(), 200, "null"),
        (
            "setFlow",
            "/api/v1/flows/hot",
            json!({ "sql": "SELECT payload.temp AS t FROM \"s/+\"", "to": "topic:hot/${t}" }),
            200,
            r#""revision":1"#,
        ),
        ("listFlows", "/api/v1/flows", none.clone(), 200, r#""name":"hot""#),
        ("getFlowHistory", "/api/v1/flows/hot/history", none.clone(), 200, r#""unanswered":[]"#),
        ("getFlow", "/api/v1/flows/hot", none.clone(), 200, "topic:hot/${t}"),
        ("pauseFlow", "/api/v1/flows/hot/pause", none.clone(), 200, r#""paused":true"#),
        ("resumeFlow", "/api/v1/flows/hot/resume", none.clone(), 200, r#""revision":3"#),
        (
            "testFlow",
            "/api/v1/flows/test",
            json!({ "flow": "hot", "samples": [{ "topic": "s/1", "payload": { "temp": 31 } }] }),
            200,
            r#""results":[{"#,
        ),
        ("compareFlow", "/api/v1/flows/hot/compare", json!({ "sql": "", "to": "" }), 200, "topic:hot/${t}"),
        ("acquireApplyLock", "/api/v1/apply-lock/a", none.clone(), 204, ""),
        ("renewApplyLock", "/api/v1/apply-lock/b", none.clone(), 412, "another run"),
        ("releaseApplyLock", "/api/v1/apply-lock/a", none.clone(), 204, ""),
        ("exportFlows", "/api/v1/flows.toml", none.clone(), 200, "[hot]"),
        ("importFlows", "/api/v1/flows.toml", json!("no TOML"), 400, "line 1"),
        ("removeFlow", "/api/v1/flows/hot", none.clone(), 200, "null"),
        (
            "setSchema",
            "/api/v1/schemas/m",
            // `message M { int32 n = 1; }`
            json!({ "descriptor_set": "CiQKB20ucHJvdG8iEQoBTRIMCgFuGAEgASgFUgFuYgZwcm90bzM=" }),
            200,
            r#"{"number":1,"name":"n","type":"int32"}"#,
        ),
        ("listSchemas", "/api/v1/schemas", none.clone(), 200, r#""name":"m""#),
        ("getSchema", "/api/v1/schemas/m", none.clone(), 200, r#""name":"M""#),
        ("removeSchema", "/api/v1/schemas/m", none.clone(), 200, "null"),
        ("addStream", "/api/v1/streams", json!({ "name": "s", "filters": ["x"] }), 200, r#""messages":0"#),
        ("setStream", "/api/v1/streams/s", json!({ "filters": ["y"] }), 200, r#""filters":["y"]"#),
        ("listStreams", "/api/v1/streams", none.clone(), 200, r#""name":"s""#),
        ("getStreamHistory", "/api/v1/streams/s/history", none.clone(), 200, r#""unanswered":[]"#),
        ("getStream", "/api/v1/streams/s", none.clone(), 200, r#""next_offset":0"#),
        ("listStreamReaders", "/api/v1/streams/s/readers", none.clone(), 200, r#""unanswered":[]"#),
        ("readStream", "/api/v1/streams/s/messages?start=last:1", none.clone(), 200, r#""end":true"#),
        ("purgeStream", "/api/v1/streams/s/messages", none.clone(), 200, r#""purged":0"#),
        ("purgeStreamSelectively", "/api/v1/streams/s/purge", json!({ "filter": "y" }), 200, r#""purged":0"#),
        ("removeStream", "/api/v1/streams/s", none.clone(), 200, r#""purged":0"#),
        ("addQueue", "/api/v1/queues", json!({ "name": "q", "filters": ["x"] }), 200, r#""prefetch":1"#),
        ("setQueue", "/api/v1/queues/q", json!({ "filters": ["x"], "prefetch": 9 }), 200, r#""prefetch":9"#),
        ("listQueues", "/api/v1/queues", none.clone(), 200, r#""name":"q""#),
        ("getQueueHistory", "/api/v1/queues/q/history", none.clone(), 200, r#""unanswered":[]"#),
        ("getQueue", "/api/v1/queues/q", none.clone(), 200, r#""jobs":0"#),
        ("listQueueWorkers", "/api/v1/queues/q/workers", none.clone(), 200, r#""unanswered":[]"#),
        ("listJobs", "/api/v1/queues/q/jobs", none.clone(), 200, r#""next":null"#),
        ("getJob", "/api/v1/queues/q/jobs/7", none.clone(), 404, "no unfinished job 7"),
        ("listDeadLetters", "/api/v1/queues/q/dead-letters", none.clone(), 200, r#""next":null"#),
        ("getDeadLetter", "/api/v1/queues/q/dead-letters/7", none.clone(), 404, "no dead letter 7"),
        ("redriveDeadLetter", "/api/v1/queues/q/dead-letters/7/redrive", none.clone(), 404, "no dead letter"),
        ("redriveDeadLetters", "/api/v1/queues/q/dead-letters/redrive", none.clone(), 200, r#""redriven":0"#),
        ("purgeDeadLetter", "/api/v1/queues/q/dead-letters/7", none.clone(), 404, "no dead letter 7"),
        ("purgeDeadLetters", "/api/v1/queues/q/dead-letters", none.clone(), 200, r#""purged":0"#),
        ("purgeQueue", "/api/v1/queues/q/jobs", none.clone(), 200, r#""purged":0"#),
        ("removeQueue", "/api/v1/queues/q", none.clone(), 200, r#""purged":0"#),
        ("addApiKey", "/api/v1/apikeys", json!({ "name": "ci", "role": "viewer" }), 200, "rookery_"),
        ("listApiKeys", "/api/v1/apikeys", none.clone(), 200, r#""name":"ci""#),
        ("removeApiKey", "/api/v1/apikeys/ci", none.clone(), 200, "null"),
        ("addTenant", "/api/v1/tenants", json!({ "name": "new" }), 200, r#""connections":null"#),
        ("setTenant", "/api/v1/tenants/new", json!({ "quotas": { "sessions": 7 } }), 200, r#""sessions":7"#),
        ("listTenants", "/api/v1/tenants", none.clone(), 200, r#""user_quotas":{"#),
        ("getTenant", "/api/v1/tenants/none", none.clone(), 404, "not found"),
        ("getTenantContents", "/api/v1/tenants/new/contents", none.clone(), 200, r#""contents":[]"#),
        ("removeTenant", "/api/v1/tenants/new", none.clone(), 200, "null"),
        ("setUserQuotas", "/api/v1/users/ann/quotas", json!({ "sessions": 7 }), 200, r#""sessions":7"#),
        ("listUserQuotas", "/api/v1/user-quotas", none.clone(), 200, r#""name":"ann""#),
        ("getUserQuotas", "/api/v1/users/ann/quotas", none.clone(), 200, r#""name":"ann""#),
        ("getBackup", "/api/v1/backup", none.clone(), 200, ""),
        ("getRebalance", "/api/v1/cluster/rebalance", none.clone(), 200, r#""state":"idle""#),
        ("startRebalance", "/api/v1/cluster/rebalance", none.clone(), 200, r#""state":"balanced""#),
        ("stopRebalance", "/api/v1/cluster/rebalance", none.clone(), 200, r#""state":"balanced""#),
        ("drainNode", "/api/v1/nodes/@self/drain", none.clone(), 200, r#""for_good":false"#),
        ("undrainNode", "/api/v1/nodes/@self/undrain", none.clone(), 200, r#""draining":null"#),
        ("getArchive", "/api/v1/archive", none.clone(), 200, r#""state":"disabled""#),
        ("getFailoverReadiness", "/api/v1/archive/readiness", none.clone(), 409, "archive.url"),
        ("restoreArchive", "/api/v1/archive/restore", json!({}), 409, "archive.url"),
        ("handOver", "/api/v1/archive/handover", none.clone(), 409, "archive.url"),
        ("claimArchive", "/api/v1/archive/claim", none.clone(), 409, "archive.url"),
        ("endDrill", "/api/v1/archive/end-drill", none.clone(), 409, "not a drill"),
        ("resetArchive", "/api/v1/archive/reset", none.clone(), 409, "archive.url"),
        // `Command::Farewell`.
        (
            "copyFromBackup",
            "/api/v1/backup/copy",
            json!({ "items_base64": ["DQ=="] }),
            400,
            "unsupported item",
        ),
        // A single node refuses these.
        ("restoreCluster", "/api/v1/cluster/restore", json!("a backup"), 409, "already in a cluster"),
        ("joinCluster", "/api/v1/cluster/join", json!({ "token": "x" }), 403, "token"),
        ("transferLeader", "/api/v1/cluster/transfer-leader", json!({ "to": "n2" }), 404, "n2"),
        ("discardUnreadable", "/api/v1/cluster/discard-unreadable", json!({}), 200, r#""messages":0"#),
        ("forgetNode", "/api/v1/cluster/forget", json!({ "node": "n2" }), 404, "n2"),
        ("decommissionNode", "/api/v1/nodes/@self/decommission", json!({ "timeout_s": 0 }), 412, "unsafe"),
        ("leaveCluster", "/api/v1/cluster/leave", none, 412, "unsafe"),
    ]
}

/// Routes that only compute a result, or hold the transient lock of `apply`.
const UNAUDITED: [&str; 5] =
    ["checkRules", "testFlow", "compareFlow", "acquireApplyLock", "releaseApplyLock"];

/// Excludes refused requests, whose text is already prose.
fn admin_events(here: &Here) -> Vec<Arc<Event>> {
    let log = here.node.events();
    let events = log.operations().into_iter().chain(log.rejections());
    events.filter(|event| event.kind == EventKind::Admin && event.action != "api_refused").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_answers_as_the_document_says() {
    let here = Here::serving().await;
    let _client = here.connect("a/b", "t/#").await;
    let mut wrong = Vec::new();
    let mut missing: BTreeSet<&str> =
        ROUTES.iter().flat_map(|(_, routes)| routes).map(|route| route.id).collect();
    for (id, path, body, status, part) in calls() {
        assert!(missing.remove(id), "{id}");
        let route = ROUTES.iter().flat_map(|(_, routes)| routes).find(|route| route.id == id);
        let method = &route.expect("known").method;
        let call = call(method.as_str(), path).from(SOCKET);
        let call = if body.is_null() { call } else { call.json(&body) };
        let recorded = admin_events(&here).len();
        let (got, text) = call.text(&here).await;
        if got != status || !text.contains(part) {
            wrong.push(format!("{id}: {got} {text}"));
        }
        let is_change = *method != Method::GET && got < 300 && !UNAUDITED.contains(&id);
        if is_change && admin_events(&here).len() == recorded {
            wrong.push(format!("{id} records no administrative event"));
        }
    }
    for event in admin_events(&here) {
        if sentence(&event, |_, number| number.to_string()).is_none() {
            wrong.push(format!("sentences.json has no template for {} {}", event.action, event.text));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(missing.is_empty(), "routes without a request in `calls`: {missing:?}");
}

#[tokio::test]
async fn invalid_requests_are_refused() {
    // A valid request gets 503, since the node is in no cluster.
    let here = Here::new().await;
    let filter = |filter: Value| json!({ "filter": filter });
    for (request, body, status) in [
        ("POST /api/v1/cluster/token", json!({}), 400),
        ("POST /api/v1/cluster/token", json!({ "ttl_s": 1 }), 400),
        ("POST /api/v1/cluster/token", json!({ "ttl_s": 3600, "x": 1 }), 400),
        ("POST /api/v1/cluster/token", json!({ "ttl_s": 3600 }), 503),
        ("POST /api/v1/cluster/token", Value::Null, 400),
        ("POST /api/v1/cluster/join", json!({ "seeds": ["a:1"] }), 400),
        ("POST /api/v1/cluster/join", json!({ "seeds": ["nowhere"], "token": "" }), 400),
        ("POST /api/v1/cluster/rebalance", json!({ "rate_per_s": 0 }), 400),
        ("POST /api/v1/cluster/rebalance", json!({ "tolerance_percent": 51 }), 400),
        ("POST /api/v1/cluster/rebalance", json!({ "timeout_s": 86_401 }), 400),
        ("POST /api/v1/nodes/n2/drain", json!({ "rate_per_s": 0 }), 400),
        ("POST /api/v1/nodes/n2/drain", json!({ "rate_per_s": 1_000_001 }), 400),
        ("POST /api/v1/nodes/n2/drain", json!({ "rate": 1 }), 400),
        ("POST /api/v1/nodes/n2/drain", json!({ "rate_per_s": 50 }), 503),
        ("POST /api/v1/nodes/n2/decommission", Value::Null, 400),
        ("POST /api/v1/nodes/n2/decommission", json!({ "timeout_s": 86_401 }), 400),
        ("POST /api/v1/apikeys", json!({ "name": "ci", "role": "root" }), 400),
        ("PUT /api/v1/tenants/a%2Fb", json!({}), 400),
        ("PUT /api/v1/tenants/a", json!({ "quotas": { "clients": 1 } }), 400),
        ("GET /api/v1/clients?tenant=", Value::Null, 400),
        ("GET /api/v1/clients?tenant=a&tenant=b", Value::Null, 400),
        ("GET /api/v1/schemas?tenant=a", Value::Null, 400),
        ("POST /api/v1/clients/kick", filter(json!({ "tenant": "a" })), 400),
        ("GET /api/v1/history?range_s=0", Value::Null, 400),
        ("GET /api/v1/history?range_s=86401", Value::Null, 400),
        ("GET /api/v1/history", Value::Null, 503),
        ("GET /api/v1/clients?limit=x", Value::Null, 400),
        ("GET /api/v1/clients?name=x", Value::Null, 400),
        ("GET /api/v1/clients?connected=maybe", Value::Null, 400),
        ("GET /api/v1/clients?connected=true&limit=5000", Value::Null, 503),
        ("GET /api/v1/clients/a/queue?cursor=x", Value::Null, 400),
        ("GET /api/v1/subscriptions?topic=x", Value::Null, 400),
        ("GET /api/v1/topics?client=x", Value::Null, 400),
        ("POST /api/v1/clients/a/subscriptions", json!({ "subscriptions": [] }), 400),
        ("POST /api/v1/clients/a/subscriptions", json!({ "subscriptions": ["a/#/b"] }), 400),
        ("POST /api/v1/clients/a/subscriptions", json!({ "subscriptions": ["$SYS/#"] }), 400),
        ("POST /api/v1/clients/a/subscriptions", json!({ "subscriptions": [{ "topic": "a" }] }), 400),
        ("POST /api/v1/clients/a/subscriptions", json!({ "subscriptions": ["a"] }), 503),
        ("DELETE /api/v1/clients/a/subscriptions", Value::Null, 400),
        ("PUT /api/v1/groups/a%2Fb", json!({ "subscriptions": ["a"] }), 400),
        ("PUT /api/v1/groups/a", json!({ "subscriptions": ["a/${claim.org}"] }), 400),
        ("POST /api/v1/groups/a/members", json!({ "add": [""] }), 400),
        ("POST /api/v1/groups/a/members", json!({ "join": ["ann"] }), 400),
        ("POST /api/v1/clients/kick", Value::Null, 400),
        ("POST /api/v1/clients/kick", filter(json!({})), 400),
        ("POST /api/v1/clients/kick", filter(json!({ "name": "x" })), 400),
        ("POST /api/v1/clients/kick", filter(json!({ "like": "", "node": "n1" })), 400),
        ("POST /api/v1/clients/kick", json!({ "filter": { "user": "x" }, "rate_per_s": 0 }), 400),
        ("POST /api/v1/clients/a", filter(json!({ "user": "x" })), 400),
        ("DELETE /api/v1/clients/a?keep=true", Value::Null, 400),
        ("GET /api/v1/retained?limit=x", Value::Null, 400),
        ("GET /api/v1/retained?topic=x", Value::Null, 400),
        ("GET /api/v1/delayed?cursor=x", Value::Null, 400),
        ("GET /api/v1/delayed?topic=x", Value::Null, 400),
        ("DELETE /api/v1/delayed", Value::Null, 400),
        ("DELETE /api/v1/delayed?filter=a/%23/b", Value::Null, 400),
        ("DELETE /api/v1/delayed?filter=$delayed/%23", Value::Null, 400),
        ("POST /api/v1/publish", Value::Null, 400),
        ("POST /api/v1/publish", json!([]), 400),
        ("POST /api/v1/publish", json!({ "topic": "a", "text": "x" }), 400),
        ("POST /api/v1/publish", json!(vec![json!({ "topic": "a" }); 1_001]), 400),
        ("PUT /api/v1/log", json!({ "filter": "debug", "for_s": 0 }), 400),
        ("PUT /api/v1/log", json!({ "filter": "debug", "for_s": 86_401 }), 400),
        ("PUT /api/v1/flows/hot", Value::Null, 400),
        ("PUT /api/v1/flows/hot", json!({ "sql": "" }), 400),
        ("PUT /api/v1/flows/hot", json!({ "sql": "", "to": "topic:a", "when": 1 }), 400),
        ("POST /api/v1/flows/hot", json!({ "sql": "", "samples": [] }), 400),
        ("GET /api/v1/flows?name=x", Value::Null, 400),
        ("GET /api/v1/flows", Value::Null, 503),
        ("GET /api/v1/nothing", Value::Null, 404),
        ("GET /nothing", Value::Null, 404),
        ("GET /api/v1/cluster/init", Value::Null, 405),
        ("POST /livez", Value::Null, 405),
    ] {
        let (method, path) = request.split_once(' ').expect("both");
        let call = call(method, path).from(LOCAL);
        let call = if body.is_null() { call } else { call.json(&body) };
        let (got, answer) = call.send(&here).await;
        assert_eq!(got, status, "{request} {body}: {answer}");
        assert!(answer["error"]["message"].is_string(), "{answer}");
    }
}
