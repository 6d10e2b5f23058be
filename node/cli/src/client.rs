//! A client of a node's HTTP API.

use std::fmt::Write as _;
use std::io;
use std::path::PathBuf;
use std::sync::{Once, OnceLock};
use std::time::Duration;

use api::keys::Me;
use api::{ErrorBody, ErrorKind, Readiness};
use auth::BadSetting;
use axum::body::{Body, BodyDataStream, to_bytes};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderMap, Method, Request, StatusCode, header};
use mqtt::Tenant;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::fs::File;
use tokio::io::AsyncReadExt as _;
use util::open_enum::OpenEnum;

use super::endpoint::{Client, Endpoint};
use super::exit::{Exit, Failure};
use super::local::{self, Candidate};
use super::{out, warnings};

/// Largest response body, bytes.
const MAX_ANSWER_BYTES: usize = 16 * 1024 * 1024;
/// Timeout of a request; a join returns only once the node has caught up.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the default address may take to say whether it requires a key.
const PROBE: Duration = Duration::from_secs(2);
/// Longest pause between two chunks of a download.
const STALL: Duration = Duration::from_secs(60);
/// Chunk size of an upload, bytes.
const PIECE_BYTES: usize = 256 << 10;

/// A client of one node's API.
pub struct Api {
    given: NodeEndpoint,
    /// The node found on this machine if the user named none. `None`: `given` is asked.
    found: OnceLock<Option<NodeEndpoint>>,
    /// The socket of the same node, once its port has turned out to require a key.
    own_socket: OnceLock<NodeEndpoint>,
    /// The socket of a node that this user has no permission to open.
    denied: OnceLock<PathBuf>,
    timeout: Duration,
}

/// The body of a request.
enum Payload {
    Bytes(Bytes),
    Stream(Body),
}

/// A node's address and the HTTP client for it.
struct NodeEndpoint {
    endpoint: Endpoint,
    client: Result<Client, BadSetting>,
}

impl From<Endpoint> for NodeEndpoint {
    fn from(endpoint: Endpoint) -> Self {
        Self { client: endpoint.client(), endpoint }
    }
}

impl Api {
    pub fn new(endpoint: impl Into<Endpoint>) -> Self {
        let given = endpoint.into().into();
        Self {
            given,
            found: OnceLock::new(),
            own_socket: OnceLock::new(),
            denied: OnceLock::new(),
            timeout: TIMEOUT,
        }
    }

