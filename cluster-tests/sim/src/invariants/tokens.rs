//! **A fencing token increases with each hand-out of a job, and over the jobs of a key.**
//!
//! The hand-outs of one job are ordered by when their nodes wrote them, and the jobs of a key by their place in the queue.
//! A new cluster begins anew.

use std::collections::{BTreeMap, VecDeque};

use super::Invariant;
use super::queue_copy::QueueCopy;
use crate::actors::cast;
use crate::history::{Attempt, Entry, Event};
use crate::world::World;

pub struct Tokens {
    is_ordered: bool,
    copy: QueueCopy,
    /// They wait until the copy has their jobs.
    pending: VecDeque<HandOut>,
    by_key: BTreeMap<u64, Vec<HandOut>>,
    refounded_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct HandOut {
    attempt: Attempt,
    key: u64,
    token: u64,
    written_ms: u64,
}

impl Tokens {
    pub fn new(is_ordered: bool) -> Self {
        let copy = QueueCopy::default();
        Self { is_ordered, copy, pending: VecDeque::new(), by_key: BTreeMap::new(), refounded_ms: 0 }
    }

    fn precedes(&self, a: HandOut, b: HandOut) -> bool {
        if a.attempt.job == b.attempt.job {
            return a.written_ms < b.written_ms;
        }
        self.is_ordered && self.copy.position(a.attempt.job) < self.copy.position(b.attempt.job)
    }

    fn conflict(&self, a: HandOut, b: HandOut) -> bool {
        let is_same_cluster = (a.written_ms < self.refounded_ms) == (b.written_ms < self.refounded_ms);
        let is_reused = a.attempt.job == b.attempt.job && a.token == b.token;
        is_same_cluster
            && (is_reused
                || (self.precedes(a, b) && a.token >= b.token)
                || (self.precedes(b, a) && b.token >= a.token))
    }
}

impl Invariant for Tokens {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Refounded => self.refounded_ms = entry.at_ms,
            Event::Job { message, attempt, token: Some(token), written_ms, .. } => {
                self.pending.push_back(HandOut { attempt, key: cast::key(message), token, written_ms });
            }
            Event::Job { attempt, token: None, .. } => {
                return Some(format!("tokens: {} got {attempt} without a token", entry.client));
            }
            _ => {}
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        // `jobs` reports what is wrong with the copy.
        self.copy.update(world).ok()?;
        while let Some(&new) = self.pending.front()
            && self.copy.position(new.attempt.job).is_some()
        {
            self.pending.pop_front();
            let known = self.by_key.get(&new.key).into_iter().flatten();
            let other = known.copied().find(|other| self.conflict(*other, new));
            self.by_key.entry(new.key).or_default().push(new);
            if let Some(other) = other {
                return Some(format!("tokens: {new:?} is out of order with {other:?}"));
            }
        }
        None
    }
}
