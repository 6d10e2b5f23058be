//! Rows to InfluxDB as points in line protocol. A retry has the same series and timestamp, and so
//! overwrites the point with itself.

mod point;
mod response;
#[cfg(test)]
mod tests;
mod ties;
mod timestamp;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Method, header};
use parking_lot::Mutex;
use sql::Row;

use self::point::Mapping;
use self::response::Verdict;
use self::ties::Ties;
use super::http::{Client, Draft, Failure, KNOWN, REQUEST_MAX_BYTES, Service, query_string};
use super::keys::Keys;
use super::pattern::{self, RenderError};
use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, Report, tls};

/// Errors quote the offending lines.
const ANSWER_MAX_BYTES: usize = 1 << 20;
const BATCH_ROWS_MAX: usize = 25_000;

struct InfluxDb {
    target: Arc<Target>,
    batching: Batching,
}

struct Target {
    service: Arc<Service>,
    /// The write endpoint, with its query.
    path: String,
    mapping: Mapping,
    /// Shared, because a key can change its lane.
    ties: Mutex<Ties>,
}

struct Point {
    /// Its position in the batch.
    row: usize,
    /// Without the terminating newline.
    line: String,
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
    let is_encrypted = options.shape.scheme() == "influxdbs";
    let version = options.number("version", if options.has("org") { 2 } else { 1 }, 1..=3)?;
    let port = if version == 3 { 8181 } else { 8086 };
    let (mut service, database) = Service::take_database(&mut options, is_encrypted, port)?;
    service.take_token(&mut options, if version == 3 { "Bearer" } else { "Token" })?;
    let path = write_path(&mut options, version, database.as_deref().unwrap_or(flow))?;
    let mapping = Mapping::take(&mut options, flow, columns)?;
    // Version 3 responds at its next WAL flush, once a second, so its batch size is its rate.
    let batching = Batching::new(if version == 3 { BATCH_ROWS_MAX } else { 5000 }, 1)
        .take_up_to(BATCH_ROWS_MAX, &mut options)?;
    let mut known =
        vec!["version", "path", "token", "org", "retention_policy", "batch", "lanes", "linger_ms"];
    known.extend(point::KNOWN);
    known.extend(KNOWN);
    known.extend(tls::KNOWN.iter().filter(|_| is_encrypted));
    options.finish(&known)?;
    Ok(Box::new(InfluxDb {
        target: Arc::new(Target { service: Arc::new(service), path, mapping, ties: Mutex::default() }),
        batching,
    }))
}

fn write_path(options: &mut Options, version: usize, database: &str) -> Result<String, BadTarget> {
    // The API of version 1 knows at most DATABASE/RETENTION_POLICY.
    if let Some((path, _)) = database.rsplit_once('/').filter(|(path, _)| version == 1 && path.contains('/'))
    {
        return Err(BadTarget::url(format!(
            "the URL's path is only the database: set the option path=/{path}"
        )));
    }
    let (org, policy) = (options.text("org"), options.text("retention_policy"));
    let (path, query) = match (version, org.as_deref(), policy.as_deref()) {
        (1, None, None) => ("/write", vec![("db", database)]),
        (1, None, Some(policy)) => ("/write", vec![("db", database), ("rp", policy)]),
        (2, Some(org), None) => ("/api/v2/write", vec![("org", org), ("bucket", database)]),
        (2, None, None) => return Err(BadTarget::option("org", "is required with version 2")),
        // The only version that does not default to nanoseconds.
        (_, None, None) => ("/api/v3/write_lp", vec![("db", database), ("precision", "nanosecond")]),
        (1, Some(_), _) | (_, Some(_), None) => {
            return Err(BadTarget::option("org", "applies only to version 2"));
        }
        _ => return Err(BadTarget::option("retention_policy", "applies only to version 1")),
    };
    Ok(format!("{}{path}?{}", path_prefix(options)?, query_string(query)))
}

/// Not part of the URL, because the name of a bucket may contain slashes.
fn path_prefix(options: &mut Options) -> Result<String, BadTarget> {
    let path = options.text("path").unwrap_or_default();
    if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~:%".contains(&byte)) {
        return Err(BadTarget::option(
            "path",
            "expected a path such as /v1/influxdb, without a query or placeholders",
        ));
    }
    Ok(path.split('/').filter(|segment| !segment.is_empty()).flat_map(|segment| ["/", segment]).collect())
}

