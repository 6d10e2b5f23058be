//! Users, rules and bans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserPage {
    pub users: Vec<UserInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
    /// Present while the cluster has no users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_user: Option<FirstUserImpact>,
}

/// The effect of adding the first user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FirstUserImpact {
    /// At least one node would switch from allowing to denying requests that match no ACL rule.
    pub restricts: bool,
    /// Clients connected to those nodes. They stay connected, but need an ACL rule to publish or subscribe.
    pub clients: u64,
    /// Nodes that did not respond. If there are any, `clients` is a lower bound.
    pub unanswered: Vec<String>,
}

/// An all-zero Argon2id digest, so logging in would take a preimage. It is stored in clusters and identifies their
/// locked users: never change it.
pub const LOCKED_HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// A user, without secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserInfo {
    pub name: String,
    /// Scheme of the password hash; `null`: the user has no password for CONNECT.
    pub password: Option<String>,
    /// Whether the user can log in with SCRAM-SHA-256.
    pub scram: bool,
    /// Iterations of the stored SCRAM verifier; `null`: there is none.
    #[serde(default)]
    pub scram_iterations: Option<u32>,
    /// Whether `rookery apply` has created the user without a password, so that it cannot log in. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
    /// Seconds for which the previous password still works. Present during a rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_s: Option<u64>,
}

/// Body of `PUT /api/v1/users/{name}`: a password, or hashes to store.
// Not `Debug`: it holds a secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserRequest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// An Argon2id, bcrypt, PBKDF2 or salted SHA hash, or a `$7$…` or `$6$…` hash of mosquitto.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_hash: Option<String>,
    /// A verifier, `SCRAM-SHA-256$…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scram: Option<String>,
    /// Keep the previous password valid for this many seconds, and disconnect its clients only then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_s: Option<u64>,
}

/// The maximum length of a username.
pub const USERNAME_MAX_BYTES: usize = 1_024;
/// Most users in a [`UserBatchRequest`].
pub const USER_BATCH_MAX: usize = 1_000;

/// Body of `POST /api/v1/users`. The batch is applied atomically, and is safe to retry if every user has a hash.
// Not `Debug`, like the next three: they hold secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserBatchRequest {
    /// 1 to 1,000 users.
    pub users: Vec<BatchUser>,
    /// Replace users that exist with a different password, and disconnect their clients. Otherwise the request fails.
    #[serde(default)]
    pub replace: bool,
    /// Keep the previous password valid for this many seconds, and disconnect its clients only then. Implies `replace`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_s: Option<u64>,
    /// Also derive a SCRAM verifier from each password that the node generates.
    #[serde(default)]
    pub scram: bool,
    /// Return the result without changing anything. Generated passwords work once their hashes are submitted.
    #[serde(default)]
    pub dry_run: bool,
}

/// A user to add. Without `password_hash` and `scram`, the node generates a password.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchUser {
    pub name: String,
    /// The hash of a generated password, or any other supported hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_hash: Option<String>,
    /// A verifier, `SCRAM-SHA-256$…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scram: Option<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserBatchResult {
    /// The passwords that the node generated. They cannot be retrieved again.
    pub generated: Vec<GeneratedUser>,
    /// The users that existed with a different password.
    pub existing: Vec<String>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GeneratedUser {
    pub name: String,
    pub password: String,
    pub password_hash: String,
    /// The SCRAM verifier; `null` unless requested.
    pub scram: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleList {
    /// Incremented on every update.
    pub revision: u64,
    /// The first matching rule wins.
    pub rules: Vec<String>,
    /// One warning for each rule that is probably a mistake, such as one that matches nobody. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether `auth.client_ids` ties client IDs to users, so that a rule may rely on `${clientid}`. Absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub binds_client_ids: bool,
}

/// Body of `PUT /api/v1/rules`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RulesRequest {
    pub rules: Vec<String>,
    /// Replace the rules only if they still have this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BanPage {
    pub bans: Vec<BanInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BanInfo {
    /// `client`, `user` or `address`.
    pub kind: String,
    pub value: String,
    pub reason: String,
    /// Seconds until the ban expires; `null`: never.
    pub ends_in_s: Option<u64>,
}

/// Body of `PUT /api/v1/bans/{kind}/{value}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BanRequest {
    #[serde(default)]
    pub reason: String,
    /// Seconds until the ban expires. Omit for a permanent ban.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_s: Option<u64>,
}

/// Body of `POST /api/v1/acl/check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    /// The client's tenant; the other fields are then local to it. Omit for a client outside all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    #[serde(default)]
    pub client_id: String,
    /// The authenticated user. Omit for an anonymous client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub common_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// `publish`, `subscribe` or `consume`.
    pub action: String,
    /// A topic to publish to, or a filter to subscribe to.
    pub topic: String,
    #[serde(default)]
    pub qos: u8,
    #[serde(default)]
    pub retain: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Checked {
    pub allowed: bool,
    /// The matching rule; `null`: no rule matched.
    pub rule: Option<String>,
}
