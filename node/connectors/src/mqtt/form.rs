//! Makes a message of a row.

use std::fmt;
use std::sync::Arc;

pub use ::mqtt::bridge::HOPS;
use ::mqtt::bridge::{ORIGIN_ID, user_property};
use ::mqtt::{ForwardProperties, Properties, Property, Publication, QoS, encode, topic};
use site_link::{BacklogReport, Origin, Position, add_marks};
use sql::Template;
use util::env::Instant;
use util::settings::HostPort;

use super::uplink::LinkForm;
use crate::seal::{Content, PublicKey, SEAL, Seal, Sealer};
use crate::{BadTarget, Context, Item, Options, Provenance, TopicLevels, TopicTemplate};

/// The way between a cluster and another broker. A cluster without an id has none.
#[derive(Clone, Debug, Default)]
pub struct Hops {
    cluster: String,
    /// Notes the arrival of a message from the broker. Whoever may read it does not learn the broker's address.
    arrival: String,
    pub sealer: Option<Arc<Sealer>>,
    /// The cluster that the broker belongs to, if it has told.
    pub there: Option<RemoteCluster>,
    /// The flow is part of a site bridge.
    is_site: bool,
}

#[derive(Clone, Debug)]
pub struct RemoteCluster {
    pub id: String,
    /// `None`: it does not seal its messages, or the bridge speaks MQTT 3.1.1. Its marks have to be believed.
    pub key: Option<PublicKey>,
}

/// FNV-1a, which is the same on every node and in every release.
pub fn stable_hash(text: &str) -> u64 {
    site_link::stable_hash([text.as_bytes()])
}

/// The cluster of a hop.
pub fn cluster_of(hop: &str) -> &str {
    hop.split('<').next().unwrap_or_default()
}

impl Hops {
    pub fn new(context: &Context, broker: &HostPort) -> Self {
        let cluster = &*context.cluster;
        if cluster.is_empty() {
            return Self::default();
        }
        let hash = stable_hash(&broker.to_string());
        let arrival = format!("{cluster}<{hash:016x}");
        Self {
            cluster: cluster.to_owned(),
            arrival,
            sealer: context.sealer.clone(),
            there: None,
            is_site: context.site.is_some(),
        }
    }

    /// Whether a message must not go to the broker: it came from there, has been there, or has left the cluster before.
    /// `properties`: those of its [`Provenance`], so only the remote cluster's signature is left to check.
    fn end_here(&self, properties: &[u8]) -> bool {
        let has_been_there = |RemoteCluster { id, key }: &RemoteCluster| {
            let is_sealed = |key| Seal::last(properties, id).is_some_and(|seal| seal.is_signed_by(key));
            self.any(properties, |hop| cluster_of(hop) == id) && key.as_ref().is_none_or(is_sealed)
        };
        self.any(properties, |hop| hop == self.cluster || hop == self.arrival)
            || self.there.as_ref().is_some_and(has_been_there)
    }

    /// Whether a message has passed another cluster, which may be that of the broker.
    pub fn begin_elsewhere(&self, properties: &[u8]) -> bool {
        self.any(properties, |hop| cluster_of(hop) != self.cluster)
    }

    fn any(&self, properties: &[u8], is_it: impl Fn(&str) -> bool) -> bool {
        let is_match = |property| matches!(property, Property::UserProperty(HOPS, hop) if is_it(hop));
        !self.cluster.is_empty() && Properties::new(properties).any(is_match)
    }

    /// The verified properties of a message from the broker, with a note of its arrival. `None`: it has been in the
    /// cluster before.
    pub fn admit(&self, content: Content<'_>, properties: &[u8]) -> Option<Vec<u8>> {
        let provenance = Provenance::of_remote_broker(self.sealer.as_deref(), content, properties);
        let mut properties = provenance.into_properties();
        if self.any(&properties, |hop| cluster_of(hop) == self.cluster) {
            return None;
        }
        if !self.arrival.is_empty() {
            // Both texts are short, so this cannot fail.
            let _ = encode::user_property(&mut properties, HOPS, &self.arrival);
        }
        Some(self.sealed(content, properties))
    }

    fn sealed(&self, content: Content<'_>, properties: Vec<u8>) -> Vec<u8> {
        match &self.sealer {
            Some(sealer) => sealer.seal(content, &properties),
            None => properties,
        }
    }
}

/// What rows become.
pub struct Form {
    /// `None`: the topic of the message, after `prefix`.
    topic: Option<TopicTemplate>,
    prefix: String,
    /// `None`: the row as JSON, or the payload as it came if nothing else was selected.
    payload: Option<Template>,
    /// `None`: that of the message.
    qos: Option<QoS>,
    retain: Option<bool>,
    /// Whether messages get an ID and their original time.
    pub marks_origin: bool,
}

