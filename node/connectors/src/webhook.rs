//! Rows to a webhook: a request for each, or batches of them as an array or as lines.

use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderName, Method, StatusCode, header};
use percent_encoding::percent_decode_str;

use super::http::{Client, Draft, Failure, HEAD_PART_MAX_BYTES, KNOWN, REQUEST_MAX_BYTES, Service};
use super::keys::Keys;
use super::pattern::{self, Encoding, Pattern, RenderError};
use super::progress::Progress;
use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, Report, tls};
use lines::Lines;
use multipart::Boundary;

/// Rows that a lane gets at a time if each has a request of its own.
const ROWS: usize = 32;
/// How much of an answer is read, bytes.
const ANSWER_MAX_BYTES: usize = 64 << 10;
const METHODS: [Method; 5] = [Method::POST, Method::PUT, Method::PATCH, Method::GET, Method::DELETE];
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The statuses that are about the content of a request. 409 is not: it also means that a request with the same
/// `Idempotency-Key` is still in progress. Neither is 415, since all rows have the same content type.
const REJECTIONS: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

mod lines;
mod multipart;
#[cfg(test)]
mod tests;

struct Webhook {
    hook: Arc<Hook>,
    batching: Batching,
}

/// What requests are made of.
struct Hook {
    service: Arc<Service>,
    method: Method,
    path: Pattern,
    content_type: String,
    body: Body,
    boundary: Option<Boundary>,
}

enum Body {
    None,
    Row,
    /// An array of at most so many rows.
    Rows(usize),
    Own(Pattern),
    /// The lines of at most so many rows.
    Lines(usize, Lines),
}

struct Lane {
    hook: Arc<Hook>,
    client: Client,
}

pub fn connector(mut options: Options, columns: Option<&[&str]>) -> Result<Box<dyn Connector>, BadTarget> {
    let is_encrypted = options.shape.scheme() == "https";
    let (service, path) = Service::take(&mut options, is_encrypted, 80, columns)?;
    let path = if path.starts_with('/') { path } else { format!("/{path}") };
    let path = Pattern::parse(&path, Encoding::Url, columns).map_err(BadTarget::url)?;
    if leaves_its_folder(&path.sample()) {
        return Err(BadTarget::url("cannot have a . or .. path segment"));
    }
    let method = match options.text("method") {
        None => Method::POST,
        Some(name) => {
            let method = METHODS.into_iter().find(|method| method.as_str().eq_ignore_ascii_case(name.trim()));
            method.ok_or_else(|| BadTarget::option("method", "expected POST, PUT, PATCH, GET or DELETE"))?
        }
    };
    let batching = Batching::new(1, 8).take(&mut options)?;
    let batch = batching.rows;
    let default_type =
        if batch > 1 && options.has("body") { "application/x-ndjson" } else { "application/json" };
    let content_type = options.text("content_type").unwrap_or_else(|| default_type.to_owned());
    if content_type.is_empty() || content_type.contains(|c: char| c.is_control() || !c.is_ascii()) {
        return Err(BadTarget::option("content_type", "expected a type such as text/plain"));
    }
    let bad_body = |error: String| {
        let hint = if error.contains("not valid JSON") { "; set content_type for other formats" } else { "" };
        BadTarget::option("body", format!("{error}{hint}"))
    };
    let body = match options.text("body") {
        Some(text) if batch > 1 => {
            Body::Lines(batch, Lines::parse(&text, &content_type, columns).map_err(bad_body)?)
        }
        Some(text) => {
            Body::Own(Pattern::parse(&text, Encoding::of_type(&content_type), columns).map_err(bad_body)?)
        }
        None if batch > 1 => Body::Rows(batch),
        None if [Method::GET, Method::DELETE].contains(&method) => Body::None,
        None => Body::Row,
    };
    if batch > 1 {
        let with_columns = path.has_columns().then(|| "url".to_owned()).or(service.option_with_columns());
        if let Some(part) = with_columns {
            return Err(BadTarget::option(
                &part,
                "cannot contain columns with batch, because values may differ between rows",
            ));
        }
    }
    let mut known = vec!["method", "body", "content_type", "batch", "lanes", "linger_ms"];
    known.extend(KNOWN);
    known.extend(tls::KNOWN.iter().filter(|_| is_encrypted));
    options.finish(&known)?;
    let boundary = if let Body::Own(body) = &body { Boundary::of(&content_type, body) } else { None };
    let hook = Hook { service: Arc::new(service), method, path, content_type, body, boundary };
    Ok(Box::new(Webhook { hook: Arc::new(hook), batching }))
}

impl Connector for Webhook {
    fn batching(&self) -> Batching {
        let rows = if let Body::Rows(rows) | Body::Lines(rows, _) = self.hook.body { rows } else { ROWS };
        Batching { rows, ..self.batching }
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        let hook = self.hook.clone();
        let body = if let Body::Own(body) = &hook.body { Some(body) } else { None };
        let secrets = hook.path.secrets().chain(body.into_iter().flat_map(Pattern::secrets));
        let client = Client::new(&hook.service, context, secrets, ANSWER_MAX_BYTES);
        Box::new(Lane { hook, client })
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        let (hook, keys) = (&self.hook, Keys::default());
        let mut progress = Progress::new(items.len(), hook.at_once());
        pattern::preview(iter::from_fn(|| {
            let rows = &items[progress.ahead()?];
            let (body, count) = hook.batch(rows);
            progress.taken(count);
            Some(hook.draft(&rows[..count], &body, &keys).map(|draft| hook.service.show(&draft)))
        }))
    }
}

