//! A tenant that exhausts its share of a resource waits alone, and the metrics and the event log say so.

use std::io::Write as _;
use std::net::TcpStream;

use cluster_tests::backlog::connect;
use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, PATIENT};
use cluster_tests::http;
use cluster_tests::mqtt::Options;
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

const LIMIT_BYTES: u64 = 256 << 20;
const READERS: usize = 30;
const PAGE: &str = "/api/v1/streams/pictures/messages";

#[test]
fn unread_pages_throttle_only_their_tenant_which_alone_sees_the_event() {
    let cluster = Cluster::start_with(1, &format!("{PATIENT}\n[limits]\nmax_memory_bytes = {LIMIT_BYTES}\n"));
    let api = cluster.api(1);
    let root = http::json(http::post(api, "/api/v1/apikeys", r#"{"name":"root","role":"admin"}"#));
    let root = root["secret"].as_str().expect("a secret");
    let get = |key: &str, path: &str| http::json(http::request_with_key(key, "GET", api, path, ""));
    let post = |key: &str, path: &str, body: Value| {
        http::json(http::request_with_key(key, "POST", api, &format!("/api/v1/{path}"), &body.to_string()))
    };
    let [acme, globex] = ["acme", "globex"].map(|name| {
        post(root, "tenants", json!({ "name": name }));
        let key = post(root, &format!("apikeys?tenant={name}"), json!({ "name": name, "role": "admin" }));
        let key = key["secret"].as_str().expect("a secret").to_owned();
        post(&key, "streams", json!({ "name": "pictures", "filters": ["pictures"] }));
        key
    });
    for _ in 0..9 {
        post(&acme, "publish", json!({ "topic": "pictures", "qos": 1, "payload": "x".repeat(500_000) }));
    }

    let request = format!("GET {PAGE} HTTP/1.0\r\nHost: {api}\r\nAuthorization: Bearer {acme}\r\n\r\n");
    let readers = [(); READERS].map(|()| {
        let mut reader = TcpStream::connect(api).expect("connects");
        reader.write_all(request.as_bytes()).expect("sent");
        reader
    });
    let throttled = |key: &str| get(key, "/api/v1/events?search=api_throttled")["events"][0].clone();
    let event =
        eventually("the key is throttled", AGREE_TIMEOUT, || Some(throttled(root)).filter(Value::is_object));
    assert_eq!(event["subject"], "$tenant/acme/acme");
    assert!(cluster.metric(1, r#"rookery_throttled_requesters{resource="api_memory"}"#) >= 1.0);
    let held = cluster.metric(1, r#"rookery_memory_accounted_bytes{category="api"}"#);
    assert!(held <= (LIMIT_BYTES / 8) as f64, "{held} bytes of responses");
    assert_eq!(get(&globex, PAGE)["messages"], json!([]));
    assert_eq!(throttled(&globex), Value::Null);
    connect(cluster.mqtt(1), &Options::v5("bystander"));

    drop(readers);
    assert_eq!(throttled(&acme)["subject"], "acme");
    assert_eq!(get(&acme, PAGE)["messages"][0]["payload_base64"].as_str().map(str::len), Some(666_668));
    assert!(cluster.metric(1, r#"rookery_throttle_duration_seconds_sum{resource="api_memory"}"#) >= 0.5);
}
