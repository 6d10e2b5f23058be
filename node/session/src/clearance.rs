//! Remembers that the ACL allows all subscriptions of a connection, so that a delivery need not evaluate it.

use std::sync::atomic::{AtomicU64, Ordering};

/// Deliveries that were checked one by one since the clearance ended.
const CHECKS: u64 = 0xffff;
const GRANTED: u64 = 1 << 16;
/// It cannot be granted in this generation.
const BARRED: u64 = 1 << 17;
/// Counts revocations, so that one cannot go unnoticed during a verification.
const REVOCATION: u64 = 1 << 18;
const GENERATION_SHIFT: u32 = 32;
const REVOCATIONS: u64 = (1 << GENERATION_SHIFT) - REVOCATION;

/// Valid for one *generation* of the ACL, which the broker counts. It is one word, because every delivery reads it.
#[derive(Debug, Default)]
pub struct Clearance(AtomicU64);

impl Clearance {
    #[inline]
    pub fn is_granted(&self, generation: u32) -> bool {
        self.0.load(Ordering::Acquire) & !(CHECKS | REVOCATIONS)
            == u64::from(generation) << GENERATION_SHIFT | GRANTED
    }

    /// Counts a delivery that was checked, and grants the clearance if `verify` succeeds. That is called whenever the count
    /// has doubled, and gets it as a budget: a client with many subscriptions must not pay for all of them per message.
    pub fn renew(&self, generation: u32, verify: impl FnOnce(usize) -> bool) {
        let word = self.update(generation, |word| word + u64::from(word & CHECKS < CHECKS));
        let checks = (word & CHECKS) as usize;
        if word & (GRANTED | BARRED) == 0 && checks.is_power_of_two() && verify(checks) {
            let grant = |now: u64| (now & !CHECKS == word & !CHECKS).then_some(now | GRANTED);
            // It fails if the clearance was revoked meanwhile.
            let _ = self.0.try_update(Ordering::AcqRel, Ordering::Acquire, grant);
        }
    }

    /// The connection has a new subscription, or its rights have changed.
    pub fn revoke(&self) {
        self.0.update(Ordering::AcqRel, Ordering::Acquire, revoked);
    }

    /// The connection loses a subscription. Unless that was verified, a denied message may still be on its way through it.
    pub fn unsubscribed(&self, generation: u32) {
        self.update(generation, |word| if word & GRANTED == 0 { word | BARRED } else { word });
    }

    /// Applies `change`, and returns the result. The state of another generation is discarded first.
    fn update(&self, generation: u32, change: impl Fn(u64) -> u64) -> u64 {
        let current = u64::from(generation) << GENERATION_SHIFT;
        let next = |word: u64| {
            let is_current = word >> GENERATION_SHIFT == u64::from(generation);
            change(if is_current { word } else { current | (revoked(word) & REVOCATIONS) })
        };
        next(self.0.update(Ordering::AcqRel, Ordering::Acquire, next))
    }
}

fn revoked(word: u64) -> u64 {
    (word & !(CHECKS | GRANTED | REVOCATIONS)) | (word.wrapping_add(REVOCATION) & REVOCATIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_with_its_generation_or_a_revocation() {
        let clearance = Clearance::default();
        assert!(!clearance.is_granted(0));
        clearance.renew(1, |_| true);
        assert!(clearance.is_granted(1) && !clearance.is_granted(2));
        clearance.revoke();
        assert!(!clearance.is_granted(1));
        clearance.renew(1, |_| {
            clearance.revoke();
            true
        });
        assert!(!clearance.is_granted(1), "revoked during the verification");
    }

    #[test]
    fn verifications_become_rare() {
        let (clearance, mut budgets) = (Clearance::default(), Vec::new());
        for _ in 0..20 {
            clearance.renew(1, |budget| {
                budgets.push(budget);
                false
            });
        }
        assert_eq!(budgets, [1, 2, 4, 8, 16]);
    }

    #[test]
    fn dropping_an_unverified_subscription_bars_it_for_the_generation() {
        let clearance = Clearance::default();
        clearance.renew(1, |_| true);
        clearance.unsubscribed(1);
        assert!(clearance.is_granted(1));
        clearance.unsubscribed(2);
        clearance.renew(2, |_| true);
        assert!(!clearance.is_granted(2));
        clearance.renew(3, |_| true);
        assert!(clearance.is_granted(3));
    }
}
