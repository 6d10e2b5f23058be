//! Sessions that this node reads itself, for flows. They are persistent sessions like those of clients, but have no
//! connection. The claim fences the reader of a source. The queue only has what the level 10 release left of a flow's
//! backlog: nothing subscribes these sessions any more.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use accounting::{Category, Owner, Requester, Reservation};
use cluster::raft::Abandoned;
use mqtt::Message;
use parking_lot::Mutex;
use session::held_bytes;
use state::{
    CONSUMER_PREFIX, Claim, Claimant, Command, ConsumerId, DeliveryStep, Incarnation, Loaded, Outcome,
    QueueSeq, Release, WillFate,
};
use tokio::sync::Notify;

use crate::backlog::Backlogs;
use crate::log::{Proposal, Sponsor};
use crate::node::LocalNode;

/// Messages at QoS 0 that wait for a consumer. Further ones are dropped, as are those beyond its share of memory.
const QOS_0_MAX: usize = 4_096;
/// How often a consumer checks the lease after it was lost.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Acknowledgements in one command.
const STEPS_MAX: usize = 4_096;

/// This consumer no longer owns its session: another node does, or this node's epoch has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node no longer owns the flow's session")]
pub struct Ended;

/// Why a node cannot read a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsumeError {
    #[error(transparent)]
    Ended(#[from] Ended),
    #[error(transparent)]
    Abandoned(#[from] Abandoned),
}

/// A message for a consumer.
#[derive(Clone, Debug)]
pub struct Consumed {
    /// Its position in the queue; `None` at QoS 0, which is not queued.
    pub seq: Option<QueueSeq>,
    /// The identifier of the session's subscriptions, which was drawn at random; 0 at QoS 0. With it, a position names
    /// one message.
    pub origin: u32,
    pub message: Arc<Message>,
    pub retain: bool,
    /// How long it has waited in the queue. The cluster's clock moves in steps, so a wait of under a second counts as 0.
    pub age_ms: u64,
}

/// The messages at QoS 0 that wait for a consumer.
#[derive(Debug)]
struct Unqueued {
    messages: VecDeque<Arc<Message>>,
    reservation: Reservation,
}

impl Unqueued {
    /// Returns false if there is no room.
    fn push(&mut self, message: impl FnOnce() -> Arc<Message>) -> bool {
        let message = (self.messages.len() < QOS_0_MAX).then(message);
        let fits =
            |message: &Arc<Message>| self.reservation.try_grow(held_bytes(&message.borrow()) as u64).is_ok();
        let Some(message) = message.filter(fits) else { return false };
        self.messages.push_back(message);
        true
    }

    fn pop(&mut self) -> Option<Arc<Message>> {
        let message = self.messages.pop_front()?;
        self.reservation.resize(self.reservation.bytes() - held_bytes(&message.borrow()) as u64);
        Some(message)
    }
}

/// What the log tells a consumer.
#[derive(Debug)]
struct Link {
    incarnation: Incarnation,
    changed: Notify,
    is_over: AtomicBool,
    qos_0: Mutex<Unqueued>,
    dropped: AtomicU64,
}

impl Link {
    fn end(&self) {
        self.is_over.store(true, Ordering::Release);
        self.changed.notify_one();
    }
}

/// The sessions that this node reads itself.
pub struct Consumers {
    node: Arc<LocalNode>,
    backlogs: Arc<Backlogs>,
    /// By client id.
    links: Mutex<HashMap<Arc<str>, Arc<Link>>>,
}

impl Consumers {
    pub(crate) fn new(node: &Arc<LocalNode>, backlogs: &Arc<Backlogs>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), backlogs: backlogs.clone(), links: Mutex::default() })
    }

    /// Takes over the session `client`, creating it if necessary, and reads its queue.
    ///
    /// # Errors
    /// See [`ConsumeError`].
    pub async fn consume(self: &Arc<Self>, client: &str) -> Result<Consumer, ConsumeError> {
        let client: Arc<str> = client.into();
        let claim = Claim {
            clean_start: false,
            expiry_s: u32::MAX,
            ..Claim::new(client.clone(), Claimant::client(u16::MAX))
        };
        let claimed = self.node.log.submit_and_wait(sponsor_of(&client), Command::Claim(claim)).await?;
        let Outcome::Claimed { incarnation, .. } = claimed.outcome else { return Err(Ended.into()) };
        let reservation = self.node.memory.reservation(Category::Outbound, &Owner::Client(client.clone()));
        let link = Arc::new(Link {
            incarnation,
            changed: Notify::new(),
            is_over: AtomicBool::new(false),
            qos_0: Mutex::new(Unqueued { messages: VecDeque::new(), reservation }),
            dropped: AtomicU64::new(0),
        });
        // Register first, then check ownership again: an earlier takeover, or an earlier end of this epoch, could not
        // see this consumer.
        self.insert(&client, &link);
        let next = self.node.state().sessions().queue_head(&client).unwrap_or(0);
        let consumer = Consumer { consumers: self.clone(), client, link, next };
        let owner = self.node.state().sessions().owner(&consumer.client);
        if !self.node.is_alive() || owner.is_none_or(|(.., current)| current != incarnation) {
            consumer.link.end();
            return Err(Ended.into());
        }
        Ok(consumer)
    }

    /// Messages at QoS 0 that a session has lost since the last call, because too many waited. `None`: this node does
    /// not read it.
    pub fn take_dropped(&self, client: &str) -> Option<u64> {
        let consumers = self.links.lock();
        let link = consumers.get(client).filter(|link| !link.is_over.load(Ordering::Acquire))?;
        Some(link.dropped.swap(0, Ordering::Relaxed))
    }

    fn insert(&self, client: &Arc<str>, link: &Arc<Link>) {
        if let Some(older) = self.links.lock().insert(client.clone(), link.clone()) {
            older.end();
        }
    }

    fn remove(&self, client: &str, incarnation: Incarnation) {
        let mut all = self.links.lock();
        if all.get(client).is_some_and(|link| link.incarnation == incarnation) {
            all.remove(client);
        }
    }

    fn with(&self, client: &str, incarnation: Incarnation, f: impl FnOnce(&Link)) {
        if let Some(link) = self.links.lock().get(client).filter(|link| link.incarnation == incarnation) {
            f(link);
        }
    }

    /// There is something new in the queue.
    pub(crate) fn wake(&self, client: &str, incarnation: Incarnation) {
        self.with(client, incarnation, |link| link.changed.notify_one());
    }

    /// Another connection or node has taken the session over.
    pub(crate) fn end(&self, client: &str, incarnation: Incarnation) {
        self.with(client, incarnation, Link::end);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.links.lock().is_empty()
    }

    /// This node's epoch has ended.
    pub(crate) fn end_all(&self) {
        self.links.lock().drain().for_each(|(_, link)| link.end());
    }

    /// A message at QoS 0. Returns false if no consumer has this client id.
    pub(crate) fn pass(&self, client: &str, message: impl FnOnce() -> Arc<Message>) -> bool {
        let Some(link) = self.links.lock().get(client).cloned() else { return false };
        let is_taken = link.qos_0.lock().push(message);
        if is_taken {
            link.changed.notify_one();
        } else {
            link.dropped.fetch_add(1, Ordering::Relaxed);
            self.node.drops.local(client, state::DropReason::SlowSubscriber, 1, None);
        }
        true
    }
}

