//! A flow as people write it, and as the cluster stores it: one JSON document.

use std::collections::BTreeMap;
use std::sync::Arc;

use connectors::{Batching, Connector, Item, NAMES, Target, TopicLevels};
use mqtt::{Tenant, topic};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use sql::{Failed, Input, OutputRow, Rows, Source, Statement, Template};
use state::QueueOptions;

use super::inflow::Inlet;
use super::row_id::Numbering;
use super::site::is_mqtt;
use super::tenancy::{external_name, mount, split_name};
use super::{QueuePolicy, Republish, backlog_report};

/// The scheme of targets in this cluster: `topic:alerts/${id}`.
const TOPIC: &str = "topic:";
/// Longest name of a flow, bytes.
const NAME_MAX_BYTES: usize = 63;
/// No template that fits into a definition can make too much of such a row.
const SMALL_ROW_BYTES: usize = 1 << 10;
/// The ordering keys of all rows of one message.
const KEYS_MAX_BYTES: usize = 8 << 20;

/// Checks the name of a flow. It is part of client ids, topics and paths.
///
/// # Errors
/// Says what a name may have.
pub fn check_name(name: &str) -> Result<(), BadFlow> {
    let good = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let begins = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if begins && name.len() <= NAME_MAX_BYTES && name.bytes().all(good) {
        return Ok(());
    }
    let what = format!(
        "must begin with a letter or a digit, and have at most {NAME_MAX_BYTES} letters, digits, '.', '_' and '-', \
         not {name:?}"
    );
    Err(BadFlow::new("name", what))
}

/// Where messages are buffered until the target accepts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Guarantee {
    /// On the publishing node's disk. Messages are lost if that disk fails, or if they arrive just before a
    /// crash.
    #[default]
    Node,
    /// Replicated to a quorum. Every acknowledged message is delivered.
    Cluster,
}

/// What happens when a flow's replicated queue is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FullQueuePolicy {
    /// New publishes are refused, and reach no subscriber.
    Refuse,
    /// The oldest messages are dropped and counted.
    DropOldest,
}

/// A flow: a SQL statement that selects messages, and a target that receives the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    /// The statement, such as `SELECT payload.temp AS t FROM "s/+" WHERE payload.temp > 30`.
    pub sql: String,
    /// The target, such as `https://alerts.example/hook`, `postgres://app:${secret.pg}@db/plant` or `topic:alerts`.
    pub to: String,
    /// Target options. Numbers and booleans may be written without quotes.
    #[serde(default, deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, String>")]
    pub with: BTreeMap<String, String>,
    /// An external source, such as `kafka://broker`, `redis://cache` or `mqtts://broker`. FROM names the
    /// topic or stream there. Default: messages published to this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Source options.
    #[serde(default, deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, String>")]
    pub from_with: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Guarantee::is_node")]
    pub guarantee: Guarantee,
    /// The ordering key, as a template over the columns. Rows with the same key are delivered in order.
    /// Default: the client ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_by: Option<String>,
    /// The dead-letter topic. Default: `$flows/NAME/dead`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<String>,
    /// Send Node Control/Rebirth to a Sparkplug edge node whose birth is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebirth: bool,
    /// What a full queue does, with the guarantee `cluster`. Default: `refuse`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_full: Option<FullQueuePolicy>,
    /// With the guarantee `cluster`: ignore a message whose `msg-id` was seen within this window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedup_window_ms: Option<u64>,
    /// Drop messages that expire before they are sent, and pass the remaining time on to MQTT and topic targets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expiry: bool,
    /// A topic at the target MQTT broker, to which the flow reports its backlog as a retained message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_topic: Option<String>,
    /// Accept what looks like a key in the statement, a URL, a header or the body. It is still masked wherever the flow is read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_literal_secrets: bool,
    /// A paused flow buffers messages without sending them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

impl Guarantee {
    fn is_node(&self) -> bool {
        *self == Self::Node
    }
}

/// Reads options as people write them.
fn texts<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a string, a number or a boolean")]
    enum Written {
        Text(String),
        Bool(bool),
        Whole(i64),
        Number(f64),
    }
    let written = BTreeMap::<String, Written>::deserialize(from)?.into_iter();
    let text = |value| match value {
        Written::Text(text) => text,
        Written::Bool(is) => is.to_string(),
        Written::Whole(number) => number.to_string(),
        Written::Number(number) => number.to_string(),
    };
    Ok(written.map(|(name, value)| (name, text(value))).collect())
}

