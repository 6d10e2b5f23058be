//! Adds [sender stamps](session::stamps) to the messages of this node's clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use auth::Ask;
use mqtt::{QoS, tenant};
use session::Conn;
use session::stamps::{
    CLIENT_ID, RESPONSE_DENIED, StampFilter, USERNAME, append, is_response_denied, response_topic, strip,
};

use crate::access::Acl;
use crate::node::LocalNode;
use crate::topics::final_topic;

/// Stamps the messages of this node's clients.
pub struct SenderStamps {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    filters: ArcSwap<Vec<StampFilter>>,
    /// Spares a node without filters the cost of loading them for every publish.
    has_filters: AtomicBool,
}

impl SenderStamps {
    pub(crate) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            filters: ArcSwap::default(),
            has_filters: AtomicBool::new(false),
        })
    }

    pub fn set_filters(&self, filters: Vec<StampFilter>) {
        let has_filters = !filters.is_empty();
        self.filters.store(Arc::new(filters));
        self.has_filters.store(has_filters, Ordering::Release);
    }

    /// The properties with which a client's message is published. `None`: those that the client sent. The state
    /// must not be locked.
    #[inline]
    pub(crate) fn apply(
        &self,
        conn: &Conn,
        client_id: &str,
        topic: &str,
        properties: &[u8],
    ) -> Option<Vec<u8>> {
        let vetted = if properties.is_empty() { None } else { self.vet(conn, client_id, properties) };
        if !self.has_filters.load(Ordering::Acquire) || !self.covers(conn, final_topic(topic)) {
            return vetted;
        }
        let mut stamped = vetted.unwrap_or_else(|| properties.to_vec());
        let names = conn.namespace();
        if let Some(principal) = conn.principal() {
            append(&mut stamped, USERNAME, names.local_name(&principal.name));
        }
        append(&mut stamped, CLIENT_ID, names.local_name(client_id));
        Some(stamped)
    }

    /// Removes forged stamps, and marks a Response Topic that the client has no access to. `None`: nothing changes.
    fn vet(&self, conn: &Conn, client_id: &str, properties: &[u8]) -> Option<Vec<u8>> {
        let stripped = strip(properties);
        let is_permitted = |local: &str| self.permits_response(conn, client_id, local);
        if response_topic(properties).is_none_or(is_permitted) || is_response_denied(properties) {
            return stripped;
        }
        let mut marked = stripped.unwrap_or_else(|| properties.to_vec());
        append(&mut marked, RESPONSE_DENIED, "true");
        Some(marked)
    }

    fn permits_response(&self, conn: &Conn, client_id: &str, local: &str) -> bool {
        let topic = conn.namespace().mount(final_topic(local));
        let permits = |ask: Ask<'_>| self.acl.permits_as(conn, client_id, ask);
        [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce].into_iter().any(|qos| {
            permits(Ask::Subscribe { filter: &topic, qos })
                || permits(Ask::Publish { topic: &topic, qos, retain: false })
        })
    }

    fn covers(&self, conn: &Conn, topic: &str) -> bool {
        let matches = |topic: &str| self.filters.load().iter().any(|filter| filter.matches(topic));
        if let Some(tenant) = conn.tenant() {
            return matches(topic) || tenant.unmount(topic).is_some_and(|local| matches(&local));
        }
        // A tenant's clients would take an outsider's name for that of one of their own users.
        let is_declared = |name| self.node.state().settings().tenant(name).is_some();
        matches(topic) && !tenant::of_topic(topic).is_some_and(is_declared)
    }
}
