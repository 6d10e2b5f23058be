//! The dead letters of work queues.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::{SinkError, audit};
use serde_json::json;
use server::{Member, Node};
use state::limits::DEAD_HOLES_MAX;
use state::{FailureReason, Unchanged};

use super::jobs::{failure_shown, start_of};
use super::messages::properties_shown;
use super::queues::{authorize_purge, find};
use super::sinks::Sink;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::messages::Purged;
use crate::queues::{DeadLetter, DeadLetterInfo, DeadLetterPage, Redriven};
use crate::request::{Paging, Path, Query, Reply, page_limit, run_to_completion};
use crate::tenancy::{Name, View};

/// A redrive takes a commit per batch. This is below the command line's request timeout.
const REDRIVE_TIMEOUT: Duration = Duration::from_secs(50);

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Name(name): Name,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<DeadLetterPage> {
    let (from, member) = (start_of(cursor)?, member_of(&node)?);
    let letters = member.broker.work_queues.dead_letters(&name, from, page_limit(limit)).await;
    let letters = letters.map_err(|error| Sink::Queue(&name).error(error))?;
    // A short page does not imply the end.
    let end = find(&member, &name)?.dead.ranges().last().map_or(0, |ids| ids.end);
    let next = letters.last().map(|last| last.id + 1).filter(|next| *next < end);
    let dead_letters = letters.into_iter().map(|letter| info(&seen_in(&view, letter))).collect();
    Ok(view.json(DeadLetterPage { dead_letters, next: next.map(|next| next.to_string()) }))
}

pub async fn show(
    State(node): State<Arc<Node>>,
    view: View,
    Path((name, id)): Path<(String, u64)>,
) -> Reply<DeadLetter> {
    let name = view.name(name);
    let member = member_of(&node)?;
    let letter = member.broker.work_queues.dead_letter(&name, id).await;
    let letter = seen_in(&view, letter.map_err(|error| explain(&member, &name, Some(id), error))?);
    let message = &letter.message;
    let properties = match letter.failure.reason {
        FailureReason::Flow => properties_shown(&flows::envelope::unambiguous_properties(message)),
        _ => properties_shown(message.properties()),
    };
    Ok(view.json(DeadLetter {
        info: info(&letter),
        qos: message.qos as u8,
        publisher: message.publisher().to_string(),
        properties,
        payload_base64: STANDARD.encode(message.payload()),
    }))
}

/// The envelope of a flow's dead letter has global names.
fn seen_in(view: &View, letter: broker::DeadLetter) -> broker::DeadLetter {
    let tenant = view.tenant().filter(|_| letter.failure.reason == FailureReason::Flow);
    match tenant.and_then(|tenant| flows::envelope::localized(&letter.message, tenant)) {
        Some(message) => broker::DeadLetter { message, ..letter },
        None => letter,
    }
}

fn info(letter: &broker::DeadLetter) -> DeadLetterInfo {
    let failure = &letter.failure;
    DeadLetterInfo {
        id: letter.id,
        job_id: failure.job,
        topic: letter.message.topic().to_string(),
        bytes: letter.message.payload().len() as u64,
        attempts: failure.attempts,
        failure: failure_shown(&failure.reason, &letter.message),
        enqueued_ms: failure.enqueued_ms,
        failed_ms: letter.failed_ms,
    }
}

/// Distinguishes errors about a dead letter from those about its queue.
fn explain(member: &Member, name: &str, id: Option<u64>, error: SinkError) -> ApiError {
    match (error, id) {
        (SinkError::Unchanged(Unchanged::NotFound), Some(id)) if find(member, name).is_ok() => {
            ApiError::new(ErrorKind::NotFound, format!("the work queue {name:?} has no dead letter {id}"))
        }
        (SinkError::Unchanged(Unchanged::Full), _) => {
            let what = format!(
                "{DEAD_HOLES_MAX} dead letters were removed out of order, which is the limit: redrive or purge the \
                 oldest one first"
            );
            ApiError::new(ErrorKind::Conflict, what)
        }
        (error, _) => Sink::Queue(name).error(error),
    }
}

pub async fn purge_all(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
) -> Reply<Purged> {
    run_to_completion(purge(node, caller, name, None)).await
}

pub async fn purge_one(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path((name, id)): Path<(String, u64)>,
) -> Reply<Purged> {
    let name = view.name(name);
    run_to_completion(purge(node, caller, name, Some(id))).await
}

async fn purge(node: Arc<Node>, caller: Caller, name: String, id: Option<u64>) -> Result<Purged, ApiError> {
    let member = member_of(&node)?;
    authorize_purge(&node, &caller, "dead_letters_purged", &name)?;
    let purged = wait_committed(async {
        let purged = member.broker.work_queues.purge_dead(&name, id).await;
        purged.map_err(|error| explain(&member, &name, id, error))
    });
    let purged =
        audit::noted(&caller.name, "dead_letters_purged", &json!({ "queue": name, "id": id }), purged.await)?;
    Ok(Purged { purged })
}

pub async fn redrive_all(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
) -> Reply<Redriven> {
    run_to_completion(redrive(member_of(&node)?, caller, name, None)).await
}

pub async fn redrive_one(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path((name, id)): Path<(String, u64)>,
) -> Reply<Redriven> {
    let name = view.name(name);
    run_to_completion(redrive(member_of(&node)?, caller, name, Some(id))).await
}

async fn redrive(
    member: Arc<Member>,
    caller: Caller,
    name: String,
    id: Option<u64>,
) -> Result<Redriven, ApiError> {
    let redriven =
        match tokio::time::timeout(REDRIVE_TIMEOUT, member.broker.work_queues.redrive(&name, id)).await {
            Ok(redriven) => redriven.map_err(|error| explain(&member, &name, id, error)),
            Err(_) => {
                let what = "the redrive timed out; repeat it for the remaining dead letters";
                Err(ApiError::new(ErrorKind::Timeout, what))
            }
        };
    let redriven =
        audit::noted(&caller.name, "dead_letters_redriven", &json!({ "queue": name, "id": id }), redriven)?;
    Ok(Redriven { redriven })
}
