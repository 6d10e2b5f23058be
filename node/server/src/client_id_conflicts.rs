//! Logs which clients use the same client id and take over each other's connection, with their addresses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use broker::ClientIdConflict;
use tracing::warn;

use super::member::Member;
use super::node::Node;

/// How often, and at which interval, to look for the connection that has the client id now: it may not be accepted yet.
const LOOKUP_ATTEMPTS: usize = 10;
const LOOKUP_INTERVAL: Duration = Duration::from_millis(50);

impl Node {
    /// Logs conflicts until this node stops.
    pub(super) async fn log_client_id_conflicts(self: Arc<Self>, member: Arc<Member>) {
        let Some(mut disputes) = member.broker.disputes() else { return };
        let mut stopping = self.stopping();
        loop {
            let dispute = tokio::select! {
                dispute = disputes.recv() => dispute,
                _ = stopping.wait_for(|stop| *stop) => return,
            };
            let Some(ClientIdConflict { client, address }) = dispute else { return };
            let other = self.conflicting_address(&client, address).await;
            warn!(
                // Debug format: a client id must not end the line or look like another field.
                ?client,
                address = address.map(tracing::field::display),
                other = other.map(tracing::field::display),
                "clients with one client id throw each other out: give each an id of its own"
            );
        }
    }

    /// The address of the connection, on any node, that took the client id from the one at `loser`. The loser may have
    /// reconnected already, so an address of another host is preferred.
    async fn conflicting_address(
        self: &Arc<Self>,
        client: &str,
        loser: Option<SocketAddr>,
    ) -> Option<SocketAddr> {
        let mut first = None;
        for _ in 0..LOOKUP_ATTEMPTS {
            let found = self.inquiries.client_address(self, client).await;
            if found.is_some_and(|found| loser.is_none_or(|loser| loser.ip() != found.ip())) {
                return found;
            }
            first = first.or(found);
            tokio::time::sleep(LOOKUP_INTERVAL).await;
        }
        first
    }
}
