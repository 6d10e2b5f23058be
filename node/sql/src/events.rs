//! What FROM can name: topic filters, and events under their names here and elsewhere.

use mqtt::topic;

use crate::{Source, SyntaxError};

/// What happens to a client, or to a message for it.
#[derive(Debug)]
pub struct Event {
    pub name: &'static str,
    /// Its names in statements that come from EMQX.
    others: &'static [&'static str],
    /// Its field `event`.
    pub kind: &'static str,
    /// It is a delivery event, which has the payload and the properties of its message.
    pub has_message: bool,
    /// The fields that not every event has.
    pub fields: &'static [&'static str],
}

pub const EVENTS: [Event; 9] = [
    Event {
        name: "$events/connected",
        others: &["$events/client_connected", "$events/client/connected"],
        kind: "client.connected",
        has_message: false,
        fields: &[
            "connected_at",
            "incarnation",
            "proto_ver",
            "keepalive",
            "clean_start",
            "session_present",
            "listener",
            "device",
        ],
    },
    Event {
        name: "$events/disconnected",
        others: &["$events/client_disconnected", "$events/client/disconnected"],
        kind: "client.disconnected",
        has_message: false,
        fields: &["disconnected_at", "incarnation", "reason", "device"],
    },
    Event {
        name: "$events/subscribed",
        others: &["$events/session_subscribed", "$events/session/subscribed"],
        kind: "session.subscribed",
        has_message: false,
        fields: &["topic", "qos"],
    },
    Event {
        name: "$events/unsubscribed",
        others: &["$events/session_unsubscribed", "$events/session/unsubscribed"],
        kind: "session.unsubscribed",
        has_message: false,
        fields: &["topic"],
    },
    Event {
        name: "$events/dropped",
        others: &[
            "$events/message_dropped",
            "$events/message/dropped",
            "$events/delivery_dropped",
            "$events/message/delivery_dropped",
        ],
        kind: "delivery.dropped",
        has_message: false,
        fields: &["topic", "qos", "publisher", "reason"],
    },
    Event {
        name: "$events/expired",
        others: &["$events/delivery_dropped", "$events/message/delivery_dropped"],
        kind: "delivery.expired",
        has_message: false,
        fields: &["topic", "qos", "publisher", "reason"],
    },
    Event {
        name: "$events/message_delivered",
        others: &["$events/message/delivered"],
        kind: "message.delivered",
        has_message: true,
        fields: &["from_username"],
    },
    Event {
        name: "$events/message_acked",
        others: &["$events/message/acked"],
        kind: "message.acked",
        has_message: true,
        fields: &["from_username", "puback_props"],
    },
    Event {
        name: "$events/message_queued",
        others: &["$events/message/queued"],
        kind: "message.queued",
        has_message: true,
        fields: &["from_username"],
    },
];

/// Whether this is a name of a delivery event.
pub fn is_delivery_event(name: &str) -> bool {
    EVENTS.iter().any(|event| event.has_message && event.is(name))
}

impl Event {
    /// Whether this is one of its names.
    pub fn is(&self, name: &str) -> bool {
        self.name == name || self.others.contains(&name)
    }

    fn matches(&self, filter: &str) -> bool {
        if self.has_message {
            // There is one per delivery, which a flow on `$events/#` has not asked for.
            return self.is(filter);
        }
        topic::matches(filter, self.name) || self.others.iter().any(|name| topic::matches(filter, name))
    }
}

/// What one item of FROM stands for; `at`: its place.
///
/// # Errors
/// It can never give anything.
pub fn sources(source: &str, at: usize) -> Result<Vec<Source>, SyntaxError> {
    let wrong = |what: String| Err(SyntaxError::new(at, what));
    if let Err(error) = topic::valid_filter(source, usize::MAX) {
        return wrong(format!("{source:?} is not a valid topic filter: {error}"));
    }
    if source == "$events" || source.starts_with("$events/") {
        let events: Vec<_> = EVENTS.iter().filter(|event| event.matches(source)).collect();
        if events.is_empty() {
            let known = EVENTS.map(|event| event.name).join(", ");
            return wrong(format!("unknown event {source}; valid events: {known}"));
        }
        return Ok(events.iter().map(|event| Source::Event(event.name)).collect());
    }
    if source.starts_with("$share/") {
        return wrong(format!(
            "{source} is a shared subscription: use the plain filter, since a flow already \
             processes each message once"
        ));
    }
    if ["$stream/", "$reader/", "$queue/", "$worker/"].iter().any(|prefix| source.starts_with(prefix)) {
        return wrong(format!(
            "{source}: a flow cannot read a stream or a work queue; select their topics instead"
        ));
    }
    if source.starts_with("$bridges/") || source.starts_with("$sources/") {
        return wrong(format!("{source}: unsupported source; select the topic that it publishes to"));
    }
    if topic::is_servers(source) {
        return wrong(format!("{source}: flows cannot read system topics"));
    }
    Ok(vec![Source::Messages(source.into())])
}
