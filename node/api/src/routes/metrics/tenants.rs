//! Metrics of tenants. Users have no series: their number is unbounded.

use std::sync::Arc;

use server::Node;
use state::{PerResource, Quotas, Resource, Usage};

use super::family::{Family, Series};

#[derive(Default)]
pub(super) struct Tenants {
    declared: Vec<(Arc<str>, Quotas, Usage)>,
    /// By tenant, then by resource.
    refusals: Vec<(Option<Arc<str>>, PerResource<u64>)>,
}

impl Tenants {
    pub fn of(node: &Node) -> Self {
        let Some(member) = node.member() else { return Self::default() };
        let broker = &member.broker;
        let all = broker.state().settings().tenants(None, usize::MAX);
        let declared = all.into_iter().map(|(name, config)| {
            let usage = broker.state().tenant_usage(&name);
            (name, config.quotas, usage)
        });
        Self { declared: declared.collect(), refusals: broker.quotas.refusals() }
    }

    /// `value` gets the usage and the quota.
    fn each(&self, to: &mut Series, value: fn(u64, Option<u64>) -> Option<u64>) {
        for (name, quotas, usage) in &self.declared {
            for resource in Resource::ALL {
                if let Some(value) = value(usage[resource], quotas[resource]) {
                    to.set_of([name, resource.name()], value);
                }
            }
        }
    }
}

type Entry = Family<Tenants>;

pub(super) const FAMILIES: &[Entry] = &[
    Entry::gauge(
        "rookery_tenant_usage",
        "A tenant's usage of a resource, cluster-wide; absent while it is 0 and has no quota",
        |all, to| all.each(to, |used, quota| (used > 0 || quota.is_some()).then_some(used)),
    )
    .by(&["tenant", "resource"]),
    Entry::gauge("rookery_tenant_quota", "A tenant's quota for a resource, cluster-wide", |all, to| {
        all.each(to, |_, quota| quota);
    })
    .by(&["tenant", "resource"]),
    Entry::counter(
        "rookery_quota_refusals_total",
        "Requests that this node refused, or publishes that it throttled, because of a tenant's or a user's quota; \
         the tenant is empty for users outside tenants",
        |all, to| {
            for (tenant, counts) in &all.refusals {
                for resource in Resource::ALL.into_iter().filter(|resource| counts[*resource] > 0) {
                    to.set_of([tenant.as_deref().unwrap_or_default(), resource.name()], counts[resource]);
                }
            }
        },
    )
    .by(&["tenant", "resource"]),
];
