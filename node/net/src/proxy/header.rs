//! A PROXY protocol header of either version.

use std::net::SocketAddr;
use std::sync::Arc;

use auth::Certificate;

use super::{v1, v2};

/// The longest header that is read, bytes.
pub(super) const HEADER_MAX_BYTES: usize = 4096;

/// What a proxy reports about its client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The client's address in canonical form. `None`: the proxy speaks for itself, or does not report it.
    pub source: Option<SocketAddr>,
    /// The client's certificate, which the proxy has verified.
    pub certificate: Option<Arc<Certificate>>,
}

/// The bytes are not a header. The text is fit for a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// Reads the header at the start of `bytes`. Returns it with its length. `None`: it is incomplete, and will
/// have at most 4096 bytes.
///
/// # Errors
/// This is not a header, whatever follows.
pub fn parse(bytes: &[u8]) -> Result<Option<(Header, usize)>, Malformed> {
    if begins_like(bytes, v1::PREFIX) {
        v1::parse(bytes)
    } else if begins_like(bytes, v2::SIGNATURE) {
        v2::parse(bytes)
    } else {
        Err(Malformed("missing PROXY protocol header"))
    }
}

fn begins_like(bytes: &[u8], prefix: &[u8]) -> bool {
    bytes.iter().zip(prefix).all(|(a, b)| a == b)
}

/// Reads a header that arrives in pieces. Keeps them until the header is complete.
#[derive(Debug, Default)]
pub struct HeaderReader {
    kept: Vec<u8>,
}

impl HeaderReader {
    /// Takes the bytes that have arrived. Returns the header once it is complete, and where in `bytes` the
    /// client's own begin. It must not be called after that.
    ///
    /// # Errors
    /// As [`parse`].
    pub fn read(&mut self, bytes: &[u8]) -> Result<Option<(Header, usize)>, Malformed> {
        let had = self.kept.len();
        if had == 0 {
            let whole = parse(bytes)?;
            if whole.is_none() {
                self.kept.extend_from_slice(bytes);
            }
            return Ok(whole);
        }
        let taken = bytes.len().min(HEADER_MAX_BYTES.saturating_sub(had));
        self.kept.extend_from_slice(&bytes[..taken]);
        let whole = parse(&self.kept)?;
        // The header was incomplete without these bytes, so it ends among them.
        Ok(whole.map(|(header, length)| (header, length.saturating_sub(had))))
    }
}
