//! Finds a provider's keys by OpenID Connect Discovery 1.0.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use auth::BadSetting;
use serde::Deserialize;
use util::text;

use super::super::keyring::{JWKS_MAX_BYTES, download};
use super::super::keys::KeySet;
use super::ClientAuthMethod;
use crate::http::{Client, Url};

/// An OpenID provider.
pub struct Provider {
    issuer: String,
    discovery: Url,
    client: Client,
    /// From the last successful discovery.
    endpoints: ArcSwapOption<Endpoints>,
}

struct Endpoints {
    jwks: Url,
    token: Option<Url>,
    auth_methods: Option<Vec<String>>,
    sign_in: Option<SignInMetadata>,
}

/// The part of the provider's metadata that a browser needs if nodes redeem its grants.
#[derive(Clone, Debug, Deserialize)]
pub struct SignInMetadata {
    pub authorization_endpoint: String,
    pub end_session_endpoint: Option<String>,
    pub id_token_signing_alg_values_supported: Option<Vec<String>>,
    /// [RFC 9207 3]
    #[serde(default)]
    pub authorization_response_iss_parameter_supported: bool,
}

#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    jwks_uri: String,
    token_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    /// A provider that only issues tokens to services has none.
    #[serde(flatten)]
    sign_in: Option<SignInMetadata>,
}

impl Provider {
    /// Sends no request. Blocks.
    ///
    /// # Errors
    /// `issuer` or `ca_file` cannot be used.
    pub fn new(issuer: &str, ca_file: Option<&Path>, timeout: Duration) -> Result<Self, BadSetting> {
        const WELL_KNOWN: &str = "/.well-known/openid-configuration";
        let bad = |what: String| BadSetting::new("issuer", what);
        if issuer.contains(['?', '#']) || issuer.ends_with(WELL_KNOWN) {
            return Err(bad(format!(
                "must be the issuer URL alone, without {WELL_KNOWN}, a query or a fragment"
            )));
        }
        let discovery = format!("{}{WELL_KNOWN}", issuer.trim_end_matches('/'));
        let discovery = discovery.parse::<Url>().map_err(|error| bad(error.to_string()))?;
        if discovery.is_exposed() {
            return Err(
                bad("must use https://, or an attacker on the network could replace the keys".into()),
            );
        }
        let client = Client::new(&discovery, ca_file, timeout, JWKS_MAX_BYTES)?;
        Ok(Self { issuer: issuer.to_owned(), discovery, client, endpoints: ArcSwapOption::empty() })
    }

    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// The origins to which a browser sends requests in order to sign in.
    pub fn origins(&self) -> Vec<String> {
        let endpoints = self.endpoints.load_full();
        let token = endpoints.as_ref().and_then(|endpoints| endpoints.token.as_ref());
        let mut origins: Vec<_> = [&self.discovery].into_iter().chain(token).filter_map(origin).collect();
        origins.dedup();
        origins
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    pub fn is_discovered(&self) -> bool {
        self.endpoints.load().is_some()
    }

    pub fn sign_in_metadata(&self) -> Option<SignInMetadata> {
        self.endpoints.load_full()?.sign_in.clone()
    }

    /// Where and how to send the client secret. Resolves [`ClientAuthMethod::Auto`].
    ///
    /// # Errors
    /// Discovery has not succeeded, or names no endpoint that can be trusted with the secret.
    pub fn token_endpoint(&self, method: ClientAuthMethod) -> Result<(Url, ClientAuthMethod), String> {
        let endpoints = self.endpoints.load_full().ok_or("the provider's metadata is not loaded")?;
        let url = endpoints.token.clone().ok_or("the provider's metadata has no valid token_endpoint")?;
        self.require_tls("token_endpoint", &url)?;
        if method != ClientAuthMethod::Auto {
            return Ok((url, method));
        }
        // The default is Basic [OpenID Connect Discovery 3].
        let Some(supported) = &endpoints.auth_methods else { return Ok((url, ClientAuthMethod::Basic)) };
        if supported.iter().any(|name| name == "client_secret_basic") {
            Ok((url, ClientAuthMethod::Basic))
        } else if supported.iter().any(|name| name == "client_secret_post") {
            Ok((url, ClientAuthMethod::Post))
        } else {
            Err(format!(
                "the provider supports only {supported:?}; remove the client secret, or set \
                 api.oidc.client_auth_method"
            ))
        }
    }

    /// Repeats the discovery, since endpoints can move, and downloads the keys.
    ///
    /// # Errors
    /// The provider is unavailable, or its response is invalid.
    pub async fn keys(&self) -> Result<KeySet, String> {
        let endpoints = match self.discover().await {
            Ok(found) => {
                let found = Arc::new(found);
                self.endpoints.store(Some(found.clone()));
                found
            }
            Err(what) => {
                self.endpoints.load_full().ok_or_else(|| format!("api.oidc: {}: {what}", self.discovery))?
            }
        };
        let keys = download(&self.client, &endpoints.jwks)
            .await
            .and_then(|document| KeySet::from_jwks(&document).map_err(|what| format!("the response {what}")));
        keys.map_err(|what| format!("api.oidc: {}: {what}", endpoints.jwks))
    }

    async fn discover(&self) -> Result<Endpoints, String> {
        let document = download(&self.client, &self.discovery).await?;
        let Metadata { issuer, jwks_uri, token_endpoint, token_endpoint_auth_methods_supported, sign_in } =
            text::json(&document).map_err(|error| format!("invalid provider metadata: {error}"))?;
        // [OpenID Connect Discovery 4.3]
        if issuer != self.issuer {
            return Err(format!("the provider's issuer is {issuer:?}, which differs from api.oidc.issuer"));
        }
        let jwks = jwks_uri.parse::<Url>().map_err(|error| format!("jwks_uri: {error}"))?;
        self.require_tls("jwks_uri", &jwks)?;
        let token = token_endpoint.and_then(|url| url.parse().ok());
        Ok(Endpoints { jwks, token, auth_methods: token_endpoint_auth_methods_supported, sign_in })
    }

    /// Plain HTTP is allowed only on loopback, and only if the issuer uses it too.
    fn require_tls(&self, name: &str, url: &Url) -> Result<(), String> {
        if url.is_exposed() || self.discovery.is_encrypted() && !url.is_encrypted() {
            return Err(format!("{name} is {url}, but must use https://"));
        }
        Ok(())
    }
}

/// `None` if it has characters that are syntax in a Content Security Policy.
fn origin(url: &Url) -> Option<String> {
    let (scheme, authority) = (url.uri().scheme_str()?, url.uri().authority()?.as_str());
    let is_plain = authority.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_:[]".contains(&b));
    is_plain.then(|| format!("{scheme}://{authority}"))
}
