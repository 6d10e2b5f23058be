//! One rate limiter for each tenant that publishes on this node, and for each such user with a rate quota. Every second
//! the node reports what they have admitted, and adjusts its shares to what the other nodes report.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use session::Conn;
use session::overload::{PublishLimiter, Slot};
use state::{Command, PublishRates, QuotaKey, QuotaRefusal, QuotaScope, Resource, State, UsageReport};
use tokio::sync::Notify;
use util::env;

use super::QuotaEnforcer;
use crate::log::Proposal;
use crate::node::LocalNode;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The size of a report's tenants, and again of its users. For those that do not fit, each node allows the whole rate.
const REPORT_BYTES_MAX: usize = 32 << 10;
/// What an entry adds to a report besides its name.
const ENTRY_BYTES: usize = 8;
/// Limiters that are visited per lock acquisition.
const PAGE: usize = 512;

type Entry = (Arc<str>, Arc<PublishLimiter>);

pub(crate) struct RateLimiters {
    node: Arc<LocalNode>,
    /// By scope and name.
    limiters: Mutex<[BTreeMap<Arc<str>, Arc<PublishLimiter>>; 2]>,
    /// See [`session::Service::quota_generation`].
    pub generation: Arc<AtomicU16>,
    changed: Notify,
}

impl RateLimiters {
    pub(super) fn new(node: &Arc<LocalNode>) -> Self {
        Self {
            node: node.clone(),
            limiters: Mutex::default(),
            generation: Arc::default(),
            changed: Notify::new(),
        }
    }

    /// Makes connections ask for their limiters again, and has the shares recomputed.
    pub(super) fn invalidate(&self, has_quotas: bool) {
        let next =
            |generation: u16| (has_quotas || generation != 0).then(|| generation.wrapping_add(1).max(1));
        if self.generation.try_update(Ordering::Release, Ordering::Relaxed, next).is_ok() {
            self.changed.notify_one();
        }
    }

    /// See [`session::Service::publish_limiters`].
    pub(crate) fn of_connection(&self, conn: &Conn) -> Vec<Arc<PublishLimiter>> {
        let state = self.node.state();
        let keys = QuotaKey::of_client(conn.client(), conn.principal().map(|principal| &*principal.name));
        keys.filter_map(|key| self.limiter(&state, key)).collect()
    }

    /// A tenant has one even without a quota, to measure its rate.
    fn limiter(&self, state: &State, key: QuotaKey<'_>) -> Option<Arc<PublishLimiter>> {
        let share = state.publish_rate_share(key, self.node.me);
        if share.is_none() && key.scope == QuotaScope::User {
            return None;
        }
        let mut limiters = self.limiters.lock();
        let limiter = limiters[key.scope as usize].entry(key.name.into()).or_default();
        limiter.set_rate(share);
        Some(limiter.clone())
    }

    /// The limiters that follow `after`. Removes those among them that are unused. Returns where to continue.
    fn page(&self, scope: QuotaScope, after: Option<&str>) -> (Vec<Entry>, Option<Arc<str>>) {
        let now_ms = env::boot_ms();
        let mut limiters = self.limiters.lock();
        let table = &mut limiters[scope as usize];
        let range =
            table.range::<str, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let mut page: Vec<Entry> = range.take(PAGE).map(|(name, it)| (name.clone(), it.clone())).collect();
        let next = page.get(PAGE - 1).map(|(name, _)| name.clone());
        page.retain(|(name, limiter)| {
            // Only the table and the page hold it.
            let is_unused = Arc::strong_count(limiter) == 2 && limiter.is_idle(now_ms);
            !is_unused || table.remove(name).is_none()
        });
        (page, next)
    }