/// A part of a flow that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {what}")]
pub struct BadFlow {
    /// The field, or `with.NAME` for an option.
    pub field: String,
    pub what: String,
    /// In a statement: the offset of the place, bytes.
    pub at: Option<usize>,
}

impl BadFlow {
    pub(crate) fn new(field: &str, what: impl Into<String>) -> Self {
        Self { field: field.to_owned(), what: what.into(), at: None }
    }
}

/// The [`Rows`] of a message, ready for the target.
pub type Items = Vec<Result<Item, Failed>>;

/// Where rows go.
pub enum Destination {
    /// Another system.
    Outside(Box<dyn Connector>),
    /// A topic of this cluster.
    Topic(Republish),
}

/// A flow that was checked.
pub struct Checked {
    /// The tenant that it belongs to. Its statement and rows then have local names.
    pub(crate) tenant: Option<Tenant>,
    pub statement: Statement,
    pub destination: Destination,
    /// `None`: by client id.
    pub order_by: Option<Template>,
    pub dead_letters: String,
    /// See [`Definition::rebirth`].
    pub(crate) requests_rebirths: bool,
    /// Of its queue in the cluster.
    pub(crate) queue_policy: QueuePolicy,
    /// See [`Definition::expiry`].
    pub(crate) honors_expiry: bool,
    /// Publishes to [`Definition::status_topic`].
    pub(crate) status_target: Option<Box<dyn Connector>>,
    /// The parts of the target that are templates, to check what a row would expand to.
    pub(crate) templates: Vec<Template>,
    /// Renders topics and payloads as its MQTT target does.
    pub(crate) remote_form: Option<Republish>,
}

impl Checked {
    /// The guarantee that applies. A connection that the cluster may have only once needs all messages on one node.
    pub(crate) fn guarantee(&self, definition: &Definition) -> Guarantee {
        let needs_one_node = self.sole_connection().is_some() && local_only(&self.statement).is_none();
        if needs_one_node { Guarantee::Cluster } else { definition.guarantee }
    }

    /// The filters of its queue in the cluster; none unless its messages wait there.
    pub fn cluster_filters(&self, definition: &Definition) -> Vec<Box<str>> {
        let waits_there = definition.from.is_none() && self.guarantee(definition) == Guarantee::Cluster;
        if waits_there { filters(&self.statement, self.tenant.as_ref()) } else { Vec::new() }
    }

    /// The filters of the retained messages that the flow sends when it is added.
    pub fn mirrored_filters(&self, definition: &Definition) -> Vec<Box<str>> {
        let mirrors = definition.from.is_none() && self.connector().is_some_and(Connector::mirrors_retained);
        if mirrors { filters(&self.statement, self.tenant.as_ref()) } else { Vec::new() }
    }

    pub(crate) fn connector(&self) -> Option<&dyn Connector> {
        match &self.destination {
            Destination::Outside(connector) => Some(&**connector),
            Destination::Topic(_) => None,
        }
    }

    pub(crate) fn sole_connection(&self) -> Option<String> {
        self.connector()?.sole_connection()
    }

    /// Whether the target can send a message back, hop count included.
    pub(crate) fn can_loop(&self) -> bool {
        self.connector().is_none_or(Connector::carries_hop_count)
    }

    /// Whether a row becomes a new message, as opposed to forwarding the one with this `payload`.
    pub(crate) fn derives(&self, item: &Item, payload: &[u8], is_mirrored: impl Fn(&str) -> bool) -> bool {
        match &self.destination {
            Destination::Topic(republish) => {
                !republish.is_foreign || republish.derives(item, payload, is_mirrored)
            }
            Destination::Outside(_) => {
                self.remote_form.as_ref().is_some_and(|form| form.derives(item, payload, is_mirrored))
            }
        }
    }

    pub(crate) fn seals_messages(&self) -> bool {
        self.connector().is_some_and(Connector::seals_messages)
    }

    pub(crate) fn batching(&self) -> Batching {
        let batching = match &self.destination {
            Destination::Outside(connector) => connector.batching(),
            Destination::Topic(republish) => republish.batching,
        };
        Batching { rows: batching.rows.max(1), lanes: batching.lanes.max(1), ..batching }
    }

    /// The rows of a message or an event, as they go to the target.
    ///
    /// # Errors
    /// The statement cannot be evaluated for it, or for any of its elements.
    pub fn items(&self, input: &Input<'_>) -> Result<Items, Failed> {
        self.items_of(input, self.statement.evaluate(input)?, Numbering::ByElement)
    }

