//! Rows to PostgreSQL. Values travel as text, and the server reads them as the types of their columns: so every type
//! works, also those of extensions, and none of it becomes a part of a statement.
//!
//! Nothing outlives a transaction on the server, so that a pooler may switch connections between any two of them.

mod arrays;
mod catalog;
mod connect;
mod errors;
mod lookup;
mod session;
mod timescale;
mod tls;

use std::borrow::Cow;
use std::error::Error as StdError;
use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::Poll;

use bytes::BytesMut;
use futures::TryFutureExt as _;
use futures::future::{join, try_join};
use tokio::time::timeout;
use tokio_postgres::types::{self, Format, IsNull, ToSql, Type};
use tokio_postgres::{Client, Error};

use self::connect::Connection;
use self::errors::{refusal, told};
pub use self::lookup::Lookup;
use super::table::{
    Cell, Database, Dialect, Insert, Inserted, Kind, Layout, Own, Plan, Ready, Refusal, Table,
    connector as table,
};
use super::{BadTarget, Connector, Context, Options};

pub fn connector(
    options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    table::<Postgres>(options, flow, columns)
}

/// Most parameters of a statement.
const PARAMETERS_MAX: usize = i16::MAX as usize;

/// Lets the server infer a parameter's type each time, so that no value passes through a type that the column had before.
static INFERRED: LazyLock<Type> =
    LazyLock::new(|| Type::new("unspecified".to_owned(), 0, types::Kind::Pseudo, String::new()));

/// The outer error is a timeout.
type Timed<T> = Result<Result<T, Error>, String>;

struct Postgres {
    connection: Connection,
    plan: Arc<Plan>,
    context: Arc<Context>,
    /// See [`session`]. Never reset, because a pooler's server connections may differ.
    needs_overrides: bool,
    /// Whether transaction blocks work; `None`: none has been needed yet.
    has_transactions: Option<bool>,
    warning: Option<String>,
}

impl Postgres {
    /// An exchange that ends in time.
    async fn within<T>(&self, exchange: impl Future<Output = Result<T, Error>>) -> Timed<T> {
        let done = timeout(self.plan.timeout, exchange).await;
        done.map_err(|_| {
            // The server may wait for a lock, and would do so for each attempt with one more process.
            self.connection.cancel(&self.context);
            format!("no response in {} ms", self.plan.timeout.as_millis())
        })
    }

    fn client(&self) -> &Client {
        &self.connection.client
    }

    /// Runs a catalog query, and also returns whether the session needs overrides, in the same round trip. That is
    /// checked with each layout, since a configuration reload also changes open sessions.
    async fn with_settings<T>(&self, query: impl Future<Output = Result<T, Error>>) -> Timed<(bool, T)> {
        let settings = async {
            if self.needs_overrides { Ok(true) } else { session::needs_overrides(self.client()).await }
        };
        self.within(async {
            let (needs_overrides, found) = join(settings, query).await;
            Ok((needs_overrides?, found?))
        })
        .await
    }

    /// A pooler in statement mode refuses BEGIN, but still runs what is pipelined behind it. So it is first tried alone.
    async fn has_transactions(&mut self) -> Result<bool, String> {
        if let Some(known) = self.has_transactions {
            return Ok(known);
        }
        let client = self.client();
        let works = self
            .within(client.batch_execute("BEGIN").and_then(|()| client.batch_execute("COMMIT")))
            .await?
            .is_ok();
        if !works {
            // The pooler has closed the connection.
            self.connection = Connection::open(&self.plan.server, self.plan.timeout, &self.context).await?;
            if self.within(session::lacks_array_nulls(self.client())).await?.map_err(|error| told(&error))? {
                return Err(
                    "array_nulls is off, which a pooler in statement mode cannot override: turn it on"
                        .to_owned(),
                );
            }
        }
        Ok(*self.has_transactions.insert(works))
    }

