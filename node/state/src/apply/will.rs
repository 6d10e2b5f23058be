//! Publishes wills. `ownership.rs` detects when one is due.

use std::sync::Arc;

use super::ownership::ClaimHandler;
use super::publish::Source;
use crate::sessions::will::Will;

impl ClaimHandler<'_> {
    /// Publishes the will of a session whose Will Delay Interval is over. The session stays.
    pub(super) fn publish_due_will(&mut self, client: &str) {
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
    pub(super) fn will_user(&self, client: &str) -> Option<Arc<str>> {
        self.sessions.get(client)?.will()?;
        self.sessions.logins().user(client).map(Arc::from)
    }

    pub(super) fn publish_will(&mut self, will: &Will, user: Option<&Arc<str>>) {
        self.seen.wills_published += 1;
        let lifetime_ms = will.expiry_s.map(|expiry_s| u64::from(expiry_s) * 1000);
        self.publisher().publish_deferred(&will.message, user, lifetime_ms, Source::Broker);
    }
}