/// Reads the queue of a session. Dropping it gives the session up; what was not [done](Self::done) waits for the next
/// owner.
pub struct Consumer {
    consumers: Arc<Consumers>,
    client: Arc<str>,
    link: Arc<Link>,
    next: QueueSeq,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer")
            .field("client", &self.client)
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}

impl Consumer {
    /// The next messages, oldest first, at most `max`. Waits until there is one. A message is returned once.
    ///
    /// # Errors
    /// [`Ended`]: the session has another owner.
    pub async fn next(&mut self, max: usize) -> Result<Vec<Consumed>, Ended> {
        loop {
            if self.link.is_over.load(Ordering::Acquire) {
                return Err(Ended);
            }
            if !self.consumers.node.may_acknowledge() {
                // Another node may own the session by now.
                tokio::time::sleep(LEASE_POLL_INTERVAL).await;
                continue;
            }
            let taken = self.take(max).await;
            if !taken.is_empty() {
                return Ok(taken);
            }
            self.link.changed.notified().await;
        }
    }

    async fn take(&mut self, max: usize) -> Vec<Consumed> {
        let Consumers { node, backlogs, .. } = &*self.consumers;
        let incarnation = self.link.incarnation;
        let (mut taken, mut loaded) = (Vec::new(), Loaded::new());
        while taken.len() < max && !self.link.is_over.load(Ordering::Acquire) {
            let (from, room) = (self.next, max - taken.len());
            let page =
                node.state().sessions().deliveries_with(&self.client, incarnation, from, room, &loaded);
            if page.has_backlog {
                backlogs.fill(ConsumerId::Session(self.client.clone()));
            }
            self.next = page.next;
            let now_ms = node.clock.now_ms();
            taken.extend(page.items.into_iter().map(|item| Consumed {
                seq: Some(item.seq),
                // It outlives the subscriptions.
                origin: item.subscription_ids.first().copied().unwrap_or(0),
                message: item.message,
                retain: item.retain,
                age_ms: Some(now_ms.saturating_sub(item.received_ms)).filter(|ms| *ms >= 1_000).unwrap_or(0),
            }));
            if !page.expired.is_empty() {
                node.drops.expired_in_queue(&self.client, page.expired.len());
                self.consumers.node.log.submit(Proposal::of_node(self.progress(&page.expired)), drop);
            }
            if page.needs_load {
                // Nothing is awaited with messages in hand: the caller may cancel this.
                if !taken.is_empty() {
                    break;
                }
                let addresses = node.state().sessions().to_load(&self.client, incarnation, page.next, room);
                // The flow accounts for the messages that it takes.
                (loaded, _) = backlogs.load(&self.client, addresses).await;
            } else if page.next == from {
                break;
            }
        }
        let mut qos_0 = self.link.qos_0.lock();
        let unqueued = std::iter::from_fn(|| qos_0.pop()).take(max - taken.len());
        taken.extend(unqueued.map(|message| Consumed {
            seq: None,
            origin: 0,
            retain: message.retain,
            message,
            age_ms: 0,
        }));
        taken
    }

