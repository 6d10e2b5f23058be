//! A waiting message as a message of the flow's queue in the cluster: a dead letter, or one that a node has handed over.
//!
//! The envelope keeps the topic, payload and properties, and puts what a publish does not have into leading user
//! properties. Its publisher is the flow. No client can have that id, and the queue takes none of the flow's own publishes,
//! so an envelope cannot be forged.

use std::fmt::Write as _;
use std::sync::Arc;

use mqtt::sparkplug::Topic;
use mqtt::{Message, Properties, Property, Tenant, encode};
use state::BirthPosition;

use super::arrival::Delivered;
use super::sparkplug::{read_position, write_position};
use super::{Arrival, Id, Waiting};

const REASON: &str = "flow-reason";
const CLIENT_ID: &str = "flow-clientid";
const USERNAME: &str = "flow-username";
const ADDRESS: &str = "flow-peerhost";
const TIMESTAMP: &str = "flow-timestamp";
/// The payload has the fields of an event. A newline and the payload of its message may follow.
const EVENT: &str = "flow-event";
/// `STATEMENT:FIRST-LAST,FIRST-LAST`; see [`Delivered`].
const DELIVERED: &str = "flow-delivered";
const BIRTH: &str = "flow-birth";
/// By the cluster's clock. The envelope itself must not expire.
const EXPIRES: &str = "flow-expires";
/// Always the last one: what follows belongs to the message.
const ID: &str = "flow-id";

const NAMES: [&str; 10] =
    [REASON, CLIENT_ID, USERNAME, ADDRESS, TIMESTAMP, EVENT, DELIVERED, BIRTH, EXPIRES, ID];

const REASON_BYTES_MAX: usize = 1_024;

/// `client_id`: the flow's. `reason`: why it is a dead letter.
pub fn seal(client_id: &str, waiting: &Waiting, reason: Option<&str>) -> Arc<Message> {
    let Waiting { id, arrival, delivered, .. } = waiting;
    let Arrival { at_ms, message, username, address, event, birth_position } = &**arrival;
    let reason =
        reason.map(|text| text[..text.floor_char_boundary(REASON_BYTES_MAX)].replace(char::is_control, " "));
    let mut properties = Vec::new();
    for (name, value) in [
        (REASON, reason.as_deref()),
        (CLIENT_ID, Some(message.publisher())),
        (USERNAME, username.as_deref()),
        (ADDRESS, address.as_deref()),
        (TIMESTAMP, Some(&at_ms.to_string())),
        (EVENT, event.as_ref().map(|_| "true")),
        (DELIVERED, delivered.as_deref().map(write_delivered).as_deref()),
        (BIRTH, birth_position.map(write_position).as_deref()),
        (EXPIRES, (message.expires_at_ms > 0).then(|| message.expires_at_ms.to_string()).as_deref()),
        (ID, Some(&id.to_string())),
    ] {
        let mut one = Vec::new();
        // Only a list of thousands of scattered rows, or a huge Kafka key, is too long. Those rows are then sent again.
        if value.is_some_and(|value| encode::user_property(&mut one, name, value).is_ok()) {
            properties.append(&mut one);
        }
    }
    properties.extend_from_slice(message.properties());
    let payload: &[u8] = match event {
        None => message.payload(),
        Some(fields) if message.payload().is_empty() => fields.as_bytes(),
        Some(fields) => &[fields.as_bytes(), message.payload()].join(&b'\n'),
    };
    let content = mqtt::Content::new(message.topic(), payload, &properties, client_id);
    Arc::new(Message { content, qos: message.qos, retain: message.retain, expires_at_ms: 0 })
}

/// Reads a message of the queue of the flow `client_id`. `id` and `at_ms` apply unless it is an envelope.
pub fn open(client_id: &str, id: Id, at_ms: u64, message: Arc<Message>) -> Waiting {
    let sealed = (message.publisher() == client_id).then(|| unseal(&message)).flatten();
    sealed.unwrap_or_else(|| Waiting::unfiltered(id, Arc::new(Arrival::new(at_ms, message))))
}

/// As [`open`], for the record at this `offset` of the message store.
pub fn open_stored(client_id: &str, id: Id, at_ms: u64, message: Arc<Message>, offset: u64) -> Waiting {
    if message.publisher() == client_id || Topic::parse(message.topic()).is_none() {
        return open(client_id, id, at_ms, message);
    }
    let birth_position = Some(BirthPosition::Offset(offset));
    Waiting::unfiltered(id, Arc::new(Arrival { birth_position, ..Arrival::new(at_ms, message) }))
}

/// A dead letter with a tenant's local names in its envelope. Its topic is mounted, like that of any other.
pub fn localized(letter: &Message, tenant: &Tenant) -> Option<Arc<Message>> {
    let waiting = unseal(letter)?;
    let arrival = Arc::new(crate::tenancy::localize(tenant, &waiting.arrival));
    let local = seal(letter.publisher(), &Waiting { arrival, ..waiting }, reason(letter));
    Some(Arc::new(local.with_topic(&tenant.mount(local.topic()))))
}

/// Why a flow has made this message a dead letter.
pub fn reason(letter: &Message) -> Option<&str> {
    match Properties::new(letter.properties()).next()? {
        Property::UserProperty(REASON, why) => Some(why),
        _ => None,
    }
}

