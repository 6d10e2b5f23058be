//! Stored messages that no node can read.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Optional body of `POST /api/v1/cluster/discard-unreadable`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DiscardRequest {
    /// Only report what would be discarded.
    pub dry_run: bool,
    /// Discard even if a member that may have a copy is down or has I/O errors.
    pub force: bool,
    /// Fail instead of discarding more than this many messages, such as those of an earlier dry run.
    pub max_messages: Option<u64>,
}

/// The stored messages that no member can read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnreadableMessages {
    /// Whether they were discarded. False for a dry run, and if there are none.
    pub discarded: bool,
    /// How many there are, counted once per consumer.
    pub messages: u64,
    /// The first 1,000 consumers that lose messages.
    pub consumers: Vec<AffectedConsumer>,
    /// Messages that the responding node lacks but another member has. They are repaired, and never discarded.
    pub repairable: u64,
    /// Members that may have a copy. Discarding requires `force` while there are any.
    pub unverified: Vec<UnverifiedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AffectedConsumer {
    /// `stream`, `work queue`, `flow`, `session` or `shared subscription`.
    pub kind: String,
    /// Its name, client ID or filter.
    pub name: String,
    /// Its unreadable messages, including dead letters.
    pub messages: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnverifiedMember {
    pub node: String,
    /// Why it cannot confirm that it has no copy.
    pub reason: String,
}
