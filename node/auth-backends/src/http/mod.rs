//! Authenticates clients by the operator's HTTP service.

mod client;
mod exchange;
#[cfg(test)]
mod tests;
mod webhook;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use auth::{
    Authenticator, BadSetting, CacheContext, Count, Failure, Judge, Login, Password, SharedCache,
    TenantField, Verdict, read_secret,
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, Request, header};
use http_body_util::Full;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use zeroize::Zeroizing;

pub(super) use client::{Client, NoAnswer};
pub use client::{Url, UrlError, connector, roots, trusting};
pub use exchange::retry_after;
pub use webhook::{Webhook, WebhookConfig};

use mqtt::ReasonCode;
use util::env::{self, Instant};
use util::rate_limit::RateLimit;

use super::remote::{Bounds, Counts, Dispatcher, FAILURE_LOG_INTERVAL_MS, Limits};
use crate::HttpAuthConfig;

const LOG_TARGET: &str = "rookery_auth::http";
const NAME: &str = "http";
/// Largest file with a header that is read, bytes.
const HEADER_FILE_MAX_BYTES: usize = 16 << 10;
/// The longest pause that a service can ask for by Retry-After.
const REST_MAX: Duration = Duration::from_secs(60);

const UNAVAILABLE: Failure =
    Failure::new(ReasonCode::ServerUnavailable, "the authentication service is unavailable");

/// Asks the service named in `auth.http`.
pub struct HttpCallback {
    shared: Arc<Shared>,
}

struct Shared {
    service: Service,
    dispatcher: Arc<Dispatcher>,
    /// How long a log-in waits for a pause to end.
    patience: Duration,
    /// Until when the service must not be called, by its Retry-After.
    rests_until: Mutex<Option<Instant>>,
    log: RateLimit,
}

/// The service, and how it is called.
struct Service {
    client: Client,
    url: Url,
    header: Option<(HeaderName, HeaderValue)>,
    node: Box<str>,
    tenant_field: Option<TenantField>,
}

impl HttpCallback {
    /// Reads the files that `auth.http` names, and calls nothing yet. `node`: the node's name, which requests
    /// carry. Blocks.
    ///
    /// # Errors
    /// There is no `url`, or a file cannot be used.
    pub fn new(
        config: &HttpAuthConfig,
        node: &str,
        context: &CacheContext,
        runtime: &Handle,
    ) -> Result<Self, BadSetting> {
        let service = Service::new(config, node)?;
        if service.url.is_exposed() {
            tracing::warn!(
                target: LOG_TARGET,
                "auth.http.url is not encrypted: passwords are sent in cleartext"
            );
        }
        let patience = Duration::from_millis(config.timeout_ms.into());
        let limits = Limits {
            concurrency_max: config.concurrency_max as usize,
            queue_max: config.queue_max as usize,
            queue_timeout: patience,
            cache: Bounds::new(config.cache_max, config.cache_ttl_s, config.deny_cache_ttl_s),
        };
        let context = service.cache_context(context, config.share_cache);
        let dispatcher = Dispatcher::new(NAME, limits, UNAVAILABLE, context, runtime);
        let log = RateLimit::new(FAILURE_LOG_INTERVAL_MS);
        Ok(Self {
            shared: Arc::new(Shared { service, dispatcher, patience, rests_until: Mutex::default(), log }),
        })
    }

    /// Checks the configuration as [`HttpCallback::new`] does. Blocks.
    ///
    /// # Errors
    /// As there.
    pub fn check(config: &HttpAuthConfig) -> Result<(), BadSetting> {
        Service::new(config, "").map(|_| ())
    }

    pub fn cache(&self) -> Arc<dyn SharedCache> {
        self.shared.dispatcher.clone()
    }

    fn counts(&self) -> Counts {
        self.shared.dispatcher.counts()
    }
}

