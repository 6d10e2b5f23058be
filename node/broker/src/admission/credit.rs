//! How much [state credit](StateCredit) the free budget is worth. `apply` only debits it, so a release may change this
//! policy without a feature level.

use accounting::share_of;
use state::{CreditLimits, StateCredit};

use super::{Budget, CLEAN_MIN_DIVISOR, REPORT_DIVISOR};

/// The bytes that `apply` may add from now on.
pub(super) struct Grant {
    definitions: u64,
    subscriptions: u64,
    /// A smaller change is noise in the node's resident memory.
    tolerance: u64,
}

impl Grant {
    /// `overdraft`: what is left of the one for lasting state. `definition_bytes`: what all definitions take.
    pub(super) fn new(budget: &Budget, overdraft: u64, definition_bytes: u64) -> Self {
        if budget.max == u64::MAX {
            return Self { definitions: u64::MAX, subscriptions: u64::MAX, tolerance: 0 };
        }
        // Like clean subscriptions, definitions have a minimum, so that a cluster full of sessions can be administered.
        let minimum = budget.max / CLEAN_MIN_DIVISOR;
        Self {
            definitions: share_of(budget.free, definition_bytes)
                .max(minimum.saturating_sub(definition_bytes)),
            subscriptions: budget.free.max(overdraft),
            tolerance: minimum / REPORT_DIVISOR,
        }
    }

    /// `None`: the current credit is close enough.
    pub(super) fn limits_if_changed(&self, credit: StateCredit) -> Option<CreditLimits> {
        let differs = |new: u64, old: u64| new.abs_diff(old) > (new / REPORT_DIVISOR).max(self.tolerance);
        let has_changed = differs(self.definitions, credit.for_definitions())
            || differs(self.subscriptions, credit.for_subscriptions());
        has_changed.then(|| CreditLimits {
            definitions: credit.spent().saturating_add(self.definitions),
            subscriptions: credit.spent().saturating_add(self.subscriptions),
        })
    }
}
