//! The replicated log as the broker uses it: proposals, and waits for their outcomes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::peer::lease::Lease;
use cluster::raft::{Abandoned, Applied, Done, Load, Persisted, Propose, StillNeeded};
use state::{ApiCredential, Cluster, Command, LogIndex, Outcome, Unchanged};
use tokio::sync::oneshot;

use super::credential::current_credential;
use super::idle_ticks::IdleTicks;

/// How long [`Log::catch_up`] waits.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Why an operator's change failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeFailed {
    #[error(transparent)]
    Unchanged(#[from] Unchanged),
    /// The change may still be applied.
    #[error(transparent)]
    Abandoned(#[from] Abandoned),
}

/// Proposes commands. They are applied in the order of the calls.
pub struct Log {
    proposer: Arc<dyn Propose>,
    lease: Arc<Lease>,
    pub(crate) idle_ticks: IdleTicks,
    /// See [`Cluster::checks_credentials`].
    checks_credentials: AtomicBool,
}

impl Log {
    pub(super) fn new(proposer: Arc<dyn Propose>, lease: Arc<Lease>) -> Self {
        Self { proposer, lease, idle_ticks: IdleTicks::default(), checks_credentials: AtomicBool::new(false) }
    }

    /// A command that changes nothing. Once it is applied, so is everything that was committed or proposed before it.
    pub(crate) fn no_op() -> Command {
        Command::Sweep { clients: Vec::new(), routes: Vec::new() }
    }

    /// See [`Propose::set_feature_level`].
    pub(crate) fn follow_feature_level(&self, cluster: &Cluster) {
        self.proposer.set_feature_level(cluster.feature_level());
        self.checks_credentials.store(cluster.checks_credentials(), Ordering::Release);
    }

    /// Whether commands may carry a credential.
    pub(crate) fn checks_credentials(&self) -> bool {
        self.checks_credentials.load(Ordering::Acquire)
    }

    /// Whether all nodes confirm a [`Self::barrier`] at once. Releases without credentials wait for their next renewal.
    pub(crate) fn has_prompt_barriers(&self) -> bool {
        self.checks_credentials()
    }

    /// Makes the command conditional on the credential.
    pub(crate) fn authorized(&self, command: Command, credential: Option<ApiCredential>) -> Command {
        match credential {
            Some(credential) if self.checks_credentials() => {
                Command::Authorized { credential, command: Box::new(command) }
            }
            _ => command,
        }
    }

    /// Whether commands that can be refused should be.
    pub(crate) fn is_congested(&self) -> bool {
        self.proposer.is_congested()
    }

    pub(crate) fn load(&self) -> Load {
        self.proposer.load()
    }

    /// Whether bulk publishers should pause.
    pub(crate) fn is_saturated(&self) -> bool {
        self.proposer.is_saturated()
    }

    pub(crate) fn propose(&self, command: Command, done: Done) {
        self.idle_ticks.release(&*self.proposer);
        self.proposer.propose(command, done);
    }

    /// As [`Self::propose`]. The command is dropped once it is not `needed` any more, unless it is in a log by then.
    pub(crate) fn propose_while(&self, command: Command, needed: StillNeeded, done: Done) {
        self.idle_ticks.release(&*self.proposer);
        self.proposer.propose_while(command, needed, done);
    }

    /// As [`Self::propose`]; `persisted` is called when the command is on this node's disk.
    pub(crate) fn propose_persisted(&self, command: Command, persisted: Persisted, done: Done) {
        self.idle_ticks.release(&*self.proposer);
        self.proposer.propose_persisted(command, persisted, done);
    }

    /// Proposes a command whose outcome nobody waits for.
    pub(crate) fn propose_detached(&self, command: Command) {
        self.propose(command, Box::new(|_| {}));
    }

    /// As [`Self::propose_detached`], but the command waits for the next one, or for [`Self::flush_deferred`].
    pub(crate) fn propose_deferred(&self, command: Command) {
        self.idle_ticks.release(&*self.proposer);
        self.proposer.propose_deferred(command, Box::new(|_| {}));
    }

    pub(crate) fn flush_deferred(&self) {
        self.proposer.flush_deferred();
    }

    /// The receiver completes when the command is done, whatever its outcome.
    pub(crate) fn propose_with_signal(&self, command: Command) -> oneshot::Receiver<()> {
        let (done, ended) = oneshot::channel();
        self.propose(command, Box::new(move |_| drop(done)));
        ended
    }

    /// Proposes a command with the [credential](super::credential) of the current task, and waits until it is applied
    /// here. The other methods attach none: a task also runs callbacks that propose for others.
    pub(crate) async fn propose_and_wait(&self, command: Command) -> Result<Applied, Abandoned> {
        let (done, applied) = oneshot::channel();
        self.propose(
            self.authorized(command, current_credential()),
            Box::new(move |result| {
                // The caller may have stopped waiting.
                let _ = done.send(result);
            }),
        );
        applied.await.unwrap_or(Err(Abandoned))
    }

    /// Completes when the command is applied here.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn change_archive(&self, command: state::ArchiveCommand) -> Result<(), ChangeFailed> {
        match self.propose_and_wait(Command::Archive(command)).await?.outcome {
            Outcome::Ok => Ok(()),
            Outcome::Unchanged(why) => Err(why.into()),
            _ => Err(Abandoned.into()),
        }
    }

    /// Proposes an operator's command, and waits until every live node has applied it.
    pub(crate) async fn change(&self, command: Command) -> Result<(), ChangeFailed> {
        self.outcome_of(command).await.map(drop)
    }

    /// As [`Self::change`], and returns its outcome.
    pub(crate) async fn outcome_of(&self, command: Command) -> Result<Outcome, ChangeFailed> {
        let applied = self.propose_and_wait(command).await?;
        match applied.outcome {
            Outcome::Unchanged(why) => Err(why.into()),
            outcome if self.applied_everywhere(applied.at.index).await => Ok(outcome),
            _ => Err(Abandoned.into()),
        }
    }

    /// Calls `done(true)` once everything up to `index` is applied on every live node, or `done(false)` if this node's
    /// epoch ends first.
    pub(crate) fn when_applied_everywhere(&self, index: LogIndex, done: impl FnOnce(bool) + Send + 'static) {
        self.lease.when_applied_everywhere(index, Box::new(done));
    }

    /// As [`Self::when_applied_everywhere`].
    pub(crate) async fn applied_everywhere(&self, index: LogIndex) -> bool {
        let (done, everywhere) = oneshot::channel();
        self.when_applied_everywhere(index, move |epoch_is_current| {
            // The caller may have stopped waiting.
            let _ = done.send(epoch_is_current);
        });
        everywhere.await.unwrap_or(false)
    }

    /// Completes when every live node has applied what this one has applied; returns false if this epoch ends first.
    pub async fn barrier(&self) -> bool {
        match self.propose_and_wait(Self::no_op()).await {
            Ok(applied) => self.applied_everywhere(applied.at.index).await,
            Err(Abandoned) => false,
        }
    }

    /// Completes when this node has applied what the leader had committed before the call, or after a timeout. What a
    /// client or an operator sees needs [`LocalNode::confirm_current`](super::LocalNode::confirm_current) instead.
    pub async fn catch_up(&self) {
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, self.lease.catch_up()).await;
    }
}
