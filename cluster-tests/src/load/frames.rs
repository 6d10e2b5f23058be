//! Encodes frames and splits a stream into them.

use crate::mqtt::{self, Options, Publish, Version, connect, subscribe};

pub fn connect_frame(client_id: &str) -> Vec<u8> {
    connect_with(Options::v311(client_id))
}

/// The session stays when its client has left.
pub fn connect_persistent_frame(client_id: &str) -> Vec<u8> {
    connect_with(Options::v311(client_id).persistent())
}

fn connect_with(options: Options) -> Vec<u8> {
    // Some brokers refuse clients without a keep-alive.
    connect(&options.keep_alive_s(60_000))
}

pub fn subscribe_frame(filter: &str, qos: u8) -> Vec<u8> {
    subscribe(Version::V311, 1, &[(filter, qos)], &Default::default())
}

/// A PUBLISH frame; packet id and payload are filled in for each message.
pub struct Template {
    frame: Vec<u8>,
    /// Where the payload begins.
    payload: usize,
    qos: u8,
    is_stamped: bool,
}

/// The first bytes of each payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Microseconds since the start of the run.
    pub sent_us: u64,
    pub publisher: u32,
    pub number: u32,
}

impl Template {
    pub fn new(topic: &str, qos: u8, payload_bytes: usize) -> Self {
        Template { is_stamped: true, ..Template::verbatim(topic, qos, &vec![b'.'; payload_bytes]) }
    }

    /// A template whose payload is sent as it is, without a stamp.
    pub fn verbatim(topic: &str, qos: u8, payload: &[u8]) -> Self {
        let message = Publish { topic: topic.into(), payload: payload.into(), qos, ..Publish::default() };
        let frame = mqtt::publish(Version::V311, &message);
        Template { payload: frame.len() - payload.len(), frame, qos, is_stamped: false }
    }

    pub fn write(&self, out: &mut Vec<u8>, packet_id: u16, stamp: Stamp) {
        let payload = out.len() + self.payload;
        out.extend_from_slice(&self.frame);
        if self.qos > 0 {
            out[payload - 2..payload].copy_from_slice(&packet_id.to_be_bytes());
        }
        if self.is_stamped {
            out[payload..payload + 8].copy_from_slice(&stamp.sent_us.to_be_bytes());
            out[payload + 8..payload + 12].copy_from_slice(&stamp.publisher.to_be_bytes());
            out[payload + 12..payload + 16].copy_from_slice(&stamp.number.to_be_bytes());
        }
    }
}

/// A received packet; only the fields that the generator needs.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    /// `packet_id` is 0 at QoS 0.
    Publish {
        packet_id: u16,
        stamp: Stamp,
    },
    PubAck,
    /// The steps of QoS 2 after PUBLISH, with the packet id.
    PubRec([u8; 2]),
    PubRel([u8; 2]),
    PubComp,
    /// CONNACK or SUBACK with its last byte, the reason code.
    Answer(u8),
    Other(u8),
}

/// The lengths of the fixed header and of the whole packet at the front of `buf`, once that header is complete.
pub fn lengths(buf: &[u8]) -> Option<(usize, usize)> {
    let (mut length, mut header) = (0, 1);
    loop {
        let byte = *buf.get(header)?;
        length |= usize::from(byte & 0x7f) << (7 * (header - 1));
        header += 1;
        if byte & 0x80 == 0 || header > 4 {
            break;
        }
    }
    Some((header, header + length))
}

/// The length of the packet at the front of `buf`.
pub fn packet_length(buf: &[u8]) -> Option<usize> {
    lengths(buf).map(|(_, length)| length)
}

/// The first complete frame of `buf` and its length, if there is one.
pub fn split(buf: &[u8]) -> Option<(Frame, usize)> {
    let (header, length) = lengths(buf)?;
    let first = buf[0];
    let body = buf.get(header..length)?;
    let frame = match first >> 4 {
        3 => publish(first, body).unwrap_or(Frame::Other(first)),
        4 => Frame::PubAck,
        5 => Frame::PubRec(*body.first_chunk()?),
        6 => Frame::PubRel(*body.first_chunk()?),
        7 => Frame::PubComp,
        2 | 9 => Frame::Answer(*body.last()?),
        _ => Frame::Other(first),
    };
    Some((frame, length))
}

fn publish(first: u8, body: &[u8]) -> Option<Frame> {
    let (topic_bytes, rest) = body.split_first_chunk()?;
    let rest = rest.get(usize::from(u16::from_be_bytes(*topic_bytes))..)?;
    let (packet_id, payload) = if first & 0x06 == 0 { (&[0; 2], rest) } else { rest.split_first_chunk()? };
    let (packet_id, payload) = (u16::from_be_bytes(*packet_id), payload.get(..16)?);
    let stamp = Stamp {
        sent_us: u64::from_be_bytes(payload[..8].try_into().ok()?),
        publisher: u32::from_be_bytes(payload[8..12].try_into().ok()?),
        number: u32::from_be_bytes(payload[12..16].try_into().ok()?),
    };
    Some(Frame::Publish { packet_id, stamp })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publish_round_trips() {
        for (qos, payload_bytes) in [(0, 64), (1, 200), (2, 16)] {
            let stamp = Stamp { sent_us: 7, publisher: 8, number: 9 };
            let mut out = Vec::new();
            Template::new("a/b", qos, payload_bytes).write(&mut out, 77, stamp);
            let id = if qos == 0 { 0 } else { 77 };
            assert_eq!(split(&out), Some((Frame::Publish { packet_id: id, stamp }, out.len())));
            assert_eq!(split(&out[..out.len() - 1]), None);
        }
    }
}
