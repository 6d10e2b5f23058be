//! **Every acknowledged job is done by a worker or becomes a dead letter, after a bounded number of attempts.**
//!
//! A job id names one message. Each attempt reaches at most one worker, and there are no more than the queue allows. In
//! the end the queue is empty, and a job that no worker has acknowledged is a dead letter, once, with all its attempts
//! used. That includes the poison jobs, which every worker rejects.
//! Seen to fail when the recorded history omits a worker's acknowledgement, repeats an attempt, or has an acknowledgement
//! of a message that was never published.

use std::collections::{BTreeMap, BTreeSet};

use state::{Failure, RecordSource as _, WorkQueue};

use super::Invariant;
use crate::actors::cast::{JOB_ATTEMPTS, JOB_PUBLISHER, WORK_QUEUE};
use crate::history::{Entry, Event, MessageId};
use crate::world::World;

#[derive(Default)]
pub struct Jobs {
    acknowledged: BTreeSet<MessageId>,
    /// By job id. A message that its publisher has repeated is several jobs.
    messages: BTreeMap<u64, MessageId>,
    /// Job ids and attempts that a worker has received.
    attempts: BTreeSet<(u64, u64)>,
    done: BTreeSet<u64>,
}

impl Jobs {
    fn receive(&mut self, message: MessageId, job: u64, attempt: u64) -> Result<(), String> {
        let first = *self.messages.entry(job).or_insert(message);
        if first != message {
            Err(format!("but that job is {first}"))
        } else if !(1..=JOB_ATTEMPTS.into()).contains(&attempt) {
            Err(format!("but the queue allows {JOB_ATTEMPTS}"))
        } else if !self.attempts.insert((job, attempt)) {
            Err("which was delivered before".into())
        } else {
            Ok(())
        }
    }

    /// The dead letters by job id.
    fn dead_letters(
        &self,
        broker: &broker::Broker,
        queue: &WorkQueue,
    ) -> Result<BTreeMap<u64, MessageId>, String> {
        let mut dead = BTreeMap::new();
        for id in queue.dead.ranges().flatten() {
            let records = broker.backlogs.store().read(queue.dead.feed, id..id + 1, 0);
            let record = records.map_err(|error| format!("cannot read dead letter {id}: {error}"))?.remove(0);
            let message = MessageId::parse(&record.message.payload)?;
            let failure = record.annotation.as_ref().and_then(|annotation| annotation.failure.as_ref());
            let is_valid = failure.is_some_and(|&Failure { job, attempts, .. }| {
                attempts == JOB_ATTEMPTS
                    && self.messages.get(&job).is_none_or(|delivered| *delivered == message)
                    && dead.insert(job, message).is_none()
            });
            if !is_valid {
                return Err(format!(
                    "dead letter {id} is premature, repeated or mixed up: {message}, {failure:?}"
                ));
            }
        }
        Ok(dead)
    }

    /// Checks one node: [`state_equal`](super::state_equal) and [`stored`](super::stored) compare it with the others.
    fn check_finished(&self, world: &World) -> Result<(), String> {
        let member = world.members().find_map(|machine| machine.member()).ok_or("no node is running")?;
        let queue = member.broker.state().work_queues().freeze(WORK_QUEUE).ok_or("the queue is gone")?;
        if queue.size() != state::Size::default() {
            return Err(format!("the queue is not empty: {queue:?}"));
        }
        let mut finished = self.dead_letters(&member.broker, &queue)?;
        let (totals, dead) = (queue.totals, finished.len() as u64);
        if totals.dead_lettered != dead || totals.acknowledged + dead != queue.enqueued() {
            return Err(format!("{totals:?} with {} jobs and {dead} dead letters", queue.enqueued()));
        }
        finished.extend(self.done.iter().map(|job| (*job, self.messages[job])));
        if let gone @ 1.. = queue.enqueued().saturating_sub(finished.len() as u64) {
            return Err(format!("{gone} jobs are gone, but neither done nor dead letters"));
        }
        let finished: BTreeSet<_> = finished.into_values().collect();
        match self.acknowledged.difference(&finished).next() {
            Some(lost) => Err(format!("{lost} was acknowledged, but is neither done nor a dead letter")),
            None => Ok(()),
        }
    }
}

impl Invariant for Jobs {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Acknowledged { message, .. } if message.publisher == JOB_PUBLISHER => {
                self.acknowledged.insert(message);
            }
            Event::Job { message, job, attempt } => {
                let why = self.receive(message, job, attempt).err()?;
                return Some(format!(
                    "jobs: {} got {message} as attempt {attempt} of job {job}, {why}",
                    entry.client
                ));
            }
            Event::JobDone { job } => _ = self.done.insert(job),
            _ => {}
        }
        None
    }

    fn owed(&self, world: &World) -> Vec<String> {
        self.check_finished(world).err().map(|owed| format!("jobs: {owed}")).into_iter().collect()
    }
}
