//! Wills. `apply` publishes them, so they survive the client's node.
//!
//! A clean session's will is published when its connection ends. A persistent session's is published after its delay or
//! when the session ends, whichever comes first; a resumed session cancels one that has a delay. `ClaimHandler` detects
//! these events.

use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};

/// A will as the client gave it, kept by the cluster so that any node can fire it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Will {
    pub message: Arc<Message>,
    /// Seconds the message may live once published; `None`: for ever.
    pub expiry_s: Option<u32>,
    /// Will Delay Interval, seconds [MQTT-3.1.3.2.2].
    pub delay_s: u32,
}

/// How a connection ended, which decides what becomes of its will.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WillFate {
    /// DISCONNECT with 0x00: the will is discarded.
    Discard,
    /// Anything else: the will fires, after its delay.
    Fire,
}
