//! Work queues: their configuration and their workers.

use std::cmp::Ordering;
use std::sync::Arc;

use auth::Role;
use auth::lint::Placeholders;
use axum::Extension;
use axum::extract::State;
use broker::{SinkError, audit};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use server::{Member, Node};
use state::{OrderKey, QueueOptions, Unchanged, WorkQueue, WorkQueueConfig, flow_of_queue};
use util::env;

use super::flows::tenant::authorize_stored;
use super::sinks::{Limit, Ranked, Sink, Top, declared_name};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::guard::forbidden;
use crate::inquiry::Question;
use crate::members::{member_of, wait_committed};
use crate::messages::Purged;
use crate::queues::{QueueInfo, QueueList, QueueRequest, WorkerInfo, WorkerList};
use crate::request::{Body, Path, Query, Reply, page_limit, run_to_completion};
use crate::tenancy::allowance::Allowance;
use crate::tenancy::{Name, View};
use crate::warning::Warning;

const NEARLY_FULL: f64 = 0.8;

pub async fn list(State(node): State<Arc<Node>>, view: View) -> Reply<QueueList> {
    let member = member_of(&node)?;
    let mut queues = env::blocking(move || all(&member)).await;
    queues.retain(|queue| view.has_name(&queue.name));
    let queues = queues.into_iter().map(|queue| with_buffer_limit(&node, queue)).collect();
    Ok(view.json(QueueList { queues }))
}

/// Its cost grows with the jobs in flight: do not call it on an event loop.
pub(super) fn all(member: &Member) -> Vec<QueueInfo> {
    let queues = member.broker.state().work_queues().clone();
    let all = queues.iter().map(|(name, queue)| info(member, name, queue));
    // There may be thousands of flows, which show their backlogs themselves.
    all.filter(|queue| {
        flow_of_queue(&queue.name).is_none() || queue.dead_letters > 0 || is_nearly_full(queue)
    })
    .collect()
}

pub async fn show(State(node): State<Arc<Node>>, view: View, Name(name): Name) -> Reply<QueueInfo> {
    let member = member_of(&node)?;
    Ok(view.json(with_buffer_limit(&node, info(&member, &name, &*find(&member, &name)?))))
}

/// The queue of a `drop-oldest` flow has no limit in the state, and is trimmed to fit the configured one.
fn with_buffer_limit(node: &Node, mut queue: QueueInfo) -> QueueInfo {
    if flow_of_queue(&queue.name).is_some() {
        queue.max_bytes.get_or_insert(node.config().flows.buffer_bytes);
    }
    queue
}

pub(super) fn find(member: &Member, name: &str) -> Result<Arc<WorkQueue>, ApiError> {
    let queue = member.broker.state().work_queues().freeze(name);
    queue.ok_or_else(|| Sink::Queue(name).not_found())
}

fn info(member: &Member, name: &str, queue: &WorkQueue) -> QueueInfo {
    let (config, size, dead) = (&queue.config, queue.size(), queue.dead.size());
    let (in_flight, retrying) = (queue.in_flight() as u64, queue.retrying() as u64);
    let dedup = member.broker.state().dedup_totals(queue.feed);
    QueueInfo {
        name: name.to_owned(),
        filters: config.filters.iter().map(ToString::to_string).collect(),
        max_attempts: config.max_attempts,
        ack_timeout_ms: config.ack_timeout_ms,
        backoff_ms: config.backoff_ms,
        prefetch: config.prefetch,
        max_messages: config.max_messages,
        max_bytes: config.max_bytes.filter(|max| *max < u64::MAX || flow_of_queue(name).is_none()),
        order_by: queue.options.order_by.map(|key| key.to_string()),
        explicit_ack: queue.options.explicit_ack,
        dedup_window_ms: queue.options.dedup_window_ms,
        jobs: size.messages,
        bytes: size.bytes + dead.bytes,
        waiting: size.messages - in_flight - retrying,
        in_flight,
        retrying,
        dead_letters: dead.messages,
        oldest_age_ms: member.broker.work_queues.oldest_age_ms(queue),
        enqueued: queue.enqueued(),
        acknowledged: queue.totals.acknowledged,
        failed_attempts: queue.totals.failed_attempts,
        dead_lettered: queue.totals.dead_lettered,
        duplicates: dedup.duplicates,
        dedup_evictions: dedup.evicted,
    }
}

/// How full a queue is, by the nearer of its limits; 0 without any.
pub(super) fn usage_ratio(queue: &QueueInfo) -> f64 {
    let ratio = |used: u64, max: Option<u64>| max.map_or(0.0, |max| used as f64 / max as f64);
    ratio(queue.jobs, queue.max_messages).max(ratio(queue.bytes, queue.max_bytes))
}

pub(super) fn is_nearly_full(queue: &QueueInfo) -> bool {
    usage_ratio(queue) >= NEARLY_FULL
}

pub async fn add(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Body(request): Body<QueueRequest>,
) -> Reply<QueueInfo> {
    warning.check_filters(request.filters.iter().map(String::as_str), Placeholders::Literal);
    declare(node, caller, view, None, request).await
}

pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Path(name): Path<String>,
    Body(request): Body<QueueRequest>,
) -> Reply<QueueInfo> {
    warning.check_filters(request.filters.iter().map(String::as_str), Placeholders::Literal);
    declare(node, caller, view, Some(name), request).await
}

