//! Adds [sender stamps](session::stamps) to the messages of this node's clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use session::Conn;
use session::stamps::{CLIENT_ID, StampFilter, USERNAME, append, strip};

use super::delayed::final_topic;

/// Stamps the messages of this node's clients.
#[derive(Default)]
pub struct SenderStamps {
    filters: ArcSwap<Vec<StampFilter>>,
    /// Spares a node without filters the cost of loading them for every publish.
    has_filters: AtomicBool,
}

impl SenderStamps {
    pub fn set_filters(&self, filters: Vec<StampFilter>) {
        let has_filters = !filters.is_empty();
        self.filters.store(Arc::new(filters));
        self.has_filters.store(has_filters, Ordering::Release);
    }

    /// The properties with which a client's message is published. `None`: those that the client sent.
    #[inline]
    pub(crate) fn apply(
        &self,
        conn: &Conn,
        client_id: &str,
        topic: &str,
        properties: &[u8],
    ) -> Option<Vec<u8>> {
        let stripped = if properties.is_empty() { None } else { strip(properties) };
        if !self.has_filters.load(Ordering::Acquire) || !self.covers(topic) {
            return stripped;
        }
        let mut stamped = stripped.unwrap_or_else(|| properties.to_vec());
        if let Some(principal) = conn.principal() {
            append(&mut stamped, USERNAME, &principal.name);
        }
        append(&mut stamped, CLIENT_ID, client_id);
        Some(stamped)
    }

    fn covers(&self, topic: &str) -> bool {
        let topic = final_topic(topic);
        self.filters.load().iter().any(|filter| filter.matches(topic))
    }
}
