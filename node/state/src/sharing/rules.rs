//! The strategy of each group.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use mqtt::tenant;
use serde::{Deserialize, Serialize};
use util::settings::written_setting;
use util::text::glob;

use super::Strategy;

/// A node's configuration of shared subscriptions. `NodeUp` carries it: on every node, a message is
/// distributed by the rules of the node where it was published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharing {
    /// Of groups that no rule names.
    pub strategy: Strategy,
    /// The first one that matches a group counts.
    pub groups: Arc<[GroupRule]>,
    /// A message that a member acknowledges with an error goes to another one. The standard says
    /// that it is discarded [MQTT-4.8.2-6].
    pub redeliver_refused: bool,
}

impl Sharing {
    /// The strategy of a group, named by its whole filter `$share/group/filter`. If the filter is of a tenant that
    /// `is_declared`, a rule may name its local or its global form.
    pub fn strategy_of(&self, full: &str, is_declared: impl FnOnce(&str) -> bool) -> Strategy {
        if self.groups.is_empty() {
            return self.strategy;
        }
        let named = full.strip_prefix("$share/").unwrap_or(full);
        let local = named.split_once('/').and_then(|(group, filter)| {
            let (tenant, filter) = tenant::split_topic(filter)?;
            is_declared(tenant).then(|| format!("{group}/{filter}"))
        });
        let matches = |rule: &&GroupRule| {
            rule.matches(named) || local.as_ref().is_some_and(|local| rule.matches(local))
        };
        let rule = self.groups.iter().find(matches);
        rule.map_or(self.strategy, |rule| rule.strategy)
    }
}

/// `NAME=STRATEGY` or `NAME/FILTER=STRATEGY`; in both parts `*` stands for any text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRule {
    pattern: Box<str>,
    strategy: Strategy,
}

impl GroupRule {
    /// `named`: `group/filter`.
    fn matches(&self, named: &str) -> bool {
        if self.pattern.contains('/') {
            return glob(&self.pattern, named);
        }
        let name = named.split_once('/').map_or(named, |(name, _)| name);
        glob(&self.pattern, name)
    }
}

/// Why a text is not a [`Strategy`] or a [`GroupRule`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SharingError {
    #[error("expected one of {names}, not {0:?}", names = Strategy::ALL.map(Strategy::name).join(", "))]
    UnknownStrategy(String),
    #[error("{reason} in {rule:?}: expected NAME=STRATEGY or NAME/FILTER=STRATEGY such as \"orders=sticky\"")]
    MalformedRule { rule: String, reason: &'static str },
}

impl FromStr for GroupRule {
    type Err = SharingError;

    fn from_str(text: &str) -> Result<Self, SharingError> {
        let wrong = |reason| SharingError::MalformedRule { rule: text.to_owned(), reason };
        let (pattern, strategy) = text.rsplit_once('=').ok_or_else(|| wrong("missing '='"))?;
        let (pattern, strategy) = (pattern.trim(), strategy.trim());
        let name = pattern.split('/').next().unwrap_or_default();
        if pattern.starts_with("$share/") {
            return Err(wrong("omit \"$share/\" from the group name"));
        }
        if name.is_empty() || pattern.ends_with('/') {
            return Err(wrong("missing group name"));
        }
        if name.contains(['+', '#']) {
            return Err(wrong("a group name cannot contain '+' or '#'; '*' matches any text"));
        }
        Ok(Self { pattern: pattern.into(), strategy: strategy.parse()? })
    }
}

impl fmt::Display for GroupRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.pattern, self.strategy)
    }
}

written_setting!(GroupRule = "NAME=STRATEGY");
