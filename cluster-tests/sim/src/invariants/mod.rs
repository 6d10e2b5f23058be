//! What must always hold. Every invariant processes events as clients observe them. A violation begins with the
//! invariant's name and a colon.

mod attempts;
mod authorized;
mod available;
mod bounds;
pub mod budgets;
mod consistent;
mod copies;
mod deduplicated;
mod delivered;
mod expired;
mod flow_ids;
mod group_left;
mod group_membership;
mod identity;
mod jobs;
mod key_order;
mod leased;
mod linked;
mod newest_stays;
mod node_epochs;
mod older_closed;
mod once;
mod one_leader;
mod one_owner;
mod order;
mod presence;
mod punctual;
mod queue_copy;
mod released;
mod restorable;
mod retained;
mod routes_equal;
mod sessions_kept;
mod shared;
mod state_equal;
pub mod stored;
mod stream_log;
mod streamed;
mod subacked;
mod tenants;
mod timeline;
mod tokens;
mod will_order;
mod wills;

use super::actors::Cast;
use super::history::{Entry, History};
use super::scenario::Scenario;
use super::world::World;

/// A property that must always hold.
pub trait Invariant {
    /// Processes an event; returns a violation, if there is one.
    fn see(&mut self, entry: &Entry) -> Option<String> {
        let _ = entry;
        None
    }

    /// Checks the nodes. Called at short intervals.
    fn look(&mut self, world: &World) -> Option<String> {
        let _ = world;
        None
    }

    /// What must happen after the faults have ended, but has not yet.
    fn owed(&self, world: &World) -> Vec<String> {
        let _ = world;
        Vec::new()
    }
}

pub struct Invariants {
    all: Vec<Box<dyn Invariant>>,
    /// Entries of the history that were processed.
    seen: usize,
}

impl Invariants {
    pub fn new(cast: &Cast, scenario: &Scenario) -> Self {
        let mut all: Vec<Box<dyn Invariant>> = vec![
            Box::new(delivered::Delivered::new(cast.sessions())),
            Box::new(once::Once::default()),
            Box::new(order::Order::default()),
            Box::new(one_owner::OneOwner::default()),
            Box::new(newest_stays::NewestStays::default()),
            Box::new(older_closed::OlderClosed::default()),
            Box::new(one_leader::OneLeader::default()),
            Box::new(leased::Leased::default()),
            Box::new(sessions_kept::SessionsKept::new(cast.sessions())),
            Box::new(retained::Retained::default()),
            Box::new(wills::Wills::default()),
            Box::new(will_order::WillOrder::default()),
            Box::new(shared::Shared::default()),
            Box::new(subacked::Subacked::default()),
            Box::new(expired::Expired::default()),
            Box::new(presence::Presence::default()),
            Box::new(group_left::GroupLeft::default()),
            Box::new(punctual::Punctual::default()),
            Box::new(flow_ids::FlowIds::default()),
            Box::new(routes_equal::RoutesEqual::default()),
            Box::new(state_equal::StateEqual::new(cast.sessions())),
            Box::new(stored::SameStores),
            Box::new(copies::Copies::default()),
            Box::new(bounds::Bounds::default()),
            Box::new(identity::Identity),
            Box::new(tenants::Tenants),
            Box::new(available::Available::default()),
        ];
        all.extend(consistent::all());
        if let Some(sinks) = scenario.sinks {
            all.push(Box::new(streamed::Streamed::new(sinks)));
            all.push(Box::new(timeline::Timeline::default()));
            all.push(Box::new(deduplicated::Deduplicated::default()));
            all.push(Box::new(tokens::Tokens::new(sinks.is_ordered)));
            all.push(Box::new(jobs::Jobs::new(sinks)));
            all.push(Box::new(attempts::Attempts::new(scenario)));
            all.push(Box::new(released::Released::default()));
            if sinks.has_site {
                all.push(Box::new(linked::Linked::default()));
            }
            if sinks.is_ordered {
                all.push(Box::new(key_order::KeyOrder::default()));
            }
        }
        if scenario.access {
            all.push(Box::new(authorized::Authorized::default()));
        }
        if scenario.archive {
            all.push(Box::new(restorable::Restorable::default()));
        }
        if let Some(budgets) = scenario.greedy {
            all.push(Box::new(budgets::WithinBudgets::new(budgets)));
        }
        Self { all, seen: 0 }
    }

    /// Processes new events and returns violations.
    pub fn see(&mut self, history: &History) -> Vec<String> {
        let log = history.lock();
        let new = &log.entries[self.seen..];
        let mut wrong = Vec::new();
        for entry in new {
            wrong.extend(self.all.iter_mut().filter_map(|invariant| invariant.see(entry)));
        }
        self.seen = log.entries.len();
        wrong
    }

    pub fn look(&mut self, world: &World) -> Vec<String> {
        self.all.iter_mut().filter_map(|invariant| invariant.look(world)).collect()
    }

    pub fn owed(&self, world: &World) -> Vec<String> {
        self.all.iter().flat_map(|invariant| invariant.owed(world)).collect()
    }
}
