//! One lane's way into a database: makes the table, gives each value the type of its column, and halves what is
//! refused.

use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use sql::Value;
use util::env::{self, Instant};

use super::cell::Cell;
use super::database::{Column, Database, Insert, Layout, Ready, Refusal};
use super::{Context, Dialect, Own, Plan, Rows, Way};
use crate::progress::Progress;
use crate::{Action, Item, Rejected, Sent, Unavailable};

/// Most bytes of values in one statement. A larger row goes alone.
const STATEMENT_MAX_BYTES: usize = 4 << 20;
/// How long a connection may rest. Firewalls forget those that say nothing.
const IDLE: Duration = Duration::from_secs(60);
/// How much of a value an error shows, characters.
const SHOWN_MAX: usize = 40;

pub struct Lane<D> {
    plan: Arc<Plan>,
    context: Arc<Context>,
    link: Option<Link<D>>,
}

/// A connection and what is known of the server.
struct Link<D> {
    database: D,
    used: Instant,
    /// Of the table, if rows go into one.
    layout: Option<Layout>,
    /// The parameters of the user's statement, if there is one.
    parameters: Vec<Column>,
}

impl<D: Database> Lane<D> {
    pub fn new(plan: Arc<Plan>, context: Arc<Context>) -> Self {
        Self { plan, context, link: None }
    }

    async fn write(&mut self, items: &[Item]) -> Sent {
        let unavailable = |why: String| {
            Unavailable::new(format!("{} at {}: {why}", D::DIALECT.product(), self.plan.server))
        };
        let rested = self.link.take().filter(|link| !link.database.is_closed() && link.used.elapsed() < IDLE);
        let mut link = match rested {
            Some(link) => link,
            None => {
                let database = D::connect(&self.plan, &self.context).await.map_err(unavailable)?;
                Link { database, used: env::now(), layout: None, parameters: Vec::new() }
            }
        };
        let sent = match &self.plan.way {
            Way::Rows(rows) => link.insert(rows, items).await,
            Way::Own(own) => link.run(own, items).await,
        };
        match sent {
            Ok(rejected) => {
                link.used = env::now();
                self.link = Some(link);
                Ok(rejected)
            }
            // The connection is not used again: the server may be busy with the batch, or be another one now.
            Err(stopped) => Err(Unavailable { why: unavailable(stopped.why).why, ..stopped }),
        }
    }
}

impl<D: Database> Action for Lane<D> {
    fn send<'a>(&'a mut self, items: &'a [Item]) -> Pin<Box<dyn Future<Output = Sent> + Send + 'a>> {
        Box::pin(self.write(items))
    }
}

impl<D: Database> Link<D> {
    async fn insert(&mut self, rows: &Rows, items: &[Item]) -> Sent {
        let names = names(rows, items);
        self.fit(rows, &names, items).await.map_err(Unavailable::new)?;
        let Some(layout) = &self.layout else { return Err(Unavailable::new("there is no table")) };
        let id = rows.id.as_ref().and_then(|id| layout.id(id));
        let found = names.iter().filter_map(|name| Some((*name, layout.column(name)?)));
        let (names, columns): (Vec<_>, Vec<_>) = found.unzip();

        let (ready, rejected) = convert(items, |item| {
            let id = id.iter().map(|_| Ok(Cell::Text(Cow::Borrowed(&*item.id))));
            let cells = names.iter().zip(&columns).map(|(name, column)| match item.row.get(name) {
                Some(value) => cell(value, column),
                None => Ok(Cell::Null),
            });
            id.chain(cells).collect()
        });
        let columns: Vec<&Column> = id.into_iter().chain(columns).collect();
        if columns.is_empty() {
            let table = D::DIALECT.quote_table(&rows.table);
            return Err(Unavailable::new(format!(
                "table {table} has none of the selected columns: add them"
            )));
        }
        let key = if id.is_some() { &*layout.key } else { &[] };
        let into = Insert { table: &rows.table, columns: &columns, key };
        let at_once = (D::PARAMETERS_MAX / columns.len()).max(1);
        let mut progress = Progress::new(ready.len(), at_once);
        while let Some(range) = progress.ahead() {
            let some = within_bytes(&ready[range]);
            match self.database.insert(into, some).await {
                Ok(()) => progress.taken(some.len()),
                Err(Refusal::Rows(why)) => progress.refused(some.len(), why),
                Err(Refusal::All(why)) => {
                    return merge(progress.stopped(why, None), &ready, rejected, items.len());
                }
            }
        }
        merge(progress.finished(), &ready, rejected, items.len())
    }

