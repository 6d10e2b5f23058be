//! Strategies of shared subscriptions: which member gets a message.
//!
//! ```text
//! choose     one choice among slots with weights;  hash: keys and rendezvous hashing
//! strategy   the strategies, by name;  rules: which group uses which, by a node's configuration
//! cursor     what a group remembers from choice to choice
//! ```
//!
//! [`choose()`] is pure: the caller provides the members, a memory of earlier choices, and randomness. Nodes also use it
//! for messages that bypass the log.

mod choose;
mod cursor;
mod hash;
mod rules;
mod strategy;
#[cfg(test)]
mod tests;

pub use choose::{Slot, choose};
pub use cursor::{GroupCursor, Memory, SeededRandom};
pub use hash::{key_of, key_of_node};
pub use rules::{GroupRule, Sharing, SharingError};
pub use strategy::Strategy;
