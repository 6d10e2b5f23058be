//! Surveys of all backlogs, and the plans that a node derives from them and from the message store. They run on frozen
//! copies, without the state lock.

pub(crate) mod budget;
pub(crate) mod evict;
pub(crate) mod frozen;
pub(crate) mod ledger;
pub(crate) mod measure;
pub(crate) mod plan;

pub use budget::{Cut, DiskBudget, Enforcement};
pub use evict::{Evictor, bisect_readable};
pub use frozen::{FeedRange, FrozenBacklogs, Needed, Survey};
pub use plan::{Backlog, HeadOffsets, QueueListing};
