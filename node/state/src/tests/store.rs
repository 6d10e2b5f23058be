//! A map as the message store, and what a node does with it.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

#[derive(Default)]
pub(crate) struct Records {
    pub by_address: BTreeMap<Address, Arc<Record>>,
    pub reads: AtomicUsize,
}

impl Records {
    pub(super) fn insert(&mut self, record: &Arc<Record>) {
        for target in &record.targets {
            let old = self.by_address.insert(target.address(), Arc::clone(record));
            assert!(old.is_none(), "{target:?} is used twice");
        }
    }
}

impl RecordSource for Records {
    fn read(&self, feed: FeedId, positions: Range<u64>, _: usize) -> io::Result<Vec<Arc<Record>>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        // Short reads, as at the end of a file.
        let found = positions.take(5).map_while(|position| self.by_address.get(&Address { feed, position }));
        let records: Vec<_> = found.cloned().collect();
        if records.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(records) }
    }
}

pub(super) fn session(client: &str) -> ConsumerId {
    ConsumerId::Session(client.into())
}

pub(super) fn messages(messages: u64) -> Size {
    Size { messages, ..Size::MAX }
}

pub(super) fn restored(state: &State) -> State {
    State::read(&mut bytes(state).as_slice(), Arc::default()).expect("a snapshot")
}

impl Rig {
    /// Nodes 1 and 2 with these queue limits, after one second.
    pub fn with_store(queue: QueueLimits) -> Self {
        Self::default().with_queue_limits(queue)
    }

    /// As [`Self::with_store`], at the last release without a message store.
    pub fn before_store(queue: QueueLimits) -> Self {
        Self::at(V0_1_SECOND).with_queue_limits(queue)
    }

    /// Starts nodes 1 and 2 with these queue limits, and lets one second pass.
    pub fn with_queue_limits(mut self, queue: QueueLimits) -> Self {
        (1..=2).for_each(|node| self.up_with(node, NodeLimits { queue, ..NodeLimits::default() }));
        self.tick(1_000);
        self
    }

    /// Creates a session with these subscriptions, and disconnects it.
    pub fn offline(&mut self, client: &str, subs: &[Subscription]) {
        let (incarnation, _) = self.claim(1, persistent(client));
        self.subscribe(1, client, incarnation, subs);
        self.release(1, client, incarnation, WillFate::Discard);
    }

    /// Publishes each number as a payload.
    pub fn publish_all(&mut self, topic: &str, numbers: Range<u64>) {
        numbers.for_each(|n| _ = self.publish(1, message(topic, &n.to_string(), 1)));
    }

    /// The `Advance` that the consumer's node would propose for a page.
    pub fn next_page(&self, consumer: &ConsumerId, page: Size) -> Option<Advance> {
        let (mut backlog, limits) = (self.state.backlog(consumer)?, self.state.cluster().queue_limits(1));
        if limits.when_full == WhenFull::DropOldest {
            Evictor::new(&self.records).enforce(&mut backlog, &limits);
        }
        backlog.fill(page, &self.records).expect("needed records");
        Some(backlog.into_advance())
    }

    pub fn advance(&mut self, advance: Advance) {
        let (node, ..) = self.state.cluster.nodes.live().next().expect("a live node");
        assert_eq!(self.run(node, Command::Advance(vec![advance])), Outcome::Ok);
    }

    /// Applies the next page if the consumer has room for it.
    pub fn fill(&mut self, consumer: &ConsumerId) -> bool {
        let advance = self.state.fill_size(consumer, false).and_then(|page| self.next_page(consumer, page));
        advance.map(|advance| self.advance(advance)).is_some()
    }

    /// Drops the stored messages that have expired or exceed the session's limits, as the leader does.
    pub fn evict(&mut self, client: &str) {
        let mut backlog = self.state.backlog(&session(client)).expect("a backlog");
        let mut evictor = Evictor::new(&self.records);
        evictor.skip_expired(&mut backlog).expect("needed records");
        let limits = self.state.cluster().queue_limits(1);
        if limits.when_full == WhenFull::DropOldest {
            evictor.enforce(&mut backlog, &limits);
        }
        self.advance(backlog.into_advance());
    }

    /// Connects a persistent session, and reads the first page of its backlog as its node does. Returns whether the
    /// session was present.
    pub fn resume(&mut self, node: NodeId, client: &str) -> bool {
        let (_, session_present) = self.claim(node, persistent(client));
        self.fill(&session(client));
        session_present
    }

    /// The first deliveries that the owner may send, with their messages read from the store.
    pub fn page(&self, client: &str, incarnation: Incarnation, max: usize) -> DeliveryPage {
        self.page_from(client, incarnation, 0, max)
    }

    pub fn page_from(
        &self,
        client: &str,
        incarnation: Incarnation,
        from: QueueSeq,
        max: usize,
    ) -> DeliveryPage {
        let sessions = self.state.sessions();
        let read = |address| (address, Arc::clone(&self.records.by_address[&address].message));
        let loaded = sessions.to_load(client, incarnation, from, max).into_iter().map(read).collect();
        sessions.deliveries_with(client, incarnation, from, max, &loaded)
    }

    /// Sends and acknowledges up to `max` deliveries of a connected client.
    pub fn consume(&mut self, client: &str, max: usize) -> DeliveryPage {
        let (node, _, incarnation) = self.state.sessions().owner(client).expect("a connection");
        let page = self.page(client, incarnation, max);
        let done = page.items.iter().map(|item| item.seq).chain(page.expired.iter().copied());
        let steps: Vec<_> = done.map(|seq| (seq, DeliveryStep::Done)).collect();
        if !steps.is_empty() {
            self.progress(node, client, incarnation, &steps);
        }
        page
    }

    /// All that a connected client gets.
    pub fn drain(&mut self, client: &str) -> Vec<String> {
        let mut payloads = Vec::new();
        loop {
            let (is_filled, page) = (self.fill(&session(client)), self.consume(client, usize::MAX));
            if !is_filled && page.items.is_empty() && page.expired.is_empty() {
                return payloads;
            }
            payloads.extend(page.items.iter().map(|item| text(&item.message)));
        }
    }

    /// The session's whole queue from a position on, as operators see it.
    pub fn listing(&self, client: &str, from: QueueSeq, max: usize) -> Vec<Pending> {
        self.state.queue_listing(client).map_or(Vec::new(), |all| all.page(from, max, &self.records))
    }

    pub fn payload_of(&self, pending: &Pending) -> String {
        text(&pending.body.read(&self.records).expect("a needed record"))
    }

    pub fn dropped_for(&self, reason: DropReason) -> u64 {
        self.dropped.iter().filter(|dropped| dropped.reason == reason).map(|dropped| dropped.count).sum()
    }

    /// Deletes every record that the state does not need.
    pub fn collect(&mut self) {
        let needed = self.state.freeze_backlogs().survey().needed;
        self.records.by_address.retain(|address, _| needed.contains(*address));
        assert_eq!(self.records.by_address.len() as u64, needed.records(), "a needed record is gone");
    }
}
