//! Classifies every command by how it grows the state, and admits that growth before the command is carried out.
//!
//! No match here has a wildcard arm, so a new command does not compile until it is classified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use accounting::{Owner, share_of};
use auth::{Rules, SubscriptionTemplate, User};
use mqtt::{Message, tenant};

use super::State;
use crate::cluster::settings::flows::flow_cost;
use crate::cluster::settings::tenants::RULE_BYTES;
use crate::cluster::settings::user_groups::{group_cost, membership_cost};
use crate::{
    Change, Command, DelayedChange, Effect, FlowAction, GroupChange, Incarnation, Outcome, Publish, QuotaKey,
    QuotaRefusal, Resource, StreamCommand, Unchanged, WorkCommand, persistent_subscription_cost,
    stored_message_cost,
};

/// The memory of a tenant, or of an empty stream or work queue without its filters.
const DECLARATION_BYTES: usize = 1 << 10;

/// How a command grows the state.
pub(super) enum Growth<'a> {
    /// The command frees or replaces state, or records a fact of constant size.
    None,
    /// The command restricts access or erases data, so it must succeed on a full cluster.
    Exempt,
    /// The growth has a bound of its own: the budget of queues, births or message IDs, a maximum in
    /// [`limits`](crate::limits), or the proposer's reservation.
    Bounded,
    /// `add_subscriptions` checks each filter against the quotas. The credit or the proposer's reservation covers it.
    Subscriptions,
    Checked(Demand<'a>),
}

/// Growth that [`State::admit`] decides about.
#[derive(Clone, Copy)]
pub(super) enum Demand<'a> {
    /// A connection's persistent session. It must fit the quotas; the proposer has reserved its share of the budget.
    Session { client: &'a str, user: Option<&'a str> },
    /// As `Session`, for a session that an operator prepares.
    PreparedSession { client: &'a str },
    /// As `Session`, for a retained message.
    Retained(&'a Publish),
    /// As `Session`, for a delayed message.
    Delayed { message: &'a Message, user: Option<&'a str>, exactly_once: Option<(Incarnation, u16)> },
    /// A definition, which must fit the state credit.
    Definition { tenant: Option<&'a str>, bytes: usize },
    /// A group's definition must fit the credit, and the subscriptions that it adds must fit the members' quotas.
    GroupSubscriptions { group: &'a str, templates: &'a [SubscriptionTemplate] },
    /// As `GroupSubscriptions`, for new members.
    GroupMembers { group: &'a str, users: &'a [Arc<str>] },
}

impl<'a> Demand<'a> {
    /// The tenant whose quota is charged for a group's definition.
    fn group_tenant(self) -> Option<&'a str> {
        let (Self::GroupSubscriptions { group, .. } | Self::GroupMembers { group, .. }) = self else {
            return None;
        };
        tenant_of(group)
    }

    /// The tenant whose share of the credit a definition must fit.
    fn defining_tenant(self) -> Option<&'a str> {
        if let Self::Definition { tenant, .. } = self { tenant } else { self.group_tenant() }
    }
}

