//! Bytes from a client, as single packets and as a connection that arrives in any pieces.

use std::sync::LazyLock;

use mqtt::checks::{self, decode_all};
use mqtt::{ForwardProperties, Version, encode, frame_len};
use site_link::seal::{Content, Sealer};
use site_link::{Accept, Decoder, Frame, Notice, Offer, Request};

use super::client::{Transcript, connect_bytes};
use super::source::chops;

/// Input: bytes that follow a CONNECT of 3.1.
pub fn decode_v31(input: &[u8]) {
    target(input, Version::V31);
}

/// Input: bytes that follow a CONNECT of 3.1.1.
pub fn decode_v311(input: &[u8]) {
    target(input, Version::V311);
}

/// Input: bytes that follow a CONNECT of 5.0.
pub fn decode_v5(input: &[u8]) {
    target(input, Version::V5);
    link_frames(input);
}

/// The same bytes as each frame of a site link, and as the tag and payload of a message on it.
fn link_frames(input: &[u8]) {
    fn survives_encoding<F: Frame + PartialEq>(input: &[u8]) -> bool {
        F::from_bytes(input).ok().is_none_or(|frame| F::from_text(&frame.to_text()) == Ok(frame))
    }
    assert!(survives_encoding::<Offer>(input) && survives_encoding::<Accept>(input));
    assert!(survives_encoding::<Request>(input) && survives_encoding::<Notice>(input));

    static DECODER: LazyLock<Decoder> =
        LazyLock::new(|| Decoder::new(Sealer::delegate("c".into(), b"", "s", None)));
    let mut tagged = Vec::new();
    if let Some((tag, payload)) = input.split_at_checked(12)
        && encode::user_property(&mut tagged, "", &String::from_utf8_lossy(tag)).is_ok()
        && ForwardProperties::from_wire(&tagged).is_ok()
        && let Ok(decoded) = DECODER.decode(Content { topic: "t", payload }, &tagged)
    {
        assert!(ForwardProperties::from_wire(&decoded.properties).is_ok());
    }
}

fn target(input: &[u8], version: Version) {
    let mut rest = input;
    decode_all(rest, Some(version));
    while let Ok(Some(len)) = frame_len(rest, u32::MAX)
        && len <= rest.len()
    {
        decode_all(&rest[..len], Some(version));
        decode_all(&rest[..len], None);
        rest = &rest[len..];
    }
    if input.first().is_some_and(|first| first >> 4 == 1) {
        same_in_any_chop(input);
    }
    let mut stream = connect_bytes(version);
    stream.extend_from_slice(input);
    same_in_any_chop(&stream);
}

/// The pieces in which the bytes arrive must make no difference to the broker or the client.
fn same_in_any_chop(stream: &[u8]) {
    let whole = Transcript::by([stream]);
    checks::from_server(&whole.sent, whole.version);
    let seed = stream.iter().fold(stream.len() as u64, |sum, b| sum.wrapping_mul(31) + u64::from(*b));
    assert_eq!(Transcript::by(chops(stream, seed)), whole, "in pieces of up to {} bytes", seed % 16 + 1);
}
