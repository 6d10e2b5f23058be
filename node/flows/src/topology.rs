//! The topics that a node's flows exchange with other MQTT brokers. Each direction of a bridge is a flow of its own, and
//! learns of the other from here.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::topic;
use parking_lot::RwLock;

use crate::definition::filters;
use crate::site::is_mqtt;
use crate::tenancy::split_name;
use crate::{Checked, Definition};

/// The topics of one flow, with its tenant's local names.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub direction: Direction,
    /// See [`Definition::site`].
    pub site: Option<Box<str>>,
    pub filters: Vec<Box<str>>,
    /// What the flow prepends to topics. `None`: it renders them from a template.
    pub prefix: Option<Box<str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Inbound,
    Outbound,
}

impl Route {
    /// `None`: the flow has neither an MQTT source nor an MQTT target.
    pub fn of_flow(name: &str, definition: &Definition, checked: &Checked) -> Option<Self> {
        let (direction, keeps_topic) = if is_mqtt(&definition.to) {
            (Direction::Outbound, !definition.with.contains_key("topic"))
        } else if definition.from.as_deref().is_some_and(is_mqtt) {
            (Direction::Inbound, definition.to == "topic:")
        } else {
            return None;
        };
        Some(Self {
            direction,
            site: definition.site(name).map(Box::from),
            filters: filters(&checked.statement, None),
            prefix: keeps_topic.then(|| definition.with.get("prefix").map_or("", String::as_str).into()),
        })
    }

    pub fn selects(&self, name: &str) -> bool {
        self.filters.iter().any(|filter| {
            topic::matches(topic::parse_share(filter).map_or(filter, |(_, filter)| filter), name)
        })
    }

    /// The topic that the flow forwards as `forwarded`.
    pub fn original<'a>(&self, forwarded: &'a str) -> Option<&'a str> {
        forwarded.strip_prefix(self.prefix.as_deref()?).filter(|name| !name.is_empty() && self.selects(name))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Topology(RwLock<BTreeMap<Arc<str>, Route>>);

impl Topology {
    pub fn set(&self, flow: &Arc<str>, route: Option<Route>) {
        match route {
            Some(route) => self.0.write().insert(flow.clone(), route),
            None => self.0.write().remove(flow),
        };
    }

    /// Whether any flow can publish to this topic of a remote broker.
    pub fn may_send(&self, remote: &str) -> bool {
        let routes = self.0.read();
        let mut outbound = routes.values().filter(|route| route.direction == Direction::Outbound);
        outbound.any(|route| route.prefix.is_none() || route.original(remote).is_some())
    }

    /// Searches the routes of the flows that belong to the same tenant as `flow`.
    pub fn find<T>(
        &self,
        flow: &str,
        direction: Direction,
        visit: impl FnMut(&Route) -> Option<T>,
    ) -> Option<T> {
        let tenant = split_name(flow).0;
        let routes = self.0.read();
        let siblings = routes
            .iter()
            .filter(|(name, route)| route.direction == direction && split_name(name).0 == tenant);
        siblings.map(|(_, route)| route).find_map(visit)
    }
}
