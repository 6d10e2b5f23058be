//! Finding a cluster, or the other nodes to form one with, by the join secret. Both sides prove that they have the
//! secret without sending it. The proof is valid for one connection only, so somebody in the middle, who has two
//! connections, cannot use it.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use futures::future::BoxFuture;
use rookery_proto::consensus as pb;
use rookery_proto::consensus::formation_client::FormationClient;
use rookery_proto::consensus::formation_server::{Formation, FormationServer};
use rookery_proto::consensus::seek_response::Answer;
use state::NodeId;
use tonic::{Code, Request, Response, Status};
use tracing::warn;
use util::rate_limit::RateLimit;

use super::channel::endpoint;
use super::connection::Caller;
use super::join::{Capacity, MAX_TEXT, REFUSAL_LOG_INTERVAL_MS, put, put_member, speak_over};
use super::join_secret::JoinSecret;
use super::member::Member;
use super::protocol;
use super::tls::{self, Binding};
use super::token::JoinToken;
use super::unreachable::root_cause;

/// Largest request or answer, bytes: enough for many seeds with long names.
const MAX_MESSAGE: usize = 32 << 10;
/// Time limit for connecting, including the handshake. A member that is still starting does not complete it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A member may have to make room for the joining node first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The answer of a seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// It is not in a cluster either, and has the same seeds.
    Alone,
    /// The seeker may join its cluster with this token.
    Cluster(JoinToken),
    /// The seeker can neither join its cluster nor form one with it now; the reason.
    Refused(String),
}

/// A request from a node that seeks a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sought {
    pub seeker: Member,
    /// The nodes that may found the cluster, as configured on the seeker: HOST:PORT, in order.
    pub seeds: Vec<String>,
    /// The seeker's capacity. Older releases do not send it.
    pub capacity: Option<Capacity>,
}

/// Answers nodes that have the join secret.
pub type Receive = Arc<dyn Fn(Sought) -> BoxFuture<'static, Found> + Send + Sync>;

/// Why a seed has not answered. Each message completes a sentence that begins with the seed's address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeekError {
    #[error("does not resolve")]
    Unresolved,
    #[error("is unreachable ({0})")]
    Unreachable(String),
    #[error("rejected this node's join secret: it must be the same on all nodes")]
    Refused,
    #[error("failed to prove that it has the join secret: it must be the same on all nodes")]
    Unproven,
    #[error(
        "has no join secret: cluster.join_secret_file is not set there, or its version does not support it"
    )]
    Unable,
}

/// Asks the node at `seed` (HOST:PORT, resolved each time). Returns its id and its answer. Call this on the runtime
/// that has to run the connections.
///
/// # Errors
/// See [`SeekError`].
pub async fn seek(secret: &JoinSecret, asked: &Sought, seed: &str) -> Result<(NodeId, Found), SeekError> {
    let unreachable = |e: &dyn std::fmt::Display| SeekError::Unreachable(e.to_string());
    let connecting = async {
        let resolved = tokio::net::lookup_host(seed).await.map(|mut found| found.next());
        if !matches!(resolved, Ok(Some(_))) {
            return Err(SeekError::Unresolved);
        }
        let endpoint = endpoint(seed).map_err(|e| unreachable(&e))?;
        let config = tls::seeking_config().map_err(|e| unreachable(&e))?;
        let connection =
            tls::connect(endpoint.uri().clone(), config).await.map_err(|e| unreachable(&root_cause(&e)))?;
        let binding = Binding::of(connection.get_ref().1).map_err(|e| unreachable(&e))?;
        let channel = speak_over(endpoint, connection).await.map_err(|e| unreachable(&e))?;
        Ok((binding, channel))
    };
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
    let (binding, channel) = connected.map_err(|_| unreachable(&"timed out"))??;
    let mut request = pb::SeekRequest {
        wire: protocol::WIRE_VERSION,
        group: protocol::GROUP,
        seeker: Some(asked.seeker.clone().into()),
        seeds: asked.seeds.clone(),
        proof: bytes::Bytes::new(),
        capacity_bytes: asked.capacity.map(|capacity| capacity.backlog_bytes),
        memory_bytes: asked.capacity.and_then(|capacity| capacity.memory_bytes),
    };
    request.proof = hmac::sign(secret.key(), &request_bytes(&binding, &request)).as_ref().to_vec().into();
    let mut client = FormationClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.seek(request.clone())).await;
    let answer = match answer.map_err(|_| unreachable(&"timed out"))? {
        Ok(answer) => answer.into_inner(),
        // The rest of the answer is not authenticated, so it is not logged.
        Err(status) => {
            return Err(match status.code() {
                Code::PermissionDenied => SeekError::Refused,
                Code::Unimplemented => SeekError::Unable,
                code => unreachable(&code),
            });
        }
    };
    let proved = hmac::verify(secret.key(), &answer_bytes(&binding, &request, &answer), &answer.proof);
    proved.map_err(|_| SeekError::Unproven)?;
    let found = match answer.answer {
        Some(Answer::Alone(_)) => Found::Alone,
        Some(Answer::Token(token)) => Found::Cluster(token.parse().map_err(|e| unreachable(&e))?),
        Some(Answer::Refused(why)) => Found::Refused(why),
        None => Found::Refused("sent a response that this version cannot parse".to_owned()),
    };
    Ok((answer.node, found))
}

