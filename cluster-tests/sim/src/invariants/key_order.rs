//! **In an ordered queue, no job is delivered before the earlier jobs of its key are done or buried.**
//!
//! The order is that of the queue's feed, so a redriven job follows the jobs that its key had by then. A worker records
//! `done` before it sends it, and a node applies a burial before it delivers the next job, so both precede that delivery
//! whatever the network does. The converse is not checked: a redelivery in transit may arrive after the next job.
//! Seen to fail when the queue is declared without its key: seed 12.

use std::collections::{BTreeSet, VecDeque};

use super::Invariant;
use super::queue_copy::QueueCopy;
use crate::actors::cast;
use crate::history::{Answer, Entry, Event};
use crate::world::World;

#[derive(Default)]
pub struct KeyOrder {
    copy: QueueCopy,
    /// Events of workers. They wait until the copy has the jobs and dead letters that they refer to.
    pending: VecDeque<Entry>,
    /// Job ids.
    done: BTreeSet<u64>,
}

impl KeyOrder {
    fn check_pending(&mut self) -> Result<(), String> {
        while let Some(Entry { event, client, at_ms, .. }) = self.pending.front() {
            if let Event::Answering { attempt, .. } = event {
                self.done.insert(attempt.job);
            } else if let Event::Job { message, attempt, buried, .. } = *event {
                let is_covered = self.copy.dead.len() as u64 >= buried;
                let Some(position) = self.copy.position(attempt.job).filter(|_| is_covered) else { break };
                let is_finished = |job: u64| {
                    self.done.contains(&job) || self.copy.dead_id(job).is_some_and(|id| (id as u64) < buried)
                };
                let mut earlier = self.copy.jobs[..position].iter();
                if let Some(job) =
                    earlier.find(|it| cast::key(it.message) == cast::key(message) && !is_finished(it.id))
                {
                    return Err(format!(
                        "{client} got {message} as {attempt} at {at_ms} ms, ahead of {job:?}"
                    ));
                }
            }
            self.pending.pop_front();
        }
        Ok(())
    }
}

impl Invariant for KeyOrder {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if matches!(entry.event, Event::Job { .. } | Event::Answering { answer: Answer::Done, .. }) {
            self.pending.push_back(entry.clone());
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let checked = self.copy.update(world).and_then(|()| self.check_pending());
        checked.err().map(|wrong| format!("key order: {wrong}"))
    }

    fn owed(&self, _: &World) -> Vec<String> {
        Vec::from_iter(self.pending.front().map(|entry| format!("key order: cannot check {entry:?} yet")))
    }
}
