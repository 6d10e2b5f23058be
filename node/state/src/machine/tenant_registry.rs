//! The registry of everything that can hold a tenant's data, and of how that is removed with the tenant.
//!
//! 1. The API deletes each [`TenantItem`] with the ordinary commands, so that no log entry does unbounded work.
//! 2. `RemoveTenant` clears what is left in the state, and [retires](crate::Settings::tenant_retired_ms) the identity.
//! 3. Each node follows the identities, and clears its own histories (`broker/src/tenants.rs`).
//!
//! Steps 2 and 3 name every field of the structures involved, so a new table does not compile until it is listed.

use std::sync::Arc;

use mqtt::tenant::{self, Tenant};

use crate::routing::Routing;
use crate::{Cluster, QuotaKey, QuotaScope, State};

/// The kinds of items that a tenant owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenantItem {
    ApiKey,
    Flow,
    Client,
    User,
    UserQuotas,
    Group,
    Stream,
    Queue,
    Delayed,
    Retained,
    Rule,
    Ban,
}

impl TenantItem {
    /// In the order of deletion: first what could create more, last what restricts clients.
    pub const ALL: [Self; 12] = [
        Self::ApiKey,
        Self::Flow,
        Self::Client,
        Self::User,
        Self::UserQuotas,
        Self::Group,
        Self::Stream,
        Self::Queue,
        Self::Delayed,
        Self::Retained,
        Self::Rule,
        Self::Ban,
    ];

    /// In the singular; an `s` makes the plural.
    pub fn name(self) -> &'static str {
        match self {
            Self::ApiKey => "API key",
            Self::Flow => "flow",
            Self::Client => "session",
            Self::User => "user",
            Self::UserQuotas => "user quota",
            Self::Group => "group",
            Self::Stream => "stream",
            Self::Queue => "work queue",
            Self::Delayed => "delayed message",
            Self::Retained => "retained message",
            Self::Rule => "ACL rule",
            Self::Ban => "ban",
        }
    }
}

impl State {
    pub(super) fn forget_tenant(&mut self, tenant: &Tenant, at_ms: u64) {
        let Self {
            cluster,
            routing,
            // Items.
            sessions: _,
            queues: _,
            delayed: _,
            // Totals.
            seen: _,
            unloaded: _,
        } = self;
        let Routing {
            usage,
            sites,
            // Items.
            retained: _,
            streams: _,
            work_queues: _,
            // These end with its sessions and sinks.
            shared: _,
            routes: _,
            index: _,
            quota: _,
            group_bytes: _,
            // Hashes that include its identity.
            dedup: _,
        } = routing;
        let Cluster {
            settings,
            births,
            publish_rates,
            over_share,
            // These are about nodes and time.
            nodes: _,
            clock: _,
            calendar: _,
            archive: _,
            identity: _,
            feature_level: _,
            chunks: _,
            state_budgets: _,
            credit: _,
            drains: _,
            rebalance: _,
            pressures: _,
            row_id_cutover: _,
            // Opaque IDs, which are not used again.
            refused_runs: _,
            was_api_closed: _,
        } = cluster;
        let is_own = |key: QuotaKey<'_>| key.tenant_name() == Some(tenant.name());

        settings.forget_tenant(tenant, at_ms);
        births.remove_owner(&[tenant::PREFIX, tenant.name()].concat());
        usage.queued.remove_if(is_own);
        sites.remove_tenant(tenant.name());
        publish_rates.retain(|_, rates| {
            for (scope, by_name) in QuotaScope::ALL.into_iter().zip(&mut Arc::make_mut(rates).0) {
                by_name.retain(|name, _| !is_own(QuotaKey { scope, name }));
            }
            !rates.is_empty()
        });
        over_share.retain(|_, over| {
            let over = Arc::make_mut(over);
            for names in [&mut over.users, &mut over.clients] {
                names.retain(|name| tenant.local_name(name).is_none());
            }
            !over.is_empty()
        });
    }
}
