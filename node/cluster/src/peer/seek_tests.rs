//! Finding nodes by the join secret, also with somebody in the middle.

use std::sync::Arc;

use rookery_proto::consensus as pb;
use rookery_proto::consensus::formation_client::FormationClient;
use rookery_proto::consensus::formation_server::{Formation, FormationServer};
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use util::env;

use super::testing::identity;
use super::*;

fn secret(of: char) -> JoinSecret {
    JoinSecret::new(of.to_string().repeat(JoinSecret::MIN_BYTES).as_bytes()).expect("long enough")
}

fn asked() -> Sought {
    let seeker = Member { node: 9, name: "new".into(), peer_addr: "127.0.0.1:9".into() };
    let capacity = Some(Capacity { backlog_bytes: 1 << 30, memory_bytes: Some(1 << 29) });
    Sought { seeker, seeds: vec!["a:1".into(), "b:1".into()], capacity }
}

/// Serves `routes` over TLS, and returns the address.
async fn serve_at(routes: Routes) -> String {
    let listener = listen("127.0.0.1:0").await.expect("a port");
    let at = listener.local_addr().expect("bound").to_string();
    let incoming = incoming(listener, identity(1, "a:1").keyring);
    env::spawn(async move { serve(routes, incoming, std::future::pending()).await });
    at
}

/// A node with the secret `of`, which expects the request [`asked`] and answers `found`.
async fn node(of: char, found: Found) -> String {
    let receive: Receive = Arc::new(move |sought| {
        assert_eq!(sought, asked());
        Box::pin(std::future::ready(found.clone()))
    });
    serve_at(Routes::new(formation_server(1, secret(of), receive))).await
}

#[tokio::test]
async fn a_node_with_the_secret_gets_an_answer() {
    let token = JoinToken::issue(&identity(1, "a:1"), 1, vec!["a:1".into()]).expect("randomness");
    for found in [Found::Alone, Found::Cluster(token), Found::Refused("is full".into())] {
        let at = node('s', found.clone()).await;
        assert_eq!(seek(&secret('s'), &asked(), &at).await, Ok((1, found)));
    }
}

#[tokio::test]
async fn another_secret_is_refused() {
    let at = node('s', Found::Alone).await;
    assert_eq!(seek(&secret('t'), &asked(), &at).await, Err(SeekError::Refused));
}

#[tokio::test]
async fn a_silent_address_is_distinguished_from_an_unknown_name() {
    let unresolved = seek(&secret('s'), &asked(), "nobody.invalid:1").await;
    assert_eq!(unresolved, Err(SeekError::Unresolved));
    // Nobody listens there any more.
    let at = listen("127.0.0.1:0").await.expect("a port").local_addr().expect("bound");
    let silent = seek(&secret('s'), &asked(), &at.to_string()).await.expect_err("nobody");
    assert!(matches!(&silent, SeekError::Unreachable(why) if why.contains("refused")), "{silent:?}");
}

/// Sits between a seeker and a node, and passes requests on.
struct Middle {
    node: String,
}

#[tonic::async_trait]
impl Formation for Middle {
    async fn seek(&self, request: Request<pb::SeekRequest>) -> Result<Response<pb::SeekResponse>, Status> {
        let endpoint = channel::endpoint(&self.node).expect("an address");
        let config = tls::seeking_config().expect("a configuration");
        let connection = tls::connect(endpoint.uri().clone(), config).await.expect("connects");
        let channel = join::speak_over(endpoint, connection).await.expect("speaks");
        FormationClient::new(channel).seek(request.into_inner()).await
    }
}

/// Answers without having the secret.
struct Liar;

#[tonic::async_trait]
impl Formation for Liar {
    async fn seek(&self, _: Request<pb::SeekRequest>) -> Result<Response<pb::SeekResponse>, Status> {
        let answer = Some(pb::seek_response::Answer::Alone(pb::Blank {}));
        Ok(Response::new(pb::SeekResponse { node: 1, answer, proof: vec![0; 32].into() }))
    }
}

#[tokio::test]
async fn somebody_in_the_middle_cannot_use_the_proofs() {
    let node = node('s', Found::Alone).await;
    let at = serve_at(Routes::new(FormationServer::new(Middle { node }))).await;
    assert_eq!(seek(&secret('s'), &asked(), &at).await, Err(SeekError::Refused));
    let at = serve_at(Routes::new(FormationServer::new(Liar))).await;
    assert_eq!(seek(&secret('s'), &asked(), &at).await, Err(SeekError::Unproven));
}
