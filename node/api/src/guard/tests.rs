use auth::SecretHash;
use axum::body::Body;
use axum::http::Request;
use serde_json::json;
use tower::ServiceExt as _;

use super::*;
use crate::testing::{Call, Here, LOCAL, REMOTE, SOCKET, call};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn closed() -> Access {
    Access { token: Some(StaticToken::new(SecretHash::of(TOKEN.as_bytes()))), ..Access::default() }
}

/// A request that needs an administrator and changes nothing.
fn reload() -> Call {
    call("POST", "/api/v1/config/reload")
}

#[tokio::test]
async fn other_machines_need_a_key_except_for_probes() {
    let here = Here::new().await;
    for peer in [REMOTE, "[2001:db8::1]:5000"] {
        for (method, path, status) in [
            ("GET", "/livez", 200),
            ("GET", "/startupz", 503),
            ("GET", "/readyz", 503),
            ("GET", "/cluster/healthz", 503),
            ("GET", "/metrics", 200),
            ("GET", "/api/v1/cluster", 401),
            ("GET", "/api/v1/clients", 401),
            ("GET", "/api/v1/retained/a", 401),
            ("DELETE", "/api/v1/clients/a", 401),
            ("POST", "/api/v1/cluster/leave", 401),
            ("PUT", "/api/v1/log", 401),
            ("DELETE", "/api/v1/log", 401),
            ("GET", "/api/v1/nothing", 401),
            ("POST", "/livez", 401),
        ] {
            let response = call(method, path).from(peer).response(&here).await;
            assert_eq!(response.status().as_u16(), status, "{method} {path}");
            assert_eq!(response.headers().contains_key("www-authenticate"), status == 401, "{path}");
        }
    }
    assert_eq!(reload().header("x-forwarded-for", "192.0.2.1").status(&here).await, 401);
    assert_eq!(reload().from("[::ffff:127.0.0.1]:5000").status(&here).await, 200);
}

