//! Decides who may use the API: anyone who can open the node's socket; callers with a key or a token of the OpenID
//! provider, as far as their role allows; programs on this machine, until there is something to protect. Web
//! pages are refused, but for those of the cluster's members.

pub(crate) mod keyless;
mod sso;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::mqtt::Tenant;
use auth::{Guess, LoginFailures, Role};
use auth_backends::jwt::oidc::Oidc;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use broker::audit::{Actor, Refusals};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use server::Node;
use util::env;

pub use self::keyless::Mode;
use super::ErrorKind;
use super::caller::{Admission, Caller, Credentials, Via};
use super::error::ApiError;
use super::fence::{self, Consistency};
use super::members::member_of;
use super::token::{StaticToken, TOKEN_NAME};
use super::{floor, loading, mqtt, origin, page, review, routes};

const METRICS: &str = "/metrics";
const API: &str = "/api/v1/";
/// Tells callers who they are, also unauthenticated ones.
const ME: &str = "/api/v1/me";
const KEY_REQUIRED: &str = "an API key is required: send `Authorization: Bearer KEY`, or use --api-token-file or \
     ROOKERY_API_TOKEN with the CLI. To create one, run `rookery apikey add NAME --role admin` on a node's machine, as \
     root or the node's user; there, --api unix:PATH (the path of api.socket) needs no key";
const WRONG_KEY: &str = "the API key is invalid, expired or revoked";
/// How long a node that has just started may take to apply what was committed while it was down.
const CATCH_UP: Duration = Duration::from_secs(3);
/// The same for reads without a key. Those that diagnose a node without a quorum wait this long every time.
const BRIEF_CATCH_UP: Duration = Duration::from_secs(1);
/// How often to check whether it has.
const CATCH_UP_POLL: Duration = Duration::from_millis(10);

/// Host names, besides IP addresses and `localhost`, that local programs may use for this node without a key. This
/// stops DNS rebinding: a web page whose own name resolves to this node's address sends that name as `Host`.
#[derive(Clone, Debug, Default)]
pub struct Hosts(pub Vec<String>);

impl Hosts {
    /// `host` is the value of a `Host` header, perhaps with a port.
    pub(super) fn allows(&self, host: &str) -> bool {
        if host.parse::<SocketAddr>().is_ok() {
            return true;
        }
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        if bare.parse::<IpAddr>().is_ok() {
            return true;
        }
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.parse::<u16>().is_ok() => name,
            Some(_) => return false,
            None => host,
        };
        name.eq_ignore_ascii_case("localhost") || self.0.iter().any(|h| h.eq_ignore_ascii_case(name))
    }
}

/// Settings for who may use the API.
#[derive(Clone, Debug, Default)]
pub struct Access {
    pub hosts: Hosts,
    pub token: Option<Arc<StaticToken>>,
    /// Single sign-on, if it is configured.
    pub oidc: Option<Arc<Oidc>>,
    /// Grants all metrics, and nothing else.
    pub metrics_token: Option<Arc<StaticToken>>,
    pub mode: Mode,
}

pub(super) struct Guard {
    access: Access,
    node: Arc<Node>,
    guesses: Mutex<LoginFailures>,
    refusals: Refusals,
}

/// Passes a request on with its [`Caller`], or refuses it.
pub(super) async fn guard(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    // Browsers do not reach the socket.
    let over_tcp = !matches!(parts.extensions.get(), Some(Via::Socket { .. }));
    let page = match over_tcp.then(|| origin::other_member(&guard.node, &parts)).transpose() {
        Ok(page) => page.flatten(),
        Err(refusal) => {
            guard.note_cross_origin(&parts, &refusal);
            return refusal.into_response();
        }
    };
    let mut response = if page.is_some() && origin::is_preflight(&parts) {
        origin::preflight()
    } else {
        guard.handle(parts, body, next).await.unwrap_or_else(IntoResponse::into_response)
    };
    if let Some(page) = page {
        origin::allow(&mut response, page);
    }
    response
}

/// Runs an admitted request once the node's state can serve it.
async fn serve(node: &Node, parts: Parts, body: Body, next: Next) -> Response {
    let route = parts.uri.path().strip_prefix(API).map(str::to_owned);
    let Some((member, route)) = node.member().zip(route) else {
        return next.run(Request::from_parts(parts, body)).await;
    };
    if let Err(refusal) = floor::check(&member, &parts).await {
        return refusal.into_response();
    }
    loading::run(&member, &route, Request::from_parts(parts, body), next).await
}

