//! Reads backlogs for the consumers on this node: first the entries, which go through the log to get their packet ids,
//! then the messages, when a client has room for them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use state::limits::{LOAD_BYTES, WhenFull};
use state::{Address, Advance, Command, ConsumerId, Evictor, Loaded, RecordSource as _, Size};
use util::env;

use super::Backlogs;
use super::properties::message_at;

/// Pause after a failed read, in which the record may be repaired.
const READ_RETRY: Duration = Duration::from_millis(250);
/// Nothing wakes the reader of a shared subscription, so it polls this often, and gives up after so many polls.
const GROUP_POLL: Duration = Duration::from_millis(10);
const GROUP_POLLS: u32 = 50;

impl Backlogs {
    /// Moves stored messages into the consumer's queue while that has room. Does nothing if that is under way.
    pub(crate) fn fill(self: &Arc<Self>, consumer: ConsumerId) {
        if self.page_for(&consumer).is_none() || !self.filling.lock().insert(consumer.clone()) {
            return;
        }
        let this = self.clone();
        env::spawn_on(&self.node.runtime, async move {
            this.fill_while_room(&consumer).await;
            this.filling.lock().remove(&consumer);
            // A call between the last check and the removal was ignored.
            this.fill(consumer);
        });
    }

    async fn fill_while_room(self: &Arc<Self>, consumer: &ConsumerId) {
        let mut polls = 0;
        loop {
            if self.page_for(consumer).is_none() {
                polls += 1;
                if matches!(consumer, ConsumerId::Session(_)) || polls > GROUP_POLLS {
                    return;
                }
                tokio::time::sleep(GROUP_POLL).await;
                continue;
            }
            polls = 0;
            let reading = consumer.clone();
            let is_done = match self.read(move |this| this.next_page(&reading)).await {
                Ok(None) => true,
                Ok(Some(advance)) => {
                    self.node.log.propose_and_wait(Command::Advance(vec![advance])).await.is_ok()
                }
                // The store has logged the damage, and the janitor repairs it.
                Err(_) => false,
            };
            if !is_done {
                tokio::time::sleep(READ_RETRY).await;
            }
        }
    }

    /// How much to read for the consumer. `None`: nothing, or it is up to another node.
    fn page_for(&self, consumer: &ConsumerId) -> Option<Size> {
        let node = &self.node;
        let is_memory_short = node.queue_memory.footprint_bytes() >= self.memory_budget;
        let page = node.state().fill_size(consumer, is_memory_short).filter(|_| node.is_alive())?;
        let is_ours = match consumer {
            ConsumerId::Session(client) => node
                .state()
                .sessions()
                .owner(client)
                .is_some_and(|(owner, epoch, _)| node.is_current(owner, epoch)),
            ConsumerId::Group(filter) => node.is_chosen_for(filter),
            ConsumerId::Stream(_) | ConsumerId::WorkQueue(_) => false,
        };
        is_ours.then_some(page)
    }

    /// Blocks.
    fn next_page(&self, consumer: &ConsumerId) -> io::Result<Option<Advance>> {
        let Some(page) = self.page_for(consumer) else { return Ok(None) };
        let Some(mut backlog) = self.node.state().backlog(consumer) else { return Ok(None) };
        let limits = self.node.state().cluster().queue_limits(self.node.me);
        if limits.when_full == WhenFull::DropOldest {
            let mut evictor = Evictor::new(&*self.store);
            if limits.size() != Size::MAX {
                // Expired messages take no room from others.
                evictor.skip_expired(&mut backlog)?;
            }
            evictor.enforce(&mut backlog, &limits);
        }
        backlog.fill(page, &*self.store)?;
        Ok(Some(backlog.into_advance()))
    }

    /// Reads messages for a client. If the first cannot be read, returns nothing after a pause.
    pub(crate) async fn load(self: &Arc<Self>, addresses: Vec<Address>) -> Loaded {
        let is_wanted = !addresses.is_empty();
        let loaded = self.read(move |this| this.read_messages(&addresses)).await;
        if is_wanted && loaded.is_empty() {
            tokio::time::sleep(READ_RETRY).await;
        }
        loaded
    }

    /// Stops at the first that cannot be read. Blocks.
    fn read_messages(&self, addresses: &[Address]) -> Loaded {
        let mut loaded = Loaded::new();
        for run in addresses.chunk_by(|a, b| a.feed == b.feed && a.position + 1 == b.position) {
            let mut rest = run;
            while let Some(&Address { feed, position }) = rest.first() {
                let positions = position..position + rest.len() as u64;
                let Ok(records) = self.store.read(feed, positions, LOAD_BYTES) else { return loaded };
                loaded.extend(
                    rest.iter()
                        .zip(&records)
                        .map(|(address, record)| (*address, message_at(record, *address))),
                );
                rest = &rest[records.len()..];
            }
        }
        loaded
    }
}
