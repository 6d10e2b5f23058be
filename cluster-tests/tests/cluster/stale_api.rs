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
