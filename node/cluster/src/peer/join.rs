//! Joining a cluster with a token. The joining node recognises a member by the CA's fingerprint in the token. It proves
//! that it has the token's key without sending it, and receives the authority, encrypted with a key derived from it.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rookery_proto::consensus as pb;
use rookery_proto::consensus::membership_client::MembershipClient;
use rookery_proto::consensus::membership_server::{Membership, MembershipServer};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};
use tracing::{info, warn};
use util::env;
use util::rate_limit::RateLimit;

use super::auth::{ClusterId, Identity, NoRandomness, fill_random};
use super::channel::endpoint;
use super::connection::Caller;
use super::keyring::Grant;
use super::member::Member;
use super::protocol;
use super::tls;
use super::token::{JoinToken, member_key};

const NONCE_LEN: usize = 32;
/// Longest name and address of a joining node, bytes.
pub(super) const MAX_TEXT: usize = 300;
/// Largest request, bytes.
const MAX_REQUEST: usize = 16 << 10;
/// One attempt at one member.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
pub(super) const REFUSAL_LOG_INTERVAL_MS: u64 = 10_000;

/// Adds a joining node to the cluster, and returns the members.
pub type Admit = Arc<dyn Fn(Member) -> BoxFuture<'static, Result<Vec<Member>, NotAdmitted>> + Send + Sync>;

/// What a joining node can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Disk space for stored messages.
    pub backlog_bytes: u64,
    /// The node's memory limit. `None`: it has none, or is of an older release.
    pub memory_bytes: Option<u64>,
}

impl Capacity {
    pub(super) fn from_wire(backlog_bytes: Option<u64>, memory_bytes: Option<u64>) -> Option<Self> {
        Some(Self { backlog_bytes: backlog_bytes?, memory_bytes })
    }
}

/// Checks that a joining node can hold the cluster's state and backlog.
pub type CheckCapacity = Arc<dyn Fn(Capacity) -> BoxFuture<'static, Result<(), NotAdmitted>> + Send + Sync>;

/// Why a joining node with a valid token was not admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotAdmitted {
    /// The cluster could not decide. The joining node may try again, also with another member.
    Unavailable(String),
    /// The joining node cannot become a member as it is.
    Unfit(String),
}

impl From<NotAdmitted> for Status {
    fn from(why: NotAdmitted) -> Self {
        match why {
            NotAdmitted::Unavailable(why) => Self::unavailable(why),
            NotAdmitted::Unfit(why) => Self::failed_precondition(why),
        }
    }
}

/// What a joining node gets.
#[derive(Clone, Debug)]
pub struct Joined {
    pub cluster: ClusterId,
    pub grant: Grant,
    /// All members with their addresses, including the joining node.
    pub members: Vec<Member>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error("the join token has expired; create a new one on a member with `rookery cluster token`")]
    Expired,
    #[error("the cluster rejected this node: {0}")]
    Refused(String),
    /// The token is valid, but the node cannot become a member as it is.
    #[error("the cluster rejected this node: {0}")]
    Unfit(String),
    #[error("no member could be reached: {0}")]
    Unreachable(String),
    #[error(
        "{0} is not a member of the cluster that issued the token, or the cluster's CA has since been \
         rotated: check the address, or create a new token on a member with `rookery cluster token`"
    )]
    NotAMember(String),
    #[error(transparent)]
    NoRandomness(#[from] NoRandomness),
}

/// Asks the members that the token names, one after the other, to admit `me`. May be repeated.
/// Without a `capacity`, none is checked: for a node that has the cluster's data already.
///
/// # Errors
/// See [`JoinError`].
pub async fn join(
    token: &JoinToken,
    me: &Member,
    capacity: Option<Capacity>,
    runtime: &Handle,
) -> Result<Joined, JoinError> {
    if token.expires_s <= env::wall_ms() / 1000 {
        return Err(JoinError::Expired);
    }
    let mut unreachable = Vec::new();
    for seed in &token.seeds {
        match ask(token, me, capacity, runtime, seed).await {
            Err(JoinError::Unreachable(why)) => unreachable.push(format!("{seed}: {why}")),
            result => return result,
        }
    }
    if unreachable.is_empty() {
        unreachable.push("the token contains no addresses".to_owned());
    }
    Err(JoinError::Unreachable(unreachable.join("; ")))
}

