//! Users, rules and bans, and how all settings are changed. A change is in force on every node when the request returns.

mod audited;
pub mod bans;
pub mod first_user;
pub mod names;
mod namesakes;
pub mod quotas;
pub mod rules;
pub mod user_batch;
pub mod users;

use auth::prepare_username;
use broker::audit;
use serde_json::Value;
use server::{Member, Node};
use state::Change;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};

/// Longest name of a group or its member, and longest value and reason of a ban, bytes.
pub const NAME_MAX_BYTES: usize = 1_024;

/// Makes a change, and records it in the audit log.
pub async fn change(
    node: &Node,
    caller: &Caller,
    action: &'static str,
    change: Change,
) -> Result<(), ApiError> {
    let in_force = node.member().map(|member| {
        let state = member.broker.state();
        let (rules, revision) = state.settings().rules();
        (rules.clone(), revision)
    });
    let (rules, revision) = in_force.unwrap_or_default();
    let shown = audited::describe(&change, &rules, revision);
    change_shown(node, caller, action, change, shown).await
}

/// As [`change`]. The audit log gets `shown`.
pub async fn change_shown(
    node: &Node,
    caller: &Caller,
    action: &'static str,
    change: Change,
    shown: Value,
) -> Result<(), ApiError> {
    let changed = async { wait_committed(member_of(node)?.broker.node.change_settings(change)).await };
    audit::noted(&caller.name, action, &shown, changed.await)
}

/// The normalised name of a user of the cluster; `None`: there is no such user.
pub fn user_of_cluster(member: &Member, name: &str) -> Option<String> {
    prepare_username(name).ok().filter(|name| member.broker.state().settings().user(name).is_some())
}