    /// Sets the timeout of requests.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    pub fn tenant(&self) -> Option<&Tenant> {
        self.given.endpoint.tenant.as_ref()
    }

    /// A client of the same node, for the settings that all tenants share.
    pub async fn cluster_wide(&self) -> Self {
        Self::new(self.node().await.endpoint.without_tenant())
    }

    /// Adds the tenant to a path.
    fn confined(&self, path: &str) -> String {
        let Some(tenant) = self.tenant() else { return path.to_owned() };
        format!("{path}{}tenant={tenant}", if path.contains('?') { '&' } else { '?' })
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.json(Method::GET, path, Payload::Bytes(Bytes::new())).await
    }

    /// Fails if a GET of `path` does. Ignores the body, which may be large.
    pub async fn ensure_exists(&self, path: &str) -> Result<(), Failure> {
        self.download(path).await.map(drop)
    }

    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, Failure> {
        let body = serde_json::to_vec(body).map_err(|e| Failure::new(Exit::Error, e.to_string()))?;
        self.json(Method::POST, path, Payload::Bytes(body.into())).await
    }

    pub async fn put<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, Failure> {
        let body = serde_json::to_vec(body).map_err(|e| Failure::new(Exit::Error, e.to_string()))?;
        self.json(Method::PUT, path, Payload::Bytes(body.into())).await
    }

    /// As [`Self::put`], with a text as the body.
    pub async fn put_text<T: DeserializeOwned>(&self, path: &str, text: String) -> Result<T, Failure> {
        self.json(Method::PUT, path, Payload::Bytes(text.into())).await
    }

    pub async fn delete<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.json(Method::DELETE, path, Payload::Bytes(Bytes::new())).await
    }

    /// Sends a file as the body of a POST.
    pub async fn upload<T: DeserializeOwned>(&self, path: &str, file: File) -> Result<T, Failure> {
        let pieces = stream::try_unfold(file, |mut file| async move {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES);
            let read = file.read_buf(&mut piece).await?;
            Ok::<_, io::Error>((read > 0).then(|| (piece.freeze(), file)))
        });
        // A stream cannot be sent again after a refusal.
        self.switch_to_socket().await;
        self.json(Method::POST, path, Payload::Stream(Body::from_stream(pieces))).await
    }

    /// The response to a GET as text, without a size limit.
    pub async fn get_text(&self, path: &str) -> Result<String, Failure> {
        let mut download = self.download(path).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = download.next().await? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Streams the response to a GET, which may be large.
    pub async fn download(&self, path: &str) -> Result<Download, Failure> {
        let (way, response) = loop {
            let way = self.node().await;
            let request = way.request(Method::GET, &self.confined(path), Body::empty())?;
            let answer = tokio::time::timeout(self.timeout, way.client()?.request(request)).await;
            let response =
                answer.map_err(|_| self.timed_out(way))?.map_err(|error| way.unreachable(&error))?;
            if !self.should_retry(way, response.status()).await {
                break (way, response);
            }
        };
        let (parts, body) = response.into_parts();
        if !parts.status.is_success() {
            let bytes = to_bytes(body, MAX_ANSWER_BYTES).await.map_err(|error| way.unreachable(&error))?;
            return Err(self.failure(way, path, parts.status, &bytes));
        }
        warn_if_stale(way, path, &parts.headers);
        Ok(Download { body: body.into_data_stream(), from: way.endpoint.address().to_owned() })
    }

    /// Whether the node is ready for clients, or why not.
    pub async fn readiness(&self) -> Result<Readiness, Failure> {
        let way = self.node().await;
        let (status, answer) = self.send(way, Method::GET, "/readyz", Body::empty()).await?;
        serde_json::from_slice(&answer).map_err(|_| way.unexpected_response(status))
    }

    pub async fn is_ready(&self) -> bool {
        self.readiness().await.is_ok_and(|readiness| readiness.ready)
    }

    async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Payload,
    ) -> Result<T, Failure> {
        let (way, status, bytes) = self.call(method, path, body).boxed().await?;
        let document = if status == StatusCode::NO_CONTENT { b"null".as_slice() } else { bytes.as_slice() };
        serde_json::from_slice(document).map_err(|_| way.unexpected_response(status))
    }

    /// Returns a successful response and the node that sent it. Not generic, and boxed by its caller, so that it is
    /// compiled once instead of per response type.
    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Payload,
    ) -> Result<(&NodeEndpoint, StatusCode, Vec<u8>), Failure> {
        let mut way = self.node().await;
        if way.endpoint.stands_in && method != Method::GET && changes_one_node(path) {
            let meant = self.given.endpoint.address();
            let what = format!(
                "cannot reach {meant}, and this command affects a single node: specify it with --api"
            );
            return Err(Failure::new(Exit::Unhealthy, what));
        }
        let path = self.confined(path);
        let (body, again) = match body {
            Payload::Bytes(bytes) => (Body::from(bytes.clone()), Some(bytes)),
            Payload::Stream(body) => (body, None),
        };
        let (mut status, mut bytes) = self.send(way, method.clone(), &path, body).await?;
        if let Some(body) = again
            && self.should_retry(way, status).await
        {
            way = self.node().await;
            (status, bytes) = self.send(way, method, &path, body.into()).await?;
        }
        if status.is_success() {
            return Ok((way, status, bytes));
        }
        Err(self.failure(way, &path, status, &bytes))
    }

    /// The node to ask. If the user named none: the default address, or if that does not answer or requires a key or
    /// TLS, the socket of a node on this machine, if there is one.
    async fn node(&self) -> &NodeEndpoint {
        if let Some(socket) = self.own_socket.get() {
            return socket;
        }
        if !self.given.endpoint.is_default {
            return &self.given;
        }
        if self.found.get().is_none() {
            self.find_local(local::candidates()).await;
        }
        self.found.get().and_then(Option::as_ref).unwrap_or(&self.given)
    }

    /// Whether the port has asked for a key, and the node's socket can be used instead. The command's own previous
    /// request may have closed the API, by adding the first user.
    async fn should_retry(&self, way: &NodeEndpoint, status: StatusCode) -> bool {
        status == StatusCode::UNAUTHORIZED
            && way.endpoint.is_keyless_loopback()
            && self.switch_to_socket().await
    }

    /// Uses the socket that the node names if its port requires a key, and none exists yet. Returns whether it does.
    async fn switch_to_socket(&self) -> bool {
        let port = self.node().await;
        if port.endpoint.is_keyless_loopback()
            && let Some(Me { role: None, socket: Some(named), .. }) = self.me(port).await
        {
            let socket = NodeEndpoint::from(Endpoint::from(format!("unix:{}", named.path)));
            if self.me(&socket).await.is_some_and(|me| me.socket.as_ref() == Some(&named)) {
                let _ = self.own_socket.set(socket);
            }
        }
        self.own_socket.get().is_some()
    }

    async fn me(&self, way: &NodeEndpoint) -> Option<Me> {
        let (_, answer) = self.send(way, Method::GET, "/api/v1/me", Body::empty()).await.ok()?;
        serde_json::from_slice(&answer).ok()
    }

    async fn find_local(&self, candidates: Vec<Candidate>) {
        let local::Found { socket, denied } = local::find(candidates).await;
        if let Some(denied) = denied {
            let _ = self.denied.set(denied);
        }
        // Without a socket, the next request looks again: a node may be about to start.
        let Some(socket) = socket else { return };
        let asked = self.given.endpoint.address();
        let found = match tokio::time::timeout(PROBE, self.given.is_closed()).await {
            Ok(Ok(true)) => Some(Endpoint::from(socket).into()),
            Ok(Err(_)) => {
                out::say(&format!("cannot reach {asked}: falling back to {}", socket.path.display()));
                Some(Endpoint::from(socket).into())
            }
            // It answers without a key, or is slow: asking another node would not help.
            Ok(Ok(false)) | Err(_) => None,
        };
        let _ = self.found.set(found);
    }

    /// Turns an error response into a failure.
    fn failure(&self, way: &NodeEndpoint, path: &str, status: StatusCode, answer: &[u8]) -> Failure {
        let Ok(ErrorBody { error }) = serde_json::from_slice(answer) else {
            return way.unexpected_response(status);
        };
        let mut message = error.message;
        if lacks_route(path, &message) {
            // Not a usage error: the command succeeds after the upgrade, and the Helm job retries it until then.
            let what =
                "the node runs a version that does not support this command: upgrade all members first";
            return Failure::new(Exit::Error, what);
        }
        if let (OpenEnum::Known(ErrorKind::Unauthenticated), Some(denied)) = (&error.code, self.denied.get())
        {
            let _ =
                write!(message, "\nonly root and the node's user may open {}: try sudo", denied.display());
        }
        let exit = match error.code {
            OpenEnum::Known(kind) => kind.into(),
            OpenEnum::Unknown(_) => Exit::Error,
        };
        Failure { place: error.field.zip(error.at), ..Failure::new(exit, message) }
    }

    fn timed_out(&self, way: &NodeEndpoint) -> Failure {
        let address = way.endpoint.address();
        let message = format!("request to {address} timed out after {} s", self.timeout.as_secs());
        Failure::new(Exit::Timeout, message)
    }

    async fn send(
        &self,
        way: &NodeEndpoint,
        method: Method,
        path: &str,
        body: Body,
    ) -> Result<(StatusCode, Vec<u8>), Failure> {
        let (client, request) = (way.client()?, way.request(method, path, body)?);
        let exchange = async {
            let response = client.request(request).await.map_err(|error| way.unreachable(&error))?;
            warn_if_stale(way, path, response.headers());
            let headers = response.headers().get_all(api::WARNING_HEADER);
            headers.iter().filter_map(|text| text.to_str().ok()).for_each(warnings::warn);
            let status = response.status();
            let body = to_bytes(response.into_body(), MAX_ANSWER_BYTES)
                .await
                .map_err(|error| way.unreachable(&error))?;
            Ok((status, body.to_vec()))
        };
        match tokio::time::timeout(self.timeout, exchange).await {
            Ok(result) => result,
            Err(_) => Err(self.timed_out(way)),
        }
    }
}

