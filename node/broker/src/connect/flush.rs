//! Waits until the commands that another node has proposed so far are applied here. A node's commands reach the log in
//! order, so its answer to [`Command::Flush`] follows all of them. It first reads its sockets, where a DISCONNECT may
//! be waiting for a busy event loop, or behind the packets of a client that is held back.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use state::{Command, LogIndex, NodeId, Pack};
use util::env::{self, Instant};

use crate::log::Proposal;
use crate::node::LocalNode;

/// How long a node that hangs, or is cut off, holds up a waiter.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

type Resume = Box<dyn FnOnce() + Send>;
type AfterReads = Box<dyn Fn(Resume) + Send + Sync>;

struct Waiter {
    node: NodeId,
    /// The entry with the request.
    index: LogIndex,
    deadline: Instant,
    resume: Resume,
}

/// This node's unanswered flush requests.
pub struct Flushes {
    node: Arc<LocalNode>,
    /// Oldest first. There is at most one for each connection.
    waiters: Mutex<Vec<Waiter>>,
    after_reads: OnceLock<AfterReads>,
}

impl Flushes {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new(Self { node: node.clone(), waiters: Mutex::default(), after_reads: OnceLock::new() })
    }

    /// `after_reads` calls back once the event loops have read their sockets. Only the first call has an effect.
    pub fn set_read_barrier(&self, after_reads: AfterReads) {
        self.after_reads.get_or_init(|| after_reads);
    }

    /// Calls `resume` when `node` has answered, after [`FLUSH_TIMEOUT`], or when this node's epoch has ended.
    pub(crate) fn request(self: &Arc<Self>, node: NodeId, client: Arc<str>, resume: Resume) {
        let this = self.clone();
        let client = Some(client);
        self.node.log.submit(Proposal::of_node(Command::Flush { node, client }), move |result| {
            let Ok(applied) = result else { return resume() };
            let index = applied.at.index;
            let deadline = env::now() + FLUSH_TIMEOUT;
            this.waiters.lock().push(Waiter { node, index, deadline, resume });
        });
    }

    /// Answers the requests in a pack that has just been applied, and resumes the waiters that it answers.
    pub(crate) fn applied(&self, index: LogIndex, pack: &Pack) {
        let mut is_requested = false;
        for command in &pack.commands {
            match *command {
                Command::Flush { node, ref client } if node == self.node.me => {
                    is_requested = true;
                    if let Some(conn) = client.as_ref().and_then(|client| self.node.clients.get(client)) {
                        conn.request_lookahead();
                    }
                }
                Command::Flushed { upto } => {
                    self.resume(|waiter| waiter.node == pack.origin && waiter.index <= upto);
                }
                _ => {}
            }
        }
        if is_requested && self.node.is_alive() {
            let node = self.node.clone();
            let answer = move || node.log.submit(Proposal::of_node(Command::Flushed { upto: index }), drop);
            match self.after_reads.get() {
                Some(after_reads) => after_reads(Box::new(answer)),
                None => answer(),
            }
        }
    }

    /// Call this regularly.
    pub(crate) fn expire(&self) {
        let now = env::now();
        self.resume(|waiter| waiter.deadline <= now);
    }

    fn resume(&self, is_ready: impl Fn(&Waiter) -> bool) {
        let ready: Vec<Waiter> = self.waiters.lock().extract_if(.., |waiter| is_ready(waiter)).collect();
        session::batch_writes(|| ready.into_iter().for_each(|waiter| (waiter.resume)()));
    }
}
