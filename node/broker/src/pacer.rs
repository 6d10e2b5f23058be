//! Shares the log between owners, by limiting the work that this node has in flight to it.
//!
//! The proposer's queue is FIFO, so every command waits for the expensive ones ahead of it: large messages, and small
//! commands with a large fan-out. An expensive command therefore needs a permit. Without one it waits in a fair
//! queue of owners. Cheap commands need none and overtake it, unless there are so many that the queue grows.
//!
//! The forward streams are FIFO too, and have a pacer of their own. So do cheap publishes once they need permits.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, Class, FairQueue, Owner};
use parking_lot::{Mutex, MutexGuard};
use session::{Conn, Path};
use state::limits::{ENTRIES_PER_DELIVERY, FAN_OUT_MAX, REPLAY_VISITS_MAX, weighted_fan_out};
use state::{Claim, Command, Incarnation, Release, WillFate};
use tokio::sync::oneshot;
use util::batch::{Flush, flush_later};
use util::env;

use crate::index::IndexLock;
use crate::node::LocalNode;
use crate::node::clients::owner_of;
use crate::node::log::Log;

/// A command with a smaller fan-out needs no permit while the proposer's queue is short.
const FAN_OUT_EXEMPT: usize = 64;
/// A smaller fan-out never counts.
const FAN_OUT_TRIVIAL: usize = 4;
/// A smaller message needs no permit while the proposer's queue is short.
const BYTES_EXEMPT: usize = 16 << 10;
/// The fill level of that queue from which every message needs one. Overload protection starts at a quarter.
const CONGESTION_EXEMPT: f64 = 1.0 / 16.0;
/// Costs are estimates, so the window is also bounded by the measured time that its commands will take in `apply`. From
/// half of this, none is exempt.
pub(crate) const APPLY_MS_MAX: u32 = 60;
/// The permits that may be outstanding regardless, or commands without permits could starve all others.
pub(crate) const PERMITS_MIN: usize = 128;
/// See [`Cost::is_cheap`].
const CHEAP_BYTES: usize = 2 << 10;
/// The cheap publishes of a connection that share a turn. With one per turn, a steady publisher would fall ever further
/// behind among thousands of owners.
pub(crate) const PUBLISHES_PER_TURN: u8 = 128;
/// The bytes that may always be in flight. More may follow until the link to the log is saturated.
pub(crate) const BYTES_MIN: usize = 256 << 10;
/// What a command costs besides its message, in bytes.
const COMMAND_BYTES: usize = 256;
/// What adding or removing a subscription costs `apply`, in deliveries.
const FILTER_FAN_OUT: usize = 8;
/// What one delivery weighs in the fair queue, in bytes.
const DELIVERY_BYTES: usize = 32;
/// Forwards from 32 KiB are paced, and 4 MiB of them fill the window, which is half of the smallest queue for a peer.
const FORWARD_BYTES_PER_DELIVERY: usize = 512;
/// The messages of the operators, or of one flow, that may wait. Those of clients are charged to their connections.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The fan-out by which this node may be ahead of the others. Those with the subscribers do most of the work, and would
/// lose their leases if they were outrun.
pub(crate) const UNCONFIRMED_MAX: usize = 2 * FAN_OUT_MAX;
/// A node that takes longer to catch up has probably failed, and must not stop the others.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(600);
/// See [`Pacer::write_off_stuck`].
const STUCK_AFTER: Duration = Duration::from_millis(500);
/// Waiters that one task resumes.
const TURNS_PER_TASK: usize = 256;

/// What a command takes of the window. A part that is exempt is 0.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    fan_out: usize,
    bytes: usize,
}

impl Cost {
    #[inline]
    pub(crate) fn of_fan_out(fan_out: usize) -> Self {
        Self { fan_out: if fan_out < FAN_OUT_EXEMPT { 0 } else { fan_out }, bytes: 0 }
    }

    /// The cost of a publish whose size matters only for its many deliveries.
    #[inline]
    pub(crate) fn of_deliveries(fan_out: usize, bytes: usize) -> Self {
        Self::of_fan_out(weighted_fan_out(Self::of_fan_out(fan_out).fan_out, bytes))
    }

    /// Adds the size of a message that is forwarded to other nodes.
    #[inline]
    pub(crate) fn with_forwards(self, bytes: usize) -> Self {
        Self { fan_out: self.fan_out + Self::of_fan_out(bytes / FORWARD_BYTES_PER_DELIVERY).fan_out, ..self }
    }

