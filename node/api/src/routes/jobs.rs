//! The unfinished jobs of work queues.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::SinkError;
use mqtt::Message;
use server::{Member, Node};
use state::{FailureReason, JobState, Unchanged};
use util::env;

use super::messages::properties_shown;
use super::queues::find;
use super::sinks::Sink;
use crate::ErrorKind;
use crate::error::ApiError;
use crate::inquiry::{Question, ask};
use crate::members::{Names, member_of};
use crate::queues::{AttemptFailure, Job, JobInfo, JobPage, JobWorker};
use crate::request::{Paging, Path, Query, Reply, page_limit};
use crate::tenancy::{Name, View};

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Name(name): Name,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<JobPage> {
    let (from, member) = (start_of(cursor)?, member_of(&node)?);
    let page = member.broker.work_queues.jobs(&name, from, page_limit(limit)).await;
    let page = page.map_err(|error| Sink::Queue(&name).error(error))?;
    let workers = workers_of(&node, &member, name, &page.jobs).await;
    Ok(view.json(JobPage {
        jobs: page.jobs.iter().map(|job| info(&view, job, &workers)).collect(),
        next: page.next.map(|next| next.to_string()),
    }))
}

pub async fn show(
    State(node): State<Arc<Node>>,
    view: View,
    Path((name, id)): Path<(String, u64)>,
) -> Reply<Job> {
    let name = view.name(name);
    let member = member_of(&node)?;
    let job = member.broker.work_queues.job(&name, id).await.map_err(|error| match error {
        SinkError::Unchanged(Unchanged::NotFound) if find(&member, &name).is_ok() => {
            let what = format!(
                "the work queue {name:?} has no unfinished job {id}: it may have been completed, or be a dead letter"
            );
            ApiError::new(ErrorKind::NotFound, what)
        }
        error => Sink::Queue(&name).error(error),
    })?;
    let workers = workers_of(&node, &member, name, std::slice::from_ref(&job)).await;
    let message = &job.message;
    Ok(view.json(Job {
        info: info(&view, &job, &workers),
        qos: message.qos as u8,
        publisher: message.publisher().to_string(),
        properties: properties_shown(message.properties()),
        payload_base64: STANDARD.encode(message.payload()),
    }))
}

/// By job ID.
type Workers = BTreeMap<u64, JobWorker>;

/// Jobs are leased to nodes, so only those know their workers.
async fn workers_of(node: &Arc<Node>, member: &Member, queue: String, jobs: &[broker::Job]) -> Workers {
    let jobs: BTreeSet<u64> =
        jobs.iter().filter(|job| matches!(job.status.state, JobState::InFlight)).map(|job| job.id).collect();
    let nodes = if jobs.is_empty() { Vec::new() } else { Names::new(member).ids() };
    let (answers, _) = ask::<Workers>(node, member, nodes, &Question::JobWorkers { queue, jobs }).await;
    answers.into_iter().flat_map(|(_, workers)| workers).collect()
}

pub async fn workers_here(member: &Member, queue: &str, jobs: &BTreeSet<u64>) -> Workers {
    let mut found = Workers::new();
    let Ok(feed) = find(member, queue).map(|queue| queue.feed) else { return found };
    for worker in member.broker.work_queues.local_workers(feed).await {
        for (job, deadline) in worker.deadlines.into_iter().filter(|(job, _)| jobs.contains(job)) {
            let deadline_in_ms = deadline.saturating_duration_since(env::now()).as_millis() as u64;
            found.insert(
                job,
                JobWorker {
                    client_id: worker.client.to_string(),
                    node: member.info().name.clone(),
                    deadline_in_ms,
                },
            );
        }
    }
    found
}

/// The position at which a page of jobs or dead letters starts.
pub(super) fn start_of(cursor: Option<String>) -> Result<u64, ApiError> {
    cursor.map_or(Ok(0), |cursor| cursor.parse()).map_err(|_| ApiError::invalid("cursor: invalid value"))
}

fn info(view: &View, job: &broker::Job, workers: &Workers) -> JobInfo {
    let state = match job.status.state {
        JobState::Waiting => "waiting",
        JobState::Blocked => "blocked",
        JobState::InFlight => "in_flight",
        JobState::Retrying => "retrying",
        JobState::Exhausted => "exhausted",
    };
    JobInfo {
        job_id: job.id,
        state: state.to_owned(),
        attempts: job.status.attempts,
        last_failure: job.status.reason.as_ref().map(|reason| failure_shown(reason, &job.message)),
        topic: job.message.topic().to_string(),
        key: job.key.as_deref().map(|key| local_key(view, key, &job.message)),
        bytes: job.message.payload().len() as u64,
        enqueued_ms: job.enqueued_ms,
        age_ms: job.age_ms,
        expires_in_ms: job.expires_in_ms,
        worker: workers.get(&job.id).cloned(),
    }
}

/// An ordering key is the publisher, the topic, or a level of the topic.
fn local_key(view: &View, key: &str, message: &Message) -> String {
    if *key == *message.topic() {
        view.local_topic(key).unwrap_or_default().into_owned()
    } else if *key == *message.publisher() {
        view.local_name(key).unwrap_or_default().to_owned()
    } else {
        key.to_owned()
    }
}

pub(super) fn failure_shown(reason: &FailureReason, message: &Message) -> AttemptFailure {
    let detail =
        if *reason == FailureReason::Flow { flows::envelope::reason(message) } else { reason.detail() };
    AttemptFailure {
        reason: reason.name().to_owned(),
        reason_code: if let FailureReason::Rejected(code) = reason { Some(*code) } else { None },
        detail: detail.map(str::to_owned),
    }
}
