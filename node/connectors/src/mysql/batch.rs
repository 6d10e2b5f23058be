//! Runs the user's statement for many rows in two round trips. The client library cannot pipeline, and MariaDB's bulk
//! protocol supports neither MySQL nor `CALL`.
//!
//! 1. A prepared `SELECT ?, … INTO @_r0, …` binds the statement and all values to user variables.
//! 2. A multi-statement script, which names only those variables, has an `EXECUTE … USING` for each row. The server stops
//!    at the first error.
//!
//! Some proxies and compatible servers refuse such scripts. Each row then takes a round trip.

use std::future::Future;
use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, Params, Row, Value};

use super::{MySql, PARAMETERS_MAX, session, text, value, values, within};
use crate::table::{Cell, Database as _, Ready};

/// The column of the result that follows each committed call.
const COMMITTED: &str = "rookery_committed";
/// Stops a script of calls that the client has given up on: a scalar subquery fails with two rows.
const FAIL_IF_LATE: &str = "SET @_late = (SELECT 1 UNION ALL SELECT 2 FROM DUAL WHERE now(6) > @_deadline)";

/// A script runs on after the client has timed out. It must not commit then, or each retry would store the rows again.
const COMMIT_IF_IN_TIME: &str =
    "SET @_end = if(now(6) < @_deadline, 'COMMIT', 'DO 0'); PREPARE rookery FROM @_end; EXECUTE rookery";

/// Why a batch was not committed.
pub enum Stop {
    Timeout(String),
    Error(Error),
}

pub struct Batch<'a> {
    conn: &'a mut Conn,
    timeout: Duration,
    /// The calls that the server has confirmed.
    pub committed: usize,
    supports_scripts: bool,
    request_max_bytes: usize,
}

impl<'a> Batch<'a> {
    pub fn new(database: &'a mut MySql) -> Self {
        let request_max_bytes = database.request_max_bytes();
        let supports_scripts = database.supports_scripts;
        let (conn, timeout) = (&mut database.conn, database.plan.timeout);
        Self { conn, timeout, committed: 0, supports_scripts, request_max_bytes }
    }

    /// Whether a trivial script takes effect. If it does not, the connection may be unusable.
    pub async fn probe(mut self) -> bool {
        let probe = async {
            self.bind("SET @_probe = 1", &[]).await?;
            self.send(vec![format!("PREPARE rookery FROM {}; EXECUTE rookery", variable(0))]).await?;
            timed(self.timeout, self.conn.query_first::<Row, _>("SELECT @_probe")).await
        };
        matches!(probe.await, Ok(Some(row)) if text(&row, 0) == "1")
    }