/// Warns once. The status of the cluster says so itself, and commands poll it while a node starts.
fn warn_if_stale(node: &NodeEndpoint, path: &str, headers: &HeaderMap) {
    static WARNED: Once = Once::new();
    let is_status = path.starts_with("/api/v1/cluster") || path.starts_with("/api/v1/me");
    if headers.contains_key(api::STALE_HEADER) && !is_status {
        let address = node.endpoint.address();
        WARNED.call_once(|| {
            out::say(&format!("warning: {address} has no lease from a quorum, so its answer may be stale"));
        });
    }
}

impl NodeEndpoint {
    /// Whether a node is listening, but requires a key or TLS.
    async fn is_closed(&self) -> Result<bool, Failure> {
        let request = self.request(Method::GET, "/api/v1/cluster", Body::empty())?;
        match self.client()?.request(request).await {
            Ok(response) => Ok(response.status() == StatusCode::UNAUTHORIZED),
            Err(error) if error.is_connect() => Err(self.unreachable(&error)),
            // A TLS listener answers plain HTTP with an alert or a reset.
            Err(_) => Ok(true),
        }
    }

    fn client(&self) -> Result<&Client, Failure> {
        let usage = |error: &BadSetting| Failure::new(Exit::Usage, format!("--api-ca-file: {}", error.what));
        self.client.as_ref().map_err(usage)
    }

