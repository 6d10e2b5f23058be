//! What this node does without a lease. Requests wait a moment for the lease to come back. If that takes
//! longer, most are refused.
//!
//! Requests that were on their way to other nodes when the lease was lost can be neither confirmed nor
//! refused for sure. They are given up when a majority elsewhere, if there is one, has had the time to declare
//! this node down. If it has done so, none of them takes effect after what the client does next on another node.
//! If not, only commands that name an incarnation become stale; other publishes may be delivered late.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster::peer::lease::LeaseTimes;
use mqtt::ReasonCode;
use parking_lot::Mutex;
use session::{AckTicket, Cause, Conn, PublishRefusal, Reason};
use tokio::sync::Notify;
use util::env;
use util::settings::word_setting;

use super::Broker;

/// Most requests that wait for the lease. Further ones are refused at once.
const WAITING_MAX: usize = 65_536;
/// Most bytes that these requests hold.
const WAITING_MAX_BYTES: usize = 64 << 20;
/// The reason string for 5.0 clients.
pub(super) const WHY: &str = "this node has lost the majority of its cluster; another one may serve you";

/// What a node does for its clients while it is cut off from the majority of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Minority {
    /// Passes QoS 0 between them, and acknowledges nothing.
    Qos0,
    /// Closes their connections, and accepts no new ones.
    Close,
    /// Also acknowledges what concerns only clean sessions of this node.
    Available,
}

/// How a node behaves without its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseLossRules {
    pub minority: Minority,
    /// How long requests wait for a lost lease to come back, from when the loss was noticed. 0: not at all.
    pub patience_ms: u64,
    /// How long requests under way are waited for, at least: until a majority elsewhere, if there is one, has
    /// declared this node down.
    pub under_way_ms: u64,
}

impl LeaseLossRules {
    /// About as long as a failover.
    pub const DEFAULT_PATIENCE_MS: u64 = 2_000;
    /// The slowest election with the default time-outs.
    const DEFAULT_ELECTION_MS: u64 = 850;

    /// The rules for elections that take at most `worst_election_ms`.
    pub fn new(minority: Minority, patience_ms: u64, worst_election_ms: u64) -> Self {
        let times = LeaseTimes::default();
        // The leader may have granted one renewal that this node has not heard of.
        let declared_down_ms = times.worst_ms(worst_election_ms) + times.renew_ms;
        Self { minority, patience_ms, under_way_ms: declared_down_ms - times.fence_ms }
    }
}

impl Default for LeaseLossRules {
    fn default() -> Self {
        Self::new(Minority::Qos0, Self::DEFAULT_PATIENCE_MS, Self::DEFAULT_ELECTION_MS)
    }
}

/// What happens to a request that needs the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseCheck {
    Serve,
    /// The lease may come back soon.
    Wait,
    /// It has been away for too long.
    Refuse,
}

/// Called with whether there is a lease.
type Request = Box<dyn FnOnce(&Arc<Broker>, bool) + Send>;

/// The current time without a lease, and the requests that wait for its end.
#[derive(Default)]
pub struct LeaseLoss {
    /// When the loss was noticed, by `env::boot_ms`; 0: there is a lease, or nobody has checked.
    since_ms: AtomicU64,
    /// Requests are waiting or being processed, which new ones must not overtake.
    occupied: AtomicBool,
    waiting: Mutex<Waiting>,
    regained: Notify,
    /// The lease has been gone for so long that the requests under way were given up.
    cut_off: AtomicBool,
    /// Connections whose claim of a client id is on its way through the log, by their numbers.
    claiming: Mutex<BTreeMap<u64, Arc<Conn>>>,
    /// Publishes that other nodes have confirmed. They are acknowledged once there is a lease.
    taken_over: Mutex<Vec<(Arc<Conn>, AckTicket, ReasonCode)>>,
}

#[derive(Default)]
struct Waiting {
    requests: VecDeque<(usize, Request)>,
    bytes: usize,
}

impl LeaseLoss {
    /// Called when the claim of the connection is proposed.
    pub(super) fn claim_begins(&self, conn: &Arc<Conn>) {
        self.claiming.lock().insert(conn.id(), conn.clone());
    }

    pub(super) fn claim_ended(&self, conn: &Conn) {
        self.claiming.lock().remove(&conn.id());
    }

    /// Acknowledges the publish when there is a lease.
    pub(super) fn acknowledge_later(&self, conn: &Arc<Conn>, ticket: AckTicket, reason: ReasonCode) {
        self.taken_over.lock().push((conn.clone(), ticket, reason));
    }

