//! The address guard, TLS, SASL and ACLs.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use rookery_connectors::Outcome;
use serde_json::json;
use test_servers::Kafka;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Node, deliver_all, eventually, item, items, outcomes, payloads, read, read_fails, unavailable};

const GUARD: &str = "is a local address: to allow it, add it to flows.allowed_networks";

/// Sessions of the listener SASL are short, so that changed credentials matter without a restart.
const PROPERTIES: &str = r#"
listeners=PLAINTEXT://{client},CONTROLLER://{controller},SASL://127.0.0.1:{0},TLS://127.0.0.1:{1},ASTRAY://127.0.0.1:{2}
advertised.listeners=PLAINTEXT://{client},SASL://127.0.0.1:{0},TLS://127.0.0.1:{1},ASTRAY://127.0.0.2:{3}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT,TLS:SSL,ASTRAY:PLAINTEXT
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER
listener.name.sasl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_plain="pa ss";
listener.name.sasl.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.sasl.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
connections.max.reauth.ms=3000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
allow.everyone.if.no.acl.found=true
ssl.client.auth=required
ssl.keystore.type=PEM
ssl.truststore.type=PEM
"#;

type Identity = CertifiedKey<KeyPair>;

fn identity(name: &str) -> Identity {
    generate_simple_self_signed([name.to_owned()]).expect("a certificate")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_guarded_and_authenticated() {
    let (server, client) = (identity("127.0.0.1"), identity("node"));
    let pems = [
        ("keystore.key", server.signing_key.serialize_pem()),
        ("keystore.certificate.chain", server.cert.pem()),
        ("truststore.certificates", client.cert.pem()),
    ];
    let pems = pems.map(|(name, pem)| format!("ssl.{name}={}\n", pem.replace('\n', " "))).concat();
    let Some(kafka) = Kafka::start_with(&format!("{PROPERTIES}{pems}")) else { return };
    kafka.create_topic("rows", 1);
    tokio::join!(
        advertised_addresses_are_guarded(&kafka),
        certificates_are_verified_and_reloaded(&kafka, &server, &client),
        a_new_password_is_picked_up(&kafka),
        revoked_permissions_are_reported(&kafka),
        a_token_is_read_again(&kafka),
        tokens_come_from_the_token_endpoint(&kafka),
    );
}

#[tokio::test]
async fn bootstrap_servers_and_token_endpoints_are_guarded() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let node = Node { allowed: "127.0.0.2/32", ..Node::new() };
    node.set_secret("client", "s3cret");
    let (url, token_url) = (format!("kafka://{address}"), format!("http://{address}/token"));
    let oauth = [("sasl", "oauthbearer"), ("token_url", &token_url)];
    let mut with_oauth = node.action(&format!("kafka://id:${{secret.client}}@{address}"), &oauth);
    let (mut action, mut source, rows) =
        (node.action(&url, &[]), node.source(&url, "rows", &[]), items(0..1));
    tokio::join!(
        unavailable(&mut *action, &rows, GUARD),
        unavailable(&mut *with_oauth, &rows, GUARD),
        read_fails(&mut *source, GUARD),
    );
    assert_no_connection(&listener);
}

/// librdkafka's threads outlive `main`, and call OpenSSL even without TLS.
#[tokio::test]
#[expect(unsafe_code, reason = "only an atexit handler can observe the process after `main`")]
async fn openssl_stays_usable_during_exit() {
    extern "C" fn check() {
        // SAFETY: it accepts null settings, and fails cleanly after `OPENSSL_cleanup`.
        if unsafe { openssl_sys::OPENSSL_init_ssl(0, std::ptr::null()) } != 1 {
            std::process::abort();
        }
    }
    // SAFETY: `check` does not unwind. Handlers run in reverse order, so it runs after one that OpenSSL registers.
    assert_eq!(unsafe { libc::atexit(check) }, 0);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let node = Node { allowed: "127.0.0.2/32", ..Node::new() };
    let url = format!("kafka://{}", listener.local_addr().expect("an address"));
    unavailable(&mut *node.action(&url, &[]), &items(0..1), GUARD).await;
}

