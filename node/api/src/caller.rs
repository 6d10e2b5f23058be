//! The caller of a request: how the request arrived, and its credentials.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use auth::{Role, SecretHash, TopicScope};
use auth_backends::jwt::oidc::Identity;
use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::audit::Actor;
use mqtt::Tenant;
use server::Node;
use state::ApiCredential;

use super::guard::Mode;
use super::token::StaticToken;

/// How a request arrived. Every request has it as an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    /// The node's Unix socket, opened by this user.
    Socket {
        uid: u32,
    },
    Tcp(SocketAddr),
}

/// The caller. Every admitted request has it as an extension.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    /// The name in the audit log.
    pub name: Actor,
    /// The caller is a program on the node's machine.
    pub is_local: bool,
    pub admission: Admission,
}

/// Why a caller may use the API.
#[derive(Clone, Debug)]
pub(super) enum Admission {
    /// It may not, but gets what is public.
    Unauthenticated,
    /// It came through the node's Unix socket.
    Socket,
    /// A local caller without a key, admitted while the API is open.
    Open(Mode),
    /// A scraper that presented the metrics token.
    Scraper,
    /// It has the administrator's token.
    Token {
        token: Arc<StaticToken>,
        secret: SecretHash,
    },
    /// It has a token of the OpenID provider.
    Identity(Arc<Identity>),
    Key {
        name: String,
        role: Role,
        scope: Option<TopicScope>,
        tenant: Option<Tenant>,
        secret: SecretHash,
    },
}

impl Admission {
    pub fn role(&self) -> Option<Role> {
        match self {
            Self::Unauthenticated | Self::Scraper => None,
            Self::Socket | Self::Open(_) | Self::Token { .. } => Some(Role::Admin),
            Self::Identity(identity) => Some(identity.role),
            Self::Key { role, .. } => Some(*role),
        }
    }

    /// The global topics to which the caller is restricted, whichever tenant the request names. Every route that admits
    /// a service's role has to enforce it.
    pub fn scope(&self) -> Option<TopicScope> {
        let scope = self.local_scope()?;
        Some(self.tenant().map_or_else(|| scope.clone(), |tenant| scope.mount(tenant)))
    }

    /// The scope as it was given: local to the key's tenant, if it has one.
    pub fn local_scope(&self) -> Option<&TopicScope> {
        match self {
            Self::Unauthenticated
            | Self::Scraper
            | Self::Socket
            | Self::Open(_)
            | Self::Token { .. }
            | Self::Identity(_) => None,
            Self::Key { scope, .. } => scope.as_ref(),
        }
    }

    /// The tenant to which the caller is limited. [`confine`](crate::tenancy::confine) enforces it.
    pub fn tenant(&self) -> Option<&Tenant> {
        match self {
            Self::Unauthenticated | Self::Scraper | Self::Socket | Self::Open(_) | Self::Token { .. } => None,
            Self::Identity(identity) => identity.tenant.as_ref(),
            Self::Key { tenant, .. } => tenant.as_ref(),
        }
    }

    /// Whether a change of the replicated state can revoke the caller's key or token.
    pub fn is_revocable(&self) -> bool {
        matches!(self, Self::Key { .. }) || self.tenant().is_some()
    }

    /// What `apply` checks again. `None`: the state has no part in this admission.
    pub fn credential(&self, node: &Node) -> Option<ApiCredential> {
        match self {
            Self::Unauthenticated | Self::Scraper | Self::Socket | Self::Token { .. } => None,
            Self::Identity(identity) => {
                let tenant = identity.tenant.as_ref()?.name().into();
                Some(ApiCredential::TenantToken { tenant, issued_at_ms: identity.issued_at_ms })
            }
            Self::Open(mode) => Some(mode.credential(node)),
            Self::Key { name, secret, .. } => {
                Some(ApiCredential::Key { name: name.as_str().into(), revision: secret.revision() })
            }
        }
    }

    /// The name of the key or token that the caller has shown.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Unauthenticated | Self::Scraper | Self::Socket | Self::Open(_) | Self::Identity(_) => None,
            Self::Token { .. } => Some("api.token"),
            Self::Key { name, .. } => Some(name),
        }
    }

    /// The name of the user who has signed in at the OpenID provider.
    pub fn user(&self) -> Option<&str> {
        if let Self::Identity(identity) = self { Some(&identity.name) } else { None }
    }

    /// Names the caller's credentials in the audit log and in errors.
    pub fn holder(&self) -> String {
        match self {
            Self::Identity(identity) => format!("user {} (sub {})", identity.name, identity.subject),
            _ => format!("key {}", self.key().unwrap_or_default()),
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

/// The request's bearer token, which may also be an API key.
pub(super) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The credentials of a request.
pub(super) struct Credentials {
    /// Only with HTTP Basic.
    pub name: Option<String>,
    pub secret: SecretHash,
}

impl Credentials {
    /// `None`: there are none. Credentials that cannot be parsed match no key.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let shown = headers.get(header::AUTHORIZATION)?.as_bytes();
        let understood = std::str::from_utf8(shown).ok().and_then(Self::parse);
        Some(understood.unwrap_or_else(|| Self { name: None, secret: SecretHash::of(b"") }))
    }

    fn parse(shown: &str) -> Option<Self> {
        let (scheme, rest) = shown.split_once(' ')?;
        let rest = rest.trim();
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self { name: None, secret: SecretHash::of(rest.as_bytes()) });
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let pair = String::from_utf8(STANDARD.decode(rest).ok()?).ok()?;
        let (name, secret) = pair.split_once(':')?;
        Some(Self { name: Some(name.to_owned()), secret: SecretHash::of(secret.as_bytes()) })
    }
}
