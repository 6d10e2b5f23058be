//! Bytes from a client, as single packets and as a connection that arrives in any pieces.

use mqtt::checks::{self, decode_all};
use mqtt::{Version, frame_len};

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