    pub(crate) fn items_of(
        &self,
        input: &Input<'_>,
        rows: Rows,
        numbering: Numbering,
    ) -> Result<Items, Failed> {
        let sound = rows.iter().flatten().map(|output| &output.row);
        for row in sound.filter(|row| row.size_bytes() > SMALL_ROW_BYTES) {
            self.templates.iter().try_for_each(|template| template.check_size(row)).map_err(Failed)?;
        }
        let (topic, client_id): (Arc<str>, Arc<str>) = (input.topic.into(), input.client_id.into());
        let properties: Arc<[u8]> = input.properties.into();
        let tenant: Option<Tenant> =
            input.origin_tenant().filter(|_| self.tenant.is_none()).and_then(|name| name.parse().ok());
        let item = |ordinal: usize, OutputRow { row, position }| Item {
            id: numbering.row_id(input.id, ordinal, &position),
            key: match &self.order_by {
                Some(template) => template.render(&row).into(),
                None => client_id.clone(),
            },
            topic: topic.clone(),
            tenant: tenant.clone(),
            client_id: client_id.clone(),
            qos: input.qos,
            retain: input.retain,
            properties: properties.clone(),
            at_ms: input.at_ms,
            expires: None,
            is_sequenced: false,
            is_held: false,
            row,
        };
        let mut key_bytes = 0;
        let bounded = rows.into_iter().enumerate().map(|(at, row)| {
            let item = row.map(|row| item(at, row));
            key_bytes += self.order_by.as_ref().and(item.as_ref().ok()).map_or(0, |item| item.key.len());
            if key_bytes > KEYS_MAX_BYTES {
                return Err(Failed(format!(
                    "order_by expands to more than {KEYS_MAX_BYTES} bytes for one message"
                )));
            }
            Ok(item)
        });
        bounded.collect()
    }

    /// What would be sent for these rows, as text for people.
    pub fn preview(&self, items: &[Item]) -> Vec<String> {
        match &self.destination {
            Destination::Outside(connector) => connector.preview(items),
            Destination::Topic(republish) => items.iter().map(|item| republish.preview(item)).collect(),
        }
    }
}

/// The topic filters in FROM, mounted in `tenant`.
pub(crate) fn filters(statement: &Statement, tenant: Option<&Tenant>) -> Vec<Box<str>> {
    let filters = statement.sources().iter().filter_map(|source| match source {
        Source::Messages(filter) => Some(mount(tenant, filter).into()),
        Source::Event(_) => None,
    });
    filters.collect()
}

/// The first field or event in a statement that only the client's node knows.
fn local_only(statement: &Statement) -> Option<&str> {
    let event = statement.sources().iter().find_map(|source| match source {
        Source::Event(event) => Some(*event),
        Source::Messages(_) => None,
    });
    statement.local_field().or(event)
}

