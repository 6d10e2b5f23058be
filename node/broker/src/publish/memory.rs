//! Refuses publishes that would stay in memory while the node is short of it.
//!
//! The limits of retained and delayed messages bound those stores, but not their sum with connections and sessions, and
//! an operator may set them above the memory limit. Resident memory is local to a node, so `apply` cannot check it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mqtt::{Publication, topic};

use crate::node::LocalNode;

pub struct MemoryGuard {
    node: Arc<LocalNode>,
    is_short: AtomicBool,
}

impl MemoryGuard {
    pub(super) fn new(node: &Arc<LocalNode>) -> Self {
        Self { node: node.clone(), is_short: AtomicBool::new(false) }
    }

    /// Sets whether memory is short, and returns the previous value.
    pub fn set_short(&self, is_short: bool) -> bool {
        self.is_short.swap(is_short, Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn refuses(&self, publication: &Publication<'_>) -> bool {
        self.is_short.load(Ordering::Relaxed) && self.grows_state(publication)
    }

    #[cold]
    fn grows_state(&self, publication: &Publication<'_>) -> bool {
        if topic::is_delayed(publication.topic) {
            return true;
        }
        if !publication.retain || publication.payload.is_empty() {
            return false;
        }
        let state = self.node.state();
        state.retained().get(publication.topic).is_none_or(|old| publication.size_bytes() > old.size_bytes())
    }
}
