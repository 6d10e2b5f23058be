//! Authenticates and authorizes clients: users, certificates, enhanced authentication [MQTT-4.12], rules and bans.
//! Authenticators answer through a callback ([`Reply`], [`Judge`]), so that they can compute on another thread or, like
//! those in `auth-backends`, query another server. `DESIGN.md` has the decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod access;
mod acl;
mod assignment;
mod authenticator;
mod bans;
mod basis;
mod certificate;
mod certified;
mod chain;
mod device;
mod directory;
mod exchange;
mod guesses;
pub mod lint;
mod network;
mod packed;
mod passwords;
mod prepare;
mod recent;
mod revision;
mod role;
mod rules;
mod scope;
pub mod scram;
mod secret;
mod setting;
mod sharing;
mod subscriptions;
mod username;
mod users;

pub use access::{Access, ClientIds, Denied};
pub use acl::{RULES_MAX, read_acl};
pub use assignment::{INVALID_TENANT, NO_TENANT, TenantField};
pub use authenticator::{Authenticator, Count, Judge, Login, Password, Principal, Verdict};
pub use bans::{BanError, Banned};
pub use basis::Basis;
pub use certificate::{Certificate, SubjectAttribute};
pub use certified::{CertificateAuthenticator, CertificateName, CertificateTenant};
pub use chain::Chain;
pub use device::{DeviceError, DeviceRule, read_device};
pub use directory::{Directory, FormerCredentials, User};
pub use exchange::{Exchange, Failure, Mechanism, NONCE_BYTES, Nonce, Outcome, Reply};
pub use guesses::{FailureHistory, Guess, LoginFailures, LoginSource, LoginThrottle, TOO_MANY};
pub use network::Network;
pub use passwords::{
    BadHash, Digest, GeneratedPassword, HashScheme, PasswordCache, PasswordChecker, PasswordHash, Passwords,
    SALT_BYTES, SaltPosition, UnknownScheme, WRONG_PASSWORD, limit_hash_memory,
};
pub use prepare::{NotPrepared, canonical, is_same_name, prepare};
pub use revision::CredentialRevision;
pub use role::Role;
pub use rules::{
    Actions, Ask, Effect, InheritedQueue, KnownNames, Membership, Refusal, Rule, RuleError, RuleIndex,
    RuleSyntaxError, Rules, Subject, TENANT_RULES_MAX, TopicPattern,
};
pub use scope::{GroupScope, OutOfScope, ScopeError, TopicScope};
pub use secret::SecretHash;
pub use setting::{BadSetting, Stamp, TenantName, read_file, read_secret, stamp};
pub use sharing::{CACHE_DEFAULT_BYTES, CacheContext, CacheCursor, CacheStats, Journal, SharedCache};
pub use subscriptions::{
    Claim, SUBSCRIPTIONS_MAX, SubscriptionError, SubscriptionTemplate, TemplateValues, kept_claims,
    read_subscriptions,
};
pub use username::{CHECKED_USERS_MAX, NAMESAKES_MAX, prepare_username, reachable_users};
pub use users::{FileAndClusterUsers, UserLineError, UserTable, Users, UsersFileError};
