//! Decides what happens once a flow's dead letters are at their limit: whose may exceed it, and who is refused in return.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use accounting::Owner;
use broker::Broker;
use flows::{Arrival, Contention, DeadLetterShares, Id, envelope};
use parking_lot::Mutex;
use state::limits::FLOW_DEAD_SHARE;
use state::{FeedId, flow_queue};

use super::queues::client_of;

const READ_MESSAGES: u64 = 1_024;
const READ_BYTES: usize = 1 << 20;
/// Exempt dead letters may take this many times the limit of the queue: a full backlog, and its envelopes. The bound
/// matters for what cannot be refused, such as wills.
const EXEMPT_PER_QUEUE_LIMIT: u64 = 2;

/// What this node has read of a flow whose dead letters are at their limit.
#[derive(Clone)]
struct Tally {
    feed: FeedId,
    /// Letters ever purged or redriven. The shares cannot forget one, so a change starts a new tally.
    removed: u64,
    shares: DeadLetterShares,
    /// The tenants with letters, by their [identities](state::Settings::tenant_retired_ms). A change starts a new tally too.
    tenants: BTreeMap<String, u64>,
    next_letter: u64,
    /// Found in the replicated backlog, whose messages may have been published on any node.
    contention: Contention,
    next_queued: u64,
}

pub(super) struct DeadLetterOverflow {
    broker: Arc<Broker>,
    /// The limit of each queue.
    max_bytes: u64,
    tallies: Mutex<BTreeMap<Arc<str>, Tally>>,
    /// Whether `tallies` has any, for the publish path.
    is_active: AtomicBool,
}

