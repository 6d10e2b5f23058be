//! What a group remembers from one choice to the next.

use serde::{Deserialize, Serialize};

use super::hash::mix;

/// The memory and the randomness that a choice uses.
pub trait Memory {
    /// Returns the current turn in `0..of`, and advances it. `of` is at least 1.
    fn next_turn(&mut self, of: u32) -> u32;
    fn set_turn(&mut self, turn: u32);
    fn random(&mut self) -> u64;
    /// The key of the slot that `Strategy::Sticky` stays with; 0: none.
    fn stuck(&mut self) -> u64;
    fn stick(&mut self, key: u64);
}

/// The part of [`Memory`] that is kept from choice to choice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCursor {
    next: u32,
    stuck: u64,
}

impl GroupCursor {
    pub fn next_turn(&mut self, of: u32) -> u32 {
        let turn = self.next % of.max(1);
        self.next = (turn + 1) % of.max(1);
        turn
    }

    pub fn set_turn(&mut self, turn: u32) {
        self.next = turn;
    }

    pub fn stuck(&self) -> u64 {
        self.stuck
    }

    pub fn stick(&mut self, key: u64) {
        self.stuck = key;
    }
}

/// Pseudo-random numbers that follow from a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct SeededRandom(u64);

impl SeededRandom {
    /// Seeded for the command at this position of this log entry.
    pub fn of_command(index: u64, position: usize) -> Self {
        Self(mix(index ^ (position as u64).rotate_left(32)))
    }

    pub fn random(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }
}

impl Memory for (&mut GroupCursor, &mut SeededRandom) {
    fn next_turn(&mut self, of: u32) -> u32 {
        self.0.next_turn(of)
    }

    fn set_turn(&mut self, turn: u32) {
        self.0.set_turn(turn);
    }

    fn random(&mut self) -> u64 {
        self.1.random()
    }

    fn stuck(&mut self) -> u64 {
        self.0.stuck()
    }

    fn stick(&mut self, key: u64) {
        self.0.stick(key);
    }
}