#[tokio::test(start_paused = true)]
async fn with_a_token_only_the_socket_needs_no_credentials() {
    let here = Here::new().await;
    let reload = || reload().of(&closed());
    let bearer = "Bearer 0123456789abcdef0123456789abcdef";
    // What `curl -u admin:TOKEN` and `curl -u other:TOKEN` send.
    let basic = "Basic YWRtaW46MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    let other = "Basic b3RoZXI6MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    for peer in [LOCAL, REMOTE] {
        assert_eq!(reload().from(peer).status(&here).await, 401);
        for (shown, status) in [
            (bearer, 200),
            ("bearer 0123456789abcdef0123456789abcdef", 200),
            (basic, 200),
            (other, 401),
            ("Bearer 0123456789abcdef0123456789abcdeF", 401),
            ("Bearer ", 401),
            ("Basic !", 401),
            ("0123456789abcdef0123456789abcdef", 401),
        ] {
            let (got, body) = reload().from(peer).header("authorization", shown).text(&here).await;
            assert_eq!(got, status, "{shown} {body}");
            assert!(!body.contains("0123456789"), "{body}");
        }
    }
    assert_eq!(reload().from(SOCKET).status(&here).await, 200);
    let request = Request::get("/").header("authorization", bearer);
    let request = request.extension(Via::Tcp(LOCAL.parse().expect("an address"))).body(());
    let caller =
        Guard::new(closed(), here.node.clone()).admit(&request.expect("a request").into_parts().0).await;
    assert_eq!(caller.expect("let in").name.to_string(), "key api.token from 127.0.0.1:5000");
    // With a key, any `Host` is accepted, but pages of other origins are refused.
    let named = || reload().header("authorization", bearer).header("host", "api.example");
    assert_eq!(named().status(&here).await, 200);
    assert_eq!(named().header("origin", "http://evil.example").status(&here).await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_role_is_limited_to_its_routes() {
    let here = Here::serving().await;
    let mut keys = vec![(None, "nobody")];
    for role in ["viewer", "operator", "admin"] {
        let key = json!({ "name": format!("a-{role}"), "role": role });
        let (status, made) = call("POST", "/api/v1/apikeys").json(&key).from(SOCKET).send(&here).await;
        assert_eq!(status, 200, "{made}");
        keys.push((Some(made["secret"].as_str().expect("a secret").to_owned()), role));
    }
    let key = json!({ "name": "ci", "role": "admin" });
    for (method, path, body, statuses) in [
        ("GET", "/readyz", None, [200, 200, 200, 200]),
        ("GET", "/api/v1/cluster", None, [401, 200, 200, 200]),
        ("GET", "/api/v1/clients", None, [401, 200, 200, 200]),
        ("GET", "/api/v1/nothing", None, [401, 404, 404, 404]),
        ("GET", "/api/v1/retained", None, [401, 403, 200, 200]),
        ("DELETE", "/api/v1/clients/a", None, [401, 403, 404, 404]),
        ("POST", "/api/v1/nodes/@self/undrain", None, [401, 403, 200, 200]),
        ("DELETE", "/api/v1/cluster/rebalance", None, [401, 403, 200, 200]),
        ("GET", "/api/v1/users", None, [401, 403, 403, 200]),
        ("DELETE", "/api/v1/apikeys/ci", None, [401, 403, 403, 404]),
        ("POST", "/api/v1/apikeys", Some(&key), [401, 403, 403, 200]),
        ("POST", "/api/v1/config/reload", None, [401, 403, 403, 200]),
    ] {
        for ((key, role), status) in keys.iter().zip(statuses) {
            let mut call = call(method, path);
            if let Some(body) = body {
                call = call.json(body);
            }
            if let Some(key) = key {
                call = call.header("authorization", format!("Bearer {key}")).from(REMOTE);
            }
            assert_eq!(call.status(&here).await, status, "{method} {path} by {role}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_have_names_only_for_viewers_and_the_metrics_token() {
    let here = Here::serving().await;
    for (path, body) in [
        ("tenants/secret-tenant", json!({ "quotas": { "connections": 1 } })),
        ("streams/secret-stream", json!({ "filters": ["a"] })),
        ("queues/secret-queue", json!({ "filters": ["b"] })),
    ] {
        let (status, text) =
            call("PUT", format!("/api/v1/{path}")).json(&body).from(SOCKET).text(&here).await;
        assert_eq!(status, 200, "{text}");
    }
    let access = Access { metrics_token: closed().token, ..Access::default() };
    let get = |path: &str, key: &str| {
        call("GET", path).of(&access).from(REMOTE).header("authorization", format!("Bearer {key}"))
    };
    let mut scrapes = vec![
        (call("GET", "/metrics").of(&access), false),
        (call("GET", "/metrics").of(&access).from(REMOTE), false),
        (call("GET", "/metrics").of(&access).from(SOCKET), true),
        (get("/metrics", TOKEN), true),
    ];
    for (key, has_names) in [
        (json!({ "name": "a", "role": "viewer" }), true),
        (json!({ "name": "b", "role": "publisher" }), false),
        (json!({ "name": "c", "role": "admin", "tenant": "secret-tenant" }), false),
    ] {
        let (_, made) = call("POST", "/api/v1/apikeys").json(&key).from(SOCKET).send(&here).await;
        scrapes.push((get("/metrics", made["secret"].as_str().expect("a secret")), has_names));
    }
    for (scrape, has_names) in scrapes {
        let (status, text) = scrape.text(&here).await;
        assert!(status == 200 && text.contains("\nrookery_leader 1\n"), "{status} {text}");
        for name in ["secret-tenant", "secret-stream", "secret-queue"] {
            assert_eq!(text.contains(name), has_names, "{name} in {text}");
        }
    }
    assert_eq!(get("/metrics", "wrong").status(&here).await, 401);
    assert_eq!(get("/api/v1/cluster", TOKEN).status(&here).await, 401);
}

#[tokio::test(start_paused = true)]
async fn wrong_keys_are_answered_with_growing_delays() {
    let here = Here::new().await;
    let router = crate::router(here.node.clone(), closed());
    let mut waited = Vec::new();
    // A changed configuration applies at once, also to addresses that have guessed before.
    for delay_ms in [100, 100, 500] {
        let config = format!("[auth]\nfailed_login_delay_ms = {delay_ms}\n");
        std::fs::write(here.dir.path().join("rookery.toml"), config).expect("written");
        server::reload(&here.node, &broker::audit::Actor::new(here.node.events(), "a test", None))
            .await
            .expect("it is good");
        let request = Request::get("/api/v1/cluster").header("authorization", "Bearer guess");
        let request = request.extension(Via::Tcp(REMOTE.parse().expect("an address")));
        let asked = env::now();
        let request = request.body(Body::empty()).expect("a request");
        let response = router.clone().oneshot(request).await;
        assert_eq!(response.expect("infallible").status(), 401);
        waited.push(asked.elapsed().as_millis());
    }
    assert_eq!(waited, [100, 200, 1_500]);
}

#[tokio::test]
async fn web_pages_of_other_origins_are_refused() {
    let here = Here::new().await;
    for (status, hosts) in [
        (403, &["evil.example", "evil.example:18083", "", "127.0.0.1.evil.example", "[::1]evil"][..]),
        (200, &["localhost:18083", "LOCALHOST", "[::1]:18083", "[::1]", "10.0.0.1", "node.example:18083"]),
    ] {
        for host in hosts {
            assert_eq!(reload().header("host", *host).status(&here).await, status, "{host:?}");
        }
    }
    for (origin, status) in [
        ("http://evil.example", 403),
        ("null", 403),
        ("http://127.0.0.1:9", 403),
        ("http://127.0.0.1:18083", 200),
    ] {
        assert_eq!(reload().header("origin", origin).status(&here).await, status, "{origin:?}");
    }
}
