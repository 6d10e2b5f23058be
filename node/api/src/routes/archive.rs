//! The archive: its status, restores, promotion and reset.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use broker::audit;
use serde_json::json;
use server::archive::{Restore, RestoreOptions, Restored, Standby};
use server::{Node, RestoreSource};
use state::ArchiveCommand;
use tokio::sync::oneshot;
use util::env;

use super::cluster::form;
use crate::ErrorKind;
use crate::archive::{ArchivePeriod, ArchiveRestoreRequest, ArchiveRestored, ArchiveStatus};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::request::{Optional, Reply, run_to_completion};

/// Beyond this lag, archiving counts as failing even if no request has failed yet.
const LAG_MAX_MS: u64 = 20_000;
/// The leader reports at least once a minute.
const SILENCE_MAX_MS: u64 = 150_000;
/// A gap stays for the whole retention, and a new base heals it in seconds. Neither suits an alarm.
const GAP_SHOWN_MS: u64 = 86_400_000;

pub async fn show(State(node): State<Arc<Node>>) -> Reply<ArchiveStatus> {
    Ok(Json(status(&node)))
}

pub fn status(node: &Node) -> ArchiveStatus {
    let member = node.member();
    ArchiveStatus {
        role: member.as_ref().map(|member| member.role().name().to_owned()),
        identity: member.as_ref().map(|member| member.lasting_id()),
        ..progress(node)
    }
}

fn progress(node: &Node) -> ArchiveStatus {
    let only = |state: &str| ArchiveStatus { state: state.to_owned(), ..ArchiveStatus::default() };
    let member = match (node.member(), node.standby()) {
        (Some(member), _) if member.is_retired() => return only("retired"),
        (_, None) => return only("disabled"),
        (Some(member), _) => member,
        (None, Some(standby)) if node.is_standby() => {
            let progress = standby.progress();
            return ArchiveStatus {
                lag_ms: progress.age_ms(),
                stale: progress.staleness(),
                error: progress.error,
                ..only("standby")
            };
        }
        (None, _) => return only("starting"),
    };
    let now_ms = member.broker.node.date_ms();
    let state::ArchiveState { last_report: report, reset_ms, .. } =
        member.broker.state().cluster().archive().clone();
    let is_silent = now_ms > report.reported_ms + SILENCE_MAX_MS;
    let lag_ms = report.periods.last().map(|last| {
        let since_ms = report.behind_since_ms.or(is_silent.then_some(*last.end()));
        since_ms.map_or(0, |ms| now_ms.saturating_sub(ms))
    });
    let error = if is_silent && env::wall_ms() > node.lifecycle().started_at_s() * 1_000 + SILENCE_MAX_MS {
        Some("the leader does not archive; finish any upgrade, and set archive.url on every node".to_owned())
    } else {
        let is_slow = lag_ms > Some(LAG_MAX_MS);
        report
            .error
            .or_else(|| is_slow.then(|| "uploads are behind, or a new base is not complete yet".to_owned()))
    };
    let state = match (&error, lag_ms) {
        (Some(_), _) => "failing",
        (None, None) => "starting",
        (None, Some(_)) => "archiving",
    };
    ArchiveStatus {
        state: state.to_owned(),
        periods: report
            .periods
            .iter()
            .map(|it| ArchivePeriod { from_ms: *it.start(), until_ms: *it.end() })
            .collect(),
        lag_ms,
        bytes: report.bytes,
        verified_at_ms: Some(report.verified_ms).filter(|ms| *ms > 0),
        error,
        gap: report.gap.filter(|(found_ms, _)| now_ms < found_ms + GAP_SHOWN_MS).map(|(_, what)| what),
        resetting: report.reset_ms < reset_ms,
        ..ArchiveStatus::default()
    }
}

pub(super) fn configured(node: &Node) -> Result<&Arc<Standby>, ApiError> {
    node.standby()
        .ok_or_else(|| ApiError::new(ErrorKind::Conflict, "this node has no archive; set archive.url"))
}

pub(super) fn check_current(node: &Node) -> Result<(), ApiError> {
    configured(node)?;
    let ArchiveStatus { state, error, .. } = status(node);
    if state != "archiving" {
        let what =
            format!("the archive is not current ({}); see `rookery archive status`", error.unwrap_or(state));
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    Ok(())
}

/// Proposes a command, if the archive is current.
pub(super) async fn propose(node: &Node, command: ArchiveCommand) -> Result<(), ApiError> {
    check_current(node)?;
    wait_committed(member_of(node)?.broker.node.log.change_archive(command)).await
}

/// Forms a new cluster of this node alone, with the content of the archive.
pub async fn restore(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Optional(request): Optional<ArchiveRestoreRequest>,
) -> Reply<ArchiveRestored> {
    let options =
        RestoreOptions { until_ms: request.until_ms, promotes: request.promote, force: request.force };
    run_to_completion(async move {
        let restoring = async {
            let (restored, result) = oneshot::channel();
            let restore =
                Restore { standby: configured(&node)?.clone(), options, restored, warnings: Vec::new() };
            form(&node, Some(RestoreSource::Archive(restore))).await?;
            let Restored { until_ms, is_lossless, warnings } =
                result.await.map_err(|_| ApiError::new(ErrorKind::Internal, "the restore has no result"))?;
            Ok(ArchiveRestored { until_ms, lossless: is_lossless, warnings })
        };
        audit::noted(&caller.name, "archive_restore", &request, restoring.await)
    })
    .await
}

/// Starts to replace the archived history by a new base.
pub async fn reset(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Reply<ArchiveStatus> {
    run_to_completion(async move {
        let at_ms = member_of(&node)?.broker.node.date_ms();
        let proposed = propose(&node, ArchiveCommand::Reset { at_ms }).await;
        audit::noted(&caller.name, "archive_reset", &json!({}), proposed.map(|()| status(&node)))
    })
    .await
}
