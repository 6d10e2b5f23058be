//! Token requests of the dashboard, for OpenID providers that require a client secret.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use auth_backends::jwt::oidc::{ExchangeError, Grant, IssuedTokens, Oidc};
use axum::Extension;
use axum::extract::State;
use broker::audit::Refusals;
use server::Node;

use crate::ErrorKind;
use crate::caller::Via;
use crate::error::ApiError;
use crate::keys::{SsoGrant, SsoTokens};
use crate::request::{Body, Reply, run_to_completion};

pub const TOKEN_PATH: &str = "/api/v1/sso/token";

pub async fn token(
    State(node): State<Arc<Node>>,
    Extension(oidc): Extension<Option<Arc<Oidc>>>,
    Extension(refusals): Extension<Arc<Refusals>>,
    Extension(via): Extension<Via>,
    body: Result<Body<SsoGrant>, ApiError>,
) -> Reply<SsoTokens> {
    let from = match via {
        Via::Tcp(address) => address.ip(),
        Via::Socket { .. } => Ipv4Addr::LOCALHOST.into(),
    };
    // Disconnecting must evade neither the throttle nor the audit log.
    run_to_completion(async move {
        let result = exchange(oidc.as_deref(), body, from).await;
        result.inspect_err(|refusal| {
            refusals.note_request(node.events(), from, None, TOKEN_PATH, &refusal.message)
        })
    })
    .await
}

async fn exchange(
    oidc: Option<&Oidc>,
    body: Result<Body<SsoGrant>, ApiError>,
    from: IpAddr,
) -> Result<SsoTokens, ApiError> {
    let Body(body) = body?;
    let grant = match &body {
        SsoGrant::AuthorizationCode { code, code_verifier, redirect_uri } => {
            Grant::AuthorizationCode { code, code_verifier, redirect_uri }
        }
        SsoGrant::RefreshToken { refresh_token } => Grant::RefreshToken(refresh_token),
    };
    let IssuedTokens { access_token, token_type, expires_in_s, id_token, refresh_token } =
        oidc.ok_or(ExchangeError::NoSecret)?.exchange(grant, from).await?;
    Ok(SsoTokens { access_token, token_type, expires_in: expires_in_s, id_token, refresh_token })
}

impl From<ExchangeError> for ApiError {
    fn from(error: ExchangeError) -> Self {
        let kind = match error {
            ExchangeError::NoSecret => ErrorKind::NotFound,
            ExchangeError::Malformed(_) | ExchangeError::GrantRefused(_) => ErrorKind::Invalid,
            ExchangeError::ClientRefused | ExchangeError::Unavailable | ExchangeError::Busy => {
                ErrorKind::Unavailable
            }
        };
        Self::new(kind, error.to_string())
    }
}
