//! Clients that are let in before the log has them: clean sessions without a will, which leave nothing behind. Their
//! claims follow within half a second, together with those of others. A client that is gone by then was never in the log.
//!
//! A node that is the whole cluster decides alone. Any other one asks the leader whether another node has let in a client
//! with this id ([`cluster::peer::lease::Lease::reserve`]). `DESIGN.md` says why CONNACK is still the truth.
//!
//! Until its claim is committed, a connection has the incarnation 0.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::raft::{Abandoned, Applied};
use mqtt::ReasonCode;
use parking_lot::Mutex;
use session::{Cause, Conn, Grant, WriteBatch};
use state::{Claim, Command, Incarnation, LogIn, Outcome, Rival, Rivals};
use util::env;

use super::Broker;
use super::tap::event;

/// How long the first of them waits for others before all are claimed: an entry of the log costs more than a client.
const TOGETHER_MS: u64 = 400;
/// More of them do not wait.
const TOGETHER_MAX: usize = 4096;
/// How long [`Broker::newcomers_claimed`] waits for the log.
const CLAIMED_WITHIN: Duration = Duration::from_secs(1);

/// Clients that were let in before their claims were committed.
#[derive(Default)]
pub(super) struct Newcomers {
    /// Those whose claims were not proposed yet, the oldest first. A connection that ends must not keep its socket.
    waiting: Mutex<Vec<(Weak<Conn>, LogIn)>>,
    /// When the first of these came, by [`env::boot_ms`].
    since_ms: AtomicU64,
    /// All of them.
    count: AtomicUsize,
}

impl Broker {
    /// Whether the client can be let in before its claim is committed: it leaves nothing behind, nobody would miss it,
    /// and this node knows of nobody else with its client id.
    pub(super) fn may_let_in_early(&self, conn: &Conn, log_in: &LogIn) -> bool {
        let LogIn { claim: Claim { client, expiry_s, will, .. }, login, rivals } = log_in;
        let is_tapped = || {
            let wants = |tap: &dyn super::Tap| {
                tap.wants(event::CONNECTED) || tap.wants(event::DISCONNECTED) || tap.wants_presence()
            };
            self.tap().is_some_and(wants)
        };
        *expiry_s == 0
            && will.is_none()
            && *rivals == Rivals::default()
            && self.knows_logins()
            && !is_tapped()
            && !self.is_presubscribed(conn, client, false)
            && {
                let state = self.state();
                state.is_free_of_sessions(client)
                    && !state.tells_of(client, &login.user)
                    && state.owner(client).is_none_or(|(node, ..)| node == self.me())
            }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.wiring().is_some_and(|wiring| (wiring.is_alone)())
    }

    /// Lets a client in for which [`Self::may_let_in_early`] holds, if no other node has done so lately. If that is
    /// unknown, the log decides.
    pub(super) fn let_in_early(self: &Arc<Self>, conn: &Arc<Conn>, log_in: LogIn, assigned: bool) {
        if self.is_alone() {
            self.let_in_at_once(conn, log_in, assigned);
            if !self.is_alone() {
                // A node began to join meanwhile, and `log_all` may not have seen this client.
                self.claim_newcomers();
            }
            return;
        }
        let Some(wiring) = self.wiring() else { return };
        let (broker, conn, client) = (self.clone(), conn.clone(), log_in.claim.client.clone());
        let reserved = move |is_reserved: bool| {
            // The client must not be told before it is registered.
            let _turn = WriteBatch::begin();
            // The log may have given the client id away meanwhile.
            if is_reserved && broker.may_acknowledge() && broker.may_let_in_early(&conn, &log_in) {
                broker.let_in_at_once(&conn, log_in, assigned);
            } else {
                broker.claim(&conn, log_in, assigned);
            }
        };
        wiring.lease.reserve(client, Box::new(reserved));
    }

    fn let_in_at_once(self: &Arc<Self>, conn: &Arc<Conn>, log_in: LogIn, assigned: bool) {
        let client_id = log_in.claim.client.clone();
        let granted = Grant {
            client_id: client_id.clone(),
            assigned,
            incarnation: 0,
            session_present: false,
            persistent: false,
            expiry_s: 0,
            queue_head: 0,
        };
        if !conn.accept(granted) {
            return;
        }
        self.newcomers.count.fetch_add(1, Ordering::Relaxed);
        {
            let mut waiting = self.newcomers.waiting.lock();
            if waiting.is_empty() {
                self.newcomers.since_ms.store(env::boot_ms(), Ordering::Relaxed);
            }
            waiting.push((Arc::downgrade(conn), log_in));
        }
        if let Some(older) = self.clients.insert(conn.clone()) {
            self.close_replaced(&older, Some(Rival::ClientId));
            // The new client may leave before it has a claim that would end this one.
            if older.incarnation() > 0 {
                self.give_up(&client_id, older.incarnation());
            }
        }
        self.welcome(conn);
        // An earlier claim of another node could not see this connection.
        if self.state().owner(&client_id).is_some_and(|(node, ..)| node != self.me()) {
            self.close_replaced(conn, Some(Rival::ClientId));
        }
    }

    /// Call this regularly.
    pub(super) fn claim_newcomers_in_time(self: &Arc<Self>) {
        let since_ms = self.newcomers.since_ms.load(Ordering::Relaxed);
        let are_many = self.newcomers.count.load(Ordering::Relaxed) > TOGETHER_MAX;
        if !self.has_newcomers() || are_many || env::boot_ms() >= since_ms + TOGETHER_MS {
            self.claim_newcomers();
        }
    }

