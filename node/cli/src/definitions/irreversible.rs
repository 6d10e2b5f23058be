//! Describes the effects of a change that applying the previous file again does not undo. The loss of stored messages,
//! which needs consent, is in [`risk`](super::risk).

use flows::Definition;

use super::model::{QueueSpec, StreamSpec};
use super::planner::diff::{Edit, edits};

pub const PASSWORD_REMOVAL: &str = "destroys its password, which is in no export";
pub const PASSWORD_UPDATE: &str = "destroys its current password, unless that is the same";
pub const UNLOCK: &str = "the user can log in from now on; no file locks it again";
pub const PROTECTED_USER: &str = "prune.keep_users protects it, so only `rookery users rm` removes it";
pub const FIRST_USER: &str =
    "the cluster's first user makes the ACL deny by default, even after that user is removed";
pub const TENANT_ENTRY: &str = "what belongs to a tenant is pruned only with --tenant";
pub const TENANT_ACL: &str = "deleting the table does not remove these rules; `rules = []` does";
pub const SCHEMA_UPDATE: &str = "waiting messages are decoded with the new schema too";
pub const STREAM_REMOVAL: &str =
    "recording stops, readers lose their positions, and offsets start again at 0";
pub const QUEUE_REMOVAL: &str = "messages no longer become jobs, and workers are disconnected";
pub const FLOW_REMOVAL: &str = "the flow loses its checkpoint, and misses what is published from now on";
pub const UNSUBSCRIBE: &str =
    "members miss what is published while they lack a subscription, and lose their positions in streams";

pub fn acl(old: &[String], new: &[String]) -> Vec<String> {
    let restrictions: Vec<&str> = edits(old, new)
        .into_iter()
        .filter_map(|edit| match edit {
            Edit::Remove(_, rule) => Some(rule).filter(|rule| rule.starts_with("allow")),
            Edit::Add(_, rule) => Some(rule).filter(|rule| rule.starts_with("deny")),
        })
        .collect();
    let covers_reading =
        |rule: &&str| rule.split([' ', ',']).any(|word| matches!(word, "any" | "subscribe" | "consume"));
    let mut effects = Vec::new();
    if !restrictions.is_empty() {
        effects.push("denied publishes are lost");
    }
    if restrictions.iter().any(covers_reading) {
        effects.push(
            "new subscriptions are refused; messages of existing ones are withheld, and lost after 24 hours",
        );
    }
    effects.into_iter().map(str::to_owned).collect()
}

pub fn stream(old: &StreamSpec, new: &StreamSpec) -> Vec<String> {
    let mut effects = Vec::from_iter(dropped_filters(&old.filters, &new.filters));
    if is_lowered(old.max_age.0, new.max_age.0)
        || is_lowered(old.max_bytes.0, new.max_bytes.0)
        || is_lowered(old.max_per_topic.0, new.max_per_topic.0)
    {
        effects.push("messages are deleted as they exceed the lower limit".to_owned());
    }
    effects.extend(forgotten_ids(old.dedup_window.0, new.dedup_window.0));
    effects
}

pub fn queue(old: &QueueSpec, new: &QueueSpec) -> Vec<String> {
    let mut effects = Vec::from_iter(dropped_filters(&old.filters, &new.filters));
    if new.max_attempts < old.max_attempts || new.ack_timeout.0 < old.ack_timeout.0 {
        effects.push("jobs become dead letters sooner, and then need a redrive".to_owned());
    }
    effects.extend(forgotten_ids(old.dedup_window.0, new.dedup_window.0));
    effects
}

pub fn flow(old: &Definition, new: &Definition) -> Vec<String> {
    let mut effects = Vec::new();
    if new.to != old.to {
        effects.push("messages, including those that wait, go to the new target and not to the old one");
    } else if new.with != old.with {
        effects.push("messages, including those that wait, are sent with the new options");
    } else if old.paused && !new.paused {
        effects.push("the waiting messages are sent");
    }
    if new.sql != old.sql || new.from != old.from || new.from_with != old.from_with {
        effects.push("messages are selected by the new statement and source, and are not read again");
    }
    let mut effects: Vec<_> = effects.into_iter().map(str::to_owned).collect();
    effects.extend(forgotten_ids(old.dedup_window_ms, new.dedup_window_ms));
    effects
}

/// `None` is unlimited.
fn is_lowered(old: Option<u64>, new: Option<u64>) -> bool {
    new.unwrap_or(u64::MAX) < old.unwrap_or(u64::MAX)
}

fn dropped_filters(old: &[String], new: &[String]) -> Option<String> {
    let dropped: Vec<_> = old.iter().filter(|filter| !new.contains(filter)).map(String::as_str).collect();
    (!dropped.is_empty())
        .then(|| format!("messages that match only {} are no longer stored", dropped.join(", ")))
}

/// `None` is no deduplication.
fn forgotten_ids(old_window_ms: Option<u64>, new_window_ms: Option<u64>) -> Option<String> {
    (new_window_ms < old_window_ms).then(|| "forgets the message IDs outside the new dedup window".to_owned())
}
