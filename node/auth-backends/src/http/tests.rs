//! The callback with all kinds of services.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use auth::Password;
use axum::http::HeaderMap;
use parking_lot::Mutex as Lock;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use super::*;
use crate::remote::BUSY;
use crate::testing::{
    Server, allowed, begin, cache_context, copy_cache, denied, file, json as answer, judged, login,
};

const UNANSWERED: (ReasonCode, &str) = (ReasonCode::ServerUnavailable, UNAVAILABLE.what);

fn config(server: &Server) -> HttpAuthConfig {
    HttpAuthConfig { url: Some(server.url("/login?tenant=1")), ..HttpAuthConfig::default() }
}

fn callback(config: &HttpAuthConfig) -> HttpCallback {
    HttpCallback::new(config, "n1", &cache_context(), &Handle::current()).expect("it can be used")
}

/// Knows ann, forbids mallory, and ignores others.
async fn directory() -> Server {
    Server::start(|_, _, body| {
        let asked: Value = serde_json::from_slice(&body).expect("JSON");
        std::future::ready(match (asked["username"].as_str(), asked["password"].as_str()) {
            (Some("ann"), Some("secret")) => {
                answer(200, json!({"result": "allow", "acl": ["allow any a/%u"]}))
            }
            (Some("ann"), _) => answer(200, json!({"result": "deny"})),
            (Some("mallory"), _) => answer(403, ""),
            _ => answer(200, json!({"result": "ignore"})),
        })
    })
    .await
}

#[tokio::test]
async fn verdicts() {
    let server = directory().await;
    let http = callback(&config(&server));
    let principal = allowed(judged(&http, login("c1", "ann", "secret")).await);
    assert_eq!((&*principal.name, principal.method, principal.rules.0.len()), ("ann", "http", 1));
    let (reason, what) = denied(judged(&http, login("c1", "ann", "wrong")).await);
    assert_eq!((reason, what), (ReasonCode::BadUserNameOrPassword, "refused by the authentication service"));
    assert_eq!(denied(judged(&http, login("c1", "mallory", "x")).await).0, ReasonCode::NotAuthorized);
    assert!(matches!(judged(&http, login("c1", "bob", "x")).await, Verdict::Pass));
    assert_eq!(server.requests(), 4);
    // A client without credentials is not asked about.
    let nobody = Login { client_id: "c1".into(), ..Login::default() };
    assert!(matches!(judged(&http, nobody).await, Verdict::Pass));
    assert_eq!(server.requests(), 4);
}

#[test]
fn a_header_value_may_be_utf8() {
    let (_, value) = parse_header("X-Site: Zürich".as_bytes()).expect("a header");
    assert_eq!(value.as_bytes(), "Zürich".as_bytes());
}

#[tokio::test]
async fn what_the_service_is_sent() {
    let seen: Arc<Lock<Option<(HeaderMap, Value)>>> = Arc::default();
    let saw = seen.clone();
    let server = Server::start(move |_, headers, body| {
        *saw.lock() = Some((headers, serde_json::from_slice(&body).expect("JSON")));
        std::future::ready(answer(204, ""))
    })
    .await;
    let (_dir, path) = file("Authorization: Bearer t0ken\n");
    let http = callback(&HttpAuthConfig { header_file: Some(path), ..config(&server) });
    allowed(judged(&http, login("c1", "ann", "secret")).await);
    let (headers, body) = seen.lock().take().expect("asked");
    assert_eq!(
        (&headers["authorization"], &headers["content-type"]),
        (&"Bearer t0ken".parse().expect("text"), &"application/json".parse().expect("text"))
    );
    assert_eq!(body["username"], "ann");
    assert_eq!(body["node"], "n1");
}

