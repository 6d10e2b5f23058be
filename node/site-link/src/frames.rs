//! What the two ends tell each other. Frames are postcard; a reader ignores trailing bytes, so a later release can append fields.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use mqtt::{Publication, PublishOut, QoS, ReasonCode, UserProperties, Version, encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The user property of CONNECT and CONNACK that negotiates a link. An incompatible protocol takes another name.
const HANDSHAKE_PROPERTY: &str = "rookery-link";
/// The user property of CONNECT by which a site declares that it replaces a lost one. It is not a member of [`Offer`], whose
/// layout is fixed by the center's log.
const REPLACES_PROPERTY: &str = "rookery-link-replaces";
/// The topic of requests and notices. It is reserved, so no client can forge a notice.
pub const CONTROL_TOPIC: &str = "$SYS/link";
/// The center's acknowledgement of a message that expired in transit.
pub const EXPIRED: ReasonCode = ReasonCode::ImplementationSpecificError;

/// The peer has violated the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// The identity of a message across retries, restarts and restores of its sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// A random number that changes whenever the sender's history may have forked.
    pub sequence: u64,
    pub index: u64,
}

/// The hash of a topic, or of a key of an ordered work queue. Messages that share a scope keep their order.
pub type Scope = u32;

/// The flow of a bridge that a connection serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Up,
    Urgent,
    /// The inbound flow, or a connection with a fixed client ID, which both directions may share.
    Down,
}

/// A site's part of the handshake, in CONNECT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub site: String,
    pub role: Role,
    /// The ID by which other brokers know the site's cluster.
    pub cluster: String,
    /// A random number that outlives reconnects but not the process, and so distinguishes a site from its clone.
    pub instance: u64,
    /// See [`Offer::digests`].
    pub filters: Vec<u32>,
    /// The site may use the session of another cluster: one that it has adopted, or that it [replaces](declare_replacement).
    pub may_adopt: bool,
    /// Another instance has defended this session, so the site asks for its own.
    pub yields: bool,
    /// The site was [diverted](Accept::is_diverted) before, and its commands are in that session.
    pub is_diverted: bool,
    pub progress: Progress,
}

/// Appends the user property that asks for the session of the site's predecessor.
pub fn declare_replacement(properties: &mut Vec<u8>) {
    // Both strings are short.
    let _ = encode::user_property(properties, REPLACES_PROPERTY, "true");
}

pub fn declares_replacement(properties: UserProperties<'_>) -> bool {
    properties.iter().any(|(name, _)| name == REPLACES_PROPERTY)
}

/// How far a client has come. It goes back only if its memory was rolled back or cloned, with a running virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// A random number for the life of the client.
    pub history: u64,
    /// The highest [`Accept::clock_ms`] of its connections.
    pub accepted_ms: u64,
    /// The messages of the last connection.
    pub messages: u64,
}

impl Progress {
    pub fn is_behind(self, known: Self) -> bool {
        self.history == known.history
            && (self.accepted_ms, self.messages) < (known.accepted_ms, known.messages)
    }

    /// The progress at the start of the next connection.
    #[must_use]
    pub fn reconnected(self, accept_ms: u64) -> Self {
        Self { accepted_ms: accept_ms.max(self.accepted_ms.saturating_add(1)), messages: 0, ..self }
    }
}

/// The center's part of the handshake, in CONNACK.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accept {
    pub clock_ms: u64,
    /// The public key with which the center will seal this site's messages.
    pub delegate: Vec<u8>,
    /// This connection has displaced that of another instance, which may still be alive.
    pub is_contested: bool,
    /// The connection has a session of its own, because another instance has the requested one.
    pub is_diverted: bool,
}

/// The holds that a site no longer needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Release {
    Scopes(Vec<Scope>),
    All,
}

impl Release {
    pub const NOTHING: Self = Self::Scopes(Vec::new());
}

/// A control frame from the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The site's signature of [`Accept::delegate`].
    Certificate(Vec<u8>),
    /// Attaches the connection, and serves as its heartbeat. The site publishes nothing until [`Notice::Synced`].
    Sync(Release),
    /// The position and the time that the following messages are relative to.
    Base { position: Position, time_ms: u64 },
}

