//! Delayed messages: what waits, and cancelling it.

use std::sync::Arc;

use auth::is_same_name;
use axum::Extension;
use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::{ChangeFailed, audit};
use futures::future::try_join_all;
use mqtt::topic;
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Member, Node};
use state::{Delayed, DelayedId, Unchanged};

use super::messages::{levels_max, properties_shown};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::delayed::{DelayedCleared, DelayedInfo, DelayedMessage, DelayedPage};
use crate::error::ApiError;
use crate::inquiry::PageBudget;
use crate::members::{member_of, wait_committed};
use crate::request::{Paging, Path, Query, Reply, page_limit, run_to_completion};
use crate::tenancy::View;

/// Messages that one step of a bulk cancellation examines under the state's lock, and at most cancels.
const CLEAR_BATCH: usize = 1_024;

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<DelayedPage> {
    let after =
        cursor.map(|cursor| position(&cursor).ok_or_else(|| ApiError::invalid("cursor: invalid value")));
    let (after, limit) = (after.transpose()?, page_limit(limit));
    let member = member_of(&node)?;
    let mut found = first_after(&member, &view, after, limit).await;
    let mut room = PageBudget::new(limit);
    let fitting = found.iter().take_while(|(_, delayed)| room.take(delayed.message.topic().len())).count();
    let is_last = found.len() < limit && fitting == found.len();
    found.truncate(fitting);
    let next = found.last().filter(|_| !is_last).map(|(id, delayed)| format!("{}-{id}", delayed.due_ms));
    let now_ms = member.broker.clock().now_ms();
    let messages = found.iter().map(|(id, delayed)| info(*id, delayed, now_ms)).collect();
    Ok(view.json(DelayedPage { messages, next }))
}

/// Up to `limit` of the view's messages.
async fn first_after(
    member: &Member,
    view: &View,
    mut after: Option<(u64, DelayedId)>,
    limit: usize,
) -> Vec<(DelayedId, Arc<Delayed>)> {
    let (mut found, step) = (Vec::new(), if view.tenant().is_some() { CLEAR_BATCH } else { limit });
    while found.len() < limit {
        let batch = member.broker.state().delayed().after(after, step);
        let Some((id, last)) = batch.last() else { break };
        after = Some((last.due_ms, *id));
        found.extend(batch.into_iter().filter(|(_, delayed)| view.has_topic(delayed.message.topic())));
        tokio::task::yield_now().await;
    }
    found.truncate(limit);
    found
}

fn find(member: &Member, view: &View, id: &str) -> Result<(DelayedId, Arc<Delayed>), ApiError> {
    let number = id.parse().map_err(|_| none_with(id))?;
    let delayed = member.broker.state().delayed().get(number).cloned();
    let delayed = delayed.filter(|delayed| view.has_topic(delayed.message.topic()));
    Ok((number, delayed.ok_or_else(|| none_with(id))?))
}

/// The due time and the id in a cursor.
fn position(cursor: &str) -> Option<(u64, DelayedId)> {
    let (due_ms, id) = cursor.split_once('-')?;
    Some((due_ms.parse().ok()?, id.parse().ok()?))
}

pub async fn show(
    State(node): State<Arc<Node>>,
    view: View,
    Path(id): Path<String>,
) -> Reply<DelayedMessage> {
    let member = member_of(&node)?;
    let (number, delayed) = find(&member, &view, &id)?;
    let message = &delayed.message;
    Ok(view.json(DelayedMessage {
        info: info(number, &delayed, member.broker.clock().now_ms()),
        // Clocks of milliseconds may have taken some of its last second.
        expiry_s: delayed.lifetime_ms().map(|lifetime_ms| lifetime_ms.div_ceil(1_000)),
        properties: properties_shown(message.properties()),
        payload_base64: STANDARD.encode(message.payload()),
    }))
}

/// `now_ms`: the cluster's time.
fn info(id: DelayedId, delayed: &Delayed, now_ms: u64) -> DelayedInfo {
    let message = &delayed.message;
    let user = delayed.sender.as_ref().and_then(|sender| sender.user.as_deref());
    DelayedInfo {
        id: id.to_string(),
        topic: message.topic().to_string(),
        due_in_s: delayed.due_ms.saturating_sub(now_ms) / 1_000,
        publisher: message.publisher().to_string(),
        username: user.map(str::to_owned),
        bytes: message.payload().len() as u64,
        qos: message.qos as u8,
        retain: message.retain,
    }
}

