//! Why an operator's request to a stream or a work queue fails.

use std::io;

use cluster::raft::Abandoned;
use mqtt::tenant;
use state::limits::TOMBSTONES_MAX;
use state::{Command, Outcome, SyntaxError, Unchanged, Unsupported};

use crate::log::ChangeFailed;
use crate::node::LocalNode;

#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    #[error(transparent)]
    Invalid(#[from] SyntaxError),
    #[error("tenant {0:?} not found: add it with `rookery tenants add`")]
    UnknownTenant(String),
    /// `NotFound`, `Exists`, `Full`, or `Conflict` for a work queue that is not empty.
    #[error(transparent)]
    Unchanged(#[from] Unchanged),
    #[error("offset {offset} is beyond the end of the stream, whose next offset is {next}")]
    BeyondEnd { offset: u64, next: u64 },
    #[error("no topic of the stream matches {0:?}: use full topics, such as those of its filter {1:?}")]
    Disjoint(String, String),
    #[error(
        "this node cannot read the message store: {0}; if no node has a copy, run `rookery cluster discard-unreadable`"
    )]
    Unreadable(#[from] io::Error),
    #[error("a selective purge needs a topic filter, a publisher or an offset, and none may be empty")]
    EmptySelector,
    #[error(
        "the stream has reached the maximum of {TOMBSTONES_MAX} erased ranges: lower its retention, or purge all of it"
    )]
    TooFragmented,
    #[error("the purge is incomplete after {purged} messages, and has to be repeated: {cause}")]
    Incomplete { purged: u64, cause: Box<Self> },
    #[error(transparent)]
    UpgradeInProgress(#[from] Unsupported),
    /// A change may still be applied.
    #[error(transparent)]
    Abandoned(#[from] Abandoned),
}

impl From<ChangeFailed> for SinkError {
    fn from(failed: ChangeFailed) -> Self {
        match failed {
            ChangeFailed::Unchanged(why) => why.into(),
            ChangeFailed::UpgradeInProgress(unsupported) => unsupported.into(),
            ChangeFailed::Abandoned(abandoned) => abandoned.into(),
        }
    }
}

impl LocalNode {
    /// As [`Self::change_sink`], for the declaration of `name`.
    pub(crate) async fn declare_sink(&self, name: &str, command: Command) -> Result<(), SinkError> {
        let tenant = tenant::split_name(name).map(|(tenant, _)| tenant);
        match (self.change_sink(command).await, tenant) {
            (Err(SinkError::Unchanged(Unchanged::NotFound)), Some(tenant)) => {
                Err(SinkError::UnknownTenant(tenant.to_owned()))
            }
            (declared, _) => declared.map(drop),
        }
    }

    /// Proposes a command for a stream or a work queue, and waits until every live node has applied it. Returns how many
    /// messages it has removed or moved.
    pub(crate) async fn change_sink(&self, command: Command) -> Result<u64, SinkError> {
        self.report_date();
        match self.log.change(command).await? {
            Outcome::Counted(count) => Ok(count),
            _ => Ok(0),
        }
    }

    /// See [`Command::Append`]. Returns how many messages had room.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn append_to_sink(
        &self,
        sink: state::Sink,
        messages: Vec<std::sync::Arc<mqtt::Message>>,
        expected_offset: Option<u64>,
    ) -> Result<u64, SinkError> {
        self.change_sink(Command::Append { sink, messages, expected_offset }).await
    }
}
