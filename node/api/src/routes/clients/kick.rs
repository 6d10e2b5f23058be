//! Kicking clients, whichever node they are connected to.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use broker::{CONSUMER_PREFIX, audit};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use server::Node;
use state::{Incarnation, Span};
use util::env;

use super::{confined, no_such_client, page};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::clients::{ClientFilter, KickRequest, Kicked};
use crate::error::ApiError;
use crate::guard::is_still_admitted;
use crate::inquiry::{Question, ask};
use crate::members::{member_of, wait_committed};
use crate::request::{Body, Path, Query, Reply, check_bounds, run_to_completion};
use crate::tenancy::{Name, View};

/// Bounds for the number of clients to kick per second.
const KICK_RATES: RangeInclusive<u32> = 1..=10_000;
/// Most clients that one request kicks, and how long it may take, seconds.
const KICKED_MAX: usize = 1_000;
const KICKED_WITHIN_S: usize = 10;
/// How often to check whether a client has gone.
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Kicking {
    /// Close the connection, but keep a persistent session.
    #[serde(default)]
    keep_session: bool,
}

pub async fn one(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(id): Name,
    Query(Kicking { keep_session }): Query<Kicking>,
) -> Reply<()> {
    run_to_completion(async move {
        let ended = end_client(&node, &id, None, keep_session).await;
        audit::noted(&caller.name, "client_kicked", &id, ended)
    })
    .await
}

/// Refuses to change the queue of a flow. It is stored as a session, but only the flow may end or alter it.
pub fn refuse_flow_queue(id: &str) -> Result<(), ApiError> {
    let Some(flow) = id.strip_prefix(CONSUMER_PREFIX) else { return Ok(()) };
    let what =
        format!("{id:?} is reserved for the queue of the flow {flow:?}: change or remove the flow instead");
    Err(ApiError::new(ErrorKind::Conflict, what))
}

/// Ends a connection, and the session unless `keep_session`. `listed`: only if the client still has this incarnation.
async fn end_client(
    node: &Arc<Node>,
    id: &str,
    listed: Option<Incarnation>,
    keep_session: bool,
) -> Result<(), ApiError> {
    refuse_flow_queue(id)?;
    let member = member_of(node)?;
    let known = member.broker.state().sessions().client(id);
    let known = known.filter(|client| listed.is_none_or(|listed| client.incarnation == listed));
    let Some(state::ClientInfo { incarnation, owner, .. }) = known else {
        return Err(no_such_client(id));
    };
    if !keep_session {
        return wait_committed(member.broker.disconnect.end_session(id)).await;
    }
    let Some((owner, _)) = owner else { return Ok(()) };
    let question = Question::Disconnect { client: id.to_owned(), incarnation };
    let (answers, _) = ask::<()>(node, &member, [owner], &question).await;
    if answers.is_empty() {
        let what = format!("the node that {id:?} is connected to did not respond");
        return Err(ApiError::new(ErrorKind::Unavailable, what));
    }
    let is_there = || {
        let client = member.broker.state().sessions().client(id);
        client.is_some_and(|client| client.owner.is_some() && client.incarnation == incarnation)
    };
    let gone = async {
        while is_there() {
            tokio::time::sleep(DISCONNECT_POLL_INTERVAL).await;
        }
        Ok::<_, ApiError>(())
    };
    wait_committed(gone).await
}

/// A bulk action.
// It takes the place of an id in the path: a separate route would hide a client with that name.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Kick,
}

/// Kicks the next clients that match a filter, up to a limit. Returns when all of them are gone.
pub async fn some(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path(Action::Kick): Path<Action>,
    Body(mut request): Body<KickRequest>,
) -> Reply<Kicked> {
    let ClientFilter { node: on, user, address, like, search, .. } = &request.filter;
    let has_blank = [on, user, address, like, search].into_iter().any(|text| text.as_deref() == Some(""));
    // An empty string matches every id. Most likely it is an unset variable of a script.
    if request.filter == ClientFilter::default() || has_blank {
        return Err(ApiError::invalid(
            "the filter is empty or has an empty field: it could match every client in the cluster",
        ));
    }
    if request.filter.tenant.is_some() {
        return Err(ApiError::invalid("filter.tenant: unknown field; use the query parameter `tenant`"));
    }
    request.filter = confined(request.filter, &view);
    request.cursor = request.cursor.map(|cursor| view.cursor(cursor));
    check_bounds("rate_per_s", &request.rate_per_s, &KICK_RATES)?;
    run_to_completion(async move {
        let ended = end_clients(&node, &caller, &request).await.map(|kicked| view.show(kicked));
        if request.dry_run {
            return ended;
        }
        let count = ended.as_ref().map_or(0, |kicked| kicked.clients.len());
        let what = json!({ "filter": request.filter, "count": count });
        audit::noted(&caller.name, "clients_kicked", &what, ended)
    })
    .await
}

async fn end_clients(node: &Arc<Node>, caller: &Caller, request: &KickRequest) -> Result<Kicked, ApiError> {
    let limit = KICKED_MAX.min(KICKED_WITHIN_S * request.rate_per_s as usize);
    let mut filter = request.filter.clone();
    if request.keep_session {
        // Only connected clients have a connection to close.
        filter.connected.get_or_insert(true);
    }
    let page = page(node, &filter, Span::after(request.cursor.clone()), limit).await?;
    if !request.dry_run {
        let (began, keep_session) = (env::now(), request.keep_session);
        let mut kicks = Vec::with_capacity(page.clients.len());
        for (n, client) in page.clients.iter().enumerate() {
            let due = Duration::from_secs(n as u64) / request.rate_per_s;
            tokio::time::sleep_until(began + due).await;
            // Closing only a connection bypasses the log, which would check the credential.
            if !is_still_admitted(node, caller) {
                let what = format!("the credential expired or was revoked after {n} clients were kicked");
                return Err(ApiError::new(ErrorKind::Unauthenticated, what));
            }
            let (node, id, listed) = (node.clone(), client.id.clone(), Some(client.incarnation));
            let kick = async move { end_client(&node, &id, listed, keep_session).await };
            kicks.push(env::spawn(broker::inherit_credential(kick)));
        }
        for kick in kicks {
            match kick.await {
                // It has disconnected or reconnected by itself.
                Ok(Err(error)) if error.kind == ErrorKind::NotFound => {}
                Ok(done) => done?,
                Err(_) => return Err(ApiError::new(ErrorKind::Unavailable, "the node is stopping")),
            }
        }
    }
    let clients = page.clients.into_iter().map(|client| client.id).collect();
    Ok(Kicked { clients, next: page.next, unanswered: page.unanswered })
}
