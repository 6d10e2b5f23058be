//! Rows into tables. PostgreSQL and MySQL differ in how they are spoken to; what is said is the same.

mod action;
mod bind;
mod cell;
mod database;
mod destination;
mod dialect;
mod libpq;
mod moment;
mod own;
mod schema;
mod server;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use sql::Value;

use self::action::Lane;
use super::{Action, BadTarget, Batching, Connector, Context, Item, Options, tls};

pub use self::cell::{Cell, Kind, push_element, quoted};
pub use self::database::{Column, Database, Insert, Inserted, Layout, Ready, Refusal};
pub use self::destination::{Destination, is_plain_dml};
pub use self::dialect::{Dialect, MADE, RECEIVED, Table};
pub use self::libpq::Libpq;
pub use self::moment::instant;
pub use self::own::Own;
pub use self::server::{Encryption, Host, Server, certificate_hint};

const KNOWN: [&str; 9] =
    ["table", "create", "id", "type.COLUMN", "sql", "batch", "lanes", "linger_ms", "timeout_ms"];

/// The column for a member of `payload.*` that has the name of the id column.
const PAYLOAD_ID: &str = "payload_id";
/// The same for the time column.
const PAYLOAD_TIME: &str = "payload_received_at";

/// What a target says, checked.
#[derive(Debug)]
pub struct Plan {
    pub server: Server,
    /// How long the server may take for one answer.
    pub timeout: Duration,
    batching: Batching,
    way: Way,
    /// Whether a lane has logged its [warning](Database::warning).
    has_warned: AtomicBool,
}

impl Plan {
    /// Whether the user's statement may run for several rows at a time.
    pub fn batches_own_statement(&self) -> bool {
        matches!(self.way, Way::Own(_)) && self.batching.rows > 1
    }
}

#[derive(Clone, Debug)]
enum Way {
    Rows(Rows),
    Own(Own),
}

/// Rows into a table, a column of the SELECT into the column of the same name.
#[derive(Clone, Debug)]
struct Rows {
    table: Table,
    /// Those of the SELECT; `None`: they depend on the message.
    columns: Option<Vec<String>>,
    /// The column for the ids of rows; `None`: the SELECT has a column of that name.
    id: Option<String>,
    /// Whether the table is made if it is not there.
    create: bool,
    /// Whether it is created as a TimescaleDB hypertable.
    is_hypertable: bool,
    /// Types of new columns.
    types: BTreeMap<String, String>,
}

pub fn connector<D: Database + 'static>(
    mut options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    let server = Server::take(&mut options, D::DIALECT)?;
    // A key has one batch per round trip. Custom statements may be slow, and hold their locks for the whole batch.
    let rows = if D::DIALECT == Dialect::Postgres && !options.has("sql") { 5_000 } else { 500 };
    let batching = Batching::new(rows, 1).take(&mut options)?;
    let timeout = options.number("timeout_ms", 30_000, 100..=3_600_000)?;
    let way = match options.text("sql") {
        Some(sql) => {
            Way::Own(Own::parse(&sql, D::DIALECT, columns).map_err(|error| BadTarget::option("sql", error))?)
        }
        None => Way::Rows(Rows::take(&mut options, D::DIALECT, flow, columns)?),
    };
    let (known, of_dialect): (&[&str], &[&str]) = match (&way, D::DIALECT) {
        (Way::Own(_), _) => (&KNOWN[4..], &[]),
        (Way::Rows(_), Dialect::Postgres) => (&KNOWN, &["hypertable"]),
        (Way::Rows(_), Dialect::MySql) => (&KNOWN, &[]),
    };
    options.finish(&[known, of_dialect, &tls::KNOWN].concat())?;
    let timeout = Duration::from_millis(timeout as u64);
    let plan = Plan { server, timeout, batching, way, has_warned: AtomicBool::new(false) };
    Ok(Box::new(Tables::<D> { plan: Arc::new(plan), database: PhantomData }))
}

