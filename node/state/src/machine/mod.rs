//! The replicated state machine: accepts packs, and dispatches their commands to the parts of the state.

pub(crate) mod holdings;
pub(crate) mod placeholder;
pub(crate) mod restore;
pub(crate) mod sweep;

use std::sync::Arc;

use mqtt::Publication;

use crate::apply::backlog::BacklogHandler;
use crate::apply::ownership::ClaimHandler;
use crate::apply::publish::{PublishHandler, precheck};
use crate::apply::shared::Dispatcher;
use crate::apply::streams::StreamHandler;
use crate::apply::subscribe::SubscriptionHandler;
use crate::apply::work_queues::WorkHandler;
use crate::cluster::nodes::Accepted;
use crate::context::Context;
use crate::delayed::DelayedHandler;
use crate::limits::{JOBS_PER_TICK, RETAINED_EXPIRED_PER_TICK};
use crate::queues::Queues;
use crate::routing::Routing;
use crate::routing::shared::SharedView;
use crate::sessions::Sessions;
use crate::sessions::presubscribe::follow_groups;
use crate::sharing::SeededRandom;
use crate::work_queues::ids::IdSeed;
use crate::{
    Change, Cluster, Command, DelayedMessages, Effect, LogIndex, NodeId, Outcome, Pack, PackError,
    QueueMemory, Refusal, RetainedView, RoutingView, SessionsView, Settings, Streams, WorkQueues,
};

/// Everything the cluster agrees on.
///
/// Only [`State::apply`] changes it, identically on every node. Queries need a read lock.
#[derive(Debug, Default)]
pub struct State {
    pub(crate) cluster: Cluster,
    pub(crate) routing: Routing,
    pub(crate) sessions: Sessions,
    pub(crate) queues: Queues,
    pub(crate) delayed: DelayedMessages,
    pub(crate) seen: Seen,
    /// In a [`Self::placeholder`]: the sizes of the state that it stands in for.
    pub(crate) unloaded: Option<crate::Counts>,
}

/// What this node has counted since it got this state; not replicated.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Sessions that ended because their client stayed away.
    pub sessions_expired: u64,
    pub wills_published: u64,
    pub delayed_published: u64,
    /// Delayed messages that the limits kept out.
    pub delayed_refused: u64,
    /// Delayed messages that their publisher's quota kept out.
    pub delayed_over_quota: u64,
    /// Delayed messages that were dropped because their publisher might not publish them any more.
    pub delayed_forbidden: u64,
}

impl State {
    /// `queue_memory` counts the queued messages that this node holds in memory.
    pub fn new(queue_memory: Arc<QueueMemory>) -> Self {
        Self { queues: Queues::new(queue_memory), ..Self::default() }
    }

    /// Nodes, clocks and the feature level.
    #[inline]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Users, their groups, rules, bans, API keys and flows.
    #[inline]
    pub fn settings(&self) -> &Settings {
        &self.cluster.settings
    }

