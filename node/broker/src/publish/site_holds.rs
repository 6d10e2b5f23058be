//! Keeps a site's messages in order after a temporary refusal. One that depends on the message holds only its scopes. One that
//! depends on this node suspends the link, because the log may be unavailable.

use std::sync::Arc;

use mqtt::{Message, Publication};
use session::{Conn, LinkPhase};
use site_link::{Notice, Scope};
use state::{Command, LinkedPublish, RefusalCause, SiteCommand};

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

impl Publisher {
    /// Refuses a publish that `apply` will not see.
    pub(super) fn refuse_unproposed(&self, request: &Request<'_>, cause: RefusalCause) {
        let Request { conn, publication, ticket, packet_id, link } = *request;
        if let Some(&LinkedPublish::Up { attempt, .. }) = link {
            if matches!(cause, RefusalCause::DeadLetters | RefusalCause::NoMemory) {
                let message =
                    Publication { publisher: conn.client(), payload: &[], ..*publication }.to_message();
                let scopes = self.announce_hold(conn, packet_id, &message, cause);
                let hold = SiteCommand::Hold { client: conn.client().into(), scopes, attempt };
                self.node.log.submit(Proposal::of_node(Command::Site(hold)), drop);
            } else {
                suspend(conn);
            }
        }
        self.refuse_and_audit(conn, ticket, publication.topic, cause);
    }

    /// Tells a site which scopes a refusal holds, and returns them. Must precede the acknowledgement.
    pub(super) fn announce_hold(
        &self,
        conn: &Arc<Conn>,
        packet_id: u16,
        message: &Message,
        cause: RefusalCause,
    ) -> Vec<Scope> {
        let scopes = self.node.state().order_scopes(message);
        // A whole batch may follow one refusal, whose reason the site has.
        let reason = if cause == RefusalCause::Held { String::new() } else { describe(&cause).to_string() };
        conn.notify_site(&Notice::Held { packet_id, scopes: scopes.clone(), reason });
        scopes
    }
}
