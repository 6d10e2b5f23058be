//! A credential changes between its check and the commit of what it has authorized.

use auth::{
    Access, CacheContext, Chain, GeneratedPassword, PasswordCache, Passwords, Role, SecretHash, User,
};
use mqtt::Message;
use state::{ApiCredential, Change, Unchanged};

use super::*;
use crate::{ChangeFailed, inherit_credential, with_credential};

/// Two nodes that check passwords.
async fn start() -> Bench {
    let mut bench = Bench::patient_without_network(2, 600_000).await;
    for node in [A, B] {
        let cache = Arc::new(PasswordCache::new(&CacheContext::new(b"cluster", || {})));
        let passwords = Passwords::new(bench.broker(node).acl.clone(), 0, cache).expect("threads");
        bench.set_access(node, Access::new(true).with_authenticators(Chain::new(vec![Box::new(passwords)])));
    }
    bench
}

/// Proposes a new password for `ann` on A.
fn rotate(bench: &Bench) -> GeneratedPassword {
    let password = GeneratedPassword::random().expect("randomness");
    let user = User { password: Some(password.hash()), scram: None };
    bench.propose(A, Command::Settings(Change::SetUser { name: "ann".into(), user }));
    password
}

/// A client of B whose CONNECT has gone as far as it can.
fn dial(bench: &Bench, password: &GeneratedPassword) -> Client {
    let (username, password) = (Some("ann"), Some(password.expose().as_bytes()));
    let mut client =
        bench.dial(B, &Connect { client_id: "c", username, password, ..Connect::new(Version::V5) });
    assert_eq!(client.take(), [""; 0]);
    client
}

#[tokio::test]
async fn a_password_change_that_overtakes_a_claim_refuses_it() {
    let mut bench = start().await;
    let old = rotate(&bench);
    bench.settle().await;
    let mut client = dial(&bench, &old);
    rotate(&bench);
    bench.commit(A);
    bench.settle().await;
    assert_eq!(client.take(), ["CONNACK 87"]);
}

#[tokio::test]
async fn a_password_change_refuses_a_claim_that_waits_for_the_lease() {
    let mut bench = start().await;
    let old = rotate(&bench);
    bench.settle().await;
    let mut client = dial(&bench, &old);
    bench.node(B).lease.lapse();
    bench.settle().await;
    rotate(&bench);
    bench.settle().await;
    bench.node(B).lease.grant();
    bench.broker(B).check_lease();
    assert_eq!(client.take(), ["CONNACK 87"]);
}

#[tokio::test]
async fn a_stale_node_does_not_refuse_the_new_password() {
    let mut bench = start().await;
    rotate(&bench);
    bench.settle().await;
    bench.node(B).lease.lapse();
    bench.node_mut(B).paused = true;
    let new = rotate(&bench);
    bench.settle().await;
    let mut client = dial(&bench, &new);
    bench.node_mut(B).paused = false;
    bench.settle().await;
    bench.node(B).lease.grant();
    bench.broker(B).check_lease();
    client.take();
    bench.broker(B).check_lease();
    bench.settle().await;
    assert_eq!(client.take(), ["CONNACK 00"]);
}

#[tokio::test]
async fn a_revocation_that_overtakes_the_changes_of_a_request_voids_them() {
    let mut bench = Bench::without_network(2).await;
    let hash = SecretHash::of(b"secret");
    let key = ApiCredential::Key { name: "ci".into(), revision: hash.revision() };
    let add = Change::AddApiKey {
        name: "ci".into(),
        role: Role::Admin,
        hash,
        for_ms: None,
        scope: None,
        tenant: None,
    };
    bench.outcome(A, Command::Settings(add.clone())).await;
    let broker = bench.broker(B).clone();
    let request = tokio::spawn(with_credential(Some(key), async move {
        let message = Message {
            content: mqtt::Content::new("t", b"x", &[], ""),
            qos: Q1,
            retain: true,
            expires_at_ms: 0,
        };
        let published = broker.publisher.publish_as_operator(Arc::new(message));
        let changed = tokio::spawn(inherit_credential(async move { broker.node.change_settings(add).await }));
        (published.await.map(|published| published.reason), changed.await.expect("no panic"))
    }));
    eventually(|| bench.waiting(B).len() == 2).await;
    bench.propose(A, Command::Settings(Change::RemoveApiKey { name: "ci".into() }));
    bench.commit(A);
    bench.settle().await;
    let revoked = Err(ChangeFailed::Unchanged(Unchanged::Revoked));
    assert_eq!(request.await.expect("no panic"), (Ok(ReasonCode::NotAuthorized), revoked));
    assert_eq!(bench.broker(A).state().settings().api_key_count(), 0);
}
