//! What can be selected of a message or an event.

use std::collections::BTreeMap;
use std::sync::Arc;

use mqtt::{Properties, Property, Tenant, tenant};

use crate::budget::{Budget, Exceeded};
use crate::events::{EVENTS, is_delivery_event};
use crate::val::{Members, Val};
use crate::{Input, Value};

/// What a property takes as a value, apart from its text.
const PROPERTY_BYTES: usize = 512;

/// A field that all messages have, or all events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Id,
    ClientId,
    Username,
    Payload,
    Address,
    Topic,
    QoS,
    Retain,
    Flags,
    Properties,
    UserProperties,
    Timestamp,
    Received,
    Node,
    Event,
    /// The publisher of a message that an event is about.
    Publisher,
    /// The tenant of a message's topic, or of the client that an event is about.
    Tenant,
    /// The topic as that tenant's clients see it.
    LocalTopic,
}

/// In the order of `SELECT *`.
const ALL: [(&str, Field); 14] = [
    ("id", Field::Id),
    ("event", Field::Event),
    ("clientid", Field::ClientId),
    ("username", Field::Username),
    ("peerhost", Field::Address),
    ("topic", Field::Topic),
    ("payload", Field::Payload),
    ("qos", Field::QoS),
    ("retain", Field::Retain),
    ("flags", Field::Flags),
    ("pub_props", Field::Properties),
    ("timestamp", Field::Timestamp),
    ("publish_received_at", Field::Received),
    ("node", Field::Node),
];

/// Not part of `SELECT *`.
const MORE: [(&str, Field); 6] = [
    ("user_properties", Field::UserProperties),
    ("publisher", Field::Publisher),
    ("from_clientid", Field::Publisher),
    ("clientip", Field::Address),
    ("tenant", Field::Tenant),
    ("local_topic", Field::LocalTopic),
];

impl Field {
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().chain(&MORE).find(|(known, _)| *known == name).map(|(_, field)| *field)
    }

    fn name(self) -> &'static str {
        ALL.iter().chain(&MORE).find(|(_, field)| *field == self).map_or("", |(name, _)| name)
    }

    /// Its name if only the publishing node knows it.
    pub fn local(self) -> Option<&'static str> {
        matches!(self, Self::Username | Self::Address).then(|| self.name())
    }

    /// Whether an event has it without saying so.
    fn is_of_event(self, name: &str) -> bool {
        if matches!(self, Self::Payload | Self::Properties | Self::UserProperties) {
            return is_delivery_event(name);
        }
        matches!(
            self,
            Self::Id
                | Self::ClientId
                | Self::Username
                | Self::Address
                | Self::Timestamp
                | Self::Node
                | Self::Event
                | Self::Tenant
                | Self::LocalTopic
        )
    }

    pub fn of<'a>(self, input: &Input<'a>, budget: &Budget) -> Result<Val<'a>, Exceeded> {
        match self {
            Self::Payload => budget.spend(input.payload.len())?,
            Self::Properties | Self::UserProperties => {
                budget.spend(input.properties.len().saturating_mul(8))?;
                let count = Properties::new(input.properties).count();
                budget.allocate(count * PROPERTY_BYTES + 2 * input.properties.len())?;
            }
            Self::LocalTopic => budget.spend(200 + topic_of(input).map_or(0, str::len))?,
            Self::Flags | Self::Event => budget.spend(200)?,
            _ => {}
        }
        Ok(self.read(input))
    }

    fn read<'a>(self, input: &Input<'a>) -> Val<'a> {
        if let Some(Value::Map(event)) = input.event {
            let alias = || (self == Self::Publisher).then(|| member(event, "from_clientid"))?;
            if let Some(value) = member(event, self.name()).or_else(alias) {
                return value.into();
            }
            if !self.is_of_event(input.topic) {
                return Val::Null;
            }
        }
        let text = |text: &'a str| Val::Text(text.into());
        match self {
            Self::Id => text(input.id),
            Self::ClientId | Self::Publisher => text(input.client_id),
            Self::Username => input.username.map_or(Val::Null, text),
            Self::Payload => Val::of_bytes(input.payload).into_document(),
            Self::Address => input.address.map_or(Val::Null, text),
            Self::Topic => text(input.topic),
            Self::Tenant => tenant_of(input).map_or(Val::Null, text),
            Self::LocalTopic => topic_of(input).map_or(Val::Null, |topic| {
                let tenant = tenant_of(input).and_then(|name| name.parse::<Tenant>().ok());
                let local = tenant.and_then(|tenant| tenant.unmount(topic));
                local.map_or(text(topic), |local| Val::Text(local.into()))
            }),
            Self::QoS => Val::Int(input.qos as i128),
            Self::Retain => Val::Bool(input.retain),
            Self::Flags => {
                let flags =
                    vec![("retain".into(), Value::Bool(input.retain)), ("dup".into(), Value::Bool(false))];
                Val::Map(flags.into())
            }
            Self::Properties => Val::Map(properties(input.properties).into()),
            Self::UserProperties => Val::Map(user_properties(input.properties).into()),
            Self::Timestamp | Self::Received => Val::Int(input.at_ms.into()),
            Self::Node => text(input.node),
            Self::Event => {
                text(EVENTS.iter().find(|event| event.is(input.topic)).map_or(MESSAGE, |event| event.kind))
            }
        }
    }
}

