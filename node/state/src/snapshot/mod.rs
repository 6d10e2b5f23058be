//! Snapshots: the state is frozen without copying, and written and loaded as a stream of items. [`crate::format`] has
//! their encoding.
//!
//! ```text
//! freeze    the state as of one moment
//! load      builds a state from items
//! claims    loads claims on two threads
//! contents  counts items without building a state
//! ```

mod claims;
mod contents;
mod freeze;
mod load;

pub use contents::Contents;
pub use freeze::Frozen;
