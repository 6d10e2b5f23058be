//! **Every acknowledged message becomes a job, and a job disappears only if a worker said done or it is a dead letter.**
//!
//! A job id names one message. A message is enqueued at most once per PUBLISH, or exactly once in a queue with a
//! deduplication window, and once more for each of its dead letters that was redriven. A confirmed redrive removes its
//! dead letters, a confirmed `done` is final, and so is a confirmed `fail` unless another worker said done. In the end,
//! the queue holds only the parked job and, if it is ordered, the later jobs of that key: a stuck key blocks no other.
//! Seen to fail when the queue is declared without its window, or with one key for all jobs: seed 12; and when dead letters
//! are purged instead of redriven, or workers send `done` in place of `retry`: seed 9.

use std::collections::{BTreeMap, BTreeSet};

use state::WorkQueue;

use super::Invariant;
use super::queue_copy::QueueCopy;
use crate::actors::cast::{self, JOB_PUBLISHER, WORK_QUEUE};
use crate::history::{Answer, Entry, Event, MessageId};
use crate::scenario::Sinks;
use crate::world::World;

pub struct Jobs {
    sinks: Sinks,
    copy: QueueCopy,
    acknowledged: BTreeSet<MessageId>,
    /// How often each message was published again.
    repeats: BTreeMap<MessageId, usize>,
    /// What workers have received, by job id.
    received: BTreeMap<u64, MessageId>,
    /// Job ids, by the answers that workers have sent, and by those that were confirmed.
    answered: BTreeSet<(u64, Answer)>,
    confirmed: BTreeSet<(u64, Answer)>,
    /// The ids of dead letters whose redrive was confirmed.
    redriven: BTreeSet<u64>,
}

impl Jobs {
    pub fn new(sinks: Sinks) -> Self {
        Self {
            sinks,
            copy: QueueCopy::default(),
            acknowledged: BTreeSet::new(),
            repeats: BTreeMap::new(),
            received: BTreeMap::new(),
            answered: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            redriven: BTreeSet::new(),
        }
    }

    /// Checks one node: [`state_equal`](super::state_equal) and [`stored`](super::stored) compare it with the others.
    fn check_finished(&self, world: &World) -> Result<(), String> {
        let member = world.members().find_map(|machine| machine.member()).ok_or("no node is running")?;
        let queue = member.broker.state().work_queues().freeze(WORK_QUEUE).ok_or("the queue is gone")?;
        if !self.copy.is_current(world) {
            return Err(format!("no node can read all of {:?}", world.queue_tails()));
        }
        self.check_identities()?;
        self.check_enqueued(&queue)?;
        self.check_outcomes(&queue)
    }

    fn check_identities(&self) -> Result<(), String> {
        let buried = self.copy.dead.iter().map(|letter| (&letter.failure.job, &letter.message));
        for (job, message) in self.received.iter().chain(buried) {
            let enqueued = self.copy.position(*job).map(|position| self.copy.jobs[position].message);
            if enqueued != Some(*message) {
                return Err(format!("{message} was delivered or buried as job {job}, which is {enqueued:?}"));
            }
        }
        Ok(())
    }

    /// Compares the number of jobs of each message with its publishes and redrives.
    fn check_enqueued(&self, queue: &WorkQueue) -> Result<(), String> {
        if let Some(id) = self.redriven.iter().find(|id| queue.dead.contains(**id)) {
            return Err(format!("dead letter {id} was redriven, but still exists"));
        }
        let mut counts: BTreeMap<_, (usize, usize)> =
            self.acknowledged.iter().map(|it| (*it, (0, 0))).collect();
        for job in &self.copy.jobs {
            counts.entry(job.message).or_default().0 += 1;
        }
        for (_, letter) in (0..).zip(&self.copy.dead).filter(|(id, _)| !queue.dead.contains(*id)) {
            if !self.sinks.redrives {
                return Err(format!("{letter:?} is gone"));
            }
            counts.entry(letter.message).or_default().1 += 1;
        }
        for (message, (jobs, redrives)) in counts {
            let repeats = self.repeats.get(&message).copied().unwrap_or(0);
            let duplicates = if self.sinks.deduplicates { 0 } else { repeats };
            if !(1 + redrives..=1 + redrives + duplicates).contains(&jobs) {
                return Err(format!(
                    "{message} is {jobs} jobs after {repeats} repeats and {redrives} redrives"
                ));
            }
        }
        Ok(())
    }

    fn check_outcomes(&self, queue: &WorkQueue) -> Result<(), String> {
        let (mut stuck_keys, mut unfinished) = (BTreeSet::new(), 0);
        for job in &self.copy.jobs {
            let (is_done, key) = (self.answered.contains(&(job.id, Answer::Done)), cast::key(job.message));
            if self.copy.dead_id(job.id).is_some() {
                if self.confirmed.contains(&(job.id, Answer::Done)) {
                    return Err(format!("{job:?} is a dead letter, although its `done` was confirmed"));
                }
            } else if !is_done {
                if self.confirmed.contains(&(job.id, Answer::Fail)) {
                    return Err(format!("{job:?} is no dead letter, although its `fail` was confirmed"));
                } else if self.answered.contains(&(job.id, Answer::Park)) {
                    stuck_keys.extend(self.sinks.is_ordered.then_some(key));
                } else if !stuck_keys.contains(&key) {
                    return Err(format!("{job:?} is neither done nor a dead letter: {queue:?}"));
                }
                unfinished += 1;
            }
        }
        let (size, totals) = (queue.size(), queue.totals);
        let is_balanced = totals.acknowledged + totals.dead_lettered + unfinished == queue.enqueued();
        if size.messages != unfinished || (size.bytes == 0) != (unfinished == 0) || !is_balanced {
            return Err(format!("{unfinished} jobs should be left: {queue:?}"));
        }
        Ok(())
    }
}

impl Invariant for Jobs {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Acknowledged { message, .. } if message.publisher == JOB_PUBLISHER => {
                self.acknowledged.insert(message);
            }
            Event::Repeating { message } => *self.repeats.entry(message).or_default() += 1,
            Event::Job { message, attempt, .. } => {
                let first = *self.received.entry(attempt.job).or_insert(message);
                return (first != message)
                    .then(|| format!("jobs: {} got {message} as {attempt}, which is {first}", entry.client));
            }
            Event::Answering { attempt, answer } => _ = self.answered.insert((attempt.job, answer)),
            Event::AnswerConfirmed { attempt, answer, .. } => {
                _ = self.confirmed.insert((attempt.job, answer))
            }
            Event::Redriven { ref letters } => self.redriven.extend(letters.clone()),
            _ => {}
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        self.copy.update(world).err().map(|wrong| format!("jobs: {wrong}"))
    }

    fn owed(&self, world: &World) -> Vec<String> {
        self.check_finished(world).err().map(|owed| format!("jobs: {owed}")).into_iter().collect()
    }
}
