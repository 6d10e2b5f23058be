//! Single sign-on: authenticates callers of the HTTP API by an OpenID provider's tokens.

mod exchange;
mod identity;
mod kind;
mod provider;
mod secret;
mod settings;
mod throttle;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use auth::BadSetting;
use mqtt::Tenant;
use serde_json::{Map, Value};
use tokio::runtime::Handle;
use util::env;

pub use exchange::{ExchangeError, Grant, IssuedTokens};
pub use identity::Identity;
pub(super) use provider::Provider;
pub use provider::SignInMetadata;
pub use settings::{ClientAuthMethod, OidcConfig, Parameter, RoleMapping};

use self::exchange::ConfidentialClient;
use self::secret::ClientSecret;
use super::keyring::{Keyring, Newer, RefreshTimes, Source};
use super::keys::{ASYMMETRIC, Choice, KeySet};
use super::token::{self, Token};
use crate::JwtConfig;
use crate::concurrency_limit::ConcurrencyLimit;

/// Largest token, in bytes. Entra ID's exceed 10 KiB when they list 200 groups.
pub const TOKEN_MAX_BYTES: usize = 32 << 10;
/// Timeout of a request to the provider, and of a caller's wait for keys or for a signature check.
const TIMEOUT: Duration = Duration::from_secs(5);
const REFRESH: RefreshTimes =
    RefreshTimes { every: Duration::from_secs(300), cooldown: Duration::from_secs(10), patience: TIMEOUT };
/// Most requests that wait for a signature check: one per connection of the API.
const WAITING_MAX: usize = 1_000;

/// Why a token is refused. Claims are quoted only if the provider has signed them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Malformed, or not signed by the provider.
    #[error("{0}")]
    Unverified(&'static str),
    #[error("the token was not issued by {0} (api.oidc.issuer)")]
    Issuer(String),
    #[error("{0}")]
    Claims(&'static str),
    #[error(
        "the token is for the audience {found}, but the API requires {required:?}; see api.oidc.audience"
    )]
    Audience { found: String, required: String },
    #[error("the token is {found}, but the API requires {expected}; see api.oidc.audience")]
    Kind { found: &'static str, expected: &'static str },
    #[error("the token belongs to another application, {0}; see api.oidc.allowed_clients")]
    OtherClient(String),
    #[error(
        "the provider has not verified the email address in the token's claim {0:?}; verify it there, or see \
         api.oidc.assume_email_verified if the provider never sends email_verified"
    )]
    UnverifiedEmail(String),
    #[error("the token is also valid for MQTT clients (auth.jwt.audience), so the API does not accept it")]
    DeviceToken,
    #[error(
        "{name} has no role: the token's claim {claim:?} has {found}, and api.oidc.roles maps none of them"
    )]
    NoRole { name: String, claim: String, found: String },
    #[error(
        "{name} has no tenant: the token's claim {claim:?} has {found}, but needs one tenant's name or \"*\""
    )]
    NoTenant { name: String, claim: String, found: String },
    /// For the caller to return, which knows the declared tenants.
    #[error("{name} is limited to the tenant {tenant}, which does not exist")]
    UnknownTenant { name: String, tenant: Tenant },
    /// The caller returns this variant too.
    #[error(
        "an earlier tenant named {0} was removed, and the token's iat claim is not later than that; sign in again"
    )]
    RemovedTenant(Tenant),
    #[error("cannot load the OpenID provider's signing keys; see the node's log, or use an API key")]
    NoKeys,
    #[error("too many tokens are waiting to be verified; try again")]
    Busy,
}

/// Verifies tokens as `api.oidc` says.
pub struct Oidc {
    config: OidcConfig,
    provider: Arc<Provider>,
    keys: Keyring,
    /// One check at a time, so that forged tokens take at most one core.
    signatures: ConcurrencyLimit,
    /// `None` for a public client.
    confidential: Option<ConfidentialClient>,
}

