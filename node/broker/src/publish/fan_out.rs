//! Limits the fan-out that this node has in flight to the log.
//!
//! A small publish with many recipients costs `apply` far more than its bytes suggest, and every command behind it
//! waits. So it needs a permit. Without one it is held in its publisher's order, and the owners take turns. Publishes
//! with few recipients need none and overtake it.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use accounting::Owner;
use parking_lot::Mutex;
use session::{Conn, PublishOrder};
use state::limits::FAN_OUT_MAX;

use super::{Order, Publisher};
use crate::node::clients::owner_of;

/// A publish with a smaller fan-out needs no permit: a full pack of them stays below [`FAN_OUT_MAX`].
const FAN_OUT_EXEMPT: usize = 64;
/// Connections that one task resumes.
const TURNS_PER_TASK: usize = 256;

/// While a connection waits, either a permit is outstanding or a task is resuming connections.
#[derive(Default)]
pub(super) struct FanOutWindow(Mutex<Window>);

#[derive(Default)]
struct Window {
    in_flight: usize,
    /// The keys of `waiting`, in round-robin order.
    turns: VecDeque<Owner>,
    waiting: HashMap<Owner, VecDeque<Arc<Conn>>>,
    /// The IDs of the connections in `waiting`.
    queued: HashSet<u64>,
    is_resuming: bool,
}

impl Window {
    fn has_room(&self) -> bool {
        self.in_flight < FAN_OUT_MAX
    }

    fn enqueue(&mut self, conn: &Arc<Conn>) {
        if self.queued.insert(conn.id()) {
            let owner = owner_of(conn);
            if !self.waiting.contains_key(&owner) {
                self.turns.push_back(owner.clone());
            }
            self.waiting.entry(owner).or_default().push_back(conn.clone());
        }
    }

    /// The connection whose turn it is. `None` ends the resumption.
    fn next_turn(&mut self) -> Option<Arc<Conn>> {
        self.is_resuming = self.has_room() && !self.turns.is_empty();
        if !self.is_resuming {
            return None;
        }
        let owner = self.turns.pop_front()?;
        let connections = self.waiting.get_mut(&owner)?;
        let conn = connections.pop_front()?;
        if connections.is_empty() {
            self.waiting.remove(&owner);
        } else {
            self.turns.push_back(owner);
        }
        self.queued.remove(&conn.id());
        Some(conn)
    }
}

/// A share of the window. Drop it when the publish is applied, refused or abandoned.
pub(crate) struct Permit(Option<(Arc<Publisher>, usize)>);

impl Drop for Permit {
    #[inline]
    fn drop(&mut self) {
        if let Some((publisher, fan_out)) = self.0.take() {
            publisher.return_permit(fan_out);
        }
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
            return Some(Permit(None));
        }
        let mut window = self.fan_out.0.lock();
        if has_turn || (window.has_room() && window.turns.is_empty()) {
            window.in_flight += fan_out;
            return Some(Permit(Some((self.clone(), fan_out))));
        }
        window.enqueue(conn);
        None
    }

    fn return_permit(self: Arc<Self>, fan_out: usize) {
        let mut window = self.fan_out.0.lock();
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
                let Some(conn) = self.fan_out.0.lock().next_turn() else { return };
                self.resume_held(&conn, true);
            }
            self.spawn_turns();
        });
    }
}
