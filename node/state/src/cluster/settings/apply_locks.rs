//! The advisory locks that serialize runs of `rookery apply`: one for the cluster, and one for each tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::Tenant;
use serde::{Deserialize, Serialize};

use crate::outcome::Unchanged;

/// How long a lock excludes other runs after its last renewal.
pub const APPLY_LOCK_TTL_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockAction {
    Acquire,
    /// Also succeeds after the TTL, unless another run has acquired the lock since. The holder thus knows that its plan
    /// is still valid.
    Renew,
    Release,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Lock {
    run: Arc<str>,
    /// By the replicated clock.
    expires_ms: u64,
}

/// Keyed by tenant name, which is empty for the cluster's lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ApplyLocks(BTreeMap<Box<str>, Lock>);

impl ApplyLocks {
    pub(super) fn change(
        &mut self,
        tenant: Option<&Tenant>,
        run: &Arc<str>,
        action: LockAction,
        clock_ms: u64,
    ) -> Result<(), Unchanged> {
        let scope = tenant.map_or("", Tenant::name);
        let lock = self.0.get(scope);
        let is_holder = lock.is_some_and(|lock| lock.run == *run);
        let is_free = lock.is_none_or(|lock| lock.expires_ms <= clock_ms);
        let may_change = is_holder || (is_free && action == LockAction::Acquire);
        if !may_change {
            return Err(Unchanged::Conflict);
        }
        if action == LockAction::Release {
            self.0.remove(scope);
        } else {
            let expires_ms = clock_ms.saturating_add(APPLY_LOCK_TTL_MS);
            self.0.insert(scope.into(), Lock { run: Arc::clone(run), expires_ms });
        }
        Ok(())
    }

    pub(super) fn remove_tenant(&mut self, tenant: &Tenant) {
        self.0.remove(tenant.name());
    }
}

#[cfg(test)]
mod tests {
    use super::LockAction::{Acquire, Release, Renew};
    use super::*;

    #[test]
    fn an_apply_lock_has_one_holder_per_scope_until_it_expires() {
        const TTL: u64 = APPLY_LOCK_TTL_MS;
        let acme: Tenant = "acme".parse().expect("a name");
        let mut locks = ApplyLocks::default();
        for (clock_ms, tenant, run, action, succeeds) in [
            (0, None, "a", Acquire, true),
            (0, None, "a", Acquire, true),
            (0, Some(&acme), "b", Acquire, true),
            (0, None, "b", Release, false),
            (TTL - 1, None, "b", Acquire, false),
            (2 * TTL, None, "a", Renew, true),
            (3 * TTL - 1, None, "b", Acquire, false),
            (3 * TTL, None, "b", Acquire, true),
            (3 * TTL, None, "a", Renew, false),
            (3 * TTL, None, "b", Release, true),
            // The lock is free again, but the cluster has changed since `a` made its plan.
            (3 * TTL, None, "a", Renew, false),
            (3 * TTL, None, "c", Acquire, true),
        ] {
            let result = locks.change(tenant, &run.into(), action, clock_ms);
            assert_eq!(result.is_ok(), succeeds, "{action:?} by {run} at {clock_ms}");
        }
    }
}