    /// Whether it needs a permit only because the log is busy.
    pub(crate) fn is_cheap(self) -> bool {
        self.fan_out <= FILTER_FAN_OUT && self.bytes < CHEAP_BYTES
    }

    #[inline]
    pub(crate) fn is_exempt(self) -> bool {
        self.fan_out == 0 && self.bytes == 0
    }
}

/// While anything waits, a permit is outstanding, or a task is confirming or resuming.
pub(crate) struct Pacer {
    node: Arc<LocalNode>,
    index: Arc<IndexLock>,
    path: Path,
    /// Taken before the proposer's lock.
    window: Mutex<Window>,
}

struct Waiter {
    /// The ID of a connection that holds publishes.
    publisher: Option<u64>,
    cost: Cost,
    resume: Box<dyn FnOnce() + Send>,
}

impl Waiter {
    /// The bytes that the waiter itself holds.
    fn held_bytes(&self) -> usize {
        if self.publisher.is_some() { 0 } else { self.cost.bytes }
    }
}

#[derive(Default)]
struct Window {
    in_flight: Cost,
    permits: usize,
    /// The fan-out that is applied here, but perhaps not on the other nodes.
    unconfirmed: usize,
    is_confirming: bool,
    /// The part of the fan-out in flight that no longer counts.
    written_off: usize,
    /// Since when something has been seen waiting, without a permit being returned.
    stuck_since: Option<env::Instant>,
    waiting: FairQueue<Waiter>,
    /// The sum of [`Waiter::held_bytes`] of each owner in `waiting`.
    waiting_bytes: HashMap<Owner, usize>,
    /// The IDs of the publishers in `waiting`.
    publishers: HashSet<u64>,
    /// By client ID: the owner and the ID of its last connection that ended while its publishes waited.
    departed: HashMap<Box<str>, (Owner, u64)>,
    is_resuming: bool,
    /// The owner whose waiter is being resumed, and may not have proposed its command yet.
    current: Option<Owner>,
}

impl Window {
    fn is_waiting(&self, owner: &Owner) -> bool {
        self.current.as_ref() == Some(owner) || self.waiting.contains(&owner.clone().into())
    }

    fn enqueue(&mut self, owner: Owner, waiter: Waiter) {
        *self.waiting_bytes.entry(owner.clone()).or_default() += waiter.held_bytes();
        self.waiting.push(owner, (waiter.cost.bytes + waiter.cost.fan_out * DELIVERY_BYTES) as u64, waiter);
    }

    /// The waiter whose turn it is. `None` ends the resumption.
    fn next_turn(&mut self, has_room: bool) -> Option<Waiter> {
        let next = if has_room { self.waiting.pop() } else { None };
        (self.current, self.is_resuming) = (None, next.is_some());
        let (accounting::Requester { owner, .. }, waiter) = next?;
        if !self.waiting.contains(&owner.clone().into()) {
            self.waiting_bytes.remove(&owner);
        } else if let Some(bytes) = self.waiting_bytes.get_mut(&owner) {
            *bytes -= waiter.held_bytes();
        }
        if let Some(id) = waiter.publisher {
            self.publishers.remove(&id);
        }
        self.current = Some(owner);
        Some(waiter)
    }
}

/// A share of the window. Drop it when the command is applied, refused or abandoned.
pub(crate) struct Permit(Option<(Arc<Pacer>, Cost)>);

impl Permit {
    pub(crate) const EXEMPT: Self = Self(None);

    /// Keeps the permit until this thread has written its deliveries, and all clones are dropped.
    #[inline]
    pub(crate) fn until_written(self) -> Option<Arc<Self>> {
        self.0.is_some().then(|| Arc::new(self)).inspect(flush_later)
    }
}

impl Flush for Permit {
    fn flush(&self) {}
}

impl Drop for Permit {
    #[inline]
    fn drop(&mut self) {
        if let Some((pacer, cost)) = self.0.take() {
            pacer.return_permit(cost);
        }
    }
}

