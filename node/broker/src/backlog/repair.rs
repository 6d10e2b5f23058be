//! Fetches the stored messages that this node lacks from its peers.

use std::io;
use std::sync::Arc;

use cluster::peer::fetch_records;
use state::Needed;
use tracing::{error, info, warn};
use util::env;

use super::Backlogs;

impl Backlogs {
    /// Fetches what the current state refers to. Returns when nothing is missing, or when no peer has the rest.
    pub(crate) async fn catch_up(self: Arc<Self>) {
        let frozen = self.node.state().freeze_backlogs();
        let needed = Arc::new(env::blocking(move || frozen.survey().needed).await);
        if needed.records() == 0 {
            return;
        }
        let mut before = u64::MAX;
        loop {
            match self.repair(&needed).await {
                Ok(missing) if missing > 0 && missing < before => before = missing,
                // Peers delete what later entries of the log have consumed. The janitor looks again when those are applied.
                Ok(_) | Err(_) => return self.store.suspect(),
            }
        }
    }

    /// Asks each peer once for the `needed` records that are missing, and returns how many still are.
    pub(super) async fn repair(&self, needed: &Arc<Needed>) -> io::Result<u64> {
        let mut missing = self.find_missing(needed).await?;
        let before = missing.records();
        for (peer, _) in self.node.live_peers() {
            let Some(channel) = self.peers.bulk(peer).filter(|_| missing.records() > 0) else { continue };
            self.stats.lock().missing = missing.records();
            let imported = |count| self.stats.lock().repaired += count;
            if let Err(status) = fetch_records(channel, &missing, &self.store, imported).await {
                warn!(peer, error = status.message(), "cannot fetch stored messages from a peer");
            }
            missing = self.find_missing(needed).await?;
        }
        let missing = missing.records();
        if missing < before {
            info!(messages = before - missing, "fetched missing stored messages from a peer");
        }
        self.stats.lock().missing = missing;
        Ok(missing)
    }

    async fn find_missing(&self, needed: &Arc<Needed>) -> io::Result<Needed> {
        let (store, needed) = (self.store.clone(), needed.clone());
        env::blocking(move || store.missing(&needed)).await
    }
}

pub(super) fn report_unrepaired(missing: u64) {
    error!(
        missing,
        "stored messages are missing on this node, and no reachable peer has them; their consumers on this \
         node are blocked. Start the nodes that are down, or restore a backup"
    );
}
