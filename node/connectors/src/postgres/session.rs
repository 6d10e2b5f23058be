//! The settings that flows rely on, which the server, a database or a role may have turned off.
//!
//! They are overridden per transaction: a pooler would lose a session's `SET` or leak it to other clients, and refuses
//! startup options.

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::errors::refusal;
use crate::table::Refusal;

/// With `synchronous_commit` off, a crash loses acknowledged commits; every other level flushes the WAL, and is kept.
/// With `array_nulls` off, a null element is stored as the text `NULL`.
pub const BEGIN_WITH_OVERRIDES: &str = "BEGIN; SET LOCAL array_nulls = on; \
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'";

/// Overrides `synchronous_commit` within an INSERT, where there can be no transaction block.
pub const RETURNING_OVERRIDE: &str = " RETURNING CASE current_setting('synchronous_commit') \
    WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END";

pub async fn lacks_array_nulls(client: &Client) -> Result<bool, Error> {
    Ok(!client.query_typed("SELECT 1 WHERE current_setting('array_nulls') = 'off'", &[]).await?.is_empty())
}

/// Waits until all earlier commits are flushed, also on synchronous standbys. A commit only waits if its transaction has
/// written to the WAL, and a logical message is the one write that needs no table.
pub async fn flush_earlier_commits(client: &Client) -> Result<(), Error> {
    const FLUSH: &str = "SELECT CASE level WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END, \
        pg_logical_emit_message(true, 'rookery', '') FROM current_setting('synchronous_commit') AS level \
        WHERE level = 'off' OR current_setting('synchronous_standby_names') <> ''";
    match client.batch_execute(FLUSH).await {
        // The server lacks these functions, or denies them. Waiting would not change that.
        Err(error)
            if error.code().is_some_and(|state| matches!(state.code().get(..2), Some("42" | "0A"))) =>
        {
            Ok(())
        }
        done => done,
    }
}

pub async fn needs_overrides(client: &Client) -> Result<bool, Error> {
    const ANY_OFF: &str =
        "SELECT 1 WHERE 'off' IN (current_setting('synchronous_commit'), current_setting('array_nulls'))";
    match client.simple_query(ANY_OFF).await {
        Ok(messages) => Ok(messages.iter().any(|message| matches!(message, SimpleQueryMessage::Row(_)))),
        // Other servers that speak the protocol lack these settings.
        Err(error) if matches!(refusal(&error, |_| false), Refusal::Failed(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether the statement cannot run in a transaction block, such as a procedure that commits.
pub fn forbids_transaction_block(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(&SqlState::INVALID_TRANSACTION_TERMINATION | &SqlState::ACTIVE_SQL_TRANSACTION)
    )
}