/// The properties of a dead letter for its readers, who could not tell the publisher's from the envelope's of the same
/// name. The stored ones stay as they are, for a redrive.
pub fn unambiguous_properties(letter: &Message) -> Vec<u8> {
    let (mut all, mut properties) = (Properties::new(letter.properties()), Vec::new());
    for property in all.by_ref() {
        let is_last = matches!(property, Property::UserProperty(ID, _));
        // It was decoded from this form, so it fits.
        let _ = encode::property(&mut properties, property);
        if is_last {
            break;
        }
    }
    session::stamps::append_renamed(&mut properties, all, |name| NAMES.contains(&name));
    properties
}

fn unseal(envelope: &Message) -> Option<Waiting> {
    let (mut publisher, mut username, mut address) = ("", None, None);
    let (mut at_ms, mut is_event, mut delivered) = (0, false, None);
    let (mut birth_position, mut expires_at_ms) = (None, 0);
    let mut all = Properties::new(envelope.properties());
    let id = loop {
        let Property::UserProperty(name, value) = all.next()? else { return None };
        match name {
            CLIENT_ID => publisher = value,
            USERNAME => username = Some(value.into()),
            ADDRESS => address = Some(value.into()),
            TIMESTAMP => at_ms = value.parse().ok()?,
            EVENT => is_event = true,
            DELIVERED => delivered = read_delivered(value).map(Box::new),
            BIRTH => birth_position = read_position(value),
            EXPIRES => expires_at_ms = value.parse().ok()?,
            ID => break Id::parse(value)?,
            _ => {}
        }
    };
    let mut properties = Vec::new();
    all.try_for_each(|property| encode::property(&mut properties, property)).ok()?;
    // Compact JSON has no newline.
    let mut parts = envelope.payload().splitn(if is_event { 2 } else { 1 }, |byte| *byte == b'\n');
    let event = is_event.then(|| String::from_utf8_lossy(parts.next().unwrap_or_default()).into());
    let message = Message {
        content: mqtt::Content::new(
            envelope.topic(),
            parts.next().unwrap_or_default(),
            &properties,
            publisher,
        ),
        expires_at_ms,
        ..*envelope
    };
    let arrival = Arrival { at_ms, message: Arc::new(message), username, address, event, birth_position };
    let is_redriven = reason(envelope).is_some();
    Some(Waiting { delivered, is_redriven, ..Waiting::matched(id, Arc::new(arrival)) })
}

fn write_delivered(Delivered { statement, rows }: &Delivered) -> String {
    let rows: Vec<u32> = rows.iter().copied().collect();
    let mut text = format!("{statement:x}:");
    for run in rows.chunk_by(|row, next| row + 1 == *next) {
        let _ = write!(text, "{}-{},", run[0], run[run.len() - 1]);
    }
    text.pop();
    text
}

fn read_delivered(text: &str) -> Option<Delivered> {
    let (statement, runs) = text.split_once(':')?;
    let mut delivered =
        Delivered { statement: u32::from_str_radix(statement, 16).ok()?, ..Delivered::default() };
    for run in runs.split(',') {
        let (first, last) = run.split_once('-')?;
        delivered.rows.extend(first.parse::<u32>().ok()?..=last.parse().ok()?);
    }
    Some(delivered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{arrival, message};

    const FLOW: &str = "$flow/f";
    const ID_OF_RECORD: Id = Id { node: 9, epoch: 9, index: 9 };

    #[test]
    fn an_envelope_keeps_everything() {
        // Properties that look like those of an envelope.
        let mut properties = Vec::new();
        for (name, value) in [(DELIVERED, "0:0-9"), (ID, "7-7-7")] {
            encode::user_property(&mut properties, name, value).expect("short");
        }
        let publish = arrival(Message { retain: true, ..message("t", "p") }.with_properties(&properties));
        let event = Arrival {
            username: Some("ann".into()),
            address: Some("192.0.2.1".into()),
            event: Some(r#"{"reason":"lost"}"#.into()),
            ..arrival(message("$events/disconnected", ""))
        };
        let delivery = Arrival {
            event: Some(r#"{"topic":"a\nb"}"#.into()),
            ..arrival(message("$events/message_acked", "\ntwo\nlines"))
        };
        let some = Delivered { statement: 0xabc, rows: [0, 1, 2, 5, 9, 10].into() };
        for (arrival, delivered) in [(publish, None), (delivery, None), (event, Some(Box::new(some)))] {
            let id = Id { node: u64::MAX, epoch: 2, index: 3 };
            let waiting = Waiting { delivered, ..Waiting::matched(id, Arc::new(arrival)) };
            let letter = seal(FLOW, &waiting, Some("bad\0row"));
            assert_eq!(reason(&letter), Some("bad row"));
            let shown = unambiguous_properties(&letter);
            let ids =
                Properties::new(&shown).filter(|property| matches!(property, Property::UserProperty(ID, _)));
            assert_eq!(
                (ids.count(), Properties::new(&shown).count()),
                (1, Properties::new(letter.properties()).count())
            );
            assert_eq!(open(FLOW, ID_OF_RECORD, 5, letter), Waiting { is_redriven: true, ..waiting });
        }
    }

    #[test]
    fn a_client_cannot_forge_one() {
        let waiting = Waiting::matched(Id::default(), Arc::new(arrival(message("t", "p"))));
        let forged = Arc::new(seal(FLOW, &waiting, None).with_publisher("c2"));
        let opened = open(FLOW, ID_OF_RECORD, 5, forged.clone());
        assert_eq!(opened, Waiting::unfiltered(ID_OF_RECORD, Arc::new(Arrival::new(5, forged))));
    }
}
