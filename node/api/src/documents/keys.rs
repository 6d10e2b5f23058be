//! API keys.

use std::collections::BTreeMap;

use auth::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use util::open_enum::OpenEnum;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiKeyPage {
    pub keys: Vec<ApiKeyInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

/// An API key, without its secret, which the cluster does not store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiKeyInfo {
    pub name: String,
    pub role: OpenEnum<Role>,
    /// The topic filter to which it is restricted; `null`: none.
    pub topic: Option<String>,
    /// The tenant to which it is limited; `null`: none.
    pub tenant: Option<String>,
    /// Seconds until it expires; 0: expired; `null`: it does not expire.
    pub ends_in_s: Option<u64>,
}

/// Body of `POST /api/v1/apikeys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiKeyRequest {
    /// Must be unique.
    pub name: String,
    pub role: Role,
    /// Restricts a key with the role `publisher` or `groups` to this topic filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Limits the key to this tenant. Its `topic` is then local.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Lifetime in seconds. By default, the key does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_s: Option<u64>,
}

/// A new API key.
// Not `Debug`: it holds the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewApiKey {
    #[serde(flatten)]
    pub key: ApiKeyInfo,
    /// Shown only in this response.
    pub secret: String,
}

/// The caller's identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Me {
    /// Name of the responding node. Like `version`, it is `null` for unauthenticated callers.
    pub name: Option<String>,
    /// The version that the node runs.
    pub version: Option<String>,
    /// `null` if the caller is unauthenticated and needs an API key.
    pub role: Option<OpenEnum<Role>>,
    /// The topic filter to which the key is restricted; `null`: none.
    pub topic: Option<String>,
    /// The tenant to which the key is limited, or that the request names; `null`: none.
    pub tenant: Option<String>,
    /// Name of the API key; `null`: none was sent.
    pub key: Option<String>,
    /// The caller needs no key.
    pub open: bool,
    /// Name of the user, if the caller sent a token of the OpenID provider.
    pub user: Option<String>,
    /// How to sign in with OpenID Connect; `null` if single sign-on is not configured.
    pub sso: Option<SingleSignOn>,
    /// The node's Unix socket. Only for callers on its machine, while there is no key, token or single sign-on.
    pub socket: Option<LocalSocket>,
}

/// The Unix socket of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LocalSocket {
    pub path: String,
    /// The ID of the node. Behind a tunnel, another node may listen at the same path.
    pub node_id: String,
}

/// The settings of the dashboard's OpenID Connect client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SingleSignOn {
    pub issuer: String,
    pub client_id: String,
    /// The scopes to request, separated by spaces.
    pub scope: String,
    /// Extra parameters of the authorization request.
    pub authorization_params: BTreeMap<String, String>,
    /// The API expects an access token for this audience; `null`: it expects the ID token.
    pub audience: Option<String>,
    /// The client has a secret, so grants are redeemed at `POST /api/v1/sso/token` instead of at the provider.
    #[serde(default)]
    pub confidential: bool,
    /// `null` until the node has loaded it.
    pub metadata: Option<SsoMetadata>,
}

/// Part of the provider's metadata, as OpenID Connect Discovery defines it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SsoMetadata {
    pub authorization_endpoint: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_session_endpoint: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_token_signing_alg_values_supported: Option<Vec<String>>,
    pub authorization_response_iss_parameter_supported: bool,
}

/// Body of `POST /api/v1/sso/token`.
// Not `Debug`: it holds credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "grant_type", rename_all = "snake_case", deny_unknown_fields)]
pub enum SsoGrant {
    AuthorizationCode {
        code: String,
        /// The PKCE verifier.
        code_verifier: String,
        /// As in the authorization request.
        redirect_uri: String,
    },
    RefreshToken {
        refresh_token: String,
    },
}

/// The provider's token response, as OAuth 2.0 defines it.
// Not `Debug`: it holds credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SsoTokens {
    pub access_token: String,
    pub token_type: String,
    /// Lifetime of the access token, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_token: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refresh_token: Option<String>,
}
