//! Authentication of calls between members.
//!
//! The certificate proves which node calls, and the connection is encrypted (see [`super::tls`]). In addition, every
//! call carries the caller's id and address, the target and the purpose, with an HMAC-SHA256 over these, keyed with
//! the cluster's secret. So a call that reached the wrong node, or comes from a removed one, is distinguished from a
//! stranger's. Neither a certificate nor the secret alone gives access.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::{hmac, rand};
use state::NodeId;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::{Request, Status};
use tracing::warn;
use util::rate_limit::RateLimit;

use super::channel::Channels;
use super::connection::Caller;
use super::introductions::CallerRun;
use super::keyring::Keyring;

/// Length of the cluster's secret, bytes.
pub const SECRET_LEN: usize = 32;
/// Length of the lineage in a [`ClusterId`], bytes.
const LINEAGE_LEN: usize = 8;
/// At most one line per this long about refused callers.
const REFUSAL_LOG_INTERVAL_MS: u64 = 10_000;
/// Longest advertised address that is accepted, bytes.
const MAX_ADDR_LEN: usize = 300;

const CLUSTER: &str = "rookery-cluster";
const SENDER: &str = "rookery-node";
const ADDR: &str = "rookery-addr";
const TARGET: &str = "rookery-target";
const PURPOSE: &str = "rookery-purpose";
const MAC: &str = "rookery-mac";
/// Not covered by the HMAC: a member could do worse than lie about it.
const RUN: &str = "rookery-run";
/// Set on the answer to a removed node, so that it can distinguish this refusal from others.
pub(super) const REMOVED: &str = "rookery-removed";

/// The secret that all nodes of a cluster share and nobody else knows.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; SECRET_LEN]);

impl Secret {
    pub fn new(bytes: [u8; SECRET_LEN]) -> Self {
        Self(bytes)
    }

    /// A new secret, for a new cluster.
    ///
    /// # Errors
    /// The system gives no randomness.
    pub fn generate() -> Result<Self, NoRandomness> {
        let mut bytes = [0; SECRET_LEN];
        fill_random(&mut bytes)?;
        Ok(Self(bytes))
    }

    /// Only for storing it on the node's own disk.
    pub fn expose(&self) -> &[u8; SECRET_LEN] {
        &self.0
    }

    pub(super) fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// The system's generator of random numbers failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the system random number generator failed")]
pub struct NoRandomness;

pub(super) fn fill_random(bytes: &mut [u8]) -> Result<(), NoRandomness> {
    rand::fill(bytes).map_err(|_| NoRandomness)
}

/// Identifies a cluster. The first half names its lineage, which a cluster shares with those that are restored or
/// recovered from its data.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    /// # Errors
    /// The system gives no randomness.
    pub fn generate() -> Result<Self, NoRandomness> {
        let mut bytes = [0; 16];
        fill_random(&mut bytes)?;
        Ok(Self(bytes))
    }

    /// A new id in the same lineage.
    ///
    /// # Errors
    /// The system gives no randomness.
    pub fn descendant(mut self) -> Result<Self, NoRandomness> {
        fill_random(&mut self.0[LINEAGE_LEN..])?;
        Ok(self)
    }