fn event_text<'a>(input: &Input<'a>, name: &str) -> Option<&'a str> {
    let Value::Map(event) = input.event? else { return None };
    if let Value::Text(text) = member(event, name)? { Some(text) } else { None }
}

fn topic_of<'a>(input: &Input<'a>) -> Option<&'a str> {
    if input.event.is_some() { event_text(input, "topic") } else { Some(input.topic) }
}

fn tenant_of<'a>(input: &Input<'a>) -> Option<&'a str> {
    if input.event.is_none() {
        return tenant::of_topic(input.topic);
    }
    // In a delivery event, the input's client ID is the publisher's.
    let client = event_text(input, "clientid").unwrap_or(input.client_id);
    tenant::split_name(client).map(|(tenant, _)| tenant)
}

impl<'a> Input<'a> {
    /// The field `tenant`.
    pub fn tenant(&self) -> Option<&'a str> {
        tenant_of(self)
    }

    /// The tenant whose clients control the content. An event of a client outside tenants may carry a tenant's message.
    pub fn origin_tenant(&self) -> Option<&'a str> {
        self.tenant().or_else(|| tenant::of_topic(topic_of(self)?))
    }
}

/// The field `event` of a message.
const MESSAGE: &str = "message.publish";

/// What `SELECT *` stands for.
pub fn all(input: &Input<'_>, budget: &Budget) -> Result<Vec<(Arc<str>, Value)>, Exceeded> {
    budget.allocate(ALL.len() * 100)?;
    let is_event = input.event.is_some();
    let mut row = Vec::with_capacity(ALL.len());
    for (name, field) in ALL.iter().filter(|(_, field)| !is_event || field.is_of_event(input.topic)) {
        row.push((Arc::from(*name), budget.own(field.of(input, budget)?)?));
    }
    if let Some(Value::Map(event)) = input.event {
        for (name, value) in event {
            if member(&row, name).is_none() {
                row.push((name.clone(), budget.own(value.into())?));
            }
        }
    }
    Ok(row)
}

pub fn member<'a>(members: &'a Members, key: &str) -> Option<&'a Value> {
    members.iter().find(|(name, _)| **name == *key).map(|(_, value)| value)
}

/// With the names that EMQX gives them.
fn properties(block: &[u8]) -> Vec<(Arc<str>, Value)> {
    let mut members: Vec<(Arc<str>, Value)> = Vec::new();
    let mut pairs = Vec::new();
    for property in Properties::new(block) {
        let (name, value) = match property {
            Property::PayloadFormatIndicator(is_text) => {
                ("Payload-Format-Indicator", Value::Int(is_text.into()))
            }
            Property::MessageExpiryInterval(seconds) => {
                ("Message-Expiry-Interval", Value::Int(seconds.into()))
            }
            Property::ContentType(text) => ("Content-Type", Value::Text(text.into())),
            Property::ResponseTopic(topic) => ("Response-Topic", Value::Text(topic.into())),
            Property::CorrelationData(data) => ("Correlation-Data", Val::of_bytes(data).into_value()),
            Property::UserProperty(key, value) => {
                let pair = [("key", key), ("value", value)]
                    .map(|(name, text)| (name.into(), Value::Text(text.into())));
                pairs.push(Value::Map(pair.into()));
                continue;
            }
            _ => continue,
        };
        members.push((name.into(), value));
    }
    if !pairs.is_empty() {
        members.push(("User-Property".into(), Value::Map(user_properties(block))));
        members.push(("User-Property-Pairs".into(), Value::List(pairs)));
    }
    members
}

/// Of those with the same name, the last counts.
fn user_properties(block: &[u8]) -> Vec<(Arc<str>, Value)> {
    let mut members = BTreeMap::new();
    for property in Properties::new(block) {
        if let Property::UserProperty(key, value) = property {
            members.insert(key, value);
        }
    }
    members.into_iter().map(|(key, value)| (key.into(), Value::Text(value.into()))).collect()
}
