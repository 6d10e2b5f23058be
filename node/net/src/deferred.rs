//! The work that an event loop has put off, and that no event will report again.

use std::collections::HashSet;

use accounting::{FairQueue, Owner};
use mio::Token;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Work {
    Read,
    Write,
    Attend,
}

/// Owners take turns, so more connections gain a user nothing.
#[derive(Default)]
pub(super) struct Deferred {
    queue: FairQueue<(Token, Work)>,
    /// A connection that is queued twice would get more than its share.
    queued: HashSet<(Token, Work)>,
}

impl Deferred {
    pub fn len(&self) -> usize {
        self.queued.len()
    }

    pub fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    pub fn contains(&self, token: Token, work: Work) -> bool {
        self.queued.contains(&(token, work))
    }

    pub fn push(&mut self, owner: Owner, token: Token, work: Work) {
        if self.queued.insert((token, work)) {
            self.queue.push(owner, 1, (token, work));
        }
    }

    pub fn pop(&mut self) -> Option<(Token, Work)> {
        let (_, next) = self.queue.pop()?;
        self.queued.remove(&next);
        Some(next)
    }
}
