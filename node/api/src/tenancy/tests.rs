use axum::body::to_bytes;
use serde_json::{Value, json};

use super::Tenancy;
use crate::route::Route;
use crate::routes::ROUTES;
use crate::routes::tests::calls;
use crate::testing::{Here, REMOTE, SOCKET, call};

/// A caller, and the query that it adds to every request.
struct Operator<'a> {
    here: &'a Here,
    key: Option<String>,
    query: String,
}

impl<'a> Operator<'a> {
    fn root(here: &'a Here) -> Self {
        Self { here, key: None, query: String::new() }
    }

    async fn declare(&self, tenant: &str) -> Self {
        self.expect(&format!("PUT tenants/{tenant}"), json!({})).await;
        Self { query: format!("tenant={tenant}"), ..Self::root(self.here) }
    }

    async fn with_key(&self, request: Value) -> Self {
        let key = self.expect("POST apikeys", request).await;
        Self { key: key["secret"].as_str().map(str::to_owned), ..Self::root(self.here) }
    }

    async fn request(&self, method: &'static str, path: &str, body: &Value) -> (u16, String) {
        let separator = if path.contains('?') { '&' } else { '?' };
        let call = call(method, format!("{path}{separator}{}", self.query));
        let call = match &self.key {
            Some(key) => call.from(REMOTE).header("authorization", format!("Bearer {key}")),
            None => call.from(SOCKET),
        };
        let response = if body.is_null() { call } else { call.json(body) }.response(self.here).await;
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), 1 << 20).await.expect("a body");
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    /// `request` is a method, and a path below `/api/v1/`.
    async fn send(&self, request: &str, body: Value) -> (u16, String) {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let method = ["GET", "PUT", "POST", "DELETE"].into_iter().find(|known| *known == method);
        self.request(method.expect("a method"), &format!("/api/v1/{path}"), &body).await
    }

    async fn expect(&self, request: &str, body: Value) -> Value {
        let (status, text) = self.send(request, body).await;
        assert_eq!(status, 200, "{request}: {text}");
        serde_json::from_str(&text).expect("JSON")
    }

    async fn get(&self, path: &str) -> Value {
        self.expect(&format!("GET {path}"), Value::Null).await
    }

    /// Creates one of everything, under the names that [`calls`] uses, and one under the name `mark`.
    async fn populate(&self, mark: &str) {
        let filters = json!({ "filters": ["t/#"] });
        let session = json!({ "subscriptions": ["t/#"], "session_expiry_s": 600 });
        self.expect("POST users", json!({ "users": [{ "name": "ann" }, { "name": mark }] })).await;
        for (path, used, body) in [
            ("PUT streams/{}", "s", &filters),
            ("PUT queues/{}", "q", &filters),
            ("PUT groups/{}", "42", &json!({ "subscriptions": ["g"] })),
            ("POST groups/{}/members", "42", &json!({ "add": [mark] })),
            ("POST clients/{}/subscriptions", "a%2Fb", &session),
            ("PUT bans/client/{}-banned", "c", &json!({})),
        ] {
            for name in [used, mark] {
                self.expect(&path.replace("{}", name), body.clone()).await;
            }
        }
        let retained = |topic: &str| json!({ "topic": topic, "payload": "x", "qos": 1, "retain": true });
        let delayed = json!({ "topic": format!("t/{mark}"), "delay_s": 600 });
        let messages = [retained("t/1"), retained(&format!("{mark}/1")), retained("$x/1"), delayed];
        self.expect("POST publish", json!(messages)).await;
    }
}

fn routes() -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().flat_map(|(_, routes)| routes)
}

/// A node on which every client may do everything.
async fn open_node() -> Here {
    let here = Here::serving().await;
    Operator::root(&here).expect("PUT rules", json!({ "rules": ["allow any # $tenant/# $stream/#"] })).await;
    here
}

