//! The quotas of a single user, who may be known to any authenticator.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use server::{Member, Node};
use state::Change;

use super::users::check_tenant;
use super::{NAME_MAX_BYTES, change, user_of_cluster};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Body, Reply, run_to_completion};
use crate::tenancy::{Name, View};
use crate::tenants::{QuotasRequest, UserQuotas};

pub async fn show(State(node): State<Arc<Node>>, view: View, Name(name): Name) -> Reply<UserQuotas> {
    let member = member_of(&node)?;
    Ok(view.json(info(&member, as_logged_in(&member, name))))
}

pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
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
