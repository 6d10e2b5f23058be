//! Keys that change.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::*;
use crate::testing::{Server, begin, json as answer};

const HOUR: Duration = Duration::from_secs(3600);
const PROMPT: RefreshTimes =
    RefreshTimes { every: HOUR, cooldown: Duration::ZERO, patience: Duration::from_secs(60) };

/// As of `auth.jwt`, with other refresh times.
fn open_at(server: &Server, pace: RefreshTimes) -> Jwt {
    let config = JwtConfig { jwks_url: Some(server.url("/jwks")), ..JwtConfig::default() };
    let (Keys::Fetched(source, known), rules) = prepare(&config).expect("good") else { panic!("fetched") };
    let runtime = Handle::current();
    let keys = Keyring::fetched(source, known.into(), pace, &runtime);
    let shared = Arc::new(Shared { rules, keys, signatures: ConcurrencyLimit::new(1, WAITING_MAX) });
    Jwt { jwks_url: config.jwks_url, shared, runtime }
}

/// Serves the current content of `document`.
async fn serve(document: &Arc<Mutex<String>>) -> Server {
    let document = document.clone();
    Server::start(move |_, _, _| std::future::ready(answer(200, document.lock().clone()))).await
}

#[tokio::test]
async fn an_unknown_key_causes_a_refresh() {
    let (old, new) = (Signer::p256(), Signer::ed());
    let document = Arc::new(Mutex::new(signer::jwks(&[old.jwk("old")])));
    let server = serve(&document).await;
    let jwt = open_at(&server, PROMPT);
    let (by_old, by_new) = (
        old.token_by("old", Algorithm::ES256, &claims_of("ann")),
        new.token_by("new", Algorithm::EdDSA, &claims_of("bob")),
    );
    // A log-in waits for the first fetch.
    let Basis::Key(old_key) = allowed(shown(&jwt, &by_old).await).basis else { panic!("no key") };
    assert!(jwt.has_key(old_key));
    assert_eq!(denied(shown(&jwt, &by_new).await), (BAD, UNKNOWN_KEY.what));
    *document.lock() = signer::jwks(&[new.jwk("new")]);
    let before = server.requests();
    assert_eq!(&*allowed(shown(&jwt, &by_old).await).name, "ann", "a known key needs no request");
    assert_eq!(server.requests(), before);
    assert_eq!(&*allowed(shown(&jwt, &by_new).await).name, "bob");
    assert_eq!(denied(shown(&jwt, &by_old).await), (BAD, UNKNOWN_KEY.what), "it is no longer in the JWKS");
    assert!(!jwt.has_key(old_key));
    let broken = serve(&Arc::default()).await;
    let moved = open_at(&broken, PROMPT);
    denied(shown(&moved, &by_old).await);
    assert!(moved.has_key(old_key), "an outage disconnects nobody");
}

/// The old and the new key have the same name, or none.
#[tokio::test]
async fn a_replaced_key_is_fetched_whatever_its_name() {
    let (old, new) = (Signer::p256(), Signer::p256());
    let nameless = |signer: &Signer| {
        let mut jwk = signer.jwk("k");
        jwk.as_object_mut().expect("an object").remove("kid");
        jwk
    };
    for (name, of_old, of_new) in [
        ("nameless", nameless(&old), nameless(&new)),
        ("named the same", old.jwk("k"), new.jwk("k")),
        ("one of several", json!([nameless(&old), nameless(&old)]), nameless(&new)),
    ] {
        let document = |keys: &Value| match keys {
            Value::Array(keys) => signer::jwks(keys),
            key => signer::jwks(std::slice::from_ref(key)),
        };
        let served = Arc::new(Mutex::new(document(&of_old)));
        let server = serve(&served).await;
        let jwt = open_at(&server, PROMPT);
        server.came(1).await;
        let by_new = new.token(Algorithm::ES256, &claims_of("bob"));
        denied(shown(&jwt, &by_new).await);
        *served.lock() = document(&of_new);
        assert_eq!(&*allowed(shown(&jwt, &by_new).await).name, "bob", "{name}");
        let forged = Signer::p256().token(Algorithm::ES256, &claims_of("eve"));
        assert_eq!(denied(shown(&jwt, &forged).await), (BAD, SIGNATURE.what), "{name}");
    }
}

