//! The user properties that Rookery adds to a message from a stream or a work queue.

use std::sync::Arc;

use mqtt::{Message, Properties, Publication, encode};
use session::stamps;
use state::{Address, BY_TOPIC, Record};

/// They follow the publisher's own properties, which are renamed if they have the same names. `ts` is in microseconds,
/// as in EMQX.
fn properties(record: &Record, time_ms: u64, numbers: &[(&str, u64)], last: Option<(&str, u64)>) -> Vec<u8> {
    let timestamp = [("ts", time_ms.saturating_mul(1000))];
    let (own, added) = (record.message.properties(), || numbers.iter().chain(&timestamp).chain(&last));
    let mut properties = Vec::with_capacity(own.len());
    stamps::append_renamed(&mut properties, Properties::new(own), |name| {
        added().any(|(added, _)| *added == name)
    });
    for (name, value) in added() {
        // Only a string of 64 KiB is too long.
        let _ = encode::user_property(&mut properties, name, &value.to_string());
    }
    properties
}

pub(crate) fn stream_properties(record: &Record, offset: u64) -> Vec<u8> {
    properties(record, record.timestamp_ms(), &[("offset", offset)], None)
}

pub(crate) fn job_message(
    record: &Record,
    topic: &str,
    job_id: u64,
    attempt: u32,
    fencing_token: Option<u64>,
) -> Message {
    let numbers = [("job-id", job_id), ("attempt", attempt.into())];
    let token = fencing_token.map(|token| ("fencing-token", token));
    let properties = properties(record, record.date_ms(), &numbers, token);
    Publication { topic, properties: &properties, ..record.message.borrow() }.into()
}

/// The message as a session gets it from this address.
pub(super) fn message_at(record: &Record, address: Address) -> Arc<Message> {
    if address.feed & BY_TOPIC == 0 {
        return record.message.clone();
    }
    Arc::new(record.message.with_properties(&stream_properties(record, address.position)))
}
