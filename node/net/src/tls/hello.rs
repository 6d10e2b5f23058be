//! Reads the server name, the record size limit and the groups from a ClientHello. rustls reads that message too, but its
//! unbuffered connection reports none of them.

use std::task::Poll;

use rustls::NamedGroup;

/// A longer ClientHello is not examined. Those of small devices have some hundred bytes.
const HELLO_MAX_BYTES: usize = 16 << 10;

const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const HANDSHAKE_HEADER_BYTES: usize = 4;
const VERSION_AND_RANDOM_BYTES: usize = 2 + 32;

/// Extensions: RFC 6066, sections 3 and 4, RFC 8446, section 4.2.7, and RFC 8449.
const SERVER_NAME: [u8; 2] = [0, 0];
const MAX_FRAGMENT_LENGTH: [u8; 2] = [0, 1];
const SUPPORTED_GROUPS: [u8; 2] = [0, 10];
const RECORD_SIZE_LIMIT: [u8; 2] = [0, 28];

/// The beginning of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hello {
    /// An incomplete ClientHello.
    Partial,
    /// A complete ClientHello, or something else. With the most bytes of data that the client accepts in a
    /// record, if it says.
    Whole(Option<u16>),
}

/// Reads what has arrived.
pub fn read(bytes: &[u8]) -> Hello {
    match parse(bytes, limit) {
        Poll::Pending => Hello::Partial,
        Poll::Ready(limit) => Hello::Whole(limit),
    }
}

/// The host name in a complete ClientHello.
pub(super) fn server_name(bytes: &[u8]) -> Option<Box<str>> {
    let host_name = |hello: &[u8]| {
        let (_, data) = extensions(hello)?.find(|(kind, _)| *kind == SERVER_NAME)?;
        // A list whose only entry has the type `host_name`.
        let (name, _) = field(field(data, 2)?.0.strip_prefix(&[0])?, 2)?;
        str::from_utf8(name).ok().map(Box::from)
    };
    if let Poll::Ready(name) = parse(bytes, host_name) { name } else { None }
}

/// The key exchange groups in a complete ClientHello, in the client's order of preference.
pub(super) fn groups(bytes: &[u8]) -> Vec<NamedGroup> {
    let groups = |hello: &[u8]| {
        let (_, data) = extensions(hello)?.find(|(kind, _)| *kind == SUPPORTED_GROUPS)?;
        Some(field(data, 2)?.0.as_chunks().0.iter().map(|group| u16::from_be_bytes(*group).into()).collect())
    };
    if let Poll::Ready(Some(groups)) = parse(bytes, groups) { groups } else { Vec::new() }
}

/// Passes the body of the ClientHello to `extract`, once it is complete.
fn parse<T>(bytes: &[u8], extract: fn(&[u8]) -> Option<T>) -> Poll<Option<T>> {
    let (mut rest, mut message) = (&bytes[..bytes.len().min(HELLO_MAX_BYTES)], Vec::new());
    // One record, unless the client splits the message.
    while let Some((kind, after)) = rest.split_first() {
        if *kind != HANDSHAKE_RECORD || after.first().is_some_and(|version| *version != 3) {
            return Poll::Ready(None);
        }
        // After the version.
        let Some((length, data)) = after.get(2..).and_then(<[u8]>::split_first_chunk::<2>) else { break };
        let length = usize::from(u16::from_be_bytes(*length));
        if length == 0 {
            return Poll::Ready(None);
        }
        let (data, after) = data.split_at(length.min(data.len()));
        message.extend_from_slice(data);
        rest = after;
        if message.first().is_some_and(|kind| *kind != CLIENT_HELLO) {
            return Poll::Ready(None);
        }
        if let Some((header, body)) = message.split_first_chunk::<HANDSHAKE_HEADER_BYTES>()
            && let Some(hello) = body.get(..number(&header[1..]))
        {
            return Poll::Ready(extract(hello));
        }
    }
    if bytes.len() >= HELLO_MAX_BYTES { Poll::Ready(None) } else { Poll::Pending }
}

