//! The last 24 hours of the overview's charts. Each node records its own samples; a request merges them.

pub mod recorder;
mod ring;
mod series;
#[cfg(test)]
mod tests;
pub mod trends;

use std::io;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use cluster::store::DataDir;
use schemars::JsonSchema;
use serde::Deserialize;
use server::Node;
use util::env;

use self::ring::{Ring, SLOT_S, SLOTS};
pub use self::series::Window;
use self::series::{Scope, Step};
use crate::history::History;
use crate::inquiry::{Question, ask};
use crate::members::{member_of, named};
use crate::request::{Query, Reply, check_bounds};

const DEFAULT_RANGE_S: u64 = 3_600;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    /// How far back to go, in seconds: 10 to 86400. Default: 3600.
    range_s: Option<u64>,
    /// Only this node. Default: the whole cluster.
    node: Option<String>,
}

pub async fn show(State(node): State<Arc<Node>>, Query(query): Query<HistoryQuery>) -> Reply<History> {
    let range_s = query.range_s.unwrap_or(DEFAULT_RANGE_S);
    check_bounds("range_s", &range_s, &(SLOT_S..=SLOTS * SLOT_S))?;
    let member = member_of(&node)?;
    let status = member.raft.status();
    let (scope, nodes) = match &query.node {
        Some(name) => (Scope::Node, vec![named(&member, name)?]),
        None => (Scope::Cluster, status.members().map(|peer| (peer.node, peer.name.clone())).collect()),
    };
    let window = Window::last(range_s, env::wall_ms());
    let ids: Vec<_> = nodes.iter().map(|(id, _)| *id).collect();
    let (answers, failed) = ask::<Vec<Step>>(&node, &member, ids, &Question::History { window }).await;
    let series: Vec<_> = answers.into_iter().map(|(_, steps)| steps).collect();
    let mut unanswered: Vec<_> =
        nodes.into_iter().filter(|(id, _)| failed.contains(id)).map(|(_, name)| name).collect();
    unanswered.sort();
    Ok(Json(History { step_s: window.step_s(), points: series::merge(window, &series, scope), unanswered }))
}

/// This node's part of the history. Blocks.
pub fn here(node: &Node, window: Window) -> io::Result<Vec<Step>> {
    Ok(series::downsample(window, &ring_of(node).read(window.slots())?))
}

fn ring_of(node: &Node) -> Ring {
    Ring::new(
        DataDir::new(&node.config().node.data_dir).history(),
        &node.cluster_id().map_or([0; 16], |id| id.0),
    )
}