impl Authenticator for HttpCallback {
    fn name(&self) -> &'static str {
        NAME
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn metrics(&self) -> Vec<(Count, u64)> {
        let Counts { requests, failures, cached, joined, busy } = self.counts();
        vec![
            (Count::HttpRequests, requests),
            (Count::HttpFailures, failures),
            (Count::HttpCached, cached),
            (Count::HttpJoined, joined),
            (Count::HttpBusy, busy),
        ]
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let Some(body) = exchange::question(login, &self.shared.service.node) else {
            return judge(Verdict::Pass);
        };
        let dispatcher = &self.shared.dispatcher;
        // Every field of the request except the node's name, which `Service::cache_context` covers.
        let address = login.address.map(|address| address.ip().to_canonical().to_string());
        let names =
            [Some(&*login.client_id), login.username.as_deref(), address.as_deref(), login.common_name()];
        let names = names.into_iter().map(|name| name.map(str::as_bytes));
        let tag = dispatcher.tag(login, names);
        let (shared, login) = (self.shared.clone(), login.clone());
        dispatcher.judge(tag, login.failure_history, judge, move |permit| async move {
            let answer = shared.ask(body, &login).await;
            drop(permit);
            if let Err(what) = &answer
                && let Some(more) = shared.log.permit()
            {
                tracing::warn!(
                    target: LOG_TARGET,
                    %what,
                    more,
                    "authentication service request failed; refusing clients"
                );
            }
            answer.ok()
        });
    }
}

impl Shared {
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
        self.dispatcher.count_request();
        let failed = |what: String| Unanswered::Failed(what);
        let request = self.service.request(body).map_err(|error| failed(error.to_string()))?;
        let answer = self.service.client.send(request).await.map_err(|e: NoAnswer| failed(e.to_string()))?;
        let now_ms = env::wall_ms();
        if let Some(rest) = exchange::retry_after(answer.status(), answer.headers(), now_ms) {
            *self.rests_until.lock() = Some(env::now() + rest.min(REST_MAX));
            return Err(Unanswered::Later(format!("status {} with Retry-After", answer.status())));
        }
        let tenant_field = self.service.tenant_field.as_ref();
        exchange::verdict(answer.status(), answer.body(), login, tenant_field, now_ms).map_err(failed)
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
                return Err("backing off as requested by Retry-After".to_owned());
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

impl Service {
    fn new(config: &HttpAuthConfig, node: &str) -> Result<Self, BadSetting> {
        let Some(url) = config.url.clone() else {
            return Err(BadSetting::new("url", "is required: the URL of the authentication service"));
        };
        let timeout = Duration::from_millis(config.timeout_ms.into());
        let client = Client::new(&url, config.ca_file.as_deref(), timeout, exchange::ANSWER_MAX_BYTES)?;
        let header = load_header(config.header_file.as_deref(), config.header.as_ref())?;
        let tenant_field = TenantField::new(config.tenant_field.as_deref(), config.tenant_required);
        Ok(Self { client, url, header, node: node.into(), tenant_field })
    }

    /// The header is part of the service's identity, because it may select a tenant. The service may also decide by the
    /// node's name, unless the operator rules that out with `share_cache`.
    fn cache_context(&self, context: &CacheContext, share_cache: bool) -> CacheContext {
        let url = self.url.uri().to_string();
        let (name, value) =
            self.header.as_ref().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())).unzip();
        let node = (!share_cache).then_some(self.node.as_bytes());
        let tenants = self.tenant_field.iter().flat_map(TenantField::settings);
        let settings = [Some(url.as_bytes()), name, value, node].into_iter().chain(tenants);
        let mut context = context.derive("http 2", settings);
        context.is_shared &= share_cache;
        context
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

/// The header that a section's `header_file` or `header` sets. Blocks.
fn load_header(
    file: Option<&Path>,
    line: Option<&Password>,
) -> Result<Option<(HeaderName, HeaderValue)>, BadSetting> {
    match (file, line) {
        (None, None) => Ok(None),
        (Some(path), None) => {
            let line = read_secret("header_file", path, HEADER_FILE_MAX_BYTES)?;
            let shown = format!("{} must contain", path.display());
            parse_header(&line).map(Some).ok_or_else(|| wrong_header("header_file", &shown))
        }
        (None, Some(line)) => {
            parse_header(line.expose()).map(Some).ok_or_else(|| wrong_header("header", "must be"))
        }
        (Some(_), Some(_)) => Err(BadSetting::new("header", "and header_file are both set")),
    }
}

/// A line such as `Authorization: Bearer …`.
fn parse_header(line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = std::str::from_utf8(line).ok()?.split_once(':')?;
    let mut value = HeaderValue::from_bytes(value.trim().as_bytes()).ok()?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

fn wrong_header(key: &'static str, has_to: &str) -> BadSetting {
    BadSetting::new(key, format!("{has_to} one line such as Authorization: Bearer TOKEN"))
}
