//! One connection to an HTTP service, kept alive. Addresses are guarded, redirects are not followed, and answers and
//! waiting are bounded.

use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use auth_backends::http::retry_after;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio::time::timeout_at;
use tokio_rustls::TlsConnector;
use url::Host;
use util::env::{self, Instant};

use super::{Draft, Service};
use crate::keys::Keys;
use crate::pattern::RenderError;
use crate::{Context, Outage, dial};

/// How much of an answer people are told, characters.
const TOLD_MAX: usize = 200;
/// How much of an answer is redacted before it is cut to [`TOLD_MAX`]. A body may have megabytes.
const REDACTED_MAX_BYTES: usize = 4 << 10;

/// Longest pause that a service can ask for.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

pub struct Answer {
    pub status: StatusCode,
    pub body: Vec<u8>,
    /// False: the rest was too long, or did not come.
    pub is_whole: bool,
    /// Set if the service turns away every request for now, whatever its rows.
    pub outage: Option<Outage>,
    /// The status and the start of the body, redacted; empty for a success.
    pub told: String,
}

/// Why there is no answer.
pub enum Failure {
    /// The row cannot be rendered as a request.
    Row(String),
    /// Nothing was sent: there is no connection, or a secret cannot be used.
    Unavailable(String),
    /// The request got no answer, and its rows may be the cause.
    Request(String),
}

impl Failure {
    pub fn into_text(self) -> String {
        let (Self::Row(why) | Self::Unavailable(why) | Self::Request(why)) = self;
        why
    }
}

/// A connection that is made when it is needed.
pub struct Client {
    service: Arc<Service>,
    context: Arc<Context>,
    /// The names of all secrets that requests have.
    secrets: Vec<String>,
    answer_max_bytes: usize,
    open: Option<Connection>,
}

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    _task: Task,
    /// As they were when it was made.
    keys: Keys,
}

/// Ends with its owner, even while the service does not read.
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

enum Lost {
    TimedOut,
    Broken(String),
}

impl Client {
    /// `secrets`: the names of those that requests have beside those of the service.
    pub fn new<'a>(
        service: &'a Arc<Service>,
        context: &Arc<Context>,
        secrets: impl IntoIterator<Item = &'a str>,
        answer_max_bytes: usize,
    ) -> Self {
        let secrets = service.secrets().chain(secrets).map(str::to_owned).collect();
        Self { service: service.clone(), context: context.clone(), secrets, answer_max_bytes, open: None }
    }

    /// Reads the secrets and completes the TCP and TLS handshakes, without sending a request.
    ///
    /// # Errors
    /// One of these steps fails.
    pub async fn check(&self) -> Result<(), String> {
        self.connect_by(env::now() + self.service.timeout).await.map(drop)
    }

    /// Sends the request that `draft` makes with the secrets of the connection.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn send(
        &mut self,
        draft: impl Fn(&Keys) -> Result<Draft, RenderError> + Send + Sync,
    ) -> Result<Answer, Failure> {
        let deadline = env::now() + self.service.timeout;
        // A request that is given up takes its connection along.
        let mut kept = self.open.take().filter(|open| !open.sender.is_closed());
        loop {
            let is_kept = kept.is_some();
            let mut connection = match kept.take() {
                Some(connection) => connection,
                None => self.connect_by(deadline).await.map_err(Failure::Unavailable)?,
            };
            let request = match draft(&connection.keys) {
                Ok(draft) => self.service.request(draft).map_err(|why| Failure::Request(self.about(why)))?,
                Err(RenderError::Row(why)) => {
                    self.open = Some(connection);
                    return Err(Failure::Row(why));
                }
                Err(error @ RenderError::Secret(_)) => return Err(Failure::Unavailable(self.about(error))),
            };
            match connection.exchange(&self.service, request, deadline, self.answer_max_bytes).await {
                // Services close idle connections at any moment, and passwords change. A new connection helps both.
                Err(Lost::Broken(_)) if is_kept => {}
                Ok(answer) if is_kept && answer.status == StatusCode::UNAUTHORIZED => {}
                Ok(answer) => {
                    // Services also answer an outdated token with 403 or 404. Reconnecting reads the secrets again.
                    let may_be_stale = matches!(answer.status.as_u16(), 401 | 403 | 404 | 407);
                    self.open = (answer.is_whole && !may_be_stale).then_some(connection);
                    return Ok(answer);
                }
                Err(lost) => return Err(Failure::Request(self.describe(lost))),
            }
        }
    }

    /// Prefixes an error with the address of the service.
    pub fn about(&self, error: impl Display) -> String {
        format!("{}: {error}", self.service)
    }

    fn describe(&self, lost: Lost) -> String {
        match lost {
            Lost::TimedOut => {
                self.about(format_args!("no response in {} ms", self.service.timeout.as_millis()))
            }
            Lost::Broken(why) => self.about(why),
        }
    }

    async fn connect_by(&self, deadline: Instant) -> Result<Connection, String> {
        let connected = timeout_at(deadline, self.connect()).await.unwrap_or(Err(Lost::TimedOut));
        connected.map_err(|lost| self.describe(lost))
    }

    async fn connect(&self) -> Result<Connection, Lost> {
        let (service, context, names) = (self.service.clone(), self.context.clone(), self.secrets.clone());
        let read = env::blocking(move || {
            let mut keys = Keys::read(names.iter().map(String::as_str), &context.secrets)?;
            service.conceal_login(&mut keys);
            let tls = service.is_encrypted.then(|| service.tls.load(&context.secrets));
            Ok((keys, tls.transpose()?))
        });
        let (keys, tls) = read.await.map_err(Lost::Broken)?;
        let (host, port) = (&self.service.host, self.service.port);
        let stream = dial(&self.context.reach, &host.to_string(), port).await;
        let stream = stream.map_err(|error| Lost::Broken(error.to_string()))?;
        let Some(tls) = tls else { return start(stream, keys).await };
        let name = match host {
            Host::Domain(name) => {
                let name = ServerName::try_from(name.clone());
                name.map_err(|error| Lost::Broken(format!("invalid TLS server name: {error}")))?
            }
            Host::Ipv4(address) => ServerName::from(std::net::IpAddr::from(*address)),
            Host::Ipv6(address) => ServerName::from(std::net::IpAddr::from(*address)),
        };
        let stream = TlsConnector::from(tls).connect(name, stream).await;
        start(stream.map_err(|error| Lost::Broken(about_tls(&error)))?, keys).await
    }
}