#[tokio::test]
async fn answers_are_cached() {
    let server = directory().await;
    let http = callback(&config(&server));
    for _ in 0..10 {
        allowed(judged(&http, login("c1", "ann", "secret")).await);
        denied(judged(&http, login("c1", "ann", "wrong")).await);
    }
    // Another port of the same address needs no new request; another client id does.
    let moved = Login { address: "10.0.0.1:9".parse().ok(), ..login("c1", "ann", "secret") };
    allowed(judged(&http, moved).await);
    assert_eq!(server.requests(), 2);
    allowed(judged(&http, login("c2", "ann", "secret")).await);
    assert_eq!(server.requests(), 3);
    assert_eq!(http.counts(), Counts { requests: 3, cached: 19, ..Counts::default() });
    let forgetful = callback(&HttpAuthConfig { cache_ttl_s: 0, deny_cache_ttl_s: 0, ..config(&server) });
    for _ in 0..3 {
        allowed(judged(&forgetful, login("c1", "ann", "secret")).await);
    }
    assert_eq!(server.requests(), 6);
}

#[tokio::test]
async fn answers_are_not_shared_by_default() {
    let server = directory().await;
    let origin = callback(&config(&server));
    allowed(judged(&origin, login("c1", "ann", "secret")).await);
    assert!(!origin.cache().is_shared());
    let peer = HttpCallback::new(&config(&server), "n2", &cache_context(), &Handle::current()).unwrap();
    copy_cache(&*origin.cache(), &*peer.cache());
    allowed(judged(&peer, login("c1", "ann", "secret")).await);
    assert_eq!(peer.counts().requests, 1, "the service may decide by node");
}

#[tokio::test]
async fn answers_are_shared_only_with_nodes_that_call_the_same_service() {
    let server = directory().await;
    let shared = || HttpAuthConfig { share_cache: true, ..config(&server) };
    let origin = callback(&shared());
    let principal = allowed(judged(&origin, login("c1", "ann", "secret")).await);
    for (config, requests) in [
        (HttpAuthConfig { timeout_ms: 9_000, ..shared() }, 0),
        (HttpAuthConfig { share_cache: false, ..shared() }, 1),
        (HttpAuthConfig { cache_ttl_s: 0, ..shared() }, 1),
        (HttpAuthConfig { url: Some(server.url("/login?tenant=2")), ..shared() }, 1),
        (HttpAuthConfig { header: Some(Password::new(b"X-Tenant: 2")), ..shared() }, 1),
    ] {
        let peer = HttpCallback::new(&config, "n2", &cache_context(), &Handle::current()).unwrap();
        copy_cache(&*origin.cache(), &*peer.cache());
        assert_eq!(allowed(judged(&peer, login("c1", "ann", "secret")).await), principal);
        assert_eq!(peer.counts().requests, requests, "{config:?}");
        let elsewhere = Login { address: "10.0.0.2:9".parse().ok(), ..login("c1", "ann", "secret") };
        allowed(judged(&peer, elsewhere).await);
        assert_eq!(peer.counts().requests, requests + 1);
    }
}

#[tokio::test]
async fn the_service_limits_the_time_of_a_client() {
    let server = Server::start(|_, _, _| {
        std::future::ready(answer(200, json!({"result": "allow", "expires_in_s": 0})))
    })
    .await;
    let http = callback(&config(&server));
    let before_ms = env::wall_ms();
    let principal = allowed(judged(&http, login("c1", "ann", "secret")).await);
    assert!((before_ms..=env::wall_ms()).contains(&principal.expires_at_ms.expect("it expires")));
    allowed(judged(&http, login("c1", "ann", "secret")).await);
    assert_eq!(server.requests(), 2, "what has expired is asked again");
}

#[tokio::test]
async fn equal_log_ins_share_a_request() {
    let go = Arc::new(Semaphore::new(0));
    let gate = go.clone();
    let server = Server::start(move |_, _, _| {
        let gate = gate.clone();
        async move {
            gate.acquire().await.expect("open").forget();
            answer(204, "")
        }
    })
    .await;
    // Nothing is cached: they share the request in progress.
    let http = callback(&HttpAuthConfig { cache_max: 0, ..config(&server) });
    let waiting: Vec<_> = (0..100).map(|_| begin(&http, login("c1", "ann", "secret"))).collect();
    server.came(1).await;
    go.add_permits(100);
    for verdict in waiting {
        allowed(verdict.await.expect("a verdict"));
    }
    assert_eq!(server.requests(), 1);
    assert_eq!(http.counts(), Counts { requests: 1, joined: 99, ..Counts::default() });
    assert!(http.shared.dispatcher.is_idle());
}