impl std::fmt::Debug for Oidc {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Oidc").field("issuer", &self.issuer()).finish_non_exhaustive()
    }
}

impl Oidc {
    /// Starts to load the provider's keys, and does not wait for them. `None` if single sign-on is not configured.
    /// Blocks.
    ///
    /// # Errors
    /// The section is incomplete or invalid.
    pub fn open(config: &OidcConfig, runtime: &Handle) -> Result<Option<Self>, BadSetting> {
        Self::with_refresh(config, REFRESH, runtime)
    }

    pub(super) fn with_refresh(
        config: &OidcConfig,
        refresh: RefreshTimes,
        runtime: &Handle,
    ) -> Result<Option<Self>, BadSetting> {
        let Some(provider) = provider(config)?.map(Arc::new) else { return Ok(None) };
        let confidential = ClientSecret::from_config(config)?.map(ConfidentialClient::new);
        let keys = Keyring::fetched(Source::Provider(provider.clone()), Arc::default(), refresh, runtime);
        let signatures = ConcurrencyLimit::new(1, WAITING_MAX);
        Ok(Some(Self { config: config.clone(), provider, keys, signatures, confidential }))
    }

    /// Checks the configuration as [`Oidc::open`] does, and that no token of the dashboard is an MQTT login. Blocks.
    ///
    /// # Errors
    /// As of [`Oidc::open`], or `devices` accepts the dashboard's tokens.
    pub fn check(config: &OidcConfig, devices: &JwtConfig) -> Result<(), BadSetting> {
        ClientSecret::from_config(config)?;
        let audiences = [config.required_audience(), config.client_id.as_str()];
        if provider(config)?.is_some() && identity::admits_to_mqtt(devices, config, &audiences) {
            let what = "auth.jwt would accept the same tokens, so devices and operators could not be told apart: set \
                 auth.jwt.audience to values other than api.oidc.client_id and api.oidc.audience, or \
                 auth.jwt.issuer to another issuer";
            return Err(BadSetting::new("audience", what));
        }
        Ok(())
    }

    pub fn config(&self) -> &OidcConfig {
        &self.config
    }

    pub fn issuer(&self) -> &str {
        self.provider.issuer()
    }

    /// The provider's origins to which the dashboard sends requests.
    pub fn origins(&self) -> Vec<String> {
        self.provider.origins()
    }

    /// Whether there is a client secret, so that the dashboard has to use [`Oidc::exchange`].
    pub fn is_confidential(&self) -> bool {
        self.confidential.is_some()
    }

    /// `None` until discovery has succeeded.
    pub fn sign_in_metadata(&self) -> Option<SignInMetadata> {
        self.provider.sign_in_metadata()
    }

    /// Redeems `grant` with the client secret, for the caller at `from`. Cancelling it frees the caller's slot in the
    /// throttle early, so run it to completion.
    ///
    /// # Errors
    /// There is no secret, the grant is refused, or the provider is unavailable.
    pub async fn exchange(&self, grant: Grant<'_>, from: IpAddr) -> Result<IssuedTokens, ExchangeError> {
        let client = self.confidential.as_ref().ok_or(ExchangeError::NoSecret)?;
        if !self.provider.is_discovered() {
            match self.keys.refresh() {
                Newer::Soon(refresh) => refresh.ended().await,
                Newer::Crowded => return Err(ExchangeError::Busy),
                Newer::No => {}
            }
        }
        client.exchange(&self.provider, &self.config, grant, from).await
    }

    /// The caller that `text` identifies; `None` if it is not a JWT. `devices` is the `auth.jwt` in force. Waits for the
    /// provider only if no cached key verifies the token.
    pub async fn verify(&self, text: &str, devices: &JwtConfig) -> Option<Result<Identity, Rejection>> {
        let token = match Token::parse(text.as_bytes(), TOKEN_MAX_BYTES)? {
            Ok(token) => token,
            Err(failure) => return Some(Err(Rejection::Unverified(failure.what))),
        };
        Some(self.signed_claims(&token, text).await.and_then(|claims| {
            kind::check(token.media_type.as_deref(), &claims, self.config.audience.is_some())?;
            Identity::of(&claims, &self.config, devices, env::wall_ms())
        }))
    }

