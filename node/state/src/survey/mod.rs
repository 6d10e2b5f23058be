//! Surveys of all backlogs, and the plans that a node derives from them and from the message store. They run on frozen
//! copies, without the state lock.
//!
//! ```text
//! view     takes those copies
//! frozen   all backlogs at one moment: what the store has to keep
//! plan     computes an `Advance` from the store;  evict: the same for limits and the disk budget
//! ledger   how much of the store each owner holds;  budget: who is evicted or refused
//! spill    which sessions move their messages to the store
//! measure  the queued bytes of tenants and users
//! discard  who needs records that are lost;  erasure: who has queued erased ones
//! ```

mod budget;
mod discard;
mod erasure;
mod evict;
mod frozen;
mod ledger;
pub(crate) mod measure;
mod plan;
mod spill;
pub(crate) mod view;

pub use budget::{Cut, DiskBudget, Enforcement};
pub use evict::{Evictor, bisect_readable};
pub use frozen::{FrozenBacklogs, Needed, Survey};
pub use plan::{Backlog, HeadOffsets, QueueListing};
pub use spill::SpillRules;
