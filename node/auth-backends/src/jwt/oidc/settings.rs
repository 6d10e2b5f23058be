//! The section `api.oidc` of the configuration.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use auth::{Password, Role};
use util::settings::{Unexpected, range, section, word_setting, written_setting};

section! {
    /// `api.oidc.*`
    OidcConfig {
        /// Issuer URL of the OpenID provider, exactly as in its tokens' iss claim. Setting it enables single sign-on for
        /// the dashboard and the API, and ends unauthenticated loopback access. Requires HTTPS, except on loopback.
        issuer: Option<String> = None;
        /// The dashboard's client ID at the provider.
        client_id: String = String::new();
        /// File with the client secret, for a confidential client. Nodes then redeem authorization codes and refresh
        /// tokens for the dashboard, and read the file each time. Empty: a public client.
        client_secret_file: Option<PathBuf> = None;
        /// The client secret itself, intended for the environment variable ROOKERY__API__OIDC__CLIENT_SECRET.
        client_secret: Option<Password> = None;
        /// How the client secret is sent. auto: client_secret_basic, unless the provider's metadata lists only
        /// client_secret_post.
        client_auth_method: ClientAuthMethod = ClientAuthMethod::Auto;
        /// IDs of clients whose tokens are accepted besides those of client_id, such as a command-line tool's.
        allowed_clients: Vec<String> = Vec::new();
        /// Required value of the aud claim. When set, the dashboard sends its access token. Empty: client_id is
        /// required, and the dashboard sends its ID token.
        audience: Option<String> = None;
        /// Scopes that the dashboard requests, in addition to openid.
        scopes: Vec<String> = vec!["profile".to_owned(), "email".to_owned()];
        /// Extra parameters of the dashboard's authorization request, as "NAME=VALUE", such as resource or audience.
        authorization_params: Vec<Parameter> = Vec::new();
        /// The claim with the user's roles or groups: a string or an array. Dots select nested claims, as in
        /// realm_access.roles.
        role_claim: String = "roles".to_owned();
        /// Maps values of role_claim to API roles, as "VALUE=ROLE", where ROLE is viewer, operator or admin. The highest
        /// matching role applies. A token that matches none is refused.
        roles: Vec<RoleMapping> = Vec::new();
        /// The claim that limits a user to a tenant, like a tenant's API key. When set, every token needs exactly one
        /// value: a tenant's name, or "*" for the whole cluster. Empty: roles apply to the whole cluster.
        tenant_claim: Option<String> = None;
        /// The claims that name the user in the audit log and the dashboard. The first one present is used, or else
        /// sub. An email address that is marked as unverified is skipped.
        name_claims: Vec<String> = vec!["preferred_username".to_owned(), "email".to_owned()];
        /// Let the email claim select a role or tenant although the token has no email_verified claim. Enable it only if
        /// users cannot choose their address. An address that is marked as unverified is always refused.
        assume_email_verified: bool = false;
        /// PEM file with the CA certificates for the provider. Empty: the system trust store.
        ca_file: Option<PathBuf> = None;
        /// Allowed clock skew between the provider and this node, in seconds.
        leeway_s: u32 = 30, range(0..=3_600);
    }
}

impl OidcConfig {
    /// The value that a token's `aud` must include.
    pub fn required_audience(&self) -> &str {
        self.audience.as_deref().unwrap_or(&self.client_id)
    }
}

/// How a confidential client authenticates at the token endpoint [OpenID Connect Core 9].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuthMethod {
    Auto,
    Basic,
    Post,
}

word_setting!(ClientAuthMethod { Auto = "auto", Basic = "client_secret_basic", Post = "client_secret_post" });

/// Grants `role` to tokens whose role claim includes `value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleMapping {
    pub value: String,
    pub role: Role,
}

impl FromStr for RoleMapping {
    type Err = Unexpected;

    fn from_str(text: &str) -> Result<Self, Unexpected> {
        // The value may contain `=`, as an LDAP distinguished name does.
        let mapping = text.rsplit_once('=').and_then(|(value, role)| {
            // The other roles are unordered, so a token that matched two would have no highest role.
            let role = role
                .trim()
                .parse()
                .ok()
                .filter(|role: &Role| matches!(role, Role::Viewer | Role::Operator | Role::Admin))?;
            Some(Self { value: value.trim().to_owned(), role })
        });
        mapping
            .filter(|mapping| !mapping.value.is_empty())
            .ok_or_else(|| Unexpected::text("VALUE=ROLE, where ROLE is viewer, operator or admin", text))
    }
}

impl fmt::Display for RoleMapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.value, self.role)
    }
}

/// A query parameter of the authorization request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    pub name: String,
    pub value: String,
}

impl FromStr for Parameter {
    type Err = Unexpected;

    fn from_str(text: &str) -> Result<Self, Unexpected> {
        let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) = pair.ok_or_else(|| Unexpected::text("NAME=VALUE", text))?;
        Ok(Self { name: name.to_owned(), value: value.to_owned() })
    }
}

impl fmt::Display for Parameter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

written_setting!(RoleMapping = "VALUE=ROLE", Parameter = "NAME=VALUE");