async fn ask(
    token: &JoinToken,
    me: &Member,
    capacity: Option<Capacity>,
    runtime: &Handle,
    seed: &str,
) -> Result<Joined, JoinError> {
    let dialled = {
        let (token, seed) = (token.clone(), seed.to_owned());
        env::spawn_on(runtime, async move { dial(&token, &seed).await }).await
    };
    let channel = dialled.map_err(|e| JoinError::Unreachable(e.to_string()))??;
    let key = token.signing_key();
    let mut nonce = [0; NONCE_LEN];
    fill_random(&mut nonce)?;
    let mut request = pb::JoinRequest {
        wire: protocol::WIRE_VERSION,
        group: protocol::GROUP,
        cluster: token.cluster.0.to_vec().into(),
        expires_s: token.expires_s,
        token_id: token.id.to_vec().into(),
        nonce: nonce.to_vec().into(),
        joiner: Some(me.clone().into()),
        proof: bytes::Bytes::new(),
        capacity_bytes: capacity.map(|capacity| capacity.backlog_bytes),
        memory_bytes: capacity.and_then(|capacity| capacity.memory_bytes),
    };
    request.proof = hmac::sign(&key, &request_bytes(&request)).as_ref().to_vec().into();
    let mut client = MembershipClient::new(channel);
    let answer = match tokio::time::timeout(ATTEMPT_TIMEOUT, client.join(request.clone())).await {
        Err(_) => return Err(JoinError::Unreachable("timed out".to_owned())),
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
            return Err(JoinError::Unreachable(status.message().to_owned()));
        }
        Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
            return Err(JoinError::Unfit(status.message().to_owned()));
        }
        Ok(Err(status)) => return Err(JoinError::Refused(status.message().to_owned())),
    };
    let foreign = || JoinError::NotAMember(seed.to_owned());
    hmac::verify(&key, &answer_bytes(&request, &answer), &answer.proof).map_err(|_| foreign())?;
    let mut sealed = answer.sealed_grant.to_vec();
    let grant = sealing_key(&key, &request.nonce, &answer.nonce)
        .and_then(|k| k.open_in_place(zero_nonce(), Aad::from(&request.nonce), &mut sealed).ok())
        .and_then(|opened| Grant::decode(opened))
        .ok_or_else(foreign)?;
    Ok(Joined {
        cluster: token.cluster,
        grant,
        members: answer.members.into_iter().map(Member::from).collect(),
    })
}

/// Connects to a member, which the token identifies.
pub(super) async fn dial(token: &JoinToken, seed: &str) -> Result<Channel, JoinError> {
    let unreachable = |e: &dyn fmt::Display| JoinError::Unreachable(e.to_string());
    let endpoint = endpoint(seed).map_err(|e| unreachable(&e))?;
    let config = tls::joining_config(token.cluster, token.ca).map_err(|e| unreachable(&e))?;
    let connecting = tls::connect(endpoint.uri().clone(), config);
    let connected = tokio::time::timeout(ATTEMPT_TIMEOUT, connecting).await.map_err(|e| unreachable(&e))?;
    let connection = connected.map_err(|error| match tls::rejected(&error) {
        true => JoinError::NotAMember(seed.to_owned()),
        false => unreachable(&error),
    })?;
    speak_over(endpoint, connection).await.map_err(|e| unreachable(&e))
}

/// A gRPC channel over this connection, which is never replaced by another one.
pub(super) async fn speak_over(
    endpoint: Endpoint,
    connection: TlsStream<TcpStream>,
) -> Result<Channel, tonic::transport::Error> {
    let mut once = Some(TokioIo::new(connection));
    let connector = tower::service_fn(move |_| {
        std::future::ready(once.take().ok_or_else(|| io::Error::other("connection closed by peer")))
    });
    endpoint.connect_with_connector(connector).await
}

/// The member's side, mounted without [`super::Verifier`].
pub fn membership_server(
    member: Identity,
    check_capacity: CheckCapacity,
    admit: Admit,
) -> MembershipServer<JoinService> {
    let service = JoinService { member, check_capacity, admit, log: RateLimit::new(REFUSAL_LOG_INTERVAL_MS) };
    MembershipServer::new(service).max_decoding_message_size(MAX_REQUEST)
}

pub struct JoinService {
    member: Identity,
    check_capacity: CheckCapacity,
    admit: Admit,
    log: RateLimit,
}

