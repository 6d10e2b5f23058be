//! This node's part of the [tenant registry](state::TenantItem): clears the histories that outlive a tenant's clients.
//!
//! They are cleared when a tenant is removed, and again when its name is declared, because the old tenant's devices may have
//! kept trying to connect. Identities are compared, since a snapshot can skip both changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqtt::tenant;
use parking_lot::Mutex;
use state::Settings;

/// The identity of each tenant that the histories belong to: see [`state::Settings::tenant_retired_ms`].
#[derive(Default)]
pub(crate) struct KnownTenants(Mutex<BTreeMap<Arc<str>, u64>>);

/// Tenants whose data must go.
pub(crate) struct Departed(BTreeSet<Arc<str>>);

impl Departed {
    pub fn contains(&self, tenant: &str) -> bool {
        self.0.contains(tenant)
    }

    /// Whether a global name, topic or filter is theirs.
    pub fn owns(&self, global: &str) -> bool {
        tenant::of_topic(global).is_some_and(|tenant| self.contains(tenant))
    }
}

impl KnownTenants {
    /// The names to follow after the state was loaded.
    pub fn all_names(&self, settings: &Settings) -> BTreeSet<Arc<str>> {
        let mut names: BTreeSet<Arc<str>> = self.0.lock().keys().cloned().collect();
        names.extend(settings.tenants(None, usize::MAX).into_iter().map(|(name, _)| name));
        names
    }

    /// Records the current identities of these tenants, and returns those that have changed.
    pub fn follow(&self, settings: &Settings, mut names: BTreeSet<Arc<str>>) -> Option<Departed> {
        let mut known = self.0.lock();
        names.retain(|name| match settings.tenant(name).map(|_| settings.tenant_retired_ms(name)) {
            Some(identity) => known.insert(name.clone(), identity) != Some(identity),
            None => known.remove(name).is_some(),
        });
        if names.is_empty() { None } else { Some(Departed(names)) }
    }
}
