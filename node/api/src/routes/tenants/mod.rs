//! Tenants, with their quotas and usage.

pub mod removal;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use mqtt::Tenant;
use server::{Member, Node};
use state::{Change, TenantConfig};
use util::env;

use super::settings::change;
use super::sinks::given_name;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Body, Paging, Path, Query, Reply, next_cursor, page_limit, run_to_completion};
use crate::tenancy::{View, no_such_tenant};
use crate::tenants::{TenantInfo, TenantPage, TenantRequest};

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<TenantPage> {
    let (member, limit) = (member_of(&node)?, page_limit(limit));
    if let Some(own) = view.tenant() {
        return Ok(Json(TenantPage { tenants: vec![info(&member, own.name())?], next: None }));
    }
    let page = member.broker.state().settings().tenants(cursor.as_deref(), limit);
    let tenants = page.iter().filter_map(|(name, _)| info(&member, name).ok()).collect();
    Ok(Json(TenantPage { tenants, next: next_cursor(&page, limit) }))
}

pub async fn show(State(node): State<Arc<Node>>, view: View, Path(name): Path<String>) -> Reply<TenantInfo> {
    if view.tenant().is_some_and(|own| own.name() != name) {
        return Err(no_such_tenant(&name));
    }
    info(&*member_of(&node)?, &name).map(Json)
}

fn info(member: &Member, name: &str) -> Result<TenantInfo, ApiError> {
    let state = member.broker.state();
    let config = state.settings().tenant(name).ok_or_else(|| no_such_tenant(name))?;
    Ok(TenantInfo {
        name: name.to_owned(),
        quotas: config.quotas.into(),
        user_quotas: config.user_quotas.into(),
        usage: state.tenant_usage(name).into(),
    })
}

pub async fn add(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(request): Body<TenantRequest>,
) -> Reply<TenantInfo> {
    declare(node, caller, None, request).await
}

pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Body(request): Body<TenantRequest>,
) -> Reply<TenantInfo> {
    declare(node, caller, Some(name), request).await
}

/// A name in the path replaces an existing tenant's quotas.
async fn declare(
    node: Arc<Node>,
    caller: Caller,
    in_path: Option<String>,
    TenantRequest { name, quotas, user_quotas, reuse_name }: TenantRequest,
) -> Reply<TenantInfo> {
    let replace = in_path.is_some();
    let tenant: Tenant = given_name(in_path, name)?.parse().map_err(ApiError::invalid)?;
    let config = TenantConfig { quotas: quotas.into(), user_quotas: user_quotas.into() };
    run_to_completion(async move {
        let member = member_of(&node)?;
        if !replace && info(&member, tenant.name()).is_ok() {
            let what =
                format!("the tenant {tenant} already exists; `rookery tenants set` (PUT) changes its quotas");
            return Err(ApiError::new(ErrorKind::Conflict, what));
        }
        if !reuse_name {
            check_reuse(&node, &member, &tenant)?;
        }
        wait_until_tokens_are_newer(&member, &tenant).await;
        change(&node, &caller, "tenant_set", Change::SetTenant { tenant: tenant.clone(), config }).await?;
        info(&member, tenant.name())
    })
    .await
}

/// Tokens and certificates have a date, and built-in users are removed with their tenant. For other logins, only the
/// operator knows whether the removed tenant's are gone.
fn check_reuse(node: &Node, member: &Member, tenant: &Tenant) -> Result<(), ApiError> {
    let is_reused = {
        let state = member.broker.state();
        state.settings().tenant(tenant.name()).is_none()
            && state.settings().tenant_retired_ms(tenant.name()) > 0
    };
    let config = node.config();
    let listeners = config.listeners.enabled().map(|(_, listener)| listener);
    let own: Vec<_> = listeners.filter(|it| it.tenant.is_some_and(|name| name.0 == *tenant)).collect();
    let http = &config.auth_http;
    let database = &config.auth_database;
    let sources = [
        ("the HTTP callback", http.url.is_some() && (http.tenant_field.is_some() || !own.is_empty())),
        ("the database", database.url.is_some() && (database.tenant_column.is_some() || !own.is_empty())),
        ("auth.scram_users_file", config.auth.scram_users_file.is_some()),
        ("the proxy of its listener", own.iter().any(|listener| listener.proxy_protocol)),
    ];
    let undated: Vec<_> =
        sources.into_iter().filter_map(|(source, is_used)| is_used.then_some(source)).collect();
    if !is_reused || undated.is_empty() {
        return Ok(());
    }
    let what = format!(
        "a removed tenant had the name {tenant}, and {} may still admit its devices. Choose another name, or remove their \
         logins there and run `rookery tenants add {tenant} --reuse-name` (reuse_name=true)",
        undated.join(" or ")
    );
    Err(ApiError::new(ErrorKind::Unsafe, what))
}

/// Waits out the second in which a tenant of this name was removed. A token's `iat` counts whole seconds, so the new
/// tenant's first tokens would otherwise pass for the removed one's.
async fn wait_until_tokens_are_newer(member: &Member, tenant: &Tenant) {
    let retired_ms = member.broker.state().settings().tenant_retired_ms(tenant.name());
    // A longer wait would only be for a clock that is wrong.
    if let wait_ms @ 1..1_000 = retired_ms.next_multiple_of(1_000).saturating_sub(env::wall_ms()) {
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
    }
}