    /// Who gets the messages on a topic.
    #[inline]
    pub fn routing(&self) -> RoutingView<'_> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        RoutingView { cluster, routing, sessions, feeds: &queues.feeds }
    }

    /// Retained messages, and their replay to new subscriptions.
    #[inline]
    pub fn retained(&self) -> RetainedView<'_> {
        RetainedView { cluster: &self.cluster, routing: &self.routing, sessions: &self.sessions }
    }

    /// Shared subscriptions.
    #[inline]
    pub fn shared(&self) -> SharedView<'_> {
        SharedView { cluster: &self.cluster, routing: &self.routing }
    }

    /// Client ids and persistent sessions, with their subscriptions and queues.
    #[inline]
    pub fn sessions(&self) -> SessionsView<'_> {
        SessionsView { cluster: &self.cluster, sessions: &self.sessions, feeds: &self.queues.feeds }
    }

    /// Whether there is any stream or work queue.
    #[inline]
    pub fn has_sinks(&self) -> bool {
        self.routing.has_sinks()
    }

    /// Admission on the node `origin`, for a publish that is acknowledged before `apply` could refuse it. `skipped`: the
    /// queues of flows that reject it.
    ///
    /// It leaves out the retained limits and the quotas of a delayed message, because those publishes wait for `apply`.
    ///
    /// # Errors
    /// The publish would be refused now. A full destination takes precedence over a quota here.
    pub fn precheck_publish(
        &self,
        message: &Publication<'_>,
        user: Option<&Arc<str>>,
        skipped: &[Arc<str>],
        origin: NodeId,
    ) -> Result<(), Refusal> {
        precheck(self.routing(), &self.queues, message, user, skipped, origin)
    }

    pub fn streams(&self) -> &Streams {
        &self.routing.streams
    }

    pub fn work_queues(&self) -> &WorkQueues {
        &self.routing.work_queues
    }

    pub fn delayed(&self) -> &DelayedMessages {
        &self.delayed
    }

    /// What this node has counted.
    pub fn seen(&self) -> Seen {
        self.seen
    }

    /// Whether messages about presence are published even without subscribers, because a program in this node wants
    /// them. Not replicated: a message that nobody gets changes nothing.
    pub fn set_presence_tapped(&mut self, is_tapped: bool) {
        self.sessions.is_presence_tapped = is_tapped;
    }

    /// Applies the pack committed at `index`, which must grow from call to call, in an entry of the leader of
    /// `term`. Appends work outside the state to `effects`, and returns an outcome per command.
    ///
    /// `None`: the pack was a duplicate, out of sequence or of an epoch that is not up, and
    /// changed nothing.
    ///
    /// # Errors
    /// A command that came in chunks cannot be decoded by this build; the state must not be used any more.
    pub fn apply(
        &mut self,
        index: LogIndex,
        term: u64,
        pack: &Pack,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Vec<Outcome>>, PackError> {
        let Some(epoch_id) = self.cluster.accept(pack, effects) else { return Ok(None) };
        // A publish to an online session has two: its delivery and a wake-up.
        effects.reserve(2 * pack.commands.len());
        let mut cx = Context {
            index,
            term,
            origin: pack.origin,
            epoch_id,
            limits: self.cluster.nodes.limits(pack.origin),
            when_full: self.cluster.when_full(),
            sharing: self.cluster.nodes.sharing(pack.origin),
            effects: std::mem::take(effects),
            position: 0,
            random: SeededRandom::default(),
        };
        let mut outcomes = Vec::with_capacity(pack.commands.len());
        let applied = pack.commands.iter().enumerate().try_for_each(|(position, command)| {
            // A pack may end its own origin's epoch; later commands in it are then void.
            if self.cluster.nodes.up(epoch_id) != Some((pack.origin, pack.epoch)) {
                outcomes.push(Outcome::Stale);
                return Ok(());
            }
            (cx.position, cx.random) = (position, SeededRandom::of_command(index, position));
            self.command_or_chunk(command, &mut cx).map(|outcome| outcomes.push(outcome))
        });
        *effects = cx.effects;
        applied?;
        if let Some(by_ms) = self.cluster.clock.settle(&self.cluster.nodes) {
            self.queues.set_clock(&self.cluster);
            effects.push(Effect::ClockAdvanced { by_ms });
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        Ok(Some(outcomes))
    }

    /// Compares counters, and recounts only a small state: its cost does not grow with the size of the state.
    fn check_invariants(&self) {
        self.cluster.check_invariants();
        self.routing.retained.check_invariants();
        self.routing.shared.check_invariants();
        self.sessions.check_invariants(&self.cluster.nodes);
        self.delayed.check_invariants();
        self.routing.usage.check_invariants(self.delayed.bytes());
        if self.cluster.settings.has_quotas() {
            self.sessions.check_usage_invariants();
        }
    }

    fn command_or_chunk(&mut self, command: &Command, cx: &mut Context) -> Result<Outcome, PackError> {
        let whole;
        let command = match command {
            Command::Part { bytes, last: false } => {
                self.cluster.chunks.entry(cx.epoch_id).or_default().push(bytes.clone());
                return Ok(Outcome::Ok);
            }
            Command::Part { bytes, last: true } => {
                whole = self.cluster.reassemble(cx.epoch_id, bytes)?;
                &whole
            }
            command => command,
        };
        // Nothing comes between the chunks of a command. So these belong to it, even if it was reassembled
        // before this call.
        self.cluster.chunks.remove(&cx.epoch_id);
        let outcome = self.command(command, cx);
        self.routing.shared.release_ended(&mut self.queues.feeds, &mut cx.effects);
        Ok(outcome)
    }

    /// Reassembles a command whose last chunk is in this pack, so that [`Self::apply`] need not. This takes
    /// time in proportion to the command's size, and others can read the state meanwhile.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub fn reassemble(&self, mut pack: Pack) -> Result<Pack, PackError> {
        if let Some(Accepted::Continues(epoch_id)) = self.cluster.nodes.accept(&pack)
            && let Some(first) = pack.commands.first_mut()
            && let Command::Part { bytes, last: true } = first
        {
            *first = self.cluster.reassemble(epoch_id, bytes)?;
        }
        Ok(pack)
    }

    fn command(&mut self, command: &Command, cx: &mut Context) -> Outcome {
        let Self { cluster, routing, .. } = self;
        match command {
            // The node may have started from a copy of its data.
            Command::NodeUp { .. } if cluster.node(cx.origin).is_some_and(|node| node.epoch > 1) => {
                self.queues.feeds.id_seed.positions_may_repeat();
            }
            // `apply` has handled them; anywhere else in a pack they mean nothing.
            Command::NodeUp { .. } | Command::Part { .. } => {}
            // Only their position in the log matters.
            Command::Flush { .. } | Command::Flushed { .. } => {}

            Command::NodeDown { term, .. } if *term != cx.term => return Outcome::Stale,
            Command::NodeDown { node, epoch, .. } => cluster.node_down(*node, Some(*epoch), &mut cx.effects),
            Command::Farewell => cluster.node_down(cx.origin, None, &mut cx.effects),
            Command::Raise { level } => {
                let had_flow_queues = cluster.has_flow_queues();
                let is_new = cluster.feature_level == 0;
                cluster.raise(*level);
                if is_new && cluster.has_unique_ids() {
                    self.queues.feeds.id_seed = IdSeed::PRISTINE;
                }
                self.queues.set_clock(cluster);
                if !had_flow_queues && cluster.has_flow_queues() {
                    self.adopt_flows(cx);
                }
            }
            Command::Pressure(pressure) => {
                if cluster.has_store() {
                    cluster.set_pressure(cx.epoch_id, *pressure);
                }
            }
            Command::OverShare(over_share) => cluster.set_over_share(cx.epoch_id, over_share),
            Command::Drain { node, drain } => return cluster.drain(*node, *drain, &mut cx.effects),
            Command::Rebalance(command) => return cluster.apply_rebalance(cx.origin, *command),
            Command::Usage(report) => return self.report_usage(report, cx),
            Command::Room { connections_max } => cluster.nodes.set_room(cx.epoch_id, *connections_max),
            Command::StateBudget(budget) => _ = cluster.state_budgets.insert(cx.origin, *budget),
            Command::Removed { node } => {
                cluster.clock.wall_clocks.removed(*node);
                cluster.state_budgets.remove(node);
            }
            Command::WallClock { wall_ms } => cluster.clock.wall_clock_reported(cx, *wall_ms),
            Command::Tick { elapsed_ms } => {
                cluster.clock.tick(*elapsed_ms);
                self.on_tick(cx);
            }
            Command::Clock { now_ms } => {
                cluster.clock_ticked(cx.epoch_id, *now_ms);
                self.on_tick(cx);
            }
            Command::ClockReport(report) => {
                if cluster.clock.reported(cx, *report) {
                    self.on_tick(cx);
                }
            }
            Command::Settings(change) => match cluster.change_settings(change) {
                Ok(changed) => {
                    cx.effects.extend(changed.map(Effect::Settings));
                    if let Change::SetUserQuotas { user, quotas } = change {
                        self.sessions.track_user(user, !quotas.is_unlimited());
                    }
                    follow_groups(cluster, routing, &mut self.sessions, &mut self.queues, cx);
                    if let Change::RemoveFlow { name } = change {
                        self.remove_flow_queue(name, cx);
                    }
                    if let Change::SetFlow { name, .. } | Change::RemoveFlow { name } = change {
                        self.forget_births(name);
                    }
                }
                Err(why) => return Outcome::Unchanged(why),
            },

            Command::Claim(claim) => return self.claim_handler(cx).claim(claim),
            Command::Release(release) => return self.claim_handler(cx).release(release),
            Command::Sweep { clients, routes } => {
                for client in clients {
                    self.claim_handler(cx).sweep(client);
                }
                for filter in routes {
                    self.routing.sweep_routes(&mut self.cluster.nodes, filter);
                }
            }

            Command::Subscribe { client, incarnation, subscriptions, start } => {
                return self.subscription_handler(cx).subscribe(client, *incarnation, subscriptions, *start);
            }
            Command::Unsubscribe { client, incarnation, filters } => {
                return self.subscription_handler(cx).unsubscribe(client, *incarnation, filters);
            }
            Command::SubscribeClient { client, subscriptions, expiry_s } => {
                self.claim_handler(cx).sweep(client);
                return self.subscription_handler(cx).subscribe_client(client, subscriptions, *expiry_s);
            }
            Command::UnsubscribeClient { client, filters } => {
                self.claim_handler(cx).sweep(client);
                return self.subscription_handler(cx).unsubscribe_client(client, filters);
            }
            Command::Progress { client, incarnation, steps } => {
                return self.subscription_handler(cx).progress(client, *incarnation, steps);
            }
            Command::SuspendMember { client, incarnation, filter, suspend } => {
                return self.subscription_handler(cx).suspend_member(client, *incarnation, filter, *suspend);
            }
            Command::Replay { client, incarnation } => {
                return self.subscription_handler(cx).replay_next(client, *incarnation);
            }

            Command::Advance(advances) => {
                let Self { cluster, routing, sessions, queues, .. } = self;
                let mut handler = BacklogHandler { cluster, routing, sessions, queues, cx };
                advances.iter().for_each(|advance| handler.advance(advance));
            }
            Command::Discard(discard) => {
                let Self { cluster, routing, sessions, queues, .. } = self;
                return BacklogHandler { cluster, routing, sessions, queues, cx }.discard(discard);
            }

            Command::RouteAdd { filter } => routing.add_route(&mut cluster.nodes, cx.epoch_id, filter),
            Command::RouteRemove { filter } => routing.remove_route(&mut cluster.nodes, cx.epoch_id, filter),
            Command::Publish(publish) => return self.publish_handler(cx).apply(publish),
            Command::Forget { client, incarnation, packet_id } => {
                return self.sessions.forget_received(client, *incarnation, *packet_id);
            }

            Command::SharedMembers { filter, members } => {
                routing.shared.count_members(&mut routing.index, filter, cx.epoch_id, *members);
            }
            Command::Redeliver { filter, message, moves } => {
                self.dispatcher(cx).redeliver(filter, message, *moves)
            }
            Command::Draw { filter, max } => self.dispatcher(cx).draw_waiting(filter, *max),

            Command::Date(report) => self.queues.feeds.date.report = *report,
            Command::Reseed { seed, is_clock_step } => {
                self.queues.feeds.id_seed.reseed(*seed);
                if *is_clock_step {
                    self.queues.feeds.id_seed.positions_may_repeat();
                }
            }
            Command::Stream(command) => {
                let Self { cluster, routing, sessions, queues, .. } = self;
                return StreamHandler { cluster, routing, sessions, queues, cx }.apply(command);
            }
            Command::WorkQueue(command) => {
                return WorkHandler { cluster, routing, feeds: &mut self.queues.feeds, cx }.apply(command);
            }
            Command::Flow(command) => return self.flow_command(command, cx),
            Command::Births(batch) => return self.record_births(batch, cx),

            Command::Delayed(change) => {
                let Self { cluster, routing, sessions, queues, delayed, seen, unloaded: _ } = self;
                let publisher = PublishHandler { cluster, routing, sessions, queues, cx };
                return DelayedHandler { delayed, seen, publisher }.change(change);
            }
        }
        Outcome::Ok
    }

    /// The bounded background work of each step of the clock.
    fn on_tick(&mut self, cx: &mut Context) {
        let Self { cluster, routing, sessions, queues, .. } = self;
        let clock_ms = cluster.clock_ms();
        queues.set_clock(cluster);
        routing.retained.expire(clock_ms, RETAINED_EXPIRED_PER_TICK);
        routing.work_queues.tick(cluster, JOBS_PER_TICK, &mut cx.effects);
        routing.dedup.tick(&routing.streams, &routing.work_queues, cluster);
        cluster.settings.expire(clock_ms);
        cluster.advance_rebalance();
        sessions.superseded.prune();
        follow_groups(cluster, routing, sessions, queues, cx);
    }

    pub(crate) fn claim_handler<'a>(&'a mut self, cx: &'a mut Context) -> ClaimHandler<'a> {
        let Self { cluster, routing, sessions, queues, seen, .. } = self;
        ClaimHandler { cluster, routing, sessions, queues, seen, cx }
    }

    pub(crate) fn subscription_handler<'a>(&'a mut self, cx: &'a mut Context) -> SubscriptionHandler<'a> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        SubscriptionHandler { cluster, routing, sessions, queues, cx }
    }

    fn publish_handler<'a>(&'a mut self, cx: &'a mut Context) -> PublishHandler<'a> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        PublishHandler { cluster, routing, sessions, queues, cx }
    }

    fn dispatcher<'a>(&'a mut self, cx: &'a mut Context) -> Dispatcher<'a> {
        Dispatcher::new(&self.cluster, &mut self.routing, &mut self.sessions, &mut self.queues, cx)
    }
}
