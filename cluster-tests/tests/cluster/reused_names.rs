//! Whatever is added under the name of something removed inherits nothing from it.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::login::{BAD_PASSWORD, NOT_AUTHORIZED, assert_refused, connect, connect_as, token};
use cluster_tests::mqtt::{Client, Options, Prop, Props, Transport, Version, prop};
use cluster_tests::wait::eventually;
use cluster_tests::{http, tls};
use serde_json::{Value, json};

use crate::archive::run;
use crate::identities::service;
use crate::tls_authority;

const SOON: Duration = Duration::from_secs(20);
const SECRET: &str = "a secret of more than thirty-two bytes, for tests";
const NODES: [usize; 3] = [1, 2, 3];
/// This node is down while the names are reused.
const ABSENT: usize = 3;
const READER_FILTER: &str = "$reader/log@earliest/#";

/// One kind of named object.
struct Kind {
    /// The path that removes it, below `/api/v1/`.
    path: &'static str,
    /// Adds the object, and returns its credential if it has one.
    add: fn(&Operator) -> Option<String>,
    /// Leaves something to inherit.
    fill: fn(&Operator),
    /// Checks the namesake. Takes the credentials of the removed object and of the namesake.
    check: fn(&Operator, &str, &str),
}

const KINDS: [Kind; 8] = [
    Kind {
        path: "flows/node",
        add: |operator| add_flow(operator, "node"),
        fill: |operator| operator.publish_on_all("node/in", "old"),
        check: |operator, _, _| check_flow(operator, "node"),
    },
    Kind {
        path: "flows/cluster",
        add: |operator| add_flow(operator, "cluster"),
        fill: |operator| operator.publish_on_all("cluster/in", "old"),
        check: |operator, _, _| check_flow(operator, "cluster"),
    },
    Kind {
        path: "streams/log",
        add: |operator| add_sink(operator, "streams", "log"),
        fill: |operator| {
            operator.publish_with_id("log", "old");
            let mut reader = operator.client(ABSENT, &Options::v5("reader").persistent());
            assert_eq!(first_message(&mut reader, READER_FILTER), "old");
            reader.disconnect().expect("disconnects");
        },
        check: |operator, _, _| {
            operator.publish_with_id("log", "new");
            let mut reader = operator.client(ABSENT, &Options::v5("reader").persistent());
            assert_eq!(first_message(&mut reader, READER_FILTER), "new");
        },
    },
    Kind {
        path: "queues/jobs?force=true",
        add: |operator| add_sink(operator, "queues", "jobs"),
        fill: |operator| operator.publish_with_id("jobs", "old"),
        check: |operator, _, _| {
            operator.publish_with_id("jobs", "new");
            let mut worker = operator.client(ABSENT, &Options::v5("worker"));
            assert_eq!(first_message(&mut worker, "$queue/jobs"), "new");
        },
    },
    Kind {
        path: "groups/crew",
        add: |operator| {
            operator.call("PUT", "groups/crew", &json!({ "subscriptions": ["crew"] }));
            None
        },
        fill: |operator| drop(operator.call("POST", "groups/crew/members", &json!({ "add": ["bob"] }))),
        check: |operator, _, _| {
            assert_eq!(operator.call("GET", "groups/crew/members", &Value::Null)["members"], json!([]));
        },
    },
    Kind {
        path: "users/ann",
        add: |operator| {
            let added = operator.call("POST", "users", &json!({ "users": [{ "name": "ann" }] }));
            added["generated"][0]["password"].as_str().map(str::to_owned)
        },
        fill: |_| {},
        check: |operator, old, new| check_login(operator, old, new, BAD_PASSWORD),
    },
    Kind {
        path: "apikeys/ci",
        add: |operator| {
            let added = operator.call("POST", "apikeys", &json!({ "name": "ci", "role": "viewer" }));
            added["secret"].as_str().map(str::to_owned)
        },
        fill: |_| {},
        check: |operator, old, new| {
            for node in NODES {
                let statuses = [old, new].map(|key| {
                    let api = operator.cluster.api(node);
                    http::request_with_key(key, "GET", api, "/api/v1/events", "").expect("a response").0
                });
                assert_eq!(statuses, [401, 200], "node {node}");
            }
        },
    },
    Kind {
        path: "tenants/acme?force=true",
        add: |operator| {
            operator.call("PUT", "tenants/acme", &json!({}));
            let now_s = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
            let claims = json!({ "sub": "ann", "org": "acme", "iat": now_s, "exp": now_s + 3_600 });
            Some(token(SECRET.as_bytes(), &claims))
        },
        fill: |operator| {
            let message = json!({ "topic": "recipe", "payload": "old", "qos": 1, "retain": true });
            operator.call("POST", "publish?tenant=acme", &message);
        },
        check: |operator, old, new| {
            check_login(operator, old, new, NOT_AUTHORIZED);
            assert_eq!(operator.send("GET", "retained/recipe?tenant=acme", &Value::Null).0, 404);
        },
    },
];