    async fn run(&mut self, own: &Own, items: &[Item]) -> Sent {
        if self.parameters.is_empty() {
            let types = self.database.prepare(&own.sql).await.map_err(Unavailable::new)?;
            if types.len() != own.columns.len() {
                let (there, named) = (types.len(), own.columns.len());
                return Err(Unavailable::new(format!("sql has {there} parameters for {named} columns")));
            }
            let columns = own.columns.iter().zip(types);
            let columns = columns.map(|(placeholder, (kind, type_name))| Column {
                name: placeholder.name.clone(),
                kind,
                type_name,
            });
            self.parameters = columns.collect();
        }
        let values: Vec<Vec<Cow<'_, Value>>> = items.iter().map(|item| own.values(&item.row)).collect();
        let (ready, rejected) = convert(&values, |values| {
            values.iter().zip(&self.parameters).map(|(value, column)| cell(value, column)).collect()
        });
        let mut progress = Progress::new(ready.len(), ready.len().max(1));
        while let Some(range) = progress.ahead() {
            let some = within_bytes(&ready[range]);
            match self.database.run(some).await {
                Ok(()) => progress.taken(some.len()),
                Err(Refusal::Rows(why)) => progress.refused(some.len(), why),
                Err(Refusal::All(why)) => {
                    return merge(progress.stopped(why, None), &ready, rejected, items.len());
                }
            }
        }
        merge(progress.finished(), &ready, rejected, items.len())
    }

    /// Looks the table up, makes it if need be, and adds columns to it if a flow made it.
    async fn fit(&mut self, rows: &Rows, names: &[&str], items: &[Item]) -> Result<(), String> {
        let table = D::DIALECT.quote_table(&rows.table);
        if self.layout.is_none() {
            self.layout = self.database.layout(&rows.table, rows.id.as_deref()).await?;
        }
        let lacking = lacking(D::DIALECT, rows, self.layout.as_ref(), names, items)?;
        let definition = match &self.layout {
            Some(_) if lacking.is_empty() => return Ok(()),
            Some(layout) if layout.is_ours && rows.create => D::DIALECT.add(&rows.table, &lacking),
            // Whoever selects all is content with the columns that the table has.
            Some(_) if rows.columns.is_none() => return Ok(()),
            Some(_) => {
                let (name, kind) = &lacking[0];
                return Err(format!(
                    "table {table} has no column {name}: add it (ALTER TABLE {table} ADD COLUMN {} {kind}), or rename \
                     the column of the SELECT",
                    D::DIALECT.quote(name)
                ));
            }
            None => D::DIALECT.create(&rows.table, rows.id.as_deref(), &lacking),
        };
        if !rows.create {
            return Err(format!("there is no table {table}: make it ({definition}), or set create=true"));
        }
        let defined = self.database.define(&definition).await;
        // Another lane or node may have been quicker.
        self.layout = self.database.layout(&rows.table, rows.id.as_deref()).await?;
        match (defined, &self.layout) {
            (Ok(()), Some(_)) => Ok(()),
            (Err(why), Some(layout)) if lacking.iter().all(|(name, _)| layout.column(name).is_some()) => {
                tracing::debug!(%why, "another one defined the table");
                Ok(())
            }
            (Err(why), _) => Err(format!("{why}: allow it, or do it yourself: {definition}")),
            (Ok(()), None) => Err(format!("table {table} was made and is not there")),
        }
    }
}

impl Layout {
    /// Names of databases differ in more than their case only if somebody insists.
    fn column(&self, name: &str) -> Option<&Column> {
        let exact = self.columns.iter().find(|column| column.name == name);
        exact.or_else(|| self.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name)))
    }

    /// The column of the rows' ids. Many tables have a column `id` that counts by itself: it is left alone.
    fn id(&self, name: &str) -> Option<&Column> {
        self.column(name).filter(|column| column.kind == super::Kind::Text)
    }
}

/// The columns of the rows, without that of their ids.
fn names<'a>(rows: &'a Rows, items: &'a [Item]) -> Vec<&'a str> {
    if let Some(columns) = &rows.columns {
        return columns.iter().map(String::as_str).collect();
    }
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in items.iter().flat_map(|item| &item.row.0) {
        // Most rows have the same columns, so the look-up is short.
        if !names.contains(&&**name) && !rows.is_id(name) {
            names.push(name);
        }
    }
    names
}

