//! What happens on this node, for programs inside of it: flows.

use std::sync::Arc;

use mqtt::Publication;
use serde_json::Value;
use session::Conn;

/// Events of clients.
pub(crate) mod event {
    pub const CONNECTED: &str = "$events/connected";
    pub const DISCONNECTED: &str = "$events/disconnected";
    pub const SUBSCRIBED: &str = "$events/subscribed";
    pub const UNSUBSCRIBED: &str = "$events/unsubscribed";
    pub const DROPPED: &str = "$events/dropped";
    pub const EXPIRED: &str = "$events/expired";
}

/// Sees each message that this node takes from its clients, from operators and from wills, once, and what happens to
/// its clients. Called by threads that must not wait.
pub trait Tap: Send + Sync {
    /// Whether a message on this topic is wanted, or an event of this name, such as `$events/connected`.
    fn wants(&self, topic: &str) -> bool;

    /// Whether any message below `$presence` may be wanted.
    fn wants_presence(&self) -> bool {
        false
    }

    /// The queues of flows whose condition is known to reject a message that is about to be published. The work for it
    /// is bounded.
    fn rejecting(&self, _message: &Publication<'_>) -> Vec<Arc<str>> {
        Vec::new()
    }

    /// A message that was accepted. `from`: the connection that sent it, if it is still there. `routed`: the queues of
    /// flows for which the cluster has taken care of it.
    fn published(&self, message: &Publication<'_>, from: Option<&Conn>, routed: &[Arc<str>]);

    /// An event of a client, such as `$events/connected`, with the fields that not every event has.
    fn event(&self, name: &'static str, conn: &Conn, fields: Value);
}