impl Pacer {
    pub(crate) fn new(node: &Arc<LocalNode>, index: &Arc<IndexLock>, path: Path) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), index: index.clone(), path, window: Mutex::default() })
    }

    /// A pacer for the same path, with a window and a queue of its own.
    pub(crate) fn sibling(&self) -> Arc<Self> {
        Self::new(&self.node, &self.index, self.path)
    }

    /// The cost of a logged publish of this size.
    #[inline]
    pub(crate) fn cost_of_publish(&self, fan_out: usize, bytes: usize) -> Cost {
        self.cost(weighted_fan_out(fan_out, bytes), bytes)
    }

    #[inline]
    fn cost(&self, fan_out: usize, bytes: usize) -> Cost {
        let load = self.node.log.load();
        let fill = load.fill / CONGESTION_EXEMPT;
        let is_slow = load.apply_ms >= APPLY_MS_MAX / 2;
        let is_small = bytes < BYTES_EXEMPT && fill < 1.0 && !is_slow && !load.is_backlogged;
        // Commands like this one would take as long as a full window, if the queue held nothing else.
        let adds_up =
            fan_out >= FAN_OUT_TRIVIAL && (is_slow || fan_out as f64 * fill >= FAN_OUT_TRIVIAL as f64 / 2.0);
        Cost {
            fan_out: if fan_out >= FAN_OUT_EXEMPT || adds_up { fan_out } else { 0 },
            bytes: if is_small { 0 } else { bytes + COMMAND_BYTES },
        }
    }

    /// As [`Self::pace`], for moving stored messages into a queue. `bytes`: what goes through the log with them.
    pub(crate) fn pace_page(
        self: &Arc<Self>,
        owner: Owner,
        messages: usize,
        bytes: usize,
        propose: impl FnOnce(Permit) + Send + 'static,
    ) {
        let cost = self.cost(messages / ENTRIES_PER_DELIVERY, bytes);
        if cost.is_exempt() { propose(Permit::EXEMPT) } else { self.pace(owner, cost, propose) }
    }

    /// Only for pages without payloads. Bytes close the window by saturating the log, so they must be proposed in their turn.
    pub(crate) async fn permit_page(self: &Arc<Self>, owner: Owner, messages: usize) -> Permit {
        let (grant, granted) = oneshot::channel();
        self.pace_page(owner, messages, 0, move |permit| drop(grant.send(permit)));
        granted.await.unwrap_or(Permit::EXEMPT)
    }

    /// The cost of adding or removing `count` subscriptions, whose filters have `bytes` together.
    pub(crate) fn cost_of_filters(&self, count: usize, bytes: usize) -> Cost {
        self.cost(count * FILTER_FAN_OUT, bytes)
    }

    /// The owner and the cost of a login, if it needs a permit.
    pub(crate) fn cost_of_log_in(&self, claim: &Claim) -> Option<(Owner, Cost)> {
        let fan_out = self.node.state().log_in_fan_out(claim, |topic| self.index.read().fan_out(topic));
        let will_bytes = claim.will.as_ref().map_or(0, |will| will.message.size_bytes());
        let bytes = if will_bytes < BYTES_EXEMPT { 0 } else { will_bytes };
        let cost = Cost { bytes, ..Cost::of_fan_out(fan_out) };
        if let Some(owner) = self.departed_owner(&claim.client) {
            return Some((owner, cost));
        }
        (!cost.is_exempt()).then(|| (Owner::of_client(claim.user(), &claim.client), cost))
    }

    /// The owner and the cost of a release, if it needs a permit.
    pub(crate) fn cost_of_release(&self, release: &Release) -> Option<(Owner, Cost)> {
        let client = &release.client;
        let has_waiting_publishes = self.departed_owner(client).is_some();
        let state = self.node.state();
        let cost = Cost::of_fan_out(state.release_fan_out(client, |topic| self.index.read().fan_out(topic)));
        if cost.is_exempt() && !has_waiting_publishes {
            return None;
        }
        let user = state.sessions().user(client).map(Arc::<str>::from);
        Some((Owner::of_client(user.as_ref(), client), cost))
    }

    /// A takeover or the end of this epoch may overtake a release that waits. That must neither publish a discarded will
    /// [MQTT-3.14.4-3] nor lose a new expiry interval, so these go ahead. Returns whether the release may wait.
    fn announce(&self, release: &Release) -> bool {
        let Release { ref client, incarnation, will, expiry_s, .. } = *release;
        let state = self.node.state();
        let sessions = state.sessions();
        let discards_will = will == WillFate::Discard && sessions.has_will(client);
        let expiry_s = expiry_s.filter(|new| sessions.client(client).is_some_and(|old| old.expiry_s != *new));
        let (is_needed, is_supported) =
            (discards_will || expiry_s.is_some(), state.cluster().can_announce_releases());
        drop(state);
        if is_needed && is_supported {
            let client = client.clone();
            self.node.log.propose_detached(Command::Disconnecting {
                client,
                incarnation,
                discards_will,
                expiry_s,
            });
        }
        is_supported || !is_needed
    }

    fn departed_owner(&self, client: &str) -> Option<Owner> {
        self.window.lock().departed.get(client).map(|(owner, _)| owner.clone())
    }

    /// Whether closed connections may leave no more publishes waiting. Backpressure cannot slow their clients.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        let usage = self.node.memory.usage();
        usage.of(Category::Inbound) > usage.max_budget(Class::Buffer)
    }

    /// Calls `propose` for the `bytes` of publishes that a closed connection has left, in its owner's turn. Its release
    /// and the client's next claim on this node stay behind them.
    pub(crate) fn pace_departure(
        self: &Arc<Self>,
        conn: &Conn,
        bytes: usize,
        propose: impl FnOnce() + Send + 'static,
    ) {
        if self.is_out_of_memory() || self.node.is_stopping() {
            return propose();
        }
        let owner = owner_of(conn);
        let conn_id = conn.id();
        let client = Box::<str>::from(conn.client());
        self.window.lock().departed.insert(client.clone(), (owner.clone(), conn_id));
        let this = self.clone();
        self.pace_batch(owner, Cost { fan_out: 0, bytes }, move || {
            propose();
            let mut window = this.window.lock();
            if window.departed.get(&client).is_some_and(|(_, id)| *id == conn_id) {
                window.departed.remove(&client);
            }
        });
    }

    /// As [`Self::pace`], for any number of commands.
    pub(crate) fn pace_batch(
        self: &Arc<Self>,
        owner: Owner,
        cost: Cost,
        propose: impl FnOnce() + Send + 'static,
    ) {
        let node = self.node.clone();
        self.pace(owner, cost, move |permit| {
            propose();
            // A node's commands are applied in order.
            node.log.propose(Log::no_op(), Box::new(move |_| drop(permit)));
        });
    }

    /// Calls `propose` when the release may go to the log.
    pub(crate) fn pace_release(
        self: &Arc<Self>,
        release: Release,
        propose: impl FnOnce(Release, Permit) + Send + 'static,
    ) {
        match self.cost_of_release(&release).filter(|_| self.announce(&release)) {
            Some((owner, cost)) => self.pace(owner, cost, move |permit| propose(release, permit)),
            None => propose(release, Permit::EXEMPT),
        }
    }

    /// Proposes the next step of a session's retained replays, in its owner's turn.
    pub(crate) fn pace_replay(self: &Arc<Self>, client: Arc<str>, incarnation: Incarnation) {
        let user = self.node.state().sessions().user(&client).map(Arc::<str>::from);
        let (owner, node) = (Owner::of_client(user.as_ref(), &client), self.node.clone());
        self.pace(owner, Cost::of_fan_out(REPLAY_VISITS_MAX), move |permit| {
            node.log.propose(Command::Replay { client, incarnation }, Box::new(move |_| drop(permit)));
        });
    }

    /// Whether a message without a connection must be refused, because too many wait already.
    pub(crate) fn is_overrun_by(&self, owner: &Owner) -> bool {
        self.window.lock().waiting_bytes.get(owner).is_some_and(|bytes| *bytes >= WAITING_BYTES_MAX)
    }

    /// Calls `propose` now, or in the owner's turn. The calls of one owner keep their order, whatever their cost.
    pub(crate) fn pace(
        self: &Arc<Self>,
        owner: Owner,
        cost: Cost,
        propose: impl FnOnce(Permit) + Send + 'static,
    ) {
        let mut window = self.window.lock();
        if !window.is_waiting(&owner) && (cost.is_exempt() || self.is_open(&window)) {
            let permit = self.grant(&mut window, cost);
            drop(window);
            return propose(permit);
        }
        let this = self.clone();
        let resume = Box::new(move || {
            let permit = this.grant(&mut this.window.lock(), cost);
            propose(permit);
        });
        window.enqueue(owner, Waiter { publisher: None, cost, resume });
    }

    /// A permit for a client's publish. `None`: the caller must hold the publish, and `resume` is called in its owner's
    /// turn. It then asks again, with `has_turn`.
    pub(crate) fn permit(
        self: &Arc<Self>,
        conn: &Conn,
        cost: Cost,
        has_turn: bool,
        resume: impl FnOnce() + Send + 'static,
    ) -> Option<Permit> {
        let mut window = self.window.lock();
        if has_turn || self.is_open(&window) {
            return Some(self.grant(&mut window, cost));
        }
        if window.publishers.insert(conn.id()) {
            let waiter = Waiter { publisher: Some(conn.id()), cost, resume: Box::new(resume) };
            window.enqueue(owner_of(conn), waiter);
        }
        None
    }

    fn has_room(&self, window: &Window) -> bool {
        let Cost { fan_out, bytes } = window.in_flight;
        // The end of the epoch would discard what still waits.
        let has_bytes = bytes < BYTES_MIN || self.node.is_stopping() || !self.node.log.is_saturated();
        let has_time = self.path == Path::Direct
            || window.permits < PERMITS_MIN
            || self.node.is_stopping()
            || self.node.log.load().apply_ms < APPLY_MS_MAX;
        fan_out - window.written_off < FAN_OUT_MAX
            && window.unconfirmed < UNCONFIRMED_MAX
            && has_bytes
            && has_time
    }

    /// Whether the end of this epoch would discard nothing. It follows what is in flight to the log, but not forwards.
    pub(crate) fn is_drained(&self) -> bool {
        let window = self.window.lock();
        window.waiting.is_empty()
            && !window.is_resuming
            && (self.path == Path::Log || window.in_flight.is_exempt())
    }

    fn is_open(&self, window: &Window) -> bool {
        window.waiting.is_empty() && self.has_room(window)
    }

    fn grant(self: &Arc<Self>, window: &mut Window, cost: Cost) -> Permit {
        window.in_flight.fan_out += cost.fan_out;
        window.in_flight.bytes += cost.bytes;
        window.permits += 1;
        Permit(Some((self.clone(), cost)))
    }

    fn return_permit(self: Arc<Self>, cost: Cost) {
        let mut window = self.window.lock();
        window.in_flight.fan_out -= cost.fan_out;
        window.in_flight.bytes -= cost.bytes;
        window.permits -= 1;
        window.written_off = window.written_off.min(window.in_flight.fan_out);
        window.stuck_since = None;
        if self.path == Path::Log && self.node.log.has_prompt_barriers() {
            window.unconfirmed += cost.fan_out;
        }
        self.proceed(window);
    }

    /// Opens a window that has not moved for a while. A stream to one node can be down for long, and its permits must not
    /// stop the messages for all others.
    pub(crate) fn write_off_stuck(self: &Arc<Self>) {
        let (now, mut window) = (env::now(), self.window.lock());
        if !window.waiting.is_empty() && now >= *window.stuck_since.get_or_insert(now) + STUCK_AFTER {
            (window.written_off, window.stuck_since) = (window.in_flight.fan_out, None);
            self.proceed(window);
        }
    }

    /// Works in tasks, because the caller may hold the lock of a publisher's order.
    fn proceed(self: &Arc<Self>, mut window: MutexGuard<'_, Window>) {
        let resumes = !window.waiting.is_empty() && !window.is_resuming && self.has_room(&window);
        let confirms = window.unconfirmed >= FAN_OUT_MAX && !window.is_confirming;
        window.is_resuming |= resumes;
        window.is_confirming |= confirms;
        drop(window);
        if confirms {
            env::spawn_on(&self.node.runtime, self.clone().confirm());
        }
        if resumes {
            self.clone().spawn_turns();
        }
    }

    async fn confirm(self: Arc<Self>) {
        let fan_out = self.window.lock().unconfirmed;
        if !self.node.live_peers().is_empty() {
            let _ = tokio::time::timeout(CONFIRM_TIMEOUT, self.node.log.barrier()).await;
        }
        let mut window = self.window.lock();
        window.unconfirmed -= fan_out;
        window.is_confirming = false;
        self.proceed(window);
    }

    fn spawn_turns(self: Arc<Self>) {
        self.node.clone().spawn(move || {
            for _ in 0..TURNS_PER_TASK {
                let mut window = self.window.lock();
                let has_room = self.has_room(&window);
                let Some(waiter) = window.next_turn(has_room) else { return };
                drop(window);
                (waiter.resume)();
            }
            self.spawn_turns();
        });
    }
}
