//! The variable-length fields of a message, in one allocation.

#![expect(
    unsafe_code,
    reason = "validating a topic on every access would cost more than the allocations saved"
)]

use std::fmt;

/// The topic, publisher, properties and payload, back to back.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Content {
    bytes: Box<[u8]>,
    topic_end: u32,
    publisher_end: u32,
    properties_end: u32,
}

impl Content {
    /// # Panics
    /// The fields besides the payload exceed 4 GiB. MQTT allows 256 MiB for a whole packet.
    #[inline]
    pub fn new(topic: &str, payload: &[u8], properties: &[u8], publisher: &str) -> Self {
        let mut bytes = Vec::with_capacity(topic.len() + publisher.len() + properties.len() + payload.len());
        let [topic_end, publisher_end, properties_end] = [topic.as_bytes(), publisher.as_bytes(), properties]
            .map(|field| {
                bytes.extend_from_slice(field);
                u32::try_from(bytes.len()).expect("smaller than a packet")
            });
        bytes.extend_from_slice(payload);
        Self { bytes: bytes.into(), topic_end, publisher_end, properties_end }
    }

    #[inline]
    pub(crate) fn topic(&self) -> &str {
        // SAFETY: `new` copied exactly this range from a `str`, and nothing mutates it.
        unsafe { str::from_utf8_unchecked(&self.bytes[..self.topic_end as usize]) }
    }

    #[inline]
    pub(crate) fn publisher(&self) -> &str {
        // SAFETY: as in `topic`.
        unsafe { str::from_utf8_unchecked(&self.bytes[self.topic_end as usize..self.publisher_end as usize]) }
    }

    #[inline]
    pub(crate) fn properties(&self) -> &[u8] {
        &self.bytes[self.publisher_end as usize..self.properties_end as usize]
    }

    #[inline]
    pub(crate) fn payload(&self) -> &[u8] {
        &self.bytes[self.properties_end as usize..]
    }

    #[inline]
    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Content")
            .field("topic", &self.topic())
            .field("payload", &self.payload())
            .field("properties", &self.properties())
            .field("publisher", &self.publisher())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_keep_their_boundaries() {
        for (topic, publisher) in [("", ""), ("größe/", "µ"), ("", "p"), ("t", "")] {
            let content = Content::new(topic, b"\xff\0", b"\x80", publisher);
            assert_eq!((content.topic(), content.publisher()), (topic, publisher));
            assert_eq!((content.payload(), content.properties()), (&b"\xff\0"[..], &b"\x80"[..]));
        }
        assert_ne!(Content::new("ab", b"", b"", ""), Content::new("a", b"", b"", "b"));
    }
}
