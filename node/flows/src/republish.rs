//! Rows that become messages of this cluster.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use connectors::{Batching, Item, TopicLevels, TopicTemplate, final_topic};
use mqtt::{Message, Properties, Property, QoS, Tenant, encode, tenant, topic};
use session::stamps;
use sql::{Template, Value};

use super::BadFlow;

/// A message for each row.
pub struct Republish {
    /// `None`: the topic of the message, after `prefix`.
    topic: Option<TopicTemplate>,
    prefix: String,
    /// The tenant that the flow belongs to. Topics are local to it.
    pub(crate) tenant: Option<Tenant>,
    /// Its messages come from another system, with that system's timestamps.
    pub(crate) is_foreign: bool,
    /// `None`: the row as JSON, or the payload as it came if nothing else was selected.
    payload: Option<Template>,
    /// `None`: that of the message.
    qos: Option<QoS>,
    retain: Option<bool>,
    pub(crate) batching: Batching,
}

impl Republish {
    /// Reads a target. `topic`: what is behind its scheme. `is_foreign`: the messages come from another system.
    pub(crate) fn take(
        topic: &str,
        options: &BTreeMap<String, String>,
        is_foreign: bool,
        template: &impl Fn(&str, &str) -> Result<Template, BadFlow>,
    ) -> Result<Self, BadFlow> {
        let topic = Some(topic).filter(|topic| !topic.is_empty());
        let levels = options.get(TopicLevels::OPTION).map(|text| text.parse()).transpose();
        let levels =
            levels.map_err(|what: &str| BadFlow::new(&format!("with.{}", TopicLevels::OPTION), what))?;
        let topic = topic.map(|topic| template("to", topic)).transpose()?;
        let topic = topic.map(|topic| TopicTemplate::new(topic, levels.unwrap_or_default()));
        // Without a topic of its own, the message stays as it is.
        let (qos, retain) =
            if topic.is_some() { (Some(QoS::AtLeastOnce), Some(false)) } else { (None, None) };
        // Messages are published without waiting for each other, so one lane is enough.
        let batching = Batching::new(256, 1);
        let mut made = Self {
            topic,
            prefix: String::new(),
            tenant: None,
            is_foreign,
            payload: None,
            qos,
            retain,
            batching,
        };
        for (name, text) in options {
            let field = format!("with.{name}");
            match (name.as_str(), text.as_str()) {
                ("prefix", _) if made.topic.is_some() => {
                    let what =
                        "only applies to the message's original topic: put the prefix in the target instead";
                    return Err(BadFlow::new(&field, what));
                }
                ("prefix", text) => {
                    topic::valid_new_name(text, usize::MAX)
                        .map_err(|error| BadFlow::new(&field, error.to_string()))?;
                    text.clone_into(&mut made.prefix);
                }
                ("payload", text) => made.payload = Some(template(&field, text)?),
                ("qos", "0") => made.qos = Some(QoS::AtMostOnce),
                ("qos", "1") => made.qos = Some(QoS::AtLeastOnce),
                ("qos", "2") => made.qos = Some(QoS::ExactlyOnce),
                ("qos", "message") => made.qos = None,
                ("qos", _) => return Err(BadFlow::new(&field, "expected 0, 1, 2 or message")),
                ("retain", "true") => made.retain = Some(true),
                ("retain", "false") => made.retain = Some(false),
                ("retain", "message") => made.retain = None,
                ("retain", _) => return Err(BadFlow::new(&field, "expected true, false or message")),
                ("linger_ms", text) => {
                    made.batching =
                        batching.parse_linger(text).map_err(|error| BadFlow::new(&field, error.what))?;
                }
                (TopicLevels::OPTION, _) => {}
                _ => {
                    return Err(BadFlow::new(
                        &field,
                        "unknown option; topic targets accept payload, prefix, qos, retain, linger_ms and \
                         topic_levels",
                    ));
                }
            }
        }
        if made.topic.is_none() && made.prefix.is_empty() && !is_foreign {
            let what = "would republish messages to their original topic: specify another topic, or set the \
             option prefix";
            return Err(BadFlow::new("to", what));
        }
        Ok(made)
    }