    /// Proposes the claims of those that are still here.
    pub fn claim_newcomers(self: &Arc<Self>) {
        let Some(wiring) = self.wiring() else { return };
        // Read before the clients, so that it says nothing of later ones.
        let reserved = wiring.lease.reserved();
        if !self.has_newcomers() {
            return wiring.lease.logged(reserved);
        }
        // Without an epoch, the claims fail at once. What their clients are told is written after the lock is released.
        let _turn = WriteBatch::begin();
        // Under the lock, so that a client's claims reach the log in their order.
        let mut waiting = self.newcomers.waiting.lock();
        let all = std::mem::take(&mut *waiting);
        let count = all.len();
        let is_here = |(conn, log_in): (Weak<Conn>, LogIn)| {
            Some((conn.upgrade().filter(|conn| !conn.is_closing())?, log_in))
        };
        let here: Vec<_> = all.into_iter().filter_map(is_here).collect();
        self.newcomers.count.fetch_sub(count - here.len(), Ordering::Relaxed);
        if !self.has_newcomers() {
            return wiring.lease.logged(reserved);
        }
        let last = here.len().saturating_sub(1);
        for (at, (conn, log_in)) in here.into_iter().enumerate() {
            // The last one takes the others along, and all before it are in the log when it is.
            let is_last = at == last;
            self.claim_newcomer(&conn, log_in, is_last.then_some(reserved));
        }
    }

    /// `reserved`: the reservation up to which the log has all clients once it has this one.
    fn claim_newcomer(self: &Arc<Self>, conn: &Arc<Conn>, mut log_in: LogIn, reserved: Option<u64>) {
        // Whoever has the client id by then came later: the log decided, and this client was let in before.
        log_in.rivals.refuse = true;
        let (broker, conn) = (self.clone(), conn.clone());
        let done = Box::new(move |result| {
            broker.newcomer_claimed(&conn, result);
            if let (Some(reserved), Some(wiring)) = (reserved, broker.wiring()) {
                wiring.lease.logged(reserved);
            }
        });
        match reserved {
            Some(_) => self.propose(Command::LogIn(log_in), done),
            None => self.propose_leisurely(Command::LogIn(log_in), done),
        }
    }

    fn newcomer_claimed(self: &Arc<Self>, conn: &Arc<Conn>, result: Result<Applied, Abandoned>) {
        let Some(client) = conn.client_arc() else { return };
        match result.map(|applied| applied.outcome) {
            Ok(Outcome::Claimed { incarnation, .. }) => self.own(conn, client, incarnation),
            Ok(Outcome::Occupied(_)) => {
                let owner = self.state().owner(client);
                if owner.is_none_or(|(node, ..)| node == self.me()) && !conn.is_closing() {
                    // An older connection of this node, whose claim was on its way.
                    if let Some((.., older)) = owner {
                        self.give_up(client, older);
                    }
                    return self.claim_newcomer(conn, self.log_in_again(conn, client), None);
                }
                self.close_replaced(conn, Some(Rival::ClientId));
            }
            _ => conn.close(Cause::Server, ReasonCode::ServerShuttingDown),
        }
        self.newcomers.count.fetch_sub(1, Ordering::Relaxed);
    }

    /// Gives the connection the incarnation of its claim.
    fn own(self: &Arc<Self>, conn: &Arc<Conn>, client: &Arc<str>, incarnation: Incarnation) {
        if !self.clients.claimed(conn, incarnation) {
            // It ended meanwhile, and could not say which claim to release.
            return self.give_up(client, incarnation);
        }
        let owner = self.state().owner(client);
        if owner.is_none_or(|(.., current)| current != incarnation) {
            self.close_replaced(conn, Some(Rival::ClientId));
        }
        self.publish_after_claim(conn);
    }

    fn log_in_again(&self, conn: &Conn, client: &Arc<str>) -> LogIn {
        let claim =
            Claim { client: client.clone(), clean_start: true, expiry_s: 0, will: None, receive_maximum: 1 };
        LogIn { claim, login: self.login_of(conn, client), rivals: Rivals::default() }
    }

    /// Another node has claimed a client id. Closes the connection that has it here, if the log does not know of that.
    pub(super) fn close_newcomer(&self, command: &Command) {
        let (client, by) = match command {
            Command::LogIn(log_in) => (&log_in.claim.client, Some(Rival::ClientId)),
            // Of a flow or an operator.
            Command::Claim(claim) => (&claim.client, None),
            _ => return,
        };
        let is_lost = || self.state().owner(client).is_none_or(|(node, ..)| node != self.me());
        if let Some(conn) = self.clients.owner(client, 0).filter(|_| is_lost()) {
            self.close_replaced(&conn, by);
            self.clients.leave(&conn);
        }
    }

    /// Completes when the replicated state has all clients that are connected now, to any node.
    pub async fn newcomers_claimed(self: &Arc<Self>) {
        let here = async {
            if self.has_newcomers() {
                self.claim_newcomers();
                let nothing = Command::Sweep { clients: Vec::new(), routes: Vec::new() };
                let _ = self.propose_and_wait(nothing).await;
            }
        };
        let elsewhere = async {
            if let Some(wiring) = self.wiring().filter(|_| !self.is_alone()) {
                wiring.lease.all_logged().await;
            }
        };
        // Without a majority the state cannot change.
        let _ = tokio::time::timeout(CLAIMED_WITHIN, async { tokio::join!(here, elsewhere) }).await;
    }

    /// Replaces the client id of an applied claim by the copy of its connection, so that the node has only one.
    pub(super) fn share_client_id(&self, command: &mut Command) {
        if let Command::LogIn(LogIn { claim, .. }) = command
            && let Some(conn) = self.clients.get(&claim.client)
            && let Some(client) = conn.client_arc()
        {
            claim.client = client.clone();
        }
    }

    pub(super) fn has_newcomers(&self) -> bool {
        self.newcomers.count.load(Ordering::Relaxed) > 0
    }
}