    pub fn shares_lineage(self, other: Self) -> bool {
        self.0[..LINEAGE_LEN] == other.0[..LINEAGE_LEN]
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ClusterId {
    type Err = BadClusterId;

    fn from_str(s: &str) -> Result<Self, BadClusterId> {
        unhex(s).and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or(BadClusterId)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a cluster ID must be 32 hexadecimal digits")]
pub struct BadClusterId;

/// This node's identity towards its peers.
#[derive(Clone, Debug)]
pub struct Identity {
    pub cluster: ClusterId,
    /// Never 0.
    pub node: NodeId,
    /// host:port under which the others reach this node's peer listener.
    pub advertised: String,
    pub keyring: Keyring,
}

/// What a channel is for. The HMAC for one purpose is not valid for the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Consensus,
    Bulk,
}

impl Purpose {
    fn as_str(self) -> &'static str {
        match self {
            Self::Consensus => "consensus",
            Self::Bulk => "bulk",
        }
    }
}

/// The target of a call to an address whose node id is not known yet.
pub const ANYONE: NodeId = 0;

/// The client side: adds the credentials to every call.
#[derive(Clone)]
pub struct Credentials {
    me: Identity,
    target: NodeId,
    purpose: Purpose,
    /// The run number of this process.
    run: u64,
    /// The revision of the keyring that `proof` was made with.
    revision: u64,
    proof: Proof,
}

type Proof = Arc<[(&'static str, MetadataValue<Ascii>)]>;

impl Credentials {
    /// # Errors
    /// The advertised address has characters that no address has.
    pub fn new(me: Identity, target: NodeId, purpose: Purpose, run: u64) -> Result<Self, BadAddress> {
        let ready = me.keyring.ready();
        let proof = proof(&me, &ready.secrets[0], target, purpose, run)?;
        Ok(Self { me, target, purpose, run, revision: ready.revision, proof })
    }
}

fn proof(
    me: &Identity,
    secret: &hmac::Key,
    target: NodeId,
    purpose: Purpose,
    run: u64,
) -> Result<Proof, BadAddress> {
    let proof = hmac::sign(secret, &signed(me.cluster, me.node, target, &me.advertised, purpose.as_str()));
    let value = |s: String| MetadataValue::try_from(s).map_err(|_| BadAddress(me.advertised.clone()));
    Ok(Arc::from([
        (CLUSTER, value(me.cluster.to_string())?),
        (SENDER, value(me.node.to_string())?),
        (ADDR, value(me.advertised.clone())?),
        (TARGET, value(target.to_string())?),
        (PURPOSE, value(purpose.as_str().to_owned())?),
        (MAC, value(hex(proof.as_ref()))?),
        (RUN, value(run.to_string())?),
    ]))
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials(…)")
    }
}

impl tonic::service::Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let ready = self.me.keyring.ready();
        if ready.revision != self.revision {
            // The secret may have been replaced. The address is known to be valid.
            self.proof = proof(&self.me, &ready.secrets[0], self.target, self.purpose, self.run)
                .map_err(|e| Status::internal(e.to_string()))?;
            self.revision = ready.revision;
        }
        for (name, value) in self.proof.iter() {
            request.metadata_mut().insert(*name, value.clone());
        }
        Ok(request)
    }
}

/// An address that cannot be used in a URI or a header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid peer address: {0:?}")]
pub struct BadAddress(pub String);

/// The verified sender, in the extensions of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerId(pub NodeId);

impl PeerId {
    /// The verified sender.
    ///
    /// # Errors
    /// `Unauthenticated`: the service was mounted without [`Verifier`].
    pub fn of<T>(request: &Request<T>) -> Result<NodeId, Status> {
        request
            .extensions()
            .get::<Self>()
            .map(|p| p.0)
            .ok_or_else(|| Status::unauthenticated("the caller is not authenticated"))
    }
}

/// Whether a node was a member and is not any more.
pub type IsRemoved = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// The server side: admits only members. Put it before every service except `Membership`.
#[derive(Clone)]
pub struct Verifier(Arc<VerifierInner>);

struct VerifierInner {
    channels: Channels,
    removed: OnceLock<IsRemoved>,
    log: RateLimit,
}

impl Verifier {
    pub fn new(channels: Channels) -> Self {
        Self(Arc::new(VerifierInner {
            channels,
            removed: OnceLock::new(),
            log: RateLimit::new(REFUSAL_LOG_INTERVAL_MS),
        }))
    }

    /// Sets how removed nodes are recognised. Only the first call counts.
    pub fn refuse_removed(&self, removed: IsRemoved) {
        let _ = self.0.removed.set(removed);
    }

