//! Rows to Kafka, and to what speaks its protocol: a record for each row.
//!
//! Records of one key keep their order, also when brokers fail: Kafka puts them into one partition, and the client has
//! one request under way for each. While a lane lives, each row is there once. After the death of a node some come
//! again; the header `rookery-id` tells.

pub mod cluster;
mod lane;
mod producer;
mod relay;

use std::sync::Arc;

use krafka::{Compression, Record};
use sql::{Row, Template};

use super::{Action, BadTarget, Batching, Connector, Context, FLOW_HOPS, Item, Options};
use cluster::Endpoint;
use lane::Lane;

/// The header with the id of a row, which stays the same when the row comes again.
const ID: &str = "rookery-id";
/// Longest name of a topic, which is the name of a folder too.
const TOPIC_MAX_BYTES: usize = 249;
const KNOWN: [&str; 6] = ["topic", "record_key", "value", "compression", "batch", "lanes"];

/// A checked target.
#[derive(Debug)]
struct Kafka {
    endpoint: Endpoint,
    topic: Template,
    /// `None`: that of the row.
    key: Option<Template>,
    /// `None`: the row as JSON.
    value: Option<Template>,
    compression: Compression,
    batching: Batching,
}

fn compression(name: &str) -> Option<Compression> {
    match name {
        "none" => Some(Compression::None),
        "gzip" => Some(Compression::Gzip),
        "snappy" => Some(Compression::Snappy),
        "lz4" => Some(Compression::Lz4),
        _ => None,
    }
}

pub fn connector(
    mut options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    if options.shape.scheme() == "kafkas" && options.has("key") && !options.has("cert") {
        let what =
            "with TLS this is the node's own key, and needs cert; the key of the records is record_key";
        return Err(BadTarget::option("key", what));
    }
    let endpoint = Endpoint::take(&mut options)?;
    // Without TLS, `key` is an older name.
    let key = match (options.template("record_key", columns)?, options.template("key", columns)?) {
        (Some(_), Some(_)) => return Err(BadTarget::option("key", "means record_key, which is there too")),
        (key, older) => key.or(older),
    };
    let value = options.template("value", columns)?;
    let topic = match options.template("topic", columns)? {
        Some(topic) => topic,
        None => {
            let path = options.shape.path().trim_matches('/');
            let name = if path.is_empty() { flow } else { path };
            Template::parse(name).map_err(|error| BadTarget::option("topic", error.to_string()))?
        }
    };
    if !topic.has_columns() {
        check_topic(&topic.render(&Row::default())).map_err(|error| BadTarget::option("topic", error))?;
    }
    let named = options.text("compression").unwrap_or_else(|| "none".to_owned());
    let compression = compression(&named).ok_or_else(|| {
        BadTarget::option("compression", format!("expected none, gzip, snappy or lz4, not {named:?}"))
    })?;
    let batching = Batching {
        rows: options.number("batch", 1000, 1..=10_000)?,
        lanes: options.number("lanes", 1, 1..=64)?,
    };
    options.finish(&[&KNOWN[..], &endpoint.known()].concat())?;
    Ok(Box::new(Arc::new(Kafka { endpoint, topic, key, value, compression, batching })))
}

/// Brokers refuse other names, and a name that users have made may be any text.
pub fn check_topic(name: &str) -> Result<(), String> {
    let is_good = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if (1..=TOPIC_MAX_BYTES).contains(&name.len()) && name.bytes().all(is_good) && !matches!(name, "." | "..")
    {
        return Ok(());
    }
    let shown: String = name.chars().take(100).collect();
    Err(format!(
        "{shown:?} cannot name a topic of Kafka: use up to {TOPIC_MAX_BYTES} letters, digits, '.', '_' and '-'"
    ))
}

impl Kafka {
    /// # Errors
    /// The row cannot be a record.
    fn record(&self, item: &Item) -> Result<Record, String> {
        let topic = self.topic.render(&item.row);
        check_topic(&topic)?;
        let value =
            self.value.as_ref().map_or_else(|| body(&item.row), |value| value.render_bytes(&item.row));
        let mut record = Record::new(topic, value).header(ID, item.id.as_bytes().to_vec());
        if let Some(hops) = item.flow_hops() {
            record = record.header(FLOW_HOPS, hops.as_bytes().to_vec());
        }
        // Records without a key are spread over all partitions.
        let key =
            self.key.as_ref().map_or_else(|| item.key.as_bytes().to_vec(), |key| key.render_bytes(&item.row));
        if !key.is_empty() {
            record = record.key(key);
        }
        Ok(record.timestamp(i64::try_from(item.at_ms).unwrap_or(i64::MAX)))
    }
}

