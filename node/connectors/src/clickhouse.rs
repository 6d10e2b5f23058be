//! Rows to ClickHouse over its HTTP interface. Every insert creates a part, so a batch stays one insert, also if some of
//! its rows are bad.

mod column;
mod errors;
mod layout;
mod nested;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{self, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::Method;
use sql::Row;

use self::errors::Error;
use self::layout::{Layout, Record, Unfit, identifier};
use super::http::{Client, Draft, KNOWN, Service, query_string};
use super::keys::Keys;
use super::pattern::{self, RenderError};
use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, Report, tls};

/// Enough to describe a table with thousands of columns.
const ANSWER_MAX_BYTES: usize = 4 << 20;
/// A batch is resent without each row that the server refuses. After this many, it is split into as many inserts, which
/// makes further resends cheaper.
const RESENDS_MAX: usize = 8;

const TOKEN: &str = "insert_deduplication_token";
/// Overrides of the user's profile, which could skip bad rows silently, ignore defaults, or acknowledge rows that are only
/// in memory.
const SETTINGS: [(&str, &str); 6] = [
    ("async_insert", "0"),
    ("date_time_input_format", "best_effort"),
    ("input_format_allow_errors_num", "0"),
    ("input_format_allow_errors_ratio", "0"),
    ("input_format_defaults_for_omitted_fields", "1"),
    ("insert_distributed_sync", "1"),
];

struct ClickHouse {
    target: Arc<Target>,
    batching: Batching,
}

struct Target {
    service: Arc<Service>,
    /// `None`: the user's default.
    database: Option<String>,
    /// Quoted.
    table: String,
    /// The column for row IDs.
    id: String,
    flow: String,
    /// The columns of the SELECT; `None`: they depend on the message.
    selected: Option<Vec<String>>,
}

struct Lane {
    target: Arc<Target>,
    client: Client,
    /// The settings that the server knows; it refuses a request with any other. `None`: not read yet.
    settings: Option<HashSet<String>>,
    /// The rows of an insert whose outcome is unknown. They are retried as the same insert, with the same token.
    unconfirmed: HashSet<Arc<str>>,
}

pub fn connector(
    mut options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    let is_encrypted = options.shape.scheme() == "clickhouses";
    let port = if is_encrypted { 8443 } else { 8123 };
    let (service, database) = Service::take_database(&mut options, is_encrypted, port)?;
    let table = options.text("table").unwrap_or_else(|| flow.to_owned());
    if table.is_empty() || table.contains("${") {
        return Err(BadTarget::option("table", "expected the name of a table, without columns or secrets"));
    }
    let id = options.text("id").unwrap_or_else(|| "id".to_owned());
    let batching = Batching::new(10_000, 1).with_linger(Duration::from_secs(1)).sticky();
    let batching = batching.take_up_to(100_000, &mut options)?;
    let mut known = vec!["table", "id", "batch", "lanes", "linger_ms"];
    known.extend(KNOWN);
    known.extend(tls::KNOWN.iter().filter(|_| is_encrypted));
    options.finish(&known)?;
    let target = Target {
        service: Arc::new(service),
        database,
        table: identifier(&table),
        id,
        flow: flow.to_owned(),
        selected: columns.map(|columns| columns.iter().map(|column| (*column).to_owned()).collect()),
    };
    Ok(Box::new(ClickHouse { target: Arc::new(target), batching }))
}

impl Connector for ClickHouse {
    fn batching(&self) -> Batching {
        self.batching
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        let client = Client::new(&self.target.service, context, [], ANSWER_MAX_BYTES);
        Box::new(Lane { target: self.target.clone(), client, settings: None, unconfirmed: HashSet::new() })
    }

    /// Shows the values before conversion, which needs the table's layout.
    fn preview(&self, items: &[Item]) -> Vec<String> {
        let target = &self.target;
        pattern::preview(items.chunks(self.batching.rows).map(|items| {
            let mut body = format!("INSERT INTO {} FORMAT JSONEachRow\n", target.table);
            body.extend(items.iter().map(|item| item.row.to_json() + "\n"));
            target.draft(&[], &body.into(), &Keys::default()).map(|draft| target.service.show(&draft))
        }))
    }
}

impl Target {
    fn draft(&self, settings: &[(&str, &str)], body: &Bytes, keys: &Keys) -> Result<Draft, RenderError> {
        let database = self.database.as_deref().map(|database| ("database", database));
        // Otherwise the status can be sent before the query has finished.
        let query = database.into_iter().chain([("wait_end_of_query", "1")]).chain(settings.iter().copied());
        let path = format!("/?{}", query_string(query));
        let mut draft = self.service.draft(Method::POST, path, &Row::default(), keys)?;
        draft.body = body.clone();
        Ok(draft)
    }

    /// Identifies exactly these rows. Without a token, the server would also drop an insert of other messages with equal
    /// values.
    fn token(&self, records: &[Record]) -> String {
        let mut hash = digest::Context::new(&SHA256);
        for part in records.iter().map(|record| &*record.id).chain([&*self.flow]) {
            hash.update(part.as_bytes());
            hash.update(&[0]);
        }
        URL_SAFE_NO_PAD.encode(hash.finish())
    }

