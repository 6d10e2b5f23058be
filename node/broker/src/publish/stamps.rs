//! Adds [sender stamps](session::stamps) to the messages of this node's clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use mqtt::tenant;
use session::Conn;
use session::stamps::{CLIENT_ID, StampFilter, USERNAME, append, strip};

use crate::node::LocalNode;
use crate::topics::final_topic;

/// Stamps the messages of this node's clients.
pub struct SenderStamps {
    node: Arc<LocalNode>,
    filters: ArcSwap<Vec<StampFilter>>,
    /// Spares a node without filters the cost of loading them for every publish.
    has_filters: AtomicBool,
}

impl SenderStamps {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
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
        let stripped = if properties.is_empty() { None } else { strip(properties) };
        if !self.has_filters.load(Ordering::Acquire) || !self.covers(conn, final_topic(topic)) {
            return stripped;
        }
        let mut stamped = stripped.unwrap_or_else(|| properties.to_vec());
        let names = conn.namespace();
        if let Some(principal) = conn.principal() {
            append(&mut stamped, USERNAME, names.local_name(&principal.name));
        }
        append(&mut stamped, CLIENT_ID, names.local_name(client_id));
        Some(stamped)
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
