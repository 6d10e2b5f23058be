//! This node's last choice in each shared subscription.

use parking_lot::Mutex;
use state::shared::{GroupCursor, Memory};
use util::env;
use util::linear::LinearMap;
use util::sharded::ShardedRwLock;

/// Shared subscriptions that are remembered. Beyond this, all of them are forgotten and turns start again.
const GROUPS_MAX: usize = 65_536;

/// Turns by whole filter. Each has its own mutex and allocation, so only publishers to the same group contend. These locks
/// are the innermost ones.
#[derive(Default)]
pub struct GroupCursors(ShardedRwLock<LinearMap<Box<str>, Box<Mutex<GroupCursor>>>>);

impl GroupCursors {
    pub fn of<'a>(&'a self, filter: &'a str) -> CursorRef<'a> {
        CursorRef { cursors: self, filter }
    }
}

/// The turn of one shared subscription. Concurrent callers share it.
pub struct CursorRef<'a> {
    cursors: &'a GroupCursors,
    filter: &'a str,
}

impl CursorRef<'_> {
    fn turn<R>(&self, f: impl FnOnce(&mut GroupCursor) -> R) -> R {
        if let Some(turn) = self.cursors.0.read().get(self.filter) {
            return f(&mut turn.lock());
        }
        let mut turns = self.cursors.0.write();
        let forgotten = (turns.len() >= GROUPS_MAX).then(|| std::mem::take(&mut *turns));
        let result =
            f(turns.get_or_insert_with(self.filter, || (self.filter.into(), Box::default())).get_mut());
        // Other loops need not wait while the old cursors are freed.
        drop(turns);
        drop(forgotten);
        result
    }
}

impl Memory for CursorRef<'_> {
    fn next_turn(&mut self, of: u32) -> u32 {
        self.turn(|turn| turn.next_turn(of))
    }

    fn set_turn(&mut self, turn: u32) {
        self.turn(|cursor| cursor.set_turn(turn));
    }

    fn random(&mut self) -> u64 {
        env::random_u64()
    }

    fn stuck(&mut self) -> u64 {
        self.turn(|turn| turn.stuck())
    }

    fn stick(&mut self, key: u64) {
        self.turn(|turn| turn.stick(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_remembered_is_bounded() {
        let turns = GroupCursors::default();
        assert_eq!(
            (turns.of("a").next_turn(3), turns.of("a").next_turn(3), turns.of("b").next_turn(3)),
            (0, 1, 0)
        );
        for n in 0..GROUPS_MAX * 2 {
            turns.of(&n.to_string()).next_turn(2);
        }
        assert!(turns.0.read().len() <= GROUPS_MAX);
    }
}
