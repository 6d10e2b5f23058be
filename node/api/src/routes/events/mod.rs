//! Searches the event logs of all nodes.

pub mod recorder;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use auth::Role;
use axum::extract::State;
use axum::{Extension, Json};
use broker::DropStage;
use broker::events::host_of;
use mqtt::Tenant;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use server::{Member, Node};
use state::DropReason;
use util::env;

use crate::caller::Caller;
use crate::events::{Event, EventKind, EventList};
use crate::guard::forbidden;
use crate::inquiry::{PageBudget, Question, ask};
use crate::members::{Names, member_of};
use crate::request::{Query, Reply, check_bounds, page_limit};
use crate::tenancy::View;

/// A source's events beyond this many are the first to be left out of a result.
const FAIR_SHARE: usize = 5;

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventQuery {
    /// Only events that contain all of these words, in any field and any case.
    search: Option<String>,
    /// Only this kind. `admin` requires an administrator of the cluster.
    kind: Option<EventKind>,
    /// Only events of the last seconds.
    since_s: Option<u64>,
    limit: Option<usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Search {
    query: EventQuery,
    tenant: Option<Tenant>,
    is_admin: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Hit {
    event: Event,
    /// Every node records it, so counts do not add up.
    is_replicated: bool,
}

pub async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    View(tenant): View,
    Query(query): Query<EventQuery>,
) -> Reply<EventList> {
    check_bounds("the length of search", &query.search.as_ref().map_or(0, String::len), &(0..=256))?;
    let (member, limit) = (member_of(&node)?, page_limit(query.limit));
    let is_admin = caller.admission.role() == Some(Role::Admin) && tenant.is_none();
    if query.kind == Some(EventKind::Admin) && !is_admin {
        return Err(forbidden("administrative events require the role admin outside tenants"));
    }
    let is_filtered = query.kind.is_some() || query.search.as_ref().is_some_and(|words| !words.is_empty());
    let (names, question) =
        (Names::of_members(&member), Question::Events(Search { query, tenant, is_admin }));
    let (answers, failed) = ask::<(Vec<Hit>, bool)>(&node, &member, names.ids(), &question).await;
    let is_partial = answers.iter().any(|(_, (_, is_truncated))| *is_truncated);
    let (mut hits, is_truncated) =
        select(merge(answers.into_iter().flat_map(|(_, (hits, _))| hits).collect()), limit);
    if is_filtered {
        hits.sort_by_key(recency);
    }
    let events = hits.into_iter().map(|hit| hit.event).collect();
    Ok(Json(EventList { events, truncated: is_partial || is_truncated, unanswered: names.of_all(failed) }))
}

/// This node's matches, and whether it has more. Blocks.
pub fn here(node: &Node, member: &Member, Search { query, tenant, is_admin }: Search) -> (Vec<Hit>, bool) {
    let recorded = node.events().rejections().into_iter().chain(node.events().operations());
    let recorded = recorded.map(|event| (event.kind == EventKind::Alarm, Arc::unwrap_or_clone(event)));
    let drops = member.broker.node.drops.by_client().flat_map(|(client, mut summaries)| {
        // A denied publish is among the rejections, with its user and address.
        summaries.retain(|drop| (drop.stage, drop.reason) != (DropStage::Publish, DropReason::Denied));
        summaries.into_iter().map(move |drop| (drop.stage == DropStage::Queue, drop.to_event(&client)))
    });
    let (view, words, now_ms) =
        (View(tenant), query.search.unwrap_or_default().to_lowercase(), env::wall_ms());
    let since_ms = query.since_s.map_or(0, |since_s| now_ms.saturating_sub(since_s.saturating_mul(1_000)));
    let hits = recorded.chain(drops).filter_map(|(is_replicated, event)| {
        let is_visible = match event.kind {
            EventKind::Admin => is_admin,
            EventKind::Alarm => view.tenant().is_none(),
            _ => view.has_name(&event.subject),
        };
        let last_ms = if event.active { now_ms } else { event.last_ms };
        if !is_visible || last_ms < since_ms || query.kind.is_some_and(|kind| kind != event.kind) {
            return None;
        }
        let event = view.show(Event { last_ms, nodes: vec![node.info().name.clone()], ..event });
        let text = event.texts().collect::<Vec<_>>().join(" ").to_lowercase();
        words.split_whitespace().all(|word| text.contains(word)).then_some(Hit { event, is_replicated })
    });
    select(hits.collect(), page_limit(query.limit))
}

/// Combines a client's repetitions on different nodes, and the overlapping periods of an alarm.
fn merge(mut hits: Vec<Hit>) -> Vec<Hit> {
    let identity = |Hit { event, is_replicated }: &Hit| {
        let detail = match event.kind {
            EventKind::Alarm => Default::default(),
            _ if event.subject.is_empty() => (event.text.clone(), host_of(&event.address)),
            _ => (event.text.clone(), String::new()),
        };
        (
            event.kind as u8,
            *is_replicated,
            event.action.clone(),
            event.subject.clone(),
            event.user.clone(),
            detail,
        )
    };
    hits.sort_by_cached_key(|hit| (identity(hit), hit.event.first_ms));
    hits.dedup_by(|next, kept| {
        let is_same = identity(next) == identity(kept)
            && match kept.event.kind {
                EventKind::Admin => false,
                EventKind::Alarm => kept.event.active || next.event.first_ms <= kept.event.last_ms,
                _ => true,
            };
        if is_same {
            let (is_replicated, next, kept) = (kept.is_replicated, &mut next.event, &mut kept.event);
            kept.count = if is_replicated { kept.count.max(next.count) } else { kept.count + next.count };
            kept.active |= next.active;
            next.topics.iter().for_each(|topic| kept.add_topic(topic));
            kept.nodes.append(&mut next.nodes);
            kept.nodes.sort();
            kept.nodes.dedup();
            if next.last_ms > kept.last_ms {
                (kept.last_ms, kept.address, kept.text) =
                    (next.last_ms, next.address.clone(), next.text.clone());
            }
        }
        is_same
    });
    hits
}

fn recency(hit: &Hit) -> Reverse<(bool, u64)> {
    Reverse((hit.event.active, hit.event.last_ms))
}

/// The newest hits, with each source's excess at the end; and whether any were left out.
fn select(mut hits: Vec<Hit>, limit: usize) -> (Vec<Hit>, bool) {
    let (total, mut room) = (hits.len(), PageBudget::new(limit));
    hits.sort_by_key(recency);
    let mut counts = HashMap::<_, usize>::new();
    let (fair, excess): (Vec<_>, Vec<_>) = hits.into_iter().partition(|Hit { event, .. }| {
        let source = if event.user.is_empty() { host_of(&event.address) } else { event.user.clone() };
        let count = counts.entry((source, event.action.clone())).or_default();
        *count += 1;
        event.active || *count <= FAIR_SHARE
    });
    let hits: Vec<_> = fair
        .into_iter()
        .chain(excess)
        .take_while(|hit| room.take(hit.event.texts().map(str::len).sum()))
        .collect();
    let is_truncated = hits.len() < total;
    (hits, is_truncated)
}
