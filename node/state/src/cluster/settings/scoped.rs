//! Changes of groups by API keys that are restricted to a topic filter.

use std::sync::Arc;

use auth::{OutOfScope, SubscriptionTemplate, TopicScope};
use serde::{Deserialize, Serialize};

use super::{Change, Settings};

/// What happens to a group. New variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    Set { subscriptions: Arc<[SubscriptionTemplate]> },
    Remove,
    Members { add: Vec<Arc<str>>, remove: Vec<Arc<str>> },
}

impl GroupChange {
    /// The change of the group `name` by a caller with this scope, or without one.
    pub fn of(self, name: Arc<str>, scope: Option<TopicScope>) -> Change {
        match (scope, self) {
            (Some(scope), change) => Change::ScopedGroup { name, scope, change },
            (None, Self::Set { subscriptions }) => Change::SetGroup { name, subscriptions },
            (None, Self::Remove) => Change::RemoveGroup { name },
            (None, Self::Members { add, remove }) => Change::SetMembers { group: name, add, remove },
        }
    }

    /// # Errors
    /// The group `name` is outside the scope, before or after the change.
    pub fn check(&self, name: &str, scope: &TopicScope, settings: &Settings) -> Result<(), OutOfScope> {
        let rules = settings.rules_for_group(name);
        let scope = scope.groups(&rules);
        if let Some(group) = settings.user_group(name) {
            scope.check(name, &group.subscriptions)?;
        }
        match self {
            Self::Set { subscriptions } => scope.check(name, subscriptions),
            Self::Remove | Self::Members { .. } => Ok(()),
        }
    }
}