    fn verify(&self, metadata: &MetadataMap, caller: Option<Caller>) -> Result<NodeId, Refusal> {
        let me = self.0.channels.identity();
        let ready = me.keyring.ready();
        let proven = caller.and_then(|caller| caller.proven);
        // A CA may have been forgotten since the connection was made.
        let proven = proven.filter(|proven| ready.roots.trusts(proven.authority));
        if self.0.channels.certified() && proven.is_none() {
            return Err(Refusal::NoCertificate);
        }
        let text = |name: &'static str| {
            metadata.get(name).and_then(|v| v.to_str().ok()).ok_or(Refusal::Missing(name))
        };
        let cluster: ClusterId = text(CLUSTER)?.parse().map_err(|_| Refusal::Missing(CLUSTER))?;
        if cluster != me.cluster {
            return Err(Refusal::OtherCluster { theirs: cluster, ours: me.cluster });
        }
        let sender: NodeId = text(SENDER)?.parse().map_err(|_| Refusal::Missing(SENDER))?;
        let target: NodeId = text(TARGET)?.parse().map_err(|_| Refusal::Missing(TARGET))?;
        let addr = text(ADDR)?;
        let mac = unhex(text(MAC)?).ok_or(Refusal::Missing(MAC))?;
        if addr.len() > MAX_ADDR_LEN {
            return Err(Refusal::Missing(ADDR));
        }
        let signed = signed(cluster, sender, target, addr, text(PURPOSE)?);
        // A comparison in constant time.
        if !ready.secrets.iter().any(|secret| hmac::verify(secret, &signed, &mac).is_ok()) {
            return Err(Refusal::WrongProof { sender });
        }
        if let Some(certified) = proven.map(|proven| proven.node).filter(|node| *node != sender) {
            return Err(Refusal::AnothersCertificate { sender, certified });
        }
        if target != ANYONE && target != me.node {
            return Err(Refusal::NotMe { target, me: me.node });
        }
        if sender == ANYONE {
            return Err(Refusal::Missing(SENDER));
        }
        if self.0.removed.get().is_some_and(|removed| removed(sender)) {
            return Err(Refusal::Removed { sender });
        }
        // The address of a new process counts only after it has greeted, since it may be a copy of the node.
        let is_known = run_of(metadata).is_none_or(|run| self.0.channels.introductions().knows(sender, run));
        if sender != me.node && is_known {
            self.0.channels.learn(sender, addr);
        }
        Ok(sender)
    }
}

fn run_of(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(RUN)?.to_str().ok()?.parse().ok()
}

/// The address that the sender of a verified request advertises, host:port.
pub fn caller_address<T>(request: &Request<T>) -> Option<&str> {
    request.metadata().get(ADDR)?.to_str().ok()
}

impl tonic::service::Interceptor for Verifier {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let caller = Caller::of(&request);
        match self.verify(request.metadata(), caller) {
            Ok(sender) => {
                let run = run_of(request.metadata());
                request.extensions_mut().insert(PeerId(sender));
                request.extensions_mut().insert(CallerRun(run));
                Ok(request)
            }
            Err(refusal) => {
                let from = Caller::shown(&request);
                if let Some(suppressed) = self.0.log.permit() {
                    warn!(%from, suppressed, "refused a call to the peer port: {refusal}");
                }
                Err(refusal.into())
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("no cluster credentials ({0} is missing or malformed)")]
    Missing(&'static str),
    #[error("the caller has no cluster certificate; only join requests are allowed without one")]
    NoCertificate,
    #[error("the caller claims to be node {sender:016x}, but its certificate belongs to {certified:016x}")]
    AnothersCertificate { sender: NodeId, certified: NodeId },
    #[error("the caller belongs to cluster {theirs}, this node to {ours}")]
    OtherCluster { theirs: ClusterId, ours: ClusterId },
    #[error("node {sender:016x} does not know the cluster's secret")]
    WrongProof { sender: NodeId },
    #[error("the call is for node {target:016x}, but this is {me:016x}")]
    NotMe { target: NodeId, me: NodeId },
    #[error(
        "node {sender:016x} was removed from this cluster; empty its data directory and join it again with \
         a new token"
    )]
    Removed { sender: NodeId },
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Removed { .. } => {
                let mut status = Self::failed_precondition(refusal.to_string());
                status.metadata_mut().insert(REMOVED, MetadataValue::from_static("1"));
                status
            }
            // Not the caller's fault: another node of the cluster now has that address.
            Refusal::NotMe { .. } => Self::unavailable(refusal.to_string()),
            _ => Self::unauthenticated(refusal.to_string()),
        }
    }
}

/// The bytes that the HMAC covers, encoded unambiguously.
fn signed(cluster: ClusterId, sender: NodeId, target: NodeId, addr: &str, purpose: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64 + addr.len());
    bytes.extend_from_slice(b"rookery peer call\x01");
    bytes.extend_from_slice(&cluster.0);
    bytes.extend_from_slice(&sender.to_be_bytes());
    bytes.extend_from_slice(&target.to_be_bytes());
    bytes.extend_from_slice(&(addr.len() as u64).to_be_bytes());
    bytes.extend_from_slice(addr.as_bytes());
    bytes.extend_from_slice(purpose.as_bytes());
    bytes
}

pub(super) fn hex(bytes: &[u8]) -> String {
    use fmt::Write;
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut s, b| {
        let _ = write!(s, "{b:02x}");
        s
    })
}

pub(super) fn unhex(s: &str) -> Option<Vec<u8>> {
    if !s.len().is_multiple_of(2) || !s.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    (0..s.len()).step_by(2).map(|i| u8::from_str_radix(&s[i..i + 2], 16).ok()).collect()
}
