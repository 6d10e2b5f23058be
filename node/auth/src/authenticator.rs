//! The interface of authenticators: what is known of a client that logs in, and the verdict on it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use mqtt::Tenant;
use zeroize::Zeroizing;

use super::{
    Basis, Certificate, Claim, CredentialRevision, Failure, FailureHistory, Rules, SubscriptionTemplate,
};
use crate::{Actions, Effect, Rule, TopicPattern};

/// A client's password. It is never printed, and is wiped when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Zeroizing<Box<[u8]>>);

impl Password {
    pub fn new(bytes: &[u8]) -> Self {
        Self(Zeroizing::new(bytes.into()))
    }

    /// Only for comparing it.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

/// What a client says in CONNECT, and what is known about its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// Empty: the broker assigns one.
    pub client_id: Arc<str>,
    pub username: Option<Arc<str>>,
    pub password: Option<Password>,
    pub address: Option<SocketAddr>,
    /// Its verified certificate.
    pub certificate: Option<Arc<Certificate>>,
    /// When it connected, milliseconds of the machine's monotonic clock.
    pub since_ms: u64,
    /// What earlier failed log-ins mean for this one.
    pub failure_history: FailureHistory,
    /// The tenant of its listener, or of its TLS server name.
    pub tenant: Option<Tenant>,
    /// The client has chosen `tenant` itself, which proves nothing.
    pub is_tenant_requested: bool,
}

impl Login {
    /// The tenant that the operator has assigned to its listener.
    pub(crate) fn fixed_tenant(&self) -> Option<&Tenant> {
        self.tenant.as_ref().filter(|_| !self.is_tenant_requested)
    }

    pub fn common_name(&self) -> Option<&str> {
        self.certificate.as_ref()?.common_name.as_deref()
    }
}

/// An authenticated client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    pub name: Arc<str>,
    /// The name of the authenticator or Authentication Method that accepted it.
    pub method: &'static str,
    /// The common name of its certificate.
    pub common_name: Option<Arc<str>>,
    /// When this expires and its connection ends, milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// When its token was issued, milliseconds since the Unix epoch. 0: the token does not say. `None`: it has no token.
    pub issued_at_ms: Option<u64>,
    /// Its own rules, which come before the cluster's.
    pub rules: Rules,
    /// The kind of its device, if its authenticator knows it.
    pub device: Option<Arc<str>>,
    /// What the server subscribes it to, beside what all clients get.
    pub subscriptions: Arc<[SubscriptionTemplate]>,
    /// Those of its token that the configuration or its subscriptions name.
    pub claims: Arc<[Claim]>,
    /// An authenticator leaves `name` local; the connection makes it global.
    pub tenant: Option<Tenant>,
    /// Of the credential that it has proved, if the cluster stores that.
    pub revision: Option<CredentialRevision>,
    pub basis: Basis,
}

impl Principal {
    /// A subscribe-only principal, for an administrator authenticated by the HTTP API.
    pub fn observer() -> Arc<Self> {
        let rule = |effect, actions| Rule::new(effect, actions, vec![TopicPattern::everything()]);
        let rules = Rules([rule(Effect::Allow, Actions::SUBSCRIBE), rule(Effect::Deny, Actions::ANY)].into());
        Arc::new(Self { name: "$admin".into(), method: "api", rules, ..Self::default() })
    }

    /// A principal with a name and a method alone.
    pub fn new(name: impl Into<Arc<str>>, method: &'static str) -> Arc<Self> {
        Arc::new(Self { name: name.into(), method, ..Self::default() })
    }
}

/// An authenticator's decision on a login.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// The client sent nothing that this authenticator checks. The next one decides.
    Pass,
    Allow(Arc<Principal>),
    Deny(Failure),
}

/// Receives the verdict.
pub type Judge = Box<dyn FnOnce(Verdict) + Send>;

/// Authenticates clients by what is in their CONNECT.
pub trait Authenticator: Send + Sync + 'static {
    /// Its name in the configuration, in logs and in [`Principal::method`].
    fn name(&self) -> &'static str;

    /// Checks a login and calls `judge`, at once or later, from any thread. Must not block. Without a
    /// verdict, the connection times out.
    fn judge(&self, login: &Arc<Login>, judge: Judge);

    /// Whether it still has the [key](Basis::Key) by which it has accepted a client.
    fn has_key(&self, _key: CredentialRevision) -> bool {
        true
    }

    /// Whether another server decides, which does not report when it changes its mind.
    fn is_remote(&self) -> bool {
        false
    }

    /// Its counters since the node started.
    fn metrics(&self) -> Vec<(Count, u64)> {
        Vec::new()
    }
}

/// Lets several chains share an authenticator.
impl<A: Authenticator> Authenticator for Arc<A> {
    fn name(&self) -> &'static str {
        (**self).name()
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        (**self).judge(login, judge);
    }

    fn has_key(&self, key: CredentialRevision) -> bool {
        (**self).has_key(key)
    }

    fn is_remote(&self) -> bool {
        (**self).is_remote()
    }

    fn metrics(&self) -> Vec<(Count, u64)> {
        (**self).metrics()
    }
}

/// Counters of authenticators, for `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// Requests to the authentication service.
    HttpRequests,
    /// Requests without a valid answer.
    HttpFailures,
    /// Log-ins decided by a cached answer.
    HttpCached,
    /// Log-ins that shared the request of another.
    HttpJoined,
    /// Log-ins refused because too many waited for the service.
    HttpBusy,
    /// Logins that were looked up in the database.
    DatabaseRequests,
    /// Lookups without a usable result.
    DatabaseFailures,
    /// Logins decided by a cached result.
    DatabaseCached,
    /// Logins that shared the lookup of another.
    DatabaseJoined,
    /// Logins refused because too many waited for the database or for a password check.
    DatabaseBusy,
    /// Logins refused because of the user's own data.
    DatabaseUnusable,
    /// Refreshes of the keys for tokens.
    KeyRefreshes,
    /// Refreshes that failed.
    KeyFailures,
}