    async fn for_each(&self, mut visit: impl FnMut(&State, QuotaScope, Entry) + Send) {
        for scope in QuotaScope::ALL {
            let mut after: Option<Arc<str>> = None;
            loop {
                let (page, next) = self.page(scope, after.as_deref());
                {
                    let state = self.node.state();
                    page.into_iter().for_each(|entry| visit(&state, scope, entry));
                }
                after = next;
                if after.is_none() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
    }
}

impl QuotaEnforcer {
    /// Waits until a tenant's rate quota admits a message that is published without a connection.
    pub async fn throttle(&self, tenant: &str) {
        let limiter = self.rates.limiter(&self.node.state(), QuotaKey::tenant(tenant));
        let Some(limiter) = limiter else { return };
        for attempt in 0.. {
            let slot = limiter.reserve(env::boot_ms(), env::random_u64());
            let (Slot::Reserved(wait_ms) | Slot::Retry(wait_ms)) = slot;
            if wait_ms > 0 {
                if attempt == 0_u64 {
                    limiter.note_delayed();
                }
                tokio::time::sleep(Duration::from_millis(wait_ms)).await;
            }
            if matches!(slot, Slot::Reserved(_)) {
                return;
            }
        }
    }

    pub(super) async fn run_rates(self: Arc<Self>) {
        // A node without tenants and quotas has no timer.
        self.rates.changed.notified().await;
        let (mut ticks, mut since_ms) = (env::ticks(REPORT_INTERVAL), env::boot_ms());
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    let now_ms = env::boot_ms();
                    let elapsed_ms = now_ms - std::mem::replace(&mut since_ms, now_ms);
                    let rates = self.measure_rates(elapsed_ms.max(REPORT_INTERVAL.as_millis() as u64)).await;
                    self.report_rates(rates);
                }
                () = self.rates.changed.notified() => self.update_shares().await,
            }
        }
    }

    async fn update_shares(&self) {
        let me = self.node.me;
        let update = |state: &State, scope, (name, limiter): Entry| {
            limiter.set_rate(state.publish_rate_share(QuotaKey { scope, name: &name }, me));
        };
        self.rates.for_each(update).await;
    }

    /// Also updates the shares of the limiters that are in use. An idle one follows a second after its next publish.
    async fn measure_rates(&self, elapsed_ms: u64) -> PublishRates {
        let mut active: [Vec<Active>; 2] = Default::default();
        let mut delays: Vec<(QuotaRefusal, u64)> = Vec::new();
        let measure = |state: &State, scope: QuotaScope, (name, limiter): Entry| {
            let (key, (admitted, delayed)) = (QuotaKey { scope, name: &name }, limiter.take_counts());
            if admitted == 0 && delayed == 0 {
                return;
            }
            limiter.set_rate(state.publish_rate_share(key, self.node.me));
            delays.extend((delayed > 0).then(|| (key.refusal(Resource::PublishRate), delayed)));
            let rate = (admitted * 1_000 + elapsed_ms / 2) / elapsed_ms;
            let limit = state.settings().quota(key, Resource::PublishRate);
            let permille = limit.map_or(0, |limit| rate * 1_000 / limit.max(1));
            active[scope as usize].extend((rate > 0).then_some(Active { permille, rate, name }));
        };
        self.rates.for_each(measure).await;
        delays.iter().for_each(|(refusal, count)| self.note_refused(refusal, *count));
        PublishRates(active.map(busiest))
    }

    fn report_rates(&self, rates: PublishRates) {
        let node = &self.node;
        let is_known =
            node.state().publish_rates_of(node.me) == Some(&rates).filter(|rates| !rates.is_empty());
        if !is_known && node.may_acknowledge() {
            node.log
                .submit(Proposal::of_node(Command::Usage(UsageReport::PublishRates(Arc::new(rates)))), drop);
        }
    }
}

/// A tenant or user that has published since the last report.
struct Active {
    /// Of its quota; 0 without one.
    permille: u64,
    rate: u64,
    name: Arc<str>,
}

/// The rates of those that are closest to their quotas, as far as they fit in a report.
fn busiest(mut active: Vec<Active>) -> BTreeMap<Arc<str>, u64> {
    let (order, most) = (|it: &Active| Reverse((it.permille, it.rate)), REPORT_BYTES_MAX / ENTRY_BYTES);
    if active.len() > most {
        active.select_nth_unstable_by_key(most, order);
        active.truncate(most);
    }
    active.sort_by_key(order);
    let mut bytes = 0;
    let fits = |it: &Active| {
        let size = it.name.len() + ENTRY_BYTES;
        let fits = bytes + size <= REPORT_BYTES_MAX;
        bytes += if fits { size } else { 0 };
        fits
    };
    active.into_iter().filter(fits).map(|it| (it.name, it.rate)).collect()
}
