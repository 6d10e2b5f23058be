//! What this node does without a lease. Requests wait a moment for the lease to come back. If that takes
//! longer, most are refused.
//!
//! Requests that were on their way to other nodes when the lease was lost can be neither confirmed nor
//! refused for sure. They are given up when a majority elsewhere, if there is one, has had the time to declare
//! this node down. If it has done so, none of them takes effect after what the client does next on another node.
//! If not, only commands that name an incarnation become stale; other publishes may be delivered late.

pub mod monitor;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster::peer::lease::LeaseTimes;
use mqtt::ReasonCode;
use parking_lot::Mutex;
use session::{Conn, Minority, Reason};
use tokio::sync::Notify;
use util::env;

use crate::node::LocalNode;

/// Most requests that wait for the lease. Further ones are refused at once.
const DEFERRED_MAX: usize = 65_536;
/// Most bytes that these requests hold.
const DEFERRED_MAX_BYTES: usize = 64 << 20;
/// The reason string for 5.0 clients.
pub(crate) const NO_QUORUM: &str = "this node has lost quorum; try another node";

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
        Self::new(Minority::Qos0, Minority::DEFAULT_PATIENCE_MS, Self::DEFAULT_ELECTION_MS)
    }
}

/// What happens to a request that needs the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseCheck {
    Serve,
    /// The lease may come back soon.
    Wait,
    /// It has been away for too long.
    Refuse,
}

/// Called with whether there is a lease.
type Deferred = Box<dyn FnOnce(bool) + Send>;

/// Decides whether a request that needs the lease is served, deferred or refused, and holds the deferred ones.
pub struct LeaseGate {
    node: Arc<LocalNode>,
    rules: LeaseLossRules,
    outage: Outage,
    regained: Notify,
}

/// The current time without a lease, and the requests that wait for its end.
#[derive(Default)]
struct Outage {
    /// When the loss was noticed, by `env::boot_ms`; 0: there is a lease, or nobody has checked.
    since_ms: AtomicU64,
    /// Requests are waiting or being processed, which new ones must not overtake.
    occupied: AtomicBool,
    deferred: Mutex<DeferredQueue>,
    /// The lease has been gone for so long that the requests under way were given up.
    cut_off: AtomicBool,
}

#[derive(Default)]
struct DeferredQueue {
    requests: VecDeque<(usize, Deferred)>,
    bytes: usize,
}

impl Outage {
    /// Whether the lease has been away for no longer than `patience_ms`.
    fn is_short(&self, patience_ms: u64) -> bool {
        let since_ms = self.since_ms.load(Ordering::Acquire);
        patience_ms > 0 && (since_ms == 0 || env::boot_ms() < since_ms + patience_ms)
    }

    /// # Errors
    /// Too much is waiting already. Returns the request.
    fn push(&self, bytes: usize, request: Deferred) -> Result<(), Deferred> {
        let mut queue = self.deferred.lock();
        if queue.requests.len() >= DEFERRED_MAX || queue.bytes + bytes > DEFERRED_MAX_BYTES {
            return Err(request);
        }
        queue.bytes += bytes;
        queue.requests.push_back((bytes, request));
        self.occupied.store(true, Ordering::Release);
        Ok(())
    }

    /// Takes the oldest request. `None`: nothing is being processed any more.
    fn pop(&self) -> Option<Deferred> {
        let mut queue = self.deferred.lock();
        let Some((bytes, request)) = queue.requests.pop_front() else {
            self.occupied.store(false, Ordering::Release);
            return None;
        };
        queue.bytes -= bytes;
        Some(request)
    }

    /// Records that there has been no lease since this time. The first caller counts.
    fn notice(&self, since_ms: u64) {
        let _ = self.since_ms.compare_exchange(0, since_ms.max(1), Ordering::AcqRel, Ordering::Acquire);
    }

    /// Forgets the outage; if there still is no lease, a new one begins.
    fn reset(&self) {
        self.since_ms.store(0, Ordering::Release);
        self.cut_off.store(false, Ordering::Release);
    }
}

