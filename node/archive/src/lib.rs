//! The archive of a cluster in a bucket: its layout, formats and verification. `DESIGN.md` has the decisions.
//!
//! ```text
//! store     the interface to a bucket;  memory: its twin for simulations
//! remote    S3, Azure Blob Storage, Google Cloud Storage and directories
//! envelope  the checksum and encryption of each object
//! catalog   describes the whole archive as of one segment
//! segment   the format of a segment, which has the catalog or refers to it
//! timeline  maps dates to segments across steps of the cluster's clock
//! layout    `Archive`: segments and bases as named objects
//! reports   the heartbeats of standby nodes, and the receipt of a handover
//! markers   reveal an emptied bucket and a second writer
//! upkeep    verification and retention
//! ```

mod catalog;
mod envelope;
mod layout;
mod markers;
mod memory;
#[cfg(feature = "object-store")]
mod remote;
mod reports;
mod segment;
mod store;
#[cfg(test)]
mod tests;
mod timeline;
mod upkeep;

pub use catalog::{Base, Damage, Head};
pub use layout::{Archive, OBJECT_BYTES, Tip};
pub use memory::MemoryStore;
pub use reports::{HandoverId, ReportRegister, StandbyReport};
pub use segment::{Appender, Progress, Segment};
pub use store::{Error, Result};
pub use timeline::{ClockDoubt, ClockReading, RestorePoint, Timeline};
pub use upkeep::Verifier;
