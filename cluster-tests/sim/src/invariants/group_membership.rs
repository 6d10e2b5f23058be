//! Tracks when the user is known to be in a group, and when it is known to be in none.

use crate::history::{Entry, Event, GroupStep};

#[derive(Default)]
pub struct GroupMembership {
    steps: Vec<(u64, GroupStep)>,
}

impl GroupMembership {
    pub fn see(&mut self, entry: &Entry) {
        if let Event::Group(step) = entry.event {
            self.steps.push((entry.at_ms, step));
        }
    }

    /// Whether the user was a member for all of this time.
    pub fn is_in(&self, from_ms: u64, to_ms: u64) -> bool {
        self.lasted(GroupStep::Joined, from_ms, to_ms)
    }

    /// Whether the user had left, and stayed out for all of this time.
    pub fn is_out(&self, from_ms: u64, to_ms: u64) -> bool {
        self.lasted(GroupStep::Left, from_ms, to_ms)
    }

    fn lasted(&self, step: GroupStep, from_ms: u64, to_ms: u64) -> bool {
        let last = self.steps.iter().rfind(|(at_ms, _)| *at_ms <= to_ms);
        last.is_some_and(|(at_ms, last)| *last == step && *at_ms < from_ms)
    }
}