    async fn signed_claims(&self, token: &Token<'_>, text: &str) -> Result<Map<String, Value>, Rejection> {
        if !ASYMMETRIC.contains(&token.algorithm) {
            return Err(Rejection::Unverified(token::ALGORITHM.what));
        }
        // Until they are verified, the claims serve only to refuse: another issuer's token causes no refresh.
        let claims = token.claims().map_err(|failure| Rejection::Unverified(failure.what))?;
        if claims.get("iss").and_then(Value::as_str) != Some(self.issuer()) {
            return Err(Rejection::Issuer(self.issuer().to_owned()));
        }
        let cached = self.keys.known();
        let mut checked = self.check_signature(token, text, cached.clone()).await;
        if matches!(checked, Err(Rejection::Unverified(_) | Rejection::NoKeys)) {
            // The provider may have rotated its keys, perhaps under the same key ID.
            match self.keys.refresh() {
                Newer::Soon(refresh) => refresh.ended().await,
                Newer::Crowded => return Err(Rejection::Busy),
                Newer::No => {}
            }
            let current = self.keys.known();
            if !Arc::ptr_eq(&cached, &current) {
                checked = self.check_signature(token, text, current).await;
            }
        }
        checked.map(|()| claims)
    }

    async fn check_signature(
        &self,
        token: &Token<'_>,
        text: &str,
        keys: Arc<KeySet>,
    ) -> Result<(), Rejection> {
        match keys.choose(token.key_id.as_deref(), token.algorithm) {
            Choice::Key(_) => {}
            Choice::Unnamed => return Err(Rejection::Unverified(super::UNNAMED_KEY.what)),
            Choice::Unknown if keys.keys().is_empty() || self.keys.last_refresh_failed() => {
                return Err(Rejection::NoKeys);
            }
            Choice::Unknown => return Err(Rejection::Unverified(super::UNKNOWN_KEY.what)),
        }
        let place = self.signatures.try_enqueue().ok_or(Rejection::Busy)?;
        let permit = place.acquire(TIMEOUT).await.ok_or(Rejection::Busy)?;
        let text = text.to_owned();
        let is_signed = env::blocking(move || {
            // Held here, since the check outlives a request that is cancelled.
            let _permit = permit;
            let Some(Ok(token)) = Token::parse(text.as_bytes(), TOKEN_MAX_BYTES) else { return false };
            matches!(keys.choose(token.key_id.as_deref(), token.algorithm), Choice::Key(key) if key.signed(&token))
        });
        if is_signed.await { Ok(()) } else { Err(Rejection::Unverified(super::SIGNATURE.what)) }
    }
}

/// Validates the section; `None` if it is unused.
fn provider(config: &OidcConfig) -> Result<Option<Provider>, BadSetting> {
    let Some(issuer) = &config.issuer else {
        // Otherwise a forgotten issuer would silently leave loopback access open.
        let has_secret = config.client_secret.is_some() || config.client_secret_file.is_some();
        let is_unused = config.client_id.is_empty() && config.roles.is_empty() && !has_secret;
        return if is_unused {
            Ok(None)
        } else {
            Err(BadSetting::new("issuer", "is required for single sign-on"))
        };
    };
    for (key, is_missing) in [
        ("client_id", config.client_id.is_empty()),
        ("role_claim", config.role_claim.is_empty()),
        ("roles", config.roles.is_empty()),
    ] {
        if is_missing {
            return Err(BadSetting::new(key, "is required for single sign-on"));
        }
    }
    Provider::new(issuer, config.ca_file.as_deref(), TIMEOUT).map(Some)
}