/// Fails the body of a caller whose credential is revoked before its end. The caller decides how long that takes, and some
/// changes, such as a join token, do not pass through `apply`. `refusal` is then set: extractors would answer 400.
fn recheck_after(body: Body, node: &Arc<Node>, caller: &Caller, refusal: &Arc<OnceLock<ApiError>>) -> Body {
    let is_open = matches!(caller.admission, Admission::Open(_));
    if body.is_end_stream() || !(is_open || caller.admission.is_revocable()) {
        return body;
    }
    let (node, caller, refusal) = (node.clone(), caller.clone(), refusal.clone());
    let recheck = stream::once(async move {
        // Before the first cluster exists, there is no lease.
        let error = if !is_open && !fence::wait_for_lease(&node).await {
            ApiError::new(
                ErrorKind::Unavailable,
                "this node lost its lease during the request; retry on another node",
            )
        } else if !is_still_admitted(&node, &caller) {
            revoked_meanwhile(&caller)
        } else {
            return Ok(Bytes::new());
        };
        Err(axum::Error::new(refusal.get_or_init(|| error).clone()))
    });
    Body::from_stream(body.into_data_stream().chain(recheck))
}

/// The error for a caller that is no longer [admitted](is_still_admitted).
pub(super) fn revoked_meanwhile(caller: &Caller) -> ApiError {
    let what = match caller.admission {
        Admission::Identity(_) => "the token expired or its tenant was removed during the request",
        Admission::Open(_) => KEY_REQUIRED,
        _ => "the API key was revoked during the request",
    };
    ApiError::new(ErrorKind::Unauthenticated, what)
}

pub(super) fn text(headers: &HeaderMap, name: header::HeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

pub(super) fn forbidden(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorKind::Unauthorized, message)
}

/// Whether a caller whose request takes long would still be admitted.
pub(super) fn is_still_admitted(node: &Node, caller: &Caller) -> bool {
    match &caller.admission {
        Admission::Unauthenticated | Admission::Scraper => false,
        Admission::Socket => true,
        Admission::Token { token, secret } => token.is(secret),
        Admission::Open(mode) => mode.is_open(node),
        Admission::Identity(identity) => {
            let is_current = |tenant: &Tenant| {
                node.member().is_some_and(|member| {
                    member.broker.state().settings().has_tenant_since(tenant.name(), identity.issued_at_ms)
                })
            };
            env::wall_ms() < identity.expires_at_ms && identity.tenant.as_ref().is_none_or(is_current)
        }
        Admission::Key { secret, .. } => node.member().is_some_and(|member| {
            let now_ms = member.broker.node.credential_clock_ms();
            let state = member.broker.state();
            state.settings().find_api_key(secret).is_some_and(|(_, key)| !key.is_over(now_ms))
        }),
    }
}

impl Guard {
    pub fn new(access: Access, node: Arc<Node>) -> Self {
        Self { access, node, guesses: Mutex::default(), refusals: Refusals::default() }
    }

    /// Brings the state up to date first, because the caller's key is part of it.
    async fn handle(&self, mut parts: Parts, body: Body, next: Next) -> Result<Response, ApiError> {
        if parts.uri.path() == mqtt::PATH {
            mqtt::adopt_watch_token(&mut parts.headers);
        }
        if Self::needed(&parts).is_some_and(|needed| needed != Role::Viewer) {
            self.wait_for_keys().await?;
        }
        let route = routes::of_request(&parts);
        let key = Credentials::of(&parts.headers).and_then(|credentials| self.find_key(&credentials));
        let has_api_key = matches!(key, Some(Admission::Key { .. }));
        let consistency = match route {
            Some(route) => Consistency::establish(&self.node, route, has_api_key).await?,
            None => Consistency::Unchecked,
        };
        let mut response = match (self.admit(&parts).await, route) {
            // The key may be newer than this node's state, and clients discard one that gets 401.
            (Err(refusal), Some(route))
                if refusal.kind == ErrorKind::Unauthenticated
                    && consistency == Consistency::MaybeStale
                    && Credentials::of(&parts.headers).is_some() =>
            {
                fence::refusal(&self.node, route).into_response()
            }
            (Err(refusal), _) => refusal.into_response(),
            // The node has opened its data meanwhile.
            (Ok(_), Some(route))
                if consistency == Consistency::Unchecked
                    && fence::needs_lease(route)
                    && self.node.member().is_some() =>
            {
                fence::refusal(&self.node, route).into_response()
            }
            (Ok(caller), _) => {
                let credential = caller.admission.credential(&self.node);
                let late_refusal = Arc::new(OnceLock::new());
                let body = recheck_after(body, &self.node, &caller, &late_refusal);
                parts.extensions.insert(caller);
                let response =
                    broker::with_credential(credential, serve(&self.node, parts, body, next)).await;
                late_refusal.get().map_or(response, |refusal| refusal.clone().into_response())
            }
        };
        consistency.mark(&mut response);
        Ok(response)
    }

