//! The roles of API keys.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use util::settings::Unexpected;

/// `admin` includes `operator`, which includes all other roles except `reviewer`.
// Stored by index: new variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Read-only access to non-sensitive data.
    Viewer,
    /// Manages clients, messages and running nodes.
    Operator,
    /// Full access.
    Admin,
    /// Can only publish.
    Publisher,
    /// Can only manage user groups.
    Groups,
    /// Can only read definitions, without their secrets, to plan an apply.
    Reviewer,
}

impl Role {
    const ALL: [Self; 6] =
        [Self::Viewer, Self::Operator, Self::Admin, Self::Publisher, Self::Groups, Self::Reviewer];

    /// Whether it allows everything that `other` does.
    pub fn includes(self, other: Self) -> bool {
        match self {
            Self::Admin => true,
            Self::Operator => !matches!(other, Self::Admin | Self::Reviewer),
            Self::Viewer | Self::Publisher | Self::Groups | Self::Reviewer => self == other,
        }
    }

    /// Whether it is the role of a service. Only these can be restricted to a topic filter.
    pub fn is_service(self) -> bool {
        matches!(self, Self::Publisher | Self::Groups)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Publisher => "publisher",
            Self::Groups => "groups",
            Self::Reviewer => "reviewer",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Role {
    type Err = Unexpected;

    fn from_str(text: &str) -> Result<Self, Unexpected> {
        let role = Self::ALL.into_iter().find(|role| role.name() == text);
        role.ok_or_else(|| Unexpected::text("viewer, operator, admin, publisher, groups or reviewer", text))
    }
}