/// The row as JSON, or the payload as it came if nothing else was selected.
fn body(row: &Row) -> Vec<u8> {
    match &*row.0 {
        [(name, value)] if **name == *"payload" => value.to_bytes().into_owned(),
        _ => row.to_json().into_bytes(),
    }
}

impl Connector for Arc<Kafka> {
    fn carries_hop_count(&self) -> bool {
        true
    }

    fn batching(&self) -> Batching {
        self.batching
    }

    fn open(&self, context: &Arc<Context>) -> Box<dyn Action> {
        Box::new(Lane::new(Self::clone(self), Arc::clone(context)))
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        let show = |item: &Item| match self.record(item) {
            Ok(record) => {
                let text =
                    |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
                let (key, value) = (text(record.key.as_deref()), text(record.value.as_deref()));
                format!("topic {}, key {key:?}: {value}", record.topic)
            }
            Err(why) => format!("rejected: {why}"),
        };
        items.iter().map(show).collect()
    }
}

#[cfg(test)]
mod tests {
    use sql::Value;

    use super::*;
    use crate::Target;

    fn checked(url: &str, options: &[(&str, &str)]) -> Result<Box<dyn Connector>, String> {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let target = Target { url: url.to_owned(), options };
        crate::connector(&target, "hot", None).map_err(|error| error.to_string())
    }

    #[test]
    fn rows_become_records() {
        let row = Row(vec![("t".into(), Value::Int(31)), ("site".into(), Value::Text("a/b".into()))]);
        let item = Item { id: "n1-1".into(), key: "c1".into(), row, ..Item::default() };
        let json = r#"{"t":31,"site":"a/b"}"#;
        for (url, options, expected) in [
            ("kafka://h", vec![], format!("topic hot, key \"c1\": {json}")),
            ("kafka://h:1,i:2/warm", vec![], format!("topic warm, key \"c1\": {json}")),
            (
                "kafka://h/warm",
                vec![("topic", "x-${t}"), ("key", "${site}"), ("value", "${t}")],
                "topic x-31, key \"a/b\": 31".to_owned(),
            ),
        ] {
            let connector = checked(url, &options).expect(url);
            assert_eq!(connector.preview(std::slice::from_ref(&item)), [expected]);
        }
        let identity = [("record_key", "${site}"), ("cert", "node-cert"), ("key", "node-key")];
        for (url, options) in
            [("kafka://h", &identity[..1]), ("kafkas://h", &identity[..1]), ("kafkas://h", &identity[..])]
        {
            let connector = checked(url, options).expect(url);
            let expected = format!("topic hot, key \"a/b\": {json}");
            assert_eq!(connector.preview(std::slice::from_ref(&item)), [expected], "{options:?}");
        }
        let connector = checked("kafka://h", &[("topic", "${site}")]).expect("a target");
        assert!(connector.preview(&[item])[0].contains("cannot name a topic"));
    }

    #[test]
    fn wrong_targets_are_named() {
        for (url, options, named) in [
            ("kafka://h/a/b", vec![], "topic: \"a/b\" cannot name"),
            ("kafka://h/a", vec![("compression", "zstd")], "compression: expected none, gzip"),
            ("kafka://h/a", vec![("sasl", "plain")], "sasl: needs a user"),
            ("kafka://h/a", vec![("ca", "x")], "ca: kafka has no such option"),
            ("kafka://h/a", vec![("key", "x"), ("record_key", "x")], "key: means record_key"),
            ("kafkas://h/a", vec![("key", "${site}")], "the key of the records is record_key"),
            ("kafkas://h/a", vec![("cert", "x")], "key: is needed with cert"),
            ("kafka://u:x@h/a", vec![], "must not be stored"),
        ] {
            let error = checked(url, &options).err().expect(url);
            assert!(error.contains(named), "{url}: {error}");
        }
    }
}
