//! Authenticates and authorizes clients: users, certificates, JSON Web Tokens, HTTP callbacks, databases,
//! enhanced authentication [MQTT-4.12], rules and bans. Authenticators answer through a callback ([`Reply`],
//! [`Judge`]), so that they can ask another server or compute on another thread. `DESIGN.md` has the
//! decisions.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod access;
mod acl;
mod authenticator;
mod bans;
mod certificate;
mod certified;
mod chain;
mod concurrency_limit;
pub mod database;
mod device;
mod directory;
mod exchange;
mod guesses;
pub mod http;
pub mod jwt;
mod network;
mod passwords;
mod prepare;
mod recent;
mod remote;
mod role;
mod rules;
mod scope;
pub mod scram;
mod secret;
mod setting;
mod settings;
mod subscriptions;
#[cfg(test)]
mod testing;
mod users;

pub use access::{Access, ClientIds, Denied};
pub use acl::{RULES_MAX, read_acl};
pub use authenticator::{Authenticator, Count, Judge, Login, Password, Principal, Verdict};
pub use bans::{BanError, Banned};
pub use certificate::Certificate;
pub use certified::{CertificateAuthenticator, CertificateName};
pub use chain::Chain;
pub use device::{DeviceError, DeviceRule, read_device};
pub use directory::{Directory, User};
pub use exchange::{Exchange, Failure, Mechanism, NONCE_BYTES, Nonce, Outcome, Reply};
pub use guesses::{FailureHistory, Guess, LoginFailures, LoginThrottle, TOO_MANY};
pub use network::Network;
pub use passwords::{
    BadHash, Digest, HashScheme, PasswordHash, Passwords, SALT_BYTES, SaltPosition, UnknownScheme,
};
pub use prepare::{NotPrepared, canonical, is_same_name, prepare};
pub use role::Role;
pub use rules::{
    Actions, Ask, Effect, Membership, Rule, RuleError, RuleSyntaxError, Rules, Subject, TopicPattern,
};
pub use scope::{GroupScope, OutOfScope, ScopeError, TopicScope};
pub use secret::SecretHash;
pub use setting::{BadSetting, Stamp, read_secret, stamp};
pub use settings::{AllowedAlgorithm, DatabaseConfig, HttpAuthConfig, JwtConfig};
pub use subscriptions::{
    Claim, SUBSCRIPTIONS_MAX, SubscriptionError, SubscriptionTemplate, TemplateValues, read_subscriptions,
};
pub use users::{FileAndClusterUsers, UserLineError, UserTable, Users, UsersFileError};
