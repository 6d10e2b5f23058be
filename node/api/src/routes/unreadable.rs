//! Discards the stored messages that no member can read.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use broker::{Inspection, audit, kind_and_name};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use server::{Member, Node};
use state::{FeedRange, Needed, NodeId, Offset};
use util::env;

use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::inquiry::Question;
use crate::members::{COMMIT_TIMEOUT, member_of};
use crate::request::{Optional, Reply, run_to_completion};
use crate::unreadable::{AffectedConsumer, DiscardRequest, UnreadableMessages, UnverifiedMember};

/// A member answers after its current garbage collection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const LISTED_MAX: usize = 1_000;

/// A member's answer to [`Question::Probe`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Probed {
    missing: Vec<FeedRange>,
    doubt: Option<String>,
}

pub(crate) async fn probe_here(member: &Member, ranges: Vec<FeedRange>, next_offset: Offset) -> Probed {
    let probe = member.broker.backlogs.probe(Needed::new(ranges, next_offset)).await;
    Probed { missing: probe.missing.ranges().to_vec(), doubt: probe.doubt }
}

pub async fn discard(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Optional(request): Optional<DiscardRequest>,
) -> Reply<UnreadableMessages> {
    run_to_completion(async move {
        let result = run(&node, &request).await;
        if request.dry_run {
            return result;
        }
        let messages = result.as_ref().map_or(0, |report| report.messages);
        audit::noted(
            &caller.name,
            "discard_unreadable",
            &json!({ "messages": messages, "force": request.force }),
            result,
        )
    })
    .await
}

async fn run(node: &Node, request: &DiscardRequest) -> Result<UnreadableMessages, ApiError> {
    let member = member_of(node)?;
    let frozen = tokio::time::timeout(COMMIT_TIMEOUT, member.broker.backlogs.freeze()).await;
    let (state, pin) = frozen.ok().and_then(Result::ok).ok_or_else(|| {
        ApiError::new(
            ErrorKind::Unavailable,
            "timed out reading the state; check that the cluster has a quorum",
        )
    })?;
    let inspect = move || {
        // Otherwise each run would find only the damage that a read has already hit.
        std::iter::successors(pin.store().scrub(None), |file| pin.store().scrub(Some(*file))).for_each(drop);
        (Inspection::of(&state, &pin), pin)
    };
    let (inspection, _pin) = env::blocking(inspect).await;
    let inspection = Arc::new(inspection.map_err(|error| {
        ApiError::new(ErrorKind::Unavailable, format!("this node cannot check its message store: {error}"))
    })?);
    if inspection.missing.records() == 0 {
        return Ok(UnreadableMessages::default());
    }
    let (lost, unverified) = probe_members(&member, &inspection.missing).await;
    let (surveyed, records) = (inspection.clone(), lost.clone());
    let consumers = env::blocking(move || surveyed.consumers_of(&records)).await;
    let listed = consumers.iter().take(LISTED_MAX).map(|(consumer, messages)| {
        let (kind, name) = kind_and_name(consumer);
        AffectedConsumer { kind: kind.to_owned(), name: name.into_owned(), messages: *messages }
    });
    let report = UnreadableMessages {
        discarded: false,
        messages: consumers.iter().map(|(_, messages)| messages).sum(),
        consumers: listed.collect(),
        repairable: inspection.missing.records() - lost.records(),
        unverified,
    };
    if request.dry_run || report.messages == 0 {
        return Ok(report);
    }
    check(&report, request)?;
    let messages = member.broker.backlogs.discard(inspection, lost).await.map_err(|error| {
        let what = format!("{error}. Some messages may have been discarded; let repairs finish, and retry");
        ApiError::new(ErrorKind::Unavailable, what)
    })?;
    Ok(UnreadableMessages { discarded: true, messages, ..report })
}

fn check(report: &UnreadableMessages, request: &DiscardRequest) -> Result<(), ApiError> {
    if !request.force && !report.unverified.is_empty() {
        let reasons = report.unverified.iter().map(|member| format!("{} ({})", member.node, member.reason));
        let what = format!(
            "nothing was discarded, because a copy may exist on {}; fix that first, or use --force if it is permanent",
            reasons.collect::<Vec<_>>().join(", ")
        );
        return Err(ApiError::new(ErrorKind::Unsafe, what));
    }
    match request.max_messages {
        Some(max) if report.messages > max => {
            let what =
                format!("nothing was discarded: {} messages are unreadable, not {max}", report.messages);
            Err(ApiError::new(ErrorKind::Conflict, what))
        }
        _ => Ok(()),
    }
}

/// Returns the part of `missing` that no member has reported a copy of, and the members that may have one anyway.
async fn probe_members(member: &Member, missing: &Needed) -> (Needed, Vec<UnverifiedMember>) {
    let members: Vec<_> = member.raft.status().members().map(|m| (m.node, m.name.clone())).collect();
    let answers = join_all(members.iter().map(|(id, _)| probe(member, *id, missing))).await;
    let (mut lost, mut unverified) = (missing.clone(), Vec::new());
    for ((_, node), answer) in members.into_iter().zip(answers) {
        let doubt = answer.map_or_else(Some, |probed| {
            lost = lost.without(&missing.without(&Needed::new(probed.missing, 0)));
            probed.doubt
        });
        unverified.extend(doubt.map(|reason| UnverifiedMember { node, reason }));
    }
    (lost, unverified)
}

async fn probe(member: &Member, id: NodeId, missing: &Needed) -> Result<Probed, String> {
    let (ranges, next_offset) = (missing.ranges().to_vec(), missing.next_offset);
    if id == member.id() {
        return Ok(probe_here(member, ranges, next_offset).await);
    }
    let question = Question::Probe { ranges, next_offset };
    let json = tokio::select! {
        // The request to a dead node can fail at once too, with a less useful reason.
        biased;
        () = member.broker.node.gone(id) => return Err("it is down".to_owned()),
        json = member.channels.inquire_within(id, &question, PROBE_TIMEOUT) => json,
    };
    let json = json.map_err(|status| format!("it does not answer: {}", status.message()))?;
    serde_json::from_slice(&json).map_err(|error| format!("its answer is malformed: {error}"))
}
