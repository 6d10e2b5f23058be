//! The replicated log as the broker uses it. [`Log::submit`] is its only entrance.

mod class;
pub mod credential;
mod idle_ticks;
mod link;
mod proposal;
mod turn;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use accounting::{Resource, Waits};
use cluster::peer::lease::Lease;
use cluster::raft::{Abandoned, Applied, Done, Propose};
use state::limits::REPLAY_VISITS_MAX;
use state::{
    Cluster, Command, Epoch, LogIndex, NodeId, Outcome, Release, State, Unchanged, Unsupported, WillFate,
};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use util::sharded::ShardedRwLock;

use self::class::Class;
pub(crate) use self::class::Traits;
use self::credential::current_credential;
use self::idle_ticks::IdleTicks;
#[cfg(test)]
pub(crate) use self::link::APPLY_MS_MAX;
use self::link::{FILL_MAX, LogLink};
pub(crate) use self::proposal::{Proposal, Sponsor, Urgency};
pub(crate) use self::turn::in_turn;
use crate::index::IndexLock;
use crate::pacing::{Cost, Lane, Pacer, Permit, Ticket};

/// How long [`Log::catch_up`] waits.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// The releases of a drain or a rebalance that are in flight on average.
const DISCONNECTS_PER_COMMIT: f64 = 128.0;
/// Lets a drain end under any load.
const DISCONNECT_RATE_MIN: u32 = 250;