    pub(crate) fn within(self, tenant: Option<Tenant>) -> Self {
        Self { tenant, ..self }
    }

    /// The tenant in whose lane a message waits. A flow that serves one tenant has nobody to keep going for.
    pub(crate) fn lane_of<'a>(&self, message: &'a Message) -> Option<&'a str> {
        let is_fixed = self
            .topic
            .as_ref()
            .map_or(tenant::split_name(&self.prefix).is_some(), TopicTemplate::has_fixed_tenant);
        tenant::of_topic(final_topic(message.topic())).filter(|_| !is_fixed && self.tenant.is_none())
    }

    fn topic(&self, item: &Item) -> Result<String, String> {
        valid(match &self.topic {
            Some(template) => template.render_confined(item)?,
            None => format!("{}{}", self.prefix, item.topic),
        })
    }

    /// The topic of a row, and the row to publish there. A global name cannot be a topic level, so a row that addresses a
    /// user or client of its own tenant gets local names.
    fn address<'a>(&self, item: &'a Item) -> Result<(String, Cow<'a, Item>), String> {
        let with_local_names = || {
            let (own, mut local) = (item.tenant.as_ref()?, item.clone());
            for (_, value) in &mut local.row.0 {
                if let Value::Text(text) = value
                    && let Some(name) = own.local_name(text)
                {
                    *text = name.into();
                }
            }
            let topic = self.topic(&local).ok()?;
            (tenant::of_topic(final_topic(&topic)) == Some(own.name())).then_some((topic, Cow::Owned(local)))
        };
        self.topic(item)
            .map(|topic| (topic, Cow::Borrowed(item)))
            .or_else(|why| with_local_names().ok_or(why))
    }

    /// The payload, and whether it is the message's own.
    fn payload(&self, item: &Item) -> (Vec<u8>, bool) {
        match (&self.payload, &item.row.0[..]) {
            (Some(template), _) => (template.render_bytes(&item.row), false),
            (None, [(name, value)]) if **name == *"payload" => (value.to_bytes().into_owned(), true),
            (None, _) => (item.row.to_json().into_bytes(), false),
        }
    }

    /// Whether a row becomes a new message, rather than the message with this `payload` under a remapped topic. As for a
    /// seal, a message is identified by its payload and its last topic level. One that keeps its topic is never new, so
    /// that a two-way bridge may convert payloads. Nor is one whose new topic `is_mirrored` by the other direction.
    pub(crate) fn derives(&self, item: &Item, payload: &[u8], is_mirrored: impl Fn(&str) -> bool) -> bool {
        self.topic(item).is_ok_and(|topic| {
            let is_renamed =
                self.topic.is_some() && topic.rsplit('/').next() != item.topic.rsplit('/').next();
            topic != *item.topic && (is_renamed || self.payload(item).0 != payload) && !is_mirrored(&topic)
        })
    }

    pub(crate) fn preview(&self, item: &Item) -> String {
        match self.address(item) {
            Ok((topic, item)) => format!("{topic} {}", String::from_utf8_lossy(&self.payload(&item).0)),
            Err(why) => format!("refused: {why}"),
        }
    }

    pub(crate) fn message(&self, client_id: &str, item: &Item) -> Result<Arc<Message>, String> {
        let (topic, item) = self.address(item)?;
        let (payload, is_unchanged) = self.payload(&item);
        let properties = properties(&item.properties, is_unchanged);
        let (topic, translated) = if let Some(own) = &self.tenant {
            (valid(own.mount(&topic)).map_err(|_| "the topic is too long")?, None)
        } else {
            let target = tenant::of_topic(final_topic(&topic));
            let translated = stamps::translate(&properties, tenant::of_topic(&item.topic), target);
            (topic, translated)
        };
        Ok(Arc::new(Message {
            content: mqtt::Content::new(&topic, &payload, &translated.unwrap_or(properties), client_id),
            qos: self.qos.unwrap_or(item.qos),
            retain: self.retain.unwrap_or(item.retain),
            expires_at_ms: 0,
        }))
    }
}