impl JoinService {
    /// Checks a request. Returns the key of its token, and the joining node.
    fn check(&self, request: &pb::JoinRequest) -> Result<(hmac::Key, Member), Status> {
        protocol::check(request.wire, request.group)?;
        if request.cluster[..] != self.member.cluster.0 {
            return Err(Status::permission_denied(format!(
                "the join token is for another cluster; this node belongs to {}",
                self.member.cluster
            )));
        }
        if self.member.keyring.standing().is_rotating() {
            return Err(Status::unavailable(
                "a CA rotation is in progress; wait for it or complete it with `rookery cluster rotate-ca`, \
                 then retry with a new token",
            ));
        }
        let forged = || Status::permission_denied("the join token is invalid");
        let id = request.token_id[..].try_into().map_err(|_| forged())?;
        let key = member_key(&self.member, &id, request.expires_s);
        // A comparison in constant time.
        hmac::verify(&key, &request_bytes(request), &request.proof).map_err(|_| forged())?;
        if request.expires_s <= env::wall_ms() / 1000 {
            return Err(Status::permission_denied(
                "the join token has expired; create a new one on a member with `rookery cluster token`",
            ));
        }
        let joiner: Member = request.joiner.clone().map(Member::from).unwrap_or_else(|| Member {
            node: 0,
            name: String::new(),
            peer_addr: String::new(),
        });
        if joiner.node == 0
            || joiner.node == self.member.node
            || joiner.peer_addr.is_empty()
            || joiner.peer_addr.len() > MAX_TEXT
            || joiner.name.len() > MAX_TEXT
            || request.nonce.len() != NONCE_LEN
        {
            return Err(Status::invalid_argument("the join request has no node identity or address"));
        }
        Ok((key, joiner))
    }
}

#[tonic::async_trait]
impl Membership for JoinService {
    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        let from = Caller::shown(&request);
        let request = request.into_inner();
        let (key, joiner) = self.check(&request).inspect_err(|status| {
            if let Some(suppressed) = self.log.permit() {
                warn!(%from, suppressed, "rejected a join request: {}", status.message());
            }
        })?;
        if let Some(capacity) = Capacity::from_wire(request.capacity_bytes, request.memory_bytes) {
            (self.check_capacity)(capacity).await?;
        }
        info!("node {:016x} ({}) at {} is joining with a token", joiner.node, joiner.name, joiner.peer_addr);
        let members = (self.admit)(joiner).await?;
        let mut nonce = [0; NONCE_LEN];
        fill_random(&mut nonce).map_err(|e| Status::internal(e.to_string()))?;
        let mut sealed = self.member.keyring.grant().encode();
        sealing_key(&key, &request.nonce, &nonce)
            .and_then(|k| {
                k.seal_in_place_append_tag(zero_nonce(), Aad::from(&request.nonce), &mut sealed).ok()
            })
            .ok_or_else(|| Status::internal("the cluster's keys could not be sealed"))?;
        let mut answer = pb::JoinResponse {
            sealed_grant: sealed.into(),
            nonce: nonce.to_vec().into(),
            members: members.into_iter().map(Into::into).collect(),
            proof: bytes::Bytes::new(),
        };
        answer.proof = hmac::sign(&key, &answer_bytes(&request, &answer)).as_ref().to_vec().into();
        Ok(Response::new(answer))
    }
}

/// The key for one answer. Both sides contribute a nonce, so no key encrypts two answers.
fn sealing_key(key: &hmac::Key, asked: &[u8], answered: &[u8]) -> Option<LessSafeKey> {
    let mut message = b"rookery join seal\x01".to_vec();
    put(&mut message, asked);
    put(&mut message, answered);
    let derived = hmac::sign(key, &message);
    UnboundKey::new(&AES_256_GCM, derived.as_ref()).ok().map(LessSafeKey::new)
}

fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

pub(super) fn put(to: &mut Vec<u8>, part: &[u8]) {
    to.extend_from_slice(&(part.len() as u64).to_be_bytes());
    to.extend_from_slice(part);
}

pub(super) fn put_member(to: &mut Vec<u8>, member: &pb::Member) {
    put(to, &member.node.to_be_bytes());
    put(to, member.name.as_bytes());
    put(to, member.peer_addr.as_bytes());
}

/// The bytes that the joining node's HMAC covers.
fn request_bytes(request: &pb::JoinRequest) -> Vec<u8> {
    let mut bytes = b"rookery join request\x01".to_vec();
    put(&mut bytes, &request.cluster);
    put(&mut bytes, &request.expires_s.to_be_bytes());
    put(&mut bytes, &request.token_id);
    put(&mut bytes, &request.nonce);
    if let Some(joiner) = &request.joiner {
        put_member(&mut bytes, joiner);
    }
    bytes
}

/// The bytes that the member's HMAC covers.
fn answer_bytes(request: &pb::JoinRequest, answer: &pb::JoinResponse) -> Vec<u8> {
    let mut bytes = b"rookery join answer\x01".to_vec();
    put(&mut bytes, &request.nonce);
    put(&mut bytes, &answer.nonce);
    put(&mut bytes, &answer.sealed_grant);
    for member in &answer.members {
        put_member(&mut bytes, member);
    }
    bytes
}
