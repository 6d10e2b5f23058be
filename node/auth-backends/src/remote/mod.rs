//! What authenticators that ask another server have in common: verdicts are cached, identical concurrent logins share
//! one request, and requests are bounded. A login without an answer is refused.

mod allows;
mod cache;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use auth::{
    CacheContext, CacheCursor, CacheStats, Failure, FailureHistory, Judge, Login, Password, SharedCache,
    TOO_MANY, Verdict,
};
use mqtt::ReasonCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use util::env::{self, Instant};

use super::concurrency_limit::{ConcurrencyLimit, QueuePlace, RunPermit};
pub use cache::Bounds;
use cache::{Cache, Tag};

/// A failing server is logged once in this time.
pub const FAILURE_LOG_INTERVAL_MS: u64 = 10_000;
/// From this [`FailureHistory::crowd`] on, the server is not asked about logins from the address.
const CROWD_MAX: u32 = 10;

pub const BUSY: Failure = Failure::new(ReasonCode::ServerBusy, "too many pending authentications");

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub concurrency_max: usize,
    pub queue_max: usize,
    /// How long a login waits for its turn.
    pub queue_timeout: Duration,
    pub cache: Bounds,
}

/// Counts of requests and logins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests that were sent.
    pub requests: u64,
    /// Requests without a valid answer.
    pub failures: u64,
    /// Logins that were answered from the cache.
    pub cached: u64,
    /// Logins that shared the request of another one.
    pub joined: u64,
    /// Logins turned away because too many waited.
    pub busy: u64,
}

#[derive(Default)]
struct Counters {
    requests: AtomicU64,
    failures: AtomicU64,
    cached: AtomicU64,
    joined: AtomicU64,
    busy: AtomicU64,
}

/// Decides which logins cause a request, and hands its verdict to all that wait for it.
pub struct Dispatcher {
    gate: ConcurrencyLimit,
    limits: Limits,
    unavailable: Failure,
    context: CacheContext,
    state: Mutex<State>,
    counters: Counters,
    runtime: Handle,
}

struct State {
    cache: Cache,
    /// Requests in progress, with the logins that wait for them.
    flights: HashMap<Tag, Vec<Judge>>,
    /// Logins that wait for the request of another one.
    joined: usize,
}

/// How a login continues.
enum Lookup {
    Known(Verdict, Judge),
    Joined,
    /// The server has to be asked.
    First(QueuePlace),
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Dispatcher {
    /// `unavailable`: the refusal of logins that get no answer. `context` is derived from the backend's settings.
    pub fn new(
        method: &'static str,
        limits: Limits,
        unavailable: Failure,
        context: CacheContext,
        runtime: &Handle,
    ) -> Arc<Self> {
        let cache = Cache::new(method, limits.cache);
        Arc::new(Self {
            gate: ConcurrencyLimit::new(limits.concurrency_max, limits.queue_max),
            limits,
            unavailable,
            context,
            state: Mutex::new(State { cache, flights: HashMap::new(), joined: 0 }),
            counters: Counters::default(),
            runtime: runtime.clone(),
        })
    }

    /// The cache key of a login. `fields`: what its verdict depends on, besides the password and the identity of the
    /// listener's tenant.
    pub fn tag<'a>(&self, login: &'a Login, fields: impl IntoIterator<Item = Option<&'a [u8]>>) -> Tag {
        let password = login.password.as_ref().map(Password::expose);
        // Appended only if there is one, so that the other keys match those of older releases.
        let tenant = login.tenant.iter().map(|tenant| Some(tenant.name().as_bytes()));
        let tenant = tenant.chain(login.is_tenant_requested.then_some(None));
        let retired_ms = login.tenant.as_ref().map_or(0, |tenant| (self.context.tenant_retired_ms)(tenant));
        self.context.tag(fields.into_iter().chain([password]).chain(tenant)) ^ Tag::from(retired_ms)
    }

    /// Calls `judge` with a cached verdict, or with that of `request`, which returns `None` if it has failed. A request
    /// counts towards the concurrency limit until it drops its permit.
    pub fn judge<F>(
        self: &Arc<Self>,
        tag: Tag,
        history: FailureHistory,
        judge: Judge,
        request: impl FnOnce(RunPermit) -> F + Send + 'static,
    ) where
        F: Future<Output = Option<Verdict>> + Send + 'static,
    {
        match self.look_up(tag, history.throttled || history.crowd >= CROWD_MAX, judge) {
            Lookup::Known(verdict, judge) => judge(verdict),
            Lookup::Joined => {}
            Lookup::First(place) => {
                let mut flight = PendingRequest { dispatcher: self.clone(), tag, verdict: None };
                env::spawn_on(&self.runtime, async move { flight.run(place, request).await });
            }
        }
    }

    /// Left to the caller, because one login may take several requests.
    pub fn count_request(&self) {
        increment(&self.counters.requests);
    }