    /// Runs the requests as one transaction, in one round trip. Returns the number of affected rows.
    async fn commit<'a>(&'a self, mut requests: Vec<Request<'a>>) -> Timed<u64> {
        // A pooler in statement mode refuses transaction blocks, so there is none unless it is needed.
        if (self.needs_overrides && self.has_transactions != Some(false)) || requests.len() > 1 {
            let begin = if self.needs_overrides { session::BEGIN_WITH_OVERRIDES } else { "BEGIN" };
            // After an error COMMIT rolls back.
            requests.insert(0, Box::pin(self.client().batch_execute(begin).map_ok(|()| 0)));
            requests.push(Box::pin(self.client().batch_execute("COMMIT").map_ok(|()| 0)));
        }
        self.pipeline(requests).await
    }

    /// Sends all requests, in order, before it waits for the first response. The timeout applies to each response.
    /// Returns the number of affected rows, or the first error.
    async fn pipeline(&self, mut requests: Vec<Request<'_>>) -> Timed<u64> {
        let mut responses = Vec::with_capacity(requests.len());
        for request in &mut requests {
            responses.push(futures::poll!(request));
        }
        let mut result = Ok(0);
        // Every response is awaited: a pooler must see the transaction end before the next request.
        for (request, response) in requests.into_iter().zip(responses) {
            let done = match response {
                Poll::Ready(done) => done,
                Poll::Pending => self.within(request).await?,
            };
            result = result.and_then(|rows| Ok(rows + done?));
        }
        Ok(result)
    }

    async fn run_each(&self, sql: &str, rows: &[Ready<'_>]) -> Timed<()> {
        let client = self.client();
        let done = self.commit(rows.iter().map(|row| execute(client, sql, &row.cells)).collect()).await?;
        match (done, rows) {
            (Err(error), [row]) if self.needs_overrides && session::forbids_transaction_block(&error) => {
                self.within(async {
                    execute(client, sql, &row.cells).await?;
                    session::flush_earlier_commits(client).await
                })
                .await
            }
            (done, _) => Ok(done.map(drop)),
        }
    }
}

impl Database for Postgres {
    const DIALECT: Dialect = Dialect::Postgres;
    /// Arrays have no limit of their own, so this only bounds memory.
    const CELLS_MAX: usize = 1 << 17;

    async fn connect(plan: &Arc<Plan>, context: &Arc<Context>) -> Result<Self, String> {
        let connection = Connection::open(&plan.server, plan.timeout, context).await?;
        let mut this = Self {
            connection,
            plan: plan.clone(),
            context: context.clone(),
            needs_overrides: false,
            has_transactions: None,
            warning: None,
        };
        if let Some(table) = plan.hypertable() {
            let found = this.within(timescale::inspect(this.client(), table)).await?;
            this.warning = found.map_err(|error| told(&error))?.verdict(table)?;
        }
        Ok(this)
    }

    fn is_closed(&self) -> bool {
        self.client().is_closed()
    }

    fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    async fn layout(&mut self, table: &Table, id: Option<&str>) -> Result<Option<Layout>, String> {
        let found = self.with_settings(catalog::layout(self.client(), table, id)).await?;
        let (needs_overrides, layout) = found.map_err(|error| told(&error))?;
        self.needs_overrides = needs_overrides;
        Ok(layout)
    }

    async fn define(&mut self, sql: &str) -> Result<(), Refusal> {
        let prelude = if self.plan.hypertable().is_some() { timescale::EXTEND_SEARCH_PATH } else { "" };
        let done = self.within(self.client().batch_execute(&format!("{prelude}{sql}"))).await;
        done.map_err(Refusal::Unanswered)?.map_err(|error| refusal(&error, |_| false))
    }

