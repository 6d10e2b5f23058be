//! The session state that flows and `auth.database` rely on. Server defaults and `init_connect` can change all of it.

use std::time::Duration;

use mysql_async::consts::StatusFlags;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Result};

/// The server's modes, made strict, without the two that alter values. They are overwritten rather than removed because
/// `EMPTY_STRING_IS_NULL` also applies to the literals of this expression.
const SQL_MODE: &str = "replace(replace(concat_ws(',', 'STRICT_ALL_TABLES', @@sql_mode), \
    'EMPTY_STRING_IS_NULL', 'STRICT_ALL_TABLES'), 'PAD_CHAR_TO_FULL_LENGTH', 'STRICT_ALL_TABLES')";

/// `lock_timeout` keeps an abandoned statement from waiting for a lock indefinitely.
pub async fn configure(conn: &mut Conn, lock_timeout: Duration) -> Result<()> {
    // The handshake asks for the same, but the server may ignore it.
    conn.query_drop("SET NAMES utf8mb4 COLLATE utf8mb4_general_ci").await?;
    let (seconds, unlimited) = (lock_timeout.as_secs().max(1), u64::MAX);
    // A select limit would truncate a table's columns, or a user's rules.
    conn.query_drop(format!(
        "SET SESSION autocommit = 1, sql_mode = {SQL_MODE}, time_zone = '+00:00', \
         unique_checks = 1, sql_select_limit = {unlimited}, lock_wait_timeout = {seconds}, \
         innodb_lock_wait_timeout = {seconds}"
    ))
    .await?;
    // Only if necessary: ProxySQL pins a session that sets it, and some compatible servers lack it.
    let completion =
        conn.query_first::<mysql_async::Row, _>("SHOW SESSION VARIABLES LIKE 'completion_type'").await?;
    if completion.is_some_and(|row| super::text(&row, 1) != "NO_CHAIN") {
        conn.query_drop("SET SESSION completion_type = 0").await?;
    }
    // Autocommit does not end a transaction that `init_connect` has started explicitly.
    conn.query_drop("COMMIT").await
}

/// Makes new tables transactional if the server's default engine is not.
pub async fn prefer_transactional_engine(conn: &mut Conn) -> Result<()> {
    const IS_NEEDED: &str = "SELECT 1 FROM information_schema.engines d, information_schema.engines i \
        WHERE d.engine = @@default_storage_engine AND d.transactions = 'NO' \
        AND i.engine = 'InnoDB' AND i.support IN ('YES', 'DEFAULT')";
    match conn.query_first::<mysql_async::Row, _>(IS_NEEDED).await {
        Ok(Some(_)) => conn.query_drop("SET SESSION default_storage_engine = InnoDB").await,
        // Compatible servers may have no storage engines.
        Ok(None) | Err(mysql_async::Error::Server(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether a transaction was open after the last successful statement.
pub fn is_in_transaction(conn: &Conn) -> bool {
    conn.last_ok_packet().is_some_and(|ok| ok.status_flags().contains(StatusFlags::SERVER_STATUS_IN_TRANS))
}
