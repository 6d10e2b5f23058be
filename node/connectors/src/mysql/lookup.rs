//! The queries of `auth.database` against MySQL and MariaDB.

use std::sync::Arc;
use std::time::Duration;

use auth_backends::database::{Parameters, Placeholder, Query, RECORDS_MAX, Record};
use mysql_async::consts::ColumnType;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, Params, Row, Value};

use super::connect;
use super::errors::{refusal, told};
use crate::accounts::{Driver, Failed, Statement};
use crate::table::{Dialect, Refusal, Server};
use crate::{BadTarget, Context, Options};

pub struct Lookup {
    conn: Conn,
    is_plaintext_fallback: bool,
}

impl Driver for Lookup {
    type Endpoint = (Server, Duration);
    type Query = Statement;

    fn endpoint(options: &mut Options, timeout: Duration) -> Result<Self::Endpoint, BadTarget> {
        Ok((Server::take(options, Dialect::MySql)?, timeout))
    }

    fn parse(text: &str, kind: Query) -> Result<(Statement, Vec<Placeholder>), String> {
        // The default collations ignore case, accents and trailing spaces. One account would have many names, and
        // could evade the bans and the rules for its own.
        let marker = if kind == Query::User { "CAST(? AS BINARY)" } else { "?" };
        let statement = Statement::parse(text, Dialect::MySql, &|_| marker.to_owned())?;
        let placeholders = statement.placeholders.clone();
        Ok((statement, placeholders))
    }

    async fn connect((server, timeout): &Self::Endpoint, context: &Arc<Context>) -> Result<Self, String> {
        let (mut conn, warning) = connect::open(server, *timeout, context).await?;
        // The server ends a query that has timed out here. MySQL and MariaDB each execute only their own comment.
        let (milliseconds, seconds) = (timeout.as_millis(), timeout.as_secs_f64());
        // `autocommit` is already set, and only keeps the list from being empty.
        let limits = format!(
            "SET SESSION autocommit = 1 /*!50708 , max_execution_time = {milliseconds} */ \
             /*M!100101 , max_statement_time = {seconds} */"
        );
        conn.query_drop(limits).await.map_err(|error| told(&error))?;
        Ok(Self { conn, is_plaintext_fallback: warning.is_some() })
    }

    fn is_plaintext_fallback(&self) -> bool {
        self.is_plaintext_fallback
    }

    async fn query(&mut self, statement: &Statement, parameters: &Parameters) -> Result<Vec<Record>, Failed> {
        let values: Vec<_> = statement.values(parameters).into_iter().map(Value::from).collect();
        let values = if values.is_empty() { Params::Empty } else { Params::Positional(values) };
        let mut result =
            self.conn.exec_iter(&*statement.sql, values).await.map_err(|error| failed(&error))?;
        let mut rows = Vec::new();
        while rows.len() < RECORDS_MAX
            && let Some(row) = result.next().await.map_err(|error| failed(&error))?
        {
            rows.push(row);
        }
        result.drop_result().await.map_err(|error| failed(&error))?;
        rows.iter().map(record).collect()
    }
}

fn failed(error: &Error) -> Failed {
    /// MySQL's notice before it closes an idle connection.
    const IDLE_TIMEOUT: u16 = 4031;
    match refusal(error, |_| false) {
        Refusal::Unanswered(why) | Refusal::Unavailable(why) => Failed::Connection(why),
        _ if matches!(error, Error::Server(answer) if answer.code == IDLE_TIMEOUT) => {
            Failed::Connection(told(error))
        }
        Refusal::Rows(why) | Refusal::Failed(why) => Failed::Query(why),
    }
}

fn record(row: &Row) -> Result<Record, Failed> {
    let mut record = Record::new();
    for (index, column) in row.columns_ref().iter().enumerate() {
        let name = column.name_str().to_ascii_lowercase();
        let unsupported =
            || Failed::Query(format!("the column {name} is neither text nor an integer: cast it"));
        let value = match row.as_ref(index) {
            None | Some(Value::NULL) => serde_json::Value::Null,
            Some(Value::Int(number)) => (*number).into(),
            Some(Value::UInt(number)) => (*number).into(),
            Some(Value::Bytes(bits)) if column.column_type() == ColumnType::MYSQL_TYPE_BIT => {
                bits.iter().fold(0, |number: u64, byte| (number << 8) | u64::from(*byte)).into()
            }
            Some(Value::Bytes(bytes)) => std::str::from_utf8(bytes).map_err(|_| unsupported())?.into(),
            Some(_) => return Err(unsupported()),
        };
        record.insert(name, value);
    }
    Ok(record)
}