    async fn admit(&self, request: &Parts) -> Result<Caller, ApiError> {
        let actor = |name: &str, from| Actor::new(self.node.events(), name, from);
        let from = match request.extensions.get::<Via>() {
            Some(Via::Socket { uid }) => {
                let name = actor(&format!("socket, user id {uid}"), None);
                return Ok(Caller { name, is_local: true, admission: Admission::Socket });
            }
            Some(Via::Tcp(from)) => *from,
            None => return Err(ApiError::new(ErrorKind::Internal, "the request has no source address")),
        };
        let headers = &request.headers;
        // Behind a proxy on this machine everyone would look local.
        let proxied = headers.contains_key(header::FORWARDED) || headers.contains_key("x-forwarded-for");
        let is_local = !proxied && from.ip().to_canonical().is_loopback();
        let anonymous =
            Caller { name: actor("api", Some(from)), is_local, admission: Admission::Unauthenticated };
        if request.uri.path() == mqtt::PATH {
            mqtt::check_origin(&self.node, &self.access.hosts, is_local, headers).inspect_err(|why| {
                self.refusals.note_request(self.node.events(), from.ip(), None, mqtt::PATH, &why.message);
            })?;
        }
        let matched = request.extensions.get::<MatchedPath>().map(MatchedPath::as_str);
        let asks_who = matched == Some(ME);
        let is_scrape = matched == Some(METRICS);
        let needed = match Self::needed(request) {
            Some(needed) => needed,
            None if asks_who || is_scrape => Role::Viewer,
            None => return Ok(anonymous),
        };
        let Some(credentials) = Credentials::of(headers) else {
            if asks_who || is_scrape {
                return Ok(self.admit_anonymous(headers, anonymous.clone()).unwrap_or(anonymous));
            }
            if is_local && self.access.mode == Mode::Production && !keyless::is_protected(&self.node) {
                self.catch_up(BRIEF_CATCH_UP).await;
            }
            return self.admit_anonymous(headers, anonymous);
        };
        if is_scrape && self.access.metrics_token.as_ref().is_some_and(|token| token.is(&credentials.secret))
        {
            return Ok(Caller { admission: Admission::Scraper, ..anonymous });
        }
        let path = request.uri.path();
        let admission = match self.find_key(&credentials) {
            None => self.verify_token(request, from.ip()).await?,
            key => key,
        };
        let Some(admission) = admission else {
            // A standby or a node that is loading its data cannot verify a key, and must be monitored all the same.
            if is_scrape && self.node.member().is_none() {
                return Ok(anonymous);
            }
            self.refusals.note_request(
                self.node.events(),
                from.ip(),
                credentials.name.as_deref(),
                path,
                WRONG_KEY,
            );
            tokio::time::sleep(self.failed(from.ip())).await;
            return Err(ApiError::new(ErrorKind::Unauthenticated, WRONG_KEY));
        };
        let (name, holder) = (admission.key().or(admission.user()).unwrap_or_default(), admission.holder());
        let route = routes::of_request(request);
        let suffices =
            |role: Role| role.includes(needed) || route.is_some_and(|route| review::admits(role, route));
        // A key never gets less than no key.
        if is_scrape && (admission.tenant().is_some() || !admission.role().is_some_and(suffices)) {
            return Ok(anonymous);
        }
        if let Some(role) = admission.role().filter(|role| !asks_who && !suffices(*role)) {
            let message = format!("the role {needed} is required, but the {holder} has the role {role}");
            self.refusals.note_request(self.node.events(), from.ip(), Some(name), path, &message);
            return Err(forbidden(message));
        }
        Ok(Caller { name: actor(&holder, Some(from)), is_local, admission })
    }