impl Connector for InfluxDb {
    fn batching(&self) -> Batching {
        self.batching
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        let client = Client::new(&self.target.service, context, [], ANSWER_MAX_BYTES);
        Box::new(Lane { target: self.target.clone(), client })
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        let target = &self.target;
        let (points, report) = target.points(items);
        let rejected = report.rejected().map(|(_, why)| Err(RenderError::Row(why.to_owned())));
        let requests = points.chunks(self.batching.rows).map(|points| {
            target.draft(&body(points), &Keys::default()).map(|draft| target.service.show(&draft))
        });
        pattern::preview(rejected.chain(requests))
    }
}

impl Target {
    /// The rows that line protocol can represent, and a report in which the others are rejected.
    fn points(&self, items: &[Item]) -> (Vec<Point>, Report) {
        let (mut points, mut report) = (Vec::with_capacity(items.len()), Report::new(items.len()));
        for (row, item) in items.iter().enumerate() {
            match self.mapping.line(item, &mut self.ties.lock()) {
                Ok(line) => points.push(Point { row, line }),
                Err(why) => report.reject(row, why),
            }
        }
        (points, report)
    }

    fn draft(&self, body: &Bytes, keys: &Keys) -> Result<Draft, RenderError> {
        let mut draft = self.service.draft(Method::POST, self.path.clone(), &Row::default(), keys)?;
        draft.headers.push((header::CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()));
        // hyper omits it for an empty body.
        draft.headers.push((header::CONTENT_LENGTH, body.len().to_string()));
        draft.body = body.clone();
        Ok(draft)
    }
}

fn body(points: &[Point]) -> Bytes {
    points.iter().flat_map(|point| [&*point.line, "\n"]).collect::<String>().into()
}

/// Splits a request in two, in the order in which a stack sends the first half first.
fn halves(mut points: Vec<Point>) -> [Vec<Point>; 2] {
    [points.split_off(points.len() / 2), points]
}

impl Lane {
    /// A partial write does not say reliably which points were stored. Writes are idempotent, so a point counts as
    /// delivered only once a request with it has succeeded as a whole.
    async fn send_all(&mut self, items: &[Item]) -> Report {
        let target = &self.target;
        let (points, mut report) = target.points(items);
        let mut requests = vec![points];
        while let Some(points) = requests.pop() {
            if points.is_empty() {
                continue;
            }
            let bytes: usize = points.iter().map(|point| point.line.len() + 1).sum();
            if points.len() > 1 && bytes > REQUEST_MAX_BYTES {
                requests.extend(halves(points));
                continue;
            }
            let body = body(&points);
            let verdict = match self.client.send(|keys| target.draft(&body, keys)).await {
                Ok(answer) => Verdict::of(answer, &points, &self.client),
                Err(Failure::Unavailable(why)) => return report.unavailable(why, None),
                Err(Failure::Request(why) | Failure::Row(why)) => Verdict::Failed(why),
            };
            match verdict {
                Verdict::Stored => points.iter().for_each(|point| report.deliver(point.row..point.row + 1)),
                Verdict::Invalid(mut causes) => {
                    let mut rest = Vec::new();
                    for (at, point) in points.into_iter().enumerate() {
                        match causes.remove(&at) {
                            Some(why) => report.reject(point.row, why),
                            None => rest.push(point),
                        }
                    }
                    requests.push(rest);
                }
                Verdict::SomeInvalid => requests.extend(halves(points)),
                Verdict::Unavailable(outage) => return report.unavailable(outage.why, outage.retry_after),
                Verdict::Failed(why) => {
                    report.fail(points.iter().map(|point| point.row), &why);
                    break;
                }
            }
        }
        report
    }

    /// An empty write checks the login, the permission and the database.
    async fn check_write(&mut self) -> Result<(), String> {
        let target = &self.target;
        let sent = self.client.send(|keys| target.draft(&Bytes::new(), keys)).await;
        let answer = sent.map_err(Failure::into_text)?;
        if answer.status.is_success() || response::is_about_empty_write(&answer) {
            return Ok(());
        }
        Err(response::explain(&answer, &self.client))
    }
}

impl Action for Lane {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(self.send_all(items))
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.check_write())
    }
}
