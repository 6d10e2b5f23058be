//! Who holds how much of a node's shared resources, and who may take more. `DESIGN.md` has the rules.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod category;
mod fair_queue;
mod gate;
mod memory;
mod owner;
mod reservation;
mod scheduler;
mod share;
mod waits;

pub use category::{Category, Class};
pub use fair_queue::FairQueue;
pub use gate::{Gate, Permit};
pub use memory::{MemoryAccount, MemoryUsage, held_within_tenant, share_of};
pub use owner::{Owner, Requester};
pub use reservation::{Exhausted, Priority, Reservation};
pub use scheduler::{Lane, ReadScheduler};
pub use share::{Subdivision, equal_share, room_with_overdraft, water_level};
pub use waits::{Resource, Throttled, Wait, Waits};

#[cfg(test)]
mod tests;