/// A control frame from the center.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// The filters of the session that the ACL permits. Precedes `Synced` whenever they have changed.
    Subscriptions(Vec<String>),
    Synced {
        clock_ms: u64,
    },
    /// Precedes the refusal of a publish: the center refuses everything in these scopes, except for later retries.
    Held {
        packet_id: u16,
        scopes: Vec<Scope>,
        /// A hash of the queue or quota that is full; 0 if only an earlier refusal is the cause.
        cause: u32,
        reason: String,
    },
    /// Precedes a delivery that is queued or expires.
    Delivery(Annotation),
    /// Answers a base that is far behind what the center has, as after a restore.
    Received(Received),
}

/// Sorted ranges of one sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Received {
    pub sequence: u64,
    pub ranges: Vec<RangeInclusive<u64>>,
}

impl Received {
    pub fn contains(&self, Position { sequence, index }: Position) -> bool {
        let at = self.ranges.partition_point(|range| *range.end() < index);
        sequence == self.sequence && self.ranges.get(at).is_some_and(|range| range.contains(&index))
    }
}

/// What MQTT cannot say about a delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    pub packet_id: u16,
    /// The position in the session's queue, and when the message was queued. Both are the same in a redelivery.
    pub queued: Option<(u64, u64)>,
    /// The expiry by the center's clock; 0: none.
    pub deadline_ms: u64,
    /// The message is a retained one at QoS 0, which the link carries at QoS 1.
    pub is_upgraded: bool,
}

/// The encodings of a frame.
pub trait Frame: Serialize + DeserializeOwned {
    fn to_bytes(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("every member has a known length")
    }

    /// # Errors
    /// The bytes do not begin with such a frame.
    fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        postcard::from_bytes(bytes).map_err(|_| Malformed)
    }

    fn to_text(&self) -> String {
        BASE64.encode(self.to_bytes())
    }

    /// # Errors
    /// The text does not begin with such a frame.
    fn from_text(text: &str) -> Result<Self, Malformed> {
        Self::from_bytes(&BASE64.decode(text).map_err(|_| Malformed)?)
    }

    /// Appends the user property of a CONNECT or CONNACK.
    fn write_handshake(&self, properties: &mut Vec<u8>) {
        // A handshake has only short members.
        let _ = encode::user_property(properties, HANDSHAKE_PROPERTY, &self.to_text());
    }

    /// `None`: the peer speaks plain MQTT.
    fn from_handshake(properties: UserProperties<'_>) -> Option<Self> {
        let (_, text) = properties.iter().find(|(name, _)| *name == HANDSHAKE_PROPERTY)?;
        Self::from_text(text).ok()
    }

    /// Appends a PUBLISH to [`CONTROL_TOPIC`].
    fn write_packet(&self, out: &mut Vec<u8>) {
        let message = Publication {
            topic: CONTROL_TOPIC,
            payload: &self.to_bytes(),
            properties: &[],
            qos: QoS::AtMostOnce,
            retain: false,
            expires_at_ms: 0,
            publisher: "",
        };
        // Frames are far below the size limit of MQTT.
        let _ = encode::publish(out, &PublishOut::new(Version::V5, &message));
    }
}

impl Frame for Offer {}
impl Frame for Accept {}
impl Frame for Request {}
impl Frame for Notice {}

impl Offer {
    const DIGESTS_MAX: usize = 64;

    /// A digest of each inbound filter, or one of them all if there are too many.
    pub fn digests(filters: &[Box<str>]) -> Vec<u32> {
        let digests = filters.iter().map(|filter| crate::stable_hash([filter.as_bytes()]) as u32);
        if filters.len() <= Self::DIGESTS_MAX {
            digests.collect()
        } else {
            vec![digests.fold(0, u32::wrapping_add)]
        }
    }

    /// Whether the names are fit for topics, seals and the replicated state.
    pub fn is_valid(&self) -> bool {
        let is_name = |text: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
            (1..=64).contains(&text.len()) && text.bytes().all(is_allowed)
        };
        is_name(&self.site) && is_name(&self.cluster) && self.filters.len() <= Self::DIGESTS_MAX
    }
}
