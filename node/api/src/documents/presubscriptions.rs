//! Subscriptions that the server makes for clients, and groups of users.

use std::fmt;

use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// A subscription: a string such as `im/g/42 qos=2`, or an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum SubscriptionRequest {
    Text(String),
    Options(SubscriptionOptions),
}

// The derived implementation for an untagged enum does not report which field is invalid.
impl<'de> Deserialize<'de> for SubscriptionRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SubscriptionVisitor)
    }
}

struct SubscriptionVisitor;

impl<'de> Visitor<'de> for SubscriptionVisitor {
    type Value = SubscriptionRequest;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string such as \"a/b qos=2\", or an object with a filter")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(SubscriptionRequest::Text(text.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
        SubscriptionOptions::deserialize(MapAccessDeserializer::new(fields)).map(SubscriptionRequest::Options)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubscriptionOptions {
    /// May contain placeholders, such as `%c` or `${username}`.
    pub filter: String,
    /// Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qos: Option<u8>,
    #[serde(default)]
    pub no_local: bool,
    #[serde(default)]
    pub retain_as_published: bool,
    /// When to send retained messages. 0: on every change; 1 (default): only for a new subscription; 2: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retain_handling: Option<u8>,
}

/// Body of `POST /api/v1/clients/{id}/subscriptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubscribeRequest {
    pub subscriptions: Vec<SubscriptionRequest>,
    /// If the client does not exist, create a session that expires unless the client connects within this many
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
    /// The topic filter, with placeholders expanded.
    pub filter: String,
    /// `added`; `replaced`: the client already had this filter; `refused`: the subscription limit was reached;
    /// `passed_on`: the client has a clean session, and the request was forwarded to its node.
    pub result: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupPage {
    pub groups: Vec<GroupInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A user group. Its subscriptions apply to all clients of its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupInfo {
    pub name: String,
    /// In string form, such as `im/g/${group} qos=2`.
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
    /// Usernames to add.
    #[serde(default)]
    pub add: Vec<String>,
    /// Usernames to remove.
    #[serde(default)]
    pub remove: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberPage {
    /// Usernames, in alphabetical order.
    pub members: Vec<String>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}