impl State {
    #[inline]
    pub(super) fn growth<'a>(&self, command: &'a Command) -> Growth<'a> {
        let has_quotas = || self.cluster.enforces_memory_quotas();
        match command {
            Command::Publish(publish) if publish.message.retain && publish.or_refuse && has_quotas() => {
                Growth::Checked(Demand::Retained(publish))
            }
            Command::Delayed(DelayedChange::Add { delayed, exactly_once, or_refuse: true, .. })
                if has_quotas() =>
            {
                let user = delayed.sender.as_ref().and_then(|sender| sender.user.as_deref());
                Growth::Checked(Demand::Delayed {
                    message: &delayed.message,
                    user,
                    exactly_once: *exactly_once,
                })
            }
            Command::Claim(claim) if claim.expiry_s > 0 && claim.login.is_some() && has_quotas() => {
                Growth::Checked(Demand::Session {
                    client: &claim.client,
                    user: claim.user().map(AsRef::as_ref),
                })
            }
            Command::SubscribeClient { client, expiry_s: Some(1..), .. }
                if self.sessions.get(client).is_none() =>
            {
                Growth::Checked(Demand::PreparedSession { client })
            }
            Command::Subscribe { .. } | Command::SubscribeClient { .. } => Growth::Subscriptions,
            Command::Settings(change) => self.growth_of_change(change),
            Command::Stream(command) => self.growth_of_stream(command),
            Command::WorkQueue(command) => self.growth_of_work_queue(command),
            Command::Flow(command) => match command.action {
                FlowAction::Route { .. }
                | FlowAction::Checkpoint { .. }
                | FlowAction::Move
                | FlowAction::Enqueue { .. }
                | FlowAction::EnqueueRetained { .. }
                | FlowAction::Bury { .. } => Growth::Bounded,
                FlowAction::Advance { .. } => Growth::None,
            },

            Command::Claim(_)
            | Command::TransferSession { .. }
            | Command::RouteAdd { .. }
            | Command::SharedMembers { .. }
            | Command::Publish(_)
            | Command::Delayed(DelayedChange::Add { .. })
            | Command::Redeliver { .. }
            | Command::Replay { .. }
            | Command::Advance(_)
            | Command::Append { .. }
            | Command::Births(_)
            | Command::Site(_)
            | Command::Usage(_)
            | Command::OverShare(_)
            | Command::Discard(_) => Growth::Bounded,

            // The command inside is classified when it is carried out.
            Command::Authorized { .. } | Command::Part { .. } => Growth::None,
            // The cursors of a session that goes offline are held back as `StateMemory::on_disconnect`. A will or a
            // delayed message is charged before it is due.
            Command::Release(_)
            | Command::Disconnecting { .. }
            | Command::Sweep { .. }
            | Command::Delayed(DelayedChange::Deliver { .. } | DelayedChange::Cancel { .. }) => Growth::None,
            // A tick continues group changes, which debit the credit for each subscription.
            Command::Tick { .. } | Command::Clock { .. } | Command::ClockReport(_) => Growth::Subscriptions,
            Command::NodeUp { .. }
            | Command::NodeDown { .. }
            | Command::Farewell
            | Command::Removed { .. }
            | Command::Raise { .. }
            | Command::WallClock { .. }
            | Command::Date(_)
            | Command::Reseed { .. }
            | Command::Flush { .. }
            | Command::Flushed { .. }
            | Command::Drain { .. }
            | Command::Room { .. }
            | Command::Pressure(_)
            | Command::StateBudget(_)
            | Command::Credit(_)
            | Command::Rebalance(_)
            | Command::Archive(_)
            | Command::Identity(_)
            | Command::CloseApi
            | Command::RouteRemove { .. }
            | Command::Unsubscribe { .. }
            | Command::UnsubscribeClient { .. }
            | Command::SuspendMember { .. }
            | Command::Withhold { .. }
            | Command::Readmit { .. }
            | Command::Forget { .. }
            | Command::Progress { .. }
            | Command::Draw { .. }
            | Command::Spill { .. }
            | Command::PurgeSession { .. } => Growth::None,
        }
    }

    fn growth_of_change<'a>(&self, change: &'a Change) -> Growth<'a> {
        let settings = self.settings();
        match change {
            Change::SetUser { name, user } if settings.user(name).is_none() => definition(
                tenant_of(name),
                settings.users_cost(&[(Arc::clone(name), user.clone())], false),
                0,
            ),
            Change::SetUsers { users, .. } => {
                definition(tenant_of_all(users), settings.users_cost(users, false), 0)
            }
            Change::RotateUsers { users, .. } => {
                definition(tenant_of_all(users), settings.users_cost(users, true), 0)
            }
            Change::SetGroup { name, subscriptions }
            | Change::ScopedGroup { name, change: GroupChange::Set { subscriptions }, .. } => {
                Growth::Checked(Demand::GroupSubscriptions { group: name, templates: subscriptions })
            }
            Change::SetMembers { group, add, .. }
            | Change::ScopedGroup { name: group, change: GroupChange::Members { add, .. }, .. } => {
                Growth::Checked(Demand::GroupMembers { group, users: add })
            }
            Change::SetFlow { name, text, .. } => definition(
                tenant_of(name),
                flow_cost(name, text),
                settings.flow(name).map_or(0, |old| flow_cost(name, &old.text)),
            ),
            Change::SetSchema { name, descriptor_set, .. } => {
                let old = settings.schemas().get(name).map_or(0, |old| name.len() + old.len());
                definition(None, name.len() + descriptor_set.len(), old)
            }
            Change::SetTenant { tenant, .. } | Change::RestoreTenant { tenant, .. }
                if settings.tenant(tenant.name()).is_none() =>
            {
                definition(None, DECLARATION_BYTES, 0)
            }
            Change::SetTenantRules { tenant, rules, .. } => {
                let none = Rules::default();
                let old = settings.tenant_rules().get(tenant.name()).map_or(&none, |(old, _)| old);
                if allow_rules(rules) <= allow_rules(old) {
                    return Growth::Exempt;
                }
                definition(Some(tenant.name()), rules.0.len() * RULE_BYTES, old.0.len() * RULE_BYTES)
            }
            // Replacing a leaked API key takes a new one.
            Change::Ban { .. }
            | Change::SetRules { .. }
            | Change::DefaultPolicy { .. }
            | Change::SetUser { .. }
            | Change::AddApiKey { .. }
            | Change::SetTenant { .. }
            | Change::RestoreTenant { .. }
            | Change::SetUserQuotas { .. } => Growth::Exempt,
            Change::RenewVerifier { .. }
            | Change::ApplyLock { .. }
            | Change::RemoveUser { .. }
            | Change::LiftBan { .. }
            | Change::RemoveApiKey { .. }
            | Change::RemoveFlow { .. }
            | Change::RemoveGroup { .. }
            | Change::ScopedGroup { change: GroupChange::Remove, .. }
            | Change::RemoveTenant { .. }
            | Change::RemoveSchema { .. } => Growth::None,
        }
    }

    fn growth_of_stream<'a>(&self, command: &'a StreamCommand) -> Growth<'a> {
        match command {
            StreamCommand::Declare { name, config, .. } => {
                let old = self.streams().get(name).map_or(0, |old| sink_cost(&old.config.filters));
                definition(tenant_of(name), sink_cost(&config.filters), old)
            }
            StreamCommand::Erase(_) => Growth::Exempt,
            StreamCommand::Read(_) | StreamCommand::Finish(_) => Growth::Bounded,
            StreamCommand::Remove { .. }
            | StreamCommand::Trim { .. }
            | StreamCommand::Purge { .. }
            | StreamCommand::Revoke { .. }
            | StreamCommand::Swept(_) => Growth::None,
        }
    }

    fn growth_of_work_queue<'a>(&self, command: &'a WorkCommand) -> Growth<'a> {
        match command {
            WorkCommand::Declare { name, config, .. } => {
                let old = self.work_queues().get(name).map_or(0, |old| sink_cost(&old.config.filters));
                definition(tenant_of(name), sink_cost(&config.filters), old)
            }
            WorkCommand::Report(_)
            | WorkCommand::Bury { .. }
            | WorkCommand::Redrive { .. }
            | WorkCommand::PurgeDead { .. }
            | WorkCommand::Expire { .. }
            | WorkCommand::DiscardExpired { .. } => Growth::Bounded,
            WorkCommand::Remove { .. } | WorkCommand::Purge { .. } => Growth::None,
        }
    }

    /// Returns the bytes to debit from the state credit if the command succeeds.
    ///
    /// # Errors
    /// The outcome of the refused command.
    pub(super) fn admit(&self, demand: Demand<'_>, effects: &mut Vec<Effect>) -> Result<u64, Outcome> {
        let bytes = self.credit_cost(demand) as u64;
        let within_quotas =
            self.charges().check(demand.group_tenant().map(QuotaKey::tenant).into_iter(), bytes);
        if let Err(refusal) = within_quotas.and_then(|()| self.check_memory_quotas(demand)) {
            let exceeded = refusal.clone().report(1, effects);
            return Err(match demand {
                Demand::Session { .. } => Outcome::OverQuota(exceeded),
                Demand::Retained(_) | Demand::Delayed { .. } => Outcome::Refused(refusal.into()),
                Demand::PreparedSession { .. }
                | Demand::Definition { .. }
                | Demand::GroupSubscriptions { .. }
                | Demand::GroupMembers { .. } => Outcome::Unchanged(Unchanged::OverQuota(exceeded)),
            });
        }
        let mut room = self.cluster.credit.for_definitions();
        let tenant = demand.defining_tenant();
        if let Some(tenant) = tenant {
            // The maximums of the other kinds are low.
            let held = self.settings().groups.tenant_bytes(tenant) + self.settings().user_bytes.get(tenant);
            room = share_of(room, held as u64);
        }
        if bytes > room {
            let owner = tenant.map_or(Owner::Node, |tenant| Owner::Tenant(tenant.into()));
            effects.push(Effect::OutOfMemory { owner, what: "definition", count: 1 });
            return Err(Outcome::Unchanged(Unchanged::NoMemory));
        }
        Ok(bytes)
    }

    fn credit_cost(&self, demand: Demand<'_>) -> usize {
        match demand {
            Demand::Definition { bytes, .. } => bytes,
            Demand::GroupSubscriptions { group, templates } => {
                let old =
                    self.settings().user_group(group).map_or(0, |old| group_cost(group, &old.subscriptions));
                group_cost(group, templates).saturating_sub(old)
            }
            Demand::GroupMembers { group, users } => {
                self.joining(group, users).into_iter().map(membership_cost).sum()
            }
            Demand::Session { .. }
            | Demand::PreparedSession { .. }
            | Demand::Retained(_)
            | Demand::Delayed { .. } => 0,
        }
    }

    fn check_memory_quotas(&self, demand: Demand<'_>) -> Result<(), QuotaRefusal> {
        if !self.cluster.enforces_memory_quotas() {
            return Ok(());
        }
        let check_session = |client: &str, user: Option<&str>| {
            self.charges()
                .check(QuotaKey::of_client(client, user), self.sessions().session_cost(client) as u64)
        };
        let check_message = |message: &Message, user: Option<&str>, exactly_once, bytes: usize| {
            // The retransmission of a message that was accepted must be acknowledged again.
            if self.sessions.void_publish(message.publisher(), exactly_once).is_some() {
                return Ok(());
            }
            self.charges().check(QuotaKey::of_message(message.topic(), user), bytes as u64)
        };
        match demand {
            Demand::Session { client, user } => check_session(client, user),
            Demand::PreparedSession { client } => check_session(client, None),
            Demand::Retained(Publish { message, user, exactly_once, fence, .. }) => {
                let exactly_once = if fence.is_some() { None } else { *exactly_once };
                check_message(message, user.as_deref(), exactly_once, self.retained_growth(message))
            }
            Demand::Delayed { message, user, exactly_once } => {
                check_message(message, user, exactly_once, stored_message_cost(&message.borrow()))
            }
            Demand::GroupSubscriptions { group, templates } => {
                let Some(old) = self.settings().user_group(group) else { return Ok(()) };
                let bytes = templates_cost(templates).saturating_sub(templates_cost(&old.subscriptions));
                self.check_members(old.members.iter().map(AsRef::as_ref), bytes)
            }
            Demand::GroupMembers { group, users } => {
                let bytes =
                    self.settings().user_group(group).map_or(0, |group| templates_cost(&group.subscriptions));
                self.check_members(self.joining(group, users).into_iter(), bytes)
            }
            Demand::Definition { .. } => Ok(()),
        }
    }

    fn retained_growth(&self, message: &Message) -> usize {
        if message.payload().is_empty() {
            return 0;
        }
        let old = self.routing.retained.get(message.topic(), self.cluster.clock_ms());
        stored_message_cost(&message.borrow())
            .saturating_sub(old.map_or(0, |old| stored_message_cost(&old.borrow())))
    }

    /// The `users` that are not members of the group yet; none if it does not exist.
    fn joining<'a>(&self, group: &str, users: &'a [Arc<str>]) -> BTreeSet<&'a str> {
        let Some(group) = self.settings().user_group(group) else { return BTreeSet::new() };
        users.iter().filter(|user| !group.members.contains(*user)).map(AsRef::as_ref).collect()
    }

    /// Refuses a group change that would take a quota beyond its limit if each session of `users` grew by `bytes`.
    ///
    /// This projection tells the operator in time. It misses the values of placeholders and other changes in progress, so
    /// each subscription is checked again when it is added.
    fn check_members<'a>(
        &self,
        users: impl Iterator<Item = &'a str>,
        bytes: u64,
    ) -> Result<(), QuotaRefusal> {
        if bytes == 0 {
            return Ok(());
        }
        let mut demands: BTreeMap<QuotaKey<'_>, u64> = BTreeMap::new();
        for user in users {
            // A user's global name has the same tenant prefix as its client IDs.
            for key in QuotaKey::of_client(user, Some(user)) {
                if self.settings().quota(key, Resource::MemoryBytes).is_some() {
                    let sessions = self.sessions.usage_of(QuotaKey::user(user), &self.cluster.nodes).sessions;
                    *demands.entry(key).or_default() += sessions * bytes;
                }
            }
        }
        demands.into_iter().try_for_each(|(key, bytes)| self.charges().check(std::iter::once(key), bytes))
    }

    /// The memory of everything that is admitted as a definition. Visits all streams and work queues.
    pub fn definition_bytes(&self) -> usize {
        let streams = self.streams().iter().map(|(_, stream)| sink_cost(&stream.config.filters));
        let queues = self.work_queues().iter().map(|(_, queue)| sink_cost(&queue.config.filters));
        self.settings().heap_bytes()
            + self.settings().flows.running_bytes()
            + streams.chain(queues).sum::<usize>()
    }
}

fn definition(tenant: Option<&str>, new_bytes: usize, old_bytes: usize) -> Growth<'_> {
    Growth::Checked(Demand::Definition { tenant, bytes: new_bytes.saturating_sub(old_bytes) })
}

fn tenant_of(name: &str) -> Option<&str> {
    tenant::split_name(name).map(|(tenant, _)| tenant)
}

/// `None` for a mixed batch, which only a key outside tenants can send.
fn tenant_of_all(users: &[(Arc<str>, User)]) -> Option<&str> {
    let first = tenant_of(&users.first()?.0)?;
    users.iter().all(|(name, _)| tenant_of(name) == Some(first)).then_some(first)
}

fn allow_rules(rules: &Rules) -> usize {
    rules.0.iter().filter(|rule| rule.effect == auth::Effect::Allow).count()
}

fn sink_cost(filters: &[Box<str>]) -> usize {
    DECLARATION_BYTES + filters.iter().map(|filter| persistent_subscription_cost(filter)).sum::<usize>()
}

/// What the subscriptions of a group add to one session, if each placeholder is as long as its value.
fn templates_cost(templates: &[SubscriptionTemplate]) -> u64 {
    templates.iter().map(|template| persistent_subscription_cost(template.filter()) as u64).sum()
}