/// A name in the path replaces an existing queue.
async fn declare(
    node: Arc<Node>,
    caller: Caller,
    view: View,
    in_path: Option<String>,
    request: QueueRequest,
) -> Reply<QueueInfo> {
    let (replace, name) = (in_path.is_some(), declared_name(&view, in_path, request.name)?);
    let config = WorkQueueConfig {
        filters: request.filters.into_iter().map(|filter| view.topic(filter).into()).collect(),
        max_attempts: request.max_attempts,
        ack_timeout_ms: request.ack_timeout_ms,
        backoff_ms: request.backoff_ms,
        prefetch: request.prefetch,
        max_messages: request.max_messages,
        max_bytes: request.max_bytes,
    };
    config.check().map_err(ApiError::invalid)?;
    let order_by = request.order_by.map(|key| key.parse::<OrderKey>()).transpose();
    let options = QueueOptions {
        order_by: order_by.map_err(ApiError::invalid)?,
        explicit_ack: request.explicit_ack,
        dedup_window_ms: request.dedup_window_ms,
    };
    options.check().map_err(ApiError::invalid)?;
    run_to_completion(async move {
        let member = member_of(&node)?;
        let _permit =
            Allowance::Queues.reserve(&member, &caller, find(&member, &name).is_err().into()).await?;
        let declared = wait_committed(async {
            let declared =
                member.broker.work_queues.declare_with(&name, config.clone(), options, replace).await;
            declared.map_err(|error| explain_declaration(&member, &name, error))
        });
        let action = if replace { "queue_set" } else { "queue_added" };
        audit::noted(
            &caller.name,
            action,
            &json!({ "name": name, "config": config, "options": options }),
            declared.await,
        )?;
        Ok(view.show(info(&member, &name, &*find(&member, &name)?)))
    })
    .await
}

fn explain_declaration(member: &Member, name: &str, error: SinkError) -> ApiError {
    if !matches!(error, SinkError::Unchanged(Unchanged::Conflict)) {
        return Sink::Queue(name).error(error);
    }
    let key = member.broker.state().work_queues().get(name).and_then(|queue| queue.options.order_by);
    let keep = key.map_or_else(
        || "omit --order-by (order_by)".to_owned(),
        |key| format!("keep it with --order-by {key} (order_by)"),
    );
    let what = format!(
        "the ordering key of the work queue {name:?} cannot change while it has jobs: {keep}, or drain or purge the \
         queue first"
    );
    ApiError::new(ErrorKind::Conflict, what)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Removal {
    /// Discards the queue's jobs and dead letters. Without it, only an empty queue is removed.
    force: Option<bool>,
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
    Query(Removal { force }): Query<Removal>,
) -> Reply<Purged> {
    let (member, force) = (member_of(&node)?, force.unwrap_or(false));
    if let Some(flow) = flow_of_queue(&name) {
        let what = format!(
            "the queue {name:?} can only be removed with its flow: purge it, or use `rookery flow rm \
                 {flow}`"
        );
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    run_to_completion(async move {
        let removed = Sink::Queue(&name).commit(member.broker.work_queues.remove(&name, force)).await;
        audit::noted(&caller.name, "queue_removed", &json!({ "name": name, "force": force }), removed)
            .map(|purged| Purged { purged })
    })
    .await
}

/// Only an administrator who may remove a flow may discard its messages. The refusal is audited as `action`.
pub(super) fn authorize_purge(
    node: &Node,
    caller: &Caller,
    action: &'static str,
    name: &str,
) -> Result<(), ApiError> {
    let Some(flow) = flow_of_queue(name) else { return Ok(()) };
    if caller.admission.role() == Some(Role::Admin) {
        return authorize_stored(node, caller, &flow)
            .or_else(|error| audit::noted(&caller.name, action, &name, Err(error)));
    }
    let what =
        format!("the role {} is required to purge {name:?}, which is the queue of a flow", Role::Admin);
    audit::noted(&caller.name, action, &name, Err(forbidden(what)))
}

pub async fn purge(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
) -> Reply<Purged> {
    authorize_purge(&node, &caller, "queue_purged", &name)?;
    let member = member_of(&node)?;
    run_to_completion(async move {
        let purged = Sink::Queue(&name).commit(member.broker.work_queues.purge(&name)).await;
        audit::noted(&caller.name, "queue_purged", &name, purged).map(|purged| Purged { purged })
    })
    .await
}

pub async fn workers(
    State(node): State<Arc<Node>>,
    view: View,
    Name(name): Name,
    Query(Limit { limit }): Query<Limit>,
) -> Reply<WorkerList> {
    let (member, limit) = (member_of(&node)?, page_limit(limit));
    find(&member, &name)?;
    let question = Question::Workers { queue: name, tenant: view.0.clone(), limit };
    let (top, unanswered) = Top::of_cluster(&node, &member, &question, limit).await;
    Ok(view.json(WorkerList { workers: top.items, total: top.total, unanswered }))
}

impl Ranked for WorkerInfo {
    fn order(&self, other: &Self) -> Ordering {
        (other.suspect, other.overdue, other.in_flight, &self.client_id).cmp(&(
            self.suspect,
            self.overdue,
            self.in_flight,
            &other.client_id,
        ))
    }

    fn name_bytes(&self) -> usize {
        self.client_id.len()
    }
}

/// The workers that are connected to this node.
pub async fn workers_here(
    node: &Node,
    member: &Member,
    view: View,
    name: &str,
    limit: usize,
) -> Top<WorkerInfo> {
    let Ok(feed) = find(member, name).map(|queue| queue.feed) else { return Top::of([], limit) };
    let (workers, node) = (member.broker.work_queues.local_workers(feed).await, node.info().name.clone());
    let workers =
        workers.into_iter().filter(move |worker| view.has_name(&worker.client)).map(move |worker| {
            WorkerInfo {
                client_id: worker.client.to_string(),
                node: node.clone(),
                in_flight: worker.in_flight as u64,
                overdue: worker.overdue as u64,
                suspect: worker.is_suspect,
            }
        });
    env::blocking(move || Top::of(workers, limit)).await
}