#[tokio::test]
async fn unknown_keys_cause_one_request_per_cooldown() {
    let key = Signer::p256();
    let server = serve(&Arc::new(Mutex::new(signer::jwks(&[key.jwk("k")])))).await;
    let jwt = open_at(&server, RefreshTimes { cooldown: HOUR, ..PROMPT });
    allowed(shown(&jwt, &key.token_by("k", Algorithm::ES256, &claims_of("ann"))).await);
    for n in 0..100 {
        let token = key.token_by(&n.to_string(), Algorithm::ES256, &claims_of("ann"));
        assert_eq!(denied(shown(&jwt, &token).await), (BAD, UNKNOWN_KEY.what));
        let forged = Signer::p256().token_by("k", Algorithm::ES256, &claims_of("ann"));
        assert_eq!(denied(shown(&jwt, &forged).await), (BAD, SIGNATURE.what));
    }
    assert_eq!(server.requests(), 1);
    assert_eq!(jwt.refreshes(), (1, 0));
}

#[tokio::test]
async fn log_ins_share_a_refresh() {
    let key = Signer::p256();
    let document = signer::jwks(&[key.jwk("k")]);
    let go = Arc::new(Semaphore::new(0));
    let gate = go.clone();
    let server = Server::start(move |_, _, _| {
        let (gate, document) = (gate.clone(), document.clone());
        async move {
            gate.acquire().await.expect("open").forget();
            answer(200, document)
        }
    })
    .await;
    let jwt = open_at(&server, RefreshTimes { cooldown: HOUR, ..PROMPT });
    let waiting: Vec<_> = (0..100)
        .map(|n| {
            let kid = if n % 2 == 0 { "k" } else { "other" };
            begin(&jwt, login("c", "u", &key.token_by(kid, Algorithm::ES256, &claims_of("ann"))))
        })
        .collect();
    server.came(1).await;
    go.add_permits(100);
    for (n, verdict) in waiting.into_iter().enumerate() {
        let verdict = verdict.await.expect("a verdict");
        if n % 2 == 0 {
            allowed(verdict);
        } else {
            assert_eq!(denied(verdict), (BAD, UNKNOWN_KEY.what));
        }
    }
    assert_eq!(server.requests(), 1);
}

// In real time, a busy machine reaches the timeouts of the fetch and of the signature queue, which change the verdicts.
#[tokio::test(start_paused = true)]
async fn log_ins_that_wait_for_keys_are_bounded() {
    let server = Server::start(|_, _, _| std::future::pending()).await;
    let jwt = open_at(&server, RefreshTimes { patience: Duration::from_millis(50), ..PROMPT });
    let token = Signer::p256().token_by("k", Algorithm::ES256, &claims_of("ann"));
    let waiting: Vec<_> = (0..10_000).map(|_| begin(&jwt, login("c", "u", &token))).collect();
    let mut busy = 0;
    for verdict in waiting {
        let (reason, _) = denied(verdict.await.expect("a verdict"));
        busy += usize::from(reason == ReasonCode::ServerBusy);
        assert!(reason == ReasonCode::ServerBusy || reason == BAD, "{reason:?}");
    }
    assert_eq!(busy, 10_000 - keyring::WAITING_MAX, "those beyond the limit are refused at once");
    assert!(server.requests() <= 1);
}

