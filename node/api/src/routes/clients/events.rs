//! What has happened to a client lately, on all nodes.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use broker::ClientEvent;
use server::{Member, Node};

use crate::clients::ClientEventInfo;
use crate::inquiry::{Question, ask};
use crate::members::{Names, member_of};
use crate::request::{Path, Reply};

/// Most events in an answer.
const EVENTS_MAX: usize = 100;

pub async fn list(State(node): State<Arc<Node>>, Path(client): Path<String>) -> Reply<Vec<ClientEventInfo>> {
    let member = member_of(&node)?;
    let live = Names::new(&member).0.into_keys();
    let (answers, _) =
        ask::<Vec<ClientEventInfo>>(&node, &member, live, &Question::ClientEvents { client }).await;
    let mut events: Vec<ClientEventInfo> = answers.into_iter().flat_map(|(_, events)| events).collect();
    events.sort_by_key(|event| Reverse(event.at_ms));
    events.truncate(EVENTS_MAX);
    Ok(Json(events))
}

/// The events on this node, the newest first.
pub fn here(member: &Member, client: &str) -> Vec<ClientEventInfo> {
    let conn = member.broker.clients().get(client);
    let events = member.broker.observers.client_log.of(client, conn.as_deref(), EVENTS_MAX).into_iter();
    let node = &member.info().name;
    let shown = events.map(|ClientEvent { at_ms, what }| ClientEventInfo {
        at_ms,
        node: node.clone(),
        event: what.name().to_owned(),
        text: what.text(),
    });
    shown.collect()
}