/// Why an operator's change failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeFailed {
    #[error(transparent)]
    Unchanged(#[from] Unchanged),
    /// Some member still runs a release without this command.
    #[error(transparent)]
    UpgradeInProgress(#[from] Unsupported),
    /// The change may still be applied.
    #[error(transparent)]
    Abandoned(#[from] Abandoned),
}

pub struct Log {
    link: Arc<LogLink>,
    index: Arc<IndexLock>,
    /// The pacer, for work that takes its turn before it has a command. See [`Sponsor::Paid`] and [`in_turn`].
    pub(crate) pacer: Arc<Pacer>,
    /// Below the serving level, the only changes are an operator's drains, which every member must understand.
    has_serving_level: AtomicBool,
}

/// What a command holds of the window until it is applied.
enum Charge {
    Own(Permit),
    Shared(Arc<Permit>),
}

impl Charge {
    fn is_heavy(&self) -> bool {
        match self {
            Self::Own(permit) => permit.is_heavy(),
            Self::Shared(permit) => permit.is_heavy(),
        }
    }
}

impl Log {
    pub(crate) fn new(
        me: NodeId,
        proposer: Arc<dyn Propose>,
        lease: &Arc<Lease>,
        state: &Arc<ShardedRwLock<State>>,
        index: &Arc<IndexLock>,
        waits: &Arc<Waits>,
        runtime: &Handle,
    ) -> Self {
        let link = Arc::new(LogLink {
            me,
            proposer,
            lease: lease.clone(),
            state: state.clone(),
            idle_ticks: IdleTicks::default(),
            epoch: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
        });
        let pacer = Pacer::new(link.clone(), Resource::Log, waits, runtime);
        Self { link, index: index.clone(), pacer, has_serving_level: AtomicBool::new(false) }
    }

    /// A command that changes nothing. Once it is applied, so is everything that reached the proposer before it.
    pub(crate) fn no_op() -> Command {
        Command::Sweep { clients: Vec::new(), routes: Vec::new() }
    }

    /// Proposes a command, and calls `done` when it is applied here or abandoned, which may be at once.
    ///
    /// The state and the subscriber index must not be locked for a claim, a release or an unpaid publish.
    #[inline]
    pub(crate) fn submit(
        &self,
        proposal: Proposal,
        done: impl FnOnce(Result<Applied, Abandoned>) + Send + 'static,
    ) {
        let Proposal { sponsor, mut command, urgency, credential, caller } = proposal;
        // 1. The cost, and the turn.
        let admission = match sponsor {
            Sponsor::Paid(permit) => Ok(Charge::Own(permit)),
            sponsor => self.admit(sponsor, &command, credential.as_ref()),
        };
        // 2. The credential, which `apply` checks again.
        if let Some(credential) = credential
            && self.has_serving_level.load(Ordering::Acquire)
        {
            command = Command::Authorized { credential, command: Box::new(command) };
        }
        // 3. The proposer, which encodes for the cluster's feature level and refuses a command of a later one.
        match admission {
            Ok(charge) => {
                // A heavy command that nobody waits for would keep the window closed.
                let urgency = match urgency {
                    Urgency::Deferred if charge.is_heavy() => Urgency::Now,
                    urgency => urgency,
                };
                self.link.send(command, urgency, holding(charge, done));
            }
            Err(ticket) => self.send_in_turn(ticket, command, urgency, caller, Box::new(done)),
        }
    }

    /// Charges a command that may go now. Otherwise returns the ticket with which it waits.
    fn admit(
        &self,
        sponsor: Sponsor,
        command: &Command,
        credential: Option<&state::ApiCredential>,
    ) -> Result<Charge, Ticket> {
        let class = Traits::of(command).class;
        if matches!(class, Class::Control | Class::Cleanup) {
            return Ok(Charge::Own(Permit::FREE));
        }
        if let Some(permit) = turn::shared_permit(&sponsor) {
            return Ok(Charge::Shared(permit));
        }
        let cost = self.cost_of(command);
        if class == Class::Continuation {
            return Ok(Charge::Own(self.pacer.charge(cost)));
        }
        let ticket = sponsor.into_ticket(credential, cost);
        if class == Class::Teardown && cost.lane() == Lane::Light && !self.pacer.would_overtake(&ticket) {
            return Ok(Charge::Own(Permit::FREE));
        }
        if let Some(permit) = self.pacer.try_permit(cost, ticket.sequence.as_ref()) {
            return Ok(Charge::Own(permit));
        }
        if let Command::Release(release) = command {
            self.announce(release);
        }
        Err(ticket)
    }

    fn cost_of(&self, command: &Command) -> Cost {
        let state = || self.link.state.read();
        let subscribers = |topic: &str| self.index.read().fan_out(topic);
        match command {
            Command::Claim(claim) => {
                let will_bytes = claim.will.as_ref().map_or(0, |will| will.message.size_bytes());
                Cost::of_claim(state().log_in_fan_out(claim, subscribers), will_bytes)
            }
            Command::Release(release) => {
                Cost::of_command(state().release_fan_out(&release.client, subscribers), 0)
            }
            Command::Publish(publish) => {
                let replicated = state().routing().fan_out(publish.message.topic());
                Cost::of_message(
                    replicated + subscribers(publish.message.topic()),
                    publish.message.size_bytes(),
                )
            }
            Command::Redeliver { message, .. } => Cost::of_message(1, message.size_bytes()),
            Command::Replay { .. } => Cost::of_command(REPLAY_VISITS_MAX, 0),
            Command::Subscribe { subscriptions, .. } | Command::SubscribeClient { subscriptions, .. } => {
                Cost::of_filters(subscriptions.iter().map(|subscription| &*subscription.filter))
            }
            Command::Unsubscribe { filters, .. } | Command::UnsubscribeClient { filters, .. } => {
                Cost::of_filters(filters.iter().map(|filter| &**filter))
            }
            Command::RouteAdd { filter }
            | Command::RouteRemove { filter }
            | Command::SharedMembers { filter, .. } => Cost::of_filters([&**filter].into_iter()),
            // The size bounds the work of the others, and needs no rule for a new command.
            _ => Cost::of_command(0, command.encode().len()),
        }
    }

    /// A takeover or the end of this epoch may overtake a release that waits. That must neither publish a discarded will
    /// [MQTT-3.14.4-3] nor lose a new expiry interval, so these go ahead.
    pub(crate) fn announce(&self, release: &Release) {
        let Release { ref client, incarnation, will, expiry_s, .. } = *release;
        let state = self.link.state.read();
        let sessions = state.sessions();
        let discards_will = will == WillFate::Discard && sessions.has_will(client);
        let expiry_s = expiry_s.filter(|new| sessions.client(client).is_some_and(|old| old.expiry_s != *new));
        drop(state);
        if discards_will || expiry_s.is_some() {
            let command =
                Command::Disconnecting { client: client.clone(), incarnation, discards_will, expiry_s };
            self.submit(Proposal::of_node(command), drop);
        }
    }

    fn send_in_turn(
        &self,
        ticket: Ticket,
        command: Command,
        urgency: Urgency,
        caller: Option<Weak<()>>,
        done: Done,
    ) {
        let link = self.link.clone();
        let epoch = link.epoch.load(Ordering::Acquire);
        let urgency = if matches!(urgency, Urgency::Deferred) { Urgency::Now } else { urgency };
        self.pacer.pace(ticket, move |permit| {
            let is_withdrawn = caller.is_some_and(|caller| caller.strong_count() == 0);
            // In a later epoch, its predecessors have been abandoned.
            if is_withdrawn || link.epoch.load(Ordering::Acquire) != epoch {
                return done(Err(Abandoned));
            }
            link.send(command, urgency, holding(Charge::Own(permit), done));
        });
    }

    /// Submits a command with the [credential] of the current task, and waits until it is applied here. [`Self::submit`]
    /// attaches none by itself: a task also runs callbacks that propose for others.
    pub(crate) async fn submit_and_wait(
        &self,
        sponsor: Sponsor,
        command: Command,
    ) -> Result<Applied, Abandoned> {
        let (done, applied) = oneshot::channel();
        // The caller may have stopped waiting.
        let answer = move |result| drop(done.send(result));
        // An operator's changes may overtake each other. One that has timed out must not undo a later one.
        let is_waiting = matches!(sponsor, Sponsor::Operator).then(|| Arc::new(()));
        let proposal = Proposal::new(sponsor, command).authorized_by(current_credential());
        self.submit(Proposal { caller: is_waiting.as_ref().map(Arc::downgrade), ..proposal }, answer);
        applied.await.unwrap_or(Err(Abandoned))
    }

    /// Submits an operator's command, and returns its outcome once every live node has applied it.
    pub(crate) async fn change(&self, command: Command) -> Result<Outcome, ChangeFailed> {
        let level = self.link.state.read().cluster().feature_level();
        // The proposer would only abandon it. At level 0 that is right, because a new cluster is just starting.
        if (1..state::FEATURE_LEVEL).contains(&level) {
            command.encode_for(level)?;
        }
        let applied = self.submit_and_wait(Sponsor::Operator, command).await?;
        match applied.outcome {
            Outcome::Unchanged(why) => Err(why.into()),
            outcome if self.applied_everywhere(applied.at.index).await => Ok(outcome),
            _ => Err(Abandoned.into()),
        }
    }

    /// Completes when the command is applied here.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn change_archive(&self, command: state::ArchiveCommand) -> Result<(), ChangeFailed> {
        self.change_as_node(Command::Archive(command)).await
    }

    /// Completes when the command is applied here.
    ///
    /// # Errors
    /// See [`ChangeFailed`].
    pub async fn change_identity(&self, command: state::IdentityCommand) -> Result<(), ChangeFailed> {
        self.change_as_node(Command::Identity(command)).await
    }

    /// Closes the HTTP API of all nodes to callers without a key, for good.
    ///
    /// # Errors
    /// The epoch has ended.
    pub async fn close_api(&self) -> Result<(), ChangeFailed> {
        self.change_as_node(Command::CloseApi).await
    }

    async fn change_as_node(&self, command: Command) -> Result<(), ChangeFailed> {
        match self.submit_and_wait(Sponsor::Node, command).await?.outcome {
            Outcome::Ok => Ok(()),
            Outcome::Unchanged(why) => Err(why.into()),
            _ => Err(Abandoned.into()),
        }
    }

    /// Completes when every live node has applied what this one has applied; returns false if this epoch ends first.
    pub async fn barrier(&self) -> bool {
        match self.submit_and_wait(Sponsor::Node, Self::no_op()).await {
            Ok(applied) => self.applied_everywhere(applied.at.index).await,
            Err(Abandoned) => false,
        }
    }

    /// Calls `done(true)` once everything up to `index` is applied on every live node, or `done(false)` if this node's
    /// epoch ends first.
    pub(crate) fn when_applied_everywhere(&self, index: LogIndex, done: impl FnOnce(bool) + Send + 'static) {
        self.link.lease.when_applied_everywhere(index, Box::new(done));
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

    /// Completes when this node has applied what the leader had committed before the call, or after a timeout. What a
    /// client or an operator sees needs `LocalNode::confirm_current` instead.
    pub async fn catch_up(&self) {
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, self.link.lease.catch_up()).await;
    }

    /// See [`Propose::set_feature_level`].
    pub(crate) fn follow_feature_level(&self, cluster: &Cluster) {
        self.link.proposer.set_feature_level(cluster.feature_level());
        self.has_serving_level.store(cluster.feature_level() >= state::SERVING_LEVEL, Ordering::Release);
    }

    /// Commands that still wait for their turn from an earlier epoch are abandoned.
    pub(crate) fn follow_epoch(&self, epoch: Epoch) {
        self.link.epoch.store(epoch, Ordering::Release);
    }

    /// Call this when a planned stop begins.
    pub(crate) fn lift_backpressure(&self) {
        self.link.is_stopping.store(true, Ordering::Release);
    }

    /// Whether commands that can be refused should be.
    pub(crate) fn is_congested(&self) -> bool {
        self.link.proposer.is_congested()
    }

    /// How many clients per second a drain or a rebalance may disconnect now. Releases do not wait for a turn, so beyond
    /// the log's capacity they would starve publishes and reconnects. A planned stop has a deadline, and is not limited.
    pub fn disconnect_rate_max(&self) -> u32 {
        if self.link.is_stopping.load(Ordering::Acquire) {
            return u32::MAX;
        }
        let rate = DISCONNECTS_PER_COMMIT / self.link.proposer.load().commit_latency.as_secs_f64();
        (rate as u32).max(DISCONNECT_RATE_MIN)
    }

    /// Whether a planned stop closes connections faster than the log takes their releases.
    pub(crate) fn is_outrun_by_stop(&self) -> bool {
        self.link.is_stopping.load(Ordering::Acquire) && self.link.proposer.load().fill >= FILL_MAX
    }

    /// Whether bulk publishers should pause.
    pub(crate) fn is_saturated(&self) -> bool {
        self.link.proposer.is_saturated()
    }

    /// See [`Urgency::Deferred`]. Call this regularly.
    pub(crate) fn flush_deferred(&self) {
        self.link.proposer.flush_deferred();
    }

    pub(crate) fn idle_ticks(&self) -> &IdleTicks {
        &self.link.idle_ticks
    }
}

/// Returns the charge to the window before `done` runs, which may submit more.
#[inline]
fn holding(charge: Charge, done: impl FnOnce(Result<Applied, Abandoned>) + Send + 'static) -> Done {
    Box::new(move |result| {
        drop(charge);
        done(result);
    })
}
