//! Command handlers. Each borrows the parts of the state that its commands change.

pub(crate) mod backlog;
pub(crate) mod births;
pub(crate) mod delayed;
mod discard;
mod erasure;
pub(crate) mod flows;
pub(crate) mod nodes;
pub(crate) mod ownership;
pub(crate) mod presubscribe;
pub(crate) mod publish;
mod removed_users;
pub(crate) mod seen;
pub(crate) mod shared;
pub(crate) mod sites;
pub(crate) mod streams;
pub(crate) mod subscribe;
mod suspension;
pub(crate) mod usage;
mod will;
mod withhold;
pub(crate) mod work_queues;