#[tokio::test]
async fn requests_and_waiting_log_ins_are_bounded() {
    let go = Arc::new(Semaphore::new(0));
    let (gate, at_once) = (go.clone(), Arc::new(AtomicU64::new(0)));
    let most = Arc::new(AtomicU64::new(0));
    let highest = most.clone();
    let server = Server::start(move |_, _, _| {
        let (gate, at_once, highest) = (gate.clone(), at_once.clone(), highest.clone());
        async move {
            highest.fetch_max(at_once.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            gate.acquire().await.expect("open").forget();
            at_once.fetch_sub(1, Ordering::SeqCst);
            answer(204, "")
        }
    })
    .await;
    let http = callback(&HttpAuthConfig { concurrency_max: 3, queue_max: 5, ..config(&server) });
    let waiting: Vec<_> = (0..20).map(|n| begin(&http, login(&n.to_string(), "ann", "secret"))).collect();
    // The same bound holds for log-ins that share a request.
    let joining: Vec<_> = (0..20).map(|_| begin(&http, login("0", "ann", "secret"))).collect();
    server.came(3).await;
    go.add_permits(100);
    let mut counts = [0, 0];
    for verdict in waiting {
        match verdict.await.expect("a verdict") {
            Verdict::Allow(_) => counts[0] += 1,
            other => {
                assert_eq!(denied(other), (ReasonCode::ServerBusy, BUSY.what));
                counts[1] += 1;
            }
        }
    }
    assert_eq!(counts, [8, 12]);
    let mut joined = 0;
    for verdict in joining {
        joined += usize::from(matches!(verdict.await.expect("a verdict"), Verdict::Allow(_)));
    }
    assert_eq!(joined, 5);
    assert_eq!(most.load(Ordering::SeqCst), 3);
    assert_eq!(server.requests(), 8);
    allowed(judged(&http, login("later", "ann", "secret")).await);
}

#[tokio::test]
async fn a_service_that_does_not_answer() {
    let server = Server::start(|_, _, _| std::future::pending()).await;
    let http = callback(&HttpAuthConfig { timeout_ms: 100, concurrency_max: 1, ..config(&server) });
    // One request gets no answer; the log-ins behind it do not wait for ever.
    let waiting: Vec<_> = (0..5).map(|n| begin(&http, login(&n.to_string(), "ann", "secret"))).collect();
    let mut reasons = HashSet::new();
    for verdict in waiting {
        reasons.insert(denied(verdict.await.expect("a verdict")).0);
    }
    assert!(reasons.contains(&ReasonCode::ServerUnavailable), "{reasons:?}");
    assert!(reasons.is_subset(&HashSet::from([ReasonCode::ServerUnavailable, ReasonCode::ServerBusy])));
    assert!(http.counts().failures >= 1);
}

#[tokio::test]
async fn an_invalid_answer_lets_nobody_in() {
    let huge = format!("{{\"result\":\"allow\",\"x\":\"{}\"}}", "x".repeat(10 << 20));
    let server = Server::start(move |number, _, _| {
        std::future::ready(match number {
            1 => answer(200, &huge),
            2 => answer(200, "allow"),
            3 => answer(500, json!({"result": "allow"})),
            4 => answer(302, ""),
            5 => answer(200, json!({"result": "allow", "acl": "#"})),
            _ => answer(204, ""),
        })
    })
    .await;
    let http = callback(&config(&server));
    for _ in 0..5 {
        assert_eq!(denied(judged(&http, login("c1", "ann", "secret")).await), UNANSWERED);
    }
    assert_eq!(http.counts().failures, 5);
    // A failure is not cached.
    allowed(judged(&http, login("c1", "ann", "secret")).await);
}

#[tokio::test]
async fn a_service_that_is_not_there_or_speaks_something_else() {
    let closed = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = closed.local_addr().expect("bound").port();
    drop(closed);
    let url = format!("http://127.0.0.1:{port}/").parse().ok();
    let http = callback(&HttpAuthConfig { url, ..HttpAuthConfig::default() });
    assert_eq!(denied(judged(&http, login("c1", "ann", "secret")).await), UNANSWERED);

    let rude = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = rude.local_addr().expect("bound").port();
    let task = tokio::spawn(async move {
        while let Ok((mut stream, _)) = rude.accept().await {
            drop(tokio::io::AsyncWriteExt::write_all(&mut stream, b"SSH-2.0-x\r\n\r\n").await);
        }
    });
    let url = format!("http://127.0.0.1:{port}/").parse().ok();
    let http = callback(&HttpAuthConfig { url, ..HttpAuthConfig::default() });
    assert_eq!(denied(judged(&http, login("c1", "ann", "secret")).await), UNANSWERED);
    task.abort();
}

#[test]
fn nobody_waits_for_a_lost_request() {
    let asking = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let url = "http://127.0.0.1:9/".parse().ok();
    let config = HttpAuthConfig { url, ..HttpAuthConfig::default() };
    let http = HttpCallback::new(&config, "n1", &cache_context(), asking.handle()).expect("it can be used");
    // The runtime never runs.
    let waiting: Vec<_> = (0..3).map(|_| begin(&http, login("c1", "ann", "secret"))).collect();
    drop(asking);
    for verdict in waiting {
        assert_eq!(denied(verdict.blocking_recv().expect("a verdict")), UNANSWERED);
    }
    let late = begin(&http, login("c1", "ann", "secret"));
    assert_eq!(denied(late.blocking_recv().expect("a verdict")), UNANSWERED);
    assert!(http.shared.dispatcher.is_idle());
}

/// A listener that speaks TLS.
struct Tls(TcpListener, tokio_rustls::TlsAcceptor);

impl axum::serve::Listener for Tls {
    type Io = tokio_rustls::server::TlsStream<tokio::net::TcpStream>;
    type Addr = std::net::SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            let (stream, address) = self.0.accept().await.expect("accepted");
            if let Ok(stream) = self.1.accept(stream).await {
                return (stream, address);
            }
        }
    }

    fn local_addr(&self) -> std::io::Result<Self::Addr> {
        self.0.local_addr()
    }
}

