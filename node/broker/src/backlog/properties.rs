//! The user properties that Rookery adds to a message from a stream or a work queue.

use std::sync::Arc;

use mqtt::{Message, encode};
use state::{Address, BY_TOPIC, Record};

/// They follow the publisher's own properties, which may have the same names. `ts` is in microseconds, as in EMQX.
fn properties(record: &Record, numbers: &[(&str, u64)]) -> Vec<u8> {
    let mut properties = record.message.properties.to_vec();
    for (name, value) in numbers.iter().chain(&[("ts", record.timestamp_ms().saturating_mul(1000))]) {
        // Only a string of 64 KiB is too long.
        let _ = encode::user_property(&mut properties, name, &value.to_string());
    }
    properties
}

fn with_properties(message: &Message, properties: Vec<u8>) -> Message {
    Message { properties: properties.into(), ..message.clone() }
}

pub(crate) fn stream_properties(record: &Record, offset: u64) -> Vec<u8> {
    properties(record, &[("offset", offset)])
}

pub(crate) fn job_message(record: &Record, job_id: u64, attempt: u32) -> Message {
    with_properties(&record.message, properties(record, &[("job-id", job_id), ("attempt", attempt.into())]))
}

/// The message as a session gets it from this address.
pub(super) fn message_at(record: &Record, address: Address) -> Arc<Message> {
    if address.feed & BY_TOPIC == 0 {
        return record.message.clone();
    }
    Arc::new(with_properties(&record.message, stream_properties(record, address.position)))
}
