//! The format of a definitions file, and its conversions from and to the API's documents.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use api::queues::{QueueInfo, QueueRequest};
use api::streams::{StreamInfo, StreamRequest};
use mqtt::Tenant;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{StreamConfig, WorkQueueConfig};

use super::quantity::{AgeLimit, CountLimit, Millis, NONE, QuotaTable, SizeLimit};

/// Entries by name. An absent section is not managed, whereas pruning an empty one removes every entry.
pub type Entries<T> = Option<BTreeMap<String, T>>;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Definitions {
    /// The tenant that names and topics are local to. It keeps a tenant's file from replacing the cluster's ACL.
    pub tenant: Option<Tenant>,
    pub tenants: Entries<TenantSpec>,
    pub user_quotas: Entries<QuotaTable>,
    pub schemas: Entries<SchemaSpec>,
    pub streams: Entries<StreamSpec>,
    pub queues: Entries<QueueSpec>,
    pub flows: Entries<flows::Definition>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tenant_acls: BTreeMap<String, AclSpec>,
    pub acl: Option<AclSpec>,
    pub groups: Entries<GroupSpec>,
    pub users: Entries<UserSpec>,
    #[serde(skip_serializing)]
    pub prune: PruneSpec,
}

/// Limits what `--prune` removes.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct PruneSpec {
    keep_users: Vec<UserPattern>,
}

impl PruneSpec {
    pub fn keeps_user(&self, name: &str) -> bool {
        self.keep_users.iter().any(|pattern| pattern.matches(name))
    }

    /// The patterns that protect none of `users`.
    pub fn unused_patterns(&self, users: &[&String]) -> Vec<String> {
        let unused = self.keep_users.iter().filter(|pattern| !users.iter().any(|name| pattern.matches(name)));
        let text = |pattern: &UserPattern| match pattern {
            UserPattern::Name(name) => name.clone(),
            UserPattern::Prefix(prefix) => format!("{prefix}*"),
        };
        unused.map(text).collect()
    }
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
enum UserPattern {
    Name(String),
    Prefix(String),
}

impl UserPattern {
    fn matches(&self, name: &str) -> bool {
        match self {
            Self::Name(exact) => name == exact,
            Self::Prefix(prefix) => name.starts_with(prefix.as_str()),
        }
    }
}

impl TryFrom<String> for UserPattern {
    type Error = &'static str;

    fn try_from(pattern: String) -> Result<Self, Self::Error> {
        // Nodes store usernames in this form.
        let pattern = auth::prepare_username(&pattern).unwrap_or(pattern);
        let literal = pattern.strip_suffix('*').unwrap_or(&pattern);
        if pattern.is_empty() || literal.contains('*') {
            return Err("expected a username, or a prefix followed by one *");
        }
        Ok(if literal.len() < pattern.len() { Self::Prefix(literal.to_owned()) } else { Self::Name(pattern) })
    }
}

/// A top-level table of a definitions file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Section {
    Tenants,
    UserQuotas,
    Schemas,
    Streams,
    Queues,
    Flows,
    TenantAcls,
    Acl,
    Groups,
    Users,
}

impl Section {
    pub fn key(self) -> &'static str {
        match self {
            Self::Tenants => "tenants",
            Self::UserQuotas => "user_quotas",
            Self::Schemas => "schemas",
            Self::Streams => "streams",
            Self::Queues => "queues",
            Self::Flows => "flows",
            Self::TenantAcls => "tenant_acls",
            Self::Acl => "acl",
            Self::Groups => "groups",
            Self::Users => "users",
        }
    }

    /// Whether it is unavailable within a tenant.
    pub fn is_cluster_wide(self) -> bool {
        matches!(self, Self::Tenants | Self::Schemas | Self::TenantAcls)
    }

    /// The dotted key of an entry, or of the section itself if `name` is empty.
    pub fn label(self, name: &str) -> String {
        if name.is_empty() {
            self.key().to_owned()
        } else if name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-')) {
            format!("{}.{name}", self.key())
        } else {
            format!("{}.{name:?}", self.key())
        }
    }
}

