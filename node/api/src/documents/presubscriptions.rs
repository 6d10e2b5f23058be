//! Subscriptions that the server makes for clients, and groups of users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A subscription: a text such as `im/g/42 qos=2`, or an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "a subscription is a text such as \"a/b qos=2\", or an object with filter, qos, no_local, \
                 retain_as_published and retain_handling"
)]
pub enum SubscriptionRequest {
    Text(String),
    Options(SubscriptionOptions),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubscriptionOptions {
    /// May have placeholders, such as `%c` or `${username}`.
    pub filter: String,
    /// 1 if left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qos: Option<u8>,
    #[serde(default)]
    pub no_local: bool,
    #[serde(default)]
    pub retain_as_published: bool,
    /// Retained messages are sent 0: at every change; 1: only for a new subscription, as if left out; 2: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retain_handling: Option<u8>,
}

/// Body of `POST /api/v1/clients/{id}/subscriptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubscribeRequest {
    pub subscriptions: Vec<SubscriptionRequest>,
    /// If there is no such client, make a session for it that ends unless the client connects within this time,
    /// seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_expiry_s: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Subscribed {
    /// In the order of the request.
    pub subscriptions: Vec<SubscribedFilter>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SubscribedFilter {
    /// Without placeholders.
    pub filter: String,
    /// `added`; `replaced`: the client had one with this filter; `refused`: the client has too many; `passed_on`: the
    /// client has a clean session, and its node makes the subscription now.
    pub result: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupPage {
    pub groups: Vec<GroupInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A group of users. All their clients have its subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupInfo {
    pub name: String,
    /// Each as text, such as `im/g/${group} qos=2`.
    pub subscriptions: Vec<String>,
    /// The number of users.
    pub members: u64,
}

/// Body of `PUT /api/v1/groups/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupRequest {
    pub subscriptions: Vec<SubscriptionRequest>,
}

/// Body of `POST /api/v1/groups/{name}/members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MembersRequest {
    /// Names of users who join.
    #[serde(default)]
    pub add: Vec<String>,
    /// Names of users who leave.
    #[serde(default)]
    pub remove: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberPage {
    /// Names of users, in alphabetical order.
    pub members: Vec<String>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}
