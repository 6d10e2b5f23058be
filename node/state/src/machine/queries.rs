//! Read access to the state: its parts, their views, and the queries that those implement.

use std::sync::Arc;

use accounting::Owner;
use mqtt::Publication;

use super::State;
use crate::apply::publish::precheck;
use crate::apply::seen::Seen;
use crate::routing::shared::SharedView;
use crate::survey::view::BacklogView;
use crate::view::charges::Charges;
use crate::view::sweep::SweepView;
use crate::view::usage::UsageView;
use crate::{
    Backlog, BirthRegistry, Claim, Cluster, ConsumerId, DedupTotals, DelayedMessages, Due, FeedId,
    FrozenBacklogs, FrozenUsage, NodeId, Places, PublishRates, QueueListing, QuotaKey, Refusal, RetainedView,
    RoutingView, SessionsView, Settings, Size, Streams, SweepCursor, Usage, WorkQueues, flow_queue,
};

impl State {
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

    /// How far the timestamps of streams are ahead of `date_ms` after the clocks were set back; 0: they are not.
    pub fn timestamps_ahead_ms(&self, date_ms: u64) -> u64 {
        let Some(lead_ms) = self.queues.feeds.date.lead_ms(date_ms) else { return 0 };
        let has_messages = self.routing.streams.iter().any(|(_, stream)| !stream.offsets().is_empty());
        if has_messages { lead_ms } else { 0 }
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

    /// Whether the disk budget has no more room for a flow.
    pub fn is_flow_out_of_disk(&self, flow: &str) -> bool {
        let queue = self.routing.work_queues.get(&flow_queue(flow));
        queue.is_some_and(|queue| self.cluster.is_out_of_disk(queue.feed))
    }

    pub fn sites(&self) -> &crate::Sites {
        &self.routing.sites
    }

    /// The scopes within which a site's message must keep its order.
    pub fn order_scopes(&self, message: &mqtt::Message) -> Vec<site_link::Scope> {
        self.routing.order_scopes(message)
    }

    /// The counters of the stream or work queue with this feed.
    pub fn dedup_totals(&self, feed: FeedId) -> DedupTotals {
        self.routing.dedup.totals(feed)
    }

    pub fn births(&self) -> &BirthRegistry {
        &self.cluster.births
    }

    /// Whether nodes have to propose the births that their clients publish.
    #[inline]
    pub fn tracks_births(&self) -> bool {
        self.cluster.tracks_births()
    }

    /// What the node has reported in its current epoch. Never empty.
    pub fn publish_rates_of(&self, node: NodeId) -> Option<&PublishRates> {
        self.cluster.publish_rates_of(node)
    }

    /// The max-min fair share of a rate quota for a node that wants all it can get, in messages per 1,000 s. `None`:
    /// unlimited.
    pub fn publish_rate_share(&self, key: QuotaKey<'_>, node: NodeId) -> Option<u64> {
        self.cluster.publish_rate_share(key, node)
    }

    pub fn tenant_usage(&self, name: &str) -> Usage {
        Usage {
            memory_bytes: self.tenant_charged_bytes(name),
            ..self.usage_view().usage(QuotaKey::tenant(name))
        }
    }

    /// `user` is a global name. Its queued bytes and its rate are measured only while it has that quota. A user without
    /// a tenant and without quotas has no counters: its clients are walked, and their clean subscriptions are unknown.
    pub fn user_usage(&self, user: &str) -> Usage {
        let memory_bytes = self.charged_bytes(&Owner::User(user.into())) as u64;
        Usage { memory_bytes, ..self.usage_view().usage(QuotaKey::user(user)) }
    }

    /// Approximate memory of a tenant's sessions and user groups, and of its retained and delayed messages.
    pub fn tenant_charged_bytes(&self, name: &str) -> u64 {
        self.charged_bytes(&Owner::Tenant(name.into())) as u64
    }

    /// The cost of releasing or sweeping a claim. `clean_fan_out` counts the clean subscribers of a topic.
    pub fn release_fan_out(&self, client: &str, clean_fan_out: impl Fn(&str) -> usize) -> usize {
        self.routing().release_fan_out(client, clean_fan_out)
    }

    /// The cost of resuming or ending the claims that a login displaces.
    pub fn log_in_fan_out(&self, claim: &Claim, clean_fan_out: impl Fn(&str) -> usize) -> usize {
        self.routing().log_in_fan_out(claim, clean_fan_out)
    }

    /// What the leader should sweep now: up to `max` clients whose will or expiry was due when the clock
    /// showed `until_ms`, or whose owner's epoch has ended, and up to `max` filters with routes of ended
    /// epochs. One call looks at a bounded part, and the cursor remembers where to continue: calls until
    /// nothing is due cover everything. The list of clients ends with the one that reaches
    /// [`FAN_OUT_MAX`](crate::limits::FAN_OUT_MAX).
    pub fn due(&self, until_ms: u64, cursor: &mut SweepCursor, max: usize) -> Due {
        self.due_with(until_ms, cursor, max, |_| 0)
    }

    /// As [`Self::due`]. `clean_fan_out` counts the clean subscribers of a topic.
    pub fn due_with(
        &self,
        until_ms: u64,
        cursor: &mut SweepCursor,
        max: usize,
        clean_fan_out: impl Fn(&str) -> usize,
    ) -> Due {
        let Self { cluster, routing, sessions, queues, .. } = self;
        SweepView { cluster, routing, sessions, feeds: &queues.feeds }.due(
            until_ms,
            cursor,
            max,
            clean_fan_out,
        )
    }

    /// The places of persistent sessions in streams.
    pub fn places(&self) -> &Places {
        &self.sessions.places
    }

    /// The first offset of a stream that is in the session's queue: its place is ahead of what it has acknowledged.
    pub fn first_queued_offset(&self, client: &str, feed: FeedId) -> Option<u64> {
        self.sessions().first_queued_offset(client, feed)
    }

    /// How much of a stream the session's queue can take now. It leaves half of the limits that `origin` sets to other
    /// messages, so that reading a stream evicts nothing.
    pub fn stream_room(&self, client: &str, origin: NodeId) -> Option<Size> {
        self.sessions().stream_room(client, origin)
    }

    /// `None`: the consumer has nothing in the store.
    pub fn backlog(&self, consumer: &ConsumerId) -> Option<Backlog> {
        self.backlog_view().backlog(consumer)
    }

    /// How much of its backlog the consumer should get now. `None`: it has none, or a page is still waiting.
    pub fn fill_size(&self, consumer: &ConsumerId, is_memory_short: bool) -> Option<Size> {
        self.backlog_view().fill_size(consumer, is_memory_short)
    }

    /// The queue of a persistent session, for operators.
    pub fn queue_listing(&self, client: &str) -> Option<QueueListing> {
        self.backlog_view().queue_listing(client)
    }

    /// How many commands have erased messages at an operator's request. `None`: the feature level is too low.
    pub fn erasures(&self) -> Option<u64> {
        self.cluster.erases_on_disk().then_some(self.queues.feeds.erasures)
    }

    /// Two numbers that grow: when a message is stored, and when a cursor is opened, moved or closed.
    pub fn backlog_changes(&self) -> (u64, u64) {
        let counters = self.queues.feeds.counters;
        (counters.next_offset, counters.version)
    }

    /// Clones some hundred `Arc`s, however large the state is.
    pub fn freeze_backlogs(&self) -> FrozenBacklogs {
        self.backlog_view().freeze_backlogs()
    }

    /// Whether there is anything to measure.
    pub fn has_measured_backlogs(&self) -> bool {
        let settings = self.settings();
        settings.tenant_count() > 0 || settings.has_backlog_quotas() || !self.routing.usage.queued.is_empty()
    }

    pub fn freeze_usage(&self) -> FrozenUsage {
        self.backlog_view().freeze_usage()
    }

    pub(super) fn charges(&self) -> Charges<'_> {
        let Self { cluster, routing, sessions, delayed, .. } = self;
        Charges { cluster, routing, sessions, delayed }
    }

    fn usage_view(&self) -> UsageView<'_> {
        UsageView { cluster: &self.cluster, routing: &self.routing, sessions: &self.sessions }
    }

    fn backlog_view(&self) -> BacklogView<'_> {
        let Self { cluster, routing, sessions, queues, .. } = self;
        BacklogView { cluster, routing, sessions, feeds: &queues.feeds }
    }
}
