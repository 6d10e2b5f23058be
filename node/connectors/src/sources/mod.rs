//! Messages from other systems. What was not acknowledged comes again, so each is taken at least once.

#[cfg(feature = "kafka")]
pub(crate) mod kafka;
mod mqtt;
mod redis;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use ::mqtt::{ForwardProperties, QoS, encode};
use util::env::Instant;

use super::redact::redacting_source;
use super::{BadTarget, Context, Options, Target};
#[cfg(not(feature = "kafka"))]
use crate::kafka;

/// A message of another system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Counts the records of this [`Source`], from 1.
    pub number: u64,
    /// Its place there. The same when it comes again, so that receivers can tell.
    pub id: String,
    /// The topic or stream that it was in.
    pub topic: String,
    /// Empty: it has none.
    pub key: String,
    pub payload: Vec<u8>,
    pub qos: QoS,
    pub retain: bool,
    /// Properties of MQTT 5.0 in wire form, as in [`::mqtt::Publication`]. Other systems have headers or further fields.
    pub properties: Vec<u8>,
    /// The flow does not take it: it has been in this cluster before, or FROM does not name its topic any more.
    pub is_left_out: bool,
    /// An MQTT broker may have delivered it before, to any node.
    pub is_redelivery: bool,
    /// When it was written there, milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub expires: Option<Instant>,
    /// See [`Item::is_sequenced`](crate::Item::is_sequenced).
    pub is_sequenced: bool,
}

/// Why a [`Source`] failed. The texts come from the other system or its client library, with secrets redacted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Target(#[from] BadTarget),
    #[error("{0}")]
    Read(String),
    /// The records may be delivered again.
    #[error("{0}")]
    Acknowledge(String),
}

/// Records that were gone before the flow could read them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// 0: the other system does not tell how many.
    pub records: u64,
    /// Says what and where.
    pub why: String,
}

/// What `next` returns.
pub type Next<'a> = Pin<Box<dyn Future<Output = Result<Vec<Record>, SourceError>> + Send + 'a>>;
/// What `done` returns.
pub type Done<'a> = Pin<Box<dyn Future<Output = Result<(), SourceError>> + Send + 'a>>;

/// A topic or stream that is read from where its group stands. Only one may read for a group at a time.
pub trait Source: Send {
    /// Waits for a moment, and returns at most `max` records in order; none: there are none at present. An error says
    /// what and where; the next call connects again and goes on behind the last record. The future is dropped
    /// whenever `done` is due, which must cost neither a record nor the connection.
    fn next(&mut self, max: usize) -> Next<'_>;

    /// Tells the other system that all records up to this number are taken over. They do not come again. After an error
    /// the next call tells it again.
    fn done(&mut self, upto: u64) -> Done<'_>;

    /// One record is done before its predecessors. Only a site link can acknowledge it now, which keeps its window open.
    fn done_early(&mut self, _number: u64) {}

    /// Connects and logs in, and changes nothing in the other system.
    fn check(&mut self) -> Done<'_>;

    /// Where the flow stands, in a form of the source's own and at most 64 KiB; `None`: it has not connected yet. The
    /// cluster stores it, possibly some seconds late, so that a position that the other system has lost is not mistaken
    /// for a new flow.
    fn checkpoint(&self) -> Option<String>;

    /// Takes the stored checkpoint, before the first `next`. Not called for a flow that has never read.
    fn resume(&mut self, checkpoint: &str);

    /// What was lost since the last call.
    fn take_loss(&mut self) -> Option<Loss>;

    /// See [`Connector::sole_connection`](crate::Connector::sole_connection).
    fn sole_connection(&self) -> Option<String> {
        None
    }
}

/// The part of an error that is about `names`.
pub const NAMES: &str = "FROM";

