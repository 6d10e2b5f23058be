//! The work that an event loop has put off, and that no event will report again.

use std::collections::HashSet;
use std::sync::Arc;

use accounting::{FairQueue, Owner, Requester};
use mio::Token;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Work {
    Read,
    Write,
    /// Writes an outbox that another thread has offloaded.
    Flush,
    Attend,
}

/// Why work is deferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deferral {
    /// The loop was late, and the connection has not had a full turn.
    Postponed,
    /// The connection has used up a full turn.
    Backlogged,
}

/// Owners take turns, so more connections gain a user nothing. An owner's turns alternate between the two kinds of [`Deferral`], much as
/// FQ-CoDel separates new flows from old ones, so a sparse connection does not wait for a round of its busy siblings.
/// A requester per connection would not achieve that: all work has the same cost, so the order would be FIFO.
#[derive(Default)]
pub(super) struct Deferred {
    queue: FairQueue<(Token, Work)>,
    /// A connection that is queued twice would get more than its share.
    queued: HashSet<(Token, Work)>,
    /// The client ID under which an owner's postponed work is queued.
    postponed: Arc<str>,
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

    pub fn push(&mut self, owner: Owner, why: Deferral, token: Token, work: Work) {
        if self.queued.insert((token, work)) {
            let requester = match why {
                Deferral::Postponed => Requester::client(owner, self.postponed.clone()),
                Deferral::Backlogged => owner.into(),
            };
            self.queue.push(requester, 1, (token, work));
        }
    }

    pub fn pop(&mut self) -> Option<(Token, Work)> {
        let (_, next) = self.queue.pop()?;
        self.queued.remove(&next);
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: usize = 400;

    fn user(name: &str) -> Owner {
        Owner::User(name.into())
    }

    /// Serves one connection. The busy ones of the fleet always have more to read.
    fn serve(deferred: &mut Deferred) -> Token {
        let (token, work) = deferred.pop().expect("work");
        if token.0 < BUSY {
            deferred.push(user("fleet"), Deferral::Backlogged, token, work);
        }
        token
    }

    fn busy_fleet() -> Deferred {
        let mut deferred = Deferred::default();
        (0..BUSY).for_each(|n| deferred.push(user("fleet"), Deferral::Backlogged, Token(n), Work::Read));
        deferred
    }

    #[test]
    fn postponed_work_overtakes_the_backlogged_connections_of_its_owner() {
        let mut deferred = busy_fleet();
        for _ in 0..2 * BUSY {
            deferred.push(user("fleet"), Deferral::Postponed, Token(BUSY), Work::Read);
            let ahead = (0..BUSY).take_while(|_| serve(&mut deferred) != Token(BUSY)).count();
            assert!(ahead <= 2, "{ahead} connections went first");
        }
    }

    #[test]
    fn postponed_work_starves_neither_backlogged_connections_nor_other_owners() {
        let mut deferred = busy_fleet();
        for n in 0..BUSY {
            deferred.push(user("fleet"), Deferral::Postponed, Token(BUSY + n), Work::Write);
            deferred.push(user("other"), Deferral::Backlogged, Token(2 * BUSY + n), Work::Read);
        }
        let mut served = [0; 3];
        (0..100).for_each(|_| served[serve(&mut deferred).0 / BUSY] += 1);
        assert_eq!(served, [25, 25, 50]);
    }
}
