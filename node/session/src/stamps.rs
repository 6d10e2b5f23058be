//! Sender stamps: user properties that name the authenticated publisher of a message.
//!
//! Their names are reserved. They are removed from everything that enters the cluster, on every topic and whatever the
//! configuration, because flows and dead letters carry properties from one topic to another. [`RESPONSE_DENIED`] is kept
//! instead: forging it only harms the sender.

use std::fmt;
use std::str::FromStr;

use mqtt::{ForwardProperties, Properties, Property, encode, tenant, topic};
use util::settings::written_setting;

/// The authenticated user. Absent for an anonymous client.
pub const USERNAME: &str = "rookery-username";
pub const CLIENT_ID: &str = "rookery-clientid";
/// Marks a message whose sender may neither subscribe nor publish to its Response Topic. Only the sender's node can tell, and a
/// flow may read the message much later, or in another cluster.
pub const RESPONSE_DENIED: &str = "rookery-response-denied";

/// A topic filter whose messages are stamped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StampFilter(Box<str>);

impl StampFilter {
    #[inline]
    pub fn matches(&self, topic: &str) -> bool {
        topic::matches(&self.0, topic)
    }
}

impl FromStr for StampFilter {
    type Err = String;

    fn from_str(filter: &str) -> Result<Self, String> {
        topic::valid_filter(filter, usize::MAX)
            .map_err(|error| format!("{filter:?} is not a valid topic filter: {error}"))?;
        if ["$share/", "$stream/", "$reader/", "$queue/", "$worker/", "$delayed/"]
            .iter()
            .any(|prefix| filter.starts_with(prefix))
        {
            return Err(format!("{filter:?} can never match: use the topics that messages are published to"));
        }
        Ok(Self(filter.into()))
    }
}

impl fmt::Display for StampFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

written_setting!(StampFilter = "FILTER");

/// Leaves out a value that is not a valid MQTT string, for which subscribers would close their connections. A name from a
/// token or a certificate can be one.
pub fn append(properties: &mut Vec<u8>, name: &str, value: &str) {
    let len = properties.len();
    if encode::user_property(properties, name, value).is_err()
        || ForwardProperties::from_wire(&properties[len..]).is_err()
    {
        properties.truncate(len);
    }
}

/// The properties without sender stamps. `None`: they have none.
pub fn strip(properties: &[u8]) -> Option<Vec<u8>> {
    let is_stamp =
        |property: &Property<'_>| matches!(property, Property::UserProperty(USERNAME | CLIENT_ID, _));
    Properties::new(properties).find(is_stamp)?;
    let mut kept = Vec::with_capacity(properties.len());
    for property in Properties::new(properties).filter(|property| !is_stamp(property)) {
        // It was decoded from this form, so it fits.
        let _ = encode::property(&mut kept, property);
    }
    Some(kept)
}

/// The properties of a message that moves from one tenant to another; `None` stands for outside tenants. Stamps are local
/// to the tenant of their message, so they become global when they leave it, and only a tenant's own names enter it.
/// Returns `None` if nothing changes.
pub fn translate(properties: &[u8], from: Option<&str>, to: Option<&str>) -> Option<Vec<u8>> {
    if from == to {
        return None;
    }
    let mut translated = strip(properties)?;
    for property in Properties::new(properties) {
        let Property::UserProperty(stamp @ (USERNAME | CLIENT_ID), name) = property else { continue };
        match (from, tenant::split_name(name)) {
            (Some(from), _) if to.is_none() => {
                append(&mut translated, stamp, &format!("{}{from}/{name}", tenant::PREFIX));
            }
            (None, Some((own, local))) if Some(own) == to => append(&mut translated, stamp, local),
            _ => {}
        }
    }
    Some(translated)
}

/// Appends a publisher's properties to a message to which the broker adds its own. User properties with a reserved name
/// get the prefix `publisher-`, since client libraries differ in which of several values they return.
pub fn append_renamed(out: &mut Vec<u8>, properties: Properties<'_>, is_reserved: impl Fn(&str) -> bool) {
    for property in properties {
        // It was decoded from this form, and reserved names are short, so it fits.
        let _ = match property {
            Property::UserProperty(name, value) if is_reserved(name) => {
                encode::user_property(out, &format!("publisher-{name}"), value)
            }
            _ => encode::property(out, property),
        };
    }
}

pub fn response_topic(properties: &[u8]) -> Option<&str> {
    Properties::new(properties).find_map(|property| match property {
        Property::ResponseTopic(name) => Some(name),
        _ => None,
    })
}

pub fn is_response_denied(properties: &[u8]) -> bool {
    Properties::new(properties).any(|property| matches!(property, Property::UserProperty(RESPONSE_DENIED, _)))
}

/// The user who published a message, if it is stamped.
pub fn username(properties: &[u8]) -> Option<&str> {
    Properties::new(properties).find_map(|property| match property {
        Property::UserProperty(USERNAME, name) => Some(name),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_that_cannot_match_are_rejected() {
        for filter in ["", "a/#/b", "a+", "$share/g/a", "$stream/s", "$queue/q", "$delayed/+/a"] {
            assert!(filter.parse::<StampFilter>().is_err(), "{filter:?}");
        }
        assert_eq!(
            "chat/+/#".parse::<StampFilter>().map(|filter| filter.to_string()).as_deref(),
            Ok("chat/+/#")
        );
    }

    #[test]
    fn a_name_that_is_not_an_mqtt_string_is_left_out() {
        for name in ["a\0b".to_owned(), "x".repeat(70_000)] {
            let mut properties = Vec::new();
            append(&mut properties, CLIENT_ID, "c");
            let before = properties.clone();
            append(&mut properties, USERNAME, &name);
            assert_eq!(properties, before);
        }
    }

    #[test]
    fn a_stamp_never_passes_for_a_user_of_another_tenant() {
        for (name, from, to, expected) in [
            ("ann", Some("a"), Some("a"), Some("ann")),
            ("ann", Some("a"), None, Some("$tenant/a/ann")),
            ("$tenant/a/ann", None, Some("a"), Some("ann")),
            ("ann", None, Some("a"), None),
            ("$tenant/a/ann", None, Some("b"), None),
            ("$tenant/b/ann", Some("a"), Some("b"), None),
        ] {
            let mut properties = Vec::new();
            append(&mut properties, USERNAME, name);
            let translated = translate(&properties, from, to).unwrap_or(properties);
            assert_eq!(username(&translated), expected, "{name} from {from:?} to {to:?}");
        }
    }
}
