//! Recognizes the flows of a site bridge. They carry no marker, so that the bridges of release 0.3 qualify too.

use crate::tenancy::split_name;
use crate::{Definition, Guarantee};

pub(crate) fn is_mqtt(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| matches!(scheme, "mqtt" | "mqtts" | "ws" | "wss"))
}

impl Definition {
    /// The name of the site, if the flow `flow` has the shape that `rookery bridge add` creates.
    pub fn site<'a>(&self, flow: &'a str) -> Option<&'a str> {
        let (site, role) = split_name(flow).1.rsplit_once('-')?;
        let is_bridge = match role {
            "up" | "urgent" => {
                is_mqtt(&self.to)
                    && self.guarantee == Guarantee::Cluster
                    && self.with.get("origin").is_some_and(|origin| origin == "true")
            }
            "down" => {
                self.from.as_deref().is_some_and(is_mqtt) && self.to.starts_with("topic:") && self.expiry
            }
            _ => false,
        };
        is_bridge.then_some(site)
    }
}
