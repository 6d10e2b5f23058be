//! The message store: one node's copy of the messages that wait for offline and slow consumers. The replicated state
//! decides what is stored and what may go. `DESIGN.md` has the decisions.
//!
//! ```text
//! store     `MessageStore`: appends and reads;  buffer: records that are not in a file yet;  flush: writes them
//! unwritten one such record, encoded
//! usage     disk and memory usage, and backpressure
//! collect   deletes and compacts files;  sweep: does the same for the index
//! liveness  how much of each file is live;  range_set: its sets of addresses
//! verify    finds missing and damaged records;  scrub: reads everything, slowly
//! recover   tracks I/O errors, and recovers from them
//! export    records as bytes, for a peer or a backup
//! format    message files;  index: where each record is
//! topics    the index of streams by topic
//! disk      the interface to storage;  directory: files and fjall;  memory: its twin for simulations
//! ```

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod address_set;
mod buffer;
mod collect;
mod directory;
mod disk;
mod export;
mod flush;
mod format;
mod index;
mod liveness;
mod memory;
mod range_set;
mod recover;
mod scrub;
mod store;
mod sweep;
#[cfg(test)]
mod tests;
mod topics;
mod unwritten;
mod usage;
mod verify;

pub use collect::{Collected, Compaction, OpenPins, Pin};
pub use directory::link_files;
pub use disk::{FileId, Order};
pub use export::Export;
pub use format::read_record;
pub use memory::MemoryVolume;
pub use recover::StoreFault;
pub use store::MessageStore;
pub use topics::{TopicHit, TopicHits};
pub use verify::Probe;