/// Names and types of the columns that a table needs and does not have. One without a value can wait for its first.
fn lacking(
    dialect: Dialect,
    rows: &Rows,
    layout: Option<&Layout>,
    names: &[&str],
    items: &[Item],
) -> Result<Vec<(String, String)>, String> {
    let mut lacking: Vec<(String, String)> = Vec::new();
    for name in names.iter().filter(|name| layout.is_none_or(|layout| layout.column(name).is_none())) {
        let wanted = rows.types.get(&name.to_ascii_lowercase()).cloned();
        let value =
            || items.iter().filter_map(|item| item.row.get(name)).find(|value| **value != Value::Null);
        if let Some(kind) = wanted.or_else(|| value().map(|value| dialect.type_for(value).to_owned())) {
            lacking.push((dialect.name(name)?, kind));
        }
    }
    // No table is without columns.
    if let (None, None, true, Some(name)) = (layout, &rows.id, lacking.is_empty(), names.first()) {
        lacking.push((dialect.name(name)?, dialect.type_for(&Value::Null).to_owned()));
    }
    Ok(lacking)
}

fn cell<'a>(value: &'a Value, column: &Column) -> Result<Cell<'a>, String> {
    column.kind.cell(value).ok_or_else(|| {
        let shown = value.to_json();
        let end = shown.char_indices().nth(SHOWN_MAX).map_or(shown.len(), |(at, _)| at);
        let rest = if end < shown.len() { "…" } else { "" };
        format!("column {} is {}, which cannot hold {}{rest}", column.name, column.type_name, &shown[..end])
    })
}

/// The rows with their values, and those that have a value of a wrong type.
fn convert<'a, T>(
    rows: &'a [T],
    cells: impl Fn(&'a T) -> Result<Vec<Cell<'a>>, String>,
) -> (Vec<Ready<'a>>, Vec<Rejected>) {
    let (mut ready, mut rejected) = (Vec::with_capacity(rows.len()), Vec::new());
    for (index, row) in rows.iter().enumerate() {
        match cells(row) {
            Ok(cells) => ready.push(Ready { index, cells }),
            Err(why) => rejected.push(Rejected { index, why }),
        }
    }
    (ready, rejected)
}

/// As many rows from the start as fit a statement, at least one.
fn within_bytes<'a, 'b>(rows: &'b [Ready<'a>]) -> &'b [Ready<'a>] {
    let mut bytes = 0;
    let fit = rows.iter().take_while(|row| {
        bytes += row.len();
        bytes <= STATEMENT_MAX_BYTES
    });
    &rows[..fit.count().max(1).min(rows.len())]
}

/// What became of the items, from what became of those that were sent.
fn merge(sent: Sent, ready: &[Ready<'_>], mut rejected: Vec<Rejected>, items: usize) -> Sent {
    let (refused, stopped) = match sent {
        Ok(refused) => (refused, None),
        Err(stopped) => (stopped.rejected.clone(), Some(stopped)),
    };
    rejected.extend(refused.into_iter().map(|row| Rejected { index: ready[row.index].index, ..row }));
    rejected.sort_by_key(|row| row.index);
    let Some(stopped) = stopped else { return Ok(rejected) };
    let taken = ready.get(stopped.taken).map_or(items, |row| row.index);
    rejected.retain(|row| row.index < taken);
    Err(Unavailable { taken, rejected, ..stopped })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(indexes: &[usize], bytes: usize) -> Vec<Ready<'static>> {
        let cells = || vec![Cell::Text("x".repeat(bytes).into())];
        indexes.iter().map(|index| Ready { index: *index, cells: cells() }).collect()
    }

    #[test]
    fn places_are_those_in_the_batch() {
        let row = |index| Rejected { index, why: String::new() };
        // Of six rows 0 and 3 were not sent.
        let ready = ready(&[1, 2, 4, 5], 1);
        assert_eq!(
            merge(Ok(vec![row(2)]), &ready, vec![row(0), row(3)], 6),
            Ok(vec![row(0), row(3), row(4)])
        );
        let stopped = |taken, rejected| Err(Unavailable { taken, rejected, ..Unavailable::default() });
        let all = vec![row(0), row(3)];
        assert_eq!(merge(stopped(0, vec![]), &ready, all.clone(), 6), stopped(1, vec![row(0)]));
        assert_eq!(
            merge(stopped(2, vec![row(1)]), &ready, all.clone(), 6),
            stopped(4, vec![row(0), row(2), row(3)])
        );
        assert_eq!(merge(stopped(4, vec![]), &ready, all.clone(), 6), stopped(6, all));
    }

    #[test]
    fn statements_are_bounded() {
        assert_eq!(within_bytes(&ready(&[0, 1, 2], 1)).len(), 3);
        assert_eq!(within_bytes(&ready(&[0, 1, 2], STATEMENT_MAX_BYTES / 3)).len(), 2);
        assert_eq!(within_bytes(&ready(&[0, 1, 2], STATEMENT_MAX_BYTES + 1)).len(), 1);
    }
}
