//! When the oldest message of a stream or a work queue was published. The state does not know, since `apply` reads nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use state::{Address, FeedId};

use super::Backlogs;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Oldest {
    pub position: u64,
    /// By the replicated clock.
    pub received_ms: u64,
}

/// The oldest record of some feeds, as of the last refresh.
#[derive(Default)]
pub(crate) struct OldestRecords(Mutex<BTreeMap<FeedId, Oldest>>);

impl OldestRecords {
    pub(crate) fn get(&self, feed: FeedId) -> Option<Oldest> {
        self.0.lock().get(&feed).copied()
    }

    /// Reads those of these records that it does not know yet, and forgets all others.
    pub(crate) async fn refresh(&self, backlogs: &Arc<Backlogs>, addresses: Vec<Address>) {
        let mut fresh = BTreeMap::new();
        for Address { feed, position } in addresses {
            let oldest = match self.get(feed).filter(|known| known.position == position) {
                Some(known) => Some(known),
                None => {
                    let read =
                        backlogs.read(move |this| this.store.try_read(feed, position..position + 1, 0));
                    // It may have been consumed and deleted meanwhile.
                    let records = read.await.unwrap_or_default();
                    records.first().map(|record| Oldest { position, received_ms: record.received_ms })
                }
            };
            fresh.extend(oldest.map(|oldest| (feed, oldest)));
        }
        *self.0.lock() = fresh;
    }
}