impl DeadLetterOverflow {
    pub fn new(broker: &Arc<Broker>, max_bytes: u64) -> Self {
        Self {
            broker: broker.clone(),
            max_bytes,
            tallies: Mutex::default(),
            is_active: AtomicBool::new(false),
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// The user behind a client ID that has a connection or a session.
    pub fn user_of(&self, client: &str) -> Option<Arc<str>> {
        let login = self.broker.state().sessions().login(client);
        login.map(|login| login.user).filter(|user| !user.is_empty())
    }

    pub fn offender(
        &self,
        flow: &str,
        tenant: Option<&str>,
        client: &str,
        user: Option<&str>,
    ) -> Option<Owner> {
        let tallies = self.tallies.lock();
        let shares = &tallies.get(flow)?.shares;
        shares.offender(client, user).or_else(|| shares.offending_tenant(tenant)).cloned()
    }

    /// The offender as which a publisher is refused. For it, the queue is full with the exempt letters included.
    pub fn suspended(&self, flow: &str, topic: &str, client: &str, user: Option<&str>) -> Option<Owner> {
        let offender = self.offender(flow, mqtt::tenant::of_topic(topic), client, user)?;
        let (queued, dead) = self.bytes_of(flow);
        (queued + dead >= self.max_bytes).then_some(offender)
    }

    /// The size of the backlog, and of the dead letters.
    fn bytes_of(&self, flow: &str) -> (u64, u64) {
        let state = self.broker.state();
        let queue = state.work_queues().get(&flow_queue(flow));
        queue.map_or((0, 0), |queue| (queue.size().bytes, queue.dead.size().bytes))
    }

    /// The `max_bytes` of a command that stores dead letters; `None`: there is no room.
    pub async fn bury_limit(&self, flow: &str, contention: Option<Contention>) -> Option<u64> {
        let limit = self.max_bytes / FLOW_DEAD_SHARE;
        let exempt = match contention {
            // An unreadable record stalls the flow until the store has repaired it.
            Some(contention) => self.exempt_bytes(flow, contention).await.unwrap_or(0),
            None => 0,
        };
        let exempt = exempt.min(self.max_bytes * EXEMPT_PER_QUEUE_LIMIT);
        let (_, held) = self.bytes_of(flow);
        (held < limit + exempt).then_some(self.max_bytes + exempt * FLOW_DEAD_SHARE)
    }

    async fn exempt_bytes(&self, flow: &str, local: Contention) -> io::Result<u64> {
        let Some(mut tally) = self.refresh(flow).await? else { return Ok(0) };
        if self.broker.state().is_flow_out_of_disk(flow) {
            return Ok(0);
        }
        // An offender that has the flow to itself is buffered, but must leave room for the next publisher.
        let local = if self.bytes_of(flow).0 >= self.max_bytes / 2 { Contention::ALL } else { local };
        loop {
            let Contention { clients, owners, tenants } = tally.contention;
            let contention = Contention {
                clients: clients || local.clients,
                owners: owners || local.owners,
                tenants: tenants || local.tenants,
            };
            let exempt = tally.shares.exempt_bytes(contention);
            if exempt > tally.shares.retired_bytes()
                || tally.shares.offenders().next().is_none()
                || !self.search_backlog(flow, &mut tally).await?
            {
                return Ok(exempt);
            }
            self.save(flow, &tally);
        }
    }

    /// Looks for other publishers than the offenders in the next page of the backlog. Returns false at its end.
    async fn search_backlog(&self, flow: &str, tally: &mut Tally) -> io::Result<bool> {
        let unread = self.broker.state().work_queues().get(&flow_queue(flow)).and_then(|queue| {
            let positions = queue.holes.first_run(queue.oldest()?.max(tally.next_queued)..queue.enqueued());
            (!positions.is_empty()).then_some((queue.feed, positions))
        });
        let Some((feed, positions)) = unread else { return Ok(false) };
        tally.next_queued = positions.start;
        for (arrival, _) in self.read(flow, feed, positions).await? {
            let client = arrival.message.publisher();
            let user = arrival.username.as_deref().map(Arc::from).or_else(|| self.user_of(client));
            tally.contention.clients |= tally.shares.offender(client, None).is_none();
            // A client that has gone may have been one of the offender's.
            let is_known = user.is_some() || self.broker.state().sessions().client_id(client).is_some();
            tally.contention.owners |= is_known && tally.shares.offender(client, user.as_deref()).is_none();
            tally.contention.tenants |= tally.shares.offending_tenant(arrival.tenant()).is_none();
            tally.next_queued += 1;
        }
        Ok(true)
    }

    /// Reads the dead letters that are new, if they are at their limit. `None`: they are not.
    async fn refresh(&self, flow: &str) -> io::Result<Option<Tally>> {
        let limit = self.max_bytes / FLOW_DEAD_SHARE;
        let full = {
            let state = self.broker.state();
            let queue = state.work_queues().get(&flow_queue(flow));
            queue.filter(|queue| queue.dead.size().bytes >= limit).map(|queue| {
                let removed = queue.totals.dead_lettered.wrapping_sub(queue.dead.size().messages);
                (queue.dead.feed, removed, queue.dead.ranges().collect::<Vec<_>>())
            })
        };
        let Some((feed, removed, ranges)) = full else {
            self.forget(flow);
            return Ok(None);
        };
        let retired_ms = |tenant: &str| self.broker.state().settings().tenant_retired_ms(tenant);
        let mut known = self.tallies.lock().get(flow).cloned();
        if known.take_if(|tally| tally.tenants.iter().any(|(name, ms)| retired_ms(name) != *ms)).is_some() {
            self.forget(flow);
        }
        let mut tally =
            known.filter(|tally| (tally.feed, tally.removed) == (feed, removed)).unwrap_or_else(|| {
                let (shares, contention) = (DeadLetterShares::new(limit), Contention::default());
                Tally {
                    feed,
                    removed,
                    shares,
                    tenants: BTreeMap::new(),
                    next_letter: 0,
                    contention,
                    next_queued: 0,
                }
            });
        for range in ranges {
            tally.next_letter = tally.next_letter.max(range.start);
            while tally.next_letter < range.end {
                for (letter, bytes) in self.read(flow, feed, tally.next_letter..range.end).await? {
                    let identity = letter
                        .tenant()
                        .map(|name| *tally.tenants.entry(name.into()).or_insert_with(|| retired_ms(name)));
                    if identity.is_some_and(|ms| letter.at_ms < ms) {
                        tally.shares.add_retired(bytes);
                    } else {
                        tally.shares.add(&letter, bytes);
                    }
                    tally.next_letter += 1;
                }
            }
        }
        self.save(flow, &tally);
        Ok(Some(tally))
    }

    /// Keeps up with the dead letters that other nodes store, and with purges.
    pub async fn update(&self, flow: &str) {
        // The last tally stays in force. The store reports unreadable records itself.
        let _ = self.refresh(flow).await;
    }

    /// Forgets the flows that were removed.
    pub fn retain(&self, exists: impl Fn(&Arc<str>) -> bool) {
        let mut tallies = self.tallies.lock();
        tallies.retain(|flow, _| exists(flow));
        self.is_active.store(!tallies.is_empty(), Relaxed);
    }

    fn forget(&self, flow: &str) {
        let mut tallies = self.tallies.lock();
        if tallies.remove(flow).is_some() {
            self.is_active.store(!tallies.is_empty(), Relaxed);
        }
    }

    /// Workers and [`Self::update`] read concurrently, so a tally that is further along is kept.
    fn save(&self, flow: &str, tally: &Tally) {
        let progress = |tally: &Tally| (tally.feed, tally.removed, tally.next_letter, tally.next_queued);
        let mut tallies = self.tallies.lock();
        if tallies.get(flow).is_none_or(|known| progress(known) < progress(tally)) {
            tallies.insert(flow.into(), tally.clone());
            self.is_active.store(true, Relaxed);
        }
    }

    /// At least one message from `positions.start` on, each with its stored size.
    async fn read(
        &self,
        flow: &str,
        feed: FeedId,
        positions: Range<u64>,
    ) -> io::Result<Vec<(Arc<Arrival>, u64)>> {
        let positions = positions.start..positions.end.min(positions.start + READ_MESSAGES);
        let records = self.broker.flow_queues.read(flow, feed, positions, READ_BYTES).await?;
        let client = client_of(flow);
        let opened = records.iter().map(|record| {
            let waiting = envelope::open(&client, Id::default(), 0, record.message.clone());
            (waiting.arrival, record.message.size_bytes() as u64)
        });
        Ok(opened.collect())
    }
}
