//! This node's part of the [tenant registry](state::TenantItem): clears the histories that outlive a tenant's clients.
//!
//! They are cleared when a tenant is removed, and again when its name is declared, because the old tenant's devices may have
//! kept trying to connect. Identities are compared, since a snapshot can skip both changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mqtt::tenant;
use parking_lot::Mutex;

use crate::Broker;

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
    /// After the state was loaded. It must not be locked.
    pub fn follow_all(&self, broker: &Broker) {
        let mut names: BTreeSet<Arc<str>> = self.0.lock().keys().cloned().collect();
        names.extend(broker.state().settings().tenants(None, usize::MAX).into_iter().map(|(name, _)| name));
        self.follow(broker, names);
    }

    /// After these tenants were declared, changed or removed. The state must not be locked.
    pub fn follow(&self, broker: &Broker, mut names: BTreeSet<Arc<str>>) {
        {
            let (state, mut known) = (broker.state(), self.0.lock());
            let settings = state.settings();
            names.retain(|name| match settings.tenant(name).map(|_| settings.tenant_retired_ms(name)) {
                Some(identity) => known.insert(name.clone(), identity) != Some(identity),
                None => known.remove(name).is_some(),
            });
        }
        if !names.is_empty() {
            forget(broker, &Departed(names));
        }
    }
}

fn forget(broker: &Broker, departed: &Departed) {
    let Broker {
        node,
        observers,
        quotas,
        // These hold only what follows from the state, or ends with a connection, a stream or a queue.
        log_ins: _,
        acl: _,
        admission: _,
        stamps: _,
        gate: _,
        consumers: _,
        delayed: _,
        publisher: _,
        overlap: _,
        subscriptions: _,
        presubscriptions: _,
        disconnect: _,
        drain: _,
        rebalancer: _,
        backlogs: _,
        streams: _,
        work_queues: _,
        flow_queues: _,
        index: _,
        pacer: _,
        queues: _,
        dispatcher: _,
        shared: _,
        connect: _,
        recovering: _,
        flushes: _,
        tenants: _,
    } = broker;
    node.drops.forget(departed);
    observers.forget(departed);
    quotas.forget(departed);
}