impl Definitions {
    /// The sections that are present, with the names of their entries.
    pub fn outline(&self) -> BTreeMap<Section, Vec<&String>> {
        fn names<T>(entries: &Entries<T>) -> Option<Vec<&String>> {
            entries.as_ref().map(|entries| entries.keys().collect())
        }
        let Self {
            tenant: _,
            tenants,
            user_quotas,
            schemas,
            streams,
            queues,
            flows,
            tenant_acls,
            acl,
            groups,
            users,
            prune: _,
        } = self;
        let sections = [
            (Section::Tenants, names(tenants)),
            (Section::UserQuotas, names(user_quotas)),
            (Section::Schemas, names(schemas)),
            (Section::Streams, names(streams)),
            (Section::Queues, names(queues)),
            (Section::Flows, names(flows)),
            (Section::TenantAcls, (!tenant_acls.is_empty()).then(|| tenant_acls.keys().collect())),
            (Section::Acl, acl.as_ref().map(|_| Vec::new())),
            (Section::Groups, names(groups)),
            (Section::Users, names(users)),
        ];
        sections.into_iter().filter_map(|(section, names)| Some((section, names?))).collect()
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct TenantSpec {
    #[serde(skip_serializing_if = "QuotaTable::is_empty")]
    pub quotas: QuotaTable,
    #[serde(skip_serializing_if = "QuotaTable::is_empty")]
    pub user_quotas: QuotaTable,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct SchemaSpec {
    /// In base64. Validation compiles `files` into it.
    pub descriptor_set: String,
    #[serde(skip_serializing)]
    pub files: Vec<PathBuf>,
    #[serde(skip_serializing)]
    pub include: Vec<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct StreamSpec {
    pub filters: Vec<String>,
    pub max_age: AgeLimit,
    pub max_bytes: SizeLimit,
    pub max_per_topic: CountLimit,
    pub dedup_window: AgeLimit,
}

impl Default for StreamSpec {
    fn default() -> Self {
        let StreamConfig { filters: _, max_age_ms, max_bytes } = StreamConfig::new(Vec::new());
        StreamInfo { max_age_ms, max_bytes, ..StreamInfo::default() }.into()
    }
}

impl From<StreamInfo> for StreamSpec {
    fn from(stream: StreamInfo) -> Self {
        Self {
            filters: stream.filters,
            max_age: AgeLimit(stream.max_age_ms),
            max_bytes: SizeLimit(stream.max_bytes),
            max_per_topic: CountLimit(stream.max_per_topic),
            dedup_window: AgeLimit(stream.dedup_window_ms),
        }
    }
}

impl StreamSpec {
    pub fn to_request(&self, name: &str) -> StreamRequest {
        StreamRequest {
            name: Some(name.to_owned()),
            filters: self.filters.clone(),
            max_age_ms: self.max_age.0,
            max_bytes: self.max_bytes.0,
            max_per_topic: self.max_per_topic.0,
            dedup_window_ms: self.dedup_window.0,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct QueueSpec {
    pub filters: Vec<String>,
    pub max_attempts: u32,
    pub ack_timeout: Millis,
    pub backoff: Millis,
    pub prefetch: u32,
    pub max_messages: CountLimit,
    pub max_bytes: SizeLimit,
    pub order_by: String,
    pub explicit_ack: bool,
    pub dedup_window: AgeLimit,
}

impl Default for QueueSpec {
    fn default() -> Self {
        let WorkQueueConfig {
            filters: _,
            max_attempts,
            ack_timeout_ms,
            backoff_ms,
            prefetch,
            max_messages,
            max_bytes,
        } = WorkQueueConfig::new(Vec::new());
        QueueInfo {
            max_attempts,
            ack_timeout_ms,
            backoff_ms,
            prefetch,
            max_messages,
            max_bytes,
            ..QueueInfo::default()
        }
        .into()
    }
}

impl From<QueueInfo> for QueueSpec {
    fn from(queue: QueueInfo) -> Self {
        Self {
            filters: queue.filters,
            max_attempts: queue.max_attempts,
            ack_timeout: Millis(queue.ack_timeout_ms),
            backoff: Millis(queue.backoff_ms),
            prefetch: queue.prefetch,
            max_messages: CountLimit(queue.max_messages),
            max_bytes: SizeLimit(queue.max_bytes),
            order_by: queue.order_by.unwrap_or_else(|| NONE.to_owned()),
            explicit_ack: queue.explicit_ack,
            dedup_window: AgeLimit(queue.dedup_window_ms),
        }
    }
}

impl QueueSpec {
    pub fn to_request(&self, name: &str) -> QueueRequest {
        QueueRequest {
            name: Some(name.to_owned()),
            filters: self.filters.clone(),
            max_attempts: self.max_attempts,
            ack_timeout_ms: self.ack_timeout.0,
            backoff_ms: self.backoff.0,
            prefetch: self.prefetch,
            max_messages: self.max_messages.0,
            max_bytes: self.max_bytes.0,
            order_by: (self.order_by != NONE).then(|| self.order_by.clone()),
            explicit_ack: self.explicit_ack,
            dedup_window_ms: self.dedup_window.0,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct AclSpec {
    pub rules: Vec<String>,
    /// Set only in a snapshot.
    #[serde(skip)]
    pub revision: u64,
    /// Set only in a snapshot.
    #[serde(skip)]
    pub binds_client_ids: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub struct GroupSpec {
    pub subscriptions: Vec<String>,
    /// `None` leaves the membership to an application.
    pub members: Option<BTreeSet<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with password_file or password_env")]
pub struct UserSpec {
    pub password_file: Option<PathBuf>,
    pub password_env: Option<String>,
    /// Set only in a snapshot: the password is from `users generate`.
    #[serde(skip)]
    pub is_generated: bool,
    /// Set only in a snapshot of a node that reports it.
    #[serde(skip)]
    pub is_locked: bool,
}

impl UserSpec {
    pub fn has_password(&self) -> bool {
        self.password_file.is_some() || self.password_env.is_some()
    }
}
