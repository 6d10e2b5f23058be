//! Tenants of a hosted service: they manage themselves, share flows, and leave without a trace.

use std::fs;
use std::time::{Duration, Instant};

use cluster_tests::cluster::{Cluster, PATIENT, rookery};
use cluster_tests::expected::TENANT_ITEM_KINDS;
use cluster_tests::http;
use cluster_tests::login::{NOT_AUTHORIZED, connect};
use cluster_tests::mqtt::{Client, Options, Prop, Props, prop};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(30);
const QUOTA_EXCEEDED: u8 = 0x97;

/// The holder of an `admin` key.
struct Admin<'a> {
    cluster: &'a Cluster,
    key: String,
    /// Of the user `ann` in its tenant.
    password: String,
}

impl<'a> Admin<'a> {
    fn operator(cluster: &'a Cluster) -> Self {
        let key =
            http::json(http::post(cluster.api(1), "/api/v1/apikeys", r#"{"name":"root","role":"admin"}"#));
        let root = Self { cluster, key: text(&key["secret"]), password: String::new() };
        root.call("PUT rules", &json!({ "rules": ["deny any operator/#", "allow user * any # $#"] }));
        root
    }

    fn add_tenant(&self, name: &str, quotas: &Value) -> Self {
        self.call("POST tenants", &json!({ "name": name, "quotas": quotas }));
        let key =
            self.call(&format!("POST apikeys?tenant={name}"), &json!({ "name": name, "role": "admin" }));
        let users = self.call(&format!("POST users?tenant={name}"), &json!({ "users": [{ "name": "ann" }] }));
        Self {
            cluster: self.cluster,
            key: text(&key["secret"]),
            password: text(&users["generated"][0]["password"]),
        }
    }

    /// `request` is a method, and a path below `/api/v1/`.
    fn send(&self, request: &str, body: &Value) -> (u16, String) {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let body = if body.is_null() { String::new() } else { body.to_string() };
        http::request_with_key(&self.key, method, self.cluster.api(1), &format!("/api/v1/{path}"), &body)
            .expect("a response")
    }

    #[track_caller]
    fn call(&self, request: &str, body: &Value) -> Value {
        http::json(Ok(self.send(request, body)))
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.call(&format!("GET {path}"), &Value::Null)
    }

    #[track_caller]
    fn client(&self, options: Options, filter: &str) -> Client {
        let mut client =
            connect(self.cluster.mqtt(1), &options.user("ann", &self.password)).expect("connects");
        assert_eq!(client.subscribe(&[(filter, 1)]).expect("SUBACK"), [1]);
        client
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

#[track_caller]
fn next(client: &mut Client) -> String {
    let message = client.recv(SOON).expect("a message");
    format!("{} {}", message.topic, message.text())
}

#[test]
fn a_tenant_manages_its_rules_and_flows_by_local_names() {
    let cluster = Cluster::start_with(1, &format!("{PATIENT}[clients]\nsender_stamps = [\"chat/#\"]\n"));
    let root = Admin::operator(&cluster);
    let [acme, other] = ["acme", "other"].map(|name| root.add_tenant(name, &json!({})));
    let [mut ours, mut theirs] = [&acme, &other].map(|tenant| tenant.client(Options::v5("web"), "chat/#"));
    let mut inbox = acme.client(Options::v5("inbox"), "out/#");

    let sql = r#"SELECT from_username AS sender, clientid, topic FROM "$events/message_acked" WHERE topic =~ 'chat/#'"#;
    acme.call("PUT flows/receipts", &json!({ "sql": sql, "to": "topic:out/${sender}" }));
    for (client, topic) in [(&mut theirs, "chat/theirs"), (&mut ours, "chat/ours")] {
        client.publish(topic, "hello", 1).expect("PUBACK");
        next(client);
    }
    assert_eq!(next(&mut inbox), r#"out/ann {"sender":"ann","clientid":"web","topic":"chat/ours"}"#);

    for guarantee in ["node", "cluster"] {
        let sql = format!(r#"SELECT payload AS next, topic, clientid FROM "{guarantee}""#);
        let flow =
            json!({ "sql": sql, "to": "topic:${next}", "guarantee": guarantee, "dead_letters": "out/dead" });
        acme.call(&format!("PUT flows/{guarantee}"), &flow);
        theirs.publish(guarantee, "out/theirs", 1).expect("PUBACK");
        ours.publish(guarantee, "out/ours", 1).expect("PUBACK");
        assert_eq!(
            next(&mut inbox),
            format!(r#"out/ours {{"next":"out/ours","topic":"{guarantee}","clientid":"web"}}"#)
        );
        ours.publish(guarantee, "not/a/#", 1).expect("PUBACK");
        for letter in
            [next(&mut inbox), acme.get(&format!("queues/flow:{guarantee}/dead-letters/0")).to_string()]
        {
            assert!(letter.contains("\"web\"") && !letter.contains("$tenant"), "{letter}");
        }
    }

    let external = json!({ "sql": "SELECT * FROM \"x\"", "to": "file:archive", "paused": true });
    root.call("PUT flows/archive?tenant=acme", &external);
    let harmless = json!({ "sql": "SELECT * FROM \"x\"", "to": "topic:y" });
    for (request, body) in [
        ("PUT flows/new", &external),
        ("PUT flows/archive", &harmless),
        ("GET flows/archive", &Value::Null),
        ("DELETE flows/archive", &Value::Null),
        ("DELETE queues/flow:archive/jobs", &Value::Null),
        ("DELETE queues/flow:archive/dead-letters", &Value::Null),
        ("POST flows/archive/resume", &Value::Null),
        ("POST flows/test", &json!({ "flow": "archive", "samples": [{ "topic": "x" }] })),
    ] {
        assert_eq!(acme.send(request, body).0, 403, "{request}");
    }
    assert!(!acme.send("GET flows.toml", &Value::Null).1.contains("archive"));
    assert_eq!(other.get("flows")["flows"], json!([]));

    let rules = json!(["allow user ann any mine/# operator/#"]);
    assert_eq!(acme.call("PUT rules", &json!({ "rules": rules }))["rules"], rules);
    for (topic, expected) in
        [("mine/1", [true, true]), ("else", [false, true]), ("operator/1", [false, false])]
    {
        let codes = [&mut ours, &mut theirs].map(|client| client.publish(topic, "x", 1).expect("PUBACK"));
        assert_eq!(codes.map(|code| code != NOT_AUTHORIZED), expected, "{topic}");
    }
    assert_eq!(ours.subscribe(&[("else", 1)]).expect("SUBACK"), [NOT_AUTHORIZED]);
    assert_eq!(root.send("PUT rules?tenant=acme", &json!({ "rules": [] })).0, 400);
    acme.call("PUT rules", &json!({ "rules": [] }));
    assert_eq!(ours.publish("else", "x", 1).expect("PUBACK"), NOT_AUTHORIZED, "without its last allow rule");
}

#[test]
fn a_tenant_at_its_quota_does_not_stall_a_shared_flow_and_loses_nothing() {
    // The flood is larger than the flow's window.
    let cluster = Cluster::start_with(1, &format!("{PATIENT}[flows]\nbuffer_memory_bytes = 4194304\n"));
    let root = Admin::operator(&cluster);
    let [bakery, garage] = ["bakery", "garage"].map(|name| root.add_tenant(name, &json!({})));
    let sql = r#"SELECT payload, tenant FROM "$tenant/+/in""#;
    let (to, with) = ("topic:$tenant/${tenant}/alerts", json!({ "payload": "${payload}" }));
    root.call("PUT flows/alerts", &json!({ "sql": sql, "to": to, "with": with, "guarantee": "cluster" }));
    bakery.call("PUT streams/alerts", &json!({ "filters": ["alerts"] }));
    let [mut oven, mut panel] =
        [&bakery, &garage].map(|tenant| tenant.client(Options::v5("device"), "alerts"));

    for (count, padding, overflows) in [(20, 0, false), (200, 10_000, true)] {
        root.call("PUT tenants/bakery", &json!({ "quotas": { "backlog_bytes": 0 } }));
        let sent: Vec<String> =
            (100..100 + count).map(|number| format!("{number}{}", ".".repeat(padding))).collect();
        sent.iter().for_each(|payload| assert_eq!(oven.publish("in", payload, 1).expect("PUBACK"), 0));
        panel.publish("in", "door", 1).expect("PUBACK");
        assert_eq!(next(&mut panel), "alerts door");
        assert_eq!(root.get("flows/alerts")["status"]["dead_letters"] != 0, overflows);

        root.call("PUT tenants/bakery", &json!({}));
        eventually("an empty backlog", SOON, || {
            (root.get("flows/alerts")["status"]["waiting"] == 0).then_some(())
        });
        root.call("POST queues/flow:alerts/dead-letters/redrive", &Value::Null);
        let mut received = oven.texts(count, SOON).expect("all alerts");
        received.sort();
        assert!(received == sent);
    }
}

#[test]
fn the_memory_quota_includes_overhead_and_raises_an_alarm() {
    const QUOTA: u64 = 20_000;
    let cluster = Cluster::start_with(1, PATIENT);
    let root = Admin::operator(&cluster);
    for (name, prefix) in [("retains", ""), ("delays", "$delayed/600/")] {
        let tenant = root.add_tenant(name, &json!({ "memory_bytes": QUOTA }));
        let mut client = tenant.client(Options::v5("device").persistent(), "commands");
        let accepted = (0..200)
            .position(|n| client.retain(&format!("{prefix}{n}"), "1", 1).expect("PUBACK") == QUOTA_EXCEEDED);
        assert!(accepted.is_some_and(|count| (10..100).contains(&count)), "{accepted:?}");
        let used = tenant.get(&format!("tenants/{name}"))["usage"]["memory_bytes"].as_u64().expect("bytes");
        assert!(used.abs_diff(QUOTA) < 1_000, "{used}");
        assert_eq!(client.subscribe(&[(&"x".repeat(500), 1)]).expect("SUBACK"), [QUOTA_EXCEEDED]);
        let large = json!([{ "topic": "api", "payload": "x".repeat(1_000), "qos": 1, "retain": true }]);
        assert_eq!(tenant.call("POST publish", &large)["results"][0]["code"], QUOTA_EXCEEDED);
        let alarm = format!("tenant {name} is at its quota for memory_bytes");
        eventually(&alarm, SOON, || {
            root.send("GET live?events=1", &Value::Null).1.contains(&alarm).then_some(())
        });
    }
}

#[test]
fn a_removed_tenant_leaves_no_trace_in_the_api_a_backup_or_its_successor() {
    const NAME: &str = "bygone";
    let cluster = Cluster::start_with(2, PATIENT);
    let root = Admin::operator(&cluster);
    // Keeps births recorded after the tenant's own flows are gone.
    root.call(
        "PUT flows/births",
        &json!({ "sql": "SELECT sparkplug_decode(payload) AS m FROM \"x\"", "to": "topic:y" }),
    );
    let old = root.add_tenant(NAME, &json!({ "backlog_bytes": 1 << 20, "publish_rate": 1_000 }));
    root.call(&format!("PUT users/ann/quotas?tenant={NAME}"), &json!({ "backlog_bytes": 1 << 20 }));
    root.call("PUT rules", &json!({ "rules": [format!("deny tenant {NAME} any x"), "allow any # $#"] }));
    let sink = json!({ "filters": ["t"], "dedup_window_ms": 600_000 });
    for (request, body) in [
        ("PUT streams/s", sink.clone()),
        ("PUT queues/q", sink),
        ("PUT groups/g", json!({ "subscriptions": ["g"] })),
        ("POST groups/g/members", json!({ "add": ["ann"] })),
        ("PUT bans/client/banned", json!({})),
        ("PUT rules", json!({ "rules": ["deny any secret"] })),
        (
            "PUT flows/f",
            json!({ "sql": "SELECT * FROM \"t\"", "to": "topic:u", "guarantee": "cluster", "paused": true }),
        ),
    ] {
        old.call(request, &body);
    }
    for (id, filter) in [("offline", "t"), ("member", "$share/g/t"), ("reader", "$stream/s")] {
        old.client(Options::v5(id).persistent(), filter).disconnect().expect("sent");
    }
    let mut device =
        connect(cluster.mqtt(2), &Options::v5("device").user("ann", &old.password)).expect("connects");
    device.subscribe(&[("live/#", 0)]).expect("SUBACK");
    let props = Props::default().with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), "1".into()));
    for topic in ["t", "$delayed/600/t", "spBv1.0/g/NBIRTH/e"] {
        assert_eq!(device.publish_with(topic, NAME, 1, true, props.clone()).expect("PUBACK"), 0);
    }
    let contents = root.get(&format!("tenants/{NAME}/contents"));
    assert_eq!(contents["contents"].as_array().map(Vec::len), Some(TENANT_ITEM_KINDS), "{contents}");

    let (key_file, file) = (cluster.path().join("key"), cluster.path().join("backup"));
    fs::write(&key_file, &root.key).expect("written");
    let is_in_backup = || {
        let line = format!(
            "backup {} --api {} --api-token-file {}",
            file.display(),
            cluster.api(1),
            key_file.display()
        );
        let said = rookery(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(said.code, Some(0), "{said:?}");
        let bytes = fs::read(&file).expect("a backup");
        fs::remove_file(&file).expect("removed");
        String::from_utf8_lossy(&bytes).contains(NAME)
    };
    assert!(is_in_backup());
    root.call(&format!("DELETE tenants/{NAME}?force=true"), &Value::Null);
    // Nodes withdraw routes and rates on their own.
    eventually("a backup without the tenant", SOON, || (!is_in_backup()).then_some(()));
    let listings = "clients subscriptions retained?filter=$tenant/%23 delayed streams queues users groups bans rules flows apikeys tenants";
    for path in listings.split(' ') {
        assert!(!root.get(path).to_string().contains(NAME), "{path}");
    }

    let new = root.add_tenant(NAME, &json!({}));
    assert_eq!(old.send("GET clients", &Value::Null).0, 401);
    assert_eq!(new.get("rules")["rules"], json!([]));
    for client in ["device", "offline"] {
        assert_eq!(new.get(&format!("clients/{client}/events")), json!([]), "{client}");
    }
}

#[test]
fn a_shared_flow_answers_within_the_tenant_and_not_to_its_successor() {
    let cluster = Cluster::start_with(1, PATIENT);
    let root = Admin::operator(&cluster);
    let sql = r#"SELECT payload, pub_props.'Response-Topic' AS reply FROM "$tenant/+/ping""#;
    let flow =
        json!({ "sql": sql, "to": "topic:${reply}", "with": { "payload": "${payload}" }, "paused": true });
    root.call("PUT flows/echo", &flow);
    let ask = |payload: &str| {
        let mut client = root.add_tenant("acme", &json!({})).client(Options::v5("device"), "plant/#");
        let props = Props::default().with(prop::RESPONSE_TOPIC, Prop::Str("plant/valve".into()));
        client.publish_with("ping", payload, 1, false, props).expect("PUBACK");
        client
    };
    ask("old");
    root.call("DELETE tenants/acme?force=true", &Value::Null);
    let mut successor = ask("new");
    root.call("POST flows/echo/resume", &Value::Null);
    assert_eq!(next(&mut successor), "plant/valve new");
}

#[test]
fn a_tenants_flow_keeps_to_its_rate_and_drains_at_its_backlog_quota() {
    let cluster = Cluster::start_with(1, PATIENT);
    let root = Admin::operator(&cluster);
    let acme = root.add_tenant("acme", &json!({ "backlog_bytes": 10_000 }));
    acme.call("PUT streams/out", &json!({ "filters": ["out"] }));
    let flow =
        json!({ "sql": "SELECT qos FROM \"in\"", "to": "topic:out", "guarantee": "cluster", "paused": true });
    acme.call("PUT flows/copy", &flow);
    let mut client = acme.client(Options::v5("device"), "out");
    let queued = (0..200).position(|_| client.publish("in", [0; 100], 1).expect("PUBACK") == QUOTA_EXCEEDED);

    root.call("PUT tenants/acme", &json!({ "quotas": { "backlog_bytes": 9_000, "publish_rate": 20 } }));
    let resumed = Instant::now();
    acme.call("POST flows/copy/resume", &Value::Null);
    client.texts(queued.expect("a refusal"), SOON).expect("every message");
    assert!(resumed.elapsed() > Duration::from_secs(1), "{queued:?} messages");
}