#[track_caller]
fn assert_no_connection(listener: &TcpListener) {
    listener.set_nonblocking(true).expect("a socket");
    assert_eq!(listener.accept().map(drop).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}

async fn advertised_addresses_are_guarded(kafka: &Kafka) {
    let advertised = TcpListener::bind(("127.0.0.2", kafka.spare[3].port())).expect("the port");
    let (node, url) = (Node::new(), format!("kafka://{}", kafka.spare[2]));
    let reason = format!("127.0.0.2 {GUARD}");
    let mut action = node.action(&url, &[("topic", "rows")]);
    eventually(async || {
        action.check().await.err().filter(|why| why.contains(&reason)).ok_or("no refusal".to_owned())
    })
    .await;
    unavailable(&mut *action, &items(0..1), &reason).await;
    read_fails(&mut *node.source(&url, "rows", &[]), &reason).await;
    assert_no_connection(&advertised);
}

async fn certificates_are_verified_and_reloaded(kafka: &Kafka, server: &Identity, client: &Identity) {
    let node = Node::new();
    node.set_secret("ca", &identity("127.0.0.1").cert.pem());
    node.set_secret("cert", &client.cert.pem());
    node.set_secret("key", &client.signing_key.serialize_pem());
    let options =
        [("ca", "ca"), ("cert", "cert"), ("key", "key"), ("timeout_ms", "4000"), ("start", "earliest")];
    let url = format!("kafkas://{}", kafka.spare[1]);
    let mut action = node.action(&format!("{url}/tls"), &options[..4]);
    let mut source = node.source(&url, "tls", &options);
    let rows = items(0..1);
    let refused = "certificate verify failed";
    tokio::join!(unavailable(&mut *action, &rows, refused), read_fails(&mut *source, refused));
    node.set_secret("ca", &server.cert.pem());
    deliver_all(&mut *action, items(0..1)).await;
    assert_eq!(read(&mut *source, 1).await[0].key, "client-0");

    let mut other_name = node.action(&format!("kafkas://localhost:{}", kafka.spare[1].port()), &options[..4]);
    let mut machine_authorities = node.action(&url, &options[1..4]);
    tokio::join!(
        unavailable(&mut *other_name, &rows, refused),
        unavailable(&mut *machine_authorities, &rows, refused)
    );
}

async fn a_new_password_is_picked_up(kafka: &Kafka) {
    let node = Node::new();
    let set_password =
        |password| kafka.run(&json!({"do": "set_password", "user": "flow", "password": password}));
    set_password("old password");
    node.set_secret("k", "old password");
    kafka.create_topic("scram", 1);
    let url = format!("kafka://flow:${{secret.k}}@{}", kafka.spare[0]);
    let mut action = node.action(&format!("{url}/scram"), &[("sasl", "scram-sha-256"), ("value", "${n}")]);
    let mut source = node.source(&url, "scram", &[("sasl", "scram-sha-256"), ("start", "earliest")]);
    deliver_all(&mut *action, items(0..1)).await;
    assert_eq!(payloads(&read(&mut *source, 1).await), ["0"]);

    set_password("new password");
    read_fails(&mut *source, "invalid credentials").await;
    let error = action.check().await.expect_err("refused");
    assert!(!error.contains("old password"), "{error}");
    // The lane's session is older than the source's, but may have been renewed since.
    let mut number = 0;
    eventually(async || {
        number += 1;
        action.deliver(&[item(number, "x")]).await.outage.map(drop).ok_or("still logged in".to_owned())
    })
    .await;
    unavailable(&mut *action, &[item(number, "x")], "invalid credentials").await;
    node.set_secret("k", "new password");
    deliver_all(&mut *action, vec![item(number, "x")]).await;
    let expected: Vec<_> = (1..=number).map(|number| number.to_string()).collect();
    assert_eq!(payloads(&read(&mut *source, number).await), expected);
    assert_eq!(kafka.count("scram"), number + 1);
}

async fn revoked_permissions_are_reported(kafka: &Kafka) {
    let node = Node::new();
    node.set_secret("k", "pa ss");
    let deny =
        |deny: &[&str]| kafka.run(&json!({"do": "set_acl", "topic": "acl", "user": "plain", "deny": deny}));
    kafka.create_topic("acl", 1);
    let url = format!("kafka://plain:${{secret.k}}@{}", kafka.spare[0]);
    let mut action = node.action(&url, &[("topic", "${text}"), ("value", "${n}")]);
    let mut source = node.source(&url, "acl", &[("start", "earliest")]);
    deliver_all(&mut *action, vec![item(0, "acl")]).await;
    assert_eq!(payloads(&read(&mut *source, 1).await), ["0"]);
    for (number, operations) in [(1, &["read", "write"][..]), (2, &["all"])] {
        deny(operations);
        read_fails(&mut *source, "not authorized for topic acl").await;
        let found = outcomes(&mut *action, &[item(number, "acl"), item(10 + number, "rows")]).await;
        let [Outcome::Failed(why), Outcome::Delivered] = &found[..] else { panic!("{found:?}") };
        assert!(why.contains("not authorized for topic acl"), "{why}");
        source.next(1).await.expect_err("the error stands");
        deny(&[]);
        deliver_all(&mut *action, vec![item(number, "acl")]).await;
        assert_eq!(payloads(&read(&mut *source, 1).await), [number.to_string()]);
    }
}

/// A token for Kafka's default validator, which takes unsigned ones.
fn jwt(lifetime_s: i64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs().cast_signed();
    let claims = json!({"sub": "flow", "iat": now - 100, "exp": now + lifetime_s});
    format!("{}.{}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#), URL_SAFE_NO_PAD.encode(claims.to_string()))
}

async fn a_token_is_read_again(kafka: &Kafka) {
    let node = Node::new();
    node.set_secret("token", &jwt(-10));
    let options = [("sasl", "oauthbearer"), ("token", "${secret.token}"), ("extension.logicalCluster", "a")];
    let mut action = node.action(&format!("kafka://{}/rows", kafka.spare[0]), &options);
    unavailable(&mut *action, &items(0..1), "invalid_token").await;
    node.set_secret("token", &jwt(3600));
    deliver_all(&mut *action, items(0..1)).await;
}

async fn tokens_come_from_the_token_endpoint(kafka: &Kafka) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let token_url = format!("http://{}/token", listener.local_addr().expect("an address"));
    let issued = Arc::new(AtomicUsize::new(0));
    tokio::spawn(issue_tokens(listener, Arc::clone(&issued)));
    let node = Node::new();
    node.set_secret("client", "wrong");
    let options = [("sasl", "oauthbearer"), ("token_url", &token_url), ("scope", "kafka write")];
    let mut action = node.action(&format!("kafka://id:${{secret.client}}@{}/rows", kafka.spare[0]), &options);
    unavailable(&mut *action, &items(0..1), "invalid_client").await;
    node.set_secret("client", "a:b");
    deliver_all(&mut *action, items(0..1)).await;
    // Tokens are renewed while the lane is idle.
    eventually(async || (issued.load(Ordering::Relaxed) >= 3).then_some(()).ok_or("no refresh".to_owned()))
        .await;
    deliver_all(&mut *action, items(1..2)).await;
}

async fn issue_tokens(listener: tokio::net::TcpListener, issued: Arc<AtomicUsize>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\ngrant_type=client_credentials&scope=kafka+write") {
            let Ok(byte) = stream.read_u8().await else { break };
            request.push(byte);
        }
        let (status, body) = if String::from_utf8_lossy(&request).contains(&STANDARD.encode("id:a%3Ab")) {
            issued.fetch_add(1, Ordering::Relaxed);
            (200, json!({"access_token": jwt(5), "expires_in": 4}).to_string())
        } else {
            (401, json!({"error": "invalid_client"}).to_string())
        };
        let response = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let _ = stream.write_all(response.as_bytes()).await;
    }
}
