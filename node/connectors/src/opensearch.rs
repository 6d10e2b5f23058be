//! Rows to OpenSearch and Elasticsearch as documents, many with each `_bulk` request. A document has the row's id, so one
//! that is sent twice is there once.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, header};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::http::{Client, Draft, Failure, KNOWN, REQUEST_MAX_BYTES, Service, Verdict};
use super::keys::Keys;
use super::pattern::{Encoding, Pattern, escape_json};
use super::progress::Progress;
use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, Sent, tls};

/// Largest answer that is read, bytes: an error for each row of a batch.
const ANSWER_MAX_BYTES: usize = 16 << 20;
/// How much of an error people are told, characters.
const TOLD_MAX: usize = 200;
const TIME: &str = "@timestamp";

#[cfg(test)]
mod tests;

struct OpenSearch {
    target: Arc<Target>,
    batching: Batching,
}

/// Where documents go.
struct Target {
    service: Arc<Service>,
    /// With the query.
    path: String,
    index: Pattern,
}

struct Lane {
    target: Arc<Target>,
    client: Client,
}

pub fn connector(
    mut options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    let is_encrypted = options.shape.scheme().ends_with("searchs");
    let (service, path) = Service::take(&mut options, is_encrypted, 9200, columns)?;
    if let Some(header) = service.option_with_columns() {
        return Err(BadTarget::option(&header, "cannot have columns: a request has many rows"));
    }
    let in_url = percent_decode_str(path.trim_matches('/')).decode_utf8_lossy();
    let (part, index) = match (options.text("index"), &*in_url) {
        (Some(index), "") => ("index", index),
        (None, "") => ("index", flow.to_owned()),
        (None, index) => ("url", index.to_owned()),
        (Some(_), _) => return Err(BadTarget::option("index", "is in the URL already")),
    };
    let index =
        Pattern::parse(&index, Encoding::Plain, columns).map_err(|error| BadTarget::option(part, error))?;
    if index.secrets().next().is_some() {
        return Err(BadTarget::option(part, "an index is no secret"));
    }
    if !index.has_columns() {
        check_index(&name(&index, &Item::default())).map_err(|what| BadTarget::option(part, what))?;
    }
    let mut path = "/_bulk?filter_path=errors,items.*.status,items.*.error".to_owned();
    if let Some(pipeline) = options.text("pipeline") {
        path = format!("{path}&pipeline={}", utf8_percent_encode(&pipeline, NON_ALPHANUMERIC));
    }
    let rows = options.number("batch", 500, 1..=10_000)?;
    let lanes = options.number("lanes", 1, 1..=64)?;
    let mut known = vec!["index", "pipeline", "batch", "lanes"];
    known.extend(KNOWN);
    known.extend(tls::KNOWN.iter().filter(|_| is_encrypted));
    options.finish(&known)?;
    let target = Arc::new(Target { service: Arc::new(service), path, index });
    Ok(Box::new(OpenSearch { target, batching: Batching { rows, lanes } }))
}

/// The index of a row. All have names in lower case.
fn name(index: &Pattern, item: &Item) -> String {
    index.render(&item.row, &Keys::default()).to_lowercase()
}

/// Whether an index can have this name.
fn check_index(name: &str) -> Result<(), String> {
    let wrong = |c: char| c.is_control() || " \"*\\<|,>/?#:".contains(c);
    if name.is_empty() || name.len() > 255 || name.starts_with(['-', '_', '+', '.']) || name.contains(wrong) {
        let rule = "use lower case letters, digits, '-', '_' and '.', and begin with a letter or a digit";
        return Err(format!("{name:?} cannot name an index: {rule}"));
    }
    Ok(())
}

impl Connector for OpenSearch {
    fn batching(&self) -> Batching {
        self.batching
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        let client = Client::new(&self.target.service, context, [], ANSWER_MAX_BYTES);
        Box::new(Lane { target: self.target.clone(), client })
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        let mut progress = Progress::new(items.len(), self.batching.rows);
        let mut shown = Vec::new();
        while let Some(rows) = progress.ahead() {
            let (body, count) = self.target.body(&items[rows]);
            shown.push(self.target.service.show(&self.target.draft(&body, &Keys::default())));
            progress.taken(count);
        }
        shown
    }
}

