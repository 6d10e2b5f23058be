//! A publisher's turns. A publish that has to wait stays in its publisher's order, charged to its owner, and the connection
//! has one ticket in the fair queue.

use std::sync::Arc;

use session::{Path, PublishOrder};

use super::{Order, Plan, Publisher, Request};
use crate::node::clients::requester_of;
use crate::pacing::{Cost, Lane, Permit, Ticket};

/// The maximum weight of the light publishes that share a turn. With one per turn, a steady publisher would fall ever further behind
/// among thousands of owners.
pub(crate) const TURN_WEIGHT: usize = 128 << 10;

/// Where a connection stands with the pacer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// The event loop has just read the publish.
    Fresh,
    Awaited,
    /// The connection has a turn of this weight, and has sent `spent` of it.
    Granted {
        weight: usize,
        spent: usize,
    },
    /// The connection has ended, and has a permit for the size of all its publishes.
    Last,
}

impl Turn {
    /// Whether the turn covers another publish, which it then counts.
    #[inline]
    fn spend(&mut self, cost: Cost) -> bool {
        let Self::Granted { weight, spent } = self else { return false };
        let is_covered = *spent == 0 || (cost.lane() == Lane::Light && *spent < *weight);
        *spent += cost.weight();
        is_covered
    }
}

impl Publisher {
    /// `None`: the caller must hold the publish, and is resumed in its turn.
    #[inline]
    pub(super) fn permit(
        self: &Arc<Self>,
        request: &Request<'_>,
        order: &mut Order,
        plan: &Plan,
        turn: &mut Turn,
    ) -> Option<Permit> {
        // A node that is cut off gets no permits back, and its clients must not wait for them.
        if order.as_deref().is_some_and(PublishOrder::is_given_up) {
            return Some(Permit::FREE);
        }
        let (pacer, cost) = match plan.path {
            Path::Log => (&self.node.log.pacer, self.logged_cost(request.publication, plan, *turn)),
            Path::Direct => (&self.direct_pacer, self.direct_cost(request.publication, plan, *turn)),
        };
        let Some(cost) = cost else { return Some(Permit::FREE) };
        if turn.spend(cost) {
            return Some(pacer.charge(cost));
        }
        let permit = pacer.try_permit(cost, None);
        if permit.is_some() {
            return permit;
        }
        let order = order.get_or_insert_default();
        if order.await_turn() {
            // The queue is charged for the whole turn, so that a single publish overtakes the turns of busy clients.
            let weight = match cost.lane() {
                Lane::Light => (cost.weight() * (1 + order.held_count())).min(TURN_WEIGHT),
                Lane::Heavy | Lane::Claims => cost.weight(),
            };
            let this = self.clone();
            let conn = request.conn.clone();
            let ticket = Ticket { weight, ..Ticket::unordered(requester_of(&conn), cost) };
            pacer.enqueue(ticket, move || this.resume_held(&conn, Turn::Granted { weight, spent: 0 }));
        }
        None
    }
}
