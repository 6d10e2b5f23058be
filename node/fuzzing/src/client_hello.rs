//! Parsing a ClientHello: bytes that arrive later must not change the result.

use net::hello::{Hello, read};

/// After so many bytes the parser must not wait for more.
const AWAITED_MAX_BYTES: usize = 16 << 10;

/// Input: where to cut, and what the client sends.
pub fn client_hello(input: &[u8]) {
    let Some((at, stream)) = input.split_first_chunk::<2>() else { return };
    let at = usize::from(u16::from_le_bytes(*at)) % (stream.len() + 1);
    let (first, all) = (read(&stream[..at]), read(stream));
    assert!(all != Hello::Partial || stream.len() < AWAITED_MAX_BYTES);
    if first != Hello::Partial {
        assert_eq!(first, all);
    }
    if let Hello::Whole(Some(limit)) = all {
        assert!(limit >= 63, "rustls takes no smaller one");
    }
}