    fn note_cross_origin(&self, request: &Parts, refusal: &ApiError) {
        let Some(Via::Tcp(from)) = request.extensions.get() else { return };
        self.refusals.note_request(self.node.events(), from.ip(), None, request.uri.path(), &refusal.message);
        if let Some(context) = self.node.mqtt().context() {
            context.counters.increment(net::Metric::OriginsRefused);
        }
    }

    /// Counts a wrong key from this address. Returns how long to delay the answer.
    fn failed(&self, from: IpAddr) -> Duration {
        let mut guesses = self.guesses.lock();
        guesses.set_patience((&self.node.config().auth).into());
        let (delay_ms, _) = guesses.failed(from, Guess::default(), env::boot_ms());
        Duration::from_millis(delay_ms)
    }

    /// The role that a request needs; `None`: it needs no key.
    fn needed(request: &Parts) -> Option<Role> {
        match request.extensions.get::<MatchedPath>().map(MatchedPath::as_str) {
            // Without a key, the handler omits names.
            Some(METRICS) => None,
            Some(page::ROOT) if page::is_wanted(&request.headers) => None,
            Some(mqtt::PATH) if mqtt::watch_token(&request.headers).is_some() => Some(Role::Admin),
            // Its clients log in by MQTT.
            Some(page::FILES | mqtt::PATH) => None,
            // A program gets the same answer as on any path that does not exist.
            Some(page::ROOT) => Some(Role::Viewer),
            Some(path) => routes::needed(&request.method, path),
            // Only callers with a key learn that a path does not exist.
            None => Some(Role::Viewer),
        }
    }

    /// Admits a caller without a key. Programs on this machine may do everything until there is something to protect.
    fn admit_anonymous(&self, headers: &HeaderMap, caller: Caller) -> Result<Caller, ApiError> {
        let is_closed = self.access.token.is_some() || self.access.oidc.is_some();
        if !caller.is_local || is_closed || !self.access.mode.is_open(&self.node) {
            return Err(ApiError::new(ErrorKind::Unauthenticated, KEY_REQUIRED));
        }
        let host = text(headers, header::HOST).unwrap_or_default();
        if !self.access.hosts.allows(host) {
            return Err(forbidden(format!("the host name {host:?} is not allowed")));
        }
        Ok(Caller { admission: Admission::Open(self.access.mode), ..caller })
    }

    /// `None`: there is no such key, or it has expired.
    fn find_key(&self, Credentials { name, secret }: &Credentials) -> Option<Admission> {
        let is_called = |known: &str| name.as_ref().is_none_or(|name| name == known);
        if let Some(token) =
            self.access.token.as_ref().filter(|token| token.is(secret) && is_called(TOKEN_NAME))
        {
            return Some(Admission::Token { token: token.clone(), secret: secret.clone() });
        }
        let member = self.node.member()?;
        let now_ms = member.broker.node.credential_clock_ms();
        let state = member.broker.state();
        let (name, key) = state.settings().find_api_key(secret)?;
        let is_it = !key.is_over(now_ms) && is_called(name);
        is_it.then(|| Admission::Key {
            name: name.to_string(),
            role: key.role,
            scope: key.scope.clone(),
            tenant: key.tenant.clone(),
            secret: secret.clone(),
        })
    }

    async fn catch_up(&self, timeout: Duration) {
        let caught_up = async {
            while !keyless::is_caught_up(&self.node) {
                tokio::time::sleep(CATCH_UP_POLL).await;
            }
        };
        let _ = tokio::time::timeout(timeout, caught_up).await;
    }

    /// Waits until the node knows which keys exist. Right after its start it may have missed a revocation. Without a
    /// quorum it uses what it knows after [`CATCH_UP`].
    ///
    /// # Errors
    /// The node has not opened its data yet, or has not received the state of the cluster that it has just joined.
    async fn wait_for_keys(&self) -> Result<(), ApiError> {
        let node = &self.node;
        if node.cluster_id().is_none() || node.mqtt().has_started() {
            return Ok(());
        }
        self.catch_up(CATCH_UP).await;
        if member_of(node)?.broker.state().cluster().node(node.id()).is_none() {
            let what = "this node has just joined the cluster and has not replicated its API keys yet";
            return Err(ApiError::new(ErrorKind::Unavailable, what));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
