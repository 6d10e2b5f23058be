//! Authenticates clients by the operator's HTTP service. Its answers are cached, and equal log-ins at the
//! same time share one request.

mod cache;
mod client;
mod exchange;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::{hmac, rand};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Request, header};
use http_body_util::Full;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use zeroize::Zeroizing;

pub(super) use client::{Client, NoAnswer};
pub use client::{Url, UrlError, connector, roots, trusting};
pub use exchange::retry_after;

use mqtt::ReasonCode;
use util::env::{self, Instant};
use util::rate_limit::RateLimit;

use super::concurrency_limit::{ConcurrencyLimit, QueuePlace};
use super::guesses::{FailureHistory, TOO_MANY};
use super::setting::{BadSetting, read_secret};
use super::{Authenticator, Count, Failure, Judge, Login, Verdict};
use crate::HttpAuthConfig;
use cache::{Bounds, Cache, Tag};

const NAME: &str = "http";
/// Largest file with a header that is read, bytes.
const HEADER_FILE_MAX_BYTES: usize = 16 << 10;
/// From this [`FailureHistory::crowd`] on, the service is not asked about log-ins from the address.
const CROWD_MAX: u32 = 10;
/// The longest pause that a service can ask for by Retry-After.
const REST_MAX: Duration = Duration::from_secs(60);
/// A failing service is reported once in this time.
const FAILURE_LOG_INTERVAL_MS: u64 = 10_000;

const UNAVAILABLE: Failure =
    Failure::new(ReasonCode::ServerUnavailable, "the authentication service does not answer");
const BUSY: Failure = Failure::new(ReasonCode::ServerBusy, "too many clients are being authenticated");

/// Asks the service named in `auth.http`.
pub struct HttpCallback {
    shared: Arc<Shared>,
    runtime: Handle,
}

/// Counts of requests and log-ins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HttpCounts {
    /// Requests that were sent.
    pub requests: u64,
    /// Requests without a valid answer.
    pub failures: u64,
    /// Log-ins that were answered from the cache.
    pub cached: u64,
    /// Log-ins that shared the request of another one.
    pub joined: u64,
    /// Log-ins turned away because too many waited.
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

struct Shared {
    service: Service,
    gate: ConcurrencyLimit,
    /// How long a log-in waits for its turn.
    patience: Duration,
    /// Known to this process alone, so that cached hashes reveal no passwords.
    key: hmac::Key,
    state: Mutex<State>,
    /// Until when the service must not be called, by its Retry-After.
    rests_until: Mutex<Option<Instant>>,
    joined_max: usize,
    counters: Counters,
    log: RateLimit,
}

/// The service, and how it is called.
struct Service {
    client: Client,
    url: Url,
    header: Option<(HeaderName, HeaderValue)>,
    node: Box<str>,
}

struct State {
    cache: Cache,
    /// Requests in progress, with the log-ins that wait for them.
    flights: HashMap<Tag, Vec<Judge>>,
    /// Log-ins that wait for the request of another one.
    joined: usize,
}

impl HttpCallback {
    /// Reads the files that `auth.http` names, and calls nothing yet. `node`: the node's name, which requests
    /// carry. Blocks.
    ///
    /// # Errors
    /// There is no `url`, or a file cannot be used.
    pub fn new(config: &HttpAuthConfig, node: &str, runtime: &Handle) -> Result<Self, BadSetting> {
        let service = Service::new(config, node)?;
        if service.url.is_exposed() {
            tracing::warn!("auth.http.url is not encrypted: others on the network can read passwords");
        }
        let mut secret = [0; 32];
        rand::fill(&mut secret)
            .map_err(|_| BadSetting::new("url", "cannot be used: the system gives no random numbers"))?;
        let bounds = Bounds {
            max: config.cache_max as usize,
            allow_ttl: Duration::from_secs(config.cache_ttl_s.into()),
            other_ttl: Duration::from_secs(config.deny_cache_ttl_s.into()),
        };
        let queue_max = config.queue_max as usize;
        let shared = Shared {
            service,
            gate: ConcurrencyLimit::new(config.concurrency_max as usize, queue_max),
            patience: Duration::from_millis(config.timeout_ms.into()),
            key: hmac::Key::new(hmac::HMAC_SHA256, &secret),
            state: Mutex::new(State { cache: Cache::new(bounds), flights: HashMap::new(), joined: 0 }),
            rests_until: Mutex::default(),
            joined_max: queue_max,
            counters: Counters::default(),
            log: RateLimit::new(FAILURE_LOG_INTERVAL_MS),
        };
        Ok(Self { shared: Arc::new(shared), runtime: runtime.clone() })
    }

