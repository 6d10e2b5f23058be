//! Inspects a node's message store from outside.

use std::sync::Arc;

use backlog::MessageStore;
use broker::Broker;
use state::{Address, FeedRange, Needed, Record, RecordSource as _};

/// A store, and the records that its node's state refers to.
pub struct StoreView {
    store: Arc<MessageStore>,
    pub needed: Needed,
}

impl StoreView {
    pub fn of(broker: &Broker) -> Self {
        let needed = broker.state().freeze_backlogs().survey().needed;
        Self { store: broker.backlogs.store().clone(), needed }
    }

    pub fn bytes(&self) -> u64 {
        self.store.bytes()
    }

    /// The needed records that are absent or known to be damaged. Unlike a failed read, this does not prompt the node
    /// to fetch them.
    pub fn missing(&self) -> Result<Needed, String> {
        self.store.missing(&self.needed).map_err(|error| format!("cannot be checked: {error}"))
    }

    pub fn check_complete(&self) -> Result<(), String> {
        let missing = self.missing()?;
        if missing.records() == 0 { Ok(()) } else { Err(format!("lacks {:?}", missing.ranges())) }
    }

    /// Reads all needed records. As for a consumer, a failed read prompts a repair.
    pub fn read_needed(&self) -> Result<Vec<(Address, Arc<Record>)>, String> {
        let mut all = Vec::new();
        for FeedRange { feed, mut positions } in self.needed.ranges().iter().cloned() {
            while !positions.is_empty() {
                let records = self.store.read(feed, positions.clone(), usize::MAX);
                for record in
                    records.map_err(|error| format!("cannot read {positions:?} of feed {feed}: {error}"))?
                {
                    all.push((Address { feed, position: positions.start }, record));
                    positions.start += 1;
                }
            }
        }
        Ok(all)
    }
}