#[tokio::test]
async fn only_trusted_tls_servers_are_used() {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let key = rustls::pki_types::PrivateKeyDer::try_from(own.signing_key.serialize_der()).expect("a key");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let server_config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key)
        .expect("a certificate");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let server = Server::on(Tls(listener, Arc::new(server_config).into()), |_, _, _| {
        std::future::ready(answer(204, ""))
    });
    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    for (host, trusted, good) in
        [("localhost", &own, true), ("localhost", &other, false), ("127.0.0.1", &own, false)]
    {
        let (_dir, path) = file(trusted.cert.pem());
        let url = format!("https://{host}:{}/", server.port).parse().ok();
        let http = callback(&HttpAuthConfig { url, ca_file: Some(path), ..HttpAuthConfig::default() });
        let verdict = judged(&http, login("c1", "ann", "secret")).await;
        assert_eq!(matches!(verdict, Verdict::Allow(_)), good, "{host}: {verdict:?}");
    }
}

#[test]
fn settings() {
    let refused = |config: &HttpAuthConfig| HttpCallback::check(config).expect_err("refused").to_string();
    assert!(refused(&HttpAuthConfig::default()).starts_with("url: is required"));
    let local = HttpAuthConfig { url: "http://localhost/".parse().ok(), ..HttpAuthConfig::default() };
    HttpCallback::check(&local).expect("good");
    for text in ["", "secret", "Authorization", "a b: secret", "X: secret\nY: secret", "X: secret\u{1}"] {
        let (_dir, path) = file(text);
        let error = refused(&HttpAuthConfig { header_file: Some(path), ..local.clone() });
        assert!(error.starts_with("header_file: ") && error.contains("must contain one line"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
    let line = |line: &str| HttpAuthConfig { header: Some(Password::new(line.as_bytes())), ..local.clone() };
    HttpCallback::check(&line("X-Key: secret")).expect("good");
    let error = refused(&line("secret"));
    assert!(error.starts_with("header: must be one line") && !error.contains("secret"), "{error}");
    let both = HttpAuthConfig { header_file: Some("/nonexistent".into()), ..line("X: y") };
    assert!(refused(&both).starts_with("header: and header_file are both set"));
    let error = refused(&HttpAuthConfig { header_file: Some("/nonexistent".into()), ..local });
    assert!(error.starts_with("header_file: /nonexistent: "), "{error}");
}

/// Reads a request up to the end of its JSON; `false`: there is none any more.
async fn takes_request(stream: &mut tokio::net::TcpStream) -> bool {
    let mut request = Vec::new();
    while !request.ends_with(b"}") {
        match stream.read_buf(&mut request).await {
            Ok(0) | Err(_) => return false,
            Ok(_) => {}
        }
    }
    true
}

/// What is answered on each connection, one request after the other.
type Connections = &'static [&'static [&'static str]];

/// A server that handles one connection after the other: it answers each request from the list, and then
/// closes. Returns its URL and a counter of requests.
async fn closing(connections: Connections) -> (Option<Url>, Arc<AtomicU64>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://127.0.0.1:{}/", listener.local_addr().expect("bound").port()).parse().ok();
    let requests: Arc<AtomicU64> = Arc::default();
    let seen = requests.clone();
    tokio::spawn(async move {
        for answers in connections {
            let (mut stream, _) = listener.accept().await.expect("accepted");
            for answer in *answers {
                if !takes_request(&mut stream).await {
                    break;
                }
                seen.fetch_add(1, Ordering::SeqCst);
                stream.write_all(answer.as_bytes()).await.expect("sent");
            }
        }
    });
    (url, requests)
}

#[tokio::test]
async fn a_closed_idle_connection_fails_no_log_in() {
    const LET_IN: &str = "HTTP/1.1 204 No Content\r\n\r\n";
    const HALF: &str = "HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{";
    const CASES: [(Connections, &str, u64); 3] = [
        // The second request is taken, and the connection closed instead of answering.
        (&[&[LET_IN, ""], &[LET_IN]], "allowed", 3),
        // It is sent once more, and not again.
        (&[&[LET_IN, ""], &[""], &[LET_IN]], "refused", 3),
        // A request that was answered in part may have had its effect.
        (&[&[LET_IN, HALF], &[LET_IN]], "refused", 2),
    ];
    for (connections, second, count) in CASES {
        let (url, requests) = closing(connections).await;
        let http = callback(&HttpAuthConfig { url, ..HttpAuthConfig::default() });
        allowed(judged(&http, login("c1", "ann", "secret")).await);
        // Lets the task run that keeps the connection; it is on this thread.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        match judged(&http, login("c2", "ann", "secret")).await {
            Verdict::Allow(_) => assert_eq!(second, "allowed"),
            other => assert_eq!((denied(other), second), (UNANSWERED, "refused")),
        }
        assert_eq!(requests.load(Ordering::SeqCst), count, "{connections:?}");
    }
}

#[tokio::test]
async fn retry_after_is_respected() {
    let busy = |after: &str| {
        let mut answer = answer(503, "");
        answer.headers_mut().insert("retry-after", after.parse().expect("a value"));
        answer
    };
    let server = Server::start(move |number, _, _| {
        std::future::ready(match number {
            1 => busy("1"),
            2 => answer(204, ""),
            _ => busy("86400"),
        })
    })
    .await;
    let http = callback(&HttpAuthConfig { timeout_ms: 3_000, ..config(&server) });
    let began = env::now();
    allowed(judged(&http, login("c1", "ann", "secret")).await);
    let until = http.shared.rests_until.lock().expect("a rest");
    assert!(until >= began + Duration::from_secs(1), "the pause is what the server asked for");
    assert!(until <= env::now(), "the log-in has waited for its end");
    // The pause is longer than a log-in waits: all are refused without a request.
    for client in ["c2", "c3", "c4"] {
        assert_eq!(denied(judged(&http, login(client, "ann", "secret")).await), UNANSWERED);
    }
    assert_eq!(server.requests(), 3);
    let until = http.shared.rests_until.lock().expect("a rest");
    assert!(until <= env::now() + REST_MAX, "the pause is bounded");
}

#[tokio::test]
async fn tenants_share_no_cached_verdict() {
    let server = Server::start(|_, _, body| {
        let asked: Value = serde_json::from_slice(&body).expect("JSON");
        let tenant = asked.get("tenant").cloned().unwrap_or_else(|| asked["password"].clone());
        std::future::ready(answer(200, json!({"result": "allow", "tenant": tenant})))
    })
    .await;
    let plain = HttpAuthConfig { share_cache: true, ..config(&server) };
    let reads = HttpAuthConfig { tenant_field: Some("tenant".into()), ..plain.clone() };
    let at = |listener: &str| Login { tenant: listener.parse().ok(), ..login("c1", "ann", "c") };
    let (origin, peer, ignores) = (callback(&reads), callback(&reads), callback(&plain));
    for node in [&origin, &peer] {
        for (listener, tenant) in [("a", "a"), ("b", "b"), ("", "c")] {
            assert_eq!(allowed(judged(node, at(listener)).await).tenant, tenant.parse().ok());
        }
        copy_cache(&*origin.cache(), &*peer.cache());
    }
    assert_eq!(server.requests(), 3);
    assert_eq!(denied(judged(&origin, login("c1", "ann", "a/b")).await).1, auth::INVALID_TENANT.what);
    assert_ne!(ignores.cache().id(), origin.cache().id());
    assert_eq!(allowed(judged(&ignores, at("")).await).tenant, None);
}

#[tokio::test]
async fn a_verdict_from_before_the_removal_of_its_tenant_is_not_reused() {
    let allow = json!({"result": "allow", "tenant": "a"});
    let server = Server::start(move |_, _, _| std::future::ready(answer(200, allow.clone()))).await;
    // The service names the tenant, or the listener does.
    for (tenant_field, listener) in [(Some("tenant".into()), ""), (None, "a")] {
        let retired_ms = Arc::new(AtomicU64::new(env::wall_ms() - 60_000));
        let (mut context, shared) = (cache_context(), retired_ms.clone());
        context.tenant_retired_ms = Arc::new(move |_| shared.load(Ordering::Relaxed));
        let config = HttpAuthConfig { tenant_field, ..config(&server) };
        let http = HttpCallback::new(&config, "n1", &context, &Handle::current()).expect("it can be used");
        let ann = || Login { tenant: listener.parse().ok(), ..login("c1", "ann", "secret") };
        for _ in 0..2 {
            allowed(judged(&http, ann()).await);
        }
        assert_eq!(http.counts().requests, 1, "an earlier removal does not disable the cache");
        // Later than the answer, whatever the clocks' resolution.
        retired_ms.store(env::wall_ms() + 100, Ordering::Relaxed);
        allowed(judged(&http, ann()).await);
        assert_eq!(http.counts().requests, 2);

        let bob = || Login { username: Some("bob".into()), ..ann() };
        for retired in [u64::MAX, env::wall_ms() - 60_000] {
            retired_ms.store(retired, Ordering::Relaxed);
            allowed(judged(&http, bob()).await);
        }
        assert_eq!(http.counts().requests, 4, "nor is one from before the name was declared again");
    }
}