    pub fn counts(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts {
            requests: read(&self.counters.requests),
            failures: read(&self.counters.failures),
            cached: read(&self.counters.cached),
            joined: read(&self.counters.joined),
            busy: read(&self.counters.busy),
        }
    }

    /// Whether no login waits.
    #[cfg(test)]
    pub fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.flights.is_empty() && state.joined == 0
    }

    /// `throttled`: only logins that this node has seen before are answered.
    fn look_up(&self, tag: Tag, throttled: bool, judge: Judge) -> Lookup {
        let (now, now_ms) = (env::now(), env::wall_ms());
        let mut state = self.state.lock();
        let is_for_removed_tenant = |verdict: &Verdict, cache: &Cache| {
            let Verdict::Allow(principal) = verdict else { return false };
            let Some(tenant) = &principal.tenant else { return false };
            let age_ms = cache.allows.max_age(tag, now).unwrap_or_default().as_millis() as u64;
            now_ms.saturating_sub(age_ms) < (self.context.tenant_retired_ms)(tenant)
        };
        if let Some(verdict) = state.cache.get(tag, now, now_ms, throttled)
            && !is_for_removed_tenant(&verdict, &state.cache)
        {
            increment(&self.counters.cached);
            return Lookup::Known(verdict, judge);
        }
        if throttled {
            return Lookup::Known(Verdict::Deny(TOO_MANY), judge);
        }
        let room = state.joined < self.limits.queue_max;
        if let Some(waiting) = state.flights.get_mut(&tag) {
            if room {
                waiting.push(judge);
                state.joined += 1;
                increment(&self.counters.joined);
                return Lookup::Joined;
            }
        } else if let Some(place) = self.gate.try_enqueue() {
            state.flights.insert(tag, vec![judge]);
            return Lookup::First(place);
        }
        increment(&self.counters.busy);
        Lookup::Known(Verdict::Deny(BUSY), judge)
    }
}

/// A reload may drop a large cache on an event loop or on the consensus runtime.
impl Drop for Dispatcher {
    fn drop(&mut self) {
        let cache = std::mem::replace(&mut self.state.get_mut().cache, Cache::new("", self.limits.cache));
        env::spawn_on(&self.runtime, env::blocking(move || drop(cache)));
    }
}

impl SharedCache for Dispatcher {
    fn id(&self) -> u128 {
        self.context.id()
    }

    fn is_shared(&self) -> bool {
        self.context.is_shared
    }

    fn export(&self, cursor: CacheCursor, received_at: Instant) -> (Vec<u8>, CacheCursor) {
        self.state.lock().cache.allows.export(cursor, received_at)
    }

    fn import(&self, page: &[u8], sent_at: Instant) {
        let now = env::now();
        for entry in allows::decode(page, sent_at, self.limits.cache.allow_ttl, self.context.not_before) {
            // Locked per entry, because event loops wait for this lock.
            self.state.lock().cache.import(entry, now);
        }
    }

    fn maintain(&self, max_bytes: usize) {
        self.state.lock().cache.allows.maintain(max_bytes, env::now());
    }

    fn stats(&self) -> CacheStats {
        self.state.lock().cache.stats()
    }
}

/// A request in progress. When it is dropped, all logins that wait for it are answered, so that none waits for a lost
/// one.
struct PendingRequest {
    dispatcher: Arc<Dispatcher>,
    tag: Tag,
    verdict: Option<Verdict>,
}

impl PendingRequest {
    async fn run<F>(&mut self, place: QueuePlace, request: impl FnOnce(RunPermit) -> F)
    where
        F: Future<Output = Option<Verdict>>,
    {
        let Dispatcher { limits, counters, state, context, .. } = &*self.dispatcher;
        let asked_ms = env::wall_ms();
        self.verdict = match place.acquire(limits.queue_timeout).await {
            Some(permit) => request(permit).await,
            None => Some(Verdict::Deny(BUSY)),
        };
        match &self.verdict {
            None => increment(&counters.failures),
            Some(Verdict::Deny(failure)) if !failure.is_verdict() => increment(&counters.busy),
            // The backend may still list a removed tenant's devices, which must not enter its successor from the cache.
            Some(Verdict::Allow(principal))
                if principal
                    .tenant
                    .as_ref()
                    .is_some_and(|tenant| asked_ms < (context.tenant_retired_ms)(tenant)) => {}
            Some(verdict) => {
                state.lock().cache.put(self.tag, verdict.clone(), env::now());
                if matches!(verdict, Verdict::Allow(_)) {
                    context.notify_peers();
                }
            }
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        let judges = {
            let mut state = self.dispatcher.state.lock();
            let judges = state.flights.remove(&self.tag).unwrap_or_default();
            state.joined -= judges.len().saturating_sub(1);
            judges
        };
        let verdict = self.verdict.take().unwrap_or(Verdict::Deny(self.dispatcher.unavailable));
        for judge in judges {
            judge(verdict.clone());
        }
    }
}