/// Opens a source of the flow `flow`: `kafka://HOST`, `redis://HOST/DATABASE` or `mqtt://HOST`. `names`: what to read there,
/// for MQTT topic filters.
///
/// # Errors
/// Names the part of the target that is wrong, or [`NAMES`]. Does no I/O.
pub fn source(
    target: &Target,
    names: &[Box<str>],
    flow: &str,
    context: &Arc<Context>,
) -> Result<Box<dyn Source>, BadTarget> {
    let options = Options::of(target)?;
    let source = match target.scheme() {
        "redis" | "rediss" => redis::source(options, only(names, "stream")?, flow, context),
        "kafka" | "kafkas" => kafka::source(options, only(names, "topic")?, flow, context),
        "mqtt" | "mqtts" | "ws" | "wss" => mqtt::source(options, names, flow, context),
        other => {
            let what = format!("unsupported source {other:?}: use kafka://, mqtt:// or redis://");
            Err(BadTarget::url(what))
        }
    };
    Ok(redacting_source(source?, target, context))
}

/// The only name in FROM. `kind`: what it names.
fn only<'a>(names: &'a [Box<str>], kind: &str) -> Result<&'a str, BadTarget> {
    match names {
        [name] => Ok(name),
        _ => Err(BadTarget::option(
            NAMES,
            format!("must name exactly one {kind}: add a separate flow for each"),
        )),
    }
}

/// How a group reads.
struct Group {
    name: String,
    /// A new group begins at the first record, not with what comes from now on.
    from_start: bool,
}

impl Group {
    /// The names of its options.
    const KNOWN: [&str; 2] = ["group", "start"];

    fn take(options: &mut Options, flow: &str) -> Result<Self, BadTarget> {
        let from_start = match options.text("start").as_deref() {
            None | Some("latest") => false,
            Some("earliest") => true,
            Some(_) => return Err(BadTarget::option("start", "expected latest or earliest")),
        };
        let name = options.text("group").unwrap_or_else(|| format!("rookery-{flow}"));
        Ok(Self { name, from_start })
    }
}

/// Headers as user properties. Those that MQTT cannot carry are left out.
fn user_properties(headers: impl IntoIterator<Item = (String, Vec<u8>)>) -> Vec<u8> {
    let (mut all, mut one) = (Vec::new(), Vec::new());
    for (name, value) in headers {
        one.clear();
        if let Ok(value) = std::str::from_utf8(&value)
            && encode::user_property(&mut one, &name, value).is_ok()
            && ForwardProperties::from_wire(&one).is_ok()
        {
            all.extend_from_slice(&one);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_checked() {
        for (url, names, options, named) in [
            ("kafka://h", &["a", "b"][..], &[][..], "FROM: must name exactly one topic"),
            ("kafka://h", &["a/b"], &[], "FROM: "),
            ("kafka://h/a", &["a"], &[], "url: "),
            ("kafka://h", &["a"], &[("start", "now")], "start: expected latest or earliest"),
            ("kafka://h", &["a"], &[("stream", "x")], "stream: unknown option for kafka"),
            ("redis://h", &["a", "b"], &[], "FROM: must name exactly one stream"),
            ("redis://u:s3cret@h", &["a"], &[], "cannot be stored"),
            ("mqtt://h", &["a"], &[("client_id", "x-${node}")], "client_id: cannot contain"),
            ("mqtt://h", &["a"], &[("qos", "3")], "qos: expected 0, 1 or 2"),
            ("mqtt://h", &["a"], &[("alpn", "x")], "alpn: unknown option for mqtt"),
            ("https://h", &["a"], &[], "unsupported source"),
        ] {
            if url.starts_with("kafka:") && !cfg!(feature = "kafka") {
                continue;
            }
            let target = crate::testing::target(url, options);
            let names: Vec<Box<str>> = names.iter().map(|name| (*name).into()).collect();
            let error = source(&target, &names, "in", &Arc::default()).err().expect(url).to_string();
            assert!(error.contains(named) && !error.contains("s3cret"), "{url}: {error}");
        }
    }

    #[test]
    fn headers_become_user_properties() {
        let header = |name: &str, value: &[u8]| (name.to_owned(), value.to_vec());
        let all = [header("a", b"1"), header("b", &[255]), header("c", b"\0"), header("d", b"")];
        let wire = user_properties(all);
        let properties = ForwardProperties::from_wire(&wire).expect("properties");
        assert!(properties.user_properties().iter().eq([("a", "1"), ("d", "")]));
    }
}
