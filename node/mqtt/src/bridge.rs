//! The user properties that bridges add to a message.

use crate::{Properties, Property};

/// Comes once for each cluster that a message has passed: with the cluster's id when it has left, and with that and the
/// broker that it came from when it has arrived.
pub const HOPS: &str = "rookery-hops";
/// The row ID in the first bridge that has sent the message.
pub const ORIGIN_ID: &str = "rookery-origin-id";
/// When that bridge's cluster received it, in milliseconds since the Unix epoch.
pub const ORIGIN_TIME: &str = "rookery-origin-time";

/// The first user property with this name, unless it is empty.
pub fn user_property<'a>(properties: &'a [u8], name: &str) -> Option<&'a str> {
    let value = Properties::new(properties).find_map(|property| match property {
        Property::UserProperty(found, value) if found == name => Some(value),
        _ => None,
    });
    value.filter(|value| !value.is_empty())
}