impl Definition {
    /// As the cluster stores it.
    ///
    /// # Panics
    /// Never: all keys are text.
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("all keys are text")
    }

    /// Whether it reads from or writes to another system.
    pub fn is_external(&self) -> bool {
        self.from.is_some() || !self.to.starts_with(TOPIC)
    }

    /// The definition to save in place of `stored`. Unlike [`Self::check`], these rules apply only to a new or changed flow, so
    /// that those of older releases keep running.
    ///
    /// # Errors
    /// It has a literal secret, a mask that stands for nothing, or a CA that would not be used.
    pub fn admit(mut self, stored: Option<&Self>) -> Result<Self, BadFlow> {
        if let Some(stored) = stored {
            self.unmask(stored);
        }
        self.canonicalize();
        if stored.is_some_and(|stored| Self { paused: self.paused, ..stored.clone() } == self) {
            return Ok(self);
        }
        self.check_secrets(stored)?;
        if self.target().ignores_ca() {
            return Err(BadFlow::new("with.ca", "has no effect with the URL's sslmode: remove one of them"));
        }
        Ok(self)
    }

    /// Checks everything that can be known without connecting to the target.
    ///
    /// # Errors
    /// Names the first part that is wrong, and what to do.
    pub fn check(&self, name: &str) -> Result<Checked, BadFlow> {
        let ((tenant, local), name) = (split_name(name), &*external_name(name));
        check_name(local)?;
        let statement = Statement::parse(&self.sql).map_err(|error| BadFlow {
            field: "sql".to_owned(),
            what: error.to_string(),
            at: Some(error.at),
        })?;
        self.check_inlet(name, &statement)?;
        if let Some(field) = local_only(&statement).filter(|_| self.guarantee == Guarantee::Cluster) {
            let what = format!(
                "{field} is only available on the client's node, so it requires the guarantee \"node\""
            );
            return Err(BadFlow::new("guarantee", what));
        }
        self.check_features(&statement)?;
        let columns = statement.columns();
        let columns = columns.as_deref();
        let template = |field: &str, text: &str| {
            Template::checked(text, columns).map_err(|error| BadFlow::new(field, error.to_string()))
        };
        let destination = match self.to.strip_prefix(TOPIC) {
            Some(topic) => {
                let is_foreign = self.from.is_some();
                Destination::Topic(
                    Republish::take(topic, &self.with, is_foreign, &template)?.within(tenant.clone()),
                )
            }
            None => {
                let connector = connectors::connector(&self.target(), name, columns).map_err(|error| {
                    let field =
                        if error.part == "url" { "to".to_owned() } else { format!("with.{}", error.part) };
                    BadFlow { field, what: error.what, at: None }
                })?;
                Destination::Outside(connector)
            }
        };
        let order_by = self.order_by.as_ref().map(|text| template("order_by", text)).transpose()?;
        let dead_letters = self.dead_letters.clone().unwrap_or_else(|| format!("$flows/{local}/dead"));
        topic::valid_new_name(&dead_letters, usize::MAX)
            .map_err(|error| BadFlow::new("dead_letters", error.to_string()))?;
        let parts = self.with.values().chain([&self.to]).chain(&self.order_by);
        let templates =
            parts.filter_map(|text| Template::parse(text).ok()).filter(Template::has_columns).collect();
        let dead_letters = mount(tenant.as_ref(), &dead_letters);
        Ok(Checked {
            remote_form: self.remote_form(&template),
            status_target: backlog_report::target(self, name)?,
            honors_expiry: self.expiry,
            queue_policy: QueuePolicy {
                mirrors_retained: matches!(&destination, Destination::Outside(target) if target.mirrors_retained()),
                drops_oldest: self.when_full == Some(FullQueuePolicy::DropOldest),
                dedup_window_ms: self.dedup_window_ms,
            },
            requests_rebirths: self.rebirth,
            tenant,
            statement,
            destination,
            order_by,
            dead_letters,
            templates,
        })
    }

    fn remote_form(&self, template: &impl Fn(&str, &str) -> Result<Template, BadFlow>) -> Option<Republish> {
        if !is_mqtt(&self.to) {
            return None;
        }
        let mut options = self.with.clone();
        let topic = options.remove("topic").unwrap_or_default();
        options.retain(|name, _| ["prefix", "payload", TopicLevels::OPTION].contains(&name.as_str()));
        let is_foreign = true;
        Republish::take(&topic, &options, is_foreign, template).ok()
    }

    /// What the flow reads in another system; `None`: its messages are those of this cluster.
    pub(crate) fn inlet(&self, statement: &Statement) -> Option<Inlet> {
        let target = Target { url: self.from.clone()?, options: self.from_with.clone() };
        Some(Inlet {
            target,
            names: filters(statement, None),
            decodes_sparkplug: statement.decodes_sparkplug(),
        })
    }

    /// Refuses an optional feature that would have no effect.
    fn check_features(&self, statement: &Statement) -> Result<(), BadFlow> {
        const REPLICATED: &str = "the guarantee \"cluster\"";
        let is_replicated = self.guarantee == Guarantee::Cluster;
        QueueOptions { dedup_window_ms: self.dedup_window_ms, ..QueueOptions::default() }
            .check()
            .map_err(|error| BadFlow::new("dedup_window_ms", error.to_string()))?;
        let requirements = [
            ("status_topic", self.status_topic.is_some(), is_replicated, REPLICATED),
            (
                "expiry",
                self.expiry,
                is_replicated || self.from.is_some(),
                "the guarantee \"cluster\", or a source",
            ),
            ("when_full", self.when_full == Some(FullQueuePolicy::Refuse), is_replicated, REPLICATED),
            ("dedup_window_ms", self.dedup_window_ms.is_some(), is_replicated, REPLICATED),
            (
                "rebirth",
                self.rebirth,
                statement.decodes_sparkplug() && self.from.is_none(),
                "sparkplug_decode, and no external source",
            ),
        ];
        let unmet = requirements.into_iter().find(|(_, is_set, is_met, _)| *is_set && !is_met);
        unmet.map_or(Ok(()), |(field, .., what)| Err(BadFlow::new(field, format!("requires {what}"))))
    }

    fn check_inlet(&self, name: &str, statement: &Statement) -> Result<(), BadFlow> {
        let Some(Inlet { target, names, .. }) = self.inlet(statement) else {
            return match self.from_with.keys().next() {
                None => Ok(()),
                Some(option) => Err(BadFlow::new(
                    &format!("from_with.{option}"),
                    "is a source option, but from is not set",
                )),
            };
        };
        if self.guarantee == Guarantee::Cluster {
            let what =
                "does not apply to an external source, which buffers its own messages: omit the guarantee";
            return Err(BadFlow::new("guarantee", what));
        }
        if names.len() < statement.sources().len() {
            let what = "FROM cannot select cluster events when the flow has an external source";
            return Err(BadFlow::new("sql", what));
        }
        connectors::source(&target, &names, name, &Arc::default()).map(drop).map_err(|error| {
            let field = match &*error.part {
                "url" => "from".to_owned(),
                NAMES => "sql".to_owned(),
                option => format!("from_with.{option}"),
            };
            let what = if field == "sql" { error.to_string() } else { error.what };
            BadFlow::new(&field, what)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::if_built_in;

    #[test]
    fn a_name_fits_topics_and_paths() {
        for good in ["hot", "a.b_c-1", "0", &"x".repeat(63)] {
            assert_eq!(check_name(good), Ok(()), "{good}");
        }
        for bad in ["", ".", "..", "-x", "a/b", "a b", "é", &"x".repeat(64)] {
            let error = check_name(bad).expect_err(bad);
            assert!(error.field == "name" && error.what.contains(&format!("{bad:?}")), "{error}");
        }
    }

    #[test]
    fn messages_of_other_systems_are_checked() {
        // Without Kafka, a Redis source has the same rules.
        let (from, kind) = match if_built_in("kafka://h") {
            Some(kafka) => (kafka, "topic"),
            None => ("redis://h", "stream"),
        };
        let one_name = format!("sql: FROM: must name exactly one {kind}");
        let flow = |change: fn(&mut Definition)| {
            let mut definition = Definition {
                sql: r#"SELECT payload FROM "orders""#.to_owned(),
                to: "topic:".to_owned(),
                from: Some(from.to_owned()),
                ..Definition::default()
            };
            change(&mut definition);
            definition.check("in").map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(flow(|_| {}), Ok(()));
        type Change = fn(&mut Definition);
        let cases: [(Change, &str); 7] = [
            (|flow| flow.guarantee = Guarantee::Cluster, "guarantee: "),
            (
                |flow| flow.sql = r#"SELECT 1 AS a FROM "$events/connected""#.to_owned(),
                "sql: FROM cannot select cluster events",
            ),
            (|flow| flow.sql = r#"SELECT 1 AS a FROM "a", "b""#.to_owned(), &one_name),
            (|flow| flow.from = Some("https://h".to_owned()), "from: unsupported source"),
            (
                |flow| flow.from_with = [("x".to_owned(), "y".to_owned())].into(),
                "from_with.x: unknown option",
            ),
            (|flow| flow.from = None, "to: would republish messages"),
            (
                |flow| {
                    flow.from = None;
                    flow.from_with = [("x".to_owned(), "y".to_owned())].into();
                },
                "from_with.x: is a source option",
            ),
        ];
        for (change, named) in cases {
            let error = flow(change).expect_err(named);
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn options_may_be_numbers_and_what_is_default_is_not_stored() {
        let text =
            r#"{"sql":"s","to":"topic:t","with":{"qos":2,"retain":true,"x":"y","z":0.5},"paused":false}"#;
        let definition: Definition = serde_json::from_str(text).expect("a definition");
        assert_eq!(
            definition.to_text(),
            r#"{"sql":"s","to":"topic:t","with":{"qos":"2","retain":"true","x":"y","z":"0.5"}}"#
        );
        assert_eq!(serde_json::from_str::<Definition>(&definition.to_text()).expect("the same"), definition);
        let error = serde_json::from_str::<Definition>(r#"{"sql":"s","to":"t","with":{"qos":[1]}}"#);
        assert!(error.expect_err("no list").to_string().contains("a string, a number or a boolean"));
    }
}
