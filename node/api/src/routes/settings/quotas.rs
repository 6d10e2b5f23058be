//! The quotas of a single user, who may be known to any authenticator.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use server::{Member, Node};
use state::{Change, SettingsTable, Span, Walked, walk_settings};
use util::env;

use super::users::check_tenant;
use super::{NAME_MAX_BYTES, change, user_of_cluster};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Body, Paging, Query, Reply, page_limit, run_to_completion};
use crate::tenancy::{Name, View};
use crate::tenants::{QuotasRequest, UserQuotas, UserQuotasPage};
use crate::warning::Warning;

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(Paging { mut cursor, limit }): Query<Paging>,
) -> Reply<UserQuotasPage> {
    let member = member_of(&node)?;
    let limit = page_limit(limit);
    let page = env::blocking(move || {
        let mut names = Vec::new();
        while let Walked::Paused(at) = walk_settings(
            || member.broker.state(),
            SettingsTable::UserQuotas,
            &Span::after(cursor.take()),
            &|name| view.has_name(name),
            &mut |name| {
                names.push(name.to_owned());
                names.len() < limit
            },
        ) {
            cursor = Some(at);
        }
        let next = names.get(limit - 1).cloned();
        let users = names.into_iter().map(|name| info(&member, name)).collect();
        view.json(UserQuotasPage { users, next })
    });
    Ok(page.await)
}

pub async fn show(State(node): State<Arc<Node>>, view: View, Name(name): Name) -> Reply<UserQuotas> {
    let member = member_of(&node)?;
    Ok(view.json(info(&member, as_logged_in(&member, name))))
}

pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Name(name): Name,
    Body(quotas): Body<QuotasRequest>,
) -> Reply<UserQuotas> {
    if view.local_name(&name).is_none_or(|local| local.len() > NAME_MAX_BYTES) {
        return Err(ApiError::invalid(format!("the username must be at most {NAME_MAX_BYTES} bytes")));
    }
    run_to_completion(async move {
        let member = member_of(&node)?;
        check_tenant(&member, &name)?;
        let name = as_logged_in(&member, name);
        if user_of_cluster(&member, &name).is_none() {
            warning.extend(auth::lint::name("user", &name));
        }
        let wanted = Change::SetUserQuotas { user: name.as_str().into(), quotas: quotas.into() };
        change(&node, &caller, "user_quotas_set", wanted).await?;
        Ok(view.show(info(&member, name)))
    })
    .await
}

/// Only the names of the cluster's own users are normalized at login.
fn as_logged_in(member: &Member, name: String) -> String {
    user_of_cluster(member, &name).unwrap_or(name)
}

fn info(member: &Member, name: String) -> UserQuotas {
    let state = member.broker.state();
    UserQuotas {
        own: state.settings().user_quotas(&name).copied().unwrap_or_default().into(),
        quotas: state.settings().effective_quotas(&name).into(),
        usage: state.user_usage(&name).into(),
        name,
    }
}
