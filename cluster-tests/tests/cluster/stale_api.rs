//! The HTTP API after a purge or a revocation that a node or a request has missed.

use std::io::Read as _;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use serde_json::json;

const SOON: Duration = Duration::from_secs(20);
/// At one a second, these outlast a lease many times over.
const LIVE_EVENTS: usize = 30;

fn is_marked_stale(api: SocketAddr, path: &str) -> bool {
    let mut response = String::new();
    http::send("GET", api, path, "").expect("sent").read_to_string(&mut response).expect("a response");
    assert!(response.starts_with("HTTP/1.0 200"), "{response}");
    response.contains("\r\nrookery-stale: true\r\n")
}

#[test]
fn it_serves_only_diagnostics_and_says_that_they_may_be_stale() {
    let mut cluster = Cluster::linked("");
    let (healthy, cut) = (cluster.leader(), cluster.follower(&[]));
    let (api, cut_api) = (cluster.api(healthy), cluster.api(cut));
    http::json(http::put(api, "/api/v1/streams/chat", &json!({ "filters": ["chat/#"] }).to_string()));
    let diagnostics = ["/api/v1/cluster", "/api/v1/nodes", "/api/v1/config", "/metrics"];
    for path in diagnostics {
        assert!(!is_marked_stale(cut_api, path), "{path}");
    }

    cluster.links().isolate(cut);
    http::json(http::delete(api, "/api/v1/streams/chat/messages"));
    for path in diagnostics {
        assert!(is_marked_stale(cut_api, path), "{path}");
    }
    assert_eq!(cluster.metric(cut, "rookery_erasures_pending"), 1.0);
    let reads = ["streams", "streams/chat/messages", "retained", "users", "queues", "rules"];
    thread::scope(|scope| {
        for path in reads {
            scope.spawn(move || {
                let (status, body) = http::get(cut_api, &format!("/api/v1/{path}")).expect("a response");
                assert!(status == 503 && body.contains("may be stale"), "{path}: {status} {body}");
            });
        }
    });

    cluster.links().heal();
    eventually("the node is current again", SOON, || {
        (!is_marked_stale(cut_api, "/api/v1/nodes")).then_some(())
    });
    http::document(cut_api, "/api/v1/streams/chat/messages");
}

#[test]
fn it_accepts_an_api_key_only_for_the_status_of_nodes() {
    let mut cluster = Cluster::linked("");
    let (healthy, cut) = (cluster.leader(), cluster.follower(&[]));
    let (api, cut_api) = (cluster.api(healthy), cluster.api(cut));
    let admin = |name: &str| json!({ "name": name, "role": "admin" }).to_string();
    let leaked = http::json(http::post(api, "/api/v1/apikeys", &admin("leaked")));
    let key = leaked["secret"].as_str().expect("a secret");
    let status = |api, method, path: &str, body: &str| {
        http::request_with_key(key, method, api, &format!("/api/v1/{path}"), body).expect("a response").0
    };
    let other = http::json(http::request_with_key(key, "POST", api, "/api/v1/apikeys", &admin("other")));

    let authorization = format!("Authorization: Bearer {key}\r\n");
    let live = format!("/api/v1/live?events={LIVE_EVENTS}");
    let mut watch = http::send_with_headers(&authorization, "GET", cut_api, &live, "").expect("sent");
    watch.set_read_timeout(Some(SOON)).expect("a socket");
    let mut status_line = [0; 12];
    watch.read_exact(&mut status_line).expect("a response");
    assert_eq!(&status_line, b"HTTP/1.0 200");

    cluster.links().isolate(cut);
    assert_eq!(status(api, "DELETE", "apikeys/leaked", ""), 200);
    assert_eq!(status(cut_api, "GET", "cluster", ""), 200);
    let other_key = other["secret"].as_str().expect("a secret");
    let recent =
        http::json(http::request_with_key(other_key, "POST", api, "/api/v1/apikeys", &admin("recent")));
    let recent_key = recent["secret"].as_str().expect("a secret");
    let unknown = http::request_with_key(recent_key, "GET", cut_api, "/api/v1/cluster", "");
    assert_eq!(unknown.expect("a response").0, 503, "the key is valid, but the node cannot know");
    let new_key = admin("afterwards");
    let requests = [
        ("POST", "apikeys", &*new_key),
        ("POST", "cluster/token", "{}"),
        ("GET", "backup", ""),
        ("GET", "config", ""),
        ("GET", "events", ""),
        ("GET", "clients", ""),
        ("GET", "clients/pump/events", ""),
        ("GET", "flows", ""),
        ("GET", "history", ""),
        ("GET", "live?events=1", ""),
    ];
    thread::scope(|scope| {
        for (method, path, body) in requests {
            scope.spawn(move || assert_eq!(status(cut_api, method, path, body), 503, "{path}"));
        }
    });
    let events = std::io::read_to_string(watch).expect("the stream ends");
    assert!(events.matches("data: ").count() < LIVE_EVENTS, "the stream outlived the node's lease");

    cluster.links().heal();
    cluster.node(cut).wait_ready();
    assert_eq!(status(cut_api, "POST", "apikeys", &new_key), 401);
}

#[test]
fn a_bulk_kick_stops_when_its_key_is_revoked() {
    let cluster = Cluster::start(1);
    let api = cluster.api(1);
    let admin = |name: &str| json!({ "name": name, "role": "admin" }).to_string();
    let root = http::json(http::post(api, "/api/v1/apikeys", &admin("root")));
    let root = root["secret"].as_str().expect("a secret");
    let leaked = http::json(http::request_with_key(root, "POST", api, "/api/v1/apikeys", &admin("leaked")));
    let leaked = leaked["secret"].as_str().expect("a secret");
    let connect =
        |n| Client::connect(cluster.mqtt(1), &Options::v5(&format!("device-{n}"))).expect("connects");
    let mut clients: Vec<Client> = (0..10).map(connect).collect();
    let mut connected = || clients.iter_mut().filter_map(|client| client.ping().ok()).count();
    let kick = json!({ "filter": { "like": "device" }, "keep_session": true, "rate_per_s": 1 }).to_string();
    thread::scope(|scope| {
        let kicking =
            scope.spawn(|| http::request_with_key(leaked, "POST", api, "/api/v1/clients/kick", &kick));
        eventually("a client is kicked", SOON, || (connected() < 10).then_some(()));
        http::json(http::request_with_key(root, "DELETE", api, "/api/v1/apikeys/leaked", ""));
        let spared = connected();
        assert_eq!(kicking.join().expect("no panic").expect("a response").0, 401);
        // One kick may have been in flight.
        assert!(connected() + 1 >= spared);
    });
}
