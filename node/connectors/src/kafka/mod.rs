//! Rows to Kafka and compatible brokers, one record per row, and the client that the Kafka source shares.
//!
//! Records with the same key go to the same partition and keep their order, also when brokers fail. While a lane lives,
//! each row is written once. After a node has died some are written again, with the same header `rookery-id`.

mod certificates;
pub mod client;
pub mod endpoint;
pub mod ffi;
mod lane;
pub mod monitor;
mod oauth;
mod pool;
mod producer;
mod sasl;
mod staging;
pub mod topics;

use std::borrow::Cow;
use std::sync::Arc;

use sql::{Row, Template};

use super::{Action, BadTarget, Batching, Connector, Context, Item, Options};
use endpoint::Endpoint;
use lane::Lane;

/// The header with the id of a row, which stays the same when the row comes again.
const ID: &str = "rookery-id";
/// Longest name of a topic, which is the name of a folder too.
const TOPIC_MAX_BYTES: usize = 249;
const KNOWN: [&str; 7] = ["topic", "record_key", "value", "compression", "batch", "lanes", "linger_ms"];
/// A batch takes one request per partition (see [`pool`]), and must be large to amortize them.
const BATCH_ROWS: usize = 20_000;
const BATCH_ROWS_MAX: usize = 50_000;
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// A checked target.
struct Kafka {
    endpoint: Endpoint,
    topic: Template,
    /// Set if the template has no columns.
    fixed_topic: Option<String>,
    /// `None`: that of the row.
    key: Option<Template>,
    /// `None`: the row as JSON.
    value: Option<Template>,
    compression: &'static str,
    batching: Batching,
}

struct Record<'a> {
    topic: Cow<'a, str>,
    /// Empty: it has none.
    key: Cow<'a, [u8]>,
    value: Vec<u8>,
}

pub fn connector(
    mut options: Options,
    flow: &str,
    columns: Option<&[&str]>,
) -> Result<Box<dyn Connector>, BadTarget> {
    if options.shape.scheme() == "kafkas" && options.has("key") && !options.has("cert") {
        let what = "with TLS, this is the client's private key and requires cert; use record_key for the \
             record key";
        return Err(BadTarget::option("key", what));
    }
    let endpoint = Endpoint::take(&mut options)?;
    // Without TLS, `key` is an older name.
    let key = match (options.template("record_key", columns)?, options.template("key", columns)?) {
        (Some(_), Some(_)) => {
            return Err(BadTarget::option("key", "is an alias of record_key, which is also set"));
        }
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
    let fixed_topic = (!topic.has_columns()).then(|| topic.render(&Row::default()));
    if let Some(name) = &fixed_topic {
        check_topic(name).map_err(|error| BadTarget::option("topic", error))?;
    }
    let named = options.text("compression").unwrap_or_else(|| "none".to_owned());
    let compression = CODECS.into_iter().find(|codec| *codec == named).ok_or_else(|| {
        BadTarget::option("compression", format!("expected none, gzip, snappy, lz4 or zstd, not {named:?}"))
    })?;
    let batching = Batching::new(BATCH_ROWS, 1).sticky().take_up_to(BATCH_ROWS_MAX, &mut options)?;
    options.finish(&[&KNOWN[..], &endpoint.known()].concat())?;
    Ok(Box::new(Arc::new(Kafka { endpoint, topic, fixed_topic, key, value, compression, batching })))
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
        "{shown:?} is not a valid Kafka topic name: use up to {TOPIC_MAX_BYTES} letters, digits, \
         '.', '_' and '-'"
    ))
}

impl Kafka {
    fn key<'a>(&self, item: &'a Item) -> Cow<'a, [u8]> {
        self.key.as_ref().map_or_else(|| item.key.as_bytes().into(), |key| key.render_bytes(&item.row).into())
    }

    /// # Errors
    /// The row cannot be a record.
    fn record<'a>(&'a self, item: &'a Item) -> Result<Record<'a>, String> {
        let topic = match &self.fixed_topic {
            Some(name) => name.into(),
            None => {
                let name = self.topic.render(&item.row);
                check_topic(&name)?;
                name.into()
            }
        };
        let value =
            self.value.as_ref().map_or_else(|| body(&item.row), |value| value.render_bytes(&item.row));
        Ok(Record { topic, key: self.key(item), value })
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
                let (key, value) =
                    (String::from_utf8_lossy(&record.key), String::from_utf8_lossy(&record.value));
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
        assert!(connector.preview(&[item])[0].contains("not a valid Kafka topic"));
    }

    #[test]
    fn wrong_targets_are_named() {
        for (url, options, named) in [
            ("kafka://h/a/b", vec![], "topic: \"a/b\" is not a valid"),
            ("kafka://h/a", vec![("compression", "brotli")], "compression: expected none, gzip"),
            ("kafka://h/a", vec![("sasl", "plain")], "sasl: requires a user"),
            ("kafka://h/a", vec![("sasl", "oauthbearer")], "sasl: oauthbearer requires either"),
            ("kafka://h/a", vec![("token", "${secret.t}")], "token: requires sasl=oauthbearer"),
            ("kafka://h/a", vec![("extension.a", "b")], "extension.a: requires sasl=oauthbearer"),
            ("kafka://h/a", vec![("sasl", "oauthbearer"), ("token", "ey")], "token: cannot be stored"),
            ("kafka://h/a", vec![("sasl", "oauthbearer"), ("scope", "a")], "scope: requires token_url"),
            ("kafka://h/a", vec![("sasl", "oauthbearer"), ("token_url", "https://i/t")], "CLIENT_ID:"),
            ("kafka://h/a", vec![("sasl", "oauthbearer"), ("token_url", "file:///t")], "token_url: expected"),
            ("kafka://h/a", vec![("ssl.ca.location", "/x")], "unknown option for kafka"),
            ("kafka://h/a", vec![("ca", "x")], "ca: unknown option for kafka"),
            ("kafka://h/a", vec![("key", "x"), ("record_key", "x")], "key: is an alias of record_key"),
            ("kafkas://h/a", vec![("key", "${site}")], "use record_key"),
            ("kafkas://h/a", vec![("cert", "x")], "key: is required with cert"),
            ("kafka://u:x@h/a", vec![], "cannot be stored"),
        ] {
            let error = checked(url, &options).err().expect(url);
            assert!(error.contains(named), "{url}: {error}");
        }
    }
}
