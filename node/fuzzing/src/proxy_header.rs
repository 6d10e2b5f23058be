//! Headers of the PROXY protocol: the pieces in which they arrive must make no difference.

use net::proxy::{HeaderReader, parse};

use super::source::chops;

/// After so many bytes the parser must not wait for more.
const AWAITED_MAX_BYTES: usize = 4096;

/// Input: how to cut, and what the proxy sends.
pub fn proxy_header(input: &[u8]) {
    let Some((seed, stream)) = input.split_first() else { return };
    let whole = parse(stream);
    let mut reader = HeaderReader::default();
    let mut pieces = Ok(None);
    let mut at = 0;
    for piece in chops(stream, u64::from(*seed)) {
        pieces = reader.read(piece).map(|found| found.map(|(header, length)| (header, at + length)));
        if pieces != Ok(None) {
            break;
        }
        at += piece.len();
    }
    match (&whole, &pieces) {
        (Ok(Some((_, length))), _) => {
            assert!(*length <= stream.len().min(AWAITED_MAX_BYTES));
            assert_eq!(parse(&stream[..length - 1]), Ok(None), "the header is complete before its end");
            assert_eq!(pieces, whole);
        }
        (Ok(None), _) => {
            assert!(stream.len() < AWAITED_MAX_BYTES);
            assert_eq!(pieces, whole);
        }
        // Which error is found first depends on how much has arrived.
        (Err(_), pieces) => assert!(pieces.is_err()),
    }
}