fn valid(name: String) -> Result<String, String> {
    topic::valid_new_name(&name, usize::MAX)
        .map_err(|error| format!("cannot publish to {name:?}: {error}"))?;
    Ok(name)
}

/// The properties of a message that a flow publishes. `of_message`: those of the message that it was made from. What is
/// said about its payload holds only if that is unchanged.
fn properties(of_message: &[u8], is_unchanged: bool) -> Vec<u8> {
    let is_kept = |property: &Property<'_>| is_unchanged || matches!(property, Property::UserProperty(..));
    let mut out = Vec::new();
    for property in Properties::new(of_message).filter(is_kept) {
        // It was decoded from this form, so it fits.
        let _ = encode::property(&mut out, property);
    }
    out
}

#[cfg(test)]
mod tests {
    use mqtt::ForwardProperties;
    use sql::Row;

    use super::*;

    fn take(topic: &str, options: &[(&str, &str)], is_foreign: bool) -> Result<Republish, BadFlow> {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let template = |field: &str, text: &str| {
            Template::parse(text).map_err(|error| BadFlow::new(field, error.to_string()))
        };
        Republish::take(topic, &options, is_foreign, &template)
    }

    #[test]
    fn targets_are_checked() {
        for (topic, options, is_foreign, named) in [
            ("", &[][..], false, "to: would republish messages"),
            ("", &[("prefix", "a/#")], true, "with.prefix: "),
            ("a", &[("prefix", "b")], true, "with.prefix: only applies"),
            ("a", &[("qos", "3")], false, "with.qos: expected 0, 1, 2 or message"),
            ("a", &[("retain", "keep")], false, "with.retain: expected"),
            ("a", &[("batch", "3")], false, "with.batch: unknown option"),
        ] {
            let error = take(topic, options, is_foreign).err().expect(named).to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn a_message_stays_as_it_is_without_another_topic() {
        let mut wire = Vec::new();
        encode::property(&mut wire, Property::ContentType("text/plain")).expect("short");
        encode::user_property(&mut wire, "a", "1").expect("short");
        let column = |name: &str| (Arc::from(name), Value::Text("x".into()));
        for (topic, options, columns, expected) in [
            ("", &[][..], &["payload"][..], ("s/1", "x", QoS::ExactlyOnce, true, true)),
            (
                "",
                &[("prefix", "site/"), ("retain", "false")],
                &["payload"],
                ("site/s/1", "x", QoS::ExactlyOnce, false, true),
            ),
            ("b/${t}", &[], &["t"], ("b/x", r#"{"t":"x"}"#, QoS::AtLeastOnce, false, false)),
            (
                "b",
                &[("payload", "${t}!"), ("retain", "message")],
                &["t"],
                ("b", "x!", QoS::AtLeastOnce, true, false),
            ),
        ] {
            let item = Item {
                topic: "s/1".into(),
                qos: QoS::ExactlyOnce,
                retain: true,
                properties: wire.as_slice().into(),
                row: Row(columns.iter().map(|name| column(name)).collect()),
                ..Item::default()
            };
            let message = take(topic, options, true).expect(topic).message("$flow/f", &item).expect(topic);
            let properties = ForwardProperties::from_wire(message.properties()).expect("properties");
            let payload = String::from_utf8_lossy(message.payload());
            let has_type = properties.content_type().is_some();
            assert_eq!((message.topic(), &*payload, message.qos, message.retain, has_type), expected);
            assert!(properties.user_properties().iter().eq([("a", "1")]));
        }
    }
}
