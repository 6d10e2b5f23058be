//! Applies the commands of work queues.

use std::sync::Arc;

use mqtt::Message;

use crate::backlog::feeds::Feeds;
use crate::context::Context;
use crate::jobs::JobId;
use crate::limits::WORK_QUEUES_MAX;
use crate::record::Failure;
use crate::routing::Routing;
use crate::routing::sinks::Sink;
use crate::work_queues::flows::flow_of_queue;
use crate::work_queues::queue::WorkQueue;
use crate::work_queues::{QueueOptions, Report, WorkCommand, WorkQueueConfig};
use crate::{Cluster, ConsumerId, DropReason, Dropped, Effect, FeedId, Outcome, Unchanged};

pub(crate) struct WorkHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub feeds: &'a mut Feeds,
    pub cx: &'a mut Context,
}

/// How many jobs or dead letters a command has moved.
type Moved = Result<u64, Unchanged>;

impl WorkHandler<'_> {
    pub(crate) fn apply(&mut self, command: &WorkCommand) -> Outcome {
        let moved = match command {
            WorkCommand::Declare { name, config, options, replace } => {
                self.declare(name, config, *options, *replace)
            }
            WorkCommand::Remove { name, force } => self.remove(name, *force),
            WorkCommand::Purge { name } => {
                let count = self.routing.work_queues.get_mut(name).map(WorkQueue::purge);
                count.map(|count| self.purged(name, count)).ok_or(Unchanged::NotFound)
            }
            WorkCommand::Report(report) => self.settle(report),
            WorkCommand::Expire { name, feed, jobs } => {
                queue_of(self.routing, name, *feed).map(|queue| queue.expire(jobs))
            }
            WorkCommand::DiscardExpired { name, feed, jobs, letters } => {
                let count = queue_of(self.routing, name, *feed).map(|queue| {
                    let letters =
                        letters.iter().map(|(ids, bytes)| queue.dead.discard_expired(ids.clone(), *bytes));
                    letters.sum::<u64>() + queue.discard_expired(jobs)
                });
                count.map(|count| self.dropped(name, DropReason::MessageExpired, count))
            }
            WorkCommand::Bury { name, feed, jobs } => self.bury(name, *feed, jobs),
            WorkCommand::Redrive { name, feed, letters } => self.redrive(name, *feed, letters),
            WorkCommand::PurgeDead { name, feed, only } => {
                let count = queue_of(self.routing, name, *feed).and_then(|queue| match only {
                    None => Ok(queue.dead.purge()),
                    Some((id, size_bytes)) => queue.dead.remove(*id, *size_bytes as usize).map(|()| 1),
                });
                count.map(|count| self.purged(name, count))
            }
        };
        if moved.is_ok_and(|count| count > 0) {
            self.feeds.note_release();
        }
        moved.map_or_else(Outcome::Unchanged, Outcome::Counted)
    }

    fn declare(
        &mut self,
        name: &Arc<str>,
        config: &Arc<WorkQueueConfig>,
        options: QueueOptions,
        replace: bool,
    ) -> Moved {
        if self.cluster.lacks_tenant_of(name) {
            return Err(Unchanged::NotFound);
        }
        let Routing { work_queues, index, .. } = self.routing;
        let declared = work_queues.iter().filter(|(name, _)| flow_of_queue(name).is_none()).count();
        let (sink, is_full) = (Sink::Queue(Arc::clone(name)), declared >= WORK_QUEUES_MAX);
        match work_queues.get_mut(name) {
            Some(_) if !replace => return Err(Unchanged::Exists),
            // The keys of its jobs are unknown.
            Some(queue) if queue.options.order_by != options.order_by && queue.size().messages > 0 => {
                return Err(Unchanged::Conflict);
            }
            Some(queue) => {
                index.remove_sink(&queue.config.filters, &sink);
                (queue.config, queue.options) = (Arc::clone(config), options);
            }
            None if is_full => return Err(Unchanged::Full),
            None => {
                let mut queue = WorkQueue::new(Arc::clone(config), self.feeds);
                queue.options = options;
                work_queues.insert(Arc::clone(name), queue);
            }
        }
        index.add_sink(&config.filters, &sink);
        self.cx.effects.push(Effect::Declared);
        Ok(0)
    }

    fn remove(&mut self, name: &Arc<str>, force: bool) -> Moved {
        let Routing { work_queues, index, .. } = self.routing;
        let queue = work_queues.get(name).ok_or(Unchanged::NotFound)?;
        let count = (queue.size() + queue.dead.size()).messages;
        if count > 0 && !force {
            return Err(Unchanged::Conflict);
        }
        index.remove_sink(&queue.config.filters, &Sink::Queue(Arc::clone(name)));
        self.cx.effects.push(Effect::Undeclared { feed: queue.feed });
        work_queues.remove(name);
        self.feeds.id_seed.positions_may_repeat();
        Ok(self.purged(name, count))
    }

    /// Accounts for what an operator has discarded.
    fn purged(&mut self, name: &Arc<str>, count: u64) -> u64 {
        self.feeds.note_erasure(self.cluster);
        self.dropped(name, DropReason::Purged, count)
    }

    fn dropped(&mut self, name: &Arc<str>, reason: DropReason, count: u64) -> u64 {
        if count > 0 {
            let consumer = ConsumerId::WorkQueue(Arc::clone(name));
            self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic: None }));
        }
        count
    }

    fn settle(&mut self, report: &Report) -> Moved {
        let Report { name, feed, results, credit, healthy_workers } = report;
        let queue = queue_of(self.routing, name, *feed)?;
        let holder = self.cluster.nodes.up(self.cx.epoch_id).ok_or(Unchanged::NotFound)?;
        let mut finished = 0;
        for (lease, result) in results {
            finished += u64::from(queue.settle(holder, *lease, result, self.cluster));
        }
        queue.set_credit(holder, *credit, *healthy_workers);
        queue.assign(name, self.cluster, &mut self.cx.effects);
        Ok(finished)
    }

    fn bury(&mut self, name: &Arc<str>, feed: FeedId, jobs: &[(JobId, Arc<Message>, u64)]) -> Moved {
        let (queue, mut buried) = (queue_of(self.routing, name, feed)?, 0);
        for &(job, ref message, enqueued_ms) in jobs {
            let Some((attempts, reason)) = queue.take_exhausted(job, message.size_bytes()) else { continue };
            queue.dead.append(
                message.size_bytes(),
                Failure { job: queue.ids.job_id(job), enqueued_ms, attempts, reason },
                self.feeds,
            );
            self.feeds.commit(message, self.cluster, &mut self.cx.effects);
            buried += 1;
        }
        Ok(buried)
    }

    fn redrive(&mut self, name: &Arc<str>, feed: FeedId, letters: &[(u64, Arc<Message>)]) -> Moved {
        let (queue, mut redriven) = (queue_of(self.routing, name, feed)?, 0);
        for (id, message) in letters {
            match queue.dead.remove(*id, message.size_bytes()) {
                Ok(()) => redriven += 1,
                Err(why) if letters.len() == 1 => return Err(why),
                Err(_) => continue,
            }
            queue.append(name, message, self.feeds);
            self.feeds.commit(message, self.cluster, &mut self.cx.effects);
        }
        queue.assign(name, self.cluster, &mut self.cx.effects);
        Ok(redriven)
    }
}

fn queue_of<'a>(routing: &'a mut Routing, name: &str, feed: FeedId) -> Result<&'a mut WorkQueue, Unchanged> {
    routing.work_queues.get_mut(name).filter(|queue| queue.feed == feed).ok_or(Unchanged::NotFound)
}
