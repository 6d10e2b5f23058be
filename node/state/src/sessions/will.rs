//! Wills. `apply` publishes them, so they survive the client's node.
//!
//! A clean session's will is published when its connection ends. A persistent session's is published after its delay or
//! when the session ends, whichever comes first; a resumed session cancels one that has a delay. `ownership.rs` detects
//! these events.

use std::sync::Arc;

use mqtt::Message;
use serde::{Deserialize, Serialize};

use crate::apply::ownership::ClaimHandler;
use crate::apply::publish::Source;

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

impl ClaimHandler<'_> {
    /// Publishes the will of a session whose Will Delay Interval is over. The session stays.
    pub(crate) fn publish_due_will(&mut self, client: &str) {
        let user = self.will_user(client);
        let will = self.sessions.update(client, |session| {
            debug_assert!(session.owner.is_none(), "the will of a connected client is never due");
            session.take_will()
        });
        if let Some(Some(will)) = will {
            self.publish_will(&will, user.as_ref());
        }
    }

    /// The user who owns the client's will, if it has one. The login ends with the claim, so call this first.
    pub(crate) fn will_user(&self, client: &str) -> Option<Arc<str>> {
        self.sessions.get(client)?.will()?;
        self.sessions.logins().user(client).map(Arc::from)
    }

    pub(crate) fn publish_will(&mut self, will: &Will, user: Option<&Arc<str>>) {
        self.seen.wills_published += 1;
        let lifetime_ms = will.expiry_s.map(|expiry_s| u64::from(expiry_s) * 1000);
        self.publisher().publish_deferred(&will.message, user, lifetime_ms, Source::Broker);
    }
}