/// A message to be sent.
pub struct Draft {
    pub topic: String,
    payload: Vec<u8>,
    properties: Vec<u8>,
    qos: QoS,
    retain: bool,
    pub link: LinkForm,
    /// It has been there, or in this cluster before.
    pub has_returned: bool,
    /// No broker can take it.
    pub fault: Option<String>,
}

impl Form {
    pub fn take(options: &mut Options, columns: Option<&[&str]>) -> Result<Self, BadTarget> {
        let levels = options.parsed(TopicLevels::OPTION)?.unwrap_or_default();
        let topic = options.template("topic", columns)?.map(|topic| TopicTemplate::new(topic, levels));
        let prefix = options.text("prefix");
        if topic.is_some() && prefix.is_some() {
            return Err(BadTarget::option(
                "prefix",
                "only applies to the message's original topic: put the prefix in topic instead",
            ));
        }
        let fixed = topic.as_ref().and_then(TopicTemplate::fixed);
        for (name, text) in [("topic", &fixed), ("prefix", &prefix)] {
            if let Some(text) = text {
                topic::valid_new_name(text, usize::MAX)
                    .map_err(|error| BadTarget::option(name, error.to_string()))?;
            }
        }
        let payload = options.template("payload", columns)?;
        let qos = match options.text("qos").as_deref() {
            None | Some("1") => Some(QoS::AtLeastOnce),
            Some("0") => Some(QoS::AtMostOnce),
            Some("2") => Some(QoS::ExactlyOnce),
            Some("message") => None,
            Some(_) => return Err(BadTarget::option("qos", "expected 0, 1, 2 or message")),
        };
        let retain = match options.text("retain").as_deref() {
            None | Some("message") => None,
            Some("true") => Some(true),
            Some("false") => Some(false),
            Some(_) => return Err(BadTarget::option("retain", "expected true, false or message")),
        };
        let marks_origin = options.parsed("origin")?.unwrap_or(false);
        Ok(Self { marks_origin, topic, prefix: prefix.unwrap_or_default(), payload, qos, retain })
    }

    /// Whether a retained message stays retained.
    pub fn passes_retain_flag(&self) -> bool {
        self.retain != Some(false)
    }

    pub fn may_send_once(&self) -> bool {
        self.qos.is_none_or(|qos| qos == QoS::ExactlyOnce)
    }

    /// `unmarked`: the properties of the message, before this cluster's marks.
    fn link_form(&self, item: &Item, hops: &Hops, payload: &[u8], unmarked: Vec<u8>) -> LinkForm {
        let parsed = Position::from_row_id(&item.id);
        let is_new = !Properties::new(&unmarked)
            .any(|property| matches!(property, Property::UserProperty(HOPS | SEAL, _)));
        let payload = if hops.is_site && !self.marks_origin { BacklogReport::pack(payload) } else { None };
        let origin = match parsed {
            _ if payload.is_some() => Origin::Report,
            _ if !hops.is_site || !self.marks_origin => Origin::Unrelated,
            _ if user_property(&unmarked, ORIGIN_ID).is_some() => Origin::Relayed,
            Some((_, time_ms)) if is_new && time_ms == item.at_ms => Origin::Local { time_ms },
            _ => Origin::Marked,
        };
        LinkForm {
            origin,
            position: parsed.map_or_else(|| Position::solitary(&item.id), |(position, _)| position),
            properties: matches!(origin, Origin::Local { .. } | Origin::Report).then_some(unmarked),
            payload,
            expires: item.expires,
        }
    }

    pub fn draft(&self, item: &Item, hops: &Hops) -> Draft {
        let topic = match &self.topic {
            Some(topic) => topic.render(item),
            None => {
                let name = format!("{}{}", self.prefix, item.topic);
                match topic::valid_new_name(&name, usize::MAX) {
                    Ok(()) => Ok(name),
                    Err(error) => Err(format!("topic {name:?}: {error}")),
                }
            }
        };
        let (payload, is_unchanged) = match (&self.payload, &*item.row.0) {
            (Some(payload), _) => (payload.render_bytes(&item.row), false),
            (None, [(name, value)]) if **name == *"payload" => (value.to_bytes().into_owned(), true),
            (None, _) => (item.row.to_json().into_bytes(), false),
        };
        let (fault, topic) = (topic.as_ref().err().cloned(), topic.unwrap_or_default());
        let has_returned = hops.end_here(&item.properties);
        let properties = ForwardProperties::from_wire(&item.properties).unwrap_or_default();
        let unmarked = forwarded(&properties, is_unchanged);
        // An earlier bridge's ID stays, so that the last cluster of a chain ignores the retries of every hop.
        let is_origin = self.marks_origin && user_property(&unmarked, ORIGIN_ID).is_none();
        let mut properties = Vec::new();
        add_marks(&mut properties, is_origin.then_some((&item.id, item.at_ms)), &unmarked, &hops.cluster);
        let link = self.link_form(item, hops, &payload, unmarked);
        if !has_returned {
            properties = hops.sealed(Content { topic: &topic, payload: &payload }, properties);
        }
        Draft {
            fault,
            topic,
            payload,
            properties,
            qos: self.qos.unwrap_or(item.qos),
            retain: self.retain.unwrap_or(item.retain),
            link,
            has_returned,
        }
    }
}