impl Connection {
    async fn exchange(
        &mut self,
        service: &Service,
        request: Request<Full<Bytes>>,
        deadline: Instant,
        max_bytes: usize,
    ) -> Result<Answer, Lost> {
        let response = timeout_at(deadline, self.sender.send_request(request)).await;
        let response = response.map_err(|_| Lost::TimedOut)?;
        let (head, mut incoming) = response.map_err(|error| Lost::Broken(cause(&error)))?.into_parts();
        // The status counts, whatever becomes of the rest.
        let mut body = Vec::new();
        let is_whole = timeout_at(deadline, read(&mut incoming, &mut body, max_bytes)).await == Ok(true);
        let (status, headers) = (head.status, &head.headers);
        if status.is_success() {
            return Ok(Answer { status, body, is_whole, outage: None, told: String::new() });
        }
        let told = told(status, headers, &body, &self.keys);
        let is_outage = matches!(status.as_u16(), 407 | 429)
            || headers.contains_key(header::RETRY_AFTER)
            || (!service.is_encrypted && status == StatusCode::BAD_REQUEST && expects_tls(&body));
        let outage = is_outage.then(|| {
            // `retry_after` reads the header only for 429 and 503, but here it counts with any status.
            let pause = retry_after(StatusCode::TOO_MANY_REQUESTS, headers, env::wall_ms());
            Outage { why: format!("{service}: {told}"), retry_after: pause.map(|pause| pause.min(PAUSE_MAX)) }
        });
        Ok(Answer { status, body, is_whole, outage, told })
    }
}

/// Whether this is the 400 with which nginx, Go or Apache answer plain HTTP on a TLS port.
fn expects_tls(body: &[u8]) -> bool {
    let body = String::from_utf8_lossy(body);
    ["sent to HTTPS port", "to an HTTPS server", "speaking plain HTTP"].iter().any(|text| body.contains(text))
}

async fn start<T>(stream: T, keys: Keys) -> Result<Connection, Lost>
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) =
        handshake(TokioIo::new(stream)).await.map_err(|error| Lost::Broken(cause(&error)))?;
    // The request tells what goes wrong.
    let task = env::spawn(async move { drop(connection.await) }).abort_handle();
    Ok(Connection { sender, _task: Task(task), keys })
}

/// Reads a body of at most `max_bytes`. Returns whether that was all.
async fn read(incoming: &mut Incoming, body: &mut Vec<u8>, max_bytes: usize) -> bool {
    while let Some(frame) = incoming.frame().await {
        let Ok(frame) = frame else { return false };
        let Ok(data) = frame.into_data() else { continue };
        let room = max_bytes - body.len();
        body.extend_from_slice(&data[..data.len().min(room)]);
        if data.len() > room {
            return false;
        }
    }
    true
}

/// A status that is no success, with the start of the answer on one line.
fn told(status: StatusCode, headers: &HeaderMap, body: &[u8], keys: &Keys) -> String {
    let mut told = format!("status {status}");
    if let Some(location) = headers.get(header::LOCATION).filter(|_| status.is_redirection()) {
        let location = without_credentials(&redacted(location.as_bytes(), keys));
        let location = excerpt(&location);
        told = format!("{told}: redirects are not followed; change the flow's URL to {location}");
    }
    match excerpt(&redacted(body, keys)) {
        "" => told,
        text => format!("{told}: {text}"),
    }
}

/// The start of a text that the service wrote, on one line and without the flow's secrets.
fn redacted(text: &[u8], keys: &Keys) -> String {
    let text = text.trim_ascii_start();
    let text = String::from_utf8_lossy(&text[..text.len().min(REDACTED_MAX_BYTES)]);
    keys.redactor.redact(&text).replace(char::is_control, " ")
}

fn excerpt(text: &str) -> &str {
    let text = text.trim();
    &text[..text.char_indices().nth(TOLD_MAX).map_or(text.len(), |(at, _)| at)]
}

/// Removes user information, query and fragment from a URL: they may hold credentials that the service has added.
fn without_credentials(url: &str) -> String {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = url.split_once("//") else { return url.to_owned() };
    let authority = rest.split('/').next().unwrap_or_default();
    format!("{scheme}//{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}

fn about_tls(error: &std::io::Error) -> String {
    let cause = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    match cause {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => {
            format!(
                "TLS: {error}; to trust a private CA, set the option ca to a secret containing its \
             certificate"
            )
        }
        _ => format!("TLS: {}", util::tls_error::explain(error)),
    }
}

/// The root cause of an error.
fn cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
