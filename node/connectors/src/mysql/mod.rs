//! Rows to MySQL and MariaDB. The connection is strict, so that a value which does not fit is refused and not changed.

mod batch;
mod connect;
mod errors;
mod lookup;
mod session;

use std::collections::HashSet;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Params, Row, Value};
use tokio::time::timeout;

use self::batch::{Batch, Stop};
use self::errors::{refusal, told};
pub use self::lookup::Lookup;
use super::table::{
    Cell, Column, Database, Destination, Dialect, Insert, Inserted, Kind, Layout, MADE, Own, Plan, RECEIVED,
    Ready, Refusal, Table, connector as table, is_plain_dml,
};
use super::{BadTarget, Connector, Context, Options};

/// Most parameters of a statement.
const PARAMETERS_MAX: usize = u16::MAX as usize;
/// Room for what surrounds the values in a request, bytes.
const AROUND: usize = 64 << 10;

pub fn connector(
    options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    table::<MySql>(options, flow, columns)
}

const COLUMNS: &str = "SELECT column_name, data_type, column_type, numeric_scale, column_comment \
    FROM information_schema.columns WHERE table_schema = ? AND table_name = ? ORDER BY ordinal_position";

/// MariaDB keeps JSON as text with this condition.
const JSON_COLUMNS: &str = "SELECT check_clause FROM information_schema.check_constraints \
    WHERE constraint_schema = ? AND table_name = ? AND check_clause LIKE 'json_valid(%'";

const ABOUT: &str = "SELECT table_comment, (SELECT count(*) FROM information_schema.statistics s \
    WHERE s.table_schema = t.table_schema AND s.table_name = t.table_name AND s.non_unique = 0 AND s.column_name = ?), \
    (SELECT e.transactions FROM information_schema.engines e WHERE e.engine = t.engine) \
    FROM information_schema.tables t WHERE t.table_schema = ? AND t.table_name = ?";

struct MySql {
    conn: Conn,
    plan: Arc<Plan>,
    is_mariadb: bool,
    /// Whether a [`Batch`] can run as a multi-statement script.
    supports_scripts: bool,
    /// Largest request that the server reads, bytes.
    request_max: usize,
}

impl MySql {
    async fn rows(&mut self, sql: &str, parameters: &[&str]) -> Result<Vec<Row>, String> {
        let parameters = parameters.iter().map(|text| Value::from(*text)).collect();
        let rows = self.conn.exec(sql, Params::Positional(parameters));
        within(self.plan.timeout, rows).await?.map_err(|error| told(&error))
    }

    async fn roll_back(&mut self, stop: Stop) -> Refusal {
        let refusal = match stop {
            Stop::Timeout(why) => Refusal::Unanswered(why),
            Stop::Error(error) => refusal(&error, |_| false),
        };
        if !matches!(refusal, Refusal::Rows(_) | Refusal::Failed(_)) {
            return refusal;
        }
        let back = within(self.plan.timeout, self.conn.query_drop("ROLLBACK")).await;
        back.and_then(|back| back.map_err(|error| told(&error)))
            .map_or_else(Refusal::Unanswered, |()| refusal)
    }

    /// Whether so large a request would be cut off.
    fn check(&self, rows: &[Ready<'_>]) -> Result<(), Refusal> {
        if rows.iter().map(Ready::len).sum::<usize>() > self.request_max_bytes() {
            let limit = self.request_max;
            return Err(Refusal::Failed(format!(
                "a row is too large for the server's max_allowed_packet, {limit} bytes"
            )));
        }
        Ok(())
    }
}

/// An exchange that ends in time.
async fn within<T>(
    limit: Duration,
    exchange: impl Future<Output = mysql_async::Result<T>>,
) -> Result<mysql_async::Result<T>, String> {
    timeout(limit, exchange).await.map_err(|_| format!("no response in {} ms", limit.as_millis()))
}

impl Database for MySql {
    const DIALECT: Dialect = Dialect::MySql;
    /// A [`Batch`] also binds its statement.
    const CELLS_MAX: usize = PARAMETERS_MAX - 1;

