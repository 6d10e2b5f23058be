//! Tenants, and the quotas of tenants and users.

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use state::{PerResource, Resource};

/// Defines a document with one field per resource, and its conversions from and to [`PerResource`].
macro_rules! resource_document {
    ($(#[$attribute:meta])* $name:ident { $($(#[$each:meta])* $field:ident),* }: $value:ty) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        $(#[$attribute])*
        pub struct $name {
            $($(#[$each])* pub $field: $value,)*
        }

        impl From<PerResource<$value>> for $name {
            fn from(values: PerResource<$value>) -> Self {
                Self { $($field: values.$field,)* }
            }
        }

        impl From<$name> for PerResource<$value> {
            fn from(document: $name) -> Self {
                Self { $($field: document.$field,)* }
            }
        }
    };
}

macro_rules! resource_documents {
    ($($variant:ident $field:ident $info:tt)*) => {
        resource_document! {
            /// Cluster-wide limits. `null`: unlimited.
            #[schemars(transform = describe(Resource::PublishRate, "Messages per second."))]
            Quotas { $($field),* }: Option<u64>
        }

        resource_document! {
            /// Cluster-wide limits. An omitted or `null` one is not set.
            #[serde(deny_unknown_fields)]
            #[schemars(transform = describe(Resource::Sessions, "Persistent sessions, connected or offline."))]
            #[schemars(transform = describe(Resource::PublishRate, "Messages per second."))]
            // An older node refuses a resource that it does not know, even as `null`.
            QuotasRequest { $(#[serde(skip_serializing_if = "Option::is_none")] $field),* }: Option<u64>
        }

        resource_document! {
            /// Cluster-wide usage of the resources that quotas limit.
            #[serde(default)]
            #[schemars(transform = describe(
                Resource::PublishRate,
                "Messages per second. A user's is measured only under a quota for it."
            ))]
            Usage { $($field),* }: u64
        }
    };
}
state::with_resources!(resource_documents);

/// A schema transform that describes the field of one resource.
fn describe(resource: Resource, description: &'static str) -> impl FnMut(&mut Schema) {
    move |schema| {
        let properties = schema.get_mut("properties").expect("the schema of a struct");
        properties[resource.name()]["description"] = description.into();
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantPage {
    pub tenants: Vec<TenantInfo>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantInfo {
    pub name: String,
    /// For all of its clients together.
    pub quotas: Quotas,
    /// The defaults for each of its users.
    pub user_quotas: Quotas,
    pub usage: Usage,
}

/// The full configuration of a tenant. An omitted quota is unlimited, also when a tenant is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantRequest {
    /// Required by POST. With PUT, it must be the name in the path if it is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// For all of its clients together.
    #[serde(default)]
    pub quotas: QuotasRequest,
    /// The defaults for each of its users.
    #[serde(default)]
    pub user_quotas: QuotasRequest,
    /// Confirms that the callback, database, SCRAM file or proxy no longer admits the devices of a removed tenant of this name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reuse_name: bool,
}

/// What removing a tenant with `force` would delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantContents {
    /// Only the kinds of which it has any.
    pub contents: Vec<TenantItems>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantItems {
    /// In the singular, such as `user` or `retained message`.
    pub kind: String,
    pub count: u64,
}

impl std::fmt::Display for TenantContents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let each = self.contents.iter().map(|TenantItems { kind, count }| format!("{kind}s ({count})"));
        f.write_str(&each.collect::<Vec<_>>().join(", "))
    }
}

/// A user's quotas and usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserQuotas {
    pub name: String,
    /// Those set for this user; `null`: the default of its tenant applies.
    pub own: Quotas,
    /// Those in force.
    pub quotas: Quotas,
    /// Backlog bytes and the subscriptions of clean sessions are measured only under a quota for them.
    pub usage: Usage,
}

/// The users that have quotas of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserQuotasPage {
    pub users: Vec<UserQuotas>,
    /// The cursor of the next page; `null` on the last page.
    pub next: Option<String>,
}