/// The type and data of each extension, up to the first malformed one.
fn extensions(hello: &[u8]) -> Option<impl Iterator<Item = ([u8; 2], &[u8])>> {
    // Session id, cipher suites, compression methods.
    let (_, rest) = field(hello.get(VERSION_AND_RANDOM_BYTES..)?, 1)?;
    let (_, rest) = field(rest, 2)?;
    let (_, rest) = field(rest, 1)?;
    let (mut extensions, _) = field(rest, 2)?;
    Some(std::iter::from_fn(move || {
        let (kind, rest) = extensions.split_first_chunk::<2>()?;
        let (data, rest) = field(rest, 2)?;
        extensions = rest;
        Some((*kind, data))
    }))
}

/// The smallest limit that the extensions name.
fn limit(hello: &[u8]) -> Option<u16> {
    let limits = extensions(hello)?.filter_map(|extension| match extension {
        (MAX_FRAGMENT_LENGTH, [code @ 1..=4]) => Some(256 << code),
        // The limit counts one byte that TLS 1.3 adds. Less than 64 is not allowed.
        (RECORD_SIZE_LIMIT, [high, low]) => {
            Some(u16::from_be_bytes([*high, *low])).filter(|limit| *limit >= 64).map(|limit| limit - 1)
        }
        _ => None,
    });
    limits.min()
}

/// Splits off a value that follows its length, a number of `length_bytes` bytes.
pub(super) fn field(bytes: &[u8], length_bytes: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(length_bytes)?;
    rest.split_at_checked(number(length))
}

fn number(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A ClientHello with these extensions, in records of at most this many bytes.
    fn hello(extensions: &[u8], record_bytes: usize) -> Vec<u8> {
        let mut body = vec![3; VERSION_AND_RANDOM_BYTES];
        body.extend([1, 9, 0, 2, 0x13, 1, 1, 0]);
        body.extend((extensions.len() as u16).to_be_bytes());
        body.extend(extensions);
        let mut message = vec![CLIENT_HELLO, 0];
        message.extend((body.len() as u16).to_be_bytes());
        message.extend(body);
        let record = |part: &[u8]| [&[22, 3, 1][..], &(part.len() as u16).to_be_bytes(), part].concat();
        message.chunks(record_bytes).flat_map(record).collect()
    }

    #[test]
    fn record_limits_of_clients() {
        let fragment = |code| vec![0, 1, 0, 1, code];
        let server_name = [0, 0, 0, 2, 7, 7];
        for (extensions, limit) in [
            (vec![], None),
            (server_name.to_vec(), None),
            (fragment(1), Some(512)),
            ([&server_name[..], &fragment(2)].concat(), Some(1024)),
            (fragment(4), Some(4096)),
            (fragment(0), None),
            (fragment(5), None),
            (vec![0, 28, 0, 2, 1, 1], Some(256)),
            (vec![0, 28, 0, 2, 0, 9], None),
            ([vec![0, 28, 0, 2, 0x40, 1], fragment(3)].concat(), Some(2048)),
            // Incomplete: rustls reports that.
            (vec![0, 1, 0, 9, 2], None),
        ] {
            for record_bytes in [9_999, 40, 1] {
                let bytes = hello(&extensions, record_bytes);
                assert_eq!(read(&bytes), Hello::Whole(limit), "{extensions:?} by {record_bytes}");
                for length in 0..bytes.len() {
                    assert_eq!(read(&bytes[..length]), Hello::Partial, "{length} bytes of {}", bytes.len());
                }
                let and_more = [&bytes[..], b"more"].concat();
                assert_eq!(read(&and_more), Hello::Whole(limit));
            }
        }
    }

    #[test]
    fn other_bytes_are_not_taken_for_an_incomplete_client_hello() {
        let endless = [&[22, 3, 1, 0xFF, 0xFF, CLIENT_HELLO, 0xFF, 0xFF, 0xFF][..], &[0; 20_000]].concat();
        let other_version = [22, 9, 9, 0, 4, 1, 2, 3, 4];
        for bytes in
            [b"\x10\x0c\0\x04MQTT", &other_version[..], &[22, 3, 1, 0, 5, 9], &[22, 3, 1, 0, 0], &endless]
        {
            assert_eq!(read(bytes), Hello::Whole(None), "{:?}", &bytes[..5]);
        }
    }
}