    async fn connect(plan: &Arc<Plan>, context: &Arc<Context>) -> Result<Self, String> {
        let mut conn = connect::open(&plan.server, plan.timeout, context).await?;
        let about =
            within(plan.timeout, conn.query_first::<Row, _>("SELECT version(), @@max_allowed_packet"))
                .await?;
        let about = about.map_err(|error| told(&error))?.ok_or("the server did not report its version")?;
        let mut database = Self {
            conn,
            plan: plan.clone(),
            is_mariadb: text(&about, 0).contains("MariaDB"),
            supports_scripts: false,
            request_max: text(&about, 1).parse().unwrap_or(usize::MAX),
        };
        if plan.batches_own_statement() {
            database.supports_scripts = Batch::new(&mut database).probe().await;
            if !database.supports_scripts {
                // A proxy may refuse by closing the connection.
                database.conn = connect::open(&plan.server, plan.timeout, context).await?;
            }
        }
        Ok(database)
    }

    fn is_closed(&self) -> bool {
        self.conn.is_disconnected()
    }

    fn request_max_bytes(&self) -> usize {
        self.request_max.saturating_sub(AROUND)
    }

    async fn layout(&mut self, table: &Table, id: Option<&str>) -> Result<Option<Layout>, String> {
        let schema = table.schema.clone().or_else(|| self.plan.server.database.clone()).unwrap_or_default();
        let place = [&*schema, &*table.name];
        let found = self.rows(COLUMNS, &place).await?;
        if found.is_empty() {
            return Ok(None);
        }
        let json = if self.is_mariadb { self.rows(JSON_COLUMNS, &place).await? } else { Vec::new() };
        let columns = found.iter().map(|row| {
            let name = text(row, 0);
            let clause = format!("json_valid({})", Dialect::MySql.quote(&name));
            let is_json = json.iter().any(|json| text(json, 0) == clause);
            let kind = if is_json { Kind::Json } else { kind_of(&text(row, 1), text(row, 3) == "0") };
            Column { name, kind, type_name: if is_json { "json".to_owned() } else { text(row, 2) } }
        });
        let columns = columns.collect();
        let about = self.rows(ABOUT, &[id.unwrap_or_default(), place[0], place[1]]).await?;
        let is_ours = about.first().is_some_and(|row| text(row, 0) == MADE);
        let has_key = about.first().is_some_and(|row| text(row, 1) != "0");
        Ok(Some(Layout {
            columns,
            is_ours,
            key: id.filter(|_| has_key).map(str::to_owned).into_iter().collect(),
            time: found.iter().find(|row| text(row, 4) == RECEIVED).map(|row| text(row, 0)),
            lacks_transactions: about.first().is_some_and(|row| text(row, 2) == "NO"),
            row_type: None,
        }))
    }

    async fn define(&mut self, sql: &str) -> Result<(), Refusal> {
        let defining = async {
            session::prefer_transactional_engine(&mut self.conn).await?;
            self.conn.query_drop(sql).await
        };
        let done = within(self.plan.timeout, defining).await;
        done.map_err(Refusal::Unanswered)?.map_err(|error| refusal(&error, |_| false))
    }

    async fn insert(&mut self, into: Insert<'_>, rows: &[Ready<'_>]) -> Result<Inserted, Refusal> {
        self.check(rows)?;
        let mut sql = into.sql(Dialect::MySql, rows);
        // The ids are in the first column.
        let id = into.columns.first().filter(|_| !into.key.is_empty());
        let id = id.map(|id| Dialect::MySql.quote(&id.name));
        if let Some(id) = &id {
            sql.push_str(&format!(" ON DUPLICATE KEY UPDATE {id} = {id}"));
        }
        let parameters = values(Insert::parameters(rows));
        let inserted = within(self.plan.timeout, self.conn.exec_drop(sql, parameters)).await;
        inserted.map_err(Refusal::Unanswered)?.map_err(|error| refusal(&error, |name| into.has(name)))?;

        let Some(id) = id.filter(|_| self.conn.affected_rows() < rows.len() as u64) else {
            return Ok(Inserted::default());
        };
        // A skipped row collided with itself, sent before, or with a different row in another unique key.
        let (table, marks) = (Dialect::MySql.quote_table(into.table), vec!["?"; rows.len()].join(", "));
        let sql = format!("SELECT {id} FROM {table} WHERE {id} IN ({marks})");
        let ids = values(rows.iter().map(|row| &row.cells[0]));
        let stored = within(self.plan.timeout, self.conn.exec::<Row, _, _>(sql, ids)).await;
        let stored =
            stored.and_then(|stored| stored.map_err(|error| told(&error))).map_err(Refusal::Unanswered)?;
        let stored: HashSet<String> = stored.iter().map(|row| text(row, 0)).collect();
        let skipped =
            rows.iter().filter(|row| !matches!(&row.cells[0], Cell::Text(id) if stored.contains(&**id)));
        Ok(Inserted { conflicts: skipped.map(|row| row.index).collect(), layout: None })
    }

