//! Bans of clients, users and addresses.

use std::sync::Arc;

use auth::Banned;
use axum::extract::State;
use axum::{Extension, Json};
use server::{Member, Node};
use state::Change;

use super::{NAME_MAX_BYTES, change, user_of_cluster};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Body, Paging, Path, Query, Reply, next_cursor, page_limit, run_to_completion};
use crate::settings::{BanInfo, BanPage, BanRequest};

/// The bans in force.
pub async fn list(
    State(node): State<Arc<Node>>,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<BanPage> {
    let limit = page_limit(limit);
    let after = cursor.map(Banned::try_from).transpose().map_err(ApiError::invalid)?;
    let member = member_of(&node)?;
    let state = member.broker.state();
    let page = state.settings().bans(after.as_ref(), limit);
    let next = next_cursor(&page, limit);
    let clock_ms = state.cluster().clock_ms();
    let in_force = page.into_iter().filter(|(_, ban)| ban.until_ms.is_none_or(|ms| ms > clock_ms));
    let bans = in_force.map(|(banned, ban)| BanInfo {
        kind: banned.kind().to_owned(),
        value: banned.value(),
        reason: ban.reason.into(),
        ends_in_s: ban.until_ms.map(|until_ms| (until_ms - clock_ms).div_ceil(1_000)),
    });
    Ok(Json(BanPage { bans: bans.collect(), next }))
}

/// Sets a ban and closes the connections that it matches.
pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path((kind, value)): Path<(String, String)>,
    Body(BanRequest { reason, for_s }): Body<BanRequest>,
) -> Reply<()> {
    let banned = banned_of(&kind, &value)?;
    // Normalise the name before it is proposed, so that nodes of all releases store the same.
    let banned = in_one_form(&*member_of(&node)?, &banned);
    if reason.len() > NAME_MAX_BYTES {
        return Err(ApiError::invalid(format!("reason must be at most {NAME_MAX_BYTES} bytes")));
    }
    let for_ms = for_s.map(|for_s| for_s.saturating_mul(1_000));
    let wanted = Change::Ban { banned, reason: reason.into(), for_ms };
    run_to_completion(async move { change(&node, &caller, "ban_set", wanted).await }).await
}

pub async fn lift(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path((kind, value)): Path<(String, String)>,
) -> Reply<()> {
    let banned = banned_of(&kind, &value)?;
    run_to_completion(async move {
        for banned in in_all_forms(&*member_of(&node)?, banned) {
            change(&node, &caller, "ban_lifted", Change::LiftBan { banned }).await?;
        }
        Ok(())
    })
    .await
}

fn banned_of(kind: &str, value: &str) -> Result<Banned, ApiError> {
    if value.len() > NAME_MAX_BYTES {
        return Err(ApiError::invalid(format!("value must be at most {NAME_MAX_BYTES} bytes")));
    }
    Banned::parse(kind, value).map_err(ApiError::invalid)
}

/// The ban with its name normalised, as clients' names are before they are compared with it.
fn in_one_form(member: &Member, banned: &Banned) -> Banned {
    let user = match banned {
        Banned::User(name) => user_of_cluster(member, name),
        _ => None,
    };
    user.map_or_else(|| banned.canonical(), |name| Banned::User(name.into()))
}

/// All stored bans that mean this name, at least one. Older releases did not normalise names.
fn in_all_forms(member: &Member, banned: Banned) -> Vec<Banned> {
    if banned.value().is_ascii() {
        return vec![banned];
    }
    let one = in_one_form(member, &banned);
    let kept = member.broker.state().settings().bans(None, usize::MAX).into_iter().map(|(kept, _)| kept);
    let kept: Vec<_> = kept.filter(|kept| kept.is_same(&one) || kept.is_same(&banned)).collect();
    if kept.is_empty() { vec![one] } else { kept }
}
