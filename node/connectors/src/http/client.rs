//! One connection to an HTTP service, kept alive. Addresses are guarded, redirects are not followed, and answers and
//! waiting are bounded.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use auth::http::retry_after;
use bytes::Bytes;
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio::time::timeout_at;
use tokio_rustls::TlsConnector;
use url::Host;
use util::env::{self, Instant};

use super::{Draft, Service};
use crate::keys::Keys;
use crate::{Context, dial};

/// How much of an answer people are told, characters.
const TOLD_MAX: usize = 200;
/// How much of an answer is redacted before it is cut to [`TOLD_MAX`]. A body may have megabytes.
const REDACTED_MAX_BYTES: usize = 4 << 10;

/// Longest pause that a service can ask for.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// What an answer means for the rows of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Taken,
    /// Not now.
    Later,
    /// Never.
    Refused,
}

pub struct Answer {
    pub status: StatusCode,
    pub body: Vec<u8>,
    /// False: the rest was too long, or did not come.
    pub is_whole: bool,
    /// How long the service asks to wait.
    pub retry_after: Option<Duration>,
    /// What was refused and why, for people; empty if nothing was.
    pub told: String,
}

impl Answer {
    pub fn verdict(&self) -> Verdict {
        match self.status {
            status if status.is_success() => Verdict::Taken,
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_EARLY | StatusCode::TOO_MANY_REQUESTS => {
                Verdict::Later
            }
            status if status.is_server_error() => Verdict::Later,
            _ => Verdict::Refused,
        }
    }
}

/// Why there is no answer.
pub enum Failure {
    /// The row makes no request.
    Row(String),
    /// The service cannot be reached, or does not answer.
    Away(String),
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

    /// Sends the request that `draft` makes with the secrets of the connection.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn send(
        &mut self,
        draft: impl Fn(&Keys) -> Result<Draft, String> + Send + Sync,
    ) -> Result<Answer, Failure> {
        let deadline = env::now() + self.service.timeout;
        // A request that is given up takes its connection along.
        let mut kept = self.open.take().filter(|open| !open.sender.is_closed());
        loop {
            let is_kept = kept.is_some();
            let connection = match kept.take() {
                Some(connection) => Ok(connection),
                None => timeout_at(deadline, self.connect()).await.unwrap_or(Err(Lost::TimedOut)),
            };
            let mut connection = connection.map_err(|lost| self.failure(lost))?;
            let request = match draft(&connection.keys).and_then(|draft| self.service.request(draft)) {
                Ok(request) => request,
                Err(why) => {
                    self.open = Some(connection);
                    return Err(Failure::Row(why));
                }
            };
            match connection.exchange(request, deadline, self.answer_max_bytes).await {
                // Services close idle connections at any moment, and passwords change. A new connection helps both.
                Err(Lost::Broken(_)) if is_kept => {}
                Ok(answer) if is_kept && answer.status == StatusCode::UNAUTHORIZED => {}
                Ok(answer) => {
                    self.open = Some(connection).filter(|_| answer.is_whole);
                    return Ok(answer);
                }
                Err(lost) => return Err(self.failure(lost)),
            }
        }
    }

    fn failure(&self, lost: Lost) -> Failure {
        let service = &self.service;
        Failure::Away(match lost {
            Lost::TimedOut => format!("{service}: no answer in {} ms", service.timeout.as_millis()),
            Lost::Broken(why) => format!("{service}: {why}"),
        })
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
                name.map_err(|error| Lost::Broken(format!("no certificate can have this host: {error}")))?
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
        let retry_after =
            retry_after(head.status, &head.headers, env::wall_ms()).map(|pause| pause.min(PAUSE_MAX));
        let told = if head.status.is_success() {
            String::new()
        } else {
            told(head.status, &head.headers, &body, &self.keys)
        };
        Ok(Answer { status: head.status, body, is_whole, retry_after, told })
    }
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
    if let Some(to) = headers.get(header::LOCATION).filter(|_| status.is_redirection()) {
        let to = String::from_utf8_lossy(to.as_bytes());
        told = format!("{told}: redirects are not followed, the service is at {}", keys.redactor.redact(&to));
    }
    let body = body.trim_ascii_start();
    let text = keys.redactor.redact(&String::from_utf8_lossy(&body[..body.len().min(REDACTED_MAX_BYTES)]));
    let text = text.replace(char::is_control, " ");
    let text = text.trim();
    if text.is_empty() {
        return told;
    }
    let end = text.char_indices().nth(TOLD_MAX).map_or(text.len(), |(at, _)| at);
    format!("{told}: {}", &text[..end])
}

fn about_tls(error: &std::io::Error) -> String {
    let cause = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    match cause {
        Some(rustls::Error::InvalidCertificate(_)) => {
            format!("TLS: {error}; the option ca names the secret with the authorities to trust")
        }
        _ => format!("TLS: {error}"),
    }
}

/// The root cause of an error.
fn cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