impl Rows {
    fn take(
        options: &mut Options,
        dialect: Dialect,
        flow: &str,
        columns: Option<&[&str]>,
    ) -> Result<Self, BadTarget> {
        fn named<T>(option: &str, found: Result<T, String>) -> Result<T, BadTarget> {
            found.map_err(|error| BadTarget::option(option, error))
        }
        let table = match options.text("table") {
            Some(name) => named("table", dialect.table(&name))?,
            None => Table { schema: None, name: named("table", dialect.name(flow))? },
        };
        let has =
            |name: &str| columns.unwrap_or_default().iter().any(|column| column.eq_ignore_ascii_case(name));
        let id = match options.text("id") {
            Some(name) if has(&name) => {
                return Err(BadTarget::option(
                    "id",
                    format!("the SELECT also has a column {name}: rename one"),
                ));
            }
            Some(name) => Some(named("id", dialect.name(&name))?),
            None => (!has("id")).then(|| "id".to_owned()),
        };
        for (index, column) in columns.unwrap_or_default().iter().enumerate() {
            named("table", dialect.name(column))?;
            if columns.unwrap_or_default()[..index].iter().any(|other| other.eq_ignore_ascii_case(column)) {
                return Err(BadTarget::option("table", format!("duplicate column {column}")));
            }
        }
        let create = options.parsed("create")?.unwrap_or(true);
        let is_hypertable = dialect == Dialect::Postgres && options.parsed("hypertable")?.unwrap_or(false);
        let mut types = BTreeMap::new();
        for (option, kind) in options.beginning_with("type.") {
            let column = &option["type.".len()..];
            if columns.is_some() && !has(column) {
                return Err(BadTarget::option(&option, "the SELECT has no such column"));
            }
            if !is_type(&kind) {
                return Err(BadTarget::option(
                    &option,
                    format!("{kind:?} is not a valid type; expected one such as numeric(10,2)"),
                ));
            }
            types.insert(column.to_ascii_lowercase(), kind);
        }
        let columns = columns.map(|columns| columns.iter().map(|column| (*column).to_owned()).collect());
        Ok(Self { table, columns, id, create, is_hypertable, types })
    }
}

/// Whether the text can be a type and nothing more. The server knows which types there are.
fn is_type(text: &str) -> bool {
    let mut depth = 0_i32;
    let fits = text.chars().all(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c.is_ascii_alphanumeric() || " _.()[]".contains(c) || (c == ',' && depth == 1)
    });
    fits && depth == 0 && text.starts_with(|first: char| first.is_ascii_alphabetic())
}

struct Tables<D> {
    plan: Arc<Plan>,
    database: PhantomData<fn() -> D>,
}

impl<D: Database + 'static> Connector for Tables<D> {
    fn batching(&self) -> Batching {
        self.plan.batching
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        Box::new(Lane::<D>::new(self.plan.clone(), context.clone()))
    }

    /// A statement for each row, and its parameters as JSON.
    fn preview(&self, items: &[Item]) -> Vec<String> {
        items.iter().map(|item| self.plan.show(D::DIALECT, item)).collect()
    }
}

impl Plan {
    /// The table, if the flow has the option `hypertable`.
    pub fn hypertable(&self) -> Option<&Table> {
        match &self.way {
            Way::Rows(rows) if rows.is_hypertable => Some(&rows.table),
            _ => None,
        }
    }

    fn show(&self, dialect: Dialect, item: &Item) -> String {
        let (sql, values) = match &self.way {
            Way::Own(own) => {
                (own.sql.clone(), own.values(&item.row).iter().map(|value| value.to_json()).collect())
            }
            Way::Rows(rows) => {
                let id = rows.id.iter().map(|id| (id.clone(), Value::Text((&*item.id).into()).to_json()));
                let columns = rows.members(item, None).map(|(name, value)| {
                    (dialect.name(name).unwrap_or_else(|_| name.to_owned()), value.to_json())
                });
                let (names, values): (Vec<_>, Vec<_>) = id.chain(columns).unzip();
                let names = names.iter().map(|name| dialect.quote(name)).collect::<Vec<_>>().join(", ");
                let numbers = 1..=values.len();
                let parameters =
                    numbers.map(|number| dialect.parameter(number)).collect::<Vec<_>>().join(", ");
                let table = dialect.quote_table(&rows.table);
                (format!("INSERT INTO {table} ({names}) VALUES ({parameters})"), values)
            }
        };
        format!("{sql} with {}", values.join(", "))
    }
}

impl Rows {
    /// Whether the flow adds the columns that this table lacks.
    fn extends(&self, layout: &Layout) -> bool {
        self.create && layout.is_ours
    }

    /// The values of a row with the names of their columns. Only `*` and `payload.*` can collide with the id and time columns.
    fn members<'a>(
        &self,
        item: &'a Item,
        layout: Option<&Layout>,
    ) -> impl Iterator<Item = (&'a str, &'a Value)> {
        let time = layout.filter(|layout| self.columns.is_none() && self.extends(layout));
        let time = time.and_then(|layout| layout.time.as_ref());
        item.row.0.iter().filter_map(move |(name, value)| {
            if time.is_some_and(|time| time.eq_ignore_ascii_case(name)) {
                return Some((PAYLOAD_TIME, value));
            }
            let Some(id) = self.id.as_ref().filter(|id| id.eq_ignore_ascii_case(name)) else {
                return Some((&**name, value));
            };
            match value {
                // `*` has the message's id. The row's id is the same, or has a suffix such as `.1`.
                Value::Text(message)
                    if item
                        .id
                        .strip_prefix(&**message)
                        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.')) =>
                {
                    None
                }
                _ if layout.is_none_or(|layout| layout.id(id).is_some()) => Some((PAYLOAD_ID, value)),
                _ => Some((&**name, value)),
            }
        })
    }
}
