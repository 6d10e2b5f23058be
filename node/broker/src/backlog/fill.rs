//! Reads backlogs for the consumers on this node: first the entries, which go through the log to get their packet ids,
//! then the messages, when a client has room for them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, Lane, Owner, Requester, Reservation};
use state::limits::{LOAD_BYTES, UNDER_PRESSURE, WhenFull};
use state::{Address, Advance, Body, CONSUMER_PREFIX, Command, ConsumerId, Evictor, Loaded, Size};
use tokio::sync::oneshot;
use util::env;

use super::Backlogs;
use super::properties::message_at;
use super::reads::{RECORD_OVERHEAD_BYTES, footprint};
use crate::log::{Proposal, Sponsor};
use crate::pacing::{Cost, Ticket};

/// Pause after a failed read, in which the record may be repaired.
const READ_RETRY: Duration = Duration::from_millis(250);
/// Nothing wakes the reader of a shared subscription, so it polls this often, and gives up after so many polls.
const GROUP_POLL: Duration = Duration::from_millis(10);
const GROUP_POLLS: u32 = 50;
/// The memory with which a session's page is read if its owner has none left.
const SESSION_PAGE_MIN_BYTES: u64 = 16 << 10;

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
            let Some(page) = self.page_for(consumer) else {
                polls += 1;
                if matches!(consumer, ConsumerId::Session(_)) || polls > GROUP_POLLS {
                    return;
                }
                tokio::time::sleep(GROUP_POLL).await;
                continue;
            };
            polls = 0;
            let is_done = match self.read_next_page(consumer.clone(), page).await {
                (Ok(None), _) => true,
                (Ok(Some(advance)), memory) => self.propose_page(advance, memory).await,
                // The store has logged the damage, and the janitor repairs it.
                (Err(_), _) => false,
            };
            if !is_done {
                tokio::time::sleep(READ_RETRY).await;
            }
        }
    }

    async fn propose_page(self: &Arc<Self>, advance: Advance, memory: Reservation) -> bool {
        let bytes = payload_bytes(&advance);
        let client =
            if let ConsumerId::Session(client) = &advance.consumer { Some(client.clone()) } else { None };
        let requester = Requester { owner: self.owner_of(&advance.consumer), client };
        let ticket = Ticket::unordered(requester, Cost::of_page(advance.entries.len(), bytes));
        let must_wait =
            move |this: &Self| bytes as u64 > 2 * UNDER_PRESSURE.bytes && this.queue_budget.is_overdrawn();
        let (this, (done, applied)) = (self.clone(), oneshot::channel());
        self.node.log.pacer.pace(ticket, move |permit| {
            // The log accounts for it from here on.
            drop(memory);
            // Thousands of pages may have been read before the first was applied.
            if must_wait(&this) || !this.is_wanted(&advance.consumer) {
                return;
            }
            let proposal = Proposal::new(Sponsor::Paid(permit), Command::Advance(vec![advance]));
            this.node.log.submit(proposal, move |result| _ = done.send(result.is_ok()));
        });
        let is_applied = applied.await.unwrap_or(false);
        // The page would only be read and discarded again.
        while !is_applied && must_wait(self) && self.node.is_alive() {
            tokio::time::sleep(READ_RETRY).await;
        }
        is_applied
    }

    /// What a shared subscription reads goes through the log, and stays in memory until it is consumed.
    fn is_wanted(&self, consumer: &ConsumerId) -> bool {
        let ConsumerId::Group(filter) = consumer else { return true };
        self.queue_budget.may_prefetch() || self.node.state().shared().has_connected_member(filter)
    }

    async fn read_next_page(
        self: &Arc<Self>,
        consumer: ConsumerId,
        page: Size,
    ) -> (io::Result<Option<Advance>>, Reservation) {
        let owner = self.owner_of(&consumer);
        let ConsumerId::Session(client) = &consumer else {
            let read = move |this: &Self, memory: &mut Reservation| this.next_page(&consumer, memory);
            return self.read_page(&owner, Lane::Indexed, memory_for(page), read).await;
        };
        let requester = Requester::client(owner.clone(), client.clone());
        // A session's page keeps no payloads, so the read slots bound its memory. If it waited for more, others' stalled
        // clients would hold up its backlog.
        let mut memory = self.node.memory.reservation(Category::Replays, &owner);
        let read = move |this: &Self| {
            memory.resize(memory_for(page).min(memory.room().max(SESSION_PAGE_MIN_BYTES)));
            (this.next_page(&consumer, &mut memory), memory)
        };
        self.read_for(requester, read).await
    }

    /// How much to read for the consumer. `None`: nothing, or it is up to another node.
    fn page_for(&self, consumer: &ConsumerId) -> Option<Size> {
        let node = &self.node;
        let is_memory_short = self.queue_budget.is_exhausted();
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
        (is_ours && self.is_wanted(consumer)).then_some(page)
    }

    fn owner_of(&self, consumer: &ConsumerId) -> Owner {
        match consumer {
            ConsumerId::Session(client) => match client.strip_prefix(CONSUMER_PREFIX) {
                Some(flow) => Owner::Flow(flow.into()),
                None => {
                    let user = self.node.state().sessions().login(client).map(|login| login.user);
                    Owner::of_client(user.as_ref().filter(|user| !user.is_empty()), client)
                }
            },
            // A client with many shared subscriptions gets no more turns than with one.
            ConsumerId::Group(filter) => {
                let member = self.node.state().shared().any_member(filter);
                self.owner_of(&ConsumerId::Session(member.unwrap_or_else(|| filter.clone())))
            }
            ConsumerId::Stream(name) => Owner::Stream(name.clone()),
            ConsumerId::WorkQueue(name) => Owner::Queue(name.clone()),
        }
    }

    /// Sizes the page by `memory`, and resizes that to what it has read before the next read starts. Blocks.
    fn next_page(&self, consumer: &ConsumerId, memory: &mut Reservation) -> io::Result<Option<Advance>> {
        let Some(page) = self.page_for(consumer) else { return Ok(None) };
        let divisor = memory_for(page).div_ceil(memory.bytes().max(1)).max(1);
        let page = Size { messages: page.messages.div_ceil(divisor), bytes: page.bytes.div_ceil(divisor) };
        let page = self.queue_budget.fit(page, self.filling.lock().len());
        let Some(mut backlog) = self.node.state().backlog(consumer) else { return Ok(None) };
        let limits = self.node.state().cluster().queue_limits(self.node.me);
        if limits.when_full == WhenFull::DropOldest {
            let mut evictor = Evictor::new(&*self.store);
            if backlog.exceeds(limits.size()) {
                // Expired messages take no room from others.
                evictor.skip_expired(&mut backlog)?;
            }
            evictor.enforce(&mut backlog, &limits);
        }
        self.heads.with(consumer, |heads| backlog.fill_with(page, &*self.store, heads))?;
        let advance = backlog.into_advance();
        memory.resize((payload_bytes(&advance) + size_of_val(&advance.entries[..])) as u64);
        Ok(Some(advance))
    }

    /// Reads the first of these messages for a client, and more while its owner has memory. Keep the reservation as long
    /// as the messages. If the first cannot be read, returns nothing after a pause.
    pub(crate) async fn load(
        self: &Arc<Self>,
        client: &Arc<str>,
        addresses: Vec<Address>,
    ) -> (Loaded, Reservation) {
        let (owner, count) = (self.owner_of(&ConsumerId::Session(client.clone())), addresses.len() as u64);
        let mut memory = self.node.memory.reservation(Category::Replays, &owner);
        // Waiting for memory could deadlock: the connection has already reserved room for these messages.
        let read = move |this: &Self| {
            memory.resize(memory_for(Size { messages: count, bytes: u64::MAX }).min(memory.room()));
            let loaded = this.read_messages(&addresses, memory.bytes());
            memory.resize(loaded.values().map(|message| footprint(message)).sum());
            (loaded, memory)
        };
        let (loaded, memory) = self.read_for(Requester::client(owner, client.clone()), read).await;
        if count > 0 && loaded.is_empty() {
            tokio::time::sleep(READ_RETRY).await;
        }
        (loaded, memory)
    }

    /// Stops at the first that cannot be read, or that uses up `memory_bytes`. Blocks.
    fn read_messages(&self, addresses: &[Address], mut memory_bytes: u64) -> Loaded {
        let mut loaded = Loaded::new();
        for run in addresses.chunk_by(|a, b| a.feed == b.feed && a.position < b.position) {
            let (mut rest, positions) = (run, run.iter().map(|at| at.position).collect::<Vec<_>>());
            while let Some(&Address { feed, .. }) = rest.first() {
                let unread = &positions[run.len() - rest.len()..];
                let Ok(records) = self.store.try_read_each(feed, unread, memory_bytes) else {
                    self.store.suspect();
                    return loaded;
                };
                for (address, record) in rest.iter().zip(&records) {
                    loaded.insert(*address, message_at(record, *address));
                    memory_bytes = memory_bytes.saturating_sub(footprint(&record.message));
                    if memory_bytes == 0 {
                        return loaded;
                    }
                }
                rest = &rest[records.len()..];
            }
        }
        loaded
    }
}

fn payload_bytes(advance: &Advance) -> usize {
    let inline = advance.entries.iter().filter(|entry| matches!(entry.body, Body::Inline(_)));
    inline.map(|entry| entry.body.size_bytes()).sum()
}

/// The memory that reading a page takes. No more than [`LOAD_BYTES`] of its payloads are kept at a time.
fn memory_for(page: Size) -> u64 {
    page.messages.saturating_mul(RECORD_OVERHEAD_BYTES).saturating_add(page.bytes.min(LOAD_BYTES as u64))
}