#[test]
fn a_reused_name_inherits_nothing_even_on_a_node_that_missed_the_removal() {
    let mut operator = Operator::start();
    let removed = KINDS.map(|kind| (kind.add)(&operator).unwrap_or_default());
    KINDS.iter().for_each(|kind| (kind.fill)(&operator));

    operator.cluster.node(ABSENT).stop();
    let added = KINDS.map(|kind| {
        operator.call("DELETE", kind.path, &Value::Null);
        (kind.add)(&operator).unwrap_or_default()
    });
    operator.cluster.restart(ABSENT);

    for (index, kind) in KINDS.iter().enumerate() {
        println!("checking {}", kind.path);
        (kind.check)(&operator, &removed[index], &added[index]);
    }
}

/// The flow is named after its guarantee. It is paused, so its messages stay buffered.
fn paused_flow(guarantee: &str) -> Value {
    let sql = format!(r#"SELECT payload FROM "{guarantee}/in""#);
    json!({ "sql": sql, "to": format!("topic:{guarantee}/out"), "guarantee": guarantee, "paused": true })
}

fn add_flow(operator: &Operator, guarantee: &str) -> Option<String> {
    operator.call("PUT", &format!("flows/{guarantee}"), &paused_flow(guarantee));
    None
}

/// Buffers are ordered, so an inherited message would precede a new one.
fn check_flow(operator: &Operator, guarantee: &str) {
    let mut target = operator.client(1, &Options::v5("target"));
    assert_eq!(target.subscribe(&[(&format!("{guarantee}/out"), 1)]).expect("SUBACK"), [1]);
    let mut running = paused_flow(guarantee);
    running["paused"] = json!(false);
    operator.call("PUT", &format!("flows/{guarantee}"), &running);
    operator.publish_on_all(&format!("{guarantee}/in"), "new");
    assert_eq!(target.texts(NODES.len(), SOON).expect("a row from each node"), ["new"; NODES.len()]);
}

/// The stream or work queue takes the topic of its name.
fn add_sink(operator: &Operator, collection: &str, name: &str) -> Option<String> {
    let config = json!({ "filters": [name], "dedup_window_ms": 600_000 });
    operator.call("PUT", &format!("{collection}/{name}"), &config);
    None
}

fn first_message(client: &mut Client, filter: &str) -> String {
    assert_eq!(client.subscribe(&[(filter, 1)]).expect("SUBACK"), [1]);
    loop {
        let message = client.recv(SOON).expect("a message");
        // A reader's notices are JSON.
        if !message.text().starts_with('{') {
            return message.text();
        }
    }
}

fn check_login(operator: &Operator, old: &str, new: &str, refusal: u8) {
    for node in NODES {
        let log_in =
            |password| connect(operator.cluster.mqtt(node), &Options::v5("ann").user("ann", password));
        assert_refused(log_in(old), Version::V5, refusal);
        log_in(new).expect("the namesake's credential works");
    }
}

/// A cluster, and an `admin` key for it.
struct Operator {
    cluster: Cluster,
    key: String,
}

impl Operator {
    fn start() -> Self {
        let toml = format!(
            "[auth]\nallow_anonymous = true\nfailed_login_delay_ms = 0\n\
             chain = [\"jwt\", \"users\"]\n[auth.jwt]\nsecret = {SECRET:?}\ntenant_claim = \"org\"\n"
        );
        let cluster = Cluster::start_with(NODES.len(), &toml).with_open_topics();
        let root = json!({ "name": "root", "role": "admin" }).to_string();
        let added = http::json(http::post(cluster.api(1), "/api/v1/apikeys", &root));
        Self { cluster, key: added["secret"].as_str().expect("a secret").to_owned() }
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        http::request_with_key(&self.key, method, self.cluster.api(1), &format!("/api/v1/{path}"), &body)
            .expect("a response")
    }

    #[track_caller]
    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        http::json(Ok(self.send(method, path, body)))
    }

    #[track_caller]
    fn client(&self, node: usize, options: &Options) -> Client {
        connect(self.cluster.mqtt(node), options).expect("connects")
    }

    fn publish_on_all(&self, topic: &str, payload: &str) {
        for node in NODES {
            self.client(node, &Options::v5("publisher")).publish(topic, payload, 1).expect("PUBACK");
        }
    }

    /// All of these messages have the same `msg-id`, so an inherited one would suppress the next.
    fn publish_with_id(&self, topic: &str, payload: &str) {
        let id = Props::default().with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), "1".into()));
        self.client(1, &Options::v5("publisher")).publish_with(topic, payload, 1, false, id).expect("PUBACK");
    }
}

