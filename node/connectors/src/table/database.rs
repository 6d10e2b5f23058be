//! What each database does in its own way.

use std::future::Future;
use std::ops::Range;
use std::sync::Arc;

use super::cell::{Cell, Kind};
use super::dialect::{Dialect, Table};
use super::{Context, Own, Plan};

/// A place for a value: a column of a table, or a parameter of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// As the server knows it.
    pub name: String,
    pub kind: Kind,
    /// The type in the server's words.
    pub type_name: String,
}

/// A table as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    pub columns: Vec<Column>,
    /// Whether a flow made it.
    pub is_ours: bool,
    /// The columns of the smallest unique key that has the rows' id in it; empty: there is none, and a row that is sent
    /// twice is there twice.
    pub key: Vec<String>,
    /// The column for the time of the message, which its comment identifies.
    pub time: Option<String>,
    /// Whether a statement that fails keeps the rows that it has written, as with MyISAM.
    pub lacks_transactions: bool,
    /// PostgreSQL's name for the table's composite type.
    pub row_type: Option<String>,
}

impl Layout {
    /// Case matters only between columns whose names differ in nothing else.
    pub fn column(&self, name: &str) -> Option<&Column> {
        let exact = self.columns.iter().find(|column| column.name == name);
        exact.or_else(|| self.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name)))
    }

    /// The column for the rows' ids. A numeric `id`, which many tables generate themselves, is left alone.
    pub fn id(&self, name: &str) -> Option<&Column> {
        self.column(name).filter(|column| column.kind == Kind::Text)
    }

    pub fn time(&self) -> Option<&Column> {
        self.column(self.time.as_ref()?)
    }
}

/// A row with a value for each column.
#[derive(Clone, Debug)]
pub struct Ready<'a> {
    /// Its place in the batch.
    pub index: usize,
    pub cells: Vec<Cell<'a>>,
}

impl Ready<'_> {
    /// Its size in a request, roughly.
    pub fn len(&self) -> usize {
        self.cells.iter().map(Cell::len).sum()
    }
}

/// Where rows go.
#[derive(Clone, Copy, Debug)]
pub struct Insert<'a> {
    pub table: &'a Table,
    pub columns: &'a [&'a Column],
    /// See [`Layout::key`]. Empty as well if the rows go without their ids.
    pub key: &'a [String],
    /// See [`Layout::row_type`].
    pub row_type: Option<&'a str>,
    /// The column of the rows' ids, as for [`Database::layout`].
    pub id: Option<&'a str>,
    /// Whether to read the layout too, if that takes no additional round trip.
    pub wants_layout: bool,
}

/// The result of a successful [`Database::insert`].
#[derive(Debug, Default)]
pub struct Inserted {
    /// The [indexes](Ready::index) of the rows that were skipped because a different row has their value in a unique key.
    pub conflicts: Vec<usize>,
    /// See [`Insert::wants_layout`].
    pub layout: Option<Layout>,
}

impl Insert<'_> {
    pub fn has(&self, column: &str) -> bool {
        self.columns.iter().any(|known| known.name == column)
    }

    /// The INSERT for these rows, without a conflict clause. Its parameters are the cells that are not null.
    pub fn sql(&self, dialect: Dialect, rows: &[Ready<'_>]) -> String {
        let names: Vec<_> = self.columns.iter().map(|column| dialect.quote(&column.name)).collect();
        let mut sql =
            format!("INSERT INTO {} ({}) VALUES ", dialect.quote_table(self.table), names.join(", "));
        let mut parameters = 0;
        for (index, row) in rows.iter().enumerate() {
            sql.push_str(if index == 0 { "(" } else { ", (" });
            for (index, cell) in row.cells.iter().enumerate() {
                sql.push_str(if index == 0 { "" } else { ", " });
                if *cell == Cell::Null {
                    sql.push_str("DEFAULT");
                } else {
                    parameters += 1;
                    sql.push_str(&dialect.parameter(parameters));
                }
            }
            sql.push(')');
        }
        sql
    }

    /// The parameters of [`Self::sql`].
    pub fn parameters<'a, 'b>(rows: &'a [Ready<'b>]) -> impl Iterator<Item = &'a Cell<'b>> {
        rows.iter().flat_map(|row| &row.cells).filter(|cell| **cell != Cell::Null)
    }
}

/// Why a request did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The content of at least one row is known to be wrong. Nothing was written.
    Rows(String),
    /// Any other error from the server, which may be about a row or about the table. Nothing was written.
    Failed(String),
    /// The connection broke or timed out, so the rows may have been written.
    Unanswered(String),
    /// The server takes nothing, whatever the rows are.
    Unavailable(String),
}

/// A connection. It is dropped after any error but [`Refusal::Rows`] and [`Refusal::Failed`], and when a request is
/// cancelled.
pub trait Database: Sized + Send + Sync {
    const DIALECT: Dialect;
    /// Most cells of an [`Self::insert`] or a [`Self::run`], all rows together.
    const CELLS_MAX: usize;

    /// # Errors
    /// Says why there is no connection, and what to do.
    fn connect(plan: &Arc<Plan>, context: &Arc<Context>)
    -> impl Future<Output = Result<Self, String>> + Send;

    /// Whether the server has closed the connection, as far as is known.
    fn is_closed(&self) -> bool;

    /// Something that works, but that the user may not expect.
    fn warning(&self) -> Option<&str> {
        None
    }

    /// Most bytes of values that the server accepts in a request.
    fn request_max_bytes(&self) -> usize {
        usize::MAX
    }

    /// Looks a table up; `None`: it is not there. `id`: the column of the rows' ids.
    ///
    /// # Errors
    /// The server does not tell.
    fn layout(
        &mut self,
        table: &Table,
        id: Option<&str>,
    ) -> impl Future<Output = Result<Option<Layout>, String>> + Send;

    /// Makes or changes a table.
    ///
    /// # Errors
    /// The server does not allow it.
    fn define(&mut self, sql: &str) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// How many of the leading rows fit in one [`Self::insert`], at least one.
    fn insertable(_into: Insert<'_>, rows: &[Ready<'_>]) -> usize {
        rows.len()
    }

    /// Inserts all rows or none. Those that are there already count as inserted.
    ///
    /// # Errors
    /// See [`Refusal`].
    fn insert(
        &mut self,
        into: Insert<'_>,
        rows: &[Ready<'_>],
    ) -> impl Future<Output = Result<Inserted, Refusal>> + Send;

    /// The kinds and types of the parameters of the user's statement.
    ///
    /// # Errors
    /// The server does not understand it.
    fn describe(&mut self, own: &Own) -> impl Future<Output = Result<Vec<(Kind, String)>, String>> + Send;

    /// Runs the user's statement for each row, in order. The timeout applies to each row.
    ///
    /// # Errors
    /// The rows that may be the cause. Those before them are committed, and those after them were not run.
    fn run(
        &mut self,
        own: &Own,
        rows: &[Ready<'_>],
    ) -> impl Future<Output = Result<(), (Range<usize>, Refusal)>> + Send;
}