    /// Checks the configuration as [`HttpCallback::new`] does. Blocks.
    ///
    /// # Errors
    /// As there.
    pub fn check(config: &HttpAuthConfig) -> Result<(), BadSetting> {
        Service::new(config, "").map(|_| ())
    }

    pub fn counts(&self) -> HttpCounts {
        let counters = &self.shared.counters;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        HttpCounts {
            requests: read(&counters.requests),
            failures: read(&counters.failures),
            cached: read(&counters.cached),
            joined: read(&counters.joined),
            busy: read(&counters.busy),
        }
    }
}

impl Authenticator for HttpCallback {
    fn name(&self) -> &'static str {
        NAME
    }

    fn metrics(&self) -> Vec<(Count, u64)> {
        let HttpCounts { requests, failures, cached, joined, busy } = self.counts();
        vec![
            (Count::HttpRequests, requests),
            (Count::HttpFailures, failures),
            (Count::HttpCached, cached),
            (Count::HttpJoined, joined),
            (Count::HttpBusy, busy),
        ]
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let shared = &self.shared;
        let Some(body) = exchange::question(login, &shared.service.node) else {
            return judge(Verdict::Pass);
        };
        let tag = shared.tag(&body);
        let FailureHistory { throttled, crowd, .. } = login.failure_history;
        match shared.look_up(tag, throttled || crowd >= CROWD_MAX, judge) {
            Lookup::Known(verdict, judge) => judge(verdict),
            Lookup::Joined => {}
            Lookup::First(place) => {
                let mut flight = PendingRequest { shared: shared.clone(), tag, verdict: None };
                let login = login.clone();
                self.runtime.spawn(async move { flight.run(body, &login, place).await });
            }
        }
    }
}

/// How a log-in continues.
enum Lookup {
    Known(Verdict, Judge),
    Joined,
    /// The service has to be called.
    First(QueuePlace),
}

impl Shared {
    fn tag(&self, body: &[u8]) -> Tag {
        let mut tag = Tag::default();
        let hash = hmac::sign(&self.key, body);
        tag.copy_from_slice(hash.as_ref());
        tag
    }

    /// `throttled`: only the cache may answer.
    fn look_up(&self, tag: Tag, throttled: bool, judge: Judge) -> Lookup {
        let count = |counter: &AtomicU64| counter.fetch_add(1, Ordering::Relaxed);
        let (now, now_ms) = (env::now(), env::wall_ms());
        let mut state = self.state.lock();
        if let Some(verdict) = state.cache.get(&tag, now, now_ms) {
            count(&self.counters.cached);
            return Lookup::Known(verdict, judge);
        }
        if throttled {
            return Lookup::Known(Verdict::Deny(TOO_MANY), judge);
        }
        let room = state.joined < self.joined_max;
        if let Some(waiting) = state.flights.get_mut(&tag) {
            if room {
                waiting.push(judge);
                state.joined += 1;
                count(&self.counters.joined);
                return Lookup::Joined;
            }
        } else if let Some(place) = self.gate.try_enqueue() {
            state.flights.insert(tag, vec![judge]);
            return Lookup::First(place);
        }
        count(&self.counters.busy);
        Lookup::Known(Verdict::Deny(BUSY), judge)
    }

    /// Calls the service, and once more if it asks for a pause and the log-in can wait that long.
    async fn ask(&self, body: Zeroizing<Vec<u8>>, login: &Login) -> Result<Verdict, String> {
        let deadline = env::now() + self.patience;
        self.wait_for_pause(deadline).await?;
        match self.ask_once(body.clone(), login).await {
            Err(Unanswered::Later(what)) => {
                self.wait_for_pause(deadline).await.map_err(|_| what)?;
                self.ask_once(body, login).await
            }
            answered => answered,
        }
        .map_err(|(Unanswered::Later(what) | Unanswered::Failed(what))| what)
    }