    async fn describe(&mut self, own: &Own) -> Result<Vec<(Kind, String)>, String> {
        let statement =
            within(self.plan.timeout, self.conn.prep(&*own.sql)).await?.map_err(|error| told(&error))?;
        let destination = Destination::of(&own.sql);
        let layout = match &destination {
            Some(destination) => self.layout(&destination.table, None).await?.unwrap_or_default(),
            None => Layout::default(),
        };
        let parameters = (0..statement.num_params().into()).map(|parameter| {
            let column = destination.as_ref().and_then(|destination| destination.column(parameter, &layout));
            // For the other kinds, the server's own conversions lose nothing.
            match column.filter(|column| !matches!(column.kind, Kind::Text | Kind::Bytes | Kind::Other)) {
                Some(column) => (column.kind.clone(), column.type_name.clone()),
                None => (Kind::Untold, "a value".to_owned()),
            }
        });
        Ok(parameters.collect())
    }

    async fn run(&mut self, own: &Own, rows: &[Ready<'_>]) -> Result<(), (Range<usize>, Refusal)> {
        self.check(rows).map_err(|refusal| (0..rows.len(), refusal))?;
        let (mut batch, is_atomic) = (Batch::new(self), is_plain_dml(&own.sql));
        let done =
            if is_atomic { batch.run(&own.sql, rows).await } else { batch.run_calls(&own.sql, rows).await };
        let Err(stop) = done else { return Ok(()) };
        let failed = batch.committed.min(rows.len() - 1);
        Err((if is_atomic { 0..rows.len() } else { failed..failed + 1 }, self.roll_back(stop).await))
    }
}

/// A column of an answer as text; empty: there is none, or it is NULL.
fn text(row: &Row, at: usize) -> String {
    match row.as_ref(at) {
        Some(Value::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        Some(Value::Int(number)) => number.to_string(),
        Some(Value::UInt(number)) => number.to_string(),
        _ => String::new(),
    }
}

fn kind_of(name: &str, is_whole: bool) -> Kind {
    match &*name.to_ascii_lowercase() {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => Kind::Whole,
        "decimal" if is_whole => Kind::Whole,
        "decimal" => Kind::Number,
        "float" => Kind::Single,
        "double" => Kind::Double,
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => Kind::Text,
        "json" => Kind::Json,
        // The connection is in UTC.
        "datetime" | "timestamp" => Kind::Moment { has_zone: false },
        "time" => Kind::Time { has_zone: false },
        "date" => Kind::Date,
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Kind::Bytes,
        // Text would be taken for its bytes.
        "bit" => Kind::Untold,
        _ => Kind::Other,
    }
}

fn values<'a, 'b: 'a>(cells: impl IntoIterator<Item = &'a Cell<'b>>) -> Params {
    Params::from(cells.into_iter().map(value).collect::<Vec<_>>())
}

fn value(cell: &Cell<'_>) -> Value {
    match cell {
        Cell::Null => Value::NULL,
        Cell::Text(text) => Value::Bytes(text.as_bytes().to_vec()),
        Cell::Bytes(bytes) => Value::Bytes(bytes.to_vec()),
        Cell::Int(number) => Value::Int(*number),
        Cell::Float(number) => Value::Double(*number),
    }
}
