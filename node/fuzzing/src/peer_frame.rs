//! Forward frames from other nodes.

use std::sync::Arc;

use bytes::BytesMut;
use cluster::peer::forward::codec::{decode, encode, encoded_len};
use mqtt::{ForwardProperties, Publication, Version, checks, topic};
use session::{Conn, Copies, Delivery, Flow, GroupDelivery, Inbound};

use super::client::{Layer, Transcript, connect_bytes};

/// How many frames of an input are delivered at most.
const DELIVERED_MAX: usize = 6;

/// Input: a batch of frames. Each one that can be decoded must be the same after encoding it again, and must not
/// harm a subscriber.
pub fn peer_frame(input: &[u8]) {
    let mut rest = input;
    let mut delivered = 0;
    while let Ok(Some(frame)) = decode(&mut rest) {
        let mut bytes = BytesMut::new();
        encode(&frame, &mut bytes);
        assert_eq!(bytes.len(), encoded_len(&frame));
        // Numbers may have been encoded longer than necessary.
        assert!(bytes.len() <= input.len());
        let mut from = &bytes[..];
        let again = decode(&mut from).expect("well-formed").expect("a frame");
        assert!(from.is_empty());
        assert_eq!(again.publication.to_message(), frame.publication.to_message());
        assert_eq!((again.barrier, again.share), (frame.barrier, frame.share));
        // A connection costs more than all the frames together.
        if delivered < DELIVERED_MAX {
            deliver(&frame.publication, [Version::V31, Version::V311, Version::V5][delivered % 3]);
            delivered += 1;
        }
    }
}

/// Delivers a message after what the client sends.
struct Delivering<'a>(&'a Publication<'a>);

impl Layer for Delivering<'_> {
    fn feed(&mut self, conn: &Arc<Conn>, inbound: &mut Inbound, piece: &mut [u8]) -> Flow {
        let flow = inbound.feed(conn, piece, 0);
        let Self(publication) = *self;
        let qos = publication.qos;
        let share = Some(GroupDelivery { group: 1, moves: 0 });
        let delivery = Delivery { publication, qos, retain: false, subscription_ids: &[], share };
        conn.deliveries().deliver(&delivery, &Copies::default(), 0);
        flow
    }
}

/// Delivers to a client that has just connected. Valid messages arrive; others do no harm.
fn deliver(publication: &Publication<'_>, version: Version) {
    let fed = Transcript::through([connect_bytes(version).as_slice()], Delivering(publication));
    let makes_sense = topic::valid_name(publication.topic, usize::MAX).is_ok()
        && ForwardProperties::from_wire(publication.properties).is_ok();
    if makes_sense {
        let sent = checks::from_server(&fed.sent, version);
        assert_eq!(sent.len(), if publication.expires_at_ms == 0 { 2 } else { sent.len() });
    }
}