impl Target {
    /// Two lines for each row, for as many as fit a request, and how many they are.
    fn body(&self, items: &[Item]) -> (Bytes, usize) {
        let (mut body, mut count) = (String::new(), 0);
        for item in items {
            let row = item.row.to_json();
            if count > 0 && body.len() + row.len() > REQUEST_MAX_BYTES {
                break;
            }
            let (index, id) = (escape_json(&name(&self.index, item)), escape_json(&item.id));
            body.extend(["{\"create\":{\"_index\":\"", &index, "\",\"_id\":\"", &id, "\"}}\n"]);
            match date(item.at_ms).filter(|_| item.row.get(TIME).is_none()) {
                None => body.push_str(&row),
                Some(date) => {
                    let comma = if item.row.0.is_empty() { "" } else { "," };
                    body.extend(["{\"", TIME, "\":\"", &date, "\"", comma, &row[1..]]);
                }
            }
            body.push('\n');
            count += 1;
        }
        (body.into(), count)
    }

    fn draft(&self, body: &Bytes, keys: &Keys) -> Draft {
        let mut draft = self.service.draft(Method::POST, self.path.clone(), &Default::default(), keys);
        draft.headers.push((header::CONTENT_TYPE, "application/x-ndjson".to_owned()));
        draft.body = body.clone();
        draft
    }

    /// Notes what became of the next `count` rows.
    ///
    /// # Errors
    /// The server may take one of them later, or this is no answer of `_bulk`.
    fn read(&self, answer: &[u8], count: usize, progress: &mut Progress) -> Result<(), String> {
        let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
        if answer["errors"] == false {
            progress.taken(count);
            return Ok(());
        }
        let items = answer["items"].as_array().filter(|items| items.len() == count);
        for item in items.ok_or("this is no answer of _bulk: is it OpenSearch or Elasticsearch?")? {
            let (status, error) =
                (item["create"]["status"].as_u64().unwrap_or(500), &item["create"]["error"]);
            match self.verdict(status, error) {
                Verdict::Taken => progress.taken(1),
                Verdict::Refused => progress.refused(1, told(status, error)),
                Verdict::Later => return Err(told(status, error)),
            }
        }
        Ok(())
    }

    /// What the status of a document means.
    fn verdict(&self, status: u64, error: &Value) -> Verdict {
        let text = |name: &str| error[name].as_str().unwrap_or_default();
        match status {
            // There is a document with this id: the row came before.
            200..=299 | 409 => Verdict::Taken,
            429 | 500.. => Verdict::Later,
            // Nothing is wrong with the row: the index is read-only, or the pipeline is not there.
            _ if text("type") == "cluster_block_exception" => Verdict::Later,
            _ if text("reason").starts_with("pipeline with id") => Verdict::Later,
            // Somebody has to make the index or to allow it. If the row names it, others need not wait for that.
            401 | 403 | 404 if !self.index.has_columns() => Verdict::Later,
            _ => Verdict::Refused,
        }
    }
}

/// In the form that both servers recognise as a date.
fn date(at_ms: u64) -> Option<String> {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(at_ms) * 1_000_000).ok()?;
    at.format(&Rfc3339).ok()
}

/// An error of a document, in the words of the server.
fn told(status: u64, error: &Value) -> String {
    let text = |error: &Value| match (error["type"].as_str(), error["reason"].as_str()) {
        (Some(kind), Some(reason)) => Some(format!("{kind}: {reason}")),
        _ => None,
    };
    let (what, why) = (text(error).unwrap_or_default(), text(&error["caused_by"]));
    let told =
        format!("status {status} {what}{}{}", if why.is_some() { ": " } else { "" }, why.unwrap_or_default());
    told.chars().take(TOLD_MAX).collect()
}

impl Lane {
    async fn send_all(&mut self, items: &[Item]) -> Sent {
        let target = &self.target;
        let mut progress = Progress::new(items.len(), items.len());
        while let Some(rows) = progress.ahead() {
            let (body, count) = target.body(&items[rows]);
            let answer = match self.client.send(|keys| Ok(target.draft(&body, keys))).await {
                Ok(answer) => answer,
                Err(Failure::Row(why) | Failure::Away(why)) => return progress.stopped(why, None),
            };
            let stop = match answer.status.as_u16() {
                // Too much at once, whatever a single row is.
                400 | 413 => {
                    progress.refused(count, answer.told);
                    continue;
                }
                _ if answer.verdict() != Verdict::Taken => Some(answer.told),
                _ if !answer.is_whole && count > 1 => {
                    progress.refused(count, String::new());
                    continue;
                }
                _ => target.read(&answer.body, count, &mut progress).err(),
            };
            if let Some(why) = stop {
                return progress.stopped(format!("{}: {why}", target.service), answer.retry_after);
            }
        }
        progress.finished()
    }
}

impl Action for Lane {
    fn send<'a>(&'a mut self, items: &'a [Item]) -> Pin<Box<dyn Future<Output = Sent> + Send + 'a>> {
        Box::pin(self.send_all(items))
    }
}