    fn missing(&self, column: &str) -> String {
        format!("table {} has no writable column {column:?}: add it, or change the SELECT", self.table)
    }
}

impl Lane {
    async fn query(&mut self, settings: &[(&str, &str)], body: Bytes) -> Result<Vec<u8>, Error> {
        let target = &self.target;
        let sent = self.client.send(|keys| target.draft(settings, &body, keys)).await;
        errors::classify(sent, &self.client)
    }

    /// Read for each batch: batches are far apart, and a stale type could let a value overflow.
    async fn layout(&mut self) -> Result<Layout, Error> {
        if self.settings.is_none() {
            let names = SETTINGS.map(|(name, _)| name).join("', '");
            let query = format!(
                "SELECT name FROM system.settings WHERE name IN ('{names}', '{TOKEN}') FORMAT TabSeparated"
            );
            let names = self.query(&[], query.into()).await?;
            self.settings = Some(String::from_utf8_lossy(&names).lines().map(str::to_owned).collect());
        }
        let query = format!("DESCRIBE TABLE {} FORMAT JSONEachRow", self.target.table);
        let description = self.query(&[], query.into()).await?;
        Layout::parse(&description, &self.target.id).ok_or_else(|| errors::unexpected(&self.client))
    }

    async fn insert(&mut self, layout: &Layout, records: &[Record]) -> Result<(), Error> {
        let token = self.target.token(records);
        let is_known = |name: &str| self.settings.as_ref().is_some_and(|known| known.contains(name));
        let mut settings: Vec<(&str, &str)> = SETTINGS.to_vec();
        settings.push((TOKEN, &token));
        settings.retain(|(name, _)| is_known(name));
        let body = layout.insert(&self.target.table, records);
        self.unconfirmed = records.iter().map(|record| record.id.clone()).collect();
        let result = match self.query(&settings, body.into()).await {
            Ok(output) if output.is_empty() => Ok(()),
            Ok(_) => Err(errors::unexpected(&self.client)),
            Err(error) => Err(error),
        };
        if !matches!(result, Err(Error::Unavailable(_))) {
            self.unconfirmed.clear();
        }
        result
    }

    async fn send_all(&mut self, items: &[Item]) -> Report {
        let mut report = Report::new(items.len());
        let layout = match self.layout().await {
            Ok(layout) => layout,
            Err(error) => {
                let outage = error.into_outage();
                return report.unavailable(outage.why, outage.retry_after);
            }
        };
        let (mut retried, mut fresh) = (Vec::new(), Vec::new());
        for (row, item) in items.iter().enumerate() {
            match layout.record(row, item) {
                Ok(record) if self.unconfirmed.contains(&item.id) => retried.push(record),
                Ok(record) => fresh.push(record),
                Err(Unfit::Value(why)) => report.reject(row, why),
                Err(Unfit::NoColumn(column)) => {
                    let why = self.client.about(self.target.missing(&column));
                    // Failed rows are retried one by one. If all have this column, the repair would cost a part each.
                    if self.target.selected.is_some() {
                        return report.unavailable(why, None);
                    }
                    report.fail([row], &why);
                }
            }
        }
        self.insert_all(&layout, vec![fresh, retried], report).await
    }

    /// `inserts` is a stack. An insert with an invalid row stores nothing.
    async fn insert_all(
        &mut self,
        layout: &Layout,
        mut inserts: Vec<Vec<Record>>,
        mut report: Report,
    ) -> Report {
        let mut resends = 0;
        while let Some(mut records) = inserts.pop() {
            if records.is_empty() {
                continue;
            }
            match self.insert(layout, &records).await {
                Ok(()) => records.iter().for_each(|record| report.deliver(record.row..record.row + 1)),
                Err(Error::Invalid { why, .. }) if records.len() == 1 => report.reject(records[0].row, why),
                Err(Error::Invalid { at: Some(at), .. }) if at < records.len() => {
                    // Sending the suspect alone confirms it, and yields an error that quotes no other row.
                    let suspect = records.remove(at);
                    resends += 1;
                    let size = records.len().div_ceil(if resends == RESENDS_MAX { RESENDS_MAX } else { 1 });
                    while records.len() > size {
                        inserts.push(records.split_off(records.len() - size));
                    }
                    inserts.extend([records, vec![suspect]]);
                }
                Err(Error::Invalid { .. }) => inserts.extend([records.split_off(records.len() / 2), records]),
                Err(error) => {
                    // The server may have been replaced by another version.
                    self.settings = None;
                    if let Error::Failed(why) = error {
                        report.fail(records.iter().map(|record| record.row), &why);
                        return report;
                    }
                    let outage = error.into_outage();
                    return report.unavailable(outage.why, outage.retry_after);
                }
            }
        }
        report
    }

    async fn check_table(&mut self) -> Result<(), String> {
        let layout = self.layout().await.map_err(|error| error.into_outage().why)?;
        match self.target.selected.iter().flatten().find(|column| !layout.has(column)) {
            Some(column) => Err(self.client.about(self.target.missing(column))),
            None => Ok(()),
        }
    }
}

impl Action for Lane {
    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(self.send_all(items))
    }

    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.check_table())
    }
}