    fn progress(&self, done: &[QueueSeq]) -> Command {
        let steps = done.iter().map(|seq| (*seq, DeliveryStep::Done)).collect();
        Command::Progress { client: self.client.clone(), incarnation: self.link.incarnation, steps }
    }

    /// Removes messages from the queue. When it returns, no later owner gets them.
    ///
    /// # Errors
    /// [`Ended`]: the session has another owner, which may process them again.
    pub async fn done(&self, positions: &[QueueSeq]) -> Result<(), Ended> {
        for some in positions.chunks(STEPS_MAX) {
            let applied = self
                .consumers
                .node
                .log
                .submit_and_wait(Sponsor::Node, self.progress(some))
                .await
                .map_err(|_| Ended)?;
            if applied.outcome == Outcome::Stale {
                return Err(Ended);
            }
        }
        Ok(())
    }

    /// Completes when the session has another owner.
    pub async fn ended(&self) {
        while !self.link.is_over.load(Ordering::Acquire) {
            self.link.changed.notified().await;
        }
    }
}

fn sponsor_of(client: &Arc<str>) -> Sponsor {
    let owner = match client.strip_prefix(CONSUMER_PREFIX) {
        Some(flow) => Owner::Flow(flow.into()),
        None => Owner::Client(client.clone()),
    };
    Sponsor::Requester(Requester::client(owner, client.clone()))
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let (client, incarnation) = (self.client.clone(), self.link.incarnation);
        self.consumers.remove(&client, incarnation);
        if !self.link.is_over.load(Ordering::Acquire) {
            let sponsor = sponsor_of(&client);
            let release = Command::Release(Release {
                sent: Some(self.next),
                ..Release::new(client, incarnation, WillFate::Discard)
            });
            self.consumers.node.log.submit(Proposal::new(sponsor, release), drop);
        }
    }
}
