//! Drives the garbage collection of the message store.

use std::io;
use std::sync::Arc;

use backlog::{Collected, Compaction};
use state::Needed;
use util::env;

use super::Backlogs;

impl Backlogs {
    /// One bounded step of garbage collection. `keep_damaged`: damaged files stay, because their repair is incomplete.
    pub(super) async fn collect(&self, needed: Arc<Needed>, keep_damaged: bool) -> io::Result<Collected> {
        let is_nearly_full = self.store.disk_bytes() >= self.disk_budget() / 5 * 4;
        let compaction = if is_nearly_full { Compaction::Thorough } else { Compaction::Cheap };
        let store = self.store.clone();
        env::blocking(move || store.collect(&needed, compaction, keep_damaged)).await
    }
}
