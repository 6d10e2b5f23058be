//! Decides for each new subscription whether it gets its own copy of a message.

use std::sync::Arc;

use parking_lot::Mutex;
use session::{Conn, SubscribeItem};
use state::{COPY_PER_IDENTIFIER_LEVEL, Overlap};

use crate::node::LocalNode;

pub struct OverlapPolicy {
    node: Arc<LocalNode>,
    overlap: Mutex<Overlap>,
}

impl OverlapPolicy {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Self {
        Self { node: node.clone(), overlap: Mutex::default() }
    }

    /// Applies to subscriptions that are made from now on.
    pub fn set(&self, overlap: Overlap) {
        *self.overlap.lock() = overlap;
    }

    /// The items of a SUBSCRIBE that has a subscription identifier, with the options to store.
    pub(crate) fn mark<'a>(&self, conn: &Conn, items: &[SubscribeItem<'a>]) -> Vec<SubscribeItem<'a>> {
        // Nodes of older releases would ignore the mark, and queue other copies than this one.
        let is_understood =
            !conn.is_persistent() || self.node.state().cluster().feature_level() >= COPY_PER_IDENTIFIER_LEVEL;
        let overlap = if is_understood { *self.overlap.lock() } else { Overlap::Merged };
        items.iter().map(|item| SubscribeItem { options: overlap.mark(item.options), ..*item }).collect()
    }
}
