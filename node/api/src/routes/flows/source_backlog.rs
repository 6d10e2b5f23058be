//! Guards the backlog of a flow with a source. It stays in the other system, so the flow cannot take it along to another
//! source or `FROM`.

use std::sync::Arc;

use flows::Definition;
use server::Node;
use sql::Statement;

use super::counters::{self, Counters};
use super::find;
use crate::ErrorKind;
use crate::error::ApiError;
use crate::members::member_of;

/// Younger messages are in flight. A busy flow always has some, and has the time to finish them when it is changed.
const STUCK_MS: u64 = 500;

/// # Errors
/// `new` would no longer read what waits for the flow.
pub async fn check(node: &Arc<Node>, name: &str, new: &Definition) -> Result<(), ApiError> {
    let Ok((old, _)) = find(node, name) else { return Ok(()) };
    let sources = |flow: &Definition| Statement::parse(&flow.sql).ok().map(|sql| sql.sources().to_vec());
    if old.from.is_none() || (old.from == new.from && sources(&old) == sources(new)) {
        return Ok(());
    }
    let Counters { nodes, .. } = Counters::of(node, &*member_of(node)?, vec![name.to_owned()]).await;
    let status = counters::sum(counters::of_each_node(nodes).iter().map(|on| &on.status)).unwrap_or_default();
    if status.waiting == 0 || status.oldest_ms < STUCK_MS {
        return Ok(());
    }
    let what = format!(
        "{} messages from the source of {name} are waiting, and changing the source or FROM would \
         abandon them: fix or change the target first, or remove the flow to discard them",
        status.waiting
    );
    Err(ApiError::new(ErrorKind::Conflict, what))
}
