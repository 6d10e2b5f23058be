//! Waits until the commands that another node has proposed so far are applied here. A node's commands reach the log in
//! order, so its answer to [`Command::Flush`] follows all of them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use state::{Command, LogIndex, NodeId, Pack};
use util::env::{self, Instant};

use super::Broker;

/// How long a node that hangs, or is cut off, holds up a waiter.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

type Resume = Box<dyn FnOnce(&Arc<Broker>) + Send>;

struct Waiter {
    node: NodeId,
    /// The entry with the request.
    index: LogIndex,
    deadline: Instant,
    resume: Resume,
}

/// This node's unanswered requests, oldest first. There is at most one for each connection.
#[derive(Default)]
pub(super) struct Flushes(Mutex<Vec<Waiter>>);

impl Flushes {
    /// Calls `resume` when `node` has answered, after [`FLUSH_TIMEOUT`], or when this node's epoch has ended.
    pub(super) fn request(&self, broker: &Arc<Broker>, node: NodeId, resume: Resume) {
        let requester = broker.clone();
        broker.propose(
            Command::Flush { node },
            Box::new(move |result| {
                let Ok(applied) = result else { return resume(&requester) };
                let (index, deadline) = (applied.at.index, env::now() + FLUSH_TIMEOUT);
                requester.flushes.0.lock().push(Waiter { node, index, deadline, resume });
            }),
        );
    }

    /// Answers the requests in a pack that has just been applied, and resumes the waiters that it answers.
    pub(super) fn applied(&self, broker: &Arc<Broker>, index: LogIndex, pack: &Pack) {
        let mut is_requested = false;
        for command in &pack.commands {
            match *command {
                Command::Flush { node } => is_requested |= node == broker.me(),
                Command::Flushed { upto } => {
                    self.resume(broker, |waiter| waiter.node == pack.origin && waiter.index <= upto);
                }
                _ => {}
            }
        }
        if is_requested && broker.is_alive() {
            broker.propose_quietly(Command::Flushed { upto: index });
        }
    }

    /// Call this regularly.
    pub(super) fn expire(&self, broker: &Arc<Broker>) {
        let now = env::now();
        self.resume(broker, |waiter| waiter.deadline <= now);
    }

    fn resume(&self, broker: &Arc<Broker>, is_ready: impl Fn(&Waiter) -> bool) {
        let ready: Vec<Waiter> = self.0.lock().extract_if(.., |waiter| is_ready(waiter)).collect();
        session::batch_writes(|| ready.into_iter().for_each(|waiter| (waiter.resume)(broker)));
    }
}
