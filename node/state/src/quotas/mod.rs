//! What tenants and users consume of their [`Quotas`](crate::Quotas). `node/accounting/DESIGN.md` has the design.
//!
//! ```text
//! backlog  backlog bytes;  crate::survey::measure corrects the estimate
//! rates    the publish rates that the nodes report, and each node's share of a rate quota
//! ```
//!
//! `sessions/usage.rs` counts connections, sessions and subscriptions, and `routing/retained` counts retained bytes.

pub(crate) mod backlog;
pub(crate) mod rates;

use std::fmt;
use std::sync::Arc;

use mqtt::tenant::split_name;
use serde::{Deserialize, Serialize};

use self::rates::PublishRates;
use crate::context::Context;
use crate::{Effect, Incarnation, Outcome, Resource, State, Usage};

/// Whose quota it is. The discriminant indexes tables that have one entry per scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaScope {
    Tenant,
    User,
}

impl QuotaScope {
    pub const ALL: [Self; 2] = [Self::Tenant, Self::User];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Tenant => "tenant",
            Self::User => "user",
        }
    }
}

/// A tenant, or a user by its global name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaKey<'a> {
    pub scope: QuotaScope,
    pub name: &'a str,
}

impl<'a> QuotaKey<'a> {
    pub const fn tenant(name: &'a str) -> Self {
        Self { scope: QuotaScope::Tenant, name }
    }

    pub const fn user(name: &'a str) -> Self {
        Self { scope: QuotaScope::User, name }
    }

    /// The quotas that apply to a client: its user's, then its tenant's.
    pub fn of_client(client: &'a str, user: Option<&'a str>) -> impl Iterator<Item = Self> + use<'a> {
        let tenant = split_name(client).map(|(tenant, _)| Self::tenant(tenant));
        user.map(Self::user).into_iter().chain(tenant)
    }

    /// The quotas that a retained or delayed message counts against: its publisher's user's, then its topic's tenant's.
    pub fn of_message(topic: &'a str, user: Option<&'a str>) -> impl Iterator<Item = Self> + use<'a> {
        user.map(Self::user).into_iter().chain(mqtt::tenant::of_topic(topic).map(Self::tenant))
    }

    /// The tenant itself, or the user's tenant.
    pub fn tenant_name(self) -> Option<&'a str> {
        match self.scope {
            QuotaScope::Tenant => Some(self.name),
            QuotaScope::User => split_name(self.name).map(|(tenant, _)| tenant),
        }
    }

    pub fn refusal(self, resource: Resource) -> QuotaRefusal {
        QuotaRefusal { exceeded: QuotaExceeded { scope: self.scope, resource }, name: self.name.into() }
    }
}

/// The quota that refused a request, as its client is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaExceeded {
    pub scope: QuotaScope,
    pub resource: Resource,
}

impl fmt::Display for QuotaExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} quota exceeded: {}", self.scope.name(), self.resource.name())
    }
}

/// A [`QuotaExceeded`] with the name of the tenant or user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaRefusal {
    pub exceeded: QuotaExceeded,
    pub name: Box<str>,
}

impl QuotaRefusal {
    pub fn key(&self) -> QuotaKey<'_> {
        QuotaKey { scope: self.exceeded.scope, name: &self.name }
    }

    /// Has the proposing node count `count` refusals.
    pub(crate) fn report(self, count: u64, effects: &mut Vec<Effect>) -> QuotaExceeded {
        let exceeded = self.exceeded;
        effects.push(Effect::OverQuota { refusal: self, count });
        exceeded
    }
}

/// Usage that `apply` cannot derive. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageReport {
    /// How many subscriptions a clean session has. Only its node knows them.
    CleanSubscriptions { client: Arc<str>, incarnation: Incarnation, count: u32 },
    /// Corrects the estimates of queued bytes. Stale if another correction was applied after the state at `version` was
    /// frozen.
    Backlogs { version: u64, corrections: Vec<(QuotaScope, Arc<str>, i64)> },
    /// Replaces the origin's publish rates.
    PublishRates(Arc<PublishRates>),
}

impl State {
    pub fn tenant_usage(&self, name: &str) -> Usage {
        self.usage(QuotaKey::tenant(name))
    }

    /// `user` is a global name. Its queued bytes and its rate are measured only while it has that quota. A user without
    /// a tenant and without quotas has no counters: its clients are walked, and their clean subscriptions are unknown.
    pub fn user_usage(&self, user: &str) -> Usage {
        self.usage(QuotaKey::user(user))
    }

    fn usage(&self, key: QuotaKey<'_>) -> Usage {
        Usage {
            retained_bytes: self.routing.retained.bytes_of(key),
            backlog_bytes: self.routing.backlog_bytes(key),
            publish_rate: self.reported_rates(key).map(|(_, rate)| rate).sum(),
            ..self.sessions.usage_of(key, &self.cluster.nodes)
        }
    }

    /// Approximate memory of a tenant's sessions, and of its retained and delayed messages.
    pub fn tenant_charged_bytes(&self, name: &str) -> u64 {
        let key = QuotaKey::tenant(name);
        self.sessions.tenant_charged_bytes(name)
            + self.routing.retained.bytes_of(key)
            + self.routing.usage.delayed_bytes(key)
    }

    /// `Command::Usage`.
    pub(crate) fn report_usage(&mut self, report: &UsageReport, cx: &Context) -> Outcome {
        match report {
            UsageReport::CleanSubscriptions { client, incarnation, count } => {
                if self.sessions().reported_subscriptions(client, *incarnation).is_none() {
                    return Outcome::Stale;
                }
                self.sessions.set_clean_subscriptions(client, *count);
            }
            UsageReport::Backlogs { version, corrections } => {
                return self.routing.usage.correct(*version, corrections);
            }
            UsageReport::PublishRates(rates) => self.set_publish_rates(cx.origin, rates),
        }
        Outcome::Ok
    }
}
