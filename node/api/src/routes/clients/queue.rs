//! The queue of a client: deliveries at QoS 1 and 2 that are not complete.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use broker::audit;
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Member, Node};
use session::Unsettled;
use state::{Body, Pending, RecordSource, packet_id_of};

use super::kick::refuse_flow_queue;
use super::no_such_client;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::clients::{QueuePage, QueuedInfo};
use crate::error::ApiError;
use crate::inquiry::{PageBudget, Question, ask};
use crate::members::{member_of, wait_committed};
use crate::messages::Purged;
use crate::request::{Query, Reply, page_limit, run_to_completion};
use crate::tenancy::{Name, View};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listing {
    cursor: Option<u64>,
    limit: Option<usize>,
}

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Name(id): Name,
    Query(Listing { cursor, limit }): Query<Listing>,
) -> Reply<QueuePage> {
    queue_page(&node, id, cursor.unwrap_or(0), page_limit(limit)).await.map(|page| view.json(page))
}

pub async fn purge(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(id): Name,
) -> Reply<Purged> {
    refuse_flow_queue(&id)?;
    let member = member_of(&node)?;
    if !member.broker.state().sessions().client(&id).ok_or_else(|| no_such_client(&id))?.persistent {
        let what = format!("{id:?} has a clean session: kick the client to discard its queue");
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    run_to_completion(async move {
        let purged = wait_committed(member.broker.disconnect.purge_session(&id)).await;
        audit::noted(&caller.name, "client_queue_purged", &id, purged).map(|purged| Purged { purged })
    })
    .await
}

async fn queue_page(
    node: &Arc<Node>,
    client: String,
    from: u64,
    limit: usize,
) -> Result<QueuePage, ApiError> {
    let member = member_of(node)?;
    let known = member.broker.state().sessions().client(&client).ok_or_else(|| no_such_client(&client))?;
    let owner = known.owner.map_or(node.id(), |(node, _)| node);
    let question = Question::Queue { client: client.clone(), from, limit };
    let (answers, _) = ask::<Option<QueuePage>>(node, &member, [owner], &question).await;
    if let Some((_, answer)) = answers.into_iter().next() {
        return answer.ok_or_else(|| no_such_client(&client));
    }
    if !known.persistent {
        let what = format!("the node that holds the queue of {client:?} did not respond");
        return Err(ApiError::new(ErrorKind::Unavailable, what));
    }
    // The replicated state has the queue too, but not which messages were sent.
    let page = queue_here(member, client, from, limit).await;
    Ok(page.unwrap_or_default())
}

/// The queue of a client as this node knows it; `None`: there is no such client.
pub async fn queue_here(member: Arc<Member>, client: String, from: u64, limit: usize) -> Option<QueuePage> {
    let backlogs = member.broker.backlogs.clone();
    backlogs.read(move |_| read_queue(&member, &client, from, limit)).await
}

/// Blocks.
fn read_queue(member: &Member, client: &str, from: u64, limit: usize) -> Option<QueuePage> {
    let (broker, now_ms) = (&member.broker, member.broker.clock().now_ms());
    let (info, listing) = {
        let state = broker.state();
        (state.sessions().client(client)?, state.queue_listing(client))
    };
    let conn = broker.clients().owner(client, info.incarnation);
    let (mut page, mut room) = (QueuePage::default(), PageBudget::new(limit));
    // `read_bytes`: the size of a message that is read from disk for its topic.
    let mut add = |message: QueuedInfo, read_bytes: usize| {
        let has_room = room.take(read_bytes + message.topic.as_ref().map_or(0, String::len));
        if has_room {
            page.messages.push(message);
        } else {
            page.next = Some(message.position.to_string());
        }
        has_room
    };
    if let Some(listing) = listing {
        let (store, next) = (&**broker.backlogs.store(), conn.map(|conn| conn.queued().next_seq()));
        for pending in listing.page(from, limit + 1, store) {
            let read_bytes =
                if matches!(pending.body, Body::Inline(_)) { 0 } else { pending.body.size_bytes() };
            if !add(pending_info(&pending, store, next, info.owner.is_none(), now_ms), read_bytes) {
                break;
            }
        }
    } else if let Some(conn) = conn {
        for unsettled in conn.deliveries().unsettled(from, limit + 1) {
            if !add(unsettled_info(&unsettled), 0) {
                break;
            }
        }
    }
    Some(page)
}

/// An entry of a persistent session. `next`: the position to be sent next, if known; `is_away`: the client is not
/// connected.
fn pending_info(
    pending: &Pending,
    store: &dyn RecordSource,
    next: Option<u64>,
    is_away: bool,
    now_ms: u64,
) -> QueuedInfo {
    let message = pending.body.read(store).ok();
    QueuedInfo {
        position: pending.position,
        packet_id: pending.reserved.then(|| packet_id_of(pending.position)),
        topic: message.as_ref().map(|message| message.topic().to_string()),
        qos: pending.qos as u8,
        bytes: message.as_ref().map(|message| message.payload().len() as u64),
        age_s: Some(now_ms.saturating_sub(pending.received_ms) / 1_000),
        sent: match next {
            Some(next) => Some(pending.dup || pending.position < next),
            None => is_away.then_some(pending.dup),
        },
    }
}

/// An entry of a clean session.
fn unsettled_info(unsettled: &Unsettled) -> QueuedInfo {
    let message = unsettled.message.as_ref();
    QueuedInfo {
        position: unsettled.position,
        packet_id: unsettled.sent.then(|| packet_id_of(unsettled.position)),
        topic: message.map(|message| message.topic().to_string()),
        qos: unsettled.qos as u8,
        bytes: message.map(|message| message.payload().len() as u64),
        age_s: None,
        sent: Some(unsettled.sent),
    }
}
