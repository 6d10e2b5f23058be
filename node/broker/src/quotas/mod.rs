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
use state::{PerResource, QuotaRefusal};
use tokio::sync::watch;
use util::rate_limit::RateLimit;

use self::rates::RateLimiters;
use self::subscriptions::CleanCounts;
use crate::lifecycle::spawn_when_serving;
use crate::node::LocalNode;

const WARNING_INTERVAL_MS: u64 = 10_000;

/// Refusals by resource. For the publish rate, the publishes that had to wait.
pub type RefusalCounts = PerResource<u64>;

pub struct QuotaEnforcer {
    node: Arc<LocalNode>,
    pub(crate) rates: RateLimiters,
    pub(crate) subscriptions: Arc<CleanCounts>,
    /// By tenant. Users outside tenants have the empty name.
    refusals: Mutex<BTreeMap<Arc<str>, RefusalCounts>>,
    warnings: RateLimit,
}

impl QuotaEnforcer {
    pub(crate) fn new(node: &Arc<LocalNode>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            rates: RateLimiters::new(node),
            subscriptions: CleanCounts::new(node),
            refusals: Mutex::default(),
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

    pub(crate) fn note_refused(&self, refusal: &QuotaRefusal, count: u64) {
        let (key, resource) = (refusal.key(), refusal.exceeded.resource);
        let tenant = key.tenant_name().unwrap_or("").into();
        self.refusals.lock().entry(tenant).or_default()[resource] += count;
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
        let state = self.node.state();
        let settings = state.settings();
        self.refusals.lock().retain(|tenant, _| tenant.is_empty() || settings.tenant(tenant).is_some());
        self.rates.invalidate(settings.has_quotas());
    }
}
