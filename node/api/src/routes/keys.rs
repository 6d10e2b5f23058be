//! API keys.

use std::sync::Arc;

use auth::lint::Placeholders;
use auth::{Role, SecretHash, TopicScope};
use auth_backends::jwt::oidc::Oidc;
use axum::extract::State;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use mqtt::Tenant;
use server::Node;
use state::{ApiKey, Change, Unchanged};

use super::settings::change;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::guard::keyless;
use crate::keys::{ApiKeyInfo, ApiKeyPage, ApiKeyRequest, Me, NewApiKey, SingleSignOn, SsoMetadata};
use crate::members::member_of;
use crate::request::{Body, Paging, Path, Query, Reply, next_cursor, page_limit, run_to_completion};
use crate::tenancy::{View, ensure_declared};
use crate::warning::Warning;

/// Prefix of every secret, by which scanners find leaked ones.
const PREFIX: &str = "rookery_";
/// Number of random bytes in a secret.
const SECRET_BYTES: usize = 32;
/// Longest name, bytes.
const NAME_MAX_BYTES: usize = 64;

/// Who the caller is.
pub async fn me(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Extension(oidc): Extension<Option<Arc<Oidc>>>,
) -> Json<Me> {
    let (role, key) = (caller.admission.role(), caller.admission.key());
    let info = role.map(|_| node.info());
    Json(Me {
        name: info.map(|info| info.name.clone()),
        version: info.map(|info| util::version::release(&info.version).to_owned()),
        role: role.map(Into::into),
        topic: caller.admission.local_scope().map(ToString::to_string),
        tenant: view.tenant().map(ToString::to_string),
        key: key.map(str::to_owned),
        open: role.is_some() && key.or(caller.admission.user()).is_none(),
        user: caller.admission.user().map(str::to_owned),
        sso: oidc.as_deref().map(single_sign_on),
        socket: caller.is_local.then(|| keyless::only_socket(&node)).flatten(),
    })
}

fn single_sign_on(oidc: &Oidc) -> SingleSignOn {
    let config = oidc.config();
    let scopes = config.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
    let params = config.authorization_params.iter().map(|param| (param.name.clone(), param.value.clone()));
    SingleSignOn {
        issuer: oidc.issuer().to_owned(),
        client_id: config.client_id.clone(),
        scope: ["openid"].into_iter().chain(scopes).collect::<Vec<_>>().join(" "),
        authorization_params: params.collect(),
        audience: config.audience.clone(),
        confidential: oidc.is_confidential(),
        metadata: oidc.sign_in_metadata().map(|metadata| SsoMetadata {
            authorization_endpoint: metadata.authorization_endpoint,
            end_session_endpoint: metadata.end_session_endpoint,
            id_token_signing_alg_values_supported: metadata.id_token_signing_alg_values_supported,
            authorization_response_iss_parameter_supported: metadata
                .authorization_response_iss_parameter_supported,
        }),
    }
}

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<ApiKeyPage> {
    let limit = page_limit(limit);
    let member = member_of(&node)?;
    let now_ms = member.broker.clock().now_ms();
    let mut page = member.broker.state().settings().api_keys(cursor.as_deref(), limit);
    let next = next_cursor(&page, limit);
    page.retain(|(_, key)| is_in(&view, key));
    let shown = |(name, ApiKey { role, until_ms, scope, tenant, .. }): (Arc<str>, ApiKey)| ApiKeyInfo {
        name: name.to_string(),
        role: role.into(),
        topic: scope.map(|scope| scope.to_string()),
        tenant: tenant.map(|tenant| tenant.to_string()),
        ends_in_s: until_ms.map(|until_ms| until_ms.saturating_sub(now_ms).div_ceil(1_000)),
    };
    Ok(Json(ApiKeyPage { keys: page.into_iter().map(shown).collect(), next }))
}

pub async fn add(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Body(ApiKeyRequest { name, role, topic, tenant, for_s }): Body<ApiKeyRequest>,
) -> Reply<NewApiKey> {
    let name = name_of(name)?;
    let scope = topic.as_deref().map(|filter| scope_of(role, filter)).transpose()?;
    warning.check_filters(topic.as_deref(), Placeholders::Literal);
    if for_s == Some(0) {
        warning.add("a key for 0 seconds has already expired: omit for_s for a key that never expires");
    }
    let tenant = match (tenant.map(Tenant::try_from).transpose().map_err(ApiError::invalid)?, view.0) {
        (Some(one), Some(other)) if one != other => {
            return Err(ApiError::invalid("the tenant in the body differs from the tenant in the query"));
        }
        (in_body, in_query) => in_body.or(in_query),
    };
    run_to_completion(async move {
        if let Some(tenant) = &tenant {
            ensure_declared(&*member_of(&node)?, tenant.name())?;
        }
        let secret = new_secret()?;
        let hash = SecretHash::of(secret.as_bytes());
        let for_ms = for_s.map(|for_s| for_s.saturating_mul(1_000));
        let added =
            Change::AddApiKey { name: name.clone(), role, hash, for_ms, scope, tenant: tenant.clone() };
        change(&node, &caller, "api_key_added", added).await?;
        let tenant = tenant.map(|tenant| tenant.to_string());
        Ok(NewApiKey {
            key: ApiKeyInfo { name: name.to_string(), role: role.into(), topic, tenant, ends_in_s: for_s },
            secret,
        })
    })
    .await
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path(name): Path<String>,
) -> Reply<()> {
    let name = name_of(name)?;
    run_to_completion(async move {
        let keys = member_of(&node)?.broker.state().settings().api_keys(None, usize::MAX);
        if keys.iter().any(|(known, key)| *known == name && !is_in(&view, key)) {
            return Err(broker::ChangeFailed::from(Unchanged::NotFound).into());
        }
        change(&node, &caller, "api_key_removed", Change::RemoveApiKey { name }).await
    })
    .await
}

fn is_in(view: &View, key: &ApiKey) -> bool {
    view.tenant().is_none() || key.tenant.as_ref() == view.tenant()
}

fn scope_of(role: Role, filter: &str) -> Result<TopicScope, ApiError> {
    if !role.is_service() {
        let what = format!("topic: only the roles publisher and groups can be restricted, not {role}");
        return Err(ApiError::invalid(what));
    }
    filter.parse().map_err(|error| ApiError::invalid(format!("topic: {error}")))
}

fn name_of(name: String) -> Result<Arc<str>, ApiError> {
    let good = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-' | b'@');
    if (1..=NAME_MAX_BYTES).contains(&name.len()) && name.bytes().all(good) {
        return Ok(name.into());
    }
    let what = format!("a key name must be 1 to {NAME_MAX_BYTES} letters, digits, '.', '_', '-' or '@'");
    Err(ApiError::invalid(what))
}

fn new_secret() -> Result<String, ApiError> {
    let mut random = [0; SECRET_BYTES];
    aws_lc_rs::rand::fill(&mut random)
        .map_err(|_| ApiError::new(ErrorKind::Internal, "the system random number generator failed"))?;
    Ok(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random)))
}
