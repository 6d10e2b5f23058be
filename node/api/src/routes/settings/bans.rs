//! Bans of clients, users and addresses.

use std::net::IpAddr;
use std::sync::Arc;

use auth::{Banned, lint};
use axum::Extension;
use axum::extract::State;
use server::{Member, Node};
use state::Change;

use super::{NAME_MAX_BYTES, change, user_of_cluster};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Body, Paging, Path, Query, Reply, next_cursor, page_limit, run_to_completion};
use crate::settings::{BanInfo, BanPage, BanRequest};
use crate::tenancy::View;
use crate::tenancy::allowance::Allowance;
use crate::tenancy::contents::{Inventory, Kind};
use crate::warning::Warning;

/// The bans in force.
pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<BanPage> {
    let limit = page_limit(limit);
    let after = cursor.clone().map(Banned::try_from).transpose().map_err(ApiError::invalid)?;
    let member = member_of(&node)?;
    let (page, next) = match view.tenant() {
        Some(tenant) => {
            let find = |settings: &state::Settings, key: &str| {
                let banned = Banned::try_from(key.to_owned()).ok()?;
                settings.find_ban(&banned).cloned().map(|ban| (banned, ban))
            };
            Inventory::new(&member, tenant).page(Kind::Ban, cursor, limit, find).await
        }
        None => {
            let page = member.broker.state().settings().bans(after.as_ref(), limit);
            let next = next_cursor(&page, limit);
            (page, next)
        }
    };
    let clock_ms = member.broker.node.ticked_clock_ms(&member.broker.state());
    let in_force = page.into_iter().filter(|(_, ban)| ban.until_ms.is_none_or(|ms| ms > clock_ms));
    let bans = in_force.map(|(banned, ban)| BanInfo {
        kind: banned.kind().to_owned(),
        value: banned.value(),
        reason: ban.reason.into(),
        ends_in_s: ban.until_ms.map(|until_ms| (until_ms - clock_ms).div_ceil(1_000)),
    });
    Ok(view.json(BanPage { bans: bans.collect(), next }))
}

/// Sets a ban and closes the connections that it matches.
pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Path((kind, value)): Path<(String, String)>,
    Body(BanRequest { reason, for_s }): Body<BanRequest>,
) -> Reply<()> {
    let banned = banned_of(&view, &kind, value)?;
    // Normalise the name before it is proposed, so that nodes of all releases store the same.
    let banned = in_one_form(&*member_of(&node)?, &banned);
    if reason.len() > NAME_MAX_BYTES {
        return Err(ApiError::invalid(format!("reason must be at most {NAME_MAX_BYTES} bytes")));
    }
    warning.extend(mistake(&*member_of(&node)?, &view, &banned));
    if for_s == Some(0) {
        warning.add("a ban for 0 seconds has already expired: omit for_s for a permanent ban");
    }
    let for_ms = for_s.map(|for_s| for_s.saturating_mul(1_000));
    run_to_completion(async move {
        let member = member_of(&node)?;
        let is_new = member.broker.state().settings().find_ban(&banned).is_none();
        let _permit = Allowance::Bans.reserve(&member, &caller, is_new.into()).await?;
        change(&node, &caller, "ban_set", Change::Ban { banned, reason: reason.into(), for_ms }).await
    })
    .await
}

pub async fn lift(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path((kind, value)): Path<(String, String)>,
) -> Reply<()> {
    let banned = banned_of(&view, &kind, value)?;
    run_to_completion(async move {
        for banned in in_all_forms(&*member_of(&node)?, banned) {
            change(&node, &caller, "ban_lifted", Change::LiftBan { banned }).await?;
        }
        Ok(())
    })
    .await
}

/// Why the ban probably matches nobody. A name that is in use is not a mistake, however odd.
fn mistake(member: &Member, view: &View, banned: &Banned) -> Option<String> {
    let state = member.broker.state();
    let (kind, name) = match banned {
        Banned::Client(id) if !state.sessions().has_session(id) => ("client ID", id),
        Banned::User(name) if state.settings().user(name).is_none() => ("user", name),
        Banned::Client(_) | Banned::User(_) | Banned::Network(_) => return None,
    };
    if let Some((tenant, _)) = mqtt::tenant::split_name(name)
        && state.settings().tenant(tenant).is_none()
    {
        return Some(format!("the tenant {tenant:?} does not exist, so the ban matches nobody"));
    }
    if let Some(Ok(address)) = view.local_name(name).map(str::parse::<IpAddr>) {
        return Some(format!(
            "this bans the {kind} \"{address}\": use the kind `address` to ban an IP address"
        ));
    }
    lint::name(kind, name)
}

fn banned_of(view: &View, kind: &str, value: String) -> Result<Banned, ApiError> {
    if view.tenant().is_some() && kind == "address" {
        return Err(ApiError::invalid("an address is banned from the whole cluster, not from one tenant"));
    }
    if value.len() > NAME_MAX_BYTES {
        return Err(ApiError::invalid(format!("value must be at most {NAME_MAX_BYTES} bytes")));
    }
    Banned::parse(kind, &view.name(value)).map_err(ApiError::invalid)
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
