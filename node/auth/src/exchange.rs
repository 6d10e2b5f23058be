//! The interface for mechanisms of enhanced authentication.

use std::fmt;
use std::sync::Arc;

use mqtt::{ReasonCode, Tenant};

use super::{CredentialRevision, Principal};

/// Bytes of randomness that an exchange begins with.
pub const NONCE_BYTES: usize = 18;

/// Fresh bytes from a cryptographic generator, for one exchange.
pub struct Nonce(pub [u8; NONCE_BYTES]);

/// A way to find out who a client is, by its Authentication Method.
pub trait Mechanism: Send + Sync + 'static {
    /// The Authentication Method by which clients choose it.
    fn name(&self) -> &'static str;

    /// Whether clients can choose it now.
    fn is_offered(&self) -> bool {
        true
    }

    /// Whether the user with this global name still has the [key](crate::Basis::Key) by which it was accepted.
    fn has_key(&self, _user: &str, _key: CredentialRevision) -> bool {
        true
    }

    /// The exchange before its first step. `tenant`: only its users count.
    fn begin(&self, nonce: Nonce, tenant: Option<&Tenant>) -> Box<dyn Exchange>;
}

/// An exchange in progress. The connection keeps it while it waits for the client, and hands it over with
/// each step, so that nothing of it remains when the connection ends.
pub trait Exchange: Send + 'static {
    /// Takes the client's next Authentication Data (empty: it sent none) and answers through `reply`, at once
    /// or later from any thread. Must not block. Without an answer the connection times out.
    fn step(self: Box<Self>, data: &[u8], reply: Reply);

    /// The user that the client claims to be; `None`: not known yet.
    fn user(&self) -> Option<&str> {
        None
    }
}

/// Where the outcome of a step goes.
pub type Reply = Box<dyn FnOnce(Outcome) + Send>;

/// The result of a step.
pub enum Outcome {
    /// `data` goes to the client, and `exchange` continues with its answer.
    Continue {
        data: Vec<u8>,
        exchange: Box<dyn Exchange>,
    },
    /// The client is authenticated as `principal`; `None`: it is let in without a user. `data` is the
    /// server's last Authentication Data; empty: none. The client's access ends after `valid_for_ms`, if that
    /// is set.
    Success {
        data: Vec<u8>,
        principal: Option<Arc<Principal>>,
        valid_for_ms: Option<u64>,
    },
    Failure(Failure),
}

impl Outcome {
    /// The client is authenticated as `principal`, without a time limit.
    pub fn success(data: Vec<u8>, principal: Arc<Principal>) -> Self {
        Self::Success { data, principal: Some(principal), valid_for_ms: None }
    }
}

impl fmt::Debug for Outcome {
    /// Without the data, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Continue { .. } => f.write_str("Continue"),
            Self::Success { principal, .. } => f.debug_tuple("Success").field(principal).finish(),
            Self::Failure(failure) => failure.fmt(f),
        }
    }
}

/// Why the client is not let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// For CONNACK, or for DISCONNECT after a re-authentication: of the codes that both have.
    pub reason: ReasonCode,
    /// For the log and the reason string: says nothing that the client must not learn.
    pub what: &'static str,
}

impl Failure {
    pub const fn new(reason: ReasonCode, what: &'static str) -> Self {
        Self { reason, what }
    }

    /// Whether it is a verdict on the client, and not a sign of a busy node or a missing service.
    pub const fn is_verdict(&self) -> bool {
        !matches!(self.reason, ReasonCode::ServerBusy | ReasonCode::ServerUnavailable)
    }
}
