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

/// Logs conflicts until this node stops.
pub(super) async fn log(node: Arc<Node>, member: Arc<Member>) {
    let Some(mut conflicts) = member.broker.disconnect.conflicts.take_receiver() else { return };
    let mut stopping = node.lifecycle().stopping();
    loop {
        let conflict = tokio::select! {
            conflict = conflicts.recv() => conflict,
            _ = stopping.wait_for(|stop| *stop) => return,
        };
        let Some(ClientIdConflict { client, address }) = conflict else { return };
        let other = conflicting_address(&node, &client, address).await;
        warn!(
            // Debug format: a client id must not end the line or look like another field.
            ?client,
            address = address.map(tracing::field::display),
            other = other.map(tracing::field::display),
            "clients with the same client ID keep disconnecting each other: give each a unique ID"
        );
    }
}

/// The address of the connection, on any node, that took the client id from the one at `loser`. The loser may have
/// reconnected already, so an address of another host is preferred.
async fn conflicting_address(
    node: &Arc<Node>,
    client: &str,
    loser: Option<SocketAddr>,
) -> Option<SocketAddr> {
    let mut first = None;
    for _ in 0..LOOKUP_ATTEMPTS {
        let found = node.inquiries.client_address(node, client).await;
        if found.is_some_and(|found| loser.is_none_or(|loser| loser.ip() != found.ip())) {
            return found;
        }
        first = first.or(found);
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
    first
}