/// The service of the node `me` for nodes without a certificate. Mount it without [`super::Verifier`].
pub fn formation_server(me: NodeId, secret: JoinSecret, receive: Receive) -> FormationServer<SeekService> {
    let service = SeekService { me, secret, receive, log: RateLimit::new(REFUSAL_LOG_INTERVAL_MS) };
    FormationServer::new(service).max_decoding_message_size(MAX_MESSAGE)
}

pub struct SeekService {
    me: NodeId,
    secret: JoinSecret,
    receive: Receive,
    log: RateLimit,
}

impl SeekService {
    fn check(&self, binding: &Binding, request: &pb::SeekRequest) -> Result<Sought, Status> {
        protocol::check(request.wire, request.group)?;
        // A comparison in constant time.
        hmac::verify(self.secret.key(), &request_bytes(binding, request), &request.proof)
            .map_err(|_| Status::permission_denied("join secret mismatch"))?;
        let seeker = request.seeker.clone().map(Member::from);
        let seeker = seeker.filter(|seeker| {
            let is_short = |text: &str| !text.is_empty() && text.len() <= MAX_TEXT;
            seeker.node != 0 && is_short(&seeker.name) && is_short(&seeker.peer_addr)
        });
        let seeker =
            seeker.ok_or_else(|| Status::invalid_argument("the discovery request has no node identity"))?;
        let capacity = Capacity::from_wire(request.capacity_bytes, request.memory_bytes);
        Ok(Sought { seeker, seeds: request.seeds.clone(), capacity })
    }
}

#[tonic::async_trait]
impl Formation for SeekService {
    async fn seek(&self, request: Request<pb::SeekRequest>) -> Result<Response<pb::SeekResponse>, Status> {
        let from = Caller::shown(&request);
        let binding = Caller::of(&request).map(|caller| caller.binding);
        let binding = binding.ok_or_else(|| Status::unavailable("an encrypted connection is required"))?;
        let request = request.into_inner();
        let sought = self.check(&binding, &request).inspect_err(|status| {
            if let Some(suppressed) = self.log.permit() {
                warn!(%from, suppressed, "rejected a cluster discovery request: {}", status.message());
            }
        })?;
        let answer = match (self.receive)(sought).await {
            Found::Alone => Answer::Alone(pb::Blank {}),
            Found::Cluster(token) => Answer::Token(token.to_string()),
            Found::Refused(why) => Answer::Refused(why),
        };
        let mut answer = pb::SeekResponse { node: self.me, answer: Some(answer), proof: bytes::Bytes::new() };
        let proof = hmac::sign(self.secret.key(), &answer_bytes(&binding, &request, &answer));
        answer.proof = proof.as_ref().to_vec().into();
        Ok(Response::new(answer))
    }
}

/// The bytes that the seeker's HMAC covers.
fn request_bytes(binding: &Binding, request: &pb::SeekRequest) -> Vec<u8> {
    let mut bytes = b"rookery seek request\x01".to_vec();
    put(&mut bytes, binding.bytes());
    if let Some(seeker) = &request.seeker {
        put_member(&mut bytes, seeker);
    }
    for seed in &request.seeds {
        put(&mut bytes, seed.as_bytes());
    }
    bytes
}

/// The bytes that the HMAC of the answer covers.
fn answer_bytes(binding: &Binding, request: &pb::SeekRequest, answer: &pb::SeekResponse) -> Vec<u8> {
    let mut bytes = b"rookery seek answer\x01".to_vec();
    put(&mut bytes, binding.bytes());
    put(&mut bytes, &request.proof);
    put(&mut bytes, &answer.node.to_be_bytes());
    let (kind, text) = match &answer.answer {
        None => (0, ""),
        Some(Answer::Alone(_)) => (1, ""),
        Some(Answer::Token(token)) => (2, token.as_str()),
        Some(Answer::Refused(why)) => (3, why.as_str()),
    };
    put(&mut bytes, &[kind]);
    put(&mut bytes, text.as_bytes());
    bytes
}
