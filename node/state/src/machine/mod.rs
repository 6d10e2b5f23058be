//! The replicated state machine: accepts packs, and dispatches their commands to the parts of the state.

pub(crate) mod applying;
mod growth;
pub(crate) mod holdings;
mod prefetch;
mod queries;
pub(crate) mod restore;
pub(crate) mod tenant_registry;

use std::sync::Arc;

use self::applying::Applying;
use self::growth::{Demand, Growth};
use crate::apply::backlog::BacklogHandler;
use crate::apply::births::BirthHandler;
use crate::apply::delayed::DelayedHandler;
use crate::apply::flows::FlowHandler;
use crate::apply::nodes::{NodeHandler, classify};
use crate::apply::ownership::ClaimHandler;
use crate::apply::presubscribe::follow_groups;
use crate::apply::publish::PublishHandler;
use crate::apply::seen::Seen;
use crate::apply::shared::Dispatcher;
use crate::apply::sites::SiteHandler;
use crate::apply::streams::StreamHandler;
use crate::apply::subscribe::SubscriptionHandler;
use crate::apply::usage::UsageHandler;
use crate::apply::work_queues::WorkHandler;
use crate::cluster::nodes::Accepted;
use crate::context::Context;
use crate::cow::PREFETCHED_SESSIONS;
use crate::jobs::ids::IdSeed;
use crate::limits::{JOBS_PER_TICK, RETAINED_EXPIRED_PER_TICK};
use crate::queues::Queues;
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::{
    Change, Cluster, Command, DateReport, DelayedMessages, Effect, LogIndex, Outcome, Pack, PackError,
    Publish, QueueMemory, Unchanged,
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

impl State {
    /// `queue_memory` counts the queued messages that this node holds in memory.
    pub fn new(queue_memory: Arc<QueueMemory>) -> Self {
        Self { queues: Queues::new(queue_memory), ..Self::default() }
    }

    /// Stands in for the state while a node loads a snapshot, so that the old state can be freed first.
    ///
    /// A copy without sessions, routes, queues, and retained and delayed messages. Nodes, settings, streams, work
    /// queues and [`Self::counts`] keep their values, so access control and metrics are stale, but never empty.
    ///
    /// It must not be frozen, and nothing may be applied to it.
    pub fn placeholder(&self, queue_memory: Arc<QueueMemory>) -> Self {
        let mut placeholder = Self::new(queue_memory);
        placeholder.cluster = self.cluster.clone();
        placeholder.routing.streams = self.routing.streams.clone();
        placeholder.routing.work_queues = self.routing.work_queues.clone();
        placeholder.routing.sites = self.routing.sites.clone();
        placeholder.sessions.last_incarnation = self.sessions.last_incarnation;
        placeholder.queues.feeds.counters = self.queues.feeds.counters;
        placeholder.queues.feeds.erasures = self.queues.feeds.erasures;
        placeholder.seen = self.seen;
        placeholder.unloaded = Some(self.counts());
        placeholder
    }

    /// Whether this is a [`Self::placeholder`], in which the absence of a session or message means nothing.
    pub fn is_placeholder(&self) -> bool {
        self.unloaded.is_some()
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
    /// A command that came in chunks cannot be decoded by this build, or the log is from a development build. The state
    /// must not be used any more.
    pub fn apply(
        &mut self,
        index: LogIndex,
        term: u64,
        pack: &Pack,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Vec<Outcome>>, PackError> {
        let Some(mut applying) = Applying::begin(self, index, term, pack, effects) else { return Ok(None) };
        applying.advance(self, effects, || false)?;
        applying.finish(self, effects).map(Some)
    }

    fn issue_fencing_tokens(&mut self, effects: &mut [Effect]) {
        let feeds = &mut self.queues.feeds;
        let date_ms = feeds.date.now_ms(self.cluster.clock_ms());
        for effect in effects {
            if let Effect::Jobs(assignment) = effect {
                assignment.first_token = Some(feeds.fencing_tokens.take(assignment.leases.len(), date_ms));
            }
        }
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
                whole = Command::decode(&self.cluster.join_chunks(cx.epoch_id, bytes))?;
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
        if let Some(Accepted::Continues(epoch_id)) = classify(&self.cluster, &pack)
            && let Some(first) = pack.commands.first_mut()
            && let Command::Part { bytes, last: true } = first
        {
            *first = Command::decode(&self.cluster.join_chunks(epoch_id, bytes))?;
        }
        Ok(pack)
    }

    /// The only way to carry out a command, so that none can skip the admission of its growth.
    #[inline]
    fn command(&mut self, command: &Command, cx: &mut Context) -> Outcome {
        let run = if let Command::Publish(publish) = command { publish.run } else { None };
        if run.is_some_and(|run| self.cluster.refused_runs.contains(run)) {
            return Outcome::Stale;
        }
        let outcome = match command {
            Command::Publish(publish @ Publish { link: Some(link), .. }) => {
                let intercepted = self.site_handler(cx).intercept(publish, **link);
                let outcome = intercepted.unwrap_or_else(|| self.admit_and_execute(command, cx));
                self.site_handler(cx).record(&publish.message, **link, &outcome);
                outcome
            }
            _ => self.admit_and_execute(command, cx),
        };
        if let Some(run) = run
            && matches!(outcome, Outcome::Refused(_))
            && self.cluster.has_publish_runs()
        {
            self.cluster.refused_runs.insert(run);
        }
        outcome
    }

    #[inline]
    fn admit_and_execute(&mut self, command: &Command, cx: &mut Context) -> Outcome {
        match self.growth(command) {
            Growth::None | Growth::Exempt | Growth::Bounded | Growth::Subscriptions => {
                self.execute(command, cx)
            }
            Growth::Checked(demand) => self.execute_if_admitted(command, demand, cx),
        }
    }

    #[inline(never)]
    fn execute_if_admitted(&mut self, command: &Command, demand: Demand<'_>, cx: &mut Context) -> Outcome {
        match self.admit(demand, &mut cx.effects) {
            Ok(credit_bytes) => {
                let outcome = self.execute(command, cx);
                if !matches!(outcome, Outcome::Unchanged(_)) {
                    self.cluster.credit.spend(credit_bytes);
                }
                outcome
            }
            Err(refusal) => refusal,
        }
    }

    fn execute(&mut self, command: &Command, cx: &mut Context) -> Outcome {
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
            Command::NodeDown { node, epoch, .. } => self.node_handler(cx).node_down(*node, Some(*epoch)),
            Command::Farewell => {
                let origin = cx.origin;
                self.node_handler(cx).node_down(origin, None);
            }
            Command::Raise { level } => self.raise(*level, cx),
            Command::Pressure(pressure) => {
                if cluster.has_store() {
                    cluster.set_pressure(cx.epoch_id, *pressure);
                }
            }
            Command::OverShare(over_share) => cluster.set_over_share(cx.epoch_id, over_share),
            Command::Drain { node, drain } => return self.node_handler(cx).drain(*node, *drain),
            Command::Rebalance(command) => return cluster.apply_rebalance(cx.origin, *command),
            Command::Usage(report) => {
                let Self { cluster, routing, sessions, queues, .. } = self;
                return UsageHandler { cluster, routing, sessions, feeds: &queues.feeds, cx }.apply(report);
            }
            Command::Room { connections_max } => cluster.nodes.set_room(cx.epoch_id, *connections_max),
            Command::StateBudget(budget) => _ = cluster.state_budgets.insert(cx.origin, *budget),
            Command::Credit(limits) => cluster.grant_credit(*limits),
            Command::Removed { node } => {
                cluster.clock.wall_clocks.removed(*node);
                cluster.state_budgets.remove(node);
            }
            Command::WallClock { wall_ms } => {
                cluster.clock.wall_clock_reported(cx.origin, cx.epoch_id, *wall_ms)
            }
            Command::Tick { elapsed_ms } => {
                cluster.clock.tick(*elapsed_ms);
                self.on_tick(cx);
            }
            Command::Clock { now_ms } => {
                cluster.clock_ticked(cx.epoch_id, *now_ms);
                self.on_tick(cx);
            }
            Command::ClockReport(report) => {
                if cluster.clock_reported(cx.origin, cx.epoch_id, *report) {
                    self.on_tick(cx);
                }
            }
            Command::Settings(change) => return self.change_settings(change, cx),
            Command::CloseApi => cluster.close_api(),
            Command::Authorized { credential, .. } if !cluster.accepts(credential) => {
                return Outcome::Unchanged(Unchanged::Revoked);
            }
            Command::Authorized { command, .. } => return self.command(command, cx),

            Command::Claim(claim) => return self.claim_handler(cx).claim(claim),
            Command::Release(release) => return self.claim_handler(cx).release(release),
            Command::TransferSession { client, user } => {
                return self.claim_handler(cx).transfer(client, user);
            }
            Command::Disconnecting { client, incarnation, discards_will, expiry_s } => {
                return self.sessions.disconnecting(client, *incarnation, *discards_will, *expiry_s);
            }
            Command::Sweep { clients, routes } => {
                for clients in clients.chunks(PREFETCHED_SESSIONS) {
                    self.prefetch_ownership(&clients.iter().map(|client| &**client).collect::<Vec<_>>());
                    clients.iter().for_each(|client| self.claim_handler(cx).sweep(client));
                }
                for filter in routes {
                    self.routing.sweep_routes(&mut self.cluster.nodes, filter);
                }
            }

            Command::Subscribe { client, incarnation, subscriptions, start } => {
                let Self { cluster, routing, sessions, queues, delayed, .. } = self;
                let mut handler = SubscriptionHandler { cluster, routing, sessions, queues, cx };
                return handler.subscribe(client, *incarnation, subscriptions, *start, delayed);
            }
            Command::Unsubscribe { client, incarnation, filters } => {
                return self.subscription_handler(cx).unsubscribe(client, *incarnation, filters);
            }
            Command::SubscribeClient { client, subscriptions, expiry_s } => {
                self.claim_handler(cx).sweep(client);
                let Self { cluster, routing, sessions, queues, delayed, .. } = self;
                let mut handler = SubscriptionHandler { cluster, routing, sessions, queues, cx };
                return handler.subscribe_client(client, subscriptions, *expiry_s, delayed);
            }
            Command::UnsubscribeClient { client, filters } => {
                self.claim_handler(cx).sweep(client);
                return self.subscription_handler(cx).unsubscribe_client(client, filters);
            }
            Command::Progress { client, incarnation, steps } => {
                return self.subscription_handler(cx).progress(client, *incarnation, steps);
            }
            Command::Withhold { client, incarnation, positions, acl } => {
                return self.subscription_handler(cx).withhold(client, *incarnation, positions, *acl);
            }
            Command::Readmit { client, incarnation, sent } => {
                return self.subscription_handler(cx).readmit(client, *incarnation, *sent);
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
            Command::Spill { clients } => {
                let Self { cluster, routing, sessions, queues, .. } = self;
                BacklogHandler { cluster, routing, sessions, queues, cx }.spill(clients);
            }
            Command::PurgeSession { client } => {
                let Self { cluster, routing, sessions, queues, .. } = self;
                return BacklogHandler { cluster, routing, sessions, queues, cx }.purge_session(client);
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

            &Command::Date(DateReport { wall_ms, clock_ms }) => {
                let (date, was_monotonic) = (&mut self.queues.feeds.date, cluster.has_monotonic_timestamps());
                cluster.wall_clock_read(cx.epoch_id, wall_ms, clock_ms);
                date.report = DateReport { wall_ms: cluster.date_ms(wall_ms, clock_ms), clock_ms };
                cluster.date_row_id_cutover(date.report.wall_ms);
                date.correct_if(cluster.clock_ms(), || !was_monotonic && cluster.has_monotonic_timestamps());
            }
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
            Command::Flow(command) => return self.flow_handler(cx).apply(command),
            Command::Site(command) => return self.site_handler(cx).apply(command),
            Command::Archive(command) => cluster.archive.apply(command, cx.index),
            Command::Identity(command) => cluster.change_identity(cx.origin, *command),
            Command::Append { sink, messages, expected_offset } => {
                return self.publish_handler(cx).append(sink, messages, *expected_offset);
            }
            Command::Births(batch) => return self.birth_handler(cx).record(batch),

            Command::Delayed(change) => {
                let Self { cluster, routing, sessions, queues, delayed, seen, unloaded: _ } = self;
                let publisher = PublishHandler { cluster, routing, sessions, queues, cx };
                return DelayedHandler { delayed, seen, publisher }.change(change);
            }
        }
        Outcome::Ok
    }

    /// `Command::Raise`, and the one-time conversions that a new level brings.
    fn raise(&mut self, level: u32, cx: &mut Context) {
        let cluster = &mut self.cluster;
        let had_flow_queues = cluster.has_flow_queues();
        let is_new = cluster.feature_level == 0;
        cluster.raise(level);
        if is_new && cluster.has_unique_ids() {
            self.queues.feeds.id_seed = IdSeed::PRISTINE;
        }
        self.queues.set_clock(cluster);
        if !had_flow_queues && cluster.has_flow_queues() {
            self.flow_handler(cx).adopt_flows();
        }
    }

    /// `Command::Settings`, and what follows from it in other parts.
    fn change_settings(&mut self, change: &Change, cx: &mut Context) -> Outcome {
        let Self { cluster, routing, sessions, queues, delayed, .. } = self;
        let changed = match cluster.change_settings(change) {
            Ok(changed) => changed,
            Err(why) => return Outcome::Unchanged(why),
        };
        cluster.keep_api_closed();
        cluster.tighten_default_policy(change);
        if let Some(Change::SetTenant { .. } | Change::SetUserQuotas { .. }) = changed {
            cluster.settings.groups.retry_starved();
        }
        cx.effects.extend(changed.map(Box::new).map(Effect::Settings));
        if let Change::SetUserQuotas { user, quotas } = change {
            sessions.track_user(user, !quotas.is_unlimited());
        }
        follow_groups(cluster, routing, sessions, queues, delayed, cx);
        if let Change::RemoveTenant { tenant, at_ms } = change
            && self.cluster.has_tenant_registry()
        {
            self.forget_tenant(tenant, *at_ms);
        }
        if let Change::RemoveUser { name, keeps_sessions: false } = change
            && self.cluster.binds_sessions_to_users()
        {
            self.forget_user(name, cx);
        }
        if let Change::RemoveFlow { name } = change {
            self.flow_handler(cx).remove_flow_queue(name);
        }
        if let Change::SetFlow { name, .. } | Change::RemoveFlow { name } = change {
            self.birth_handler(cx).flow_changed(name);
        }
        Outcome::Ok
    }

    /// Ends all that a later user of this name would otherwise inherit.
    fn forget_user(&mut self, user: &Arc<str>, cx: &mut Context) {
        self.claim_handler(cx).end_sessions_of(user);
        self.cluster.settings.groups.remove_member(user);
        for delayed in self.delayed.remove_of_user(user) {
            self.routing.usage.release_delayed(&delayed);
            self.seen.delayed_forbidden += 1;
        }
        if self.cluster.settings.user_quotas(user).is_some() {
            let quotas = crate::Quotas::default();
            self.change_settings(&Change::SetUserQuotas { user: Arc::clone(user), quotas }, cx);
        }
    }

    /// Whether a tick to `now_ms` may change what clients see, other than through a later command.
    pub fn needs_tick(&self, now_ms: u64) -> bool {
        let Self { cluster, routing, .. } = self;
        routing.retained.has_expired(now_ms)
            || routing.work_queues.iter().any(|(_, queue)| queue.has_deadlines() || queue.is_due(cluster))
            || cluster.settings.has_due_work(cluster.clock_ms(), now_ms)
            || cluster.is_starved_retry_due(now_ms)
    }

    /// The bounded background work of each step of the clock.
    fn on_tick(&mut self, cx: &mut Context) {
        let Self { cluster, routing, sessions, queues, delayed, .. } = self;
        let clock_ms = cluster.clock_ms();
        queues.set_clock(cluster);
        routing.retained.expire(clock_ms, RETAINED_EXPIRED_PER_TICK);
        routing.work_queues.tick(cluster, JOBS_PER_TICK, &mut cx.effects);
        routing.dedup.tick(&routing.streams, &routing.work_queues, cluster);
        if cluster.has_calendar() {
            let is_unobserved = || routing.streams.iter().all(|(_, stream)| stream.offsets().is_empty());
            queues.feeds.date.correct_if(clock_ms, is_unobserved);
        }
        cluster.settings.expire(clock_ms);
        if let Some(users) = cluster.end_grace_periods(clock_ms) {
            cx.effects.push(Effect::Settings(Box::new(Change::RotateUsers { users, grace_ms: 0 })));
        }
        cluster.advance_rebalance();
        if cluster.is_starved_retry_due(clock_ms) {
            cluster.settings.groups.retry_starved();
        }
        follow_groups(cluster, routing, sessions, queues, delayed, cx);
        self.claim_handler(cx).finish_removals();
    }

    fn claim_handler<'a>(&'a mut self, cx: &'a mut Context) -> ClaimHandler<'a> {
        let Self { cluster, routing, sessions, queues, seen, .. } = self;
        ClaimHandler { cluster, routing, sessions, queues, seen, cx }
    }

    fn subscription_handler<'a>(&'a mut self, cx: &'a mut Context) -> SubscriptionHandler<'a> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        SubscriptionHandler { cluster, routing, sessions, queues, cx }
    }

    fn publish_handler<'a>(&'a mut self, cx: &'a mut Context) -> PublishHandler<'a> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        PublishHandler { cluster, routing, sessions, queues, cx }
    }

    fn node_handler<'a>(&'a mut self, cx: &'a mut Context) -> NodeHandler<'a> {
        NodeHandler { cluster: &mut self.cluster, effects: &mut cx.effects }
    }

    fn flow_handler<'a>(&'a mut self, cx: &'a mut Context) -> FlowHandler<'a> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        FlowHandler { cluster, routing, sessions, queues, cx }
    }

    fn site_handler<'a>(&'a mut self, cx: &'a mut Context) -> SiteHandler<'a> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        SiteHandler { cluster, routing, sessions, queues, cx }
    }

    fn birth_handler<'a>(&'a mut self, cx: &'a mut Context) -> BirthHandler<'a> {
        let Self { cluster, sessions, queues, .. } = self;
        BirthHandler { cluster, sessions, feeds: &queues.feeds, cx }
    }

    fn dispatcher<'a>(&'a mut self, cx: &'a mut Context) -> Dispatcher<'a> {
        Dispatcher::new(&self.cluster, &mut self.routing, &mut self.sessions, &mut self.queues, cx)
    }
}
