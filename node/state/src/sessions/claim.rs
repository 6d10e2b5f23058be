//! The claim and the release of a client id.

use std::num::NonZeroU16;
use std::sync::Arc;

use auth::CredentialRevision;
use serde::{Deserialize, Serialize};

use crate::{Incarnation, Login, QueueSeq, Will, WillFate};

/// A connection's claim of a client id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub client: Arc<str>,
    pub clean_start: bool,
    /// Session Expiry Interval, seconds; `u32::MAX`: never expires. 0: the session ends with
    /// the connection and nothing but the claim is replicated.
    pub expiry_s: u32,
    pub will: Option<Will>,
    pub claimant: Claimant,
    /// Who connects. `None`: a flow or an operator makes the claim.
    pub login: Option<Login>,
    /// Applies only with a `login`.
    pub policy: ConflictPolicy,
    /// The last incarnation that the origin had applied when CONNECT arrived. The claim is stale if it would displace a
    /// newer one. Claims of the origin itself do not count: they reach the log in order.
    pub seen: Option<Incarnation>,
    /// Of the stored password or verifier that the `login` has proved. The claim is refused if that has changed since.
    pub credential: Option<CredentialRevision>,
}

impl Claim {
    /// An unfenced claim of a clean session, without a will or a login.
    pub fn new(client: Arc<str>, claimant: Claimant) -> Self {
        Self {
            client,
            clean_start: true,
            expiry_s: 0,
            will: None,
            claimant,
            login: None,
            policy: ConflictPolicy::default(),
            seen: None,
            credential: None,
        }
    }

    /// The authenticated user, if any.
    pub fn user(&self) -> Option<&Arc<str>> {
        self.login.as_ref().map(|login| &login.user).filter(|user| !user.is_empty())
    }
}

/// Who gets a claimed client id. Encoded as the Receive Maximum, in which MQTT forbids 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u16", into = "u16")]
pub enum Claimant {
    /// The claim only displaces the previous owner. Clusters below level 9 give the client id to the origin.
    Nobody,
    Client {
        receive_maximum: NonZeroU16,
    },
}

impl Claimant {
    /// A client with this Receive Maximum, raised to at least 1.
    pub fn client(receive_maximum: u16) -> Self {
        receive_maximum.max(1).into()
    }
}

impl From<u16> for Claimant {
    fn from(encoded: u16) -> Self {
        NonZeroU16::new(encoded).map_or(Self::Nobody, |receive_maximum| Self::Client { receive_maximum })
    }
}

impl From<Claimant> for u16 {
    fn from(claimant: Claimant) -> Self {
        match claimant {
            Claimant::Nobody => 0,
            Claimant::Client { receive_maximum } => receive_maximum.get(),
        }
    }
}

/// What becomes of connections that compete with a new one. It is part of the claim, so that all nodes decide the
/// same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictPolicy {
    /// The older connection stays and the new one is refused. Otherwise the new one replaces it.
    pub refuse: bool,
    /// Connections of the user from the same kind of device compete too, not only those with the same client id.
    pub one_per_device: bool,
}

/// The owner gives up the client id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    pub will: WillFate,
    /// A new Session Expiry Interval from DISCONNECT, seconds.
    pub expiry_s: Option<u32>,
    /// First queue position that was not yet sent, so that DUP is exact; `None`: unknown.
    pub sent: Option<QueueSeq>,
    /// `None`: presence does not report it, as for a claim without a login.
    pub departure: Option<Departure>,
}

impl Release {
    /// A release that keeps the expiry interval, and is not reported.
    pub fn new(client: Arc<str>, incarnation: Incarnation, will: WillFate) -> Self {
        Self { client, incarnation, will, expiry_s: None, sent: None, departure: None }
    }
}

/// Why and when a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub why: Gone,
    /// By the wall clock of the client's node, milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// Why a client has no connection any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gone {
    /// It sent DISCONNECT.
    Disconnect,
    /// Its connection broke, or its keep-alive ran out.
    Lost,
    /// The server closed the connection.
    Server,
    /// Another connection replaced it.
    TakenOver,
    /// Its node died or was cut off.
    NodeDown,
}