#[tokio::test]
async fn keys_stay_when_their_server_is_gone() {
    let (key, new) = (Signer::p256(), Signer::p256());
    let up = Arc::new(AtomicBool::new(true));
    let (serving, document) = (up.clone(), signer::jwks(&[key.jwk("k")]));
    let server = Server::start(move |number, _, _| {
        let broken = ["", "nonsense", "{\"keys\":7}"][number % 3];
        let up = serving.load(Ordering::SeqCst);
        std::future::ready(match number % 2 {
            _ if up => answer(200, &document),
            0 => answer(500, &document),
            _ => answer(200, broken),
        })
    })
    .await;
    let jwt = open_at(&server, PROMPT);
    let good = key.token_by("k", Algorithm::ES256, &claims_of("ann"));
    let unknown = new.token_by("new", Algorithm::ES256, &claims_of("ann"));
    allowed(shown(&jwt, &good).await);
    up.store(false, Ordering::SeqCst);
    for _ in 0..6 {
        // It may be a new key, and the server cannot tell.
        assert_eq!(denied(shown(&jwt, &unknown).await), (ReasonCode::ServerUnavailable, NO_KEYS.what));
        allowed(shown(&jwt, &good).await);
    }
    assert!(jwt.refreshes().1 >= 6);
    up.store(true, Ordering::SeqCst);
    assert_eq!(denied(shown(&jwt, &unknown).await), (BAD, UNKNOWN_KEY.what));
}

#[tokio::test]
async fn a_server_that_was_never_there() {
    let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://127.0.0.1:{}/", closed.local_addr().expect("bound").port());
    drop(closed);
    let config = JwtConfig { jwks_url: Some(url.parse().expect("a URL")), ..JwtConfig::default() };
    let jwt = open(&config);
    let token = Signer::p256().token_by("k", Algorithm::ES256, &claims_of("ann"));
    assert_eq!(denied(shown(&jwt, &token).await), (ReasonCode::ServerUnavailable, NO_KEYS.what));
}

#[tokio::test]
async fn a_jwks_that_is_too_large_is_refused() {
    let huge = "x".repeat(10 << 20);
    let server = Server::start(move |_, _, _| std::future::ready(answer(200, &huge))).await;
    let jwt = open_at(&server, PROMPT);
    let token = Signer::p256().token_by("k", Algorithm::ES256, &claims_of("ann"));
    assert_eq!(denied(shown(&jwt, &token).await), (ReasonCode::ServerUnavailable, NO_KEYS.what));
}

#[tokio::test]
async fn keys_are_refreshed_at_intervals() {
    let server = serve(&Arc::new(Mutex::new(signer::jwks(&[])))).await;
    let jwt = open_at(&server, RefreshTimes { every: Duration::from_millis(1), cooldown: HOUR, ..PROMPT });
    server.came(3).await;
    drop(jwt);
}

#[tokio::test]
async fn a_jwks_file_is_read_again() {
    let (old, new) = (Signer::p256(), Signer::p256());
    let (_dir, path) = file(signer::jwks(&[old.jwk("old")]));
    let config = JwtConfig { jwks_file: Some(path.clone()), ..JwtConfig::default() };
    let (Keys::Fetched(source, known), rules) = prepare(&config).expect("good") else { panic!("fetched") };
    let runtime = Handle::current();
    let keys = Keyring::fetched(source, known.into(), PROMPT, &runtime);
    let shared = Arc::new(Shared { rules, keys, signatures: ConcurrencyLimit::new(1, 10) });
    let jwt = Jwt { jwks_url: None, shared, runtime };
    let by_new = new.token_by("new", Algorithm::ES256, &claims_of("ann"));
    assert_eq!(denied(shown(&jwt, &by_new).await), (BAD, UNKNOWN_KEY.what));
    allowed(shown(&jwt, &old.token_by("old", Algorithm::ES256, &claims_of("ann"))).await);
    std::fs::write(&path, signer::jwks(&[new.jwk("new")])).expect("written");
    allowed(shown(&jwt, &by_new).await);
}

#[tokio::test]
async fn a_reopened_authenticator_keeps_the_known_keys() {
    let signer = Signer::p256();
    let document = Arc::new(Mutex::new(signer::jwks(&[signer.jwk("a")])));
    let server = serve(&document).await;
    let before = open_at(&server, PROMPT);
    let token = signer.token_by("a", Algorithm::ES256, &claims_of("ann"));
    allowed(shown(&before, &token).await);
    *document.lock() = "no keys".to_owned();
    let config = JwtConfig { jwks_url: Some(server.url("/jwks")), leeway_s: 1, ..JwtConfig::default() };
    let after = Jwt::open(&config, &[], &Handle::current(), Some(&before)).expect("it opens");
    allowed(shown(&after, &token).await);
}