impl LeaseGate {
    pub(crate) fn new(node: &Arc<LocalNode>, rules: LeaseLossRules) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), rules, outage: Outage::default(), regained: Notify::new() })
    }

    /// Records that there is no lease. Other nodes rely on the lease until it expires, so the time counts from there,
    /// although a machine that was paused may notice its loss earlier.
    pub(crate) fn note_lease_loss(&self) {
        let lost = Some(&self.node.lease).filter(|lease| !lease.is_valid());
        self.outage.notice(lost.map_or(0, |lease| lease.runs_out_ms()).max(env::boot_ms()));
    }

    /// Whether the lease may still come back soon.
    pub(crate) fn is_patient(&self) -> bool {
        self.outage.is_short(self.rules.patience_ms)
    }

    /// For how long this node has been without its lease, milliseconds.
    pub fn without_lease_ms(&self) -> u64 {
        let since_ms = self.outage.since_ms.load(Ordering::Acquire);
        if since_ms == 0 || self.node.may_acknowledge() { 0 } else { env::boot_ms().saturating_sub(since_ms) }
    }

    /// Whether the lease has been gone for so long that nothing waits for the cluster any more.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.outage.cut_off.load(Ordering::Acquire) && !self.node.may_acknowledge()
    }

    /// Whether requests that concern only this node are served without a lease.
    pub(crate) fn serves_local_sessions(&self) -> bool {
        self.rules.minority == Minority::Available && self.node.is_alive()
    }

    /// Decides whether a request is processed now. Requests that change connections or subscriptions keep
    /// their order: one that arrives while others wait goes last.
    pub(crate) fn check(&self) -> LeaseCheck {
        let leased = self.node.may_acknowledge();
        if leased && !self.outage.occupied.load(Ordering::Acquire) {
            LeaseCheck::Serve
        } else if leased || self.is_patient() {
            LeaseCheck::Wait
        } else {
            LeaseCheck::Refuse
        }
    }

    /// Calls `request` once there is a lease again, or it has been gone for too long. If too much is waiting already,
    /// calls it at once, on this thread. `bytes` is about what the request holds.
    pub(crate) fn defer(&self, bytes: usize, request: impl FnOnce(bool) + Send + 'static) {
        if let Err(request) = self.outage.push(bytes, Box::new(request)) {
            request(false);
        }
    }

    /// As [`Self::defer`], but never calls `request` on this thread, so the caller may hold locks. Returns false if too
    /// much is waiting already.
    pub(crate) fn try_defer(&self, bytes: usize, request: impl FnOnce(bool) + Send + 'static) -> bool {
        self.outage.push(bytes, Box::new(request)).is_ok()
    }

    /// Calls `request` with true as soon as it may be served, which is usually now, or with false if it has to be refused.
    pub(crate) fn when_leased(&self, bytes: usize, request: impl FnOnce(bool) + Send + 'static) {
        match self.check() {
            LeaseCheck::Serve => request(true),
            LeaseCheck::Wait => self.defer(bytes, request),
            LeaseCheck::Refuse => request(false),
        }
    }

    /// Called when this node has a lease again.
    pub fn lease_regained(&self) {
        self.regained.notify_one();
    }

    /// The time without a lease counts from the start of an epoch.
    pub(crate) fn epoch_begun(&self) {
        self.outage.reset();
        self.regained.notify_one();
    }

    /// Completes when this node has a lease again, or has begun an epoch.
    pub(crate) async fn regained(&self) {
        self.regained.notified().await;
    }

    /// Processes waiting requests while nothing changes, because a request may have to wait again when it
    /// does.
    fn serve_deferred(&self, leased: bool) {
        let is_unchanged = || if leased { self.node.may_acknowledge() } else { !self.is_patient() };
        while is_unchanged()
            && let Some(request) = self.outage.pop()
        {
            session::batch_writes(|| request(leased));
        }
    }
}

/// Refuses a CONNECT. Another node may accept the client.
pub(crate) fn refuse_without_lease(conn: &Arc<Conn>) {
    conn.handshake().refuse(Reason::new(ReasonCode::ServerUnavailable, NO_QUORUM));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_requests_are_bounded() {
        let outage = Outage::default();
        assert!(outage.push(DEFERRED_MAX_BYTES, Box::new(|_| {})).is_ok());
        assert!(outage.push(1, Box::new(|_| {})).is_err());
        assert!(outage.occupied.load(Ordering::Acquire));
        assert!(outage.pop().is_some());
        assert!(outage.occupied.load(Ordering::Acquire), "the last one is being processed");
        assert!(outage.pop().is_none());
        assert!(!outage.occupied.load(Ordering::Acquire));
        for _ in 0..DEFERRED_MAX {
            assert!(outage.push(0, Box::new(|_| {})).is_ok());
        }
        assert!(outage.push(0, Box::new(|_| {})).is_err());
    }

    #[test]
    fn patience_starts_when_the_loss_is_noticed() {
        let outage = Outage::default();
        assert!(outage.is_short(1), "nobody has noticed");
        assert!(!outage.is_short(0), "without patience nothing waits");
        outage.since_ms.store(env::boot_ms().saturating_sub(100).max(1), Ordering::Release);
        assert!(outage.is_short(60_000));
        assert!(!outage.is_short(50));
        outage.reset();
        assert!(outage.is_short(50));
    }
}
