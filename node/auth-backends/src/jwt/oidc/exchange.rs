//! Redeems the dashboard's grants at the provider's token endpoint, as a confidential client [RFC 6749 4.1.3, 6].

use std::net::IpAddr;
use std::time::Duration;

use auth::Password;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::Full;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::Value;
use util::env;

use super::secret::ClientSecret;
use super::throttle::Throttle;
use super::{ClientAuthMethod, OidcConfig, Provider};
use crate::http::Url;

const LOG_TARGET: &str = "rookery_auth::jwt::oidc";
/// How long a failed request keeps its slot. This turns the concurrency limit into a rate limit for failures, so that
/// forged grants do not use up the client's quota at the provider.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
/// Unreserved characters stay as they are, since some providers do not decode Basic credentials.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The error codes that are passed on [RFC 6749 5.2, RFC 8707 2]. Any other text could echo the secret.
const ERROR_CODES: [&str; 7] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
    "invalid_target",
];

/// What the dashboard presents to get tokens. Not `Debug`: it holds credentials.
#[derive(Clone, Copy)]
pub enum Grant<'a> {
    AuthorizationCode { code: &'a str, code_verifier: &'a str, redirect_uri: &'a str },
    RefreshToken(&'a str),
}

/// The provider's response, unverified: a token is checked whenever it is used. Not `Debug`: it holds credentials.
pub struct IssuedTokens {
    pub access_token: String,
    pub token_type: String,
    pub expires_in_s: Option<u64>,
    pub id_token: Option<String>,
    pub refresh_token: Option<String>,
}

/// Why a grant yields no tokens.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExchangeError {
    #[error("this node has no client secret (api.oidc.client_secret_file), so it redeems no grants")]
    NoSecret,
    #[error("{0}")]
    Malformed(&'static str),
    #[error("the OpenID provider refused the grant ({0}); sign in again")]
    GrantRefused(&'static str),
    #[error(
        "the OpenID provider refused the client credentials; check api.oidc.client_id, the client secret and \
         api.oidc.client_auth_method"
    )]
    ClientRefused,
    #[error("cannot get tokens from the OpenID provider; see the node's log, or use an API key")]
    Unavailable,
    #[error("too many sign-ins are in progress; try again")]
    Busy,
}

impl Grant<'_> {
    fn validate(self) -> Result<(), ExchangeError> {
        match self {
            Self::AuthorizationCode { code: "", .. } => Err(ExchangeError::Malformed("code is empty")),
            Self::RefreshToken("") => Err(ExchangeError::Malformed("refresh_token is empty")),
            Self::RefreshToken(_) => Ok(()),
            Self::AuthorizationCode { code_verifier, .. } => {
                // [RFC 7636 4.1]. An empty one would count as absent, and so disable PKCE.
                let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
                if (43..=128).contains(&code_verifier.len()) && code_verifier.bytes().all(is_unreserved) {
                    return Ok(());
                }
                Err(ExchangeError::Malformed("code_verifier must have 43 to 128 unreserved characters"))
            }
        }
    }
}

/// Adds the client's credentials to a grant. Callers choose neither the endpoint nor any other parameter.
pub(super) struct ConfidentialClient {
    secret: ClientSecret,
    throttle: Throttle,
}

impl ConfidentialClient {
    pub fn new(secret: ClientSecret) -> Self {
        Self { secret, throttle: Throttle::new() }
    }

    pub async fn exchange(
        &self,
        provider: &Provider,
        config: &OidcConfig,
        grant: Grant<'_>,
        from: IpAddr,
    ) -> Result<IssuedTokens, ExchangeError> {
        grant.validate()?;
        let _slot = self.throttle.acquire(from).await.ok_or(ExchangeError::Busy)?;
        let result = self.send(provider, config, grant).await.map_err(unavailable).and_then(|it| read(&it));
        if result.is_err() {
            tokio::time::sleep(FAILURE_BACKOFF).await;
        }
        result
    }

    async fn send(
        &self,
        provider: &Provider,
        config: &OidcConfig,
        grant: Grant<'_>,
    ) -> Result<Response<Bytes>, String> {
        let (endpoint, method) = provider.token_endpoint(config.client_auth_method)?;
        let source = self.secret.clone();
        let secret =
            env::blocking(move || source.load()).await.map_err(|error| format!("api.oidc.{error}"))?;
        let request =
            request(&endpoint, method, config, &secret, grant).map_err(|error| error.to_string())?;
        provider.client().send(request).await.map_err(|error| format!("{endpoint}: {error}"))
    }
}

/// Logs the cause, which unauthenticated callers must not see.
fn unavailable(what: String) -> ExchangeError {
    tracing::warn!(target: LOG_TARGET, %what, "cannot get tokens from the OpenID provider");
    ExchangeError::Unavailable
}

fn request(
    endpoint: &Url,
    method: ClientAuthMethod,
    config: &OidcConfig,
    secret: &Password,
    grant: Grant<'_>,
) -> http::Result<Request<Full<Bytes>>> {
    let encode = |value: &[u8]| percent_encode(value, RESERVED).to_string();
    let mut parameters = match grant {
        Grant::AuthorizationCode { code, code_verifier, redirect_uri } => vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", code_verifier),
            ("redirect_uri", redirect_uri),
        ],
        Grant::RefreshToken(token) => vec![("grant_type", "refresh_token"), ("refresh_token", token)],
    };
    // RFC 8707 repeats it in token requests. The dashboard sends only the last one.
    let resource = config.authorization_params.iter().rfind(|parameter| parameter.name == "resource");
    parameters.extend(resource.map(|parameter| ("resource", parameter.value.as_str())));
    let mut form: Vec<_> =
        parameters.iter().map(|(name, value)| format!("{name}={}", encode(value.as_bytes()))).collect();

    let mut request = Request::post(endpoint.uri().clone())
        .header(header::ACCEPT, "application/json")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    // Both methods form-encode the credentials [RFC 6749 2.3.1].
    let client_id = encode(config.client_id.as_bytes());
    let secret = encode(secret.expose());
    if method == ClientAuthMethod::Post {
        form.push(format!("client_id={client_id}&client_secret={secret}"));
    } else {
        let credentials = STANDARD.encode(format!("{client_id}:{secret}"));
        request = request.header(header::AUTHORIZATION, format!("Basic {credentials}"));
    }
    request.body(Full::new(form.join("&").into()))
}

fn read(response: &Response<Bytes>) -> Result<IssuedTokens, ExchangeError> {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let code = ERROR_CODES.into_iter().find(|code| body["error"] == *code);
    match (response.status().as_u16(), code) {
        (200, _) => tokens(&body).ok_or_else(|| unavailable("the token response is malformed".to_owned())),
        (400..=403, Some("invalid_client")) | (401, None) => Err(ExchangeError::ClientRefused),
        (400..=403, code) => Err(ExchangeError::GrantRefused(code.unwrap_or("no standard error code"))),
        (status, _) => Err(unavailable(format!("the token endpoint answered with status {status}"))),
    }
}

fn tokens(body: &Value) -> Option<IssuedTokens> {
    let text = |name: &str| body[name].as_str().map(str::to_owned);
    Some(IssuedTokens {
        access_token: text("access_token")?,
        token_type: text("token_type")?,
        // Some providers send it as a string.
        expires_in_s: body["expires_in"].as_u64().or_else(|| text("expires_in")?.parse().ok()),
        id_token: text("id_token"),
        refresh_token: text("refresh_token"),
    })
}
