//! Turns the reply to `XREADGROUP` into records.

use std::mem::take;

use ::mqtt::QoS;
use ::redis::Value;

use super::info::Id;
use crate::sources::user_properties;
use crate::{FLOW_HOPS, Record};

/// The field that becomes the payload. Without it, all fields do, as JSON.
const PAYLOAD: &str = "payload";

pub type Fields = Vec<(String, Vec<u8>)>;

/// The ids and fields in a reply; deleted entries have no fields. `StreamReadReply` would lose the order of the fields.
pub fn entries(reply: Value) -> Option<Vec<(Id, Option<Fields>)>> {
    // At most one stream: its name and its entries.
    let Some(stream) = list(reply)?.pop() else { return Some(Vec::new()) };
    range(list(stream)?.pop()?)
}

/// Like [`entries`], for the reply to `XRANGE`.
pub fn range(reply: Value) -> Option<Vec<(Id, Option<Fields>)>> {
    let bytes = |value| if let Value::BulkString(bytes) = value { Some(bytes) } else { None };
    let entry = |entry| {
        let [id, fields] = <[Value; 2]>::try_from(list(entry)?).ok()?;
        let id = Id::of(&id)?;
        if fields == Value::Nil {
            return Some((id, None));
        }
        let mut flat = list(fields)?.into_iter();
        let mut fields = Vec::new();
        while let (Some(name), Some(value)) = (flat.next(), flat.next()) {
            fields.push((String::from_utf8_lossy(&bytes(name)?).into_owned(), bytes(value)?));
        }
        Some((id, Some(fields)))
    };
    list(reply)?.into_iter().map(entry).collect()
}

fn list(value: Value) -> Option<Vec<Value>> {
    value.into_sequence().ok()
}

/// Tells entries with the same id apart: producers that choose their own ids reuse them when a stream is recreated.
/// FNV-1a, because checkpoints outlive a release; over lengths and prefixes, because values may be large.
pub fn digest(fields: &Fields) -> u32 {
    let parts = fields.iter().flat_map(|(name, value)| [name.as_bytes(), value]);
    let bytes =
        parts.flat_map(|part| part.iter().copied().take(256).chain((part.len() as u32).to_le_bytes()));
    bytes.fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

pub fn record(id: Id, stream: &str, mut fields: Fields) -> Record {
    let hops: Fields = fields.extract_if(.., |(name, _)| name == FLOW_HOPS).collect();
    let payload = match fields.iter().position(|(name, _)| name == PAYLOAD) {
        Some(index) => fields.remove(index).1,
        None => {
            let text = |value: Vec<u8>| String::from_utf8_lossy(&value).into_owned().into();
            let all = take(&mut fields).into_iter().map(|(name, value)| (name, text(value)));
            serde_json::Value::Object(all.collect()).to_string().into_bytes()
        }
    };
    let properties = user_properties(fields.into_iter().chain(hops));
    Record {
        id: id.to_string(),
        topic: stream.to_owned(),
        payload,
        qos: QoS::AtLeastOnce,
        properties,
        at_ms: id.0,
        ..Record::default()
    }
}

#[cfg(test)]
mod tests {
    use ::mqtt::ForwardProperties;

    use super::*;

    #[test]
    fn fields_become_payload_and_properties() {
        for (names, payload, properties) in [
            (&["a", "b"][..], r#"{"a":"1","b":"1"}"#, &[][..]),
            (&["id", "payload", "b"], "1", &["id", "b"]),
            // The hop count stays a property, whatever the payload is.
            (&["a", FLOW_HOPS], r#"{"a":"1"}"#, &[FLOW_HOPS]),
            (&["payload", FLOW_HOPS], "1", &[FLOW_HOPS]),
        ] {
            let fields = names.iter().map(|name| ((*name).to_owned(), b"1".to_vec())).collect();
            let record = record(Id(1700, 0), "s", fields);
            assert_eq!((record.at_ms, &*String::from_utf8_lossy(&record.payload)), (1700, payload));
            let found = ForwardProperties::from_wire(&record.properties).expect("properties");
            assert!(found.user_properties().iter().map(|(name, _)| name).eq(properties.iter().copied()));
        }
    }
}