#[test]
fn a_later_tenants_bridge_does_not_resume_the_session_at_the_center() {
    let center = Cluster::start(1);
    let site = Cluster::start_with(1, "[flows]\nallowed_networks = ['127.0.0.1']\n");
    for sessions in 1..=2 {
        run(site.api(1), "tenants add acme");
        run(site.api(1), &format!("bridge add b mqtt://{} --down cmd/# --tenant acme", center.mqtt(1)));
        eventually("a session of its own", SOON, || {
            (run(center.api(1), "subs ls").to_string().matches("cmd/#").count() == sessions).then_some(())
        });
        run(site.api(1), "tenants rm acme --force");
    }
}

#[test]
fn only_a_restored_tenant_admits_older_certificates_and_undated_tokens() {
    let toml = format!(
        "[auth]\nfailed_login_delay_ms = 0\nchain = [\"certificate\", \"jwt\"]\ncertificate_tenant = \"organization\"\n\
         [auth.jwt]\nsecret = {SECRET:?}\ntenant_claim = \"org\"\nrequire_exp = false\n"
    );
    let mut cluster = Cluster::start_with(1, &toml);
    let dir = cluster.path().join("pki");
    tls_authority::run(cluster.path(), "rookery tls init localhost --dir pki", 0);
    cluster.node(1).stop();
    cluster.node(1).configure_tls(&format!("ca_file = {:?}\nmtls_resumption = true", dir.join("ca.pem")));
    cluster.restart(1);
    let api = cluster.api(1);
    // Each keeps its session tickets.
    let device = |name: &str| {
        tls_authority::run(&dir, &format!("rookery tls device {name} --organization acme"), 0);
        let [cert, key] = ["pem", "key"]
            .map(|kind| fs::read_to_string(dir.join(format!("{name}.{kind}"))).expect("issued"));
        let config =
            Arc::new(tls::authority().client(Some(&tls::Issued::foreign(cert, key)), rustls::ALL_VERSIONS));
        let to = Transport::Tls(cluster.tls(1));
        move || connect_as(to, &Options::v5("device"), &config)
    };
    let with_token = |claims: &Value| {
        connect(cluster.mqtt(1), &Options::v5("app").user("ann", &token(SECRET.as_bytes(), claims)))
    };
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as u64;
    let undated =
        [json!({ "sub": "ann", "org": "acme" }), json!({ "sub": "ann", "org": "acme", "iat": now_ms })];

    run(api, "tenants add acme");
    let (old, backup) = (device("old"), cluster.path().join("backup"));
    run(api, &format!("backup {}", backup.display()));
    run(api, "tenants rm acme --force");
    run(api, &format!("backup copy {} --tenant acme", backup.display()));
    old().expect("it is the same tenant");
    for claims in &undated {
        with_token(claims).expect("it is the same tenant");
    }

    run(api, "tenants rm acme --force");
    run(api, "tenants add acme");
    assert_refused(old(), Version::V5, NOT_AUTHORIZED);
    for claims in &undated {
        assert_refused(with_token(claims), Version::V5, NOT_AUTHORIZED);
    }
    device("new")().expect("it is backdated, but was issued after the removal");
}

#[test]
fn a_name_that_a_backend_may_still_know_is_reused_only_on_request() {
    let url = format!("http://{}/", service(Arc::default()));
    let toml = format!("[auth]\nchain = [\"http\"]\n[auth.http]\nurl = {url:?}\ntenant_field = \"org\"\n");
    let cluster = Cluster::start_with(1, &toml);
    let api = cluster.api(1);
    run(api, "tenants add acme");
    run(api, "tenants rm acme");
    let said = cli::run_json(api, &["tenants", "add", "acme"], "");
    assert!(said.code == Some(5) && said.stderr.contains("--reuse-name"), "{said:?}");
    run(api, "tenants add acme --reuse-name");
    run(api, "tenants set acme --max-connections 1");
}