fn none_with(id: &str) -> ApiError {
    ApiError::new(ErrorKind::NotFound, format!("delayed message {id:?} not found"))
}

/// Returns when no live node has the message any more.
pub async fn cancel(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path(id): Path<String>,
) -> Reply<()> {
    run_to_completion(async move {
        let cancelled = async {
            let member = member_of(&node)?;
            let (number, _) = find(&member, &view, &id)?;
            let cancelled = wait_committed(member.broker.delayed.cancel(number)).await;
            cancelled.map_err(|error| if error.kind == ErrorKind::NotFound { none_with(&id) } else { error })
        };
        audit::noted(&caller.name, "delayed_cancelled", &id, cancelled.await)
    })
    .await
}

/// All given conditions must hold.
#[derive(Debug, serde::Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Selection {
    /// Only messages from this user.
    user: Option<String>,
    /// Only messages from this client ID.
    client: Option<String>,
    /// Only messages for topics that this filter matches.
    filter: Option<String>,
    /// Count the matching messages without cancelling them.
    #[serde(default)]
    dry_run: bool,
}

impl Selection {
    fn check(&self, levels_max: usize) -> Result<(), ApiError> {
        let Some(filter) = &self.filter else {
            let is_empty = self.user.is_none() && self.client.is_none();
            return if is_empty {
                Err(ApiError::invalid("user, client or filter is required"))
            } else {
                Ok(())
            };
        };
        topic::valid_filter(filter, levels_max)
            .map_err(|error| ApiError::invalid(format!("filter: {error}")))?;
        if topic::is_delayed(filter) || topic::parse_share(filter).is_some() {
            return Err(ApiError::invalid(
                "filter: use the target topics, without $delayed/SECONDS/ or $share/",
            ));
        }
        Ok(())
    }

    fn matches(&self, delayed: &Delayed) -> bool {
        let user = delayed.sender.as_ref().and_then(|sender| sender.user.as_deref());
        self.user.as_deref().is_none_or(|wanted| user.is_some_and(|user| is_same_name(user, wanted)))
            && self.client.as_deref().is_none_or(|wanted| *delayed.message.publisher() == *wanted)
            && self.filter.as_deref().is_none_or(|filter| topic::matches(filter, delayed.message.topic()))
    }
}

/// Cancels the selected messages. Returns when no live node has them any more.
pub async fn clear(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Query(selection): Query<Selection>,
) -> Reply<DelayedCleared> {
    selection.check(levels_max(&node))?;
    let selection = Selection {
        user: selection.user.map(|user| view.name(user)),
        client: selection.client.map(|id| view.name(id)),
        filter: selection.filter.map(|filter| view.topic(filter)),
        ..selection
    };
    run_to_completion(async move {
        let cleared = cancel_all(&node, &view, &selection).await;
        if selection.dry_run {
            return cleared;
        }
        audit::noted(&caller.name, "delayed_cleared", &selection, cleared)
    })
    .await
}

async fn cancel_all(node: &Node, view: &View, selection: &Selection) -> Result<DelayedCleared, ApiError> {
    let broker = &member_of(node)?.broker;
    let cancel = |id| async move {
        match broker.delayed.cancel(id).await {
            Ok(()) => Ok(1),
            // It was published or cancelled meanwhile.
            Err(ChangeFailed::Unchanged(Unchanged::NotFound)) => Ok(0),
            Err(error) => Err(error),
        }
    };
    let (mut after, mut cancelled) = (None, 0);
    loop {
        // The placeholder of an unloaded state would end the walk early, and it would be reported as complete.
        let batch = broker.node.loaded_state().await.delayed().after(after, CLEAR_BATCH);
        let Some((id, last)) = batch.last() else { return Ok(DelayedCleared { cancelled }) };
        after = Some((last.due_ms, *id));
        let selected = batch
            .iter()
            .filter(|(_, delayed)| view.has_topic(delayed.message.topic()) && selection.matches(delayed));
        let ids: Vec<DelayedId> = selected.map(|(id, _)| *id).collect();
        cancelled += if selection.dry_run {
            ids.len() as u64
        } else {
            wait_committed(try_join_all(ids.into_iter().map(cancel))).await?.iter().sum::<u64>()
        };
        tokio::task::yield_now().await;
    }
}
