//! Limits the fan-out that this node has in flight to the log.
//!
//! A small command can cost `apply` far more than its bytes suggest, and every command behind it waits: a publish with
//! many recipients, or the CONNECT or DISCONNECT of a session with many subscriptions or with such a will. So it needs a
//! permit. Without one it waits, and the owners take turns. Cheap commands need none and overtake it.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use accounting::Owner;
use parking_lot::Mutex;
use session::{Conn, PublishOrder};
use state::limits::FAN_OUT_MAX;
use state::{Claim, Release, WillFate};

use super::{Order, Publisher};
use crate::node::LocalNode;
use crate::node::clients::owner_of;
use crate::subscribe::index::IndexLock;

/// A command with a smaller fan-out needs no permit: a full pack of them stays below [`FAN_OUT_MAX`].
const FAN_OUT_EXEMPT: usize = 64;
/// Waiters that one task resumes.
const TURNS_PER_TASK: usize = 256;

/// While anything waits, either a permit is outstanding or a task is resuming waiters.
pub(crate) struct FanOutWindow {
    node: Arc<LocalNode>,
    index: Arc<IndexLock>,
    window: Mutex<Window>,
}

struct Waiter {
    /// The ID of a connection that holds publishes.
    publisher: Option<u64>,
    resume: Box<dyn FnOnce() + Send>,
}

#[derive(Default)]
struct Window {
    in_flight: usize,
    /// The keys of `waiting`, in round-robin order.
    turns: VecDeque<Owner>,
    waiting: HashMap<Owner, VecDeque<Waiter>>,
    /// The IDs of the publishers in `waiting`.
    publishers: HashSet<u64>,
    is_resuming: bool,
    /// The owner whose waiter is being resumed, and may not have proposed its command yet.
    current: Option<Owner>,
}

impl Window {
    fn has_room(&self) -> bool {
        self.in_flight < FAN_OUT_MAX
    }

    fn is_open(&self) -> bool {
        self.has_room() && self.turns.is_empty()
    }

    fn is_waiting(&self, owner: &Owner) -> bool {
        let owner = &*owner.outermost();
        self.current.as_ref() == Some(owner) || self.waiting.contains_key(owner)
    }

    fn enqueue(&mut self, owner: Owner, waiter: Waiter) {
        let owner = owner.outermost().into_owned();
        if !self.waiting.contains_key(&owner) {
            self.turns.push_back(owner.clone());
        }
        self.waiting.entry(owner).or_default().push_back(waiter);
    }

    /// The waiter whose turn it is. `None` ends the resumption.
    fn next_turn(&mut self) -> Option<Waiter> {
        self.current = None;
        self.is_resuming = self.has_room() && !self.turns.is_empty();
        if !self.is_resuming {
            return None;
        }
        let owner = self.turns.pop_front()?;
        let waiters = self.waiting.get_mut(&owner)?;
        let waiter = waiters.pop_front()?;
        if waiters.is_empty() {
            self.waiting.remove(&owner);
        } else {
            self.turns.push_back(owner.clone());
        }
        if let Some(id) = waiter.publisher {
            self.publishers.remove(&id);
        }
        self.current = Some(owner);
        Some(waiter)
    }
}

/// A share of the window. Drop it when the command is applied, refused or abandoned.
pub(crate) struct Permit(Option<(Arc<FanOutWindow>, usize)>);

impl Permit {
    pub(crate) const EXEMPT: Self = Self(None);
}

impl Drop for Permit {
    #[inline]
    fn drop(&mut self) {
        if let Some((window, fan_out)) = self.0.take() {
            window.return_permit(fan_out);
        }
    }
}

