//! The queries of `auth.database` against PostgreSQL.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use auth_backends::database::{Parameters, Placeholder, Query, RECORDS_MAX, Record};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Error, Row};

use super::connect::Connection;
use super::errors::{refusal, told};
use super::{INFERRED, Parameter};
use crate::accounts::{Driver, Failed, Statement};
use crate::table::{Dialect, Refusal, Server};
use crate::{BadTarget, Context, Options};

pub struct Lookup(Connection);

pub struct Select {
    statement: Statement,
    /// Whether NULL may stand in for a value that its column cannot hold.
    allows_null: bool,
}

impl Driver for Lookup {
    /// With the connect timeout of each host.
    type Endpoint = (Server, Duration);
    type Query = Select;

    fn endpoint(options: &mut Options, timeout: Duration) -> Result<Self::Endpoint, BadTarget> {
        let mut server = Server::take(options, Dialect::Postgres)?;
        server.libpq.application_name.get_or_insert_with(|| "rookery auth".to_owned());
        // A standby can answer these queries.
        server.libpq.needs_writable.get_or_insert(false);
        let share = timeout.div_f64(server.hosts.len() as f64);
        Ok((server, share))
    }

    fn parse(text: &str, query: Query) -> Result<(Select, Vec<Placeholder>), String> {
        let Statement { sql, placeholders } =
            Statement::parse(text, Dialect::Postgres, &|number| Dialect::Postgres.parameter(number))?;
        // NULL is not unequal to anything either, so a client could choose an ID that hides its deny rules.
        let allows_null = query != Query::Acl || !has_negation(&sql);
        // As JSON, enums and other custom types need no catalog lookup, whose prepared statements a pooler would lose.
        // The line break ends a trailing comment.
        let sql = format!(
            "SELECT row_to_json(rookery_row)::text FROM ({sql}\n) AS rookery_row LIMIT {RECORDS_MAX}"
        );
        let statement = Statement { sql, placeholders: placeholders.clone() };
        Ok((Select { statement, allows_null }, placeholders))
    }

    async fn connect((server, timeout): &Self::Endpoint, context: &Arc<Context>) -> Result<Self, String> {
        Connection::open(server, *timeout, context).await.map(Self)
    }

    async fn query(&mut self, select: &Select, parameters: &Parameters) -> Result<Vec<Record>, Failed> {
        let Select { statement, allows_null } = select;
        let values = statement.values(parameters);
        let mut values: Vec<_> =
            values.into_iter().map(|value| Parameter(value.map(Cow::Borrowed))).collect();
        loop {
            let mut typed: Vec<(&(dyn ToSql + Sync), Type)> = Vec::with_capacity(values.len());
            for value in &values {
                typed.push((value, INFERRED.clone()));
            }
            let error = match self.0.client.query_typed(&statement.sql, &typed).await {
                Ok(rows) => return rows.iter().map(record).collect(),
                Err(error) => error,
            };
            // A value that its column cannot hold, such as `ann` for a uuid, equals no row. NULL says the same, and leaves
            // the query's other conditions in effect.
            match rejected_parameter(&error).and_then(|index| values.get_mut(index)) {
                Some(Parameter(value @ Some(_))) if *allows_null => *value = None,
                _ => return Err(failed(&error)),
            }
        }
    }

    /// The server may be waiting for a lock, and would do so with one more process for each login.
    fn abort(self, context: &Arc<Context>) {
        self.0.cancel(context);
    }
}

/// Errs towards `true`: it also looks into literals and comments.
fn has_negation(sql: &str) -> bool {
    let mut words = sql.split(|it: char| !it.is_alphanumeric() && it != '_');
    sql.contains("<>") || sql.contains('!') || words.any(|word| word.eq_ignore_ascii_case("not"))
}

/// The index of the parameter that the server could not convert to its type or encoding. Only the error's context has it,
/// since PostgreSQL 14.
fn rejected_parameter(error: &Error) -> Option<usize> {
    let context = error.as_db_error()?.where_()?;
    let (_, rest) = context.split_once("unnamed portal parameter $")?;
    let number: usize = rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()?;
    number.checked_sub(1)
}

/// Cardinality violations, data exceptions, domain constraints, program limits, and exceptions raised by PL/pgSQL. An
/// error with a position is about the query's own text.
fn is_about_data(error: &Error) -> bool {
    error.as_db_error().is_some_and(|answer| {
        answer.position().is_none()
            && ["21", "22", "23", "54", "P0"].iter().any(|class| answer.code().code().starts_with(class))
    })
}

fn failed(error: &Error) -> Failed {
    match refusal(error, |_| false) {
        Refusal::Unanswered(why) | Refusal::Unavailable(why) => Failed::Connection(why),
        _ if is_about_data(error) => Failed::Data(told(error)),
        Refusal::Rows(_) | Refusal::Failed(_) => Failed::Query(told(error)),
    }
}

fn record(row: &Row) -> Result<Record, Failed> {
    let json: &str = row.try_get(0).map_err(|error| Failed::Query(told(&error)))?;
    let record: Record = serde_json::from_str(json).map_err(|error| Failed::Data(error.to_string()))?;
    Ok(record.into_iter().map(|(column, value)| (column.to_ascii_lowercase(), value)).collect())
}
