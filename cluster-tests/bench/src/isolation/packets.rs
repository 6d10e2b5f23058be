//! The packets of a crowd's clients.

use cluster_tests::mqtt::{self, Prop, Props, Publish, Version, Will, prop};

use super::greedy;
use super::site::{Site, login};
use super::workload::Crowd;

/// The filters of one SUBSCRIBE stay within the node's maximum packet size.
const FILTERS_PER_PACKET: usize = 50;
const WILL_BYTES_MAX: usize = 60_000;

/// A crowd's choices, as packets.
pub struct Packets<'a> {
    crowd: &'a Crowd,
    /// Distinguishes its client IDs and users from those of other crowds.
    name: String,
    pub clients: usize,
    pub version: Version,
    pub qos: u8,
    topics: usize,
    padding: String,
    template: &'static str,
    property: &'static str,
    message: Publish,
    published: usize,
}

fn qos_of(choice: &str) -> u8 {
    choice.as_bytes()[3] - b'0'
}

/// The user of a crowd's client.
pub fn user_of(crowd: &Crowd, index: usize, client: usize) -> String {
    if crowd.choice("user") == "own" { format!("greedy{index}-{client}") } else { greedy::USER.into() }
}

impl<'a> Packets<'a> {
    pub fn new(site: Site<'_>, crowd: &'a Crowd, index: usize) -> Self {
        let qos = qos_of(crowd.choice("qos"));
        let (payload, retain) = (vec![b'.'; crowd.number("bytes")], crowd.choice("retain") == "yes");
        Self {
            crowd,
            name: index.to_string(),
            clients: site.scaled(crowd.number("clients")),
            version: if crowd.choice("protocol") == "v5" { Version::V5 } else { Version::V311 },
            qos,
            topics: site.scaled(crowd.number("topics")),
            padding: "x".repeat(crowd.number("padding")),
            template: crowd.choice("publish"),
            property: crowd.choice("property"),
            message: Publish { payload, qos, retain, ..Publish::default() },
            published: 0,
        }
    }

    pub fn connect(&self, user: &str, client: usize) -> Vec<u8> {
        let mut options = login(user, format_args!("{}-{client}", self.name));
        options.version = self.version;
        options = match self.crowd.choice("session") {
            "clean" => options,
            "expiring" if self.version == Version::V5 => {
                options.clean_start = false;
                options.prop(prop::SESSION_EXPIRY_S, Prop::U32(2))
            }
            _ => options.persistent(),
        };
        let kind = self.crowd.choice("will");
        options.will = (kind != "none").then(|| Will {
            payload: vec![b'.'; self.crowd.number("bytes").min(WILL_BYTES_MAX)],
            retain: kind == "retained",
            delay_s: u32::from(kind == "delayed"),
            ..Will::new(&format!("site/{client}/status"), "", self.qos)
        });
        mqtt::connect(&options)
    }

    /// The chosen filter, and as many more as `filters` asks for, which match nothing.
    fn filters(&self, client: usize) -> Vec<String> {
        let template = self.crowd.choice("subscribe");
        if template == "none" {
            return Vec::new();
        }
        let padding = &self.padding;
        let level = if template.contains('+') { "+" } else { "more" };
        let more = (1..self.crowd.number("filters")).map(|n| format!("site/{level}/{client}-{n}{padding}"));
        std::iter::once(template.replace('N', &client.to_string())).chain(more).collect()
    }

    /// Returns the number of packets.
    pub fn subscribe(&self, client: usize, unsubscribes_first: bool, out: &mut Vec<u8>) -> usize {
        let (filters, qos, mut packets) =
            (self.filters(client), qos_of(self.crowd.choice("subscribe_qos")), 0);
        // Publishes use the lower packet IDs.
        for (id, chunk) in (60_000..).step_by(2).zip(filters.chunks(FILTERS_PER_PACKET)) {
            let names: Vec<&str> = chunk.iter().map(String::as_str).collect();
            if unsubscribes_first {
                out.extend(mqtt::unsubscribe(self.version, id + 1, &names));
            }
            let options: Vec<_> = names.into_iter().map(|name| (name, qos)).collect();
            out.extend(mqtt::subscribe(self.version, id, &options, &Props::default()));
            packets += 1 + usize::from(unsubscribes_first);
        }
        packets
    }

    /// Whether a client that has sent so many has sent each of its topics once.
    pub fn has_covered_topics(&self, sent: usize) -> bool {
        sent >= if self.template.contains('K') { self.topics.div_ceil(self.clients) } else { 1 }
    }

    pub fn publish(&mut self, client: usize, sent: usize, out: &mut Vec<u8>) {
        let topic = self.template.replace('N', &client.to_string());
        self.message.topic = topic.replace('K', &format!("{}{}", self.published % self.topics, self.padding));
        self.message.id = if self.qos == 0 { 0 } else { 1 + (sent % 50_000) as u16 };
        let with = |id, value| Props::default().with(id, value);
        self.message.props = match self.property {
            "expiry" => with(prop::MESSAGE_EXPIRY_S, Prop::U32(2)),
            "user" => Props(vec![(prop::USER_PROPERTY, Prop::Pair("trace".into(), "x".repeat(40))); 10]),
            "response" => with(prop::RESPONSE_TOPIC, Prop::Str("site/0/reply".into()))
                .with(prop::CORRELATION_DATA, Prop::Bytes(vec![0; 16])),
            "alias" => with(prop::TOPIC_ALIAS, Prop::U16(1 + (sent % 64) as u16)),
            "msg-id" => with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), self.published.to_string())),
            _ => Props::default(),
        };
        self.published += 1;
        out.extend(mqtt::publish(self.version, &self.message));
    }
}