impl FanOutWindow {
    pub(crate) fn new(node: &Arc<LocalNode>, index: &Arc<IndexLock>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), index: index.clone(), window: Mutex::default() })
    }

    /// The owner and the fan-out of a login, if it needs a permit.
    pub(crate) fn cost_of_log_in(&self, claim: &Claim) -> Option<(Owner, usize)> {
        let fan_out = self.node.state().log_in_fan_out(claim, |topic| self.index.read().fan_out(topic));
        (fan_out >= FAN_OUT_EXEMPT).then(|| (Owner::of_client(claim.user(), &claim.client), fan_out))
    }

    /// Calls `propose` when the release may go to the log.
    pub(crate) fn pace_release(
        self: &Arc<Self>,
        release: Release,
        propose: impl FnOnce(Release, Permit) + Send + 'static,
    ) {
        match self.cost_of_release(&release) {
            Some((owner, fan_out)) => self.pace(owner, fan_out, move |permit| propose(release, permit)),
            None => propose(release, Permit::EXEMPT),
        }
    }

    fn cost_of_release(&self, release: &Release) -> Option<(Owner, usize)> {
        let Release { client, will, expiry_s, .. } = release;
        let state = self.node.state();
        let fan_out = state.release_fan_out(client, |topic| self.index.read().fan_out(topic));
        // A takeover or the end of this epoch may overtake a release that waits. That must neither publish a discarded
        // will [MQTT-3.14.4-3] nor lose a new expiry interval.
        let sessions = state.sessions();
        let is_urgent = || {
            (*will == WillFate::Discard && sessions.has_will(client))
                || expiry_s.is_some_and(|new| sessions.client(client).is_some_and(|old| old.expiry_s != new))
        };
        if fan_out < FAN_OUT_EXEMPT || is_urgent() {
            return None;
        }
        let user = sessions.user(client).map(Arc::<str>::from);
        Some((Owner::of_client(user.as_ref(), client), fan_out))
    }

    /// Calls `propose` now, or in the owner's turn. The calls of one owner keep their order, whatever their fan-out.
    pub(crate) fn pace(
        self: &Arc<Self>,
        owner: Owner,
        fan_out: usize,
        propose: impl FnOnce(Permit) + Send + 'static,
    ) {
        let mut window = self.window.lock();
        if !window.is_waiting(&owner) && (fan_out < FAN_OUT_EXEMPT || window.is_open()) {
            let permit = self.grant(&mut window, fan_out);
            drop(window);
            return propose(permit);
        }
        let this = self.clone();
        let resume = Box::new(move || {
            let permit = this.grant(&mut this.window.lock(), fan_out);
            propose(permit);
        });
        window.enqueue(owner, Waiter { publisher: None, resume });
    }

    fn grant(self: &Arc<Self>, window: &mut Window, fan_out: usize) -> Permit {
        window.in_flight += fan_out;
        Permit(Some((self.clone(), fan_out)))
    }

    fn return_permit(self: Arc<Self>, fan_out: usize) {
        let mut window = self.window.lock();
        window.in_flight -= fan_out;
        if window.has_room() && !window.turns.is_empty() && !window.is_resuming {
            window.is_resuming = true;
            drop(window);
            // In a task, because the caller may hold the lock of a publisher's order.
            self.spawn_turns();
        }
    }

    fn spawn_turns(self: Arc<Self>) {
        self.node.clone().spawn(move || {
            for _ in 0..TURNS_PER_TASK {
                let Some(waiter) = self.window.lock().next_turn() else { return };
                (waiter.resume)();
            }
            self.spawn_turns();
        });
    }
}

impl Publisher {
    /// `None`: the caller must hold the publish, and is resumed in its turn. With `has_turn`, that turn has come.
    #[inline]
    pub(super) fn permit(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        order: &Order,
        fan_out: usize,
        has_turn: bool,
    ) -> Option<Permit> {
        // A node that is cut off gets no permits back, and its clients must not wait for them.
        if fan_out < FAN_OUT_EXEMPT || order.as_deref().is_some_and(PublishOrder::is_given_up) {
            return Some(Permit::EXEMPT);
        }
        let mut window = self.fan_out.window.lock();
        if has_turn || window.is_open() {
            return Some(self.fan_out.grant(&mut window, fan_out));
        }
        if window.publishers.insert(conn.id()) {
            let (this, publisher) = (self.clone(), conn.clone());
            let resume = Box::new(move || this.resume_held(&publisher, true));
            window.enqueue(owner_of(conn), Waiter { publisher: Some(conn.id()), resume });
        }
        None
    }
}
