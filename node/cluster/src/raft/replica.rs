//! The interfaces between Raft and the rest of the node: the replicated state, and proposals.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use state::{At, Command, Epoch, Frozen, LogIndex, NodeId, Outcome, Pack, PackError};

use super::{Completeness, ErasureMark};

/// The replicated state behind the log. Called from one thread, in log order.
pub trait Replica: Send + Sync + 'static {
    /// Applies the pack committed at `index` in `term` and carries out its local effects. `None`: the pack
    /// was a duplicate, out of sequence or of an ended epoch, and changed nothing.
    ///
    /// # Errors
    /// The pack is of a newer version than this node, which must stop.
    fn apply(&self, index: LogIndex, term: u64, pack: Pack) -> Result<Option<Vec<Outcome>>, PackError>;

    /// `Some`: the next pack has to wait for this. The node still appends to its log, votes and answers heartbeats.
    fn backpressure(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Whether it may take some tenths of a second to apply this command, because it concerns very many clients.
    fn takes_long(&self, _command: &Command) -> bool {
        false
    }

    /// An entry without commands was applied.
    fn advance(&self, _index: LogIndex) {}

    /// The newest epoch of the node that was applied; 0: none.
    fn epoch_of(&self, node: NodeId) -> Epoch;

    /// Called after each batch of applied entries, to write what was appended to outboxes.
    fn flush(&self);

    /// A view of the state as of the last applied entry, taken without copying it. Another thread writes it out while
    /// `apply` continues.
    fn snapshot(&self) -> Box<dyn SnapshotView>;

    /// Whether a snapshot takes long enough for clients to notice. Callable from any thread.
    fn is_large(&self) -> bool {
        false
    }

    /// Reads a snapshot from another node without building a state. Blocks.
    ///
    /// # Errors
    /// The bytes are damaged or of a newer format.
    fn check(&self, _from: &mut dyn io::Read) -> io::Result<()> {
        Ok(())
    }

    /// Frees the state, so that the node never holds two. [`Self::install`] follows, with a snapshot that is checked and
    /// durable.
    fn unload(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Replaces the state by a snapshot that [`SnapshotView::write`] wrote.
    ///
    /// # Errors
    /// The bytes are damaged or of a newer format. The node must stop.
    fn install(&self, index: LogIndex, from: &mut dyn io::Read) -> io::Result<()>;

    /// Makes buffered messages durable, before a snapshot from another node replaces the log that has them. Blocks.
    fn sync_messages(&self) {}

    /// Tries to fetch the stored messages that a snapshot from another node refers to. The node acknowledges the
    /// snapshot only afterwards. What it lacks then shows in [`Self::completeness`].
    fn fetch_messages(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// What an erasure pass that began now would cover. `None`: none may run yet. Must not block.
    fn erasure_mark(&self) -> Option<ErasureMark> {
        None
    }

    /// Removes the stored messages from disk that the state no longer refers to.
    fn erase_messages(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Callable from any thread.
    fn completeness(&self) -> Completeness {
        Completeness::Complete
    }

    /// As [`Self::completeness`], after a look at the message files.
    fn recheck(&self) -> BoxFuture<'static, Completeness> {
        Box::pin(std::future::ready(self.completeness()))
    }

    /// Whether the cluster may have stored messages. Callable from any thread.
    fn has_messages(&self) -> bool {
        false
    }
}

/// A frozen view of the replicated state.
pub trait SnapshotView: Send {
    /// # Errors
    /// Errors of `to`.
    fn write(&self, to: &mut (dyn io::Write + Send)) -> io::Result<()>;
}

impl SnapshotView for Frozen {
    fn write(&self, to: &mut (dyn io::Write + Send)) -> io::Result<()> {
        Frozen::write(self, to)
    }
}

/// Called once, on the thread that applies, when the proposer's own node has applied the command.
pub type Done = Box<dyn FnOnce(Result<Applied, Abandoned>) + Send>;

/// Called when the command is on the disk of the proposer's own node; other nodes may not have it yet. It may not be
/// called at all, and is never called after [`Done`].
pub type Persisted = Box<dyn FnOnce() + Send>;

/// Where a command was applied, and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    pub at: At,
    pub outcome: Outcome,
}

/// The node's epoch ended before it learned the command's outcome. The command may or may not have been committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node's epoch ended before the command's outcome was known")]
pub struct Abandoned;

/// Whether a command is still needed. May be called under a lock of the proposer.
pub type StillNeeded = Box<dyn Fn() -> bool + Send>;

/// Accepts commands for the log. Never blocks; callable from any thread. Commands of one node are applied in the order
/// of the calls.
pub trait Propose: Send + Sync + 'static {
    fn propose(&self, command: Command, done: Done);

    /// Sets the cluster's feature level, for which commands are encoded. Call this before anyone can see the level in the
    /// state. A command of a later release is abandoned, because older members would stop at it.
    fn set_feature_level(&self, level: u32);

    /// As [`Self::propose`], for callers that need only one disk. If the command is on this node's disk before it is
    /// applied, both callbacks are called in that order, otherwise only `done`.
    fn propose_persisted(&self, command: Command, persisted: Persisted, done: Done) {
        drop(persisted);
        self.propose(command, done);
    }

    /// As [`Self::propose`], for a command that must not take effect late. `needed` is called each time the command is
    /// sent. Once it returns false, a command that changes nothing is sent instead, with [`Outcome::Ok`]. The original
    /// still takes effect if it is already in a log. The command may wait for others, some milliseconds at most.
    fn propose_while(&self, command: Command, needed: StillNeeded, done: Done) {
        drop(needed);
        self.propose(command, done);
    }

    /// As [`Self::propose`], for a command that nobody waits for. It goes with the next command, or when
    /// [`Self::flush_deferred`] is called.
    fn propose_deferred(&self, command: Command, done: Done) {
        self.propose(command, done);
    }

    /// Sends commands that nobody waits for, if the last ones were sent a while ago. Call this regularly: such commands
    /// do not wake the sender.
    fn flush_deferred(&self) {}

    /// The proposal queue is full: publishes should be refused or slowed down.
    fn is_congested(&self) -> bool;

    fn load(&self) -> Load;

    /// The link to the log is busy. Bulk publishers should pause, or other commands queue behind theirs.
    fn is_saturated(&self) -> bool;
}

/// What a node has proposed and not yet applied.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The fill level of the proposal queue. From 1 on, everything that can be refused is refused.
    pub fill: f64,
    /// How long `apply` will take for it, judging by the recent commands.
    pub apply_ms: u32,
    /// A new command would wait more than a round trip to be sent.
    pub is_backlogged: bool,
    /// How long the last pack took from being sent until it was applied here.
    pub commit_latency: Duration,
}
