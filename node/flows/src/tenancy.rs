//! A flow with a global name, `$tenant/acme/NAME`, belongs to that tenant, and sees and publishes its local names.
//!
//! Messages wait in their global form. They are localized for the statement, and rows are mounted when they are published.

use std::borrow::Cow;

use mqtt::{Tenant, tenant};
use serde_json::{Map, Value};
use session::stamps;

use crate::{Arrival, CLIENT_PREFIX};

/// The fields of events that hold a client ID or a username.
const NAME_FIELDS: [&str; 4] = ["clientid", "publisher", "from_clientid", "from_username"];

/// A flow's tenant and its local name.
pub fn split_name(flow: &str) -> (Option<Tenant>, &str) {
    tenant::split_name(flow).map_or((None, flow), |(tenant, local)| (tenant.parse().ok(), local))
}

/// The default name of a flow's table, stream or consumer group in another system. Those allow neither `$` nor `/`.
pub(crate) fn external_name(flow: &str) -> Cow<'_, str> {
    tenant::split_name(flow).map_or(flow.into(), |(tenant, local)| format!("{tenant}__{local}").into())
}

/// The global form of a flow's topic or filter.
pub(crate) fn mount(tenant: Option<&Tenant>, local: &str) -> String {
    tenant.map_or_else(|| local.to_owned(), |tenant| tenant.mount(local))
}

/// `None`: the name is from outside the tenant, which must not learn it.
fn local_name(tenant: &Tenant, global: &str) -> Option<Box<str>> {
    match global.strip_prefix(CLIENT_PREFIX) {
        Some(flow) => Some([CLIENT_PREFIX, tenant.local_name(flow)?].concat().into()),
        None => tenant.local_name(global).map(Box::from),
    }
}

fn local_fields(tenant: &Tenant, fields: &str) -> Box<str> {
    let mut fields: Map<String, Value> = serde_json::from_str(fields).unwrap_or_default();
    for (name, value) in &mut fields {
        let Value::String(text) = value else { continue };
        if name == "topic" {
            *text = tenant.unmount(text).unwrap_or_default().into_owned();
        } else if NAME_FIELDS.contains(&name.as_str()) {
            *text = local_name(tenant, text).unwrap_or_default().into();
        }
    }
    Value::Object(fields).to_string().into()
}

/// A message or event of this cluster, as the tenant's clients would see it.
pub(crate) fn localize(tenant: &Tenant, arrival: &Arrival) -> Arrival {
    let message = arrival.message.borrow();
    let publisher = local_name(tenant, message.publisher);
    let is_own_client = publisher.is_some() || arrival.event.is_some();
    let (topic, properties) = match arrival.event {
        Some(_) => (None, stamps::translate(message.properties, None, Some(tenant.name()))),
        None => (tenant.unmount(message.topic), None),
    };
    let local = mqtt::Publication {
        topic: topic.as_deref().unwrap_or(message.topic),
        properties: properties.as_deref().unwrap_or(message.properties),
        publisher: publisher.as_deref().unwrap_or_default(),
        ..message
    };
    Arrival {
        message: local.to_message(),
        username: arrival.username.as_ref().and_then(|user| local_name(tenant, user)),
        address: arrival.address.clone().filter(|_| is_own_client),
        event: arrival.event.as_ref().map(|fields| local_fields(tenant, fields)),
        ..*arrival
    }
}