    /// Whether the lease has been away for no longer than `patience_ms`.
    fn is_short(&self, patience_ms: u64) -> bool {
        let since_ms = self.since_ms.load(Ordering::Acquire);
        patience_ms > 0 && (since_ms == 0 || env::boot_ms() < since_ms + patience_ms)
    }

    /// # Errors
    /// Too much is waiting already. Returns the request.
    fn push(&self, bytes: usize, request: Request) -> Result<(), Request> {
        let mut waiting = self.waiting.lock();
        if waiting.requests.len() >= WAITING_MAX || waiting.bytes + bytes > WAITING_MAX_BYTES {
            return Err(request);
        }
        waiting.bytes += bytes;
        waiting.requests.push_back((bytes, request));
        self.occupied.store(true, Ordering::Release);
        Ok(())
    }

    /// Takes the oldest request. `None`: nothing is being processed any more.
    fn pop(&self) -> Option<Request> {
        let mut waiting = self.waiting.lock();
        let Some((bytes, request)) = waiting.requests.pop_front() else {
            self.occupied.store(false, Ordering::Release);
            return None;
        };
        waiting.bytes -= bytes;
        Some(request)
    }

    /// Records that there has been no lease since this time. The first caller counts.
    fn notice(&self, since_ms: u64) {
        let _ = self.since_ms.compare_exchange(0, since_ms.max(1), Ordering::AcqRel, Ordering::Acquire);
    }

    /// Starts the time without a lease again, if there still is none.
    fn begin_again(&self) {
        self.since_ms.store(0, Ordering::Release);
        self.cut_off.store(false, Ordering::Release);
        self.regained.notify_one();
    }
}

impl Broker {
    fn rules(&self) -> LeaseLossRules {
        self.wiring().map(|w| w.lease_loss).unwrap_or_default()
    }

    /// Records that there is no lease. Callers that leave something undone because of that must call this, or
    /// a loss between two checks would go unnoticed. Other nodes rely on the lease until it expires, so the
    /// time counts from there, although a machine that was paused may notice its loss earlier.
    pub(super) fn note_lease_loss(&self) {
        let lost = self.wiring().map(|w| &w.lease).filter(|lease| !lease.is_valid());
        self.lease_loss.notice(lost.map_or(0, |lease| lease.runs_out_ms()).max(env::boot_ms()));
    }

    /// Whether the lease may still come back soon.
    pub(super) fn is_patient(&self) -> bool {
        self.lease_loss.is_short(self.rules().patience_ms)
    }

    /// For how long this node has been without its lease, milliseconds.
    pub fn without_lease_ms(&self) -> u64 {
        let since_ms = self.lease_loss.since_ms.load(Ordering::Acquire);
        if since_ms == 0 || self.may_acknowledge() { 0 } else { env::boot_ms().saturating_sub(since_ms) }
    }

    /// Whether the lease has been gone for so long that nothing waits for the cluster any more.
    pub(super) fn is_cut_off(&self) -> bool {
        self.lease_loss.cut_off.load(Ordering::Acquire) && !self.may_acknowledge()
    }

    /// Whether requests that concern only this node are served without a lease.
    pub(super) fn serves_its_own(&self) -> bool {
        self.rules().minority == Minority::Available && self.is_alive()
    }

    /// Decides whether a request is processed now. Requests that change connections or subscriptions keep
    /// their order: one that arrives while others wait goes last.
    pub(super) fn check_lease(&self) -> LeaseCheck {
        let leased = self.may_acknowledge();
        if leased && !self.lease_loss.occupied.load(Ordering::Acquire) {
            LeaseCheck::Serve
        } else if leased || self.is_patient() {
            LeaseCheck::Wait
        } else {
            LeaseCheck::Refuse
        }
    }

    /// Calls `request` once there is a lease again, or it has been gone for too long. If too much is waiting
    /// already, calls it at once, on this thread. `bytes` is about what the request holds.
    pub(super) fn when_leased(
        self: &Arc<Self>,
        bytes: usize,
        request: impl FnOnce(&Arc<Self>, bool) + Send + 'static,
    ) {
        if let Err(request) = self.lease_loss.push(bytes, Box::new(request)) {
            request(self, false);
        }
    }

    /// Routes the publisher's held messages once there is a lease again, or it has been gone for too long.
    /// May be called with the publisher's order locked. Returns false if too much is waiting already.
    pub(super) fn drain_when_leased(&self, conn: &Arc<Conn>, bytes: usize) -> bool {
        let conn = conn.clone();
        self.lease_loss.push(bytes, Box::new(move |broker, _| broker.drain_held(&conn))).is_ok()
    }

    /// Called when this node has a lease again, or has begun an epoch.
    pub fn lease_regained(&self) {
        self.lease_loss.regained.notify_one();
    }

    pub(super) fn begin_lapse_again(&self) {
        self.lease_loss.begin_again();
    }

