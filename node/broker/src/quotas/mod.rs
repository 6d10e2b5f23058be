//! This node's part of the quotas of tenants and users: what `apply` cannot count or enforce.
//!
//! ```text
//! backlogs       measures the queued bytes
//! rates          the rate limiters, and this node's share of each rate quota
//! subscriptions  admits and reports the subscriptions of clean sessions
//! ```

mod backlogs;
mod rates;
mod subscriptions;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use state::{PerResource, QuotaRefusal, QuotaScope, Resource};
use tokio::sync::watch;
use util::env;
use util::rate_limit::RateLimit;

use self::rates::RateLimiters;
use self::subscriptions::CleanCounts;
use crate::node::LocalNode;
use crate::node::tasks::spawn_when_serving;
use crate::tenants::Departed;

const WARNING_INTERVAL_MS: u64 = 10_000;
/// A tenant counts as being at a quota for so long after a refusal.
const AT_QUOTA_MS: u64 = 60_000;

/// Refusals by resource. For the publish rate, the publishes that had to wait.
pub type RefusalCounts = PerResource<u64>;

pub struct QuotaEnforcer {
    node: Arc<LocalNode>,
    pub(crate) rates: RateLimiters,
    pub(crate) subscriptions: Arc<CleanCounts>,
    /// By tenant. Users outside tenants have the empty name.
    refusals: Mutex<BTreeMap<Arc<str>, RefusalCounts>>,
    /// When each of a tenant's own quotas last refused a request, by the boot clock.
    last_refusals: Mutex<BTreeMap<Arc<str>, PerResource<Option<u64>>>>,
    warnings: RateLimit,
}

impl QuotaEnforcer {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            rates: RateLimiters::new(node),
            subscriptions: CleanCounts::new(node),
            refusals: Mutex::default(),
            last_refusals: Mutex::default(),
            warnings: RateLimit::new(WARNING_INTERVAL_MS),
        })
    }

    pub(crate) fn spawn_tasks(self: &Arc<Self>, stop: &watch::Receiver<bool>) {
        spawn_when_serving(&self.node, stop, self.clone().run_rates());
        spawn_when_serving(&self.node, stop, backlogs::run(self.node.clone()));
    }

    /// What this node has refused since its start, by tenant. `None`: the users outside tenants.
    pub fn refusals(&self) -> Vec<(Option<Arc<str>>, RefusalCounts)> {
        let all = self.refusals.lock();
        all.iter().map(|(tenant, counts)| ((!tenant.is_empty()).then(|| tenant.clone()), *counts)).collect()
    }

    pub fn refusals_of(&self, tenant: Option<&str>) -> RefusalCounts {
        self.refusals.lock().get(tenant.unwrap_or("")).copied().unwrap_or_default()
    }

    /// The tenants that were at a quota on this node within the last minute, with those quotas.
    pub fn tenants_at_quota(&self) -> Vec<(Arc<str>, Vec<Resource>)> {
        let (now_ms, mut found) = (env::boot_ms(), Vec::new());
        self.last_refusals.lock().retain(|tenant, last| {
            let is_recent =
                |resource: &Resource| last[*resource].is_some_and(|at_ms| now_ms < at_ms + AT_QUOTA_MS);
            let resources: Vec<Resource> = Resource::ALL.into_iter().filter(is_recent).collect();
            let is_at_quota = !resources.is_empty();
            found.extend(is_at_quota.then(|| (tenant.clone(), resources)));
            is_at_quota
        });
        found
    }

    pub(crate) fn note_refused(&self, refusal: &QuotaRefusal, count: u64) {
        let (key, resource) = (refusal.key(), refusal.exceeded.resource);
        let tenant = key.tenant_name().unwrap_or("").into();
        self.refusals.lock().entry(tenant).or_default()[resource] += count;
        if key.scope == QuotaScope::Tenant {
            let now_ms = env::boot_ms();
            self.last_refusals.lock().entry(key.name.into()).or_default()[resource] = Some(now_ms);
        }
        if let Some(suppressed) = self.warnings.permit() {
            tracing::warn!(
                scope = key.scope.name(),
                name = key.name,
                quota = resource.name(),
                suppressed,
                "a tenant or user is at its quota: refusing or delaying its requests. Reduce its usage, or raise the quota"
            );
        }
    }

    /// Tenants or quotas have changed, or a snapshot has replaced them.
    pub(crate) fn follow_settings(&self) {
        let has_quotas = self.node.state().settings().has_quotas();
        self.rates.invalidate(has_quotas);
    }

    pub(crate) fn forget(&self, departed: &Departed) {
        self.refusals.lock().retain(|tenant, _| !departed.contains(tenant));
        self.last_refusals.lock().retain(|tenant, _| !departed.contains(tenant));
    }
}
