//! Application messages: borrowed on the fast path, owned in queues.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Content, QoS};

/// An application message as it passes through the broker, borrowing the reader's buffer.
///
/// `properties` holds the forwardable MQTT 5.0 properties (payload format, content type,
/// response topic, correlation data, user properties, in the order they came), already in wire
/// form without their length prefix. Topic alias, subscription identifiers and the message
/// expiry interval are not in it: they differ per receiver.
///
/// The order of the fields is the stored format of a [`Message`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Publication<'a> {
    pub topic: &'a str,
    #[serde(serialize_with = "raw::serialize")]
    pub payload: &'a [u8],
    #[serde(serialize_with = "raw::serialize")]
    pub properties: &'a [u8],
    pub qos: QoS,
    pub retain: bool,
    /// When the message expires, in milliseconds of the cluster's clock; 0 means never.
    pub expires_at_ms: u64,
    /// The client id of the publisher, for No Local [MQTT-3.8.3-3]; empty for the broker's own.
    pub publisher: &'a str,
}

/// An owned application message, shared by all who hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub content: Content,
    pub qos: QoS,
    pub retain: bool,
    pub expires_at_ms: u64,
}

impl Message {
    #[inline]
    pub fn topic(&self) -> &str {
        self.content.topic()
    }

    #[inline]
    pub fn payload(&self) -> &[u8] {
        self.content.payload()
    }

    #[inline]
    pub fn properties(&self) -> &[u8] {
        self.content.properties()
    }

    #[inline]
    pub fn publisher(&self) -> &str {
        self.content.publisher()
    }

    #[inline]
    pub fn borrow(&self) -> Publication<'_> {
        Publication {
            topic: self.topic(),
            payload: self.payload(),
            properties: self.properties(),
            qos: self.qos,
            retain: self.retain,
            expires_at_ms: self.expires_at_ms,
            publisher: self.publisher(),
        }
    }

    /// Bytes this message holds, for limits.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        self.content.size_bytes()
    }

    /// A copy with another topic.
    #[must_use]
    pub fn with_topic(&self, topic: &str) -> Self {
        Publication { topic, ..self.borrow() }.into()
    }

    /// A copy with another payload.
    #[must_use]
    pub fn with_payload(&self, payload: &[u8]) -> Self {
        Publication { payload, ..self.borrow() }.into()
    }

    /// A copy with other properties.
    #[must_use]
    pub fn with_properties(&self, properties: &[u8]) -> Self {
        Publication { properties, ..self.borrow() }.into()
    }

    /// A copy with another publisher.
    #[must_use]
    pub fn with_publisher(&self, publisher: &str) -> Self {
        Publication { publisher, ..self.borrow() }.into()
    }
}

impl From<Publication<'_>> for Message {
    #[inline]
    fn from(publication: Publication<'_>) -> Self {
        let Publication { topic, payload, properties, qos, retain, expires_at_ms, publisher } = publication;
        Self { content: Content::new(topic, payload, properties, publisher), qos, retain, expires_at_ms }
    }
}

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.borrow().serialize(to)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Publication::deserialize(from).map(Self::from)
    }
}

impl Publication<'_> {
    /// Bytes of the [`Message`] that this would become.
    pub fn size_bytes(&self) -> usize {
        self.topic.len() + self.payload.len() + self.properties.len() + self.publisher.len()
    }

    pub fn to_message(&self) -> Arc<Message> {
        Arc::new((*self).into())
    }
}

/// Serialises bytes in one piece instead of one by one: the same encoding, a hundred times faster.
pub mod raw {
    use std::fmt;

    use serde::de::{Deserializer, Error, Visitor};
    use serde::ser::Serializer;

    pub fn serialize<S: Serializer>(bytes: &impl AsRef<[u8]>, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes.as_ref())
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: From<Box<[u8]>>>(from: D) -> Result<T, D::Error> {
        struct Bytes;

        impl Visitor<'_> for Bytes {
            type Value = Box<[u8]>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Self::Value, E> {
                Ok(bytes.into())
            }
        }

        from.deserialize_bytes(Bytes).map(T::from)
    }
}
