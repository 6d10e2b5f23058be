//! The configuration of a running node.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use config::Effective;
use schemars::JsonSchema;
use serde::Deserialize;
use server::Node;

use crate::ErrorKind;
use crate::caller::Caller;
use crate::configuration::{ChangedKey, ConfigKey, Pending, Reloaded, RunningConfig};
use crate::error::ApiError;
use crate::inquiry::{Question, ask};
use crate::members::{member_of, named};
use crate::request::{Query, Reply, run_to_completion};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfigQuery {
    /// Name or ID of a member. Default: the node that receives the request.
    node: Option<String>,
}

/// A node's configuration, without secrets.
pub async fn show(State(node): State<Arc<Node>>, Query(query): Query<ConfigQuery>) -> Reply<RunningConfig> {
    // A node reports its own even before it has joined a cluster.
    let Some(wanted) = query.node.filter(|wanted| *wanted != node.info().name) else {
        return Ok(Json(here(&node)));
    };
    let member = member_of(&node)?;
    let (id, name) = named(&member, &wanted)?;
    let (mut answers, _) = ask::<RunningConfig>(&node, &member, [id], &Question::Config).await;
    answers.pop().map(|(_, config)| Json(config)).ok_or_else(|| {
        let message = format!("{name} did not respond: it is down, unreachable, or runs an older version");
        ApiError::new(ErrorKind::Unavailable, message)
    })
}

/// This node's configuration, without secrets.
pub fn here(node: &Node) -> RunningConfig {
    let loaded = node.configuration().loaded();
    let waiting = loaded.in_force.config().changed(loaded.read.config());
    let both = paired(&loaded.in_force, &loaded.read);
    let keys = both.map(|(key, read)| {
        let pending =
            waiting.contains(&key.key).then_some(Pending { value: read.value, origin: read.origin });
        ConfigKey { pending, ..key }
    });
    RunningConfig {
        node: node.info().name.clone(),
        file: node.configuration().file().map(|path| path.display().to_string()),
        read_at_s: loaded.read_at_s,
        error: loaded.error,
        keys: keys.collect(),
    }
}

/// Reads the configuration again and applies what can change while the node runs. If anything is wrong, nothing
/// changes.
pub async fn reload(State(node): State<Arc<Node>>, Extension(caller): Extension<Caller>) -> Reply<Reloaded> {
    run_to_completion(async move {
        let reload = server::reload(&node, &caller.name).await?;
        Ok(Reloaded {
            node: node.info().name.clone(),
            in_force: changes(&reload.before, &reload.in_force),
            needs_restart: changes(&reload.in_force, &reload.read),
        })
    })
    .await
}

/// Each key in both configurations, which may have different named listeners.
fn paired(one: &Effective, other: &Effective) -> impl Iterator<Item = (ConfigKey, ConfigKey)> {
    ConfigKey::all(&one.padded(other)).into_iter().zip(ConfigKey::all(&other.padded(one)))
}

fn changes(before: &Effective, after: &Effective) -> Vec<ChangedKey> {
    let changed = before.config().changed(after.config());
    paired(before, after)
        .filter(|(key, _)| changed.contains(&key.key))
        .map(|(before, after)| ChangedKey {
            key: before.key,
            before: before.value,
            after: after.value,
            applies: after.applies,
        })
        .collect()
}
