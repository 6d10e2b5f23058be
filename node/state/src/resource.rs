//! The resources that quotas limit. Types, API documents, command-line options and metric labels derive from one table.

use std::ops::{Index, IndexMut};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

const BODY_RESOURCES: usize = 6;

/// Invokes a macro with the table of resources: one row of `Variant field { info }` each, where `field` is also the
/// resource's name, and `info` the body of a [`ResourceInfo`].
///
/// The first [`BODY_RESOURCES`] rows are the stored body of [`Quotas`]. A later one needs optional fields in the format table.
#[macro_export]
macro_rules! with_resources {
    ($callback:ident) => {
        $callback! {
            Connections connections {
                unit: Unit::Count,
                description: "Concurrent connections",
                label: "connections",
                heading: "CONNECTIONS",
            }
            Sessions sessions {
                unit: Unit::Count,
                description: "Persistent sessions, connected or offline",
                label: "sessions",
                heading: "SESSIONS",
            }
            Subscriptions subscriptions {
                unit: Unit::Count,
                description: "Subscriptions",
                label: "subscriptions",
                heading: "SUBSCRIPTIONS",
            }
            RetainedBytes retained_bytes {
                unit: Unit::Bytes { example: "10MiB" },
                description: "Total size of retained messages",
                label: "retained bytes",
                heading: "RETAINED",
            }
            BacklogBytes backlog_bytes {
                unit: Unit::Bytes { example: "1GiB" },
                description: "Total size of backlogs",
                label: "backlog bytes",
                heading: "BACKLOG",
            }
            PublishRate publish_rate {
                unit: Unit::Count,
                description: "Publishes per second",
                label: "publishes/s",
                heading: "PUBLISHES/S",
            }
            MemoryBytes memory_bytes {
                unit: Unit::Bytes { example: "64MiB" },
                description: "Memory per node for sessions, subscriptions, and retained and delayed messages",
                label: "memory bytes",
                heading: "MEMORY",
            }
        }
    };
}

/// How a resource is presented to operators.
#[derive(Clone, Copy, Debug)]
pub struct ResourceInfo {
    pub unit: Unit,
    /// Starts the help text of its option.
    pub description: &'static str,
    /// Its name in a table with one row per resource.
    pub label: &'static str,
    /// Its name in a table with one column per resource.
    pub heading: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Count,
    /// `example` is a typical quota, for the help text.
    Bytes {
        example: &'static str,
    },
}

macro_rules! define_resources {
    ($($variant:ident $field:ident { $($info:tt)* })*) => {
        /// What a quota limits.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Resource {
            $($variant,)*
        }

        impl Resource {
            pub const COUNT: usize = [$(Self::$variant),*].len();
            pub const ALL: [Self; Self::COUNT] = [$(Self::$variant),*];

            /// The identifier in metrics, logs, reason strings and the API.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($field),)*
                }
            }

            pub const fn info(self) -> ResourceInfo {
                match self {
                    $(Self::$variant => ResourceInfo { $($info)* },)*
                }
            }
        }

        /// One value per resource, indexed by [`Resource`].
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct PerResource<T> {
            $(pub $field: T,)*
        }

        impl<T> PerResource<T> {
            pub fn from_fn(mut value: impl FnMut(Resource) -> T) -> Self {
                Self { $($field: value(Resource::$variant),)* }
            }
        }

        impl<T> Index<Resource> for PerResource<T> {
            type Output = T;

            fn index(&self, resource: Resource) -> &T {
                match resource {
                    $(Resource::$variant => &self.$field,)*
                }
            }
        }

        impl<T> IndexMut<Resource> for PerResource<T> {
            fn index_mut(&mut self, resource: Resource) -> &mut T {
                match resource {
                    $(Resource::$variant => &mut self.$field,)*
                }
            }
        }
    };
}
with_resources!(define_resources);

/// What a tenant or a user consumes in the whole cluster. The publish rate is that of the last second.
pub type Usage = PerResource<u64>;

/// Cluster-wide limits of a tenant or a user. `None`: unlimited.
pub type Quotas = PerResource<Option<u64>>;

impl Serialize for Quotas {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let body: [Option<u64>; BODY_RESOURCES] = std::array::from_fn(|at| self[Resource::ALL[at]]);
        body.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Quotas {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let body = <[Option<u64>; BODY_RESOURCES]>::deserialize(deserializer)?;
        Ok(Self::from_fn(|resource| body.get(resource as usize).copied().flatten()))
    }
}

impl Quotas {
    pub fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    /// Takes the limits that are not set from `defaults`.
    #[must_use]
    pub fn or(self, defaults: Self) -> Self {
        Self::from_fn(|resource| self[resource].or(defaults[resource]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_are_stored_in_the_released_order() {
        let quotas = Quotas {
            connections: Some(1),
            sessions: Some(2),
            subscriptions: None,
            retained_bytes: Some(4),
            backlog_bytes: Some(5),
            publish_rate: Some(6),
            memory_bytes: Some(7),
        };
        assert_eq!(postcard::to_vec(&quotas).expect("encodable"), [1, 1, 1, 2, 0, 1, 4, 1, 5, 1, 6]);
    }
}
