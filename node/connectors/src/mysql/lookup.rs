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
}

/// Bytewise comparison, which uses the column's index.
const EXACT: &str = "CAST(? AS BINARY)";
/// MariaDB's `UUID` type compares with the 16 bytes, not with the bytes of the text.
const UUID_BYTES: &str = "UNHEX(REPLACE(?, '-', ''))";
/// The explicit collation makes the server convert the column instead of the value, so it uses no index.
const WIDENED: &str = "(CONVERT(? USING utf8mb4) COLLATE utf8mb4_general_ci)";
/// The character sets in which a name may have other bytes than in UTF-8. latin1 is for tables in other databases.
const CHARACTER_SETS: &str = "SELECT 'latin1' UNION SELECT character_set_name FROM information_schema.columns \
    WHERE table_schema = DATABASE() AND character_set_name NOT LIKE 'utf8%'";

pub struct Select {
    kind: Query,
    text: String,
    /// Compares by the columns' collations.
    collated: Statement,
}

impl Select {
    /// The statement with `marker` in place of each placeholder.
    fn with(&self, marker: &str) -> Result<Statement, Failed> {
        Statement::parse(&self.text, Dialect::MySql, &|_| marker.to_owned()).map_err(Failed::Query)
    }
}

impl Driver for Lookup {
    type Endpoint = (Server, Duration);
    type Query = Select;

    fn endpoint(options: &mut Options, timeout: Duration) -> Result<Self::Endpoint, BadTarget> {
        Ok((Server::take(options, Dialect::MySql)?, timeout))
    }

    fn parse(text: &str, kind: Query) -> Result<(Select, Vec<Placeholder>), String> {
        let collated = Statement::parse(text, Dialect::MySql, &|_| "?".to_owned())?;
        let placeholders = collated.placeholders.clone();
        Ok((Select { kind, text: text.to_owned(), collated }, placeholders))
    }

    async fn connect((server, timeout): &Self::Endpoint, context: &Arc<Context>) -> Result<Self, String> {
        let mut conn = connect::open(server, *timeout, context).await?;
        // The server ends a query that has timed out here. MySQL and MariaDB each execute only their own comment.
        let (milliseconds, seconds) = (timeout.as_millis(), timeout.as_secs_f64());
        // `autocommit` is already set, and only keeps the list from being empty.
        let limits = format!(
            "SET SESSION autocommit = 1 /*!50708 , max_execution_time = {milliseconds} */ \
             /*M!100101 , max_statement_time = {seconds} */"
        );
        conn.query_drop(limits).await.map_err(|error| told(&error))?;
        Ok(Self { conn })
    }

    async fn query(&mut self, select: &Select, parameters: &Parameters) -> Result<Vec<Record>, Failed> {
        if select.kind == Query::User {
            return self.find_user(select, parameters).await;
        }
        match self.run(&select.collated, parameters).await {
            // A column's character set may lack a character of one value, while the other values still select rows.
            Err(Failed::Data(_)) => self.run(&select.with(WIDENED)?, parameters).await,
            result => result,
        }
    }
}

impl Lookup {
    /// Finds the user whose name is spelled exactly as the client's. The default collations ignore case, accents and
    /// trailing spaces, so one account would have many names, and could evade the bans and the rules for its own.
    ///
    /// Every statement here can use an index, so no choice of name causes a table scan.
    async fn find_user(&mut self, select: &Select, parameters: &Parameters) -> Result<Vec<Record>, Failed> {
        let as_utf8 = self.run(&select.with(EXACT)?, parameters).await?;
        let is_ascii = select.collated.values(parameters).into_iter().flatten().all(str::is_ascii);
        if is_ascii && !as_utf8.is_empty() {
            return Ok(as_utf8);
        }
        // The same bytes spell different names in different character sets. The collation tells which match is real.
        let similar = self.run_or_empty(&select.collated, parameters).await?;
        let is_real = |rows: &[Record]| !rows.is_empty() && rows.iter().all(|row| similar.contains(row));
        if similar.is_empty() || is_real(&as_utf8) {
            return Ok(as_utf8);
        }
        let sets: Vec<Row> = self.conn.query(CHARACTER_SETS).await.map_err(|error| failed(&error))?;
        let recoded = |set: &Row| format!("CAST(CONVERT(? USING {}) AS BINARY)", super::text(set, 0));
        let mut markers: Vec<String> = sets.iter().map(recoded).collect();
        if select.collated.values(parameters).into_iter().flatten().all(is_canonical_uuid) {
            markers.push(UUID_BYTES.to_owned());
        }
        for marker in markers {
            let rows = self.run_or_empty(&select.with(&marker)?, parameters).await?;
            if is_real(&rows) {
                return Ok(rows);
            }
        }
        Ok(as_utf8)
    }

    /// A value that cannot be converted to a character set matches no row.
    async fn run_or_empty(
        &mut self,
        statement: &Statement,
        parameters: &Parameters,
    ) -> Result<Vec<Record>, Failed> {
        match self.run(statement, parameters).await {
            Err(Failed::Data(_)) => Ok(Vec::new()),
            result => result,
        }
    }

    async fn run(&mut self, statement: &Statement, parameters: &Parameters) -> Result<Vec<Record>, Failed> {
        let values: Vec<_> = statement.values(parameters).into_iter().map(Value::from).collect();
        let values = if values.is_empty() { Params::Empty } else { Params::Positional(values) };
        // Preparing involves no values, so what fails here fails for everybody.
        let prepared = self.conn.prep(&*statement.sql).await.map_err(|error| match failed(&error) {
            Failed::Data(why) => Failed::Query(why),
            other => other,
        })?;
        let mut result = self.conn.exec_iter(&prepared, values).await.map_err(|error| failed(&error))?;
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

fn is_canonical_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'))
}

fn failed(error: &Error) -> Failed {
    /// MySQL's notice before it closes an idle connection.
    const IDLE_TIMEOUT: u16 = 4031;
    /// An invalid regular expression, several rows where one is expected, a value that the column's character set lacks
    /// ("illegal mix of collations"), and a `SIGNAL`.
    const OF_VALUES: [u16; 7] = [1139, 1172, 1242, 1267, 1270, 1271, 1644];
    match refusal(error, |_| false) {
        Refusal::Unanswered(why) | Refusal::Unavailable(why) => Failed::Connection(why),
        _ if matches!(error, Error::Server(answer) if answer.code == IDLE_TIMEOUT) => {
            Failed::Connection(told(error))
        }
        _ if matches!(error, Error::Server(answer) if OF_VALUES.contains(&answer.code)) => {
            Failed::Data(told(error))
        }
        Refusal::Rows(why) => Failed::Data(why),
        Refusal::Failed(why) => Failed::Query(why),
    }
}

fn record(row: &Row) -> Result<Record, Failed> {
    let mut record = Record::new();
    for (index, column) in row.columns_ref().iter().enumerate() {
        let name = column.name_str().to_ascii_lowercase();
        let unsupported =
            || Failed::Data(format!("the column {name} is neither text nor an integer: cast it"));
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