    async fn ask_once(&self, body: Zeroizing<Vec<u8>>, login: &Login) -> Result<Verdict, Unanswered> {
        self.counters.requests.fetch_add(1, Ordering::Relaxed);
        let failed = |what: String| Unanswered::Failed(what);
        let request = self.service.request(body).map_err(|error| failed(error.to_string()))?;
        let answer = self.service.client.send(request).await.map_err(|e: NoAnswer| failed(e.to_string()))?;
        let now_ms = env::wall_ms();
        if let Some(rest) = exchange::retry_after(answer.status(), answer.headers(), now_ms) {
            *self.rests_until.lock() = Some(env::now() + rest.min(REST_MAX));
            return Err(Unanswered::Later(format!("status {}, with a time to retry", answer.status())));
        }
        exchange::verdict(answer.status(), answer.body(), login, now_ms).map_err(failed)
    }

    /// Waits until the service may be called.
    ///
    /// # Errors
    /// That is after the deadline.
    async fn wait_for_pause(&self, deadline: Instant) -> Result<(), String> {
        loop {
            let until = *self.rests_until.lock();
            let Some(until) = until.filter(|until| *until > env::now()) else { return Ok(()) };
            if until > deadline {
                return Err("it asked not to be called for a while".to_owned());
            }
            tokio::time::sleep_until(until).await;
        }
    }
}

/// Why there is no verdict.
enum Unanswered {
    /// The service asks for a pause.
    Later(String),
    Failed(String),
}

/// A request in progress. When it is dropped, all log-ins that wait for it are answered, so that none waits
/// for a lost one.
struct PendingRequest {
    shared: Arc<Shared>,
    tag: Tag,
    verdict: Option<Verdict>,
}

impl PendingRequest {
    async fn run(&mut self, body: Zeroizing<Vec<u8>>, login: &Login, place: QueuePlace) {
        let shared = &self.shared;
        let Some(_inside) = place.acquire(shared.patience).await else {
            shared.counters.busy.fetch_add(1, Ordering::Relaxed);
            self.verdict = Some(Verdict::Deny(BUSY));
            return;
        };
        match shared.ask(body, login).await {
            Ok(verdict) => {
                shared.state.lock().cache.put(self.tag, verdict.clone(), env::now());
                self.verdict = Some(verdict);
            }
            Err(what) => {
                shared.counters.failures.fetch_add(1, Ordering::Relaxed);
                if let Some(more) = shared.log.permit() {
                    tracing::warn!(%what, more, "the authentication service cannot be used; clients are refused");
                }
            }
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        let judges = {
            let mut state = self.shared.state.lock();
            let judges = state.flights.remove(&self.tag).unwrap_or_default();
            state.joined -= judges.len().saturating_sub(1);
            judges
        };
        let verdict = self.verdict.take().unwrap_or(Verdict::Deny(UNAVAILABLE));
        for judge in judges {
            judge(verdict.clone());
        }
    }
}

impl Service {
    fn new(config: &HttpAuthConfig, node: &str) -> Result<Self, BadSetting> {
        let Some(url) = config.url.clone() else {
            return Err(BadSetting::new("url", "is needed: the address of the authentication service"));
        };
        let timeout = Duration::from_millis(config.timeout_ms.into());
        let client = Client::new(&url, config.ca_file.as_deref(), timeout, exchange::ANSWER_MAX_BYTES)?;
        let header = match (&config.header_file, &config.header) {
            (None, None) => None,
            (Some(path), None) => {
                let line = read_secret("header_file", path, HEADER_FILE_MAX_BYTES)?;
                let shown = format!("{} has to hold", path.display());
                Some(parse_header(&line).ok_or_else(|| wrong_header("header_file", &shown))?)
            }
            (None, Some(line)) => {
                Some(parse_header(line.expose()).ok_or_else(|| wrong_header("header", "has to be"))?)
            }
            (Some(_), Some(_)) => return Err(BadSetting::new("header", "and header_file are both set")),
        };
        Ok(Self { client, url, header, node: node.into() })
    }

    fn request(&self, body: Zeroizing<Vec<u8>>) -> Result<Request<Full<Bytes>>, http::Error> {
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(self.url.uri().clone())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .body(Full::new(Bytes::from_owner(body)))?;
        if let Some((name, value)) = &self.header {
            request.headers_mut().insert(name.clone(), value.clone());
        }
        Ok(request)
    }
}

/// A line such as `Authorization: Bearer …`.
fn parse_header(line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = std::str::from_utf8(line).ok()?.split_once(':')?;
    let mut value = HeaderValue::from_str(value.trim()).ok()?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

fn wrong_header(key: &'static str, has_to: &str) -> BadSetting {
    BadSetting::new(key, format!("{has_to} one line such as Authorization: Bearer TOKEN"))
}
