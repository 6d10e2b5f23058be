//! Durations, sizes and counts, in the syntax of the command-line options.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use state::{Resource, Unit};

use crate::args::{age_limit, count_limit, size_limit};
use crate::units;

/// No limit, or no ordering key. TOML has no null, and an omitted key means the default.
pub const NONE: &str = "none";

#[derive(Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a non-negative integer, or a string such as \"7d\", \"10GiB\" or \"none\""
)]
pub enum Scalar {
    Number(u64),
    Text(String),
}

/// Defines a limit that is parsed by `$parse` and written by `$write`. `None` is unlimited.
macro_rules! limit {
    ($name:ident, $parse:ident, $write:expr) => {
        #[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
        #[serde(try_from = "Scalar", into = "Scalar")]
        pub struct $name(pub Option<u64>);

        impl TryFrom<Scalar> for $name {
            type Error = String;

            fn try_from(value: Scalar) -> Result<Self, String> {
                let text = match value {
                    Scalar::Number(number) => number.to_string(),
                    Scalar::Text(text) => text,
                };
                $parse(&text).map(|limit| Self(limit.0))
            }
        }

        impl From<$name> for Scalar {
            fn from(limit: $name) -> Self {
                limit.0.map_or_else(|| Self::Text(NONE.to_owned()), $write)
            }
        }
    };
}

limit!(AgeLimit, age_limit, |ms| Scalar::Text(units::duration(ms)));
limit!(SizeLimit, size_limit, |bytes| Scalar::Text(units::size(bytes)));
limit!(CountLimit, count_limit, Scalar::Number);

/// A duration that cannot be unlimited.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "Scalar", into = "Scalar")]
pub struct Millis(pub u64);

impl TryFrom<Scalar> for Millis {
    type Error = &'static str;

    fn try_from(value: Scalar) -> Result<Self, Self::Error> {
        match AgeLimit::try_from(value) {
            Ok(AgeLimit(Some(ms))) => Ok(Self(ms)),
            _ => Err("expected a duration with a unit, such as \"250ms\", \"30s\" or \"5m\""),
        }
    }
}

impl From<Millis> for Scalar {
    fn from(Millis(ms): Millis) -> Self {
        AgeLimit(Some(ms)).into()
    }
}

/// Quotas, keyed by resource name.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, Scalar>", into = "BTreeMap<String, Scalar>")]
pub struct QuotaTable(pub state::Quotas);

impl QuotaTable {
    pub fn is_empty(&self) -> bool {
        self.0 == state::Quotas::default()
    }
}

impl TryFrom<BTreeMap<String, Scalar>> for QuotaTable {
    type Error = String;

    fn try_from(table: BTreeMap<String, Scalar>) -> Result<Self, String> {
        let mut quotas = state::Quotas::default();
        for (name, value) in table {
            let Some(resource) = Resource::ALL.into_iter().find(|resource| resource.name() == name) else {
                let known = Resource::ALL.map(Resource::name).join(", ");
                return Err(format!("unknown quota `{name}`, expected one of {known}"));
            };
            let limit = match resource.info().unit {
                Unit::Count => CountLimit::try_from(value).map(|limit| limit.0),
                Unit::Bytes { .. } => SizeLimit::try_from(value).map(|limit| limit.0),
            };
            quotas[resource] = limit.map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(Self(quotas))
    }
}

impl From<QuotaTable> for BTreeMap<String, Scalar> {
    fn from(QuotaTable(quotas): QuotaTable) -> Self {
        let entry = |resource: Resource| {
            let value = match resource.info().unit {
                Unit::Count => CountLimit(quotas[resource]).into(),
                Unit::Bytes { .. } => SizeLimit(quotas[resource]).into(),
            };
            (resource.name().to_owned(), value)
        };
        Resource::ALL.into_iter().filter(|resource| quotas[*resource].is_some()).map(entry).collect()
    }
}
