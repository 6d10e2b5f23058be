//! The publish rate quotas of a client's user and tenant. A PUBLISH is not processed until each has a slot for it, so any
//! number of connections stays within the rate.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Inbound, Phase};
use crate::overload::{PublishLimiter, Slot};
use crate::{Conn, Metric};

pub(super) const BLOCKED: &str = "quota exceeded: publish_rate is 0";

#[derive(Debug, Default)]
pub(super) struct QuotaPace {
    /// The user's comes first, so a user that is above its own rate takes no slot of its tenant.
    limiters: Box<[Arc<PublishLimiter>]>,
    /// How many of them have a slot for the next PUBLISH.
    reserved: usize,
    /// The next PUBLISH was counted as delayed.
    is_delayed: bool,
    resume_ms: u64,
    /// Since when the next PUBLISH has been waiting for a rate of 0.
    blocked_since_ms: Option<u64>,
}

impl Inbound {
    /// Whether the PUBLISH that comes next has to wait. If so, the client is slowed.
    #[inline]
    pub(super) fn waits_for_quota(&mut self, conn: &Arc<Conn>, now_ms: u64) -> bool {
        let generation = conn.context().quota_generation.load(Ordering::Acquire);
        generation != 0 && self.phase == Phase::Open && self.reserve_slots(conn, generation, now_ms)
    }

    fn reserve_slots(&mut self, conn: &Arc<Conn>, generation: u16, now_ms: u64) -> bool {
        let context = conn.context();
        let is_waiting = self.rare.as_ref().is_some_and(|rare| rare.quota.reserved > 0);
        if generation != self.quota_generation && !is_waiting {
            self.quota_generation = generation;
            let limiters = context.service.publish_limiters(conn);
            if !limiters.is_empty() || self.rare.is_some() {
                self.rare.get_or_insert_default().quota.limiters = limiters.into();
            }
        }
        let Some(pace) = self.rare.as_mut().map(|rare| &mut rare.quota) else { return false };
        while let Some(limiter) = pace.limiters.get(pace.reserved) {
            let slot = limiter.reserve(context.service.monotonic_ms(), conn.id());
            pace.reserved += usize::from(matches!(slot, Slot::Reserved(_)));
            let (Slot::Reserved(wait_ms) | Slot::Retry(wait_ms)) = slot;
            if wait_ms > 0 {
                if !std::mem::replace(&mut pace.is_delayed, true) {
                    limiter.note_delayed();
                    conn.report_rejection("publish", None, &"delayed by the publish_rate quota");
                    context.counters.increment(Metric::PublishersSlowed);
                }
                pace.resume_ms = now_ms + wait_ms;
                pace.blocked_since_ms = limiter.is_blocked().then(|| pace.blocked_since_ms.unwrap_or(now_ms));
                (self.slowed, self.stalled, self.unchecked) = (true, true, true);
                return true;
            }
        }
        (pace.reserved, pace.is_delayed, pace.blocked_since_ms) = (0, false, None);
        false
    }

    pub(super) fn blocked_since_ms(&self) -> Option<u64> {
        self.rare.as_ref()?.quota.blocked_since_ms
    }

    /// How much longer the next PUBLISH has to wait for a quota.
    pub(super) fn quota_wait_ms(&self, now_ms: u64) -> u64 {
        self.rare.as_ref().map_or(0, |rare| rare.quota.resume_ms.saturating_sub(now_ms))
    }
}
