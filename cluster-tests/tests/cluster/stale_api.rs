//! The HTTP API of a node that is cut off, and has missed a purge and a revocation.

use std::io::Read as _;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::http;
use cluster_tests::wait::eventually;
use serde_json::json;

const SOON: Duration = Duration::from_secs(20);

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
fn it_accepts_an_api_key_only_for_what_a_viewer_may_see() {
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
    ];
    thread::scope(|scope| {
        for (method, path, body) in requests {
            scope.spawn(move || assert_eq!(status(cut_api, method, path, body), 503, "{path}"));
        }
    });

    cluster.links().heal();
    cluster.node(cut).wait_ready();
    assert_eq!(status(cut_api, "POST", "apikeys", &new_key), 401);
}