/// The properties that go with a message. Those about the payload go only with the payload as it came.
fn forwarded(properties: &ForwardProperties<'_>, is_unchanged: bool) -> Vec<u8> {
    let mut out = Vec::new();
    let kept =
        properties.iter().filter(|property| is_unchanged || matches!(property, Property::UserProperty(..)));
    for property in kept {
        // They come from a packet, so they fit into one.
        let _ = encode::property(&mut out, property);
    }
    out
}

impl Draft {
    /// Whether a broker may refuse it for the number of its properties.
    pub fn has_many_properties(&self) -> bool {
        const USUAL_MAX: usize = 100;
        Properties::new(&self.properties).count() > USUAL_MAX
    }

    /// The remaining lifetime, rounded up. Some brokers take 0 for none.
    pub fn expiry_s(&self, now: Instant) -> Option<u32> {
        let seconds = self.link.expires?.saturating_duration_since(now).as_millis().div_ceil(1_000);
        Some(u32::try_from(seconds).unwrap_or(u32::MAX).max(1))
    }

    /// The message as a broker with these limits takes it.
    pub fn publication(&self, limits: &client::Limits) -> Publication<'_> {
        Publication {
            topic: &self.topic,
            payload: &self.payload,
            properties: &self.properties,
            qos: self.qos.min(limits.maximum_qos),
            retain: self.retain && limits.retain_available,
            expires_at_ms: 0,
            publisher: "",
        }
    }
}

impl fmt::Display for Draft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(fault) = &self.fault {
            return write!(f, "refused: {fault}");
        }
        let retained = if self.retain { ", retained" } else { "" };
        write!(f, "topic {}, QoS {}{retained}: ", self.topic, self.qos as u8)?;
        match std::str::from_utf8(&self.payload) {
            Ok(text) => f.write_str(text),
            Err(_) => write!(f, "{} bytes of binary data", self.payload.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use sql::{Row, Value};

    use super::*;
    use crate::testing::{connector, row};

    #[test]
    fn rows_become_messages() {
        let payload = |value| Row(vec![("payload".into(), value)]);
        let item =
            |row| Item { topic: "s/1".into(), qos: QoS::ExactlyOnce, retain: true, row, ..Item::default() };
        let row = || row(r#"{"t":0,"name":"it's \"{}\""}"#);
        for (row, options, shown) in [
            (row(), &[][..], r#"topic s/1, QoS 1, retained: {"t":0,"name":"it's \"{}\""}"#),
            (
                row(),
                &[("prefix", "site/"), ("qos", "message"), ("retain", "false")],
                "topic site/s/1, QoS 2: {",
            ),
            (
                row(),
                &[("topic", "a/${t}"), ("payload", "${name}!"), ("qos", "0")],
                "topic a/0, QoS 0, retained: it's \"{}\"!",
            ),
            (row(), &[("topic", "a/${name}/#")], "refused: topic \"a/it's \\\"{}\\\"/#\": wildcard"),
            (
                payload(Value::Text("x/y".into())),
                &[("topic", "a/${payload}")],
                "refused: topic \"a/x/y\": the value",
            ),
            (
                payload(Value::Text("x/y".into())),
                &[("topic", "a/${payload}"), ("topic_levels", "any")],
                "topic a/x/y, QoS 1",
            ),
            (payload(Value::Text("as it came".into())), &[], "topic s/1, QoS 1, retained: as it came"),
            (
                payload(Value::Bytes([255, 0].into())),
                &[],
                "topic s/1, QoS 1, retained: 2 bytes of binary data",
            ),
        ] {
            let preview = connector("mqtt://h", options).expect("a target").preview(&[item(row)]);
            assert!(preview.len() == 1 && preview[0].starts_with(shown), "{preview:?}");
        }
    }
}
