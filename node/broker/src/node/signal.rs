//! What nodes tell each other about a filter, outside the log. Signals travel in fence frames, whose content
//! older releases ignore.

use cluster::peer::forward::Frame;
use mqtt::Publication;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The sender has pending messages of the group.
    Advertise,
    /// The sender's members have room for this many messages.
    Request(u16),
    /// The sender has about this many clean subscribers.
    Crowd(u16),
}

const ADVERTISE: u8 = 1;
const REQUEST: u8 = 2;
const CROWD: u8 = 3;

impl Signal {
    /// The payload of its frame: the kind, and a big-endian count.
    pub(crate) fn encode(self) -> [u8; 3] {
        let (kind, count) = match self {
            Self::Advertise => (ADVERTISE, 0),
            Self::Request(count) => (REQUEST, count),
            Self::Crowd(count) => (CROWD, count),
        };
        let [high, low] = count.to_be_bytes();
        [kind, high, low]
    }

    /// `None`: a plain fence, or a signal of a newer release.
    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        match *payload {
            [ADVERTISE, _, _] => Some(Self::Advertise),
            [REQUEST, high, low] => Some(Self::Request(u16::from_be_bytes([high, low]))),
            [CROWD, high, low] => Some(Self::Crowd(u16::from_be_bytes([high, low]))),
            _ => None,
        }
    }
}

/// The frame for an encoded signal. The whole filter takes the place of the topic.
pub(crate) fn frame<'a>(filter: &'a str, payload: &'a [u8]) -> Frame<'a> {
    Frame { publication: Publication { topic: filter, payload, ..Frame::FENCE.publication }, ..Frame::FENCE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_older_releases_see_a_fence() {
        for (signal, payload) in [
            (Signal::Advertise, [1, 0, 0]),
            (Signal::Request(258), [2, 1, 2]),
            (Signal::Crowd(258), [3, 1, 2]),
        ] {
            assert_eq!((signal.encode(), Signal::decode(&payload)), (payload, Some(signal)));
            assert!(frame("$share/g/t", &payload).share.is_some_and(|share| share.is_fence()));
        }
        assert_eq!(Signal::decode(Frame::FENCE.publication.payload), None);
    }
}
