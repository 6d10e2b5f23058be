//! Trace events of a connection.

use std::borrow::Cow;

use mqtt::{QoS, ReasonCode};

/// Which way a packet went.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    /// From the client.
    In,
    /// To the client.
    Out,
    /// No packet: a decision of this node.
    #[default]
    Here,
}

/// One trace event. Fields that do not apply are `None`. It never contains a secret.
#[derive(Clone, Debug, Default)]
pub struct Event<'a> {
    pub way: Direction,
    /// The packet's name, or what was decided, in lower case.
    pub what: &'static str,
    /// The client id, if it is not the one that the connection was granted.
    pub client: Option<&'a str>,
    /// A topic name, or the filter of a subscription.
    pub topic: Option<&'a str>,
    pub qos: Option<QoS>,
    pub packet_id: Option<u16>,
    pub payload: Option<&'a [u8]>,
    /// Properties of a message, as in [`Publication`](mqtt::Publication).
    pub properties: &'a [u8],
    pub reason: Option<ReasonCode>,
    /// More details, as text.
    pub detail: Cow<'a, str>,
}

impl<'a> Event<'a> {
    pub fn received(what: &'static str) -> Self {
        Self { way: Direction::In, what, ..Self::default() }
    }

    pub fn sent(what: &'static str) -> Self {
        Self { way: Direction::Out, what, ..Self::default() }
    }

    pub fn here(what: &'static str) -> Self {
        Self { what, ..Self::default() }
    }

    /// Adds the packet id and the reason code of an acknowledgement.
    pub fn of(self, packet_id: u16, reason: ReasonCode) -> Self {
        Self { packet_id: Some(packet_id), reason: Some(reason), ..self }
    }

    pub fn saying(self, detail: impl Into<Cow<'a, str>>) -> Self {
        Self { detail: detail.into(), ..self }
    }
}