    fn insertable(into: Insert<'_>, rows: &[Ready<'_>]) -> usize {
        if arrays::can_hold(into, rows) {
            return rows.len();
        }
        let mut parameters = 0;
        let fitting = rows.iter().take_while(|row| {
            parameters += row.cells.iter().filter(|cell| **cell != Cell::Null).count();
            parameters <= PARAMETERS_MAX
        });
        fitting.count()
    }

    async fn insert(&mut self, into: Insert<'_>, rows: &[Ready<'_>]) -> Result<Inserted, Refusal> {
        let arrays = arrays::insert(into, rows);
        let (mut sql, parameters): (_, Vec<_>) = match &arrays {
            Some((sql, arrays)) => (sql.clone(), arrays.iter().collect()),
            None => (into.sql(Dialect::Postgres, rows), Insert::parameters(rows).collect()),
        };
        if !into.key.is_empty() {
            let key: Vec<_> = into.key.iter().map(|name| Dialect::Postgres.quote(name)).collect();
            sql.push_str(&format!(" ON CONFLICT ({}) DO NOTHING", key.join(", ")));
        }
        if self.needs_overrides && !self.has_transactions().await.map_err(Refusal::Unavailable)? {
            sql.push_str(session::RETURNING_OVERRIDE);
        }
        let inserting = self.commit(vec![execute(self.client(), &sql, parameters)]);
        let describing = async {
            if !into.wants_layout {
                return Ok(None);
            }
            // An error is reported when the layout expires, and is read on its own.
            self.with_settings(catalog::layout(self.client(), into.table, into.id)).await.map(Result::ok)
        };
        let (inserted, described) = try_join(inserting, describing).await.map_err(Refusal::Unanswered)?;
        let refused = |error: Error| refusal(&error, |name| into.has(name));
        if inserted.map_err(refused)? == 0 {
            // An earlier attempt has committed the rows, but may have been cancelled while it waited for a standby.
            let flushed = self.within(session::flush_earlier_commits(self.client())).await;
            flushed.map_err(Refusal::Unanswered)?.map_err(refused)?;
        }
        let (needs_overrides, layout) = described.unwrap_or_default();
        self.needs_overrides |= needs_overrides;
        Ok(Inserted { conflicts: Vec::new(), layout })
    }

    async fn describe(&mut self, own: &Own) -> Result<Vec<(Kind, String)>, String> {
        let found = self.with_settings(catalog::parameters(self.client(), &own.sql)).await?;
        let (needs_overrides, parameters) = found.map_err(|error| told(&error))?;
        self.needs_overrides = needs_overrides;
        Ok(parameters)
    }

    async fn run(&mut self, own: &Own, rows: &[Ready<'_>]) -> Result<(), (Range<usize>, Refusal)> {
        let done = self.run_each(&own.sql, rows).await;
        let all = |refusal| (0..rows.len(), refusal);
        done.map_err(|why| all(Refusal::Unanswered(why)))?
            .map_err(|error| all(refusal(&error, |name| own.has(name))))
    }
}

type Request<'a> = Pin<Box<dyn Future<Output = Result<u64, Error>> + Send + 'a>>;

/// Runs an unnamed statement in one round trip.
fn execute<'a, 'b: 'a>(
    client: &'a Client,
    sql: &'a str,
    cells: impl IntoIterator<Item = &'a Cell<'b>>,
) -> Request<'a> {
    let values: Vec<Parameter<'a>> = cells.into_iter().map(|cell| Parameter(text(cell))).collect();
    Box::pin(async move {
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = Vec::with_capacity(values.len());
        for value in &values {
            parameters.push((value, INFERRED.clone()));
        }
        client.execute_typed(sql, &parameters).await
    })
}

/// A value as the server reads it.
fn text<'a>(cell: &'a Cell<'_>) -> Option<Cow<'a, str>> {
    match cell {
        Cell::Null => None,
        // Firmware often sends the terminator of a C string, and PostgreSQL cannot store NUL.
        Cell::Text(text) => Some(Cow::Borrowed(text.trim_end_matches('\0'))),
        Cell::Bytes(bytes) => {
            let mut hex = String::with_capacity(2 + 2 * bytes.len());
            hex.push_str("\\x");
            for byte in &**bytes {
                hex.extend(
                    [byte >> 4, byte & 15].map(|half| char::from_digit(half.into(), 16).unwrap_or('0')),
                );
            }
            Some(hex.into())
        }
        Cell::Int(number) => Some(number.to_string().into()),
        Cell::Float(number) => Some(number.to_string().into()),
    }
}

/// A parameter of any type, as text.
#[derive(Debug)]
struct Parameter<'a>(Option<Cow<'a, str>>);

impl ToSql for Parameter<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn StdError + Sync + Send>> {
        let Some(text) = &self.0 else { return Ok(IsNull::Yes) };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    types::to_sql_checked!();
}
