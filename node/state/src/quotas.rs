//! Whose [`Quotas`](crate::Quotas) a request counts against, and the reports of usage. `node/accounting/DESIGN.md` has the
//! design.
//!
//! Each part counts its own usage, and `view/usage.rs` sums it: `sessions/usage.rs` counts connections, sessions and
//! subscriptions, `retained/` retained bytes, `routing/usage.rs` backlog bytes, and `cluster/rates.rs` publish rates.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use mqtt::tenant::split_name;
use serde::{Deserialize, Serialize};

use crate::{Incarnation, Resource};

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

/// The messages per second that one node accepts, by scope and name. Idle tenants and users are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishRates(pub [BTreeMap<Arc<str>, u64>; 2]);

impl PublishRates {
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(BTreeMap::is_empty)
    }
}