    fn request(&self, method: Method, path: &str, body: Body) -> Result<Request<Body>, Failure> {
        let request = Request::builder().method(method).header(header::CONTENT_TYPE, "application/json");
        self.endpoint.request(request, path, body)
    }

    fn unexpected_response(&self, status: StatusCode) -> Failure {
        let message =
            format!("unexpected response from {} ({status}): is it a Rookery node?", self.endpoint.address());
        Failure::new(Exit::Error, message)
    }

    fn unreachable(&self, error: &dyn std::error::Error) -> Failure {
        let mut cause = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let (address, cause) = (self.endpoint.address(), util::tls_error::explain(cause));
        if cause.contains("invalid HTTP version") {
            let socket =
                if self.endpoint.is_default { ", or use sudo to reach the node's socket" } else { "" };
            let message = format!(
                "{address} does not serve plain HTTP; if its API uses TLS, pass --api https://HOST:PORT{socket}"
            );
            return Failure::new(Exit::Unhealthy, message);
        }
        let hint = if cause.contains("UnknownIssuer") || cause.contains("BadSignature") {
            "; pass its CA certificate with --api-ca-file"
        } else {
            ""
        };
        Failure::new(Exit::Unhealthy, format!("cannot reach the node at {address}: {cause}{hint}"))
    }
}

/// Whether a request changes the asked node instead of the whole cluster.
fn changes_one_node(path: &str) -> bool {
    let route = path.strip_prefix("/api/v1").unwrap_or(path);
    ["/cluster/leave", "/nodes/@self/", "/config/", "/log"].iter().any(|prefix| route.starts_with(prefix))
}

/// A response body that is still being received.
pub struct Download {
    body: BodyDataStream,
    from: String,
}

impl Download {
    /// The next chunk; `None` at the end.
    ///
    /// # Errors
    /// The connection broke, or nothing came for a minute.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        match tokio::time::timeout(STALL, self.body.next()).await {
            Ok(piece) => piece.transpose().map_err(|error| {
                let message = format!("incomplete response from {}: {error}", self.from);
                Failure::new(Exit::Unhealthy, message)
            }),
            Err(_) => {
                let message = format!("{} sent nothing for {} s", self.from, STALL.as_secs());
                Err(Failure::new(Exit::Timeout, message))
            }
        }
    }
}

/// Whether an error's `message` means that the node is older than this program. A path with an empty name has no route either.
fn lacks_route(path: &str, message: &str) -> bool {
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    matches!(message, "no such endpoint" | "method not allowed for this endpoint")
        && !path.split('/').skip(1).any(str::is_empty)
}

/// Percent-encodes `text` for a path segment or a query value.
pub fn escape(text: &str) -> String {
    use std::fmt::Write as _;
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(byte.into());
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_client_id_fits_a_path() {
        assert_eq!(escape("a/b c?ü%"), "a%2Fb%20c%3F%C3%BC%25");
    }

    #[test]
    fn a_name_in_a_path_is_not_mistaken_for_a_route() {
        assert!(
            ["/api/v1/log", "/api/v1/config/reload", "/api/v1/nodes/@self/drain"]
                .into_iter()
                .all(changes_one_node)
        );
        assert!(!["/api/v1/streams/logs", "/api/v1/queues/config/jobs"].into_iter().any(changes_one_node));
    }

    #[tokio::test]
    async fn an_unreachable_node_is_told_apart_from_an_invalid_address() {
        let exit = |address: &'static str| async move {
            Api::new(address.to_owned()).get::<()>("/livez").await.expect_err("fails").exit
        };
        // The port of a closed listener: nobody listens there.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        drop(listener);
        let failure = Api::new(address).get::<()>("/livez").await.expect_err("fails");
        assert_eq!(failure.exit, Exit::Unhealthy, "{failure}");
        assert_eq!(exit("not an address").await, Exit::Usage);
        assert_eq!(exit("unix:/nonexistent/api.sock").await, Exit::Unhealthy);
    }

    #[test]
    fn only_a_missing_route_asks_for_an_upgrade() {
        assert!(lacks_route("/api/v1/novelties?filter=a//b", "no such endpoint"));
        assert!(!lacks_route("/api/v1/users/ann", "no such user"));
        assert!(!lacks_route("/api/v1/users/", "no such endpoint"));
        assert!(!lacks_route("/api/v1/users//quotas", "no such endpoint"));
    }
}