impl Hook {
    /// Rows of a request.
    fn at_once(&self) -> usize {
        if let Body::Rows(rows) | Body::Lines(rows, _) = self.body { rows } else { 1 }
    }

    /// The body for as many rows as fit a request, and how many they are. A row that cannot be rendered is alone.
    /// Bodies of single rows are made later.
    fn batch(&self, items: &[Item]) -> (Result<Bytes, RenderError>, usize) {
        let (mut body, mut count) = (String::new(), 0);
        for item in items {
            let part = match &self.body {
                Body::Rows(_) => format!("{}{}", if count == 0 { '[' } else { ',' }, item.row.to_json()),
                Body::Lines(_, lines) => match lines.render(&item.row) {
                    Ok(lines) => lines,
                    Err(error) if count == 0 => return (Err(error), 1),
                    Err(_) => break,
                },
                Body::None | Body::Row | Body::Own(_) => return (Ok(Bytes::new()), 1),
            };
            if count > 0 && body.len() + part.len() > REQUEST_MAX_BYTES {
                break;
            }
            body.push_str(&part);
            count += 1;
        }
        if let Body::Rows(_) = self.body {
            body.push(']');
        }
        (Ok(body.into()), count)
    }

    /// The request for `items`, of which there is at least one.
    ///
    /// # Errors
    /// The first row cannot be rendered.
    fn draft(
        &self,
        items: &[Item],
        batch: &Result<Bytes, RenderError>,
        keys: &Keys,
    ) -> Result<Draft, RenderError> {
        let row = &items[0].row;
        let path = self.path.try_render(row, keys, HEAD_PART_MAX_BYTES)?;
        if self.path.has_columns() && leaves_its_folder(&path) {
            let why = "a column would add a . or .. segment to the URL path";
            return Err(RenderError::Row(why.to_owned()));
        }
        let mut draft = self.service.draft(self.method.clone(), path, row, keys)?;
        draft.body = match &self.body {
            Body::None => Bytes::new(),
            Body::Row => row.to_json().into(),
            Body::Rows(_) | Body::Lines(..) => batch.clone()?,
            Body::Own(body) => body.render_body(row, keys)?.into(),
        };
        if let Some(boundary) = &self.boundary {
            boundary.check(&draft.body)?;
        }
        let mut own = vec![(IDEMPOTENCY_KEY, idempotency_key(items))];
        if !matches!(self.body, Body::None) {
            own.push((header::CONTENT_TYPE, self.content_type.clone()));
        }
        own.append(&mut draft.headers);
        draft.headers = own;
        Ok(draft)
    }
}

/// Identifies exactly these rows. A retried batch may differ in any of its rows, and a service that took it for a
/// duplicate would drop the new ones.
fn idempotency_key(items: &[Item]) -> String {
    let (first, more) = (&items[0].id, &items[1..]);
    if more.is_empty() {
        return first.to_string();
    }
    let hash = crate::fnv1a(more.iter().flat_map(|item| item.id.bytes().chain([0])));
    format!("{first}+{}-{hash:016x}", more.len())
}

/// Whether a path has a `.` or `..` in it after decoding. Proxies resolve these, however they are encoded.
fn leaves_its_folder(path: &str) -> bool {
    let path = path.split('?').next().unwrap_or_default();
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    decoded.split(['/', '\\']).any(|folder| matches!(folder, "." | ".."))
}

impl Lane {
    async fn send_all(&mut self, items: &[Item]) -> Report {
        let hook = &self.hook;
        let mut progress = Progress::new(items.len(), hook.at_once());
        while let Some(rows) = progress.ahead() {
            let (batch, count) = hook.batch(&items[rows.clone()]);
            let rows = &items[rows.start..][..count];
            match self.client.send(|keys| hook.draft(rows, &batch, keys)).await {
                Ok(answer) if answer.status.is_success() => progress.taken(count),
                Ok(answer) => match answer.outage {
                    Some(outage) => return progress.report().unavailable(outage.why, outage.retry_after),
                    None if REJECTIONS.contains(&answer.status) => progress.refused(count, answer.told),
                    None => {
                        // Not an outage: the backend of only some keys may be unavailable.
                        let is_temporary = matches!(
                            answer.status,
                            StatusCode::BAD_GATEWAY
                                | StatusCode::SERVICE_UNAVAILABLE
                                | StatusCode::GATEWAY_TIMEOUT
                        );
                        return Report {
                            is_temporary,
                            ..progress.failed(count, &self.client.about(answer.told))
                        };
                    }
                },
                Err(Failure::Row(why)) => progress.refused(count, why),
                Err(Failure::Request(why)) => return progress.failed(count, &why),
                Err(Failure::Unavailable(why)) => return progress.report().unavailable(why, None),
            }
        }
        progress.report()
    }
}

impl Action for Lane {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(self.send_all(items))
    }

    /// Sends no request, since any request could have an effect.
    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.client.check())
    }
}