    /// Commits the rows as one transaction. After [`Stop::Error`] it may be open.
    pub async fn run(&mut self, sql: &str, rows: &[Ready<'_>]) -> Result<(), Stop> {
        if self.supports_scripts && rows.len() > 1 {
            self.bind(sql, rows).await?;
            self.send(self.transaction(rows)).await?;
        } else {
            if rows.len() > 1 {
                timed(self.timeout, self.conn.query_drop("START TRANSACTION")).await?;
            }
            for row in rows {
                timed(self.timeout, self.conn.exec_drop(sql, values(&row.cells))).await?;
            }
        }
        if self.supports_scripts && !session::is_in_transaction(self.conn) {
            return Ok(());
        }
        timed(self.timeout, self.conn.query_drop("COMMIT")).await
    }

    /// Commits each row by itself. A procedure may commit or roll back, and the server does not say which it did, so no
    /// other row may share its transaction.
    pub async fn run_calls(&mut self, sql: &str, rows: &[Ready<'_>]) -> Result<(), Stop> {
        // Unlike START TRANSACTION, this lets a procedure set the isolation level. A catalog query may have left one open.
        const PRELUDE: [&str; 2] = ["SET autocommit = 0", "COMMIT"];
        if self.supports_scripts && rows.len() > 1 {
            self.bind(sql, rows).await?;
            let deadline = deadline(self.timeout);
            let calls = executions(rows)
                .map(|call| format!("{deadline}; {call}; {FAIL_IF_LATE}; COMMIT; SELECT 1 AS {COMMITTED}"));
            let prelude = format!("PREPARE rookery FROM {}; {}", variable(0), PRELUDE.join("; "));
            return self.send([prelude].into_iter().chain(calls).collect()).await;
        }
        for statement in PRELUDE {
            timed(self.timeout, self.conn.query_drop(statement)).await?;
        }
        for row in rows {
            timed(self.timeout, self.conn.exec_drop(sql, values(&row.cells))).await?;
            timed(self.timeout, self.conn.query_drop("COMMIT")).await?;
            self.committed += 1;
        }
        Ok(())
    }

    async fn bind(&mut self, sql: &str, rows: &[Ready<'_>]) -> Result<(), Stop> {
        // Numbers travel as text: MySQL fixes a parameter's type at its first number, and casts later strings to it.
        let cells = rows.iter().flat_map(|row| &row.cells).map(|cell| match cell {
            Cell::Int(number) => Value::from(number.to_string()),
            Cell::Float(number) => Value::from(format!("{number:e}")),
            other => value(other),
        });
        let mut values: Vec<Value> = [Value::from(sql)].into_iter().chain(cells).collect();
        // Padding keeps the statements few, and thus cached.
        values.resize(values.len().next_power_of_two().min(PARAMETERS_MAX), Value::NULL);
        let variables: Vec<String> = (0..values.len()).map(variable).collect();
        // MySQL parses the list of a SET recursively, and would run out of stack.
        let select = format!("SELECT {} INTO {}", vec!["?"; values.len()].join(","), variables.join(","));
        timed(self.timeout, self.conn.exec_drop(select, Params::Positional(values))).await
    }

    /// The statements that run the rows as one transaction. A slow one is left open.
    fn transaction(&self, rows: &[Ready<'_>]) -> Vec<String> {
        let begin = format!(
            "{}; PREPARE rookery FROM {}; START TRANSACTION",
            deadline(self.timeout / 2),
            variable(0)
        );
        [begin].into_iter().chain(executions(rows)).chain([COMMIT_IF_IN_TIME.to_owned()]).collect()
    }

    /// Runs the statements in as few requests as the server accepts. The timeout applies to each result.
    async fn send(&mut self, script: Vec<String>) -> Result<(), Stop> {
        let mut script = script.into_iter().peekable();
        while let Some(mut request) = script.next() {
            while let Some(next) = script.next_if(|next| request.len() + next.len() < self.request_max_bytes)
            {
                request.push(';');
                request.push_str(&next);
            }
            let mut results = timed(self.timeout, self.conn.query_iter(request)).await?;
            while !results.is_empty() {
                let is_marker =
                    matches!(results.columns_ref(), [column] if column.name_ref() == COMMITTED.as_bytes());
                self.committed += usize::from(is_marker);
                timed(self.timeout, results.for_each(drop)).await?;
            }
            // An error that follows a result is only reported here.
            timed(self.timeout, results.drop_result()).await?;
        }
        Ok(())
    }
}

fn deadline(after: Duration) -> String {
    format!("SET @_deadline = now(6) + INTERVAL {} MICROSECOND", after.as_micros())
}

/// For each row, the statements that restore the types of its numbers and execute it.
fn executions<'a>(rows: &'a [Ready<'a>]) -> impl Iterator<Item = String> {
    let mut variables = (1..).map(variable);
    rows.iter().map(move |row| {
        let names: Vec<String> = variables.by_ref().take(row.cells.len()).collect();
        let casts = row.cells.iter().zip(&names).filter_map(|(cell, name)| match cell {
            Cell::Int(_) => Some(format!("{name} = CAST({name} AS SIGNED)")),
            // MySQL before 8.0.17 cannot cast to DOUBLE.
            Cell::Float(_) => Some(format!("{name} = {name} * 1e0")),
            _ => None,
        });
        let casts = casts.collect::<Vec<_>>().join(", ");
        let set = if casts.is_empty() { casts } else { format!("SET {casts}; ") };
        let using = if names.is_empty() { "" } else { " USING " };
        format!("{set}EXECUTE rookery{using}{}", names.join(","))
    })
}

fn variable(number: usize) -> String {
    format!("@_r{number}")
}

async fn timed<T>(
    limit: Duration,
    exchange: impl Future<Output = mysql_async::Result<T>>,
) -> Result<T, Stop> {
    within(limit, exchange).await.map_err(Stop::Timeout)?.map_err(Stop::Error)
}
