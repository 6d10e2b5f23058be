//! Keeps a site's messages in order after a temporary refusal. One that depends on the message holds only its scopes. One that
//! depends on this node suspends the link, because the log may be unavailable.

use std::sync::Arc;

use mqtt::Publication;
use session::{Conn, LinkPhase};
use site_link::{Notice, Scope, stable_hash};
use state::{Command, LinkedPublish, Refusal, RefusalCause, SiteCommand};

use super::refusal::describe;
use super::{Publisher, Request};
use crate::log::Proposal;

pub(super) fn is_suspended(conn: &Conn) -> bool {
    conn.link().is_some_and(|link| *link.phase.lock() != LinkPhase::Open)
}

/// Refuses a site's publishes until its next sync. Does nothing for other clients.
pub(super) fn suspend(conn: &Conn) {
    let Some(link) = conn.link() else { return };
    let mut phase = link.phase.lock();
    if *phase == LinkPhase::Open {
        *phase = LinkPhase::Suspended;
    }
}

/// Tells a site which scopes a refusal holds. Must precede the acknowledgement.
pub(super) fn announce(conn: &Arc<Conn>, packet_id: u16, scopes: Vec<Scope>, refusal: &Refusal) {
    // A whole batch may follow one refusal, whose reason the site has.
    if refusal.cause == RefusalCause::Held {
        return conn.notify_site(&Notice::Held { packet_id, scopes, cause: 0, reason: String::new() });
    }
    let reason = describe(&refusal.cause).to_string();
    let owner = refusal.owner.as_ref().map(ToString::to_string).unwrap_or_default();
    let cause = stable_hash([reason.as_bytes(), owner.as_bytes()]) as u32;
    conn.notify_site(&Notice::Held { packet_id, scopes, cause, reason });
}

impl Publisher {
    /// Refuses a publish that `apply` will not see.
    pub(super) fn refuse_unproposed(self: &Arc<Self>, request: &Request<'_>, cause: RefusalCause) {
        let Request { conn, publication, ticket, packet_id, link } = *request;
        let Some(&LinkedPublish::Up { incarnation, attempt, .. }) = link else {
            return self.refuse_and_audit(conn, ticket, publication.topic, cause);
        };
        if !matches!(cause, RefusalCause::DeadLetters | RefusalCause::NoMemory) {
            suspend(conn);
            return self.refuse_and_audit(conn, ticket, publication.topic, cause);
        }
        let message = Publication { publisher: conn.client(), payload: &[], ..*publication }.to_message();
        let scopes = self.node.state().order_scopes(&message);
        let hold =
            SiteCommand::Hold { client: conn.client().into(), incarnation, scopes: scopes.clone(), attempt };
        let this = self.clone();
        let conn = conn.clone();
        // The site relies on the hold after a failover too, so it is told only once that is committed.
        self.node.log.submit(Proposal::of_node(Command::Site(hold)), move |result| {
            if result.is_ok() {
                announce(&conn, packet_id, scopes, &cause.into());
                this.refuse_and_audit(&conn, ticket, message.topic(), cause);
            }
        });
    }
}
