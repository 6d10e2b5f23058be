//! `sparkplug_decode`: Sparkplug B payloads as values, with names and data types from the birth.

mod datatype;
mod decode;
mod header;
mod metric;
mod wire;

use std::cell::RefCell;
use std::sync::Arc;

use mqtt::sparkplug::{MetricTable, Topic, is_state};

use self::decode::Decoder;
use self::header::Header;
pub use self::metric::metric_table;
use crate::budget::Budget;
use crate::val::Val;
use crate::{Input, Value};

/// The births that may declare the metrics of a message.
#[derive(Clone, Copy, Debug, Default)]
pub enum Births<'a> {
    #[default]
    Unknown,
    /// Its birth was replaced, and has been evicted since.
    Evicted,
    /// The first one that fits the message, or the metric, applies.
    Candidates(&'a [Arc<MetricTable>]),
}

/// With `failures`, a metric that cannot be decoded is null, and its error goes there.
pub fn decode(
    payload: &Val<'_>,
    input: &Input<'_>,
    budget: &Budget,
    failures: Option<&RefCell<Vec<String>>>,
) -> Result<Value, String> {
    let Input { topic, births, .. } = *input;
    budget.spend(4 * topic.len())?;
    if payload.is_null() || is_state(topic) {
        return Ok(Value::Null);
    }
    let payload = payload.as_bytes().ok_or_else(|| format!("expected bytes, got {}", payload.kind()))?;
    let header = Header::read(payload, budget)?;
    let inner = header.decompress(budget)?;
    let (header, payload) = match inner.as_bytes() {
        Some(inner) => (header.with_inner(inner, budget)?, inner),
        None => (header, payload),
    };
    let (topic, mark) = (Topic::parse(topic), budget.mark());
    let decoder = Decoder { budget, header, topic, births, lacks_birth: false.into() };
    let tables = match births {
        Births::Candidates(tables) if topic.is_some_and(|topic| !topic.is_birth()) => tables,
        _ => &[],
    };
    if let Some(failures) = failures {
        return decoder.payload_by_metric(payload, tables, &mut failures.borrow_mut());
    }
    let mut decoded = decoder.payload(payload, tables.first().map(|table| &**table));
    for table in tables.iter().skip(1) {
        if decoded.is_ok() {
            break;
        }
        budget.rewind(mark);
        decoded = decoder.payload(payload, Some(&**table));
    }
    decoded
}

/// The payload of an NCMD that sets the Boolean `Node Control/Rebirth`.
pub fn rebirth_request(timestamp_ms: u64) -> Vec<u8> {
    let mut payload = Vec::new();
    prost::encoding::uint64::encode(1, &timestamp_ms, &mut payload);
    payload.extend_from_slice(b"\x12\x1a\x0a\x14Node Control/Rebirth\x20\x0b\x70\x01");
    payload
}
