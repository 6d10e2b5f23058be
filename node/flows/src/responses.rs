//! Keeps Response Topics from steering flows, and translates them across a site bridge that has a prefix.
//!
//! A central requester names a topic below the prefix, so the prefix is removed on the way down. A requester at the site
//! names a local topic, which is replaced by a return address below an inbound filter: `BASE/$reply/SITE/TAG/TOPIC`. `TAG`
//! authenticates `TOPIC`, or the center could publish to any topic of the site.

use std::borrow::Cow;
use std::sync::Arc;

use connectors::{Item, Sealer, authentication_tag};
use mqtt::{Properties, Property, encode, topic};
use session::stamps::{RESPONSE_DENIED, is_response_denied, response_topic};

use crate::Arrival;
use crate::plan::Plan;
use crate::topology::{Direction, Route, Topology};

const MARKER: &str = "$reply/";

/// Why an inbound response is not published.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Misaddressed {
    /// The response came through a filter that several sites share.
    OtherSite,
    BadTag,
}

pub(crate) const BAD_TAG: &str =
    "this site did not issue that Response Topic: respond to the Response Topic of the request, unchanged";

/// Hides a Response Topic that its sender has no access to. Flows are not subject to the ACL, so they would publish there on
/// the sender's behalf.
pub(crate) fn without_denied_response(arrival: Cow<'_, Arrival>) -> Cow<'_, Arrival> {
    if !is_response_denied(arrival.message.properties()) {
        return arrival;
    }
    let properties = with_response_topic(arrival.message.properties(), None);
    let message = Arc::new(arrival.message.with_properties(&properties));
    Cow::Owned(Arrival { message, ..arrival.into_owned() })
}

pub(crate) struct ResponseRouter<'a> {
    flow: &'a str,
    site: &'a str,
    cluster: &'a str,
    route: &'a Route,
    topology: &'a Topology,
    sealer: &'a Sealer,
}

impl<'a> ResponseRouter<'a> {
    /// `None`: the flow is not part of a site bridge.
    pub fn new(plan: &'a Plan) -> Option<Self> {
        let route = plan.route.as_ref()?;
        Some(Self {
            flow: &plan.context.flow,
            site: route.site.as_deref()?,
            cluster: &plan.context.cluster,
            route,
            topology: &plan.topology,
            sealer: plan.context.sealer.as_deref()?,
        })
    }

    /// Rewrites the Response Topic of a request, and the topic of a response.
    pub fn translate(&self, item: &mut Item) -> Result<(), Misaddressed> {
        if let Some(name) = response_topic(&item.properties) {
            let translated = match self.route.direction {
                Direction::Inbound => self.without_prefix(name),
                Direction::Outbound => self.return_address(name),
            };
            if translated.is_some() || self.would_stray(name) {
                item.properties = with_response_topic(&item.properties, translated.as_deref()).into();
            }
        }
        if self.route.direction == Direction::Inbound
            && let Some([site, tag, local]) = parse_return_address(&item.topic)
        {
            if site != self.site_level() {
                return Err(Misaddressed::OtherSite);
            }
            if aws_lc_rs::constant_time::verify_slices_are_equal(tag.as_bytes(), self.tag(local).as_bytes())
                .is_err()
            {
                return Err(Misaddressed::BadTag);
            }
            item.topic = local.into();
        }
        Ok(())
    }

    /// Whether the bridge would bring a response to this untranslated topic back under another name, which nobody has
    /// checked against the requester's permissions.
    fn would_stray(&self, name: &str) -> bool {
        let back = match self.route.direction {
            Direction::Inbound => Direction::Outbound,
            Direction::Outbound => Direction::Inbound,
        };
        let renames =
            |route: &Route| (route.prefix.as_deref() != Some("") && route.selects(name)).then_some(());
        self.find_in_bridge(back, renames).is_some()
            || parse_return_address(name).is_some_and(|[site, ..]| site == self.site_level())
    }

    fn find_in_bridge<T>(&self, direction: Direction, visit: impl Fn(&Route) -> Option<T>) -> Option<T> {
        self.topology.find(self.flow, direction, |route| {
            if route.site == self.route.site { visit(route) } else { None }
        })
    }

    fn without_prefix(&self, central: &str) -> Option<String> {
        self.find_in_bridge(Direction::Outbound, |route| route.original(central).map(str::to_owned))
    }

    fn return_address(&self, local: &str) -> Option<String> {
        let has_prefix = self.route.prefix.as_ref().is_some_and(|prefix| !prefix.is_empty());
        let is_received = self
            .topology
            .find(self.flow, Direction::Inbound, |route| route.selects(local).then_some(()))
            .is_some();
        // The inbound flow is not subject to the ACL, so it must not be steered to `$` topics.
        if !has_prefix || is_received || local.starts_with('$') {
            return None;
        }
        let base = self.find_in_bridge(Direction::Inbound, |route| base(route, self.site))?;
        let address = format!("{base}{MARKER}{}/{}/{local}", self.site_level(), self.tag(local));
        topic::valid_new_name(&address, usize::MAX).is_ok().then_some(address)
    }

    /// Identifies the bridge. Its name does not: a fleet may use one name, with different prefixes.
    fn site_level(&self) -> String {
        format!("{:08x}", crc32c::crc32c(format!("{}\0{}", self.cluster, self.bridge()).as_bytes()))
    }

    fn tag(&self, local: &str) -> String {
        authentication_tag(self.sealer, &format!("{}\0{local}", self.bridge()))
    }

    /// The site's name, qualified by its tenant.
    fn bridge(&self) -> &str {
        self.flow.rsplit_once('-').map_or(self.flow, |(bridge, _)| bridge)
    }
}

/// The levels below which an inbound flow receives everything. A filter that names the site is preferred, because other
/// sites are unlikely to subscribe to it.
fn base(route: &Route, site: &str) -> Option<String> {
    if route.prefix.as_deref() != Some("") {
        return None;
    }
    let bases = route.filters.iter().filter_map(|filter| filter.strip_suffix('#'));
    let bases = bases.filter(|base| !base.is_empty() && !base.starts_with('$'));
    let best = bases.min_by_key(|base| !topic::levels(base).any(|level| level == site))?;
    Some(best.replace('+', site))
}

/// `SITE`, `TAG` and `TOPIC`.
fn parse_return_address(name: &str) -> Option<[&str; 3]> {
    let (_, rest) = name.split_once(MARKER).filter(|(base, _)| base.ends_with('/'))?;
    let (site, rest) = rest.split_once('/')?;
    let (tag, local) = rest.split_once('/')?;
    let is_hex =
        |level: &str, digits| level.len() == digits && level.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_hex(site, 8) && is_hex(tag, 16)).then_some([site, tag, local])
}

/// Replaces or removes the Response Topic.
fn with_response_topic(properties: &[u8], name: Option<&str>) -> Vec<u8> {
    let mut rewritten = Vec::new();
    let kept = Properties::new(properties).filter_map(|property| match property {
        Property::ResponseTopic(_) => name.map(Property::ResponseTopic),
        Property::UserProperty(RESPONSE_DENIED, _) => None,
        other => Some(other),
    });
    for property in kept {
        // It was decoded from this form, or is a valid topic name, so it fits.
        let _ = encode::property(&mut rewritten, property);
    }
    rewritten
}