/// Everything outside the tenant `acme` that [`Operator::populate`] creates, without its ages.
async fn outside_acme(root: &Operator<'_>) -> Vec<String> {
    let mut all = Vec::new();
    for (path, list, fields) in [
        ("clients", "clients", ["id", "queued"]),
        ("subscriptions", "subscriptions", ["client", "filter"]),
        ("retained", "messages", ["topic", "bytes"]),
        ("retained?filter=$tenant/%23", "messages", ["topic", "bytes"]),
        ("delayed", "messages", ["topic", "id"]),
        ("streams", "streams", ["name", "messages"]),
        ("queues", "queues", ["name", "jobs"]),
        ("users", "users", ["name", "password"]),
        ("groups", "groups", ["name", "members"]),
        ("bans", "bans", ["value", "kind"]),
    ] {
        let page = root.get(path).await;
        let items = page[list].as_array().expect("a list").iter();
        all.extend(items.map(|item| format!("{path} {} {}", item[fields[0]], item[fields[1]])));
    }
    all.retain(|item| !item.contains("$tenant/acme/"));
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_refuses_a_tenants_key_or_answers_as_if_the_tenant_were_the_cluster() {
    let here = open_node().await;
    let root = Operator::root(&here);
    // One name is a prefix of the other.
    let (acme, other) = (root.declare("acme").await, root.declare("acme2").await);
    root.populate("foreign").await;
    other.populate("foreign").await;
    for (operator, user) in [(&root, "foreign"), (&other, "foreign"), (&acme, "ann")] {
        operator.expect(&format!("PUT users/{user}/quotas"), json!({ "sessions": 7 })).await;
    }
    let key = acme.with_key(json!({ "name": "k", "role": "admin" })).await;
    let users = key.expect("POST users", json!({ "users": [{ "name": "device" }] })).await;
    let password = users["generated"][0]["password"].as_str().expect("a password");
    let _client = here.connect_as(Some(("device", password)), "a/b", "t/#").await;
    let before = outside_acme(&root).await;

    let mut wrong = Vec::new();
    for (id, path, body, status, part) in calls() {
        let route = routes().find(|route| route.id == id).expect("a route");
        // The node serves these to anybody.
        if !route.path.starts_with("/api/") || id == "getSsoTokens" {
            continue;
        }
        let (status, part) =
            if route.tenancy == Tenancy::Keys { (status, part) } else { (403, "limited to") };
        let (got, text) = key.request(route.method.as_str(), path, &body).await;
        if got != status
            || !text.contains(part)
            || ["$tenant", "foreign", "acme2"].iter().any(|it| text.contains(it))
        {
            wrong.push(format!("{id}: {got} {text}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let delayed = other.get("delayed").await["messages"][0]["id"].as_str().expect("an ID").to_owned();
    for (request, body, status) in [
        ("GET clients?tenant=acme2", Value::Null, 403),
        ("GET clients?%74enant=acme2", Value::Null, 403),
        ("GET clients?sort=slow", Value::Null, 400),
        ("GET tenants/acme2", Value::Null, 404),
        ("GET clients/%24tenant%2Facme2%2Fforeign", Value::Null, 404),
        ("GET retained/$tenant/acme2/t/1", Value::Null, 404),
        ("DELETE users/%24tenant%2Facme2%2Fann", Value::Null, 404),
        ("DELETE streams/foreign", Value::Null, 404),
        (&format!("GET delayed/{delayed}"), Value::Null, 404),
        (&format!("DELETE delayed/{delayed}"), Value::Null, 404),
        ("DELETE delayed?client=", Value::Null, 200),
        ("PUT bans/address/10.0.0.1", json!({}), 400),
        ("POST clients/kick", json!({ "filter": { "persistent": true } }), 200),
        ("POST publish", json!({ "topic": "$tenant/acme2/t/1", "qos": 1, "retain": true }), 200),
    ] {
        let (got, text) = key.send(request, body).await;
        assert_eq!(got, status, "{request}: {text}");
    }
    assert_eq!(outside_acme(&root).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_and_messages_have_local_names_and_nothing_from_outside() {
    let here = open_node().await;
    let root = Operator::root(&here);
    let acme = root.declare("acme").await;
    root.populate("foreign").await;
    acme.populate("own").await;
    // A service outside the tenant reads its stream.
    let reader = json!({ "subscriptions": ["$stream/$tenant/acme/s"], "session_expiry_s": 600 });
    root.expect("POST clients/foreign/subscriptions", reader).await;
    assert_eq!(root.get("streams/%24tenant%2Facme%2Fs/readers").await["total"], 1);
    assert_eq!(acme.get("streams/s/readers").await["total"], 0);
    assert_eq!(acme.get("clients?order=id").await["total"]["count"], 2);

    for (path, list, field, expected) in [
        ("clients?", "clients", "id", "a/b own"),
        ("clients?order=id", "clients", "id", "a/b own"),
        ("clients?like=tenant", "clients", "id", ""),
        ("clients?search=own", "clients", "id", "own"),
        ("clients/own/queue?", "messages", "topic", "t/1"),
        ("subscriptions?", "subscriptions", "client", "a/b own"),
        ("subscriptions?client=own&matches=t/1", "subscriptions", "filter", "t/#"),
        ("retained?", "messages", "topic", "own/1 t/1"),
        ("retained?filter=$x/%23", "messages", "topic", "$x/1"),
        ("delayed?", "messages", "topic", "t/own"),
        ("users?", "users", "name", "ann own"),
        ("groups?", "groups", "name", "42 own"),
        ("bans?", "bans", "value", "c-banned own-banned"),
        ("streams/s/messages?filter=t/%2B", "messages", "topic", "t/1"),
        ("queues/q/jobs?", "jobs", "topic", "t/1"),
    ] {
        let (mut found, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(from) = cursor {
            let page = acme.get(&format!("{path}&limit=1{from}")).await;
            assert!(
                !["foreign", "$tenant"].iter().any(|text| page.to_string().contains(text)),
                "{path}: {page}"
            );
            let items = page[list].as_array().expect("a list").iter();
            found.extend(items.map(|item| item[field].as_str().expect("a name").to_owned()));
            let escaped =
                |next| percent_encoding::utf8_percent_encode(next, percent_encoding::NON_ALPHANUMERIC);
            cursor = page["next"].as_str().map(|next| format!("&cursor={}", escaped(next)));
        }
        found.sort();
        assert_eq!(found.join(" "), expected, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scope_is_local_to_the_tenant_of_its_key_not_to_that_of_the_request() {
    let here = open_node().await;
    let root = Operator::root(&here);
    let acme = root.declare("acme").await;
    for (name, owner, scope, status) in
        [("own", &acme, "t/#", 200), ("outside", &root, "t/#", 403), ("across", &root, "$tenant/+/t/#", 200)]
    {
        for (role, request, body) in [
            ("publisher", "POST publish?tenant=acme", json!({ "topic": "t/1" })),
            ("groups", "PUT groups/g?tenant=acme", json!({ "subscriptions": ["t/1"] })),
        ] {
            let key = json!({ "name": format!("{name}-{role}"), "role": role, "topic": scope });
            let key = owner.with_key(key).await;
            assert_eq!(key.send(request, body).await.0, status, "{name} {role}");
            assert_eq!(key.get("me").await["topic"], scope);
        }
    }

    let scoped = acme.with_key(json!({ "name": "p", "role": "publisher", "topic": "t/#" })).await;
    for (topic, status) in [("t/2", 200), ("$delayed/600/t/2", 200), ("u", 403), ("$tenant/acme/t/2", 403)] {
        assert_eq!(scoped.send("POST publish", json!({ "topic": topic })).await.0, status, "{topic}");
    }
    assert_eq!(scoped.send("GET clients", Value::Null).await.0, 403, "its role still applies");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_key_cannot_change_authentication_for_the_cluster_or_use_up_its_streams() {
    let here = Here::serving().await;
    let acme = Operator::root(&here).declare("acme").await;
    let key = acme.with_key(json!({ "name": "k", "role": "admin" })).await;
    let user = || json!({ "users": [{ "name": "ann" }] });
    assert_eq!(key.send("POST users", user()).await.0, 409);
    assert_eq!(key.send("PUT users/ann", json!({ "password": "secret" })).await.0, 409);
    acme.expect("POST users", user()).await;
    // The cluster remembers that it had users, so this changes nothing for others.
    key.expect("DELETE users/ann", Value::Null).await;

    let (allowed, stream) = (state::limits::STREAMS_MAX / 20, || json!({ "filters": ["t"] }));
    let requests: Vec<_> = (0..allowed + 5).map(|n| format!("PUT streams/s{n}")).collect();
    let responses =
        futures::future::join_all(requests.iter().map(|request| key.send(request, stream()))).await;
    assert_eq!(responses.iter().filter(|(status, _)| *status == 200).count(), allowed);
    acme.expect("PUT streams/more", stream()).await;
    key.expect("PUT streams/more", stream()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_is_removed_only_with_force_and_its_successor_inherits_nothing() {
    let here = open_node().await;
    let root = Operator::root(&here);
    let (acme, other) = (root.declare("acme").await, root.declare("acme2").await);
    other.populate("foreign").await;
    acme.populate("own").await;
    acme.expect("PUT users/ann/quotas", json!({ "sessions": 1 })).await;
    let key = acme.with_key(json!({ "name": "k", "role": "viewer" })).await;
    let rules = ["allow tenant acme any a", "allow tenant acme2 any b", "allow any #"];
    root.expect("PUT rules", json!({ "rules": rules })).await;
    let before = outside_acme(&root).await;

    let (status, text) = root.send("DELETE tenants/acme", Value::Null).await;
    let all = "API keys (1), sessions (2), users (2), user quotas (1), groups (2), streams (2), work queues (2), delayed \
               messages (1), retained messages (3), ACL rules (1), bans (2)";
    assert!(status == 409 && text.contains(all), "{text}");

    root.expect("DELETE tenants/acme?force=true", Value::Null).await;
    assert_eq!(acme.send("GET users", Value::Null).await.0, 404);
    root.declare("acme").await;
    assert_eq!(key.send("GET clients", Value::Null).await.0, 401);
    assert_eq!(root.get("tenants/acme/contents").await["contents"], json!([]));
    assert_eq!(root.get("tenants/acme").await["quotas"]["connections"], Value::Null);
    assert_eq!(acme.send("GET retained/$x/1", Value::Null).await.0, 404);
    assert_eq!(root.get("rules").await["rules"], json!(rules[1..]));
    assert_eq!(outside_acme(&root).await, before);
}

/// A listing pauses after a bounded number of clients, at whichever it visited last.
#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_never_names_a_client_from_outside() {
    let here = Here::serving().await;
    let acme = Operator::root(&here).declare("acme").await;
    let broker = &here.node.member().expect("serving").broker;
    let ids: Vec<_> = (0..state::limits::LISTING_VISITS_MAX + 500).map(|n| format!("foreign{n}")).collect();
    let sessions = ids.iter().map(|id| broker.presubscriptions.subscribe_client(id, &[], Some(600)));
    futures::future::try_join_all(sessions).await.expect("committed");
    let paused = Operator::root(&here).get("subscriptions").await;
    assert!(paused["next"].to_string().contains("foreign"), "{paused}");
    for has_client in [false, true] {
        if has_client {
            let session = json!({ "subscriptions": ["t"], "session_expiry_s": 600 });
            acme.expect("POST clients/own/subscriptions", session).await;
        }
        let kick = json!({ "filter": { "persistent": true }, "dry_run": true });
        for page in [acme.get("subscriptions").await, acme.expect("POST clients/kick", kick).await] {
            let text = page.to_string();
            assert!(!text.contains("foreign") && text.contains("own") == has_client, "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_key_cannot_store_an_expensive_hash() {
    let here = Here::serving().await;
    let acme = Operator::root(&here).declare("acme").await;
    let key = acme.with_key(json!({ "name": "k", "role": "admin" })).await;
    let (salt, hash) = ("A".repeat(22), "A".repeat(43));
    let argon2 = format!("$argon2id$v=19$COST${salt}${hash}");
    for (form, cheap, expensive) in [
        (&argon2, "m=65536,t=4,p=1", "m=65536,t=5,p=1"),
        (&argon2, "m=65536,t=1,p=1", "m=131072,t=1,p=1"),
        (&format!("$2b$COST${}", ".".repeat(53)), "12", "13"),
        (&format!("$pbkdf2-sha256$i=COST${salt}${hash}"), "1000000", "1000001"),
        (&format!("$pbkdf2-sha1$i=COST${salt}${hash}"), "500000", "500001"),
        (&format!("scrypt$16384$salt$8$COST${hash}="), "5", "16"),
    ] {
        for (caller, cost, status) in [(&acme, expensive, 200), (&key, expensive, 400), (&key, cheap, 200)] {
            let hash = form.replace("COST", cost);
            let batch = json!({ "users": [{ "name": "ann", "password_hash": hash }], "replace": true });
            for (request, body) in
                [("PUT users/ann", json!({ "password_hash": hash })), ("POST users", batch)]
            {
                let (got, text) = caller.send(request, body).await;
                assert_eq!(got, status, "{request} {hash}: {text}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_with_the_prefix_is_an_ordinary_user_until_a_tenant_exists() {
    let here = open_node().await;
    let (root, name) = (Operator::root(&here), "$tenant/acme/ann");
    let users = root.expect("POST users", json!({ "users": [{ "name": name }] })).await;
    let password = users["generated"][0]["password"].as_str().expect("a password");
    let _outside = here.connect_as(Some((name, password)), "c", "t").await;
    assert_eq!(root.get("clients").await["clients"][0]["id"], "c");
    let check = json!({ "user": name, "action": "publish", "topic": "t" });
    assert_eq!(root.expect("POST acl/check", check).await["allowed"], true);

    let acme = root.declare("acme").await;
    let _inside = here.connect_as(Some((name, password)), "d", "t").await;
    acme.get("clients/d").await;
    assert_eq!(root.send("POST users", json!({ "users": [{ "name": "$tenant/other/ann" }] })).await.0, 400);
}