    /// Completes when this node has a lease again, or has begun an epoch.
    pub(super) async fn regained_lease(&self) {
        self.lease_loss.regained.notified().await;
    }

    pub(super) fn look_at_lease(self: &Arc<Self>) {
        if self.may_acknowledge() {
            let lapsed = self.lease_loss.since_ms.swap(0, Ordering::AcqRel) != 0;
            self.lease_loss.cut_off.store(false, Ordering::Release);
            self.acknowledge_taken_over();
            self.serve_waiting(true);
            if lapsed {
                // Deliveries were held back.
                self.pump_all();
            }
            return;
        }
        self.note_lease_loss();
        if self.is_patient() {
            return;
        }
        self.serve_waiting(false);
        if self.rules().minority == Minority::Close {
            for conn in self.clients.all() {
                conn.close(Cause::Server, Reason::new(ReasonCode::ServerShuttingDown, WHY));
            }
        }
        if !self.lease_loss.is_short(self.rules().under_way_ms) {
            self.give_up_under_way();
        }
    }

    fn acknowledge_taken_over(self: &Arc<Self>) {
        let taken_over = std::mem::take(&mut *self.lease_loss.taken_over.lock());
        for (conn, ticket, reason) in taken_over {
            session::batch_writes(|| self.acknowledge(&conn, Some(ticket), reason));
        }
    }

    /// Gives up the requests under way. Once for each loss of the lease, because later requests are refused
    /// at once.
    fn give_up_under_way(self: &Arc<Self>) {
        let claiming = std::mem::take(&mut *self.lease_loss.claiming.lock());
        claiming.into_values().for_each(|conn| refuse_without_lease(&conn));
        if self.lease_loss.cut_off.swap(true, Ordering::AcqRel) {
            return;
        }
        self.acknowledge_taken_over();
        for conn in self.clients.all() {
            session::batch_writes(|| self.give_up_on(&conn));
        }
    }

    fn give_up_on(self: &Arc<Self>, conn: &Arc<Conn>) {
        if let Some(order) = conn.publish_order().lock().as_mut() {
            order.stop_waiting();
        }
        // What has not left this node is refused for sure, and QoS 0 between its clients goes on.
        self.drain_held(conn);
        let mut order = conn.publish_order().lock();
        let publishes = conn.acks().fail_pending(PublishRefusal::NoLease.code(), WHY);
        if publishes > 0 {
            order.get_or_insert_default().note_refused();
        }
        for _ in 0..publishes {
            conn.context().counters.publish_refused(PublishRefusal::NoLease);
        }
    }

    /// Processes waiting requests while nothing changes, because a request may have to wait again when it
    /// does.
    fn serve_waiting(self: &Arc<Self>, leased: bool) {
        let is_so = || if leased { self.may_acknowledge() } else { !self.is_patient() };
        while is_so()
            && let Some(request) = self.lease_loss.pop()
        {
            session::batch_writes(|| request(self, leased));
        }
    }
}

/// Refuses a CONNECT. Another node may accept the client.
pub(super) fn refuse_without_lease(conn: &Arc<Conn>) {
    conn.handshake().refuse(Reason::new(ReasonCode::ServerUnavailable, WHY));
}

word_setting!(Minority { Qos0 = "qos0", Close = "close", Available = "available" });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_requests_are_bounded() {
        let lease_loss = LeaseLoss::default();
        assert!(lease_loss.push(WAITING_MAX_BYTES, Box::new(|_, _| {})).is_ok());
        assert!(lease_loss.push(1, Box::new(|_, _| {})).is_err());
        assert!(lease_loss.occupied.load(Ordering::Acquire));
        assert!(lease_loss.pop().is_some());
        assert!(lease_loss.occupied.load(Ordering::Acquire), "the last one is being processed");
        assert!(lease_loss.pop().is_none());
        assert!(!lease_loss.occupied.load(Ordering::Acquire));
        for _ in 0..WAITING_MAX {
            assert!(lease_loss.push(0, Box::new(|_, _| {})).is_ok());
        }
        assert!(lease_loss.push(0, Box::new(|_, _| {})).is_err());
    }

    #[test]
    fn patience_starts_when_the_loss_is_noticed() {
        let lease_loss = LeaseLoss::default();
        assert!(lease_loss.is_short(1), "nobody has noticed");
        assert!(!lease_loss.is_short(0), "without patience nothing waits");
        lease_loss.since_ms.store(env::boot_ms().saturating_sub(100).max(1), Ordering::Release);
        assert!(lease_loss.is_short(60_000));
        assert!(!lease_loss.is_short(50));
        lease_loss.begin_again();
        assert!(lease_loss.is_short(50));
    }
}
