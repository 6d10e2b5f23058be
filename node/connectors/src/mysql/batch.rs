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
use crate::table::{Cell, Database as _, Ready, is_plain_dml};

/// The error of a failed [guard](Batch::guard): `ER_SP_DOES_NOT_EXIST`, as for a missing savepoint.
const GUARD_ERROR: u16 = 1305;
const FIRST_GUARD: &str = "rookery_first_row";
const LATER_GUARD: &str = "rookery_later_row";

/// A script runs on after the client has timed out. It must not commit then, or each retry would store the rows again.
const COMMIT_IF_IN_TIME: &str =
    "SET @_end = if(now(6) < @_deadline, 'COMMIT', 'DO 0'); PREPARE rookery FROM @_end; EXECUTE rookery";

/// Why a batch was not committed.
pub enum Stop {
    Timeout(String),
    Error(Error),
    /// A procedure ended the transaction of earlier rows. The server does not say whether it committed them.
    TransactionEnded,
}

pub struct Batch<'a> {
    conn: &'a mut Conn,
    timeout: Duration,
    is_mariadb: bool,
    supports_scripts: bool,
    request_max_bytes: usize,
}

impl<'a> Batch<'a> {
    pub fn new(database: &'a mut MySql) -> Self {
        let request_max_bytes = database.request_max_bytes();
        let (is_mariadb, supports_scripts) = (database.is_mariadb, database.supports_scripts);
        let (conn, timeout) = (&mut database.conn, database.plan.timeout);
        Self { conn, timeout, is_mariadb, supports_scripts, request_max_bytes }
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

    /// Commits the rows. After [`Stop::Error`] a transaction may be open.
    pub async fn run(mut self, sql: &str, rows: &[Ready<'_>]) -> Result<(), Stop> {
        if let [row] = rows {
            return self.run_alone(sql, row).await;
        }
        if !self.supports_scripts {
            return self.run_row_by_row(sql, rows).await;
        }
        self.bind(sql, rows).await?;
        match self.send(self.transaction(rows, !is_plain_dml(sql))).await {
            Ok(()) if session::is_in_transaction(self.conn) => {
                timed(self.timeout, self.conn.query_drop("COMMIT")).await
            }
            // The procedure manages its own transactions, and no earlier row was at stake.
            Err(stop) if stop.is_guard(FIRST_GUARD) => {
                self.send(executions(rows).skip(1).map(|execution| execution + "; COMMIT").collect()).await
            }
            Err(stop) if stop.is_guard(LATER_GUARD) => Err(Stop::TransactionEnded),
            done => done,
        }
    }

    /// Starts no transaction, so that a procedure may set the isolation level. It may also leave one open.
    async fn run_alone(&mut self, sql: &str, row: &Ready<'_>) -> Result<(), Stop> {
        timed(self.timeout, self.conn.exec_drop(sql, values(&row.cells))).await?;
        timed(self.timeout, self.conn.query_drop("COMMIT")).await
    }

    /// The equivalent of the script, with the server's status flags in place of the guards.
    async fn run_row_by_row(&mut self, sql: &str, rows: &[Ready<'_>]) -> Result<(), Stop> {
        let needs_guards = !is_plain_dml(sql);
        timed(self.timeout, self.conn.query_drop("START TRANSACTION")).await?;
        for (index, row) in rows.iter().enumerate() {
            timed(self.timeout, self.conn.exec_drop(sql, values(&row.cells))).await?;
            if needs_guards && !session::is_in_transaction(self.conn) {
                if index > 0 {
                    return Err(Stop::TransactionEnded);
                }
                for row in &rows[1..] {
                    self.run_alone(sql, row).await?;
                }
                break;
            }
        }
        timed(self.timeout, self.conn.query_drop("COMMIT")).await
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
    fn transaction(&self, rows: &[Ready<'_>], needs_guards: bool) -> Vec<String> {
        let mut script = vec![format!(
            "SET @_deadline = now(6) + INTERVAL {} MICROSECOND; PREPARE rookery FROM {}; START TRANSACTION",
            self.timeout.as_micros() / 2,
            variable(0)
        )];
        for (index, execution) in executions(rows).enumerate() {
            script.push(execution);
            if needs_guards {
                script.push(self.guard(if index == 0 { FIRST_GUARD } else { LATER_GUARD }));
            }
        }
        script.push(COMMIT_IF_IN_TIME.to_owned());
        script
    }

    /// A statement that fails outside a transaction, with `name` in its message. Later rows would otherwise be
    /// autocommitted ahead of those that a procedure has rolled back.
    fn guard(&self, name: &str) -> String {
        if self.is_mariadb {
            // Its engine Aria refuses savepoints.
            format!(
                "IF NOT @@in_transaction THEN \
                 SIGNAL SQLSTATE '42000' SET MYSQL_ERRNO = {GUARD_ERROR}, MESSAGE_TEXT = '{name}'; END IF"
            )
        } else {
            format!("SAVEPOINT {name}; RELEASE SAVEPOINT {name}")
        }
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
                timed(self.timeout, results.for_each(drop)).await?;
            }
            // An error that follows a result is only reported here.
            timed(self.timeout, results.drop_result()).await?;
        }
        Ok(())
    }
}

impl Stop {
    fn is_guard(&self, name: &str) -> bool {
        matches!(self, Self::Error(Error::Server(error)) if error.code == GUARD_ERROR && error.message.contains(name))
    }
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
